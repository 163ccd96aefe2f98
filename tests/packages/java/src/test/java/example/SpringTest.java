package example;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import org.apache.kafka.common.serialization.StringSerializer;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.kafka.annotation.EnableKafka;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.test.EmbeddedKafkaBroker;
import org.springframework.kafka.test.EmbeddedKafkaKraftBroker;
import org.springframework.kafka.test.context.EmbeddedKafka;
import org.springframework.kafka.test.utils.KafkaTestUtils;
import org.springframework.test.annotation.DirtiesContext;
import org.springframework.test.context.junit.jupiter.SpringJUnitConfig;
import vltava.junit.Fault;
import vltava.junit.VltavaCluster;

/** Spring's own annotation starts Vltava. Settings that many tests have for Kafka's listeners do no harm. */
@SpringJUnitConfig
@DirtiesContext
@EmbeddedKafka(topics = "orders", brokerProperties = {"listeners=PLAINTEXT://localhost:9092", "port=9092",
    "controller.listener.names=CONTROLLER", "inter.broker.listener.name=EXTERNAL", "auto.create.topics.enabled=true",
    "listener.security.protocol.map=EXTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT"})
class SpringTest {
    @Autowired
    private EmbeddedKafkaBroker broker;
    @Autowired
    private KafkaTemplate<String, String> template;
    @Autowired
    private Shop shop;

    @Test
    void theListenerGetsAnOrder() throws Exception {
        assertTrue(broker.getBrokersAsString().matches("localhost:\\d+"));
        template.send("orders", "tea");
        assertEquals("tea", shop.orders.take());
    }

    @Test
    void theTemplateSendsAgainAfterAnError() throws Exception {
        VltavaCluster kafka = ((EmbeddedKafkaKraftBroker) broker).getCluster().vltava();
        kafka.fail("Produce", Fault.error("NOT_ENOUGH_REPLICAS").times(1));
        template.send("orders", "coffee");
        assertEquals("coffee", shop.orders.take());
        assertEquals(1, kafka.faults().get(0).hits());
    }

    /** The application. */
    @Configuration
    @EnableKafka
    static class Shop {
        private final BlockingQueue<String> orders = new LinkedBlockingQueue<>();

        @KafkaListener(topics = "orders")
        void receive(String order) {
            orders.add(order);
        }

        @Bean
        DefaultKafkaProducerFactory<String, String> producers(EmbeddedKafkaBroker broker) {
            StringSerializer text = new StringSerializer();
            return new DefaultKafkaProducerFactory<>(KafkaTestUtils.producerProps(broker), text, text);
        }

        @Bean
        KafkaTemplate<String, String> template(DefaultKafkaProducerFactory<String, String> producers) {
            return new KafkaTemplate<>(producers);
        }

        @Bean
        ConcurrentKafkaListenerContainerFactory<?, ?> kafkaListenerContainerFactory(EmbeddedKafkaBroker broker) {
            var factory = new ConcurrentKafkaListenerContainerFactory<Integer, String>();
            var settings = KafkaTestUtils.consumerProps(broker, "shop", false);
            factory.setConsumerFactory(new DefaultKafkaConsumerFactory<>(settings));
            return factory;
        }
    }
}
