package example;

import static org.junit.jupiter.api.Assertions.assertNotSame;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.RepeatedTest;
import org.junit.jupiter.api.Test;
import vltava.junit.VltavaCluster;
import vltava.junit.VltavaException;
import vltava.junit.WithVltava;

/** The tests that share a cluster, and its end. */
@WithVltava
class LifetimeTest {
    private static final List<VltavaCluster> SEEN = new ArrayList<>();

    @AfterAll
    static void allClustersAreClosed() {
        SEEN.forEach(kafka -> assertThrows(VltavaException.class, kafka::nodes));
    }

    /** The usual way. */
    @Nested
    class OneForEachTest {
        private VltavaCluster prepared;

        @BeforeEach
        void prepare(VltavaCluster kafka) {
            kafka.createTopic("orders");
            prepared = kafka;
            SEEN.add(kafka);
        }

        @RepeatedTest(2)
        void theTestGetsThePreparedCluster(VltavaCluster kafka) {
            assertSame(prepared, kafka);
        }
    }

    /** A cluster that {@code BeforeAll} takes. */
    @Nested
    class OneForTheClass {
        private static VltavaCluster shared;

        @BeforeAll
        static void prepare(VltavaCluster kafka) {
            shared = kafka;
            SEEN.add(kafka);
        }

        @Test
        void theTestGetsTheSharedCluster(VltavaCluster kafka) {
            assertSame(shared, kafka);
        }

        @Test
        @WithVltava
        void anAnnotatedTestGetsItsOwn(VltavaCluster kafka) {
            assertNotSame(shared, kafka);
        }
    }
}
