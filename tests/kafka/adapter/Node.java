package adapter;

import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import kafka.server.ControllerServer;
import kafka.server.KafkaConfig;
import kafka.server.SharedServer;
import org.apache.kafka.metadata.BrokerState;

/** One `vltava server`, with the settings of a test, on the directories that Kafka's kit has formatted. */
final class Node {
    private static final Map<SharedServer, Node> ALL = new ConcurrentHashMap<>();
    private static final AtomicInteger COUNT = new AtomicInteger();
    private static final long WAIT_SECONDS = 60;
    private final SharedServer shared;
    private final Views views = new Views(this);
    private final Meters meters = new Meters(this);
    private final Map<String, Integer> ports = new ConcurrentHashMap<>();
    private final Path log = Main.OUT.resolve("nodes/" + Main.JVM + "-" + COUNT.incrementAndGet() + ".log");
    private final Lane lane = Lane.current();
    private final List<Relay> relays = new CopyOnWriteArrayList<>();
    private volatile Process process;

    private Node(SharedServer shared) {
        this.shared = shared;
        lane.nodes().add(this);
    }

    static Node of(SharedServer shared) {
        return ALL.computeIfAbsent(shared, Node::new);
    }

    static Node ifAny(SharedServer shared) {
        return ALL.get(shared);
    }

    SharedServer shared() {
        return shared;
    }

    KafkaConfig config() {
        return shared.brokerConfig();
    }

    Views views() {
        return views;
    }

    Meters meters() {
        return meters;
    }

    /** The ports of the listeners that the node has started with, by their names. */
    Map<String, Integer> ports() {
        return ports;
    }

    Path log() {
        return log;
    }

    boolean alive() {
        return process != null && process.isAlive();
    }

    int controllerPort() {
        return ports.get(config().controllerListenerNames().get(0));
    }

    /** The port of a listener, also of one that was added later; or -1. */
    int port(String listener) throws IOException {
        if (ports.containsKey(listener) || !alive()) {
            return ports.getOrDefault(listener, -1);
        }
        var opened = Pattern.compile("opening a listener.*\\b" + listener + "\\b.*:(\\d+)");
        return opened.matcher(Files.readString(log)).results()
            .mapToInt(found -> Integer.parseInt(found.group(1))).reduce(-1, (earlier, later) -> later);
    }

    private synchronized void spawn() throws Exception {
        if (alive()) {
            return;
        }
        Properties settings = Settings.of(this);
        relays.addAll(Relay.inPlaceOfBuilders(settings, this));
        settings.put("metrics.prometheus.listener", "127.0.0.1:" + meters.newPort());
        Path file = Path.of(log.toString().replaceAll("log$", "properties"));
        try (var out = Files.newOutputStream(file)) {
            settings.store(out, null);
        }
        var command = new ProcessBuilder(System.getenv("VLTAVA"), "server", file.toString())
            .redirectErrorStream(true).redirectOutput(ProcessBuilder.Redirect.appendTo(log.toFile()));
        command.environment().keySet().retainAll(Set.of("RUST_LOG"));
        if (lane.hasLogins()) {
            command.environment().put("KAFKA_OPTS", Stream.of(Hooks.JAAS, "java.security.krb5.conf")
                .filter(key -> System.getProperty(key) != null && new File(System.getProperty(key)).exists())
                .map(key -> "-D" + key + "=" + System.getProperty(key)).collect(Collectors.joining(" ")));
        }
        String urls = "org.apache.kafka.sasl.oauthbearer.allowed.urls";
        if (lane.hasLogins() && System.getProperty(urls) != null) {
            command.environment().merge("KAFKA_OPTS", " -D" + urls + "=" + System.getProperty(urls), String::concat);
        }
        process = Ports.start(command);
    }

    /** Returns when Kafka's start would: a controller listens, a broker is unfenced. */
    void start(ControllerServer controller) throws Exception {
        spawn();
        long end = System.nanoTime() + TimeUnit.SECONDS.toNanos(WAIT_SECONDS);
        while (controller != null
            ? meters.gauge("kafka_server_raft_metrics_current_epoch") < 0 : state() != BrokerState.RUNNING) {
            if (lane.notApplicable() != null) {
                throw new NotApplicable(lane.notApplicable());
            }
            if (!alive() || System.nanoTime() > end) {
                List<String> lines = Files.readAllLines(log);
                List<String> last = lines.subList(Math.max(0, lines.size() - 2), lines.size());
                throw new IllegalStateException("no start: " + last);
            }
            Thread.sleep(150);
        }
        if (controller != null) {
            controller.socketServerFirstBoundPortFuture().complete(controllerPort());
        }
    }

    void stop(boolean controller, boolean atOnce) throws Exception {
        if (!alive()) {
            return;
        }
        boolean over = Thread.currentThread().getName().startsWith("kafka-cluster-test-kit");
        if (!over && config().processRoles().size() == 2) {
            throw new NotApplicable("stops only the " + (controller ? "controller" : "broker") + " of a combined node");
        }
        if (over || atOnce) {
            process.destroyForcibly();
        } else {
            process.destroy();
        }
        if (!process.waitFor(WAIT_SECONDS, TimeUnit.SECONDS)) {
            process.destroyForcibly().waitFor();
            throw new IllegalStateException("no stop within a minute: " + log.getFileName());
        }
        relays.forEach(Relay::close);
    }

    void discard() {
        relays.forEach(Relay::close);
        if (process != null) {
            process.destroyForcibly();
            // Some tests leave their directories, and each has 16 MiB in reserve.
            Stream.concat(Stream.of(config().metadataLogDir()), config().logDirs().stream())
                .forEach(dir -> new File(dir, ".reserve").delete());
        }
        ALL.remove(shared);
        lane.nodes().remove(this);
    }

    BrokerState state() {
        return BrokerState.fromValue((byte) Math.max(0, meters.gauge("kafka_server_kafkaserver_brokerstate")));
    }

    /** The last offset of the metadata log that the node has published. */
    long applied() {
        return meters.gauge("kafka_server_brokermetadatametrics_last_applied_record_offset");
    }
}
