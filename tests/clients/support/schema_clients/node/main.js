// Uses a registry with Confluent's client for JavaScript: registers an Avro schema with a reference, looks it up, writes
// a record and reads another one. The arguments are the registry's address, the topic, and a record in base64.

const { AvroDeserializer, AvroSerializer, SchemaRegistryClient, SerdeType } = require("@confluentinc/schemaregistry");

const [url, topic, record] = process.argv.slice(2);
const client = () => new SchemaRegistryClient({ baseURLs: [url] });
const avro = (name, fields) => ({ schemaType: "AVRO", schema: JSON.stringify({ type: "record", name, fields }) });

async function main() {
  await client().register("node/money", avro("node.Money", [{ name: "cents", type: "int" }]));
  const schema = {
    ...avro("node.Order", [{ name: "item", type: "string" }, { name: "price", type: "node.Money" }]),
    references: [{ name: "node.Money", subject: "node/money", version: 1 }],
  };
  const registered = await client().register(`${topic}-value`, schema);
  const found = await client().getId(`${topic}-value`, schema);
  const serializer = new AvroSerializer(client(), SerdeType.VALUE, { useLatestVersion: true });
  const written = await serializer.serialize(topic, { item: "node", price: { cents: 7 } });
  const read = await new AvroDeserializer(client(), SerdeType.VALUE, {}).deserialize("avro", Buffer.from(record, "base64"));
  console.log(JSON.stringify({ registered, found, written: written.toString("base64"), read }));
}

main();
