import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.CloseOptions;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;

/** Counts words with Kafka Streams until SIGTERM. Arguments: BOOTSTRAP APPLICATION INPUT OUTPUT STATE_DIRECTORY [SETTING=VALUE...]. */
public final class WordCount {
    public static void main(String[] args) {
        var text = Serdes.String();
        var builder = new StreamsBuilder();
        builder.stream(args[2], Consumed.with(text, text))
                .flatMapValues(line -> List.of(line.split(" ")))
                .groupBy((key, word) -> word, Grouped.with("words", text, text))
                .count(Materialized.as("counts"))
                .toStream()
                .mapValues(count -> Long.toString(count))
                .to(args[3], Produced.with(text, text));

        // Both intervals default to 30 s, for which the test would have to wait.
        var config = new HashMap<String, Object>(Map.of(
                "bootstrap.servers", args[0], "application.id", args[1], "state.dir", args[4],
                "commit.interval.ms", 500, "repartition.purge.interval.ms", 500));
        for (String setting : List.of(args).subList(5, args.length)) {
            String[] fields = setting.split("=", 2);
            config.put(fields[0], fields[1]);
        }
        var streams = new KafkaStreams(builder.build(), new StreamsConfig(config));
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            // By default, the member would stay in the group, and its successor would wait for its session to expire.
            streams.close(CloseOptions.groupMembershipOperation(CloseOptions.GroupMembershipOperation.LEAVE_GROUP));
            Runtime.getRuntime().halt(streams.state() == KafkaStreams.State.NOT_RUNNING ? 0 : 1);
        }));
        streams.start();
    }
}
