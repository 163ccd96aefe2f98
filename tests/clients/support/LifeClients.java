import java.io.BufferedReader;
import java.io.FileReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Function;
import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The writers and readers of a life that use Java's client. drills/life/clients.py has the protocol. */
public final class LifeClients {
    private static final int KEYS = 20;
    private static final int ROUND = 10;
    private static final Properties COMMON = new Properties();
    private static final Set<String> PAUSED = ConcurrentHashMap.newKeySet();

    private interface Work {
        void run() throws InterruptedException;
    }

    private LifeClients() {}

    private static Properties settings(String... more) {
        var all = new Properties();
        all.putAll(COMMON);
        all.put("metadata.max.age.ms", "10000");
        all.put("request.timeout.ms", "10000");
        all.put("socket.connection.setup.timeout.max.ms", "10000");
        for (int at = 0; at < more.length; at += 2) {
            all.put(more[at], more[at + 1]);
        }
        return all;
    }

    private static void say(String event, String topic, Object detail) {
        System.out.println(event + " " + topic + " " + detail.toString().replace('\n', ' '));
    }

    /** Runs the work in a thread of its own, and begins again with a new client after an error. */
    private static void repeat(String topic, Work work) {
        new Thread(() -> {
            while (true) {
                try {
                    work.run();
                } catch (InterruptedException | RuntimeException error) {
                    say("error", topic, error + " " + error.getCause());
                }
            }
        }).start();
    }

    private static String avro(String text) {
        return (char) (2 * text.length()) + text;
    }

    /** The writer of a topic. Its numbers go on across producers. */
    private static final class Writer {
        private final String topic;
        private final ConsumerGroupMetadata group;
        private final int pauseMs;
        private int next;

        Writer(String topic, boolean isTransactional, int pauseMs) {
            this.pauseMs = pauseMs;
            this.topic = topic;
            var bytes = new ByteArrayDeserializer();
            try (var consumer = new KafkaConsumer<>(settings("group.id", topic + "-progress"), bytes, bytes)) {
                group = isTransactional ? consumer.groupMetadata() : null;
            }
        }

        void write() throws InterruptedException {
            var settings = group == null ? settings() : settings("transactional.id", topic);
            var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
            try {
                if (group != null) {
                    producer.initTransactions();
                }
                while (true) {
                    if (PAUSED.contains(topic)) {
                        producer.flush();
                        say("paused", topic, "");
                    }
                    while (PAUSED.contains(topic)) {
                        Thread.sleep(pauseMs);
                    }
                    next += ROUND;
                    if (group == null) {
                        send(producer);
                    } else {
                        transact(producer);
                    }
                }
            } finally {
                producer.close(Duration.ZERO);
            }
        }

        private void send(KafkaProducer<String, String> producer) throws InterruptedException {
            for (int number = next - ROUND; number < next; number++) {
                var text = Integer.toString(number);
                var value = "\0\0\0\0\1" + avro(text) + avro("secret of " + topic + ".");
                producer.send(new ProducerRecord<>(topic, Integer.toString(number % KEYS), value), (stored, error) -> {
                    if (error != null) {
                        say("error", topic, error);
                    } else if (stored.hasOffset()) {
                        say("acknowledged", topic, stored.partition() + " " + stored.offset() + " " + text);
                    }
                });
                Thread.sleep(pauseMs);
            }
        }

        /** Writes a transaction with an offset, and aborts every fifth. */
        private void transact(KafkaProducer<String, String> producer) throws InterruptedException {
            var outcome = "aborted";
            try {
                producer.beginTransaction();
                send(producer);
                var offsets = Map.of(new TopicPartition(topic, 0), new OffsetAndMetadata(next));
                producer.sendOffsetsToTransaction(offsets, group);
                if (next % (5 * ROUND) == ROUND) {
                    producer.flush();
                    producer.abortTransaction();
                } else {
                    outcome = "doubtful";
                    producer.commitTransaction();
                    outcome = "committed";
                }
            } finally {
                say(outcome, topic, (next - ROUND) + " " + next);
            }
        }
    }

    /** Sleeps between polls, because the new consumers spin within a poll while their coordinator does not answer. */
    private static void poll(String topic, Function<Duration, ConsumerRecords<byte[], byte[]>> consumer)
            throws InterruptedException {
        while (true) {
            for (var record : consumer.apply(Duration.ZERO)) {
                say("delivered", topic, new String(record.value(), 6, record.value()[5] / 2, StandardCharsets.UTF_8));
            }
            Thread.sleep(200);
        }
    }

    private static void read(String topic, String protocol) throws InterruptedException {
        var bytes = new ByteArrayDeserializer();
        if (protocol.equals("share")) {
            try (var consumer = new KafkaShareConsumer<>(settings("group.id", topic), bytes, bytes)) {
                consumer.subscribe(List.of(topic));
                poll(topic, consumer::poll);
            }
            return;
        }
        var settings = settings("group.id", topic, "group.protocol", protocol, "auto.offset.reset", "earliest",
                "isolation.level", "read_committed", "auto.commit.interval.ms", "2000");
        try (var consumer = new KafkaConsumer<>(settings, bytes, bytes)) {
            consumer.subscribe(List.of(topic));
            poll(topic, consumer::poll);
        }
    }

    public static void main(String[] arguments) throws IOException {
        try (var file = new FileReader(arguments[0], StandardCharsets.UTF_8)) {
            COMMON.load(file);
        }
        new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8)).lines().forEach(line -> {
            var words = line.split(" ");
            var topic = words[1];
            switch (words[0]) {
                case "pause" -> PAUSED.add(topic);
                case "resume" -> PAUSED.remove(topic);
                case "write" ->
                        repeat(topic, new Writer(topic, words[2].equals("True"), Integer.parseInt(words[3]))::write);
                default -> repeat(topic, () -> read(topic, words[2]));
            }
        });
        Runtime.getRuntime().halt(0);
    }
}
