import java.io.*;
import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.utils.Exit;

/**
 * Runs one command for each line of its input, so that a test starts only one JVM. The output of each command ends with the
 * line "done". Argument: brokers. The commands are:
 *
 * <pre>
 * open GROUP TOPIC [SETTING=VALUE ...]   creates a share consumer
 * work COUNT                             polls until COUNT records are finished, and prints their deliveries
 * close                                  closes the share consumer
 * CLASS [ARGUMENT ...]                   runs one of Kafka's tools
 * </pre>
 */
public class ShareShell {
    static KafkaShareConsumer<String, String> consumer;
    static boolean isExplicit;

    public static void main(String[] args) throws Exception {
        System.setErr(System.out);
        Exit.setExitProcedure((status, message) -> System.out.print(status == 0 ? "" : "exit " + status + "\n"));
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; System.out.println("\ndone")) {
            List<String> words = new ArrayList<>(List.of(line.split(" ")));
            try {
                switch (words.remove(0)) {
                    case "open" -> open(args[0], words);
                    case "work" -> work(Integer.parseInt(words.get(0)));
                    case "close" -> consumer.close();
                    default -> {
                        words.addAll(List.of("--bootstrap-server", args[0]));
                        Class.forName(line.split(" ")[0]).getMethod("main", String[].class).invoke(null, (Object) words.toArray(String[]::new));
                    }
                }
            } catch (Exception e) {
                e.printStackTrace();
            }
        }
    }

    static void open(String brokers, List<String> words) throws IOException {
        Properties settings = new Properties();
        settings.load(new StringReader(String.join("\n", words.subList(2, words.size()))));
        settings.put("bootstrap.servers", brokers);
        settings.put("group.id", words.get(0));
        isExplicit = "explicit".equals(settings.get("share.acknowledgement.mode"));
        consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(words.get(1)));
    }

    /** With explicit acknowledgement, the value of a record names its first acknowledgement. The second one is ACCEPT. */
    static void work(int count) {
        List<String> deliveries = new ArrayList<>();
        Set<Long> seen = new HashSet<>();
        int largest = 0;
        while (count > 0) {
            ConsumerRecords<String, String> records = consumer.poll(Duration.ofMillis(100));
            largest = Math.max(largest, records.count());
            for (ConsumerRecord<String, String> r : records) {
                deliveries.add(r.offset() + ":" + r.value() + "#" + r.deliveryCount().orElseThrow());
                AcknowledgeType type = AcknowledgeType.ACCEPT;
                if (isExplicit) {
                    type = seen.add(r.offset()) ? AcknowledgeType.valueOf(r.value().toUpperCase(Locale.ROOT)) : type;
                    consumer.acknowledge(r, type);
                }
                if (type == AcknowledgeType.ACCEPT || type == AcknowledgeType.REJECT) {
                    count--;
                }
            }
        }
        consumer.commitSync().values().forEach(failure -> failure.ifPresent(e -> deliveries.add(e.toString())));
        Collections.sort(deliveries);
        System.out.println(deliveries + ", at most " + largest + " in a poll");
    }
}
