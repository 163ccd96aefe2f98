//! Measures how a record with a schema is printed, searched, encoded, and read for a table, in each format.

use std::hint::black_box;

use criterion::{Criterion, criterion_group, criterion_main};
use serde_json::{Value, json};
use vltava_schemas::catalog::Style;
use vltava_schemas::{Extent, Format, Schema, Strictness};

const AVRO: &str = r#"{"type": "record", "name": "Order", "fields": [
    {"name": "id", "type": "long"}, {"name": "email", "type": "string"}, {"name": "cups", "type": "int"},
    {"name": "price", "type": "double"}, {"name": "paid", "type": "boolean"}, {"name": "note", "type": "string"},
    {"name": "to", "type": {"type": "record", "name": "To", "fields": [
        {"name": "city", "type": "string"}, {"name": "zip", "type": "string"}]}}]}"#;

const PROTOBUF: &str = r#"syntax = "proto3";
    message Order { int64 id = 1; string email = 2; int32 cups = 3; double price = 4; bool paid = 5;
        string note = 6; To to = 7; }
    message To { string city = 1; string zip = 2; }"#;

const JSON_SCHEMA: &str = r#"{"type": "object", "properties": {
    "id": {"type": "integer"}, "email": {"type": "string"}, "cups": {"type": "integer"},
    "price": {"type": "number"}, "paid": {"type": "boolean"}, "note": {"type": "string"},
    "to": {"type": "object", "properties": {"city": {"type": "string"}, "zip": {"type": "string"}}}}}"#;

fn order() -> Value {
    json!({
        "id": 123_456, "email": "user123456@example.org", "cups": 3, "price": 12.25, "paid": true,
        "note": "please leave at the door and ring twice, the neighbour on the second floor will sign",
        "to": {"city": "Olomouc", "zip": "77900"},
    })
}

fn schemas(criterion: &mut Criterion) {
    let order = order();
    for (format, text) in
        [(Format::Avro, AVRO), (Format::Protobuf, PROTOBUF), (Format::Json, JSON_SCHEMA)]
    {
        let schema =
            Schema::parse(format, text, &[], Strictness::Strict).expect("the schema is valid");
        let decoding = schema.decoding(&[0], true).expect("it has columns");
        let encode = || {
            let mut payload = Vec::new();
            schema.encode(&[0], black_box(&order), &mut payload).expect("the order fits");
            payload
        };
        let payload = encode();
        let print = |extent| {
            schema.print(&[0], black_box(&payload), Style::Readable, extent).expect("it is whole")
        };

        let mut group = criterion.benchmark_group(format!("schemas/{}", format.name()));
        group.bench_function("print", |b| b.iter(|| print(Extent::Whole)));
        group.bench_function("one field", |b| b.iter(|| print(Extent::Along("to.city"))));
        group.bench_function("cells", |b| {
            b.iter(|| schema.cell(&decoding, black_box(&payload)).expect("it is whole"))
        });
        group.bench_function("encode", |b| b.iter(encode));
        group.finish();
    }
}

criterion_group!(benches, schemas);
criterion_main!(benches);
