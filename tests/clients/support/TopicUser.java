import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Four applications of a topic, with the clients' default settings. Each prints its name and every value that it has
 * written or read, and any failure ends the process. The arguments are the brokers and the topic.
 */
public final class TopicUser {
    private TopicUser() {}

    private interface Application {
        void run(String name, Properties settings, String topic) throws InterruptedException;
    }

    public static void main(String[] arguments) {
        Map<String, Application> all = Map.of(
                "java-idempotent", TopicUser::write,
                "java-transactional", TopicUser::transact,
                "java-classic", TopicUser::read,
                "java-consumer", TopicUser::read);
        all.forEach((name, application) -> new Thread(() -> {
            var settings = new Properties();
            settings.put("bootstrap.servers", arguments[0]);
            try {
                application.run(name, settings, arguments[1]);
            } catch (InterruptedException | RuntimeException failure) {
                failure.printStackTrace();
                Runtime.getRuntime().halt(1);
            }
        }).start());
    }

    private static void write(String name, Properties settings, String topic) throws InterruptedException {
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        for (int number = 0; ; number++) {
            String value = name + ":" + number;
            producer.send(new ProducerRecord<>(topic, value, value), (place, failure) -> {
                if (failure == null) {
                    System.out.println(name + " " + value);
                }
            });
            Thread.sleep(20);
        }
    }

    private static void transact(String name, Properties settings, String topic) throws InterruptedException {
        settings.put("transactional.id", name);
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        producer.initTransactions();
        for (int number = 0; ; number++) {
            var values = List.of(name + ":" + number + "a", name + ":" + number + "b");
            producer.beginTransaction();
            try {
                values.forEach(value -> producer.send(new ProducerRecord<>(topic, value, value)));
                Thread.sleep(40);
                producer.commitTransaction();
                values.forEach(value -> System.out.println(name + " " + value));
            } catch (KafkaException failure) {
                // After a fatal failure this fails too.
                producer.abortTransaction();
            }
        }
    }

    private static void read(String name, Properties settings, String topic) {
        settings.put("group.id", name);
        settings.put("group.protocol", name.substring("java-".length()));
        settings.put("auto.offset.reset", "earliest");
        settings.put("isolation.level", "read_committed");
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));
        while (true) {
            consumer.poll(Duration.ofMillis(100)).forEach(record -> System.out.println(name + " " + record.value()));
        }
    }
}
