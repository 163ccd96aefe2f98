package adapter;

import java.net.InetSocketAddress;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.stream.Collectors;
import org.apache.kafka.common.config.types.Password;

/** Turns the settings that a test has for a server of Kafka into those of a node. */
final class Settings {
    static final String BUILDER = "principal.builder.class";
    static final String OAUTH = "org.apache.kafka.common.security.oauthbearer.";
    static final String UNSIGNED_TOKENS = OAUTH + "internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler";
    private static final String SERVERS = "RULE:^O=A server,CN=.*$/server/,RULE:^O=A .*,CN=super-user$/server/,";
    /** Rules that give certificates the same names as these classes of the tests do. */
    private static final Map<String, String> RULES = Map.of(
        "kafka.api.SslEndToEndAuthorizationTest$TestPrincipalBuilder", SERVERS + "DEFAULT",
        "kafka.api.SslAdminIntegrationTest$TestPrincipalBuilder",
        SERVERS + "RULE:^O=A .*,CN=client$/client/,RULE:^.*$/ANONYMOUS/");

    private Settings() { }

    static String text(Object value) {
        if (value instanceof Password password) {
            return password.value();
        }
        if (value instanceof Class<?> type) {
            return type.getName();
        }
        if (value instanceof Collection<?> list) {
            return list.stream().map(Settings::text).collect(Collectors.joining(","));
        }
        return value.toString();
    }

    static Properties of(Node node) throws Exception {
        var all = new Properties();
        node.config().originalsFromThisConfig().forEach((key, value) -> {
            if (value != null) {
                all.put(key, text(value));
            }
        });
        if (!all.containsKey("log.dir")) {
            all.putIfAbsent("log.dirs", node.config().metadataLogDir());
        }
        replacePlugIns(all, node);
        // A node needs a login for other nodes, even if there are none.
        all.replaceAll((key, value) -> text(value).replaceAll("(OAuthBearerLoginModule required) *;$",
            "$1 unsecuredLoginStringClaim_sub=\"node\";"));
        for (String key : all.stringPropertyNames()) {
            boolean isOfTests =
                all.getProperty(key).matches(".*(Test|Mock|Custom|NoOp|InMemory|RackAwareAssignor|\\$).*");
            if (isOfTests && key.matches(".*(class|class.name|reporters|assignors)") && !key.endsWith(BUILDER)) {
                throw new NotApplicable("plug-in: " + key);
            }
        }
        bind(all, node);
        return all;
    }

    private static void replacePlugIns(Properties all, Node node) {
        String rules = RULES.get(all.getProperty(BUILDER, ""));
        if (rules != null) {
            all.remove(BUILDER);
            all.put("ssl.principal.mapping.rules", rules);
        }
        // The first only tells two users apart, and the second is the standard one unless a test holds it up.
        if (all.getProperty("authorizer.class.name", "").matches(".*(AlterCredentialsTest|SslAdminIntegration).*")) {
            all.put("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
        }
        // Kafka then stores nothing; Vltava always needs the topic.
        if ("".equals(all.get("group.share.persister.class.name"))) {
            for (String key : List.of("replication.factor", "min.isr", "num.partitions")) {
                all.putIfAbsent("share.coordinator.state.topic." + key, "1");
            }
        }
        String store = "remote.log.storage.manager.class.name";
        if (all.getProperty(store, "").endsWith(".NoOpRemoteStorageManager")) {
            all.remove("remote.log.metadata.manager.class.name");
            all.put(store, "org.apache.kafka.server.log.remote.storage.LocalTieredStorage");
            all.put("rlmm.config.remote.log.metadata.topic.replication.factor", "1");
            all.put("rlmm.config.remote.log.metadata.topic.num.partitions", "1");
        }
        if (all.containsKey(store)) {
            all.putIfAbsent("rsm.config.dir", Main.OUT + "/tmp/remote-" + node.shared().clusterId());
        }
    }

    /** Takes over the ports that the kit holds for the server. */
    private static void bind(Properties all, Node node) throws Exception {
        var ports = node.ports();
        List<String> listeners = new ArrayList<>();
        for (String listener : all.getProperty("listeners").split(",")) {
            String name = name(listener);
            var address = new InetSocketAddress("localhost", Integer.parseInt(listener.replaceAll(".*:", "").trim()));
            try (var held = node.shared().socketFactory().openServerSocket(name, address, -1, -1)) {
                ports.put(name, held.socket().getLocalPort());
            }
            listeners.add(name + "://localhost:" + ports.get(name));
        }
        all.put("listeners", text(listeners));
        List<String> advertised = new ArrayList<>();
        for (String listener : all.getProperty("advertised.listeners", "").split(",")) {
            if (listener.contains("//localhost:")) {
                advertised.add(listener.trim().replaceAll(":0$", ":" + ports.get(name(listener))));
            } else if (!listener.isBlank()) {
                throw new NotApplicable("names another host");
            }
        }
        if (!advertised.isEmpty()) {
            all.put("advertised.listeners", text(advertised));
        }
        if (all.getProperty("controller.quorum.voters", "").endsWith(":0")) {
            all.put("controller.quorum.voters", all.getProperty("process.roles").contains("controller")
                ? node.config().nodeId() + "@localhost:" + node.controllerPort()
                : text(node.shared().controllerQuorumVotersFuture().get().entrySet().stream()
                    .map(voter -> voter.getKey() + "@localhost:" + voter.getValue().getPort()).toList()));
        }
    }

    private static String name(String listener) {
        return listener.trim().split(":")[0].toUpperCase();
    }
}
