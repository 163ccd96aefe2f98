package adapter;

import static adapter.StandIn.UNKNOWN;
import static java.util.concurrent.CompletableFuture.completedFuture;

import java.beans.Expression;
import java.io.File;
import java.net.InetAddress;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Properties;
import java.util.Set;
import java.util.TreeMap;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import kafka.cluster.Partition;
import kafka.server.ControllerServer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.internals.Plugin;
import org.apache.kafka.common.message.CreateAclsRequestData;
import org.apache.kafka.common.message.DeleteAclsRequestData;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.protocol.ByteBufferAccessor;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.requests.AbstractRequest;
import org.apache.kafka.common.requests.CreateAclsRequest;
import org.apache.kafka.common.requests.DeleteAclsRequest;
import org.apache.kafka.controller.ResultOrError;
import org.apache.kafka.image.MetadataDelta;
import org.apache.kafka.image.MetadataImage;
import org.apache.kafka.image.MetadataProvenance;
import org.apache.kafka.image.TopicImage;
import org.apache.kafka.metadata.DelegationTokenData;
import org.apache.kafka.metadata.KRaftMetadataCache;
import org.apache.kafka.metadata.MetadataRecordSerde;
import org.apache.kafka.metadata.PartitionRegistration;
import org.apache.kafka.metadata.Replicas;
import org.apache.kafka.raft.LeaderAndEpoch;
import org.apache.kafka.raft.LogOffsetMetadata;
import org.apache.kafka.security.CredentialProvider;
import org.apache.kafka.server.authorizer.AclCreateResult;
import org.apache.kafka.server.authorizer.AclDeleteResult;
import org.apache.kafka.server.authorizer.Authorizer;
import org.apache.kafka.server.common.KRaftVersion;
import org.apache.kafka.storage.internals.log.UnifiedLog;
import scala.Option;

/** Answers the questions of tests to a server's Java objects, from a node's metrics, files and listeners. */
final class Views {
    private final Node node;
    private final Quotas quotas = new Quotas(this);
    private MetadataImage image = MetadataImage.EMPTY;
    /** The files of the metadata log and their lengths, when the image last had all their records. */
    private List<String> read = List.of();
    private List<Properties> dynamic = List.of(new Properties(), new Properties());

    Views(Node node) {
        this.node = node;
    }

    /** The node's own metadata log, read by Kafka's code as far as the node has published it. */
    synchronized MetadataImage image() throws Exception {
        File folder = new File(node.config().metadataLogDir(), "__cluster_metadata-0");
        File[] files = Objects.requireNonNullElse(folder.listFiles((dir, name) -> name.endsWith(".log")), new File[0]);
        Arrays.sort(files);
        List<String> lengths = Arrays.stream(files).map(file -> file.getName() + file.length()).toList();
        if (lengths.equals(read)) {
            return image;
        }
        var fresh = new TreeMap<Long, ApiMessage>();
        for (File file : files) {
            readRecords(file, fresh);
        }
        var published = fresh.isEmpty() ? fresh : fresh.headMap(node.applied(), true);
        if (!published.isEmpty()) {
            var delta = new MetadataDelta.Builder().setImage(image).build();
            published.values().forEach(delta::replay);
            image = delta.apply(new MetadataProvenance(published.lastKey(), 0, 0, true));
        }
        if (published.size() == fresh.size()) {
            read = lengths;
        }
        return image;
    }

    private void readRecords(File file, Map<Long, ApiMessage> fresh) throws Exception {
        for (var batch : MemoryRecords.readableRecords(ByteBuffer.wrap(Files.readAllBytes(file.toPath()))).batches()) {
            if (batch.isControlBatch() || batch.lastOffset() <= image.offset()) {
                continue;
            }
            for (var record : batch) {
                var bytes = new ByteBufferAccessor(record.value());
                var message = MetadataRecordSerde.INSTANCE.read(bytes, record.valueSize()).message();
                boolean matters = !message.getClass().getSimpleName().matches("(NoOp|.*Transaction)Record");
                if (matters && record.offset() > image.offset()) {
                    fresh.put(record.offset(), message);
                }
            }
        }
    }

    /** Puts the dynamic settings that the node has published into the server's Java configuration. */
    synchronized void showDynamicSettings() throws Exception {
        if (!node.alive()) {
            return;
        }
        int id = node.config().nodeId();
        var all = image().configs();
        List<Properties> now = List.of(all.configProperties(new ConfigResource(ConfigResource.Type.BROKER, "")),
            all.configProperties(new ConfigResource(ConfigResource.Type.BROKER, String.valueOf(id))));
        if (!now.equals(dynamic)) {
            dynamic = now;
            var settings = node.config().dynamicConfig();
            settings.initialize(Option.empty());
            settings.updateDefaultConfig(now.get(0), false);
            settings.updateBrokerConfig(id, now.get(1), false);
        }
    }

    Object server(ControllerServer controller, String method, Object[] args) throws Exception {
        switch (method) {
            case "startup" -> node.start(controller);
            case "shutdown" -> node.stop(controller != null, args.length > 0 && ((Duration) args[0]).toMillis() < 10);
            case "awaitShutdown" -> {
                while (node.alive()) {
                    Thread.sleep(20);
                }
            }
            default -> {
                return part(method, args);
            }
        }
        return null;
    }

    /** The parts of a server refer to each other under the same names, so one table serves them all. */
    private Object part(String method, Object[] args) throws Exception {
        var config = node.config();
        var meters = node.meters();
        return switch (method) {
            case "socketServer", "dataPlaneRequestProcessor", "replicaManager", "logManager", "groupCoordinator",
                "lifecycleManager", "controller", "raftManager", "raftLog", "client", "tokenCache",
                "registrationsPublisher", "connectionQuotas" -> (StandIn) this::part;
            case "isShutdown" -> !node.alive();
            case "loader" -> node.alive() ? StandIn.only("lastAppliedOffset", node::applied) : null;
            case "config" -> config;
            case "brokerId", "localBrokerId" -> config.nodeId();
            case "clusterId" -> node.shared().clusterId();
            case "boundPort" -> node.port(((ListenerName) args[0]).value().toUpperCase());
            case "brokerState" -> node.state();
            case "metrics" -> meters.metrics();
            case "quotas", "quotaManagers" -> quotas.managers();
            case "connectionRateForIp" -> quotas.connectionRate((InetAddress) args[0]);
            case "connectionCount" -> meters.sum("kafka_server_socket_server_metrics_connection_count");
            case "groupMetadataTopicConfigs" -> Map.of("cleanup.policy", "compact", "compression.type", "producer",
                "segment.bytes", config.getInt("offsets.topic.segment.bytes").toString());
            case "endOffset" -> new LogOffsetMetadata(meters.gauge("kafka_server_raft_metrics_log_end_offset"));
            case "leaderAndEpoch" -> new LeaderAndEpoch(
                IntStream.of((int) meters.gauge("kafka_server_raft_metrics_current_leader")).filter(n -> n >= 0).max(),
                (int) meters.gauge("kafka_server_raft_metrics_current_epoch"));
            case "isActive" -> meters.gauge("kafka_controller_kafkacontroller_activecontrollercount") == 1;
            case "authorizerPlugin" -> config.originals().getOrDefault("authorizer.class.name", "").equals("")
                ? Option.empty()
                : Option.apply(Plugin.wrapInstance(((StandIn) this::authorizer).as(Authorizer.class), null, ""));
            case "liveLogDirs" -> config.logDirs().stream().map(File::new).toList();
            case "getLog" -> args.length > 1 && (boolean) args[1] || calledOn("ReplicaManager")
                ? UNKNOWN : Optional.ofNullable(log((TopicPartition) args[0]));
            case "localLog" -> Option.apply(log((TopicPartition) args[0]));
            case "localLogOrException" -> Objects.requireNonNull(log((TopicPartition) args[0]));
            case "onlinePartition" -> Option.apply(partition((TopicPartition) args[0]));
            default -> metadata(method, args);
        };
    }

    private Object metadata(String method, Object[] args) throws Exception {
        return switch (method) {
            case "brokerEpoch" -> image().cluster().broker(node.config().nodeId()).epoch();
            case "controllers" -> image().cluster().controllers();
            case "metadataCache" -> (StandIn) this::cache;
            case "isConsumerGroupProtocolEnabled" ->
                image().features().finalizedVersions().getOrDefault("group.version", (short) 0) > 0
                    && node.config().getList("group.coordinator.rebalance.protocols").contains("consumer");
            case "waitForReadyBrokers" -> {
                while (node.alive()
                    && image().cluster().brokers().values().stream().filter(b -> !b.fenced()).count() < (int) args[0]) {
                    Thread.sleep(50);
                }
                yield completedFuture(null);
            }
            case "findAllTopicIds" -> completedFuture(image().topics().topicsByName().values().stream()
                .collect(Collectors.toMap(TopicImage::name, TopicImage::id)));
            case "findTopicIds" -> completedFuture(image().topics().topicsByName().values().stream()
                .collect(Collectors.toMap(TopicImage::name, topic -> ResultOrError.of(topic.id()))));
            case "tokens" -> image().delegationTokens().tokens().values().stream()
                .map(DelegationTokenData::tokenInformation).toList();
            case "maxConnectionsPerIpForIp" -> {
                showDynamicSettings();
                yield quotas.connectionsOf((InetAddress) args[0], node.config())
                    .getOrElse(() -> (Integer) node.config().values().get("max.connections.per.ip"));
            }
            case "maxConnectionsPerIpOverrideForIp" -> {
                showDynamicSettings();
                yield quotas.connectionsOf((InetAddress) args[0], node.config());
            }
            case "credentialProvider" -> credentials();
            default -> UNKNOWN;
        };
    }

    private static boolean calledOn(String type) {
        return StackWalker.getInstance().walk(s -> s.anyMatch(frame -> frame.getClassName().equals("shapes." + type)));
    }

    private Object cache(String name, Object[] args) throws Exception {
        var cache = new KRaftMetadataCache(node.config().nodeId(), () -> KRaftVersion.KRAFT_VERSION_0);
        cache.setImage(image());
        return new Expression(cache, name, args).getValue();
    }

    private Object credentials() throws Exception {
        // Callers keep this copy while they wait for a new user.
        Thread.sleep(500);
        var provider = new CredentialProvider(List.of("SCRAM-SHA-256", "SCRAM-SHA-512"), null);
        image().scram().mechanisms().forEach(
            (kind, users) -> users.forEach((user, data) -> provider.updateCredential(kind, user, data.toCredential())));
        return provider;
    }

    private Object partition(TopicPartition tp) throws Exception {
        int id = node.config().nodeId();
        TopicImage topic = image().topics().getTopic(tp.topic());
        PartitionRegistration replica = topic == null ? null : topic.partitions().get(tp.partition());
        if (replica == null || !Replicas.contains(replica.replicas, id) || !node.alive()) {
            return null;
        }
        StandIn partition = (method, args) -> switch (method) {
            case "leaderLogIfLocal" -> Option.apply(replica.leader == id ? log(tp) : null);
            case "getLeaderEpoch" -> replica.leaderEpoch;
            default -> UNKNOWN;
        };
        return partition.as(Partition.class);
    }

    private File directory(TopicPartition tp) {
        return node.config().logDirs().stream().map(dir -> new File(dir, tp.toString()).getAbsoluteFile())
            .filter(File::exists).findAny().orElse(null);
    }

    private UnifiedLog log(TopicPartition tp) throws Exception {
        if (directory(tp) == null) {
            return null;
        }
        String[] labels = {"topic=\"" + tp.topic() + "\"", "partition=\"" + tp.partition() + "\""};
        StandIn log = (method, args) -> switch (method) {
            case "dir" -> directory(tp);
            case "parentDir" -> directory(tp).getParent();
            case "toString" -> tp.toString();
            case "logEndOffset", "logStartOffset", "size" ->
                node.meters().gauge("kafka_log_log_" + method.toLowerCase(), labels);
            case "numberOfSegments" -> (int) node.meters().gauge("kafka_log_log_numlogsegments", labels);
            default -> UNKNOWN;
        };
        return log.as(UnifiedLog.class);
    }

    @SuppressWarnings("unchecked")
    private Object authorizer(String method, Object[] args) throws Exception {
        return switch (method) {
            case "acls" -> image().acls().acls().values().stream().map(acl -> acl.toBinding())
                .filter(((AclBindingFilter) args[0])::matches).toList();
            case "createAcls" -> {
                var acls = ((List<AclBinding>) args[1]).stream().map(CreateAclsRequest::aclCreation).toList();
                var request = new CreateAclsRequest.Builder(new CreateAclsRequestData().setCreations(acls));
                yield change(AclCreateResult.SUCCESS, request.build());
            }
            case "deleteAcls" -> {
                var acls = ((List<AclBindingFilter>) args[1]).stream().map(DeleteAclsRequest::deleteAclsFilter);
                var request = new DeleteAclsRequest.Builder(new DeleteAclsRequestData().setFilters(acls.toList()));
                yield change(new AclDeleteResult(List.of()), request.build());
            }
            default -> UNKNOWN;
        };
    }

    private Object change(Object success, AbstractRequest request) throws Exception {
        try (var socket = new Socket("localhost", node.controllerPort())) {
            var errors = Relay.ask(socket, request).errorCounts().keySet();
            if (!Set.of(Errors.NONE).containsAll(errors)) {
                throw new NotApplicable("Java object: ACLs past the permissions, " + errors);
            }
        }
        long end = node.meters().gauge("kafka_server_raft_metrics_high_watermark");
        for (Node each : Lane.current().nodes()) {
            while (each.alive() && each.applied() < end - 1) {
                Thread.sleep(10);
            }
        }
        return List.of(completedFuture(success));
    }
}
