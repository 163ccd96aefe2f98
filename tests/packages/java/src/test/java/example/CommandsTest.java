package example;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalInt;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.common.config.ConfigResource;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import vltava.junit.Fault;
import vltava.junit.VltavaCluster;
import vltava.junit.VltavaException;
import vltava.junit.WithVltava;

/** The methods that the examples do not use. */
@WithVltava(settings = "broker.rack=north")
class CommandsTest {
    @Test
    @WithVltava(nodes = 3)
    void leadersMoveAndNodesPauseAndStop(VltavaCluster kafka) {
        kafka.createTopic("orders", "partitions=2", "replicas=3");
        int other = kafka.leader("orders", 1).orElseThrow() % 3 + 1;
        kafka.lead("orders", 1, other);
        assertEquals(OptionalInt.of(other), kafka.leader("orders", 1));
        kafka.pause(2);
        assertEquals(List.of("running", "paused", "running"), states(kafka));
        kafka.resume(2);
        kafka.stop(3);
        assertEquals(List.of("running", "running", "down"), states(kafka));
    }

    @Test
    @WithVltava(settings = "auto.create.topics.enable=false")
    void settingsReachTheNodes(VltavaCluster kafka) throws Exception {
        var node = new ConfigResource(ConfigResource.Type.BROKER, "1");
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", kafka.bootstrapServers()))) {
            var settings = admin.describeConfigs(List.of(node)).all().get().get(node);
            assertEquals("false", settings.get("auto.create.topics.enable").value());
            assertEquals("north", settings.get("broker.rack").value());
            assertEquals(kafka.clusterId(), admin.describeCluster().clusterId().get());
        }
        assertTrue(kafka.schemaRegistry().orElseThrow().startsWith("http://127.0.0.1:"));
    }

    @Test
    void faultsAreListedAndCleared(VltavaCluster kafka) {
        int id = kafka.fail("Fetch", Fault.delay(Duration.ofSeconds(2)).client("my \"shop\" in Plzeň"));
        kafka.fail("Heartbeat", Fault.drop());
        assertEquals(id, kafka.faults().get(0).id());
        assertTrue(kafka.faults().get(0).rule().contains("Plzeň"));
        assertEquals(2, ((List<?>) kafka.command("fail").get("rules")).size());
        kafka.clearFaults();
        assertEquals(List.of(), kafka.faults());
    }

    @Test
    void aSavedStateIsCopiedAndItsRecordsExpire(VltavaCluster kafka, @TempDir Path saved) throws Exception {
        kafka.createTopic("orders");
        Clients.write(kafka, "orders", "tea");
        kafka.save(saved);
        kafka.expireTopic("orders", Duration.ofDays(8));
        assertEquals(List.of(), Clients.readAll(kafka, "orders"));
        try (VltavaCluster copy = VltavaCluster.builder().from(saved).start()) {
            assertEquals(List.of("tea"), Clients.readAll(copy, "orders"));
        }
    }

    @Test
    void aWrongCommandThrowsAndTheClusterGoesOn(VltavaCluster kafka) {
        assertTrue(assertThrows(VltavaException.class, () -> kafka.expireGroup("nobody")).getMessage()
                .contains("nobody"));
        assertThrows(VltavaException.class, () -> kafka.command(" "));
        assertThrows(VltavaException.class, () -> kafka.command("nodes\nkill 1"));
        assertEquals(List.of("running"), states(kafka));
    }

    @Test
    void aWrongSettingIsNamed() {
        VltavaCluster.Builder builder = VltavaCluster.builder().setting("num.partitions", "many");
        String message = assertThrows(VltavaException.class, builder::start).getMessage();
        assertTrue(message.contains("num.partitions"), message);
        assertThrows(VltavaException.class, VltavaCluster.builder().setting("num.partition", "3")::start);
    }

    @Test
    void anUnusedFaultFailsItsOwnCluster(VltavaCluster kafka, VltavaCluster other) {
        kafka.fail("Produce", Fault.lose().topic("odrers").partition(0));
        other.close();
        assertTrue(assertThrows(VltavaException.class, kafka::close).getMessage().contains("partition=0"));
    }

    @Test
    void aFaultThatCannotBeCheckedFailsItsCluster(VltavaCluster kafka) {
        kafka.fail("Produce", Fault.lose());
        ProcessHandle node = ProcessHandle.of(kafka.nodes().get(0).pid().orElseThrow()).orElseThrow();
        ProcessHandle program = node.parent().orElseThrow();
        program.destroy();
        program.onExit().join();
        assertTrue(assertThrows(VltavaException.class, kafka::close).getMessage().contains("cannot tell whether"));
    }

    @Test
    @WithVltava(users = "ann=secret", advertise = "127.0.0.1")
    void aUserLogsInAtTheAdvertisedAddress(VltavaCluster kafka) throws Exception {
        String login = "org.apache.kafka.common.security.scram.ScramLoginModule required username=ann password=secret;";
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", kafka.advertisedServers().orElseThrow(),
                "security.protocol", "SASL_PLAINTEXT", "sasl.mechanism", "SCRAM-SHA-256", "sasl.jaas.config", login))) {
            assertEquals(kafka.clusterId(), admin.describeCluster().clusterId().get());
        }
    }

    @Test
    void aClosedClusterLeavesNothingAndTakesNoCommands(VltavaCluster kafka) {
        Path log = kafka.nodes().get(0).log().orElseThrow();
        assertTrue(Files.exists(log));
        long pid = kafka.nodes().get(0).pid().orElseThrow();
        kafka.close();
        assertEquals(Optional.empty(), ProcessHandle.of(pid));
        assertFalse(Files.exists(log.getParent()));
        assertEquals("the cluster is closed", assertThrows(VltavaException.class, kafka::nodes).getMessage());
    }

    private static List<String> states(VltavaCluster kafka) {
        return kafka.nodes().stream().map(VltavaCluster.Node::state).toList();
    }
}
