//! Pseudonyms, and lists of approved fields, in the three formats.

use serde_json::json;

use super::{Rig, field, framed, tagged, text};
use crate::Details;
use vltava_schemas::masking::{Approval, Pseudonyms};

const KEY: [u8; 32] = [7; 32];

fn rig(listed: &[&str]) -> Rig {
    let values = Approval::Paths(listed.iter().map(|path| format!("value.{path}")).collect())
        .for_field("value");
    let details =
        Details { pseudonyms: vec![("PII".to_owned(), KEY)], values, ..Details::default() };
    Rig { details: Some(details), ..Rig::new() }
}

/// The pseudonyms of the text `x` and of the number 7.
fn pseudonyms() -> (String, u64) {
    let mut all = Pseudonyms::new(&KEY);
    (String::from_utf8(all.text(b"x").into()).unwrap(), all.number(7) as u64)
}

fn varint(number: u64) -> Vec<u8> {
    match number {
        ..0x80 => vec![number as u8],
        _ => [vec![number as u8 | 0x80], varint(number >> 7)].concat(),
    }
}

#[test]
fn avro_shows_a_type_only_by_its_listed_paths() {
    let mut rig = rig(&["id", "all", "small", "both", "home.city", "work.*", "note.a"]);
    let (x, seven) = pseudonyms();
    let fields = [
        tagged(field("id", json!(["null", "string"]))),
        tagged(field("all", json!({"type": "array", "items": "long"}))),
        tagged(field("small", json!("int"))),
        json!({"name": "both", "type": "string", "confluent:tags": ["PII", "HEALTH"]}),
        tagged(text("unlisted")),
        field(
            "home",
            json!({"type": "record", "name": "Place", "fields": [text("city"), text("street")]}),
        ),
        field("work", json!("Place")),
        text("note"),
    ];
    let id = rig.add(
        "t-value",
        &json!({"schema": json!({"type": "record", "name": "R", "fields": fields}).to_string()}),
    );
    let expected =
        [b"\x02\x48", x.as_bytes(), b"\x02", &varint(seven << 1), b"\0\0\0\0\x02c\0\x02c\x02s\0"]
            .concat();
    rig.gives(id, b"\x02\x02x\x02\x0e\0\x0e\x02x\x02x\x02c\x02s\x02c\x02s\x02n", &expected);
}

#[test]
fn protobuf_has_the_same_pseudonyms() {
    let mut rig = rig(&["id", "all", "home.city", "at", "map"]);
    let (x, seven) = pseudonyms();
    let schema = r#"syntax = "proto3"; import "confluent/meta.proto"; import "google/protobuf/timestamp.proto";
        message R {
            string id = 1 [(confluent.field_meta).tags = "PII"];
            repeated sint64 all = 2 [(confluent.field_meta).tags = "PII"];
            Place home = 3; Place work = 4; google.protobuf.Timestamp at = 5; map<int32, int32> map = 6;
        }
        message Place { string city = 1; string street = 2; }"#;
    let id = rig.add("t-value", &json!({"schemaType": "PROTOBUF", "schema": schema}));
    let rest = b"\x2a\x02\x08\x01\x32\x04\x08\x01\x10\x02";
    let expected =
        [b"\0\x0a\x24", x.as_bytes(), b"\x10", &varint(seven << 1), b"\x1a\x03\x0a\x01c", rest]
            .concat();
    rig.gives(
        id,
        &[&b"\0\x0a\x01x\x12\x01\x0e\x1a\x06\x0a\x01c\x12\x01s\x22\x03\x0a\x01c"[..], rest]
            .concat(),
        &expected,
    );
}

#[test]
fn json_has_the_same_pseudonyms_also_by_paths_and_with_escapes() {
    let mut rig = rig(&["id", "n", "both", "home.city", "note.a"]);
    let (x, seven) = pseudonyms();
    let text = json!({"type": "string"});
    let home = json!({"properties": {"city": text, "street": text}, "additionalProperties": text});
    let secret = tagged(text.clone());
    let schema = json!({"properties": {"id": secret, "n": {"type": "integer"}, "both": secret, "home": home, "note": text}});
    let metadata = json!({"tags": {"$.n": ["PII"], "$.both": ["HEALTH"]}});
    let id = rig.add(
        "t-value",
        &json!({"schemaType": "JSON", "schema": schema.to_string(), "metadata": metadata}),
    );
    rig.gives(
        id,
        br#"{"id":"\u0078","n":7,"both":"x","home":{"city":"c","street":"s","new":"n"},"note":"n"}"#,
        json!({"id": x, "n": seven, "home": {"city": "c"}}).to_string().as_bytes(),
    );
}

#[test]
fn a_key_gets_pseudonyms_only_if_it_loses_nothing() {
    let key = |kind: &str, payload: &[u8]| {
        let mut rig = rig(&["*"]);
        let mut out = Vec::new();
        let schema =
            json!({"type": "record", "name": "K", "fields": [tagged(field("id", json!(kind)))]});
        let id = rig.add("t-key", &json!({"schema": schema.to_string()}));
        rig.with(|masker| masker.key(None, &framed(id, payload), &mut out)).then_some(out)
    };
    assert_eq!(key("long", b"\x0e"), Some(framed(1, &varint(pseudonyms().1 << 1))));
    assert_eq!(key("int", b"\x0e"), None);
}
