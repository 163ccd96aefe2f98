//! Requests and topics that are too large, too deep or broken get an error that names the cause.

use serde_json::{Value, json};

use super::{Registry, Request, and, record, referring};

fn assert_refused(answer: &Value, code: u32, words: &str) {
    assert_eq!(answer["error_code"], code, "{answer:.300}");
    assert!(answer["message"].as_str().unwrap().contains(words), "{answer:.300}");
}

#[test]
fn a_schema_of_a_megabyte_is_too_large() {
    let mut registry = Registry::default();
    let text = json!({"type": "int", "doc": "x".repeat(1 << 20)});
    for line in
        ["POST /subjects/s/versions", "POST /subjects/s", "POST /compatibility/subjects/s/versions"]
    {
        assert_refused(
            &registry.with(line, &json!({"schema": text.to_string()})),
            42209,
            "fewer than 1000000",
        );
    }
}

#[test]
fn a_schema_that_is_nested_a_thousand_deep_is_refused() {
    let nested = |open: &str, middle: &str| open.repeat(1_000) + middle + &"}".repeat(1_000);
    for (kind, text) in [
        ("AVRO", nested(r#"{"type":"array","items":"#, "\"int\"")),
        ("JSON", nested(r#"{"items":"#, "true")),
        ("PROTOBUF", "syntax = \"proto3\";".to_owned() + &nested("message A {", "")),
    ] {
        let answer =
            Registry::default().register("s", &json!({"schemaType": kind, "schema": text}));
        assert!([json!(42201), json!(42209)].contains(&answer["error_code"]), "{answer}");
        let message = answer["message"].as_str().unwrap();
        assert!(message.contains("deep") || message.contains("nest"), "{answer}");
    }
}

/// Adds a schema directly to the topic: only another registry can have stored such references.
fn stored(registry: &mut Registry, id: i32, name: &str, used: &str) {
    let key = json!({"keytype": "SCHEMA", "subject": name, "version": 1, "magic": 1});
    registry.foreign(&key.to_string(), &and(referring(name, used), "id", json!(id)).to_string());
}

#[test]
fn a_cycle_of_references_is_named() {
    let mut registry = Registry::default();
    assert_refused(
        &registry.register("A", &referring("A", "A")),
        42201,
        "No schema reference found",
    );
    stored(&mut registry, 1, "A", "B");
    stored(&mut registry, 2, "B", "A");
    let circle = "cycle: A version 1 -> B version 1 -> A version 1";
    assert_refused(&registry.register("C", &referring("C", "A")), 42201, circle);
    assert_refused(&registry.ask("GET /schemas/ids/1?format=resolved"), 42201, "cycle");
}

#[test]
fn a_chain_of_references_has_an_end() {
    let mut registry = Registry::default();
    for id in 1..=1_000 {
        stored(&mut registry, id, &format!("A{id}"), &format!("A{}", id + 1));
    }
    assert_refused(&registry.register("B", &referring("B", "A1")), 42209, "more than 100 deep");
}

#[test]
fn broken_requests_are_refused_and_a_byte_order_mark_is_read() {
    let mut registry = Registry::default();
    let mut send =
        |body: &[u8]| registry.send(&Request::new("POST", "/subjects/s/versions", body.to_vec()));
    assert_refused(&send(b"{"), 400, "not JSON");
    assert_refused(&send(&[b'['; 10_000]), 400, "not JSON");
    assert_refused(&send(b"\xff\xfe{\0}\0"), 400, "UTF-16");
    assert_refused(&send(br#"{"schema": {"type": "int"}}"#), 400, "'schema' must be a string");
    assert_refused(&send(b"{}"), 42201, "Empty schema");
    assert_eq!(send(b"\xef\xbb\xbf{\"schema\": \"\\\"int\\\"\"}\r\n")["id"], 1);
    assert_refused(&registry.register("a%0Ab", &record("A", &[])), 42208, "not valid");
    for name in ["%ff", "%f", "%+f"] {
        assert_refused(&registry.ask(&format!("GET /subjects/{name}/versions")), 400, "escape");
    }
    assert_refused(&registry.ask("GET /subjects/s/versions/0"), 42202, "latest");
}

#[test]
fn an_import_leaves_ids_for_other_subjects() {
    let mut registry = Registry::default();
    registry.with("PUT /mode/s", &json!({"mode": "IMPORT"}));
    let import = |id: i32| and(record("A", &[]), "id", json!(id));
    assert_refused(&registry.register("s", &import(i32::MAX)), 42205, "too few");
    assert_eq!(registry.register("s", &import(2_000_000_000))["id"], 2_000_000_000);
    assert_eq!(registry.register("t", &record("B", &[]))["id"], 2_000_000_001);
}

#[test]
fn a_full_registry_answers_known_schemas_and_lets_deletions_make_room() {
    let mut registry = Registry { bytes_max: Some(1), ..Registry::default() };
    assert_eq!(registry.register("a", &record("A", &[]))["id"], 1);
    assert_refused(&registry.register("b", &record("B", &[])), 42205, "is full");
    assert_refused(&registry.with("PUT /config/b", &json!({"normalize": true})), 42205, "is full");
    assert_eq!(registry.register("a", &record("A", &[]))["id"], 1);
    assert_eq!(registry.ask("DELETE /subjects/a/versions/1"), 1);
    assert_eq!(registry.ask("DELETE /subjects/a?permanent=true"), json!([1]));
    assert_eq!(registry.register("b", &record("B", &[]))["id"], 2);
}
