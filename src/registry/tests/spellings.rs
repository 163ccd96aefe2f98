//! One Protobuf schema in several spellings, and one setting under several names.

use serde_json::{Value, json};

use super::{Registry, and, record};

fn proto(text: &str) -> Value {
    json!({"schemaType": "PROTOBUF", "schema": text})
}

#[test]
fn a_descriptor_finds_the_text_whose_options_it_has_lost() {
    let mut registry = Registry::default();
    let text = |option: &str| {
        proto(&format!("message M {{ optional M a = 1 [lazy = true, (rule) = {option}]; }}"))
    };
    registry.register("s", &text("1"));
    let descriptor = registry.ask("GET /schemas/ids/1?format=serialized")["schema"].take();
    assert_eq!(registry.with("POST /subjects/s", &proto(descriptor.as_str().unwrap()))["id"], 1);
    assert_eq!(registry.with("POST /subjects/s", &text("2"))["error_code"], 40403);
}

#[test]
fn a_text_in_its_former_spelling_keeps_its_id_and_its_guid() {
    let former = "syntax = \"proto3\";\n\nenum E {\n  BAD = -1;\n  OK = 0;\n}\n";
    let mut registry = Registry::default();
    let stored =
        and(and(and(proto(former), "subject", json!("s")), "version", json!(1)), "id", json!(7));
    registry.foreign(
        r#"{"keytype":"SCHEMA","subject":"s","version":1,"magic":1}"#,
        &stored.to_string(),
    );
    let sent = proto("syntax = \"proto3\"; enum E { OK = 0; BAD = -1; }");
    assert_eq!(registry.with("POST /subjects/s/versions?normalize=true", &sent)["id"], 7);
    assert_eq!(registry.with("POST /subjects/s?normalize=true", &sent)["id"], 7);

    let former = "\nmessage M {\n  optional bytes b = 1 [default = abc];\n}\n";
    registry.with("PUT /mode/i", &json!({"mode": "IMPORT"}));
    assert_eq!(registry.register("i", &and(proto(former), "id", json!(9)))["schema"], former);
    registry.ask("DELETE /mode/i");
    assert_eq!(registry.register("i", &proto(&former.replace("abc", "'abc'")))["id"], 9);
}

#[test]
fn a_setting_has_an_effect_or_is_refused() {
    let mut registry = Registry::default();
    let dashed = record("my-app.Row", &[]);
    assert_eq!(registry.register("s", &dashed)["error_code"], 42201);
    registry.with("PUT /config", &json!({"validateNewSchemas": false}));
    assert_eq!(registry.register("s", &dashed)["id"], 1);
    registry.with("PUT /config/strict", &json!({"validateNames": true}));
    assert_eq!(registry.register("strict", &dashed)["error_code"], 42201);

    registry.with(
        "PUT /config/s",
        &json!({"compatibilityLevel": "FULL", "compatibility": null, "x": null}),
    );
    assert_eq!(registry.ask("GET /config/s")["compatibilityLevel"], "FULL");

    let ruled = and(record("R", &[]), "ruleSet", json!({"domainRules": [{"name": "no type"}]}));
    assert!(registry.register("r", &ruled)["error_code"].is_number());
    registry.with("PUT /config/r", &json!({"validateRules": false}));
    assert_eq!(registry.register("r", &ruled)["id"], 2);

    registry.with("PUT /mode/s", &json!({"mode": "READONLY"}));
    for (line, body) in [
        ("PUT /config/t", json!({"compatability": "NONE"})),
        ("PUT /config", json!({"alias": "s"})),
        ("PUT /mode/s", json!({"Mode": "READONLY"})),
    ] {
        assert_eq!(registry.with(line, &body)["error_code"], 422, "{body}");
    }
    assert_eq!(registry.ask("GET /mode/s")["mode"], "READONLY");
}
