package adapter;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.yammer.metrics.core.Gauge;
import com.yammer.metrics.core.MetricsRegistry;
import java.io.IOException;
import java.net.Socket;
import java.net.URLEncoder;
import java.nio.file.Files;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.regex.Pattern;
import org.apache.kafka.common.MetricName;
import org.apache.kafka.common.metrics.Metrics;

/** A node's metrics, as numbers and in the shapes in which tests read those of Kafka. */
final class Meters {
    /** Tests ask in tight loops, and a page costs the node more than most requests do. */
    private static final long PAUSE_NANOS = TimeUnit.MILLISECONDS.toNanos(40);
    private static final long KEPT_NANOS = TimeUnit.MILLISECONDS.toNanos(100);
    private final Node node;
    private final Map<MetricName, Double> values = new ConcurrentHashMap<>();
    private Metrics metrics;
    private long metricsAt = System.nanoTime() - KEPT_NANOS;
    private volatile long pageAt = System.nanoTime() - PAUSE_NANOS;
    private volatile int port;

    Meters(Node node) {
        this.node = node;
    }

    /** A line of the page. */
    private record Series(String line) {
        double value() {
            return Double.parseDouble(line.substring(line.lastIndexOf(' ')));
        }

        String label(String name) {
            var found = Pattern.compile("[{,]" + name + "=\"([^\"]*)\"").matcher(line);
            return found.find() ? found.group(1) : "";
        }
    }

    int newPort() throws IOException {
        port = Ports.free();
        return port;
    }

    private String page() {
        if (!node.alive()) {
            return "";
        }
        LockSupport.parkNanos(pageAt + PAUSE_NANOS - System.nanoTime());
        try (var socket = new Socket("127.0.0.1", port)) {
            socket.setSoTimeout(20_000);
            socket.getOutputStream().write("GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n".getBytes());
            return new String(socket.getInputStream().readAllBytes());
        } catch (IOException notYet) {
            return "";
        } finally {
            pageAt = System.nanoTime();
        }
    }

    private static List<Series> find(String page, String name) {
        List<Series> found = new ArrayList<>();
        for (int at = page.indexOf("\n" + name); at >= 0; at = page.indexOf("\n" + name, at + 1)) {
            int end = page.indexOf('\n', at + 1);
            if (end > 0 && " {".indexOf(page.charAt(at + 1 + name.length())) >= 0) {
                found.add(new Series(page.substring(at + 1, end)));
            }
        }
        return found;
    }

    /** The value of the first series with these labels, or -1. */
    long gauge(String name, String... labels) {
        return find(page(), name).stream().filter(series -> Arrays.stream(labels).allMatch(series.line()::contains))
            .map(series -> (long) series.value()).findFirst().orElse(-1L);
    }

    int sum(String name) {
        return (int) find(page(), name).stream().mapToDouble(Series::value).sum();
    }

    /** The throttle times of clients, and the counts of logins, under Kafka's names. */
    synchronized Metrics metrics() throws InterruptedException, IOException {
        if (System.nanoTime() - metricsAt < KEPT_NANOS) {
            Thread.sleep(1);
            return metrics;
        }
        if (metrics == null) {
            metrics = new Metrics();
        }
        String page = page();
        for (String kind : List.of("Produce", "Fetch", "Request", "ControllerMutation")) {
            for (Series series : find(page, "kafka_server_" + kind.toLowerCase() + "_throttle_time")) {
                String user = URLEncoder.encode(series.label("user"), UTF_8).replace("+", "%20").replace("*", "%2A");
                var tags = Map.of("user", user, "client-id", series.label("client_id"));
                // Kafka's average of no throttle is not a number.
                show(metrics.metricName("throttle-time", kind, tags), series.value() > 0 ? series.value() : Double.NaN);
            }
        }
        show(metrics.metricName("expired-connections-killed-count", "socket-server-metrics"), expiredConnections());
        for (String login : List.of("successful-authentication", "failed-authentication", "failed-reauthentication")) {
            // A node counts repeated logins with the others.
            String name = login + "-total";
            var all = find(page, "kafka_server_socket_server_metrics_" + name.replace("-re", "-").replace('-', '_'));
            show(metrics.metricName(name, "socket-server-metrics"), all.stream().mapToDouble(Series::value).sum());
        }
        metricsAt = System.nanoTime();
        return metrics;
    }

    private void show(MetricName name, double value) {
        if (values.put(name, value) == null) {
            metrics.addMetric(name, (config, now) -> values.get(name));
        }
    }

    /** A node has no series for them, but logs each. */
    private long expiredConnections() throws IOException {
        return Files.readAllLines(node.log()).stream().filter(line -> line.contains("session has expired")).count();
    }

    /** The connections whose sessions have expired, and throttle times by the kind of request from those by client. */
    static MetricsRegistry registry(List<Node> nodes) throws IOException {
        var registry = new MetricsRegistry();
        long[] expired = {0};
        for (Node node : nodes) {
            expired[0] += node.meters().expiredConnections();
        }
        registry.newGauge(Meters.class, "ExpiredConnectionsKilledCount", new Gauge<Double>() {
            @Override
            public Double value() {
                return (double) expired[0];
            }
        });
        for (String request : List.of("Produce", "FetchConsumer")) {
            String bean = "kafka.network:type=RequestMetrics,name=ThrottleTimeMs,request=" + request;
            var name = new com.yammer.metrics.core.MetricName("kafka.network", "RequestMetrics", request, null, bean);
            var histogram = registry.newHistogram(name, false);
            String own = "kafka_server_" + request.replace("Consumer", "").toLowerCase() + "_throttle_time";
            for (Node node : nodes) {
                find(node.meters().page(), own).forEach(series -> histogram.update((long) Math.ceil(series.value())));
            }
        }
        return registry;
    }
}
