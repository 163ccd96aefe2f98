package vltava.junit;

import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalInt;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.Stream;

/**
 * A running cluster on free ports, with its data in a temporary directory. It ends at {@link #close}, or with the JVM.
 *
 * <p>Each command returns when it has taken effect, or throws a {@link VltavaException}. Any thread may give commands.
 * Nodes are numbered from 1.
 */
public final class VltavaCluster implements AutoCloseable {
    private final Child child;
    private final AtomicBoolean hasFaults = new AtomicBoolean();
    private final Map<String, Object> greeting;

    private VltavaCluster(List<String> command) {
        child = new Child(command);
        try {
            greeting = child.answer();
        } catch (VltavaException e) {
            throw child.abort(e.getMessage(), e);
        }
    }

    /**
     * A node of the cluster.
     *
     * @param id its number
     * @param address its host and port, for clients
     * @param state {@code running}, {@code paused} or {@code down}
     * @param pid the id of its process, unless it is down
     * @param log the file of its log, which is deleted with the cluster
     */
    public record Node(int id, String address, String state, Optional<Long> pid, Optional<Path> log) {
    }

    /**
     * A fault that {@link VltavaCluster#fail} has set.
     *
     * @param id its number
     * @param rule its text, such as {@code Produce lose times=1}
     * @param hits the number of requests that it has hit
     */
    public record Rule(int id, String rule, long hits) {
    }

    /** The options of a new cluster. */
    public static final class Builder {
        private final Map<String, String> settings = new LinkedHashMap<>();
        private final Map<String, String> users = new LinkedHashMap<>();
        private Integer nodes;
        private String advertise;
        private boolean allowsUnknown;
        private Path from;
        private boolean log;

        private Builder() {
        }

        /**
         * {@return this builder, for a cluster of several nodes}
         *
         * @param count their number
         */
        public Builder nodes(int count) {
            nodes = count;
            return this;
        }

        /**
         * {@return this builder, with a setting for all nodes}
         *
         * @param name its name, such as {@code num.partitions}
         * @param value its value
         */
        public Builder setting(String name, String value) {
            settings.put(name, value);
            return this;
        }

        /**
         * {@return this builder, for a copy of a saved cluster and its number of nodes}
         *
         * @param directory the directory that {@link VltavaCluster#save} wrote
         */
        public Builder from(Path directory) {
            from = directory;
            return this;
        }

        /**
         * {@return this builder, with a place for the nodes' logs}
         *
         * @param toStandardError whether they go to standard error instead of to files
         */
        public Builder log(boolean toStandardError) {
            log = toStandardError;
            return this;
        }

        /**
         * {@return this builder, with a SCRAM user} Clients must then log in.
         *
         * @param name its name
         * @param password its password
         */
        public Builder user(String name, String password) {
            users.put(name, password);
            return this;
        }

        /**
         * {@return this builder, for a cluster that also serves applications in containers}
         *
         * @param host the name or address by which they reach this machine
         */
        public Builder advertise(String host) {
            advertise = host;
            return this;
        }

        /** {@return this builder, for which an unknown setting is only worth a warning, as for Kafka} */
        public Builder allowUnknownSettings() {
            allowsUnknown = true;
            return this;
        }

        /** {@return a new cluster, as soon as all its nodes serve} */
        public VltavaCluster start() {
            List<String> command = new ArrayList<>(List.of(Binary.find(), "dev", "--test"));
            if (nodes != null) {
                command.addAll(List.of("--nodes", Integer.toString(nodes)));
            }
            if (from != null) {
                command.addAll(List.of("--from", from.toAbsolutePath().toString()));
            }
            if (log) {
                command.add("--log");
            }
            if (advertise != null) {
                command.addAll(List.of("--advertise", advertise));
            }
            if (!allowsUnknown) {
                command.add("--refuse-unknown");
            }
            users.forEach((name, password) -> command.addAll(List.of("--user", name + "=" + password)));
            settings.forEach((name, value) -> command.addAll(List.of("--override", name + "=" + value)));
            return new VltavaCluster(command);
        }
    }

    /** {@return a builder for a cluster of one node} */
    public static Builder builder() {
        return new Builder();
    }

    /** {@return the value for the {@code bootstrap.servers} of clients} */
    public String bootstrapServers() {
        return (String) greeting.get("bootstrap_servers");
    }

    /** {@return the cluster's id} */
    public String clusterId() {
        return (String) greeting.get("cluster_id");
    }

    /** {@return the URL of the schema registry, unless a setting has turned it off} */
    public Optional<String> schemaRegistry() {
        return Optional.ofNullable((String) greeting.get("schema_registry"));
    }

    /** {@return the {@code bootstrap.servers} for containers, after {@link Builder#advertise}} */
    public Optional<String> advertisedServers() {
        return Optional.ofNullable((String) greeting.get("advertised_servers"));
    }

    /** {@return the URL of the schema registry for containers, after {@link Builder#advertise}} */
    public Optional<String> advertisedSchemaRegistry() {
        return Optional.ofNullable((String) greeting.get("advertised_schema_registry"));
    }

    /** {@return the nodes as they are now} */
    public List<Node> nodes() {
        return objects(ask("nodes").get("nodes"))
                .map(node -> new Node(number(node.get("id")), (String) node.get("address"), (String) node.get("state"),
                        Optional.ofNullable((Long) node.get("pid")),
                        Optional.ofNullable((String) node.get("log")).map(Path::of)))
                .toList();
    }

    /**
     * Ends a node as a crash does. The other nodes notice that after their timeout.
     *
     * @param node its number
     */
    public void kill(int node) {
        ask("kill", node);
    }

    /**
     * Shuts a node down in order.
     *
     * @param node its number
     */
    public void stop(int node) {
        ask("stop", node);
    }

    /**
     * Starts a killed or stopped node again, on the same port.
     *
     * @param node its number
     */
    public void start(int node) {
        ask("start", node);
    }

    /**
     * Freezes a node. Its connections stay open.
     *
     * @param node its number
     */
    public void pause(int node) {
        ask("pause", node);
    }

    /**
     * Lets a paused node go on.
     *
     * @param node its number
     */
    public void resume(int node) {
        ask("resume", node);
    }

    /**
     * Makes requests of clients fail.
     *
     * @param api Kafka's name for the requests, such as {@code Produce} or {@code OffsetCommit}
     * @param fault the way in which they fail
     * @return the id of the new rule
     */
    public int fail(String api, Fault fault) {
        hasFaults.set(true);
        return number(ask(Stream.concat(Stream.of("fail", api), fault.words().stream()).toArray()).get("id"));
    }

    /** {@return the rules of {@link #fail} with their hits, also those that are used up} */
    public List<Rule> faults() {
        return objects(ask("fail").get("rules"))
                .map(rule -> new Rule(number(rule.get("id")), (String) rule.get("rule"), (Long) rule.get("hits")))
                .toList();
    }

    /** Removes all rules of {@link #fail}. */
    public void clearFaults() {
        ask("fail", "none");
    }

    /**
     * Creates a topic.
     *
     * @param name its name
     * @param options {@code "partitions=3"}, {@code "replicas=2"}, or settings such as {@code "retention.ms=1000"}
     */
    public void createTopic(String name, String... options) {
        ask(Stream.concat(Stream.of("topic", name), Stream.of(options)).toArray());
    }

    /**
     * Makes a node the leader of a partition.
     *
     * @param topic the topic's name
     * @param partition the partition's number
     * @param node the node's number
     */
    public void lead(String topic, int partition, int node) {
        ask("lead", topic + "-" + partition, node);
    }

    /**
     * {@return the node that leads a partition, if one does}
     *
     * @param topic the topic's name
     * @param partition the partition's number
     */
    public OptionalInt leader(String topic, int partition) {
        Object leader = ask("leader", topic + "-" + partition).get("leader");
        return leader == null ? OptionalInt.empty() : OptionalInt.of(number(leader));
    }

    /**
     * Ends the sessions of all members of a group, which forces a rebalance.
     *
     * @param group its {@code group.id}
     */
    public void expireGroup(String group) {
        ask("expire", "group", group);
    }

    /**
     * Aborts an open transaction, as its timeout does.
     *
     * @param transactionalId the producer's {@code transactional.id}
     */
    public void expireTransaction(String transactionalId) {
        ask("expire", "transaction", transactionalId);
    }

    /**
     * Runs a topic's retention and compaction once, as if time had passed.
     *
     * @param topic its name
     * @param age the time
     */
    public void expireTopic(String topic, Duration age) {
        ask("expire", "topic", topic, age.toMillis() + "ms");
    }

    /**
     * Saves the cluster's state for {@link Builder#from}. The nodes stop for that, and start again.
     *
     * @param directory a new or empty directory
     */
    public void save(Path directory) {
        ask("save", directory.toAbsolutePath());
    }

    /**
     * Gives any command of {@code vltava dev --test}.
     *
     * @param line the command, such as {@code "kill 1"}
     * @return the fields of its answer
     */
    public Map<String, Object> command(String line) {
        // An empty line gets no answer, and two lines get two.
        if (line.isBlank() || line.contains("\n")) {
            throw new VltavaException("a command is one line that is not empty");
        }
        if (line.matches("\\W*fail\\W+\\w+\\W+\\w.*\\s*")) {
            hasFaults.set(true);
        }
        return child.ask(line);
    }

    /**
     * Ends the nodes and deletes their files. A second call does nothing.
     *
     * @throws VltavaException if a fault has met no request, unless {@link #faults} has listed it, or if that
     *     cannot be found out
     */
    @Override
    public synchronized void close() {
        try {
            if (hasFaults.getAndSet(false) && unusedFaults() instanceof List<?> unused && !unused.isEmpty()) {
                throw new VltavaException("no request has met these faults: " + unused);
            }
        } finally {
            child.close();
        }
    }

    private Object unusedFaults() {
        try {
            return ask("fail", "unused").get("unused");
        } catch (VltavaException e) {
            throw new VltavaException("cannot tell whether requests have met the faults: " + e.getMessage(), e);
        }
    }

    private Map<String, Object> ask(Object... words) {
        return child.ask(Json.array(Stream.of(words).map(Object::toString).toList()));
    }

    private static Stream<Map<?, ?>> objects(Object list) {
        return ((List<?>) list).stream().map(item -> (Map<?, ?>) item);
    }

    private static int number(Object value) {
        return Math.toIntExact((Long) value);
    }
}
