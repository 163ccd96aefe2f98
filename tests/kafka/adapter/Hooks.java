package adapter;

import com.yammer.metrics.core.MetricsRegistry;
import java.io.IOException;
import java.io.PrintStream;
import java.net.InetSocketAddress;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.util.HashMap;
import java.util.Map;
import java.util.stream.Stream;
import javax.security.auth.login.Configuration;
import kafka.server.BrokerServer;
import kafka.server.ControllerServer;
import kafka.server.SharedServer;
import org.apache.kafka.common.utils.internals.Exit;
import org.apache.kafka.server.common.MetadataVersion;
import org.junit.jupiter.api.extension.TestTemplateInvocationContext;

/** The methods that the code which {@link Agent} has changed calls. */
public final class Hooks {
    static final String JAAS = "java.security.auth.login.config";
    /** More than any test needs. To make new keys for each test takes longer than its timeout on a small machine. */
    private static final int KEYS_MAX = 32;
    private static final Map<String, KeyPair> KEYS = new HashMap<>();
    private static final ThreadLocal<Integer> LAST_KEY = ThreadLocal.withInitial(() -> 0);
    private static KeyPair kitKey;

    private Hooks() { }

    public static Object call(Object self, String type, String method, Object[] args, Class<?> result)
            throws Exception {
        Object answer = switch (type) {
            case "BrokerServer" -> views(((BrokerServer) self).sharedServer()).server(null, method, args);
            case "ControllerServer" ->
                views(((ControllerServer) self).sharedServer()).server((ControllerServer) self, method, args);
            case "SharedServer" ->
                method.startsWith("stopFor") ? null : views((SharedServer) self).server(null, method, args);
            case "KafkaConfig" -> false;
            case "MetadataVersion" -> MetadataVersion.LATEST_PRODUCTION;
            case "ServerSocketFactory$KafkaServerSocketFactory" ->
                Ports.listen(((InetSocketAddress) args[1]).getPort()).configureBlocking(false);
            case "TestSslUtils" -> key((String) args[0]);
            case "ClusterTestExtensions", "QuorumTestHarness$" -> null;
            case "Exit" -> exit(method, args);
            default -> StandIn.behind(self).answer(method, args);
        };
        if (answer == StandIn.UNKNOWN) {
            throw new NotApplicable("Java object: " + type + "." + method);
        }
        return answer instanceof StandIn standIn ? standIn.as(result) : answer;
    }

    private static Views views(SharedServer shared) {
        return Node.of(shared).views();
    }

    /** The kit makes a key for every cluster, with TLS or without; one does for all. */
    private static KeyPair key(String algorithm) throws Exception {
        if (!StackWalker.getInstance().walk(s -> s.anyMatch(f -> f.getClassName().endsWith("SslManager")))) {
            return nextKey(algorithm);
        }
        synchronized (Hooks.class) {
            if (kitKey == null) {
                kitKey = newKey(algorithm);
            }
            return kitKey;
        }
    }

    private static synchronized KeyPair nextKey(String algorithm) throws Exception {
        LAST_KEY.set((LAST_KEY.get() + 1) % KEYS_MAX);
        String name = algorithm + LAST_KEY.get();
        if (!KEYS.containsKey(name)) {
            KEYS.put(name, newKey(algorithm));
        }
        return KEYS.get(name);
    }

    private static KeyPair newKey(String algorithm) throws Exception {
        var maker = KeyPairGenerator.getInstance(algorithm);
        maker.initialize(algorithm.equals("RSA") || algorithm.equals("DSA") ? 2048 : 256);
        return maker.generateKeyPair();
    }

    private static Object exit(String method, Object[] args) {
        var exits = Lane.current().exits();
        String kind = method.toLowerCase().contains("halt") ? "halt" : "exit";
        if (method.startsWith("set")) {
            return exits.put(kind, args[0]);
        }
        if (method.startsWith("reset")) {
            return exits.remove(kind);
        }
        if (!(exits.get(kind) instanceof Exit.Procedure procedure)) {
            throw new IllegalStateException(kind + " " + args[0]);
        }
        procedure.execute((int) args[0], args.length > 1 ? (String) args[1] : null);
        return null;
    }

    public static MetadataVersion released(MetadataVersion version) {
        return version == null || version.isProduction() ? version : MetadataVersion.LATEST_PRODUCTION;
    }

    /** A test for both separate and combined nodes runs only with separate ones, unless COMBINED is set. */
    public static Stream<TestTemplateInvocationContext> variants(Stream<TestTemplateInvocationContext> stream) {
        var all = stream.toList();
        var separate = all.stream().filter(variant -> !variant.getDisplayName(0).contains("Raft-Combined")).toList();
        return (separate.isEmpty() || System.getenv("COMBINED") != null ? all : separate).stream();
    }

    public static void connecting(InetSocketAddress to) throws IOException {
        Ports.check(to);
    }

    public static void configRead(BrokerServer broker) throws Exception {
        Node node = Node.ifAny(broker.sharedServer());
        if (node != null) {
            node.views().showDynamicSettings();
        }
    }

    public static MetricsRegistry noRegistry() {
        throw new NotApplicable("Java object: the JVM's registry of metrics");
    }

    public static MetricsRegistry registry() throws IOException {
        return Meters.registry(Lane.current().nodes());
    }

    public static PrintStream out() {
        return Lane.current().out().get();
    }

    public static PrintStream err() {
        return Lane.current().err().get();
    }

    public static void setOut(PrintStream out) {
        Lane.current().out().set(out);
    }

    public static void setErr(PrintStream err) {
        Lane.current().err().set(err);
    }

    public static void takeLogins() {
        Lane.current().takeLogins();
    }

    public static String setProperty(String key, String value) {
        if (key.equals(JAAS)) {
            takeLogins();
        }
        return System.setProperty(key, value);
    }

    public static String clearProperty(String key) {
        return key.equals(JAAS) && !Lane.current().hasLogins() ? null : System.clearProperty(key);
    }

    public static void setConfiguration(Configuration logins) {
        if (logins != null) {
            takeLogins();
        }
        if (Lane.current().hasLogins()) {
            Configuration.setConfiguration(logins);
        }
    }
}
