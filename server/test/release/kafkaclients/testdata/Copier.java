import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.RemoveMembersFromConsumerGroupOptions;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Copies the topic in to the topic out in transactions, with the consumer protocol. Usage: Copier.java BROKERS */
public class Copier {
    public static void main(String[] args) throws Exception {
        Map<String, Object> writing = Map.of("bootstrap.servers", args[0], "transactional.id", "copier");
        var producer = new KafkaProducer<>(writing, new StringSerializer(), new StringSerializer());
        producer.initTransactions();
        removeKilledMember(args[0]);
        Map<String, Object> reading = Map.of("bootstrap.servers", args[0], "group.id", "copier", "group.protocol", "consumer",
            "enable.auto.commit", false, "auto.offset.reset", "earliest", "isolation.level", "read_committed");
        var consumer = new KafkaConsumer<>(reading, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of("in"));
        while (true) {
            var records = consumer.poll(Duration.ofMillis(100));
            if (records.isEmpty()) {
                continue;
            }
            producer.beginTransaction();
            try {
                records.forEach(r -> producer.send(new ProducerRecord<>("out", r.key(), r.value())));
                producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
                producer.commitTransaction();
            } catch (KafkaException e) {
                e.printStackTrace();
                producer.abortTransaction();
                records.partitions().forEach(p -> consumer.seek(p, records.records(p).get(0).offset()));
            }
        }
    }

    /** Saves the wait for the end of its session. The request fails if there is no member. */
    static void removeKilledMember(String brokers) {
        try (var admin = Admin.create(Map.<String, Object>of("bootstrap.servers", brokers))) {
            admin.removeMembersFromConsumerGroup("copier", new RemoveMembersFromConsumerGroupOptions()).all().get();
        } catch (Exception e) {
            System.err.println(e);
        }
    }
}
