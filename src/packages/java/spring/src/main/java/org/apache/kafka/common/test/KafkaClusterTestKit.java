package org.apache.kafka.common.test;

import java.util.HashMap;
import java.util.Locale;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import vltava.junit.VltavaCluster;

/** A cluster of Vltava, with the methods by which Spring starts and ends one of Kafka. */
public final class KafkaClusterTestKit implements AutoCloseable {
    private final VltavaCluster.Builder options;
    private volatile VltavaCluster cluster;

    private KafkaClusterTestKit(VltavaCluster.Builder options) {
        this.options = options;
    }

    /** Collects the settings. */
    public static final class Builder {
        /** Many tests still have these settings from the days when Spring's brokers had fixed ports and folders. */
        private static final Set<String> IGNORED =
                Set.of("listeners", "advertised.listeners", "port", "log.dir", "log.dirs", "broker.id", "node.id",
                        "metadata.log.dir", "process.roles", "controller.listener.names", "inter.broker.listener.name",
                        "security.inter.broker.protocol", "controller.quorum.voters",
                        "controller.quorum.bootstrap.servers");

        private final VltavaCluster.Builder options;

        /**
         * Begins with Kafka's defaults.
         *
         * @param nodes the size of the cluster
         */
        public Builder(TestKitNodes nodes) {
            options = VltavaCluster.builder().nodes(nodes.count()).allowUnknownSettings()
                    .setting("default.replication.factor", "1")
                    .setting("min.insync.replicas", "1")
                    .setting("schema.registry.listener", "");
        }

        /**
         * {@return this builder, with a setting for all nodes}
         *
         * @param name its name
         * @param value its value
         */
        public Builder setConfigProp(String name, Object value) {
            if (IGNORED.contains(name)) {
                System.getLogger(KafkaClusterTestKit.class.getName()).log(System.Logger.Level.WARNING,
                        "{0} is ignored: the cluster chooses its listeners, folders, roles and node ids", name);
            } else if (name.equals("listener.security.protocol.map")) {
                options.setting(name, protocols(String.valueOf(value)));
            } else {
                options.setting(name.replace("listener.name.external.", "listener.name.plaintext."),
                        value instanceof Class<?> type ? type.getName() : String.valueOf(value));
            }
            return this;
        }

        /** Keeps the protocol of the clients' listener, which is EXTERNAL in Kafka's class and PLAINTEXT here. */
        private static String protocols(String map) {
            Map<String, String> given = new HashMap<>();
            for (String entry : map.toUpperCase(Locale.ROOT).split(",")) {
                String[] parts = entry.split(":", 2);
                if (parts.length < 2) {
                    throw new IllegalArgumentException("listener.security.protocol.map needs NAME:PROTOCOL: " + map);
                }
                given.put(parts[0].strip(), parts[1].strip());
            }
            String protocol = given.getOrDefault("EXTERNAL", given.getOrDefault("PLAINTEXT", "PLAINTEXT"));
            return "PLAINTEXT:" + protocol + ",INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT";
        }

        /** {@return a cluster that has not started yet} */
        public KafkaClusterTestKit build() {
            return new KafkaClusterTestKit(options);
        }
    }

    /** Does nothing: {@link #startup} formats the directories. */
    public void format() {
    }

    /** Starts the nodes, and waits until they serve. */
    public void startup() {
        if (cluster == null) {
            cluster = options.start();
        }
    }

    /** Does nothing: {@link #startup} has waited. */
    public void waitForReadyBrokers() {
    }

    /** {@return the addresses of the nodes, with the host name that Kafka's class gives} */
    public String bootstrapServers() {
        return vltava().bootstrapServers().replace("127.0.0.1", "localhost");
    }

    /** {@return the settings with which a client finds the cluster} */
    public Properties clientProperties() {
        Properties properties = new Properties();
        properties.setProperty("bootstrap.servers", bootstrapServers());
        return properties;
    }

    /** {@return the cluster, to give it faults} Kafka's class has no such method. */
    public VltavaCluster vltava() {
        if (cluster == null) {
            throw new IllegalStateException("the cluster has not been started");
        }
        return cluster;
    }

    @Override
    public void close() {
        if (cluster != null) {
            cluster.close();
        }
    }
}
