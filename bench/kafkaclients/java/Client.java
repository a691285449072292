import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.Future;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The test program for the Java client. doc.go describes its commands, except "pace". */
public final class Client {
    private static volatile boolean stopped;

    public static void main(String[] args) throws Exception {
        String bootstrap = args[1], topic = args[2];
        switch (args[0]) {
            case "produce" -> produce(bootstrap, topic, List.of(args).subList(3, args.length));
            case "consume" -> consume(bootstrap, topic, args[3]);
            case "seek" -> seek(bootstrap, topic, Long.parseLong(args[3]), Long.parseLong(args[4]));
            case "copy" -> copy(bootstrap, topic, args[3], args[4]);
            case "count" -> count(bootstrap, topic);
            case "pace" -> pace(bootstrap, topic);
            default -> throw new IllegalArgumentException("unknown command " + args[0]);
        }
    }

    private static void produce(String bootstrap, String topic, List<String> codecs) throws Exception {
        List<String> lines = new BufferedReader(new InputStreamReader(System.in, UTF_8)).lines().toList();
        for (String codec : codecs) {
            try (var producer = producer(Map.of("bootstrap.servers", bootstrap, "compression.type", codec))) {
                List<Future<RecordMetadata>> results = new ArrayList<>();
                for (String line : lines) {
                    String[] fields = line.split(" ");
                    var record = new ProducerRecord<>(topic, fields[0], fields[1]);
                    record.headers().add("codec", codec.getBytes(UTF_8));
                    results.add(producer.send(record));
                }
                for (var result : results) {
                    result.get();
                }
            }
        }
    }

    private static void count(String bootstrap, String topic) throws InterruptedException {
        try (var producer = producer(Map.of("bootstrap.servers", bootstrap))) {
            for (int n = 0; ; n++) {
                String value = Integer.toString(n);
                producer.send(new ProducerRecord<>(topic, value), (metadata, error) -> {
                    if (error == null) {
                        System.out.println(value);
                    } else {
                        System.err.println(value + ": " + error);
                    }
                });
                Thread.sleep(2);
            }
        }
    }

    /** Sends the values 0, 1, 2 and so on, 5 ms apart, and prints "SENT ACKNOWLEDGED" in milliseconds for each. */
    private static void pace(String bootstrap, String topic) throws InterruptedException {
        stopOnSignal();
        try (var producer = producer(Map.of("bootstrap.servers", bootstrap))) {
            for (int n = 0; !stopped; n++) {
                long sent = System.currentTimeMillis();
                producer.send(new ProducerRecord<>(topic, Integer.toString(n)), (metadata, error) -> {
                    if (error != null) {
                        error.printStackTrace();
                        Runtime.getRuntime().halt(1);
                    }
                    System.out.println(sent + " " + System.currentTimeMillis());
                });
                Thread.sleep(5);
            }
        }
        Runtime.getRuntime().halt(0);
    }

    private static void consume(String bootstrap, String topic, String group) {
        stopOnSignal();
        try (var consumer = consumer(Map.of("bootstrap.servers", bootstrap, "group.id", group, "auto.offset.reset", "earliest",
                "group.protocol", System.getenv().getOrDefault("GROUP_PROTOCOL", "classic")))) {
            consumer.subscribe(List.of(topic));
            while (!stopped) {
                consumer.poll(Duration.ofMillis(100)).forEach(Client::show);
            }
        }
        Runtime.getRuntime().halt(0);
    }

    private static void seek(String bootstrap, String topic, long offset, long time) {
        var partition = new TopicPartition(topic, 0);
        try (var consumer = consumer(Map.of("bootstrap.servers", bootstrap))) {
            consumer.assign(List.of(partition));
            for (long start : List.of(offset, consumer.offsetsForTimes(Map.of(partition, time)).get(partition).offset())) {
                consumer.seek(partition, start);
                show(consumer.poll(Duration.ofMinutes(1)).iterator().next());
            }
        }
    }

    private static void copy(String bootstrap, String topic, String output, String name) throws InterruptedException {
        try (var producer = producer(Map.of("bootstrap.servers", bootstrap, "transactional.id", name));
                var consumer = consumer(Map.of("bootstrap.servers", bootstrap, "group.id", name, "auto.offset.reset", "earliest",
                        "enable.auto.commit", false, "isolation.level", "read_committed",
                        "session.timeout.ms", 6000, "heartbeat.interval.ms", 1000))) {
            producer.initTransactions();
            consumer.subscribe(List.of(topic));
            for (int transactions = 0; ; ) {
                var records = consumer.poll(Duration.ofMillis(100));
                if (records.isEmpty()) {
                    continue;
                }
                producer.beginTransaction();
                records.forEach(record -> producer.send(new ProducerRecord<>(output, record.key(), record.value())));
                producer.flush();
                boolean commit = ++transactions % 5 != 0;
                try {
                    producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
                } catch (CommitFailedException e) { // The group has gone on without this member.
                    e.printStackTrace();
                    commit = false;
                }
                Thread.sleep(100);
                if (commit) {
                    producer.commitTransaction();
                } else {
                    producer.abortTransaction();
                    records.partitions().forEach(partition -> consumer.seek(partition, records.records(partition).get(0).offset()));
                }
            }
        }
    }

    /** Makes SIGTERM set the field "stopped" and wait for the calling thread, which sets the exit status by halting. */
    private static void stopOnSignal() {
        Thread caller = Thread.currentThread();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            stopped = true;
            try {
                caller.join();
            } catch (InterruptedException e) {
                Thread.currentThread().interrupt();
            }
        }));
    }

    private static KafkaProducer<String, String> producer(Map<String, Object> config) {
        return new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
    }

    private static KafkaConsumer<String, String> consumer(Map<String, Object> config) {
        return new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
    }

    private static void show(ConsumerRecord<String, String> record) {
        Header header = record.headers().iterator().next();
        System.out.printf("%d %d %d %s %s %s=%s%n", record.partition(), record.offset(), record.timestamp(),
                Objects.toString(record.key(), "NULL"), Objects.toString(record.value(), "NULL"),
                header.key(), new String(header.value(), UTF_8));
    }
}
