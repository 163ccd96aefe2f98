import java.time.Duration;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.JoinWindows;
import org.apache.kafka.streams.kstream.KStream;

/** The application of streams.py. Its arguments are the brokers, the group protocol and the folder for its state. */
final class StreamsApp {
    public static void main(String[] arguments) {
        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, String>stream("lines").flatMapValues(line -> List.of(line.split(" ")))
            .groupBy((key, word) -> word).count().toStream().mapValues(count -> count.toString()).to("counts");
        KStream<String, String> left = builder.stream("left");
        JoinWindows window = JoinWindows.ofTimeDifferenceAndGrace(Duration.ofSeconds(5), Duration.ofDays(1));
        left.join(builder.<String, String>stream("right"), (one, other) -> one + "+" + other, window).to("pairs");
        left.groupByKey().reduce((sum, next) -> Long.toString(Long.parseLong(sum) + Long.parseLong(next)))
            .toStream().to("sums");

        Properties settings = new Properties();
        settings.put("bootstrap.servers", arguments[0]);
        settings.put("group.protocol", arguments[1]);
        settings.put("state.dir", arguments[2]);
        settings.put("application.id", "drill");
        settings.put("processing.guarantee", "exactly_once_v2");
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.StringSerde.class);
        // Each change of a count is a record.
        settings.put("statestore.cache.max.bytes", "0");
        settings.put("main.consumer.max.poll.records", "50");
        if (arguments[1].equals("classic")) {
            settings.put("main.consumer.session.timeout.ms", "6000");
        }
        new KafkaStreams(builder.build(), settings).start();
    }
}
