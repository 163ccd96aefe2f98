//! A search that decodes only the path of its field finds the same records as in their whole JSON, and the same damage.

use serde_json::{Value, json};

use super::field::{Case, Field};
use vltava_protocol::random::Random;
use vltava_schemas::catalog::{Cache, Catalog, Part, Readers, Refusal, Source, Style};
use vltava_schemas::framing::{SchemaId, write_prefix};
use vltava_schemas::{Extent, Format, Schema, Strictness};

const PLACE: (&str, Part) = ("t", Part::Value);
const TEXTS: [&str; 5] = ["a", "A", "", "7", "ü\"x"];
const VALUES: [&str; 17] = [
    "a",
    "A",
    "",
    "7",
    "07",
    "0",
    "-1",
    "ü\"*",
    "null",
    "true",
    "B",
    "0.1",
    "0.55",
    "1970-01-08",
    "*",
    "*a*",
    "1970-*Z",
];

const AVRO: &str = r#"{"type": "record", "name": "Order", "fields": [
    {"name": "id", "type": "long"},
    {"name": "note", "type": ["null", "string", "int"]},
    {"name": "day", "type": {"type": "int", "logicalType": "date"}},
    {"name": "price", "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}},
    {"name": "state", "type": {"type": "enum", "name": "State", "symbols": ["A", "B"]}},
    {"name": "to", "type": ["null", {"type": "record", "name": "To", "fields": [
        {"name": "city", "type": "string"}, {"name": "zipCode", "type": "int"},
        {"name": "isFar", "type": "boolean"}, {"name": "weight", "type": "float"}]}]},
    {"name": "stops", "type": {"type": "array", "items": "To"}},
    {"name": "sizes", "type": {"type": "array", "items": "int"}},
    {"name": "labels", "type": {"type": "map", "values": "string"}}]}"#;

const PROTOBUF: &str = r#"syntax = "proto3";
    import "google/protobuf/timestamp.proto";
    message Order {
        int64 id = 1;
        oneof kind { string note = 2; To pickup = 3; }
        google.protobuf.Timestamp day = 4;
        State state = 5;
        To to = 6;
        repeated To stops = 7;
        repeated int32 sizes = 8;
        map<string, string> labels = 9;
        optional double price = 10;
    }
    message To { string city = 1; sint32 zip_code = 2; bool is_far = 3; float weight = 4; }
    enum State { A = 0; B = 1; }"#;

const PATHS: &str = "id note note.string day day.seconds price state to to.city to.To.city to.zip_code \
    to.zipCode to.isFar to.weight pickup.city stops stops.city stops.zipCode sizes labels labels.a \
    labels.a.b absent id.more";

/// A registry with one schema.
struct Only(Format, &'static str);

impl Source for Only {
    async fn call(&self, _: &str, _: &str, _: Option<&Value>) -> Result<Value, Refusal> {
        Ok(json!({"schemaType": self.0.name(), "schema": self.1}))
    }

    async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        Ok(work())
    }
}

fn number(random: &mut Random) -> i64 {
    *random.choose(&[0, 7, -1, 300])
}

fn some<T>(random: &mut Random, mut one: impl FnMut(&mut Random) -> T) -> Vec<T> {
    (0..random.below(3)).map(|_| one(random)).collect()
}

fn address(random: &mut Random) -> Value {
    let is_far = random.below(2) == 0;
    json!({"city": random.choose(&TEXTS), "zipCode": number(random), "isFar": is_far, "weight": 0.1})
}

/// An order in the JSON encoding of `format`.
fn order(format: Format, random: &mut Random) -> Value {
    let labels =
        some(random, |random| (*random.choose(&["a", "a.b", "b"]), *random.choose(&TEXTS)));
    let mut order = json!({
        "id": number(random),
        "state": random.choose(&["A", "B"]),
        "stops": some(random, address),
        "sizes": some(random, number),
        "labels": Value::from_iter(labels),
    });
    let text = *random.choose(&TEXTS);
    let to = address(random);
    if format == Format::Avro {
        order["note"] =
            random.choose(&[Value::Null, json!({"string": text}), json!({"int": 7})]).clone();
        order["to"] = random.choose(&[Value::Null, json!({"To": to})]).clone();
        order["day"] = number(random).into();
        order["price"] = "7".into();
        return order;
    }

    let kinds = [("note", json!(text)), ("pickup", address(random))];
    let optional = [("to", to), ("price", json!(0.55)), ("day", json!("1970-01-08T00:00:00Z"))];
    for (name, value) in optional.iter().chain([random.choose(&kinds)]) {
        if random.below(3) > 0 {
            order[name] = value.clone();
        }
    }
    order
}

/// A record's value. Some are damaged, and some have a second order, which Protobuf merges in.
fn data(schema: &Schema, random: &mut Random) -> Vec<u8> {
    let mut data = Vec::new();
    write_prefix(SchemaId::Id(1), schema.format(), &[0], &mut data);
    let start = data.len();
    for _ in 0..*random.choose(&[1, 1, 2]) {
        schema.encode(&[0], &order(schema.format(), random), &mut data).expect("it fits");
    }
    if data.len() > start && random.below(3) == 0 {
        let at = start + random.below(data.len() - start);
        data[at] = *random.choose(&[0, 1, 2, 3, 8, 0x12, b'a', 0xff]);
    }
    data
}

#[tokio::test]
async fn a_path_alone_has_what_the_whole_record_has() {
    let mut fields = Vec::new();
    for path in PATHS.split_whitespace() {
        for value in VALUES.into_iter().map(Some).chain([None]) {
            fields.push((path, value, Field::new(path, value, Case::Exact).expect("it is short")));
        }
    }

    for (format, text) in [(Format::Avro, AVRO), (Format::Protobuf, PROTOBUF)] {
        let schema = Schema::parse(format, text, &[], Strictness::Strict).expect("it is valid");
        let mut readers = Readers::default();
        let catalog = Catalog::new(Only(format, text), Cache::default());
        readers.learn(&catalog, PLACE, SchemaId::Id(1)).await.expect("it is there");

        // How often a record was missed, found, and unreadable.
        let mut answers = [0; 3];
        vltava_testing::for_seeds("EXTENT_", 30, |seed| {
            let data = data(&schema, &mut Random::new(seed));
            let decode = |style, extent: Extent<'_>| {
                let decoded = readers.decode_extent(PLACE, None, &data, style, extent);
                decoded.map(|decoded| decoded.value).map_err(|refusal| refusal.message)
            };
            let [readable, exact] =
                [Style::Readable, Style::Exact].map(|style| decode(style, Extent::Whole));
            for (path, value, field) in &fields {
                let found = field.is_in_decoded(decode);
                let in_whole = field.is_in_decoded(|style, _| {
                    if style == Style::Exact { &exact } else { &readable }.clone()
                });
                assert_eq!(found, in_whole, "{format:?}: {path}={value:?} in {readable:?}");
                answers[found.map_or(2, usize::from)] += 1;
            }
        });
        let [missed, found, _] = answers;
        assert!(found * 30 > missed, "{format:?}: {answers:?}");
    }
}
