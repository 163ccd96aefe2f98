package example;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.errors.RebalanceInProgressException;
import vltava.junit.VltavaCluster;
import vltava.junit.WithVltava;

/** A worker loses its partition after it has booked a payment and before it commits, so the payment comes again. */
@WithVltava
class RebalanceTest {
    @Repeated
    void aCarefulLedgerBooksAPaymentOnce(VltavaCluster kafka) throws Exception {
        assertEquals(100, balanceAfterARebalance(kafka, new Ledger(true)));
    }

    @Repeated
    void aNaiveLedgerBooksAPaymentTwice(VltavaCluster kafka) throws Exception {
        assertEquals(200, balanceAfterARebalance(kafka, new Ledger(false)));
    }

    private static int balanceAfterARebalance(VltavaCluster kafka, Ledger ledger) throws Exception {
        kafka.createTopic("payments");
        Clients.write(kafka, "payments", "100");
        int deliveries = 0;
        try (var worker = Clients.consumer(kafka, Map.of("group.id", "billing"))) {
            worker.subscribe(List.of("payments"));
            for (boolean committed = false; !committed; ) {
                for (var payment : worker.poll(Duration.ofSeconds(1))) {
                    ledger.book(payment);
                    if (++deliveries == 1) {
                        kafka.expireGroup("billing");
                    }
                    try {
                        worker.commitSync();
                        committed = true;
                    } catch (CommitFailedException | RebalanceInProgressException expected) {
                        // The next poll joins the group again.
                    }
                }
            }
        }
        assertEquals(2, deliveries);
        return ledger.balance;
    }

    /** The application's database. A careful one stores the offset with the balance, and skips booked payments. */
    private static final class Ledger {
        private final boolean careful;
        private int balance;
        private long nextOffset;

        Ledger(boolean careful) {
            this.careful = careful;
        }

        void book(ConsumerRecord<String, String> payment) {
            if (!careful || payment.offset() >= nextOffset) {
                balance += Integer.parseInt(payment.value());
                nextOffset = payment.offset() + 1;
            }
        }
    }
}
