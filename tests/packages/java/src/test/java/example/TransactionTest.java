package example;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import vltava.junit.VltavaCluster;
import vltava.junit.WithVltava;

/** The broker dies in the middle of a transfer, and is away for so long that the transaction times out. */
@WithVltava
class TransactionTest {
    private static final List<String> TRANSFER = List.of("debit", "credit");
    private static final int ATTEMPTS = 3;

    @Repeated
    void aCarefulBankRepeatsTheWholeTransfer(VltavaCluster kafka) throws Exception {
        assertEquals(TRANSFER, ledgerAfterACrash(kafka, true));
    }

    @Repeated
    void aNaiveBankLosesTheDebit(VltavaCluster kafka) throws Exception {
        assertEquals(List.of("credit"), ledgerAfterACrash(kafka, false));
    }

    private static List<String> ledgerAfterACrash(VltavaCluster kafka, boolean careful) throws Exception {
        kafka.createTopic("ledger");
        AtomicBoolean crashed = new AtomicBoolean();
        transfer(kafka, careful, () -> {
            if (!crashed.getAndSet(true)) {
                kafka.kill(1);
                kafka.start(1);
                kafka.expireTransaction("bank");
            }
        });
        return Clients.readAll(kafka, "ledger");
    }

    /** The application. A naive one takes an acknowledged entry for stored, though its transaction was aborted. */
    private static void transfer(VltavaCluster kafka, boolean careful, Runnable afterEachEntry) throws Exception {
        int acknowledged = 0;
        for (int attempt = 1; ; attempt++) {
            try (var bank = Clients.producer(kafka, Map.of("transactional.id", "bank"))) {
                bank.initTransactions();
                bank.beginTransaction();
                for (String entry : TRANSFER.subList(careful ? 0 : acknowledged, TRANSFER.size())) {
                    bank.send(new ProducerRecord<>("ledger", entry)).get();
                    acknowledged++;
                    afterEachEntry.run();
                }
                bank.commitTransaction();
                return;
            } catch (ExecutionException | KafkaException e) {
                if (attempt == ATTEMPTS) {
                    throw e;
                }
            }
        }
    }
}
