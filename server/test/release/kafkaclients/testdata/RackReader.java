import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Prints the committed values of the two partitions of orders. Usage: RackReader.java BROKERS RACK */
public class RackReader {
    public static void main(String[] args) {
        Map<String, Object> settings = Map.of("bootstrap.servers", args[0], "client.rack", args[1],
            "auto.offset.reset", "none", "isolation.level", "read_committed");
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        var partitions = List.of(new TopicPartition("orders", 0), new TopicPartition("orders", 1));
        consumer.assign(partitions);
        partitions.forEach(p -> consumer.seek(p, 0));
        while (true) {
            consumer.poll(Duration.ofMillis(100)).forEach(r -> System.out.println(r.value()));
        }
    }
}
