import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.Properties;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.errors.AuthenticationException;
import org.apache.kafka.common.errors.AuthorizationException;
import org.apache.kafka.common.serialization.StringSerializer;

/** Writes each line of its input as a record, and prints the outcome. The arguments are a topic and settings. */
public final class LineWriter {
    private LineWriter() {}

    public static void main(String[] arguments) throws Exception {
        var settings = new Properties();
        for (int at = 1; at < arguments.length; at++) {
            String[] pair = arguments[at].split("=", 2);
            settings.put(pair[0], pair[1]);
        }
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            System.out.println(outcome(producer, arguments[0], line));
        }
    }

    private static String outcome(KafkaProducer<String, String> producer, String topic, String value)
            throws InterruptedException {
        Future<?> sent = producer.send(new ProducerRecord<>(topic, value));
        while (true) {
            try {
                sent.get(100, TimeUnit.MILLISECONDS);
                return "written";
            } catch (ExecutionException failure) {
                Throwable cause = failure.getCause();
                if (cause instanceof AuthenticationException) {
                    return "refused";
                }
                return cause instanceof AuthorizationException ? "denied" : cause.toString();
            } catch (TimeoutException waiting) {
                // A record that waits learns nothing of a refused login.
                for (var metric : producer.metrics().values()) {
                    if (metric.metricName().name().equals("failed-authentication-total") && (Double) metric.metricValue() > 0) {
                        return "refused";
                    }
                }
                // Nor does it learn that the topic's metadata is denied: it would wait until it expires.
                try {
                    producer.partitionsFor(topic);
                } catch (AuthenticationException refusal) {
                    return "refused";
                } catch (AuthorizationException denial) {
                    return "denied";
                }
            }
        }
    }
}
