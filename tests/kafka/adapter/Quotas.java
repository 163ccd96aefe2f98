package adapter;

import java.net.InetAddress;
import java.net.UnknownHostException;
import java.util.Arrays;
import java.util.Collections;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.metrics.Quota;
import org.apache.kafka.common.quota.ClientQuotaEntity;
import org.apache.kafka.common.security.auth.KafkaPrincipal;
import org.apache.kafka.server.quota.ClientQuotaManager;
import org.apache.kafka.server.quota.ClientRequestQuotaManager;
import org.apache.kafka.server.quota.ControllerMutationQuotaManager;
import org.apache.kafka.server.quota.QuotaFactory.QuotaManagers;
import org.apache.kafka.server.quota.ReplicationQuotaManager;
import scala.Option;

/** The quotas in the metadata that a node has published. Tests wait for them before they send. */
record Quotas(Views views) {
    private static final String ABSENT = "\0";

    QuotaManagers managers() throws Exception {
        StandIn unknown = (method, args) -> StandIn.UNKNOWN;
        var replication = unknown.as(ReplicationQuotaManager.class);
        return new QuotaManagers(manager("consumer_byte_rate").as(ClientQuotaManager.class),
            manager("producer_byte_rate").as(ClientQuotaManager.class),
            manager("request_percentage").as(ClientRequestQuotaManager.class),
            manager("controller_mutation_rate").as(ControllerMutationQuotaManager.class),
            replication, replication, replication, Optional.empty());
    }

    private StandIn manager(String key) {
        return (method, args) -> {
            if (!method.equals("quota")) {
                return StandIn.UNKNOWN;
            }
            String name = args[0] instanceof KafkaPrincipal principal ? principal.getName() : (String) args[0];
            // In the order of precedence; null is the default.
            for (String user : Arrays.asList(name, null, ABSENT)) {
                for (String client : Arrays.asList((String) args[1], null, ABSENT)) {
                    var entity = new HashMap<String, String>();
                    entity.put(ClientQuotaEntity.USER, user);
                    entity.put(ClientQuotaEntity.CLIENT_ID, client);
                    entity.values().removeIf(ABSENT::equals);
                    Double quota = stored(entity, key);
                    if (quota != null) {
                        return Quota.upperBound(quota);
                    }
                }
            }
            return Quota.upperBound(Long.MAX_VALUE);
        };
    }

    int connectionRate(InetAddress address) throws Exception {
        for (String ip : Arrays.asList(address.getHostAddress(), null)) {
            Double rate = stored(Collections.singletonMap(ClientQuotaEntity.IP, ip), "connection_creation_rate");
            if (rate != null) {
                return rate.intValue();
            }
        }
        return Integer.MAX_VALUE;
    }

    /** The entry of `max.connections.per.ip.overrides` for an address. */
    Option<Integer> connectionsOf(InetAddress address, KafkaConfig config) throws UnknownHostException {
        for (String entry : ((String) config.values().get("max.connections.per.ip.overrides")).split(",")) {
            int colon = entry.lastIndexOf(':');
            if (colon > 0 && InetAddress.getByName(entry.substring(0, colon).trim()).equals(address)) {
                return Option.apply(Integer.valueOf(entry.substring(colon + 1).trim()));
            }
        }
        return Option.empty();
    }

    private Double stored(Map<String, String> entity, String key) throws Exception {
        var quotas = views.image().clientQuotas().entities().get(new ClientQuotaEntity(entity));
        return quotas == null ? null : quotas.quotas().get(key);
    }
}
