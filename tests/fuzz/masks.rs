//! Masks values by a schema of each format.

use std::sync::LazyLock;

use serde_json::json;
use vltava_registry::{Masked, MaskedTopic, Masks, State, Strategy};

const AVRO: &str = r#"{"type": "record", "name": "R", "fields": [
    {"name": "s", "type": ["string", "R"], "confluent:tags": ["PII"]},
    {"name": "m", "type": {"type": "map", "values": {"type": "array", "items": ["null", "R"]}}}]}"#;
const PROTOBUF: &str = r#"syntax = "proto2"; import "confluent/meta.proto"; import "google/protobuf/any.proto";
    message M { required string s = 1 [(confluent.field_meta).tags = "PII"]; map<string, M> m = 2;
    repeated int32 r = 3; optional google.protobuf.Any a = 4; optional group G = 5 { optional M m = 1; } }"#;
const JSON: &str = r##"{"required": ["s"], "properties": {"s": {"type": "string", "confluent:tags": ["PII"]},
    "l": {"items": {"$ref": "#"}}}, "patternProperties": {"^x": {}}}"##;

static REGISTRY: LazyLock<(State, Masks)> = LazyLock::new(|| {
    let mut state = State::default();
    for (id, (format, schema)) in
        (1..).zip([("AVRO", AVRO), ("PROTOBUF", PROTOBUF), ("JSON", JSON)])
    {
        let key = json!({"keytype": "SCHEMA", "subject": "t-value", "version": id, "magic": 1});
        let value = json!({"subject": "t-value", "version": id, "id": id, "schemaType": format, "schema": schema});
        let applied =
            state.apply(key.to_string().as_bytes(), Some(value.to_string().as_bytes()), 0);
        applied.expect("the record of the schema is valid");
    }
    (state, Masks::default())
});

pub(crate) fn corpus() -> Vec<Vec<u8>> {
    let corpus = vec![
        b"\0\0\0\0\x01\x00\x02x\x02\x02k\x03\x0c\x00\x02\x00\x02y\x00\x00\x00".to_vec(),
        b"\0\0\0\0\x02\0\x0a\x01x\x12\x05\x12\x03\x0a\x01x\x18\x01\x22\x07\x0a\x01M\x12\x02\x0a\0\x2b\x0a\0\x2c".to_vec(),
        [&b"\0\0\0\0\x03"[..], br#"{"s":"x","l":[{"\u0073":"y"},null],"x1":[-1.5e3,true],"z":{}}"#].concat(),
    ];
    assert!(corpus.iter().all(|value| mask(value).0 == Masked::Changed), "the corpus is valid");
    corpus
}

fn mask(value: &[u8]) -> (Masked, Vec<u8>) {
    let (state, masks) = &*REGISTRY;
    let hidden = ["PII".to_owned()];
    let mut out = Vec::new();
    let topic = MaskedTopic {
        details: None,
        name: "t",
        hidden: &hidden,
        key_strategy: Strategy::Topic,
        value_strategy: Strategy::Topic,
    };
    let mut masker = masks.masker(state, topic);
    masker.key_is_hidden(None, value);
    (masker.value(None, value, &mut out), out)
}

/// A masked value is bounded, fits its schema, and has nothing left to mask.
pub(crate) fn run(input: &[u8]) {
    let (masked, once) = mask(input);
    if masked != Masked::Changed {
        assert!(once.is_empty());
        return;
    }
    assert!(once.len() <= 8 * input.len() + 64);
    assert_eq!(mask(&once), (Masked::Changed, once));
}
