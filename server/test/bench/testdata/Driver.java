import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Scanner;
import java.util.Set;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.LongAdder;
import java.util.concurrent.locks.LockSupport;

import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** Runs Kafka's producers and consumers. driver_test.go describes the commands. */
public class Driver {
    private final List<KafkaProducer<byte[], byte[]>> producers = new ArrayList<>();
    private final LongAdder acknowledged = new LongAdder();
    private final StringBuffer latencies = new StringBuffer();
    private final Map<String, Object> settings = new HashMap<>();
    private final Map<String, ShareGroup> groups = new HashMap<>();
    private KafkaConsumer<byte[], byte[]> consumer;
    private String topic;
    private byte[] value;
    private boolean keyed;
    private long commitNanos; // 0: no transactions
    private long commitRecords;

    public static void main(String[] args) throws Exception {
        PrintStream answers = System.out;
        System.setOut(System.err); // for the client's log
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> check(error));
        Driver driver = new Driver();
        BufferedReader commands = new BufferedReader(new InputStreamReader(System.in));
        for (String line = commands.readLine(); line != null; line = commands.readLine()) {
            answers.println(driver.execute(new Scanner(line)));
        }
    }

    private static void check(Throwable error) {
        if (error != null) {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
    }

    private String execute(Scanner words) throws InterruptedException {
        acknowledged.reset();
        latencies.setLength(0);
        switch (words.next()) {
            case "transact" -> {
                commitNanos = words.nextLong();
                commitRecords = words.nextLong();
            }
            case "set" -> settings.put(words.next(), words.next());
            case "open" -> open(words);
            case "send" -> send(words.nextLong(), words.nextLong(), words.nextLong());
            case "assign" -> assign(words.next(), words.next(), words.nextInt());
            case "receive" -> receive(words.nextLong());
            case "close" -> close();
            case "share" -> {
                String name = words.next();
                groups.put(name, new ShareGroup(name, words.next(), words.next(), words.nextInt()));
            }
            case "work" -> acknowledged.add(groups.get(words.next()).work(words.nextLong(), words.nextLong()));
            case "pause" -> acknowledged.add(groups.get(words.next()).pause());
            case "failures" -> acknowledged.add(groups.get(words.next()).failures.sumThenReset());
            case "leave" -> groups.remove(words.next()).close();
            default -> throw new IllegalArgumentException("unknown command");
        }
        return acknowledged.toString() + latencies;
    }

    private void open(Scanner words) {
        settings.put("bootstrap.servers", words.next());
        topic = words.next();
        int partitions = words.nextInt();
        int count = words.nextInt();
        value = new byte[words.nextInt()];
        keyed = words.nextBoolean();
        Random random = new Random(0);
        for (int i = 0; i < value.length; i++) {
            value[i] = (byte) ('A' + random.nextInt(26));
        }
        for (int i = 0; i < count; i++) {
            if (commitNanos > 0) {
                settings.put("transactional.id", topic + "-" + i);
            }
            var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
            producers.add(producer);
            if (commitNanos > 0) {
                producer.initTransactions();
            }
            begin(producer);
            for (int partition = 0; partition < partitions; partition++) {
                produce(producer, new ProducerRecord<>(topic, partition, null, value), false);
            }
        }
        producers.forEach(this::finish);
    }

    private void begin(KafkaProducer<byte[], byte[]> producer) {
        if (commitNanos > 0) {
            producer.beginTransaction();
        }
    }

    /** Returns when the producer's records are acknowledged, and committed if it has transactions. */
    private void finish(KafkaProducer<byte[], byte[]> producer) {
        if (commitNanos > 0) {
            producer.commitTransaction();
        } else {
            producer.flush();
        }
    }

    private void send(long nanos, long records, long rate) throws InterruptedException {
        List<Thread> threads = new ArrayList<>();
        for (var producer : producers) {
            threads.add(new Thread(() -> sendWith(producer, nanos, records, rate)));
        }
        threads.forEach(Thread::start);
        for (Thread thread : threads) {
            thread.join();
        }
    }

    private void sendWith(KafkaProducer<byte[], byte[]> producer, long nanos, long records, long rate) {
        long begin = System.nanoTime();
        long lastCommit = begin;
        long now = begin;
        begin(producer);
        for (long n = 0; n < records && now - begin < nanos; n++) {
            if (commitNanos > 0 && n > 0 && (n % commitRecords == 0 || now - lastCommit >= commitNanos)) {
                finish(producer);
                begin(producer);
                lastCommit = System.nanoTime();
            }
            while (rate > 0 && System.nanoTime() - begin < n * 1_000_000_000 / rate) {
                LockSupport.parkNanos(1_000_000);
            }
            byte[] key = keyed ? Long.toString(n).getBytes() : null;
            produce(producer, new ProducerRecord<>(topic, key, value), rate > 0);
            now = System.nanoTime();
        }
        finish(producer);
    }

    private void produce(KafkaProducer<byte[], byte[]> producer, ProducerRecord<byte[], byte[]> record, boolean timed) {
        long begin = System.nanoTime();
        producer.send(record, (metadata, error) -> {
            check(error);
            acknowledged.increment();
            if (timed) {
                latencies.append(" " + (System.nanoTime() - begin) / 1000);
            }
        });
    }

    private void assign(String address, String name, int count) {
        settings.put("bootstrap.servers", address);
        consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        List<TopicPartition> partitions = new ArrayList<>();
        for (int partition = 0; partition < count; partition++) {
            partitions.add(new TopicPartition(name, partition));
        }
        consumer.assign(partitions);
        partitions.forEach(partition -> consumer.seek(partition, 0));
    }

    private void receive(long records) {
        while (acknowledged.sum() < records) {
            acknowledged.add(consumer.poll(Duration.ofSeconds(1)).count());
        }
    }

    private void close() {
        if (consumer != null) {
            consumer.close();
            consumer = null;
        }
        producers.forEach(KafkaProducer::close);
        producers.clear();
        settings.clear();
        commitNanos = 0;
    }

    /** Share consumers with a thread each. */
    private static class ShareGroup {
        private final List<KafkaShareConsumer<byte[], byte[]>> consumers = new ArrayList<>();
        private final List<Thread> threads = new ArrayList<>();
        private final Set<Object> served = Collections.synchronizedSet(new HashSet<>());
        private final LongAdder failures = new LongAdder();
        private volatile boolean paused;

        ShareGroup(String name, String address, String topic, int count) {
            Map<String, Object> settings = Map.of("bootstrap.servers", address, "group.id", name);
            for (int i = 0; i < count; i++) {
                var consumer = new KafkaShareConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
                consumer.setAcknowledgementCommitCallback((offsets, error) -> failures.add(error == null ? 0 : 1));
                consumer.subscribe(List.of(topic));
                consumers.add(consumer);
            }
        }

        long work(long nanos, long records) throws InterruptedException {
            LongAdder received = new LongAdder();
            CountDownLatch complete = new CountDownLatch(1);
            paused = false;
            for (var consumer : consumers) {
                threads.add(new Thread(() -> {
                    while (!paused) {
                        int count = consumer.poll(Duration.ofMillis(100)).count();
                        received.add(count);
                        if (count > 0) {
                            served.add(consumer);
                        }
                        if (received.sum() >= records) {
                            complete.countDown();
                        }
                    }
                    consumer.commitSync();
                }));
            }
            threads.forEach(Thread::start);
            complete.await(nanos, TimeUnit.NANOSECONDS);
            return received.sum();
        }

        int pause() throws InterruptedException {
            paused = true;
            for (Thread thread : threads) {
                thread.join();
            }
            threads.clear();
            return served.size();
        }

        void close() {
            consumers.parallelStream().forEach(KafkaShareConsumer::close);
        }
    }
}
