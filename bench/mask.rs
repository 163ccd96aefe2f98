//! Measures the masking of records of about 250 bytes, with two hidden fields of ten, in each format.

use std::hint::black_box;

use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use serde_json::{Value, json};
use vltava_registry::{Masked, MaskedTopic, Masks, State, Strategy};

/// The records of one fetch.
const RECORDS: u64 = 1_000;
const FIELDS: [&str; 10] =
    ["id", "name", "email", "city", "street", "zip", "ssn", "plan", "note", "source"];

fn is_hidden(name: &str) -> bool {
    matches!(name, "email" | "ssn")
}

fn tags(name: &str) -> Value {
    if is_hidden(name) { json!(["PII"]) } else { json!([]) }
}

fn avro() -> (String, Vec<u8>) {
    let fields =
        FIELDS.map(|name| json!({"name": name, "type": "string", "confluent:tags": tags(name)}));
    let schema = json!({"type": "record", "name": "User", "fields": fields});
    (schema.to_string(), [&[48][..], &[b'x'; 24]].concat().repeat(FIELDS.len()))
}

fn protobuf() -> (String, Vec<u8>) {
    let mut fields = String::new();
    let mut payload = vec![0];
    for (number, name) in (1_u8..).zip(FIELDS) {
        let option = if is_hidden(name) { "[(confluent.field_meta).tags = \"PII\"]" } else { "" };
        fields += &format!("string {name} = {number} {option};");
        payload.extend([(number << 3) | 2, 23]);
        payload.extend([b'x'; 23]);
    }
    let head = "syntax = \"proto3\"; import \"confluent/meta.proto\";";
    (format!("{head} message User {{ {fields} }}"), payload)
}

fn json_schema() -> (String, Vec<u8>) {
    let mut schema = json!({"type": "object", "properties": {}});
    let mut record = json!({});
    for name in FIELDS {
        schema["properties"][name] = json!({"type": "string", "confluent:tags": tags(name)});
        record[name] = json!("x".repeat(15));
    }
    (schema.to_string(), record.to_string().into_bytes())
}

fn mask(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("mask");
    group.throughput(Throughput::Elements(RECORDS));
    let formats = [("AVRO", avro()), ("PROTOBUF", protobuf()), ("JSON", json_schema())];
    for (format, (schema, payload)) in formats {
        let key = json!({"keytype": "SCHEMA", "subject": "t-value", "version": 1, "magic": 1});
        let value = json!({"subject": "t-value", "version": 1, "id": 1, "schemaType": format, "schema": schema});
        let mut state = State::default();
        let masks = Masks::default();
        let hidden = ["PII".to_owned()];
        let applied =
            state.apply(key.to_string().as_bytes(), Some(value.to_string().as_bytes()), 0);
        applied.expect("the record of the schema is valid");
        let topic = MaskedTopic {
            name: "t",
            hidden: &hidden,
            details: None,
            key_strategy: Strategy::Topic,
            value_strategy: Strategy::Topic,
        };
        let record = [&[0, 0, 0, 0, 1][..], &payload].concat();
        let mut out = Vec::new();
        group.bench_function(format, |b| {
            b.iter(|| {
                let mut masker = masks.masker(&state, topic);
                out.clear();
                for _ in 0..RECORDS {
                    assert!(!masker.key_is_hidden(None, black_box(b"user-1234")));
                    assert_eq!(masker.value(None, black_box(&record), &mut out), Masked::Changed);
                }
                out.len()
            });
        });
    }
    group.finish();
}

criterion_group!(benches, mask);
criterion_main!(benches);
