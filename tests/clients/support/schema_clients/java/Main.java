// Uses a registry with Confluent's client for Java, as Flink's jar holds it under another package: registers an Avro
// schema with a reference, looks it up, writes a record and reads another one. The arguments are the registry's
// address, the topic, and a record in base64. The jar lacks Confluent's serialisers, so the five bytes of the prefix
// are written here.

import java.io.ByteArrayOutputStream;
import java.nio.ByteBuffer;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.avro.AvroSchema;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.avro.AvroSchemaUtils;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.CachedSchemaRegistryClient;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.entities.SchemaReference;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericDatumReader;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericDatumWriter;
import org.apache.flink.avro.shaded.org.apache.avro.io.DecoderFactory;
import org.apache.flink.avro.shaded.org.apache.avro.io.EncoderFactory;

public class Main {
    static final String MONEY = """
        {"type": "record", "name": "jvm.Money", "fields": [{"name": "cents", "type": "int"}]}""";
    static final String ORDER = """
        {"type": "record", "name": "jvm.Order",
         "fields": [{"name": "item", "type": "string"}, {"name": "price", "type": "jvm.Money"}]}""";

    public static void main(String[] arguments) throws Exception {
        var subject = arguments[1] + "-value";
        var writing = new CachedSchemaRegistryClient(arguments[0], 10);
        writing.register("java/money", new AvroSchema(MONEY));
        var references = List.of(new SchemaReference("jvm.Money", "java/money", 1));
        var schema = new AvroSchema(ORDER, references, Map.of("jvm.Money", MONEY), null);
        int registered = writing.register(subject, schema);

        // Another client has nothing in its caches.
        var reading = new CachedSchemaRegistryClient(arguments[0], 10);
        int found = reading.getId(subject, schema);
        if (!reading.testCompatibility(subject, schema) || reading.getLatestSchemaMetadata(subject).getId() != found) {
            throw new AssertionError("the latest version is another one");
        }

        var written = new ByteArrayOutputStream();
        written.write(ByteBuffer.allocate(5).put((byte) 0).putInt(registered).array());
        var own = AvroSchemaUtils.toObject("{\"item\": \"java\", \"price\": {\"cents\": 7}}", schema);
        new GenericDatumWriter<>(schema.rawSchema()).write(own, EncoderFactory.get().directBinaryEncoder(written, null));

        var record = Base64.getDecoder().decode(arguments[2]);
        var theirs = (AvroSchema) reading.getSchemaById(ByteBuffer.wrap(record).getInt(1));
        var decoder = DecoderFactory.get().binaryDecoder(record, 5, record.length - 5, null);
        var read = new GenericDatumReader<>(theirs.rawSchema()).read(null, decoder);

        var result = "{\"registered\": %d, \"found\": %d, \"written\": \"%s\", \"read\": %s}%n";
        System.out.printf(result, registered, found, Base64.getEncoder().encodeToString(written.toByteArray()), read);
    }
}
