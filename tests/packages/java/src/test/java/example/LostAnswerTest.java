package example;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.producer.ProducerRecord;
import vltava.junit.Fault;
import vltava.junit.VltavaCluster;
import vltava.junit.WithVltava;

/** The broker stores an order, but its answer is lost, so the producer sends the order again. */
@WithVltava
class LostAnswerTest {
    @Repeated
    void aCarefulShopStoresEachOrderOnce(VltavaCluster kafka) throws Exception {
        assertEquals(List.of("tea", "coffee"), ordersAfterALostAnswer(kafka, true));
    }

    @Repeated
    void aNaiveShopStoresAnOrderTwice(VltavaCluster kafka) throws Exception {
        assertEquals(List.of("tea", "coffee", "coffee"), ordersAfterALostAnswer(kafka, false));
    }

    private static List<String> ordersAfterALostAnswer(VltavaCluster kafka, boolean idempotent) throws Exception {
        kafka.createTopic("orders");
        try (var shop = Clients.producer(kafka, Map.of("enable.idempotence", idempotent))) {
            shop.send(new ProducerRecord<>("orders", "tea")).get();
            kafka.fail("Produce", Fault.lose().topic("orders").times(1));
            shop.send(new ProducerRecord<>("orders", "coffee")).get();
        }
        assertEquals(1, kafka.faults().get(0).hits());
        return Clients.readAll(kafka, "orders");
    }
}
