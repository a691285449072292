import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** ShareWorker BOOTSTRAP TOPIC GROUP acknowledges each record as its value says, prints the value, and ends at "stop". */
public final class ShareWorker {
    private ShareWorker() {}

    public static void main(String[] args) {
        Map<String, Object> config = Map.of("bootstrap.servers", args[0], "group.id", args[2],
                "share.acknowledgement.mode", "explicit", "max.poll.records", 1);
        Set<String> seen = new HashSet<>();
        try (var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(args[1]));
            while (!seen.contains("stop")) {
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    boolean first = seen.add(record.value());
                    consumer.acknowledge(record, switch (record.value()) {
                        case "reject" -> AcknowledgeType.REJECT;
                        case "release" -> AcknowledgeType.RELEASE;
                        case "renew" -> first ? AcknowledgeType.RENEW : AcknowledgeType.ACCEPT;
                        default -> AcknowledgeType.ACCEPT;
                    });
                    System.out.println(record.value() + (first ? "" : " again in delivery " + record.deliveryCount().orElseThrow()));
                }
                consumer.commitSync();
            }
        }
    }
}
