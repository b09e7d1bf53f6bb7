import java.io.BufferedReader;
import java.io.FileReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Produces the lines of its input, and consumes them. Usage: TokenClient PROPERTIES TOPIC */
public class TokenClient {
    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            System.exit(1);
        });
        var settings = new Properties();
        settings.load(new FileReader(args[0]));
        var topic = args[1];

        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        var lines = new BufferedReader(new InputStreamReader(System.in)).lines();
        new Thread(() -> lines.forEach(value -> producer.send(new ProducerRecord<>(topic, value, value),
            (metadata, error) -> System.out.println(error == null ? "acked " + value : "failed " + error)))).start();

        settings.put("group.id", topic);
        settings.put("auto.offset.reset", "earliest");
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));
        while (true) {
            consumer.poll(Duration.ofSeconds(1)).forEach(record -> System.out.println("consumed " + record.value()));
        }
    }
}
