import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Properties;
import java.util.function.Function;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;

/** Five clients with default settings, a share consumer, and a count by Streams. See moving_clients.py. */
public final class MovingClients {
    private static final String TOPIC = "java-idempotent";
    private static String[] arguments;
    private static volatile boolean isOver;

    private interface Work {
        void run(String role) throws InterruptedException;
    }

    private MovingClients() {}

    private static Properties settings(String role, String... more) {
        var all = new Properties();
        all.put("bootstrap.servers", arguments[0]);
        all.put("client.id", "java-" + role);
        all.put("security.protocol", "SASL_SSL");
        all.put("ssl.truststore.type", "PEM");
        all.put("ssl.truststore.location", arguments[1]);
        all.put("sasl.mechanism", "SCRAM-SHA-256");
        all.put("sasl.jaas.config", "org.apache.kafka.common.security.scram.ScramLoginModule required"
                + " username=\"app\" password=\"" + arguments[2] + "\";");
        for (int at = 0; at < more.length; at += 2) {
            all.put(more[at], more[at + 1]);
        }
        return all;
    }

    private static void say(String role, String kind, Object detail) {
        System.out.println(role + " " + kind + " " + detail.toString().replace('\n', ' '));
    }

    private static void start(String role, Work work) {
        new Thread(() -> {
            try {
                work.run(role);
                say(role, "done", "");
            } catch (InterruptedException | RuntimeException error) {
                say(role, "fatal", error + " " + error.getCause());
            }
        }).start();
    }

    private static ProducerRecord<String, String> record(String role, int number) {
        return new ProducerRecord<>("java-" + role, number % 2, null, Integer.toString(number));
    }

    private static void idempotent(String role) throws InterruptedException {
        try (var producer = new KafkaProducer<>(settings(role), new StringSerializer(), new StringSerializer())) {
            for (int number = 0; !isOver; number++) {
                int sent = number;
                producer.send(record(role, sent),
                        (stored, error) -> say(role, error == null ? "ok" : "error", error == null ? sent : error));
                Thread.sleep(200);
            }
        }
    }

    private static void transactional(String role) throws InterruptedException {
        var settings = settings(role, "transactional.id", "java");
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            for (int number = 0; !isOver; number += 2) {
                try {
                    producer.beginTransaction();
                    producer.send(record(role, number));
                    producer.send(record(role, number + 1));
                    producer.commitTransaction();
                    say(role, "ok", number);
                    say(role, "ok", number + 1);
                } catch (KafkaException error) {
                    say(role, "error", error);
                    producer.abortTransaction();
                }
                Thread.sleep(500);
            }
        }
    }

    private static void poll(String role, Function<Duration, ConsumerRecords<String, String>> consumer) {
        while (true) {
            consumer.apply(Duration.ofSeconds(1)).forEach(one -> say(role, "ok", one.value()));
        }
    }

    private static void read(String role) {
        var isMember = !role.equals("assigned");
        var settings = isMember ? settings(role, "group.id", "java-" + role, "group.protocol", role) : settings(role);
        settings.put("auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            if (isMember) {
                consumer.subscribe(List.of(TOPIC));
            } else {
                consumer.assign(List.of(new TopicPartition(TOPIC, 0), new TopicPartition(TOPIC, 1)));
            }
            poll(role, consumer::poll);
        }
    }

    private static void share(String role) {
        var settings = settings(role, "group.id", "java-share");
        try (var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(TOPIC));
            poll(role, consumer::poll);
        }
    }

    /** Counts the values by their last digit, exactly once. */
    private static void count(String role) {
        var builder = new StreamsBuilder();
        builder.<String, String>stream(TOPIC)
                .groupBy((key, value) -> value.substring(value.length() - 1))
                .count()
                .toStream()
                .mapValues((digit, count) -> digit + "=" + count)
                .peek((digit, count) -> say(role, "ok", count))
                .to("counts");
        var text = Serdes.StringSerde.class.getName();
        var streams = new KafkaStreams(builder.build(), settings(role,
                "application.id", "counter", "processing.guarantee", "exactly_once_v2", "state.dir", arguments[3],
                "default.key.serde", text, "default.value.serde", text));
        streams.setUncaughtExceptionHandler(error -> {
            say(role, "fatal", error + " " + error.getCause());
            return StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
        });
        streams.start();
    }

    public static void main(String[] given) throws IOException {
        arguments = given;
        start("idempotent", MovingClients::idempotent);
        start("transactional", MovingClients::transactional);
        List.of("classic", "consumer", "assigned").forEach(role -> start(role, MovingClients::read));
        start("share", MovingClients::share);
        start("streams", MovingClients::count);
        System.in.read();
        isOver = true;
        System.in.readAllBytes();
        Runtime.getRuntime().halt(0);
    }
}
