import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import kafka.server.KafkaConfig;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.Config;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.DescribeClusterOptions;
import org.apache.kafka.clients.admin.ListTopicsOptions;
import org.apache.kafka.clients.admin.QuorumInfo;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.quota.ClientQuotaFilter;

/**
 * Replaces each pod by the rules of Strimzi's operator, and then asks the cluster the questions of the operator's next
 * round. Fails if the answers would make it change or restart a node.
 *
 * <p>Arguments: a folder with the certificates and with POD.config and POD.json for each pod, the namespace, the
 * cluster's id, a timeout in seconds, and the pods.
 */
public final class Roller {
    private record Member(int id, String pod, boolean broker, boolean controller, Properties settings) {}

    private final Path folder;
    private final String namespace;
    private final int timeoutSeconds;
    private final List<Member> members = new ArrayList<>();
    private Admin brokers;
    private Admin controllers;

    public static void main(String[] arguments) throws Exception {
        var pods = List.of(arguments).subList(4, arguments.length);
        var roller = new Roller(Path.of(arguments[0]), arguments[1], Integer.parseInt(arguments[3]), pods);
        short version = roller.metadataVersion();
        roller.roll();
        List<String> problems = roller.changedSettings();
        problems.addAll(roller.changesOfCluster(arguments[2], version));
        problems.forEach(System.out::println);
        System.exit(problems.isEmpty() ? 0 : 1);
    }

    private Roller(Path folder, String namespace, int timeoutSeconds, List<String> pods) throws Exception {
        this.folder = folder;
        this.namespace = namespace;
        this.timeoutSeconds = timeoutSeconds;
        for (String pod : pods) {
            Properties settings = new Properties();
            settings.load(Files.newBufferedReader(folder.resolve(pod + ".config")));
            String roles = settings.getProperty("process.roles");
            int id = Integer.parseInt(settings.getProperty("node.id"));
            members.add(new Member(id, pod, roles.contains("broker"), roles.contains("controller"), settings));
        }
        connect();
    }

    private void connect() throws Exception {
        brokers = admin("bootstrap.servers", members.stream().filter(Member::broker).toList(), 9091);
        controllers = admin("bootstrap.controllers", members.stream().filter(Member::controller).toList(), 9090);
    }

    private Admin admin(String key, List<Member> nodes, int port) throws Exception {
        var addresses = nodes.stream().map(one -> one.pod + ".c-kafka-brokers." + namespace + ".svc:" + port).toList();
        return Admin.create(Map.of(
            key, String.join(",", addresses),
            "security.protocol", "SSL",
            "ssl.truststore.type", "PEM",
            "ssl.truststore.location", folder.resolve("cluster-ca.crt").toString(),
            "ssl.keystore.type", "PEM",
            "ssl.keystore.certificate.chain", Files.readString(folder.resolve("cluster-operator.crt")),
            "ssl.keystore.key", Files.readString(folder.resolve("cluster-operator.key")),
            "request.timeout.ms", 10_000,
            "default.api.timeout.ms", 40_000));
    }

    /** Controllers first, the active one last of them, then brokers. */
    private void roll() throws Exception {
        List<Member> left = new ArrayList<>(members);
        while (!left.isEmpty()) {
            int active = await("the active controller", () -> quorum().leaderId());
            Member next = Collections.min(left, Comparator.comparing(one -> !one.controller ? 2 : one.id == active ? 1 : 0));
            left.remove(next);
            await("a safe moment for " + next.pod,
                () -> (!next.controller || quorumHolds(next.id)) && (!next.broker || partitionsHold(next.id)) ? true : null);
            kubectl("delete", "pod", next.pod);
            kubectl("create", "--filename", folder.resolve(next.pod + ".json").toString());
            kubectl("wait", "--for=condition=Ready", "--timeout=" + timeoutSeconds + "s", "pod/" + next.pod);
        }
    }

    private QuorumInfo quorum() throws Exception {
        return controllers.describeMetadataQuorum().quorumInfo().get();
    }

    private boolean quorumHolds(int without) throws Exception {
        QuorumInfo quorum = quorum();
        Map<Integer, Long> times = new HashMap<>();
        quorum.voters().forEach(voter -> times.put(voter.replicaId(), voter.lastCaughtUpTimestamp().orElse(-1)));
        long newest = times.get(quorum.leaderId());
        times.remove(without);
        return times.values().stream().filter(time -> time >= 0 && newest - time < 2000).count() > quorum.voters().size() / 2;
    }

    private boolean partitionsHold(int without) throws Exception {
        var names = brokers.listTopics(new ListTopicsOptions().listInternal(true)).names().get();
        for (var topic : brokers.describeTopics(names).allTopicNames().get().values()) {
            Config settings = describe(brokers, ConfigResource.Type.TOPIC, topic.name());
            int least = Integer.parseInt(settings.get("min.insync.replicas").value());
            for (var partition : topic.partitions()) {
                boolean isAffected = partition.replicas().stream().anyMatch(node -> node.id() == without);
                long others = partition.isr().stream().filter(node -> node.id() != without).count();
                if (isAffected && partition.replicas().size() > least && others < least) return false;
            }
        }
        return true;
    }

    private static Config describe(Admin admin, ConfigResource.Type type, String name) throws Exception {
        var resource = new ConfigResource(type, name);
        return admin.describeConfigs(List.of(resource)).all().get().get(resource);
    }

    /**
     * The operator changes or restarts a node for each of Kafka's own settings that is not described as its file has it.
     * Of a node that is only a controller it compares fewer settings than this.
     */
    private List<String> changedSettings() throws Exception {
        List<String> problems = new ArrayList<>();
        Set<String> compared = new TreeSet<>(KafkaConfig.configDef().names());
        compared.removeAll(Set.of("broker.id", "advertised.listeners", "broker.rack"));
        for (Member member : members) {
            Config described = await("the settings of " + member.pod,
                () -> describe(member.broker ? brokers : controllers, ConfigResource.Type.BROKER, "" + member.id));
            for (String name : compared) {
                ConfigEntry entry = described.get(name);
                String wanted = member.settings.getProperty(name);
                if (wanted == null ? entry == null || entry.isDefault() : entry != null && wanted.equals(entry.value())) continue;
                if (!member.controller && name.matches("controller\\.quorum\\.(?!voters$).*")) continue;
                problems.add("%s: %s is %s in its file, but described as %s".formatted(member.pod, name, wanted, entry));
            }
        }
        return problems;
    }

    private short metadataVersion() throws Exception {
        var features = await("the features", () -> brokers.describeFeatures().featureMetadata().get());
        return features.finalizedFeatures().get("metadata.version").maxVersionLevel();
    }

    private List<String> changesOfCluster(String id, short version) throws Exception {
        List<String> problems = new ArrayList<>();
        var cluster = brokers.describeCluster(new DescribeClusterOptions().includeFencedBrokers(true));
        var ids = cluster.nodes().get().stream().map(Node::id).sorted().toList();
        if (!ids.equals(members.stream().filter(Member::broker).map(Member::id).toList())) problems.add("the brokers are " + ids);
        if (!cluster.clusterId().get().equals(id)) problems.add("the cluster's id is " + cluster.clusterId().get());
        if (metadataVersion() != version) problems.add("metadata.version has changed from " + version);
        // The operators for topics and users need answers to these.
        brokers.describeClientQuotas(ClientQuotaFilter.all()).entities().get();
        brokers.describeUserScramCredentials().all().get();
        brokers.describeAcls(AclBindingFilter.ANY).values().get();
        brokers.listPartitionReassignments().reassignments().get();
        return problems;
    }

    /** Asks until there is an answer other than null. */
    private <T> T await(String what, Callable<T> question) throws Exception {
        Exception last = null;
        for (long end = System.nanoTime() + timeoutSeconds * 1_000_000_000L; System.nanoTime() < end; Thread.sleep(500)) {
            try {
                T answer = question.call();
                if (answer != null) return answer;
            } catch (ExecutionException error) {
                last = error;
                // The operator's next round has new clients too.
                brokers.close(Duration.ZERO);
                controllers.close(Duration.ZERO);
                connect();
            }
        }
        throw new IllegalStateException("timed out waiting for " + what, last);
    }

    private void kubectl(String... words) throws Exception {
        List<String> command = new ArrayList<>(List.of("kubectl", "--namespace", namespace));
        command.addAll(List.of(words));
        if (new ProcessBuilder(command).inheritIO().start().waitFor() != 0) {
            throw new IllegalStateException(String.join(" ", command) + " has failed");
        }
    }
}
