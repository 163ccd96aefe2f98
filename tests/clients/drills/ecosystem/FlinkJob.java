import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/** The job of flink.py. Its arguments are the brokers, a value, and a file: if that exists, the value fails once. */
public final class FlinkJob {
    public static void main(String[] arguments) throws Exception {
        Configuration loopback = Configuration.fromMap(Map.of(
            "jobmanager.bind-host", "127.0.0.1",
            "taskmanager.bind-host", "127.0.0.1",
            "rest.bind-address", "127.0.0.1"));
        var flink = StreamExecutionEnvironment.createLocalEnvironment(2, loopback).enableCheckpointing(500);
        var source = KafkaSource.<String>builder().setBootstrapServers(arguments[0]).setTopics("in").setGroupId("flink")
            .setValueOnlyDeserializer(new SimpleStringSchema()).build();
        var records = KafkaRecordSerializationSchema.<String>builder().setTopic("out")
            .setValueSerializationSchema(new SimpleStringSchema()).build();
        // Flink's own timeout of an hour is above the brokers' transaction.max.timeout.ms.
        var sink = KafkaSink.<String>builder().setBootstrapServers(arguments[0]).setRecordSerializer(records)
            .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE).setTransactionalIdPrefix("flink")
            .setProperty("transaction.timeout.ms", "600000").build();
        flink.fromSource(source, WatermarkStrategy.noWatermarks(), "in").filter(value -> {
            // Checkpoints fall among the records.
            Thread.sleep(4);
            if (value.equals(arguments[1]) && Files.deleteIfExists(Path.of(arguments[2]))) {
                throw new IllegalStateException("as planned");
            }
            return true;
        }).sinkTo(sink);
        flink.execute();
    }
}
