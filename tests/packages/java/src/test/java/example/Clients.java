package example;

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import vltava.junit.VltavaCluster;

/** Kafka's clients, for records of text. */
final class Clients {
    private static final String END = "end of the test";

    private Clients() {
    }

    static Producer<String, String> producer(VltavaCluster kafka, Map<String, Object> settings) {
        Map<String, Object> all = new HashMap<>(settings);
        all.put("bootstrap.servers", kafka.bootstrapServers());
        return new KafkaProducer<>(all, new StringSerializer(), new StringSerializer());
    }

    static Consumer<String, String> consumer(VltavaCluster kafka, Map<String, Object> settings) {
        Map<String, Object> all = new HashMap<>(settings);
        all.putAll(Map.of("bootstrap.servers", kafka.bootstrapServers(), "auto.offset.reset", "earliest",
                "enable.auto.commit", false, "isolation.level", "read_committed", "fetch.max.wait.ms", 50));
        return new KafkaConsumer<>(all, new StringDeserializer(), new StringDeserializer());
    }

    static void write(VltavaCluster kafka, String topic, String value) throws InterruptedException, ExecutionException {
        try (var producer = producer(kafka, Map.of())) {
            producer.send(new ProducerRecord<>(topic, 0, null, value)).get();
        }
    }

    /** All committed records of partition 0. A last record of its own shows that no more will come. */
    static List<String> readAll(VltavaCluster kafka, String topic) throws InterruptedException, ExecutionException {
        write(kafka, topic, END);
        List<String> values = new ArrayList<>();
        try (var consumer = consumer(kafka, Map.of())) {
            consumer.assign(List.of(new TopicPartition(topic, 0)));
            while (!values.remove(END)) {
                consumer.poll(Duration.ofSeconds(1)).forEach(record -> values.add(record.value()));
            }
        }
        return values;
    }
}
