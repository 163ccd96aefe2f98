import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentSkipListSet;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.InvalidReplicationFactorException;
import org.apache.kafka.common.errors.RetriableException;
import org.apache.kafka.common.errors.TopicExistsException;
import org.apache.kafka.common.serialization.IntegerDeserializer;
import org.apache.kafka.common.serialization.IntegerSerializer;

/**
 * Writes 50 numbered records a second with Kafka's Java client and its defaults, into a topic of three replicas. Java's
 * client is the one that keeps old addresses for longest.
 *
 * <p>The argument is a file of client properties. Each line of the standard input is a command, and gets one line of
 * JSON as its answer. load.py describes the commands.
 */
public final class Load {
    private static final String TOPIC = "load";
    private static final int PARTITIONS = 6;
    private static final Properties SETTINGS = new Properties();
    private static final AtomicInteger NEXT = new AtomicInteger();
    private static final ConcurrentSkipListSet<Integer> PENDING = new ConcurrentSkipListSet<>();
    private static final Set<Integer> ACKNOWLEDGED = ConcurrentHashMap.newKeySet();
    // These two count from one check to the next.
    private static final AtomicInteger REFUSED = new AtomicInteger();
    private static final AtomicLong LONGEST_NANOS = new AtomicLong();

    private Load() {}

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        SETTINGS.load(Files.newBufferedReader(Path.of(arguments[0])));
        var commands = new BufferedReader(new InputStreamReader(System.in));
        System.out.println("{}");
        for (String line = commands.readLine(); line != null; line = commands.readLine()) {
            String[] words = line.split(" ");
            System.out.println(switch (words[0]) {
                case "begin" -> begin();
                case "pass" -> awaitAnswers(NEXT.get() + Integer.parseInt(words[1]));
                case "check" -> check();
                default -> throw new IllegalArgumentException(line);
            });
        }
        Runtime.getRuntime().halt(0);
    }

    private static String begin() throws Exception {
        createTopic();
        var producer = new KafkaProducer<>(SETTINGS, new IntegerSerializer(), new IntegerSerializer());
        new Thread(() -> write(producer)).start();
        while (ACKNOWLEDGED.isEmpty()) Thread.sleep(10);
        return "{}";
    }

    /** Tries until three brokers have registered. */
    private static void createTopic() throws Exception {
        var topic = new NewTopic(TOPIC, PARTITIONS, (short) 3).configs(Map.of("min.insync.replicas", "2"));
        try (Admin admin = Admin.create(SETTINGS)) {
            for (; ; Thread.sleep(200)) {
                try {
                    admin.createTopics(List.of(topic)).all().get();
                    return;
                } catch (ExecutionException error) {
                    Throwable cause = error.getCause();
                    if (cause instanceof TopicExistsException) return;
                    if (!(cause instanceof RetriableException || cause instanceof InvalidReplicationFactorException)) throw error;
                }
            }
        }
    }

    private static void write(KafkaProducer<Integer, Integer> producer) {
        for (int next = 0; ; next++) {
            int number = next;
            long sent = System.nanoTime();
            PENDING.add(number);
            NEXT.set(number + 1);
            producer.send(new ProducerRecord<>(TOPIC, number % PARTITIONS, null, number), (place, error) -> {
                if (error == null) {
                    ACKNOWLEDGED.add(number);
                } else {
                    REFUSED.incrementAndGet();
                    System.err.println("record " + number + ": " + error);
                }
                LONGEST_NANOS.accumulateAndGet(System.nanoTime() - sent, Math::max);
                PENDING.remove(number);
            });
            try {
                // A partition that does not know the producer yet would take its second batch before the first one.
                if (number < PARTITIONS) awaitAnswers(number + 1);
                Thread.sleep(20);
            } catch (InterruptedException error) {
                throw new IllegalStateException(error);
            }
        }
    }

    /** Waits until each record below the number is acknowledged or refused. */
    private static String awaitAnswers(int number) throws InterruptedException {
        while (NEXT.get() < number || PENDING.lower(number) != null) Thread.sleep(20);
        return "{}";
    }

    private static String check() throws InterruptedException {
        awaitAnswers(NEXT.get() + PARTITIONS);
        long longest = LONGEST_NANOS.getAndSet(0);
        Set<Integer> lost = new HashSet<>(ACKNOWLEDGED);
        int acknowledged = lost.size();
        int doubled = 0;
        Set<Integer> read = new HashSet<>();
        try (var consumer = new KafkaConsumer<>(SETTINGS, new IntegerDeserializer(), new IntegerDeserializer())) {
            var partitions = IntStream.range(0, PARTITIONS).mapToObj(one -> new TopicPartition(TOPIC, one)).toList();
            consumer.assign(partitions);
            consumer.seekToBeginning(partitions);
            var ends = consumer.endOffsets(partitions);
            while (partitions.stream().anyMatch(one -> consumer.position(one) < ends.get(one))) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    if (!read.add(record.value())) doubled++;
                }
            }
        }
        lost.removeAll(read);
        return "{\"acknowledged\": %s, \"refused\": %s, \"lost\": %s, \"doubled\": %s, \"longest_wait_ms\": %s}"
            .formatted(acknowledged, REFUSED.getAndSet(0), lost.size(), doubled, longest / 1_000_000);
    }
}
