//! Masked fields: the tags that count, and the bytes that remain.

mod details;
mod readings;
mod tag_names;

use serde_json::{Value, json};

use super::{Registry, and};
use crate::{Masked, MaskedTopic, Masker, Masks, Need, Request, Rights, Setup, Strategy, answer};

/// A registry without compatibility checks, and one cache for all its states.
struct Rig {
    registry: Registry,
    masks: Masks,
    strategy: Strategy,
    details: Option<crate::Details>,
}

impl Rig {
    fn new() -> Self {
        let mut registry = Registry::default();
        registry.with("PUT /config", &json!({"compatibility": "NONE"}));
        Self { registry, masks: Masks::default(), strategy: Strategy::Topic, details: None }
    }

    /// Registers a version, and accepts what it reveals.
    fn add(&mut self, subject: &str, body: &Value) -> u8 {
        let line = format!("POST /subjects/{subject}/versions?acceptMaskChanges=true");
        let added = self.registry.with(&line, body);
        added["id"].as_u64().unwrap_or_else(|| panic!("{added}")) as u8
    }

    fn with<T>(&self, work: impl FnOnce(&mut Masker<'_>) -> T) -> T {
        let hidden = ["PII", "HEALTH"].map(str::to_owned);
        let strategy = self.strategy;
        let topic = MaskedTopic {
            name: "t",
            hidden: &hidden[..if self.details.is_some() { 2 } else { 1 }],
            details: self.details.as_ref(),
            key_strategy: strategy,
            value_strategy: strategy,
        };
        work(&mut self.masks.masker(&self.registry.state, topic))
    }

    /// The payload as a reader without the right gets it. None if the value is emptied.
    fn mask(&self, id: u8, payload: &[u8]) -> Option<Vec<u8>> {
        let data = framed(id, payload);
        let mut out = vec![9];
        match self.with(|masker| masker.value(None, &data, &mut out)) {
            Masked::Changed => Some(out.strip_prefix(&[9, 0, 0, 0, 0, id]).unwrap().to_vec()),
            other => {
                assert_eq!(out, [9]);
                (other == Masked::Same).then(|| payload.to_vec())
            }
        }
    }

    #[track_caller]
    fn gives(&self, id: u8, payload: &[u8], expected: &[u8]) {
        let shown = |bytes: &[u8]| bytes.escape_ascii().to_string();
        assert_eq!(self.mask(id, payload).map(|it| shown(&it)), Some(shown(expected)));
    }

    fn hides_key(&self, data: &[u8]) -> bool {
        self.with(|masker| masker.key_is_hidden(None, data))
    }
}

fn framed(id: u8, payload: &[u8]) -> Vec<u8> {
    [&[0, 0, 0, 0, id], payload].concat()
}

fn field(name: &str, kind: Value) -> Value {
    json!({"name": name, "type": kind})
}

fn text(name: &str) -> Value {
    field(name, json!("string"))
}

fn tagged(schema: Value) -> Value {
    and(schema, "confluent:tags", json!(["other", "PII"]))
}

fn record(name: &str, fields: &[Value]) -> Value {
    json!({"type": "record", "name": name, "fields": fields})
}

fn avro(schema: Value) -> Value {
    json!({"schema": schema.to_string()})
}

fn proto(text: &str) -> Value {
    let text = text.replace("PII", "[(confluent.field_meta).tags = \"PII\"]");
    let text = text.replacen(';', "; import \"confluent/meta.proto\";", 1);
    json!({"schemaType": "PROTOBUF", "schema": text})
}

fn json_schema(schema: Value) -> Value {
    json!({"schemaType": "JSON", "schema": schema.to_string()})
}

fn with_path(body: Value, path: &str) -> Value {
    and(body, "metadata", json!({"tags": {path: ["PII"]}}))
}

fn referring(body: Value, name: &str, subject: &str) -> Value {
    and(body, "references", json!([{"name": name, "subject": subject, "version": 1}]))
}

#[test]
fn avro_gets_null_or_an_empty_value_that_its_readers_accept() {
    let cases: [(Value, &[u8], &[u8]); 9] = [
        (json!("string"), b"\x04ab", b"\x00"),
        (json!(["string", "null"]), b"\x00\x04ab", b"\x02"),
        (json!(["long", "string"]), b"\x02\x04ab", b"\x00\x00"),
        (json!("double"), b"12345678", &[0; 8]),
        (json!({"type": "fixed", "name": "F", "size": 2}), b"ab", b"\x00\x00"),
        (
            json!({"type": "enum", "name": "E", "symbols": ["A", "B", "C"], "default": "C"}),
            b"\x02",
            b"\x04",
        ),
        (json!({"type": "map", "values": "int"}), b"\x02\x02k\x08\x00", b"\x00"),
        (
            json!({"type": "bytes", "logicalType": "decimal", "precision": 4}),
            b"\x04ab",
            b"\x02\x00",
        ),
        (
            record("N", &[text("a"), field("next", json!(["N", "int"]))]),
            b"\x02a\x02\x08",
            b"\x00\x02\x00",
        ),
    ];
    for (kind, value, blank) in cases {
        let mut rig = Rig::new();
        let id = rig
            .add("t-value", &avro(record("R", &[text("a"), tagged(field("s", kind)), text("z")])));
        let around = |middle: &[u8]| [b"\x02a", middle, b"\x02z"].concat();
        rig.gives(id, &around(value), &around(blank));
        assert_eq!(rig.mask(id, &[&around(value)[..], b"trailing"].concat()), None);
    }
}

#[test]
fn avro_is_masked_in_arrays_maps_unions_and_recursive_types() {
    let mut rig = Rig::new();
    let children = json!({"type": "map", "values": {"type": "array", "items": ["null", "R"]}});
    let id = rig.add("t-value", &avro(record("R", &[tagged(text("s")), field("c", children)])));
    // The array has a block with its size in bytes.
    rig.gives(
        id,
        b"\x02x\x02\x02k\x03\x0a\x00\x02\x02y\x00\x00\x00",
        b"\x00\x02\x02k\x04\x00\x02\x00\x00\x00\x00",
    );
    assert_eq!(rig.mask(id, &b"\x00\x02\x00\x02\x02".repeat(10_000)), None);
    let nulls = rig.add("t-value", &avro(json!({"type": "array", "items": "null"})));
    assert_eq!(rig.mask(nulls, b"\xfe\xff\xff\xff\xff\xff\xff\x7f\x00"), None);
}

#[test]
fn a_tag_counts_for_all_versions_through_renames_and_soft_deletions() {
    let mut rig = Rig::new();
    let version = |outer: &str, inner: &str, secret: Value| {
        let other = record("Product", &[text("name")]);
        avro(record(outer, &[field("user", record(inner, &[secret])), field("product", other)]))
    };
    let first = rig.add("t-value", &version("A", "User", text("name")));
    rig.gives(first, b"\x02u\x02p", b"\x02u\x02p");
    rig.add("t-value", &version("B", "Person", tagged(and(text("n"), "aliases", json!(["name"])))));
    let third =
        rig.add("t-value", &version("C", "Client", and(text("m"), "aliases", json!(["n"]))));
    rig.registry.ask("DELETE /subjects/t-value/versions/2");
    for id in [first, third] {
        rig.gives(id, b"\x02u\x02p", b"\x00\x02p");
    }
    let other_format = rig.add("t-value", &json_schema(json!({"properties": {"n": {}, "x": {}}})));
    rig.gives(other_format, br#"{"n":1,"x":2}"#, br#"{"x":2}"#);
}

#[test]
fn a_tag_in_a_later_version_of_a_reference_counts() {
    let mut rig = Rig::new();
    rig.add("address", &avro(record("Address", &[text("street"), text("city")])));
    let body = avro(record("R", &[text("street"), field("home", json!("Address"))]));
    let id = rig.add("t-value", &referring(body, "Address", "address"));
    rig.gives(id, b"\x02a\x02b\x02c", b"\x02a\x02b\x02c");
    rig.add("address", &avro(record("Address", &[tagged(text("street"))])));
    rig.gives(id, b"\x02a\x02b\x02c", b"\x02a\x00\x02c");

    let mut rig = Rig::new();
    let address =
        |street| json_schema(json!({"definitions": {"A": {"properties": {"s": street}}}}));
    rig.add("address", &address(json!({})));
    rig.add("address", &address(tagged(json!({}))));
    let body =
        json_schema(json!({"properties": {"s": {}, "h": {"$ref": "a.json#/definitions/A"}}}));
    let id = rig.add("t-value", &referring(body, "a.json", "address"));
    rig.gives(id, br#"{"s":1,"h":{"s":2}}"#, br#"{"s":1,"h":{}}"#);
}

#[test]
fn paths_in_the_metadata_name_fields() {
    for (path, expected) in [("**.s", b"\x00\x00"), ("n.R.s", b"\x00\x04"), ("In.*", b"\x02\x00")] {
        let mut rig = Rig::new();
        let inner = field("i", record("In", &[field("s", json!("int"))]));
        let body = avro(record("n.R", &[field("s", json!("int")), inner]));
        let id = rig.add("t-value", &with_path(body, path));
        rig.gives(id, b"\x02\x04", expected);
    }
    let paths =
        [("**.s", r#"{"l":[{}]}"#), ("$.l.s", r#"{"s":1,"l":[{}]}"#), ("s", r#"{"l":[{"s":2}]}"#)];
    for (path, expected) in paths {
        let mut rig = Rig::new();
        let body = json_schema(json!({"properties": {"s": {}, "l": {"items": {"$ref": "#"}}}}));
        let id = rig.add("t-value", &with_path(body, path));
        rig.gives(id, br#"{"s":1,"l":[{"s":2}]}"#, expected.as_bytes());
    }
}

#[test]
fn a_value_needs_a_schema_of_its_own_subject() {
    let mut rig = Rig::new();
    let own = rig.add("t-value", &avro(record("R", &[tagged(text("s"))])));
    let other = rig.add("Q", &avro(record("Q", &[text("s")])));
    for (data, is_missed) in [
        (framed(other, b"\x02x"), true),
        (framed(199, b""), true),
        (b"x".to_vec(), false),
        (framed(own, b"\x08x"), false),
    ] {
        rig.with(|masker| {
            assert_eq!(masker.value(None, &data, &mut Vec::new()), Masked::Emptied);
            assert_eq!((masker.has_missed(), masker.problem().is_some()), (is_missed, true));
        });
    }
    let mut out = Vec::new();
    let masked = rig.with(|masker| masker.value(Some(&framed(own, b"")), b"\x02x", &mut out));
    assert_eq!((masked, out), (Masked::Changed, vec![0]));
    let header = framed(own, b"");
    let both = framed(own, b"\x02x");
    let masked = rig.with(|masker| masker.value(Some(&header), &both, &mut Vec::new()));
    assert_eq!(masked, Masked::Emptied);
    // Neither another strategy nor an alias lifts the tags of the topic's subject.
    rig.strategy = Strategy::Record;
    rig.gives(other, b"\x02x", b"\x00");
    rig.strategy = Strategy::Topic;
    rig.registry.with("PUT /config/t-value", &json!({"alias": "Q"}));
    rig.gives(other, b"\x02x", b"\x00");
}

#[test]
fn protobuf_loses_hidden_and_unknown_fields_at_any_depth() {
    let mut rig = Rig::new();
    let text = "syntax = \"proto3\"; import \"google/protobuf/any.proto\"; package p; message Plain { int32 n = 1; }
        message M { string a = 1; oneof o { string s = 2 PII; } map<string, M> m = 3; repeated int32 r = 4;
        google.protobuf.Any any = 5; message In { string s = 1 PII; } }";
    let id = rig.add("t-value", &proto(text));
    assert_eq!(rig.mask(id, b"\x02\x02\x0a\x01a\x4a\x01x"), None, "an unknown number");
    rig.gives(
        id,
        b"\x02\x02\x0a\x01a\x12\x01x\x22\x02\x01\x02",
        b"\x02\x02\x0a\x01a\x22\x02\x01\x02",
    );
    rig.gives(
        id,
        b"\x02\x02\x1a\x08\x0a\x01k\x12\x03\x12\x01x",
        b"\x02\x02\x1a\x05\x0a\x01k\x12\x00",
    );
    rig.gives(
        id,
        b"\x02\x02\x2a\x0b\x0a\x04/p.M\x12\x03\x12\x01x",
        b"\x02\x02\x2a\x08\x0a\x04/p.M\x12\x00",
    );
    rig.gives(
        id,
        b"\x02\x02\x2a\x0b\x0a\x04/p.X\x12\x03\x12\x01x",
        b"\x02\x02\x2a\x06\x0a\x04/p.X",
    );
    rig.gives(id, b"\x04\x02\x00\x0a\x01x", b"\x04\x02\x00");
    let long = [&b"\x0a\xc8\x01"[..], &[b'a'; 200]].concat();
    let payload = [&b"\x02\x02\x1a\xd1\x01\x12\xce\x01\x12\x01x"[..], &long].concat();
    rig.gives(id, &payload, &[&b"\x02\x02\x1a\xce\x01\x12\xcb\x01"[..], &long].concat());
    assert_eq!(rig.mask(id, b"\x02\x04"), None);
    // The mark on a changed record must not tell whether a hidden field was set.
    let kind =
        |payload| rig.with(|masker| masker.value(None, &framed(id, payload), &mut Vec::new()));
    assert_eq!([kind(b"\x02\x02"), kind(b"\x00\x08\x01\x08\x02")], [Masked::Changed, Masked::Same]);
}

#[test]
fn protobuf_follows_numbers_and_keeps_required_fields() {
    let mut rig = Rig::new();
    let version = |package: &str, secret: &str| {
        proto(&format!(
            "syntax = \"proto2\"; package {package}; message M {{ {secret}; optional In i = 2; }}
            message In {{ required E e = 1; }} enum E {{ A = 3; B = 4; }}"
        ))
    };
    rig.add("t-value", &version("v1", "optional string ssn = 1 PII"));
    let id = rig.add("t-value", &version("v2", "required In renamed = 1"));
    rig.gives(id, b"\x00\x0a\x02\x08\x04\x12\x02\x08\x04", b"\x00\x12\x02\x08\x04\x0a\x02\x08\x03");
}

#[test]
fn json_keeps_only_the_properties_that_its_schema_names() {
    let mut rig = Rig::new();
    let secret = tagged(json!({"type": "string"}));
    let schema = json!({
        "type": "object",
        "definitions": {"secret": secret, "open": {"type": "object", "properties": {"n": {"type": "integer"}}, "required": ["n"]}},
        "allOf": [{"properties": {"a": {}}}, {"oneOf": [{"properties": {"s": {"$ref": "#/definitions/secret"}}}, {"properties": {"s": {}}}]}],
        "properties": {
            "r": tagged(json!({"$ref": "#/definitions/open"})),
            "list": {"type": "array", "items": secret},
            "map": {"additionalProperties": {"$ref": "#"}, "patternProperties": {"^x": secret}},
        },
        "required": ["r"],
    });
    let id = rig.add("t-value", &json_schema(schema));
    let payload =
        br#" {"\u0073":"x", "a":"q\"}", "s":{"b":[1]}, "r":{"n":7}, "list":["x"], "new":"x",
        "map":{"x1":{}, "k":{"s":"x","a":-1.50e3}}} x"#;
    rig.gives(id, payload, br#"{"a":"q\"}","r":{"n":0},"list":[],"map":{"k":{"a":-1.50e3}}}"#);
    for broken in [&br#""{\"s\":\"x\"}""#[..], br#"{"a":x}"#, br#"{"a":1,}"#, br#"{"a":"x"#, b""] {
        assert_eq!(rig.mask(id, broken), None, "{}", broken.escape_ascii());
    }
    assert_eq!(rig.mask(id, &[&br#"{"a":"#[..], &[b'['; 100_000]].concat()), None);
    let untagged = rig.add("t-value", &json_schema(json!({"properties": {"s": {}, "b": {}}})));
    rig.gives(untagged, br#"{"s":"x","b":1}"#, br#"{"b":1}"#);
}

#[test]
fn a_key_is_hidden_if_its_type_has_a_hidden_field() {
    let mut rig = Rig::new();
    let body =
        proto("syntax = \"proto3\"; message K { int32 n = 1; } message V { int32 s = 1 PII; }");
    let id = rig.add("t-value", &body);
    assert!(!rig.hides_key(b"plain") && !rig.hides_key(&framed(id, b"\x00\x08\x01")));
    assert!(rig.hides_key(&framed(id, b"\x02\x02\x08\x01")));
    let numbers = rig.with(|masker| {
        masker.key_is_hidden(None, &(7_u64 << 24).to_be_bytes()) || masker.has_missed()
    });
    let hashes = rig.with(|masker| masker.key_is_hidden(None, &[1; 32]) || masker.has_missed());
    assert!(!numbers && !hashes);
    rig.add("t-key", &body);
    assert!(!rig.hides_key(&framed(id, b"\x00\x08\x01")));
    for key in [&framed(id, b"\x02\x02")[..], &framed(id, b"\x00\x08"), &framed(99, b""), b"plain"]
    {
        assert!(rig.hides_key(key), "{key:?}");
    }
}

/// All rights, except that to the tags of the topic.
struct WithoutTags;

impl Rights for WithoutTags {
    fn may(&self, _: Need, _: Option<&str>) -> bool {
        true
    }

    fn sees(&self, _: &str) -> bool {
        true
    }

    fn masks_of(&self, _: &str) -> Option<(Vec<String>, [Strategy; 2])> {
        Some((vec!["PII".to_owned(), "PCI".to_owned()], [Strategy::Topic; 2]))
    }

    fn may_unmask(&self, subject: &str) -> bool {
        subject != "t-value"
    }
}

#[test]
fn only_a_user_with_the_tags_erases_or_replaces_a_version_that_counts() {
    let mut rig = Rig::new();
    rig.add("address", &avro(record("Address", &[text("street")])));
    rig.add("address", &avro(record("Address", &[tagged(text("street"))])));
    let body = avro(record("R", &[field("home", json!("Address"))]));
    rig.add("t-value", &referring(body, "Address", "address"));
    rig.registry.ask("DELETE /subjects/address/versions/2");
    rig.registry.ask("DELETE /subjects/t-value/versions/1");
    rig.registry.with("PUT /mode/t-value?force=true", &json!({"mode": "IMPORT"}));
    let import = and(and(avro(json!("string")), "id", json!(50)), "version", json!(1));
    for (method, target, body) in [
        ("DELETE", "/subjects/address/versions/2?permanent=true", Value::Null),
        ("POST", "/subjects/t-value/versions", import),
    ] {
        let setup =
            Setup { cluster_id: "c", level: "NONE", bytes_max: usize::MAX, departure: None };
        let request = Request::new(method, target, body.to_string().into_bytes());
        let outcome = answer(&rig.registry.state, setup, &WithoutTags, &request);
        let said = String::from_utf8_lossy(&outcome.answer.body).into_owned();
        assert!(outcome.records.is_empty() && said.contains("uncover"), "{said}");
    }
}
