//! The answers of the routes.

use serde_json::json;

use super::{Registry, Request, and, record, referring};

#[test]
fn a_schema_keeps_its_id_under_other_subjects_and_after_a_soft_deletion() {
    let mut registry = Registry::default();
    let schema = record("A", &["a"]);
    assert_eq!(registry.register("a%2Fb.proto", &schema)["id"], 1);
    assert_eq!(registry.register("a%2Fb.proto", &schema)["version"], 1);
    assert_eq!(registry.register("b", &schema)["id"], 1);
    assert_eq!(registry.topic.len(), 2);
    assert_eq!(registry.ask("GET /schemas/ids/1/subjects"), json!(["a/b.proto", "b"]));
    assert_eq!(registry.code("DELETE /subjects/b?permanent=true"), 40405);
    assert_eq!(registry.ask("DELETE /subjects/b"), json!([1]));
    assert_eq!(registry.code("GET /subjects/b/versions/latest"), 40401);
    assert_eq!(registry.ask("GET /subjects?deletedOnly=true"), json!(["b"]));
    let again = registry.register("b", &schema);
    assert_eq!((&again["id"], &again["version"]), (&json!(1), &json!(2)));
    assert_eq!(registry.ask("GET /subjects/b/versions?deleted=true"), json!([2]));
    let by_guid = format!("GET /schemas/guids/{}", again["guid"].as_str().unwrap());
    assert_eq!(registry.ask(&by_guid)["schema"], schema["schema"]);
}

#[test]
fn old_clients_get_only_the_fields_that_they_know() {
    let mut registry = Registry::default();
    let body = br#"{"schema": "\"int\""}"#.to_vec();
    let old = |method, target| Request {
        takes_new_fields: false,
        ..Request::new(method, target, body.clone())
    };
    assert_eq!(registry.send(&old("POST", "/subjects/a/versions")), json!({"id": 1}));
    assert_eq!(
        registry.send(&old("GET", "/schemas/ids/1?subject=a")),
        json!({"schema": "\"int\""})
    );
    let version = json!({"subject": "a", "version": 1, "id": 1, "schema": "\"int\""});
    assert_eq!(registry.send(&old("POST", "/subjects/a")), version);
}

#[test]
fn an_exact_match_wins_over_a_later_numbered_copy() {
    let mut registry = Registry::default();
    let bare = record("A", &["a"]);
    let numbered = and(bare.clone(), "version", json!(2));
    assert_eq!(registry.register("s", &bare)["id"], 1);
    assert_eq!(registry.register("s", &numbered)["id"], 2);

    assert_eq!(registry.with("POST /subjects/s", &bare)["id"], 1);
    assert_eq!(registry.register("s", &bare)["id"], 1);
    assert_eq!(registry.with("POST /subjects/s", &numbered)["id"], 2);
}

#[test]
fn the_level_decides_which_versions_are_compared_and_in_which_direction() {
    // The versions have the fields (a), (a, b) and (a, b, c). Readers need all their fields.
    let passes = |level: &str, fields: &[&str]| {
        let mut registry = Registry::default();
        registry.with("PUT /config/s", &json!({"compatibility": "none"}));
        for count in 1..=3 {
            registry.register("s", &record("A", &["a", "b", "c"][..count]));
        }
        registry.with("PUT /config/s", &json!({"compatibility": level}));
        let is_compatible =
            registry.with("POST /compatibility/subjects/s/versions", &record("A", fields));
        let refusal = registry.register("s", &record("A", fields))["error_code"].take();
        assert_eq!(is_compatible["is_compatible"], refusal != 409);
        refusal.is_null()
    };
    assert!(
        passes("BACKWARD", &["c"])
            && !passes("BACKWARD_TRANSITIVE", &["c"])
            && !passes("FORWARD", &["c"])
    );
    assert!(
        passes("FORWARD_TRANSITIVE", &["a", "b", "c", "d"])
            && !passes("FULL", &["a", "b", "c", "d"])
    );
    assert!(passes("FULL", &["c", "b", "a"]) && !passes("FULL_TRANSITIVE", &["c", "b", "a"]));
    assert!(passes("NONE", &["d"]));
}

#[test]
fn a_look_up_finds_another_spelling_and_references_that_are_written_in() {
    let mut registry = Registry::default();
    let json_schema = |text: &str| json!({"schemaType": "JSON", "schema": text});
    registry.register("j", &json_schema(r#"{"type":"string","title":"T"}"#));
    assert_eq!(
        registry.with("POST /subjects/j", &json_schema(r#"{"title":"T","type":"string"}"#))["id"],
        1
    );
    assert_eq!(registry.with("POST /subjects/j", &json_schema("{}"))["error_code"], 40403);
    registry.register("A", &record("A", &["a"]));
    registry.register("B", &referring("B", "A"));
    let whole = registry.ask("GET /schemas/ids/3?format=resolved")["schema"].take();
    assert_eq!(registry.with("POST /subjects/B", &json!({"schema": whole}))["id"], 3);
}

#[test]
fn a_referenced_version_outlives_its_referrers() {
    let mut registry = Registry::default();
    assert_eq!(registry.register("B", &referring("B", "A"))["error_code"], 42201);
    registry.register("A", &record("A", &[]));
    registry.register("B", &referring("B", "A"));
    assert_eq!(registry.ask("GET /subjects/A/versions/1/referencedby"), json!([2]));
    assert_eq!(registry.code("DELETE /subjects/A/versions/1"), 42206);
    registry.ask("DELETE /subjects/B");
    assert_eq!(registry.ask("DELETE /subjects/A/versions/1"), 1);
    assert_eq!(registry.code("DELETE /subjects/A?permanent=true"), 42206);
    registry.ask("DELETE /subjects/B?permanent=true");
    assert_eq!(registry.ask("DELETE /subjects/A?permanent=true"), json!([1]));
}

#[test]
fn contexts_have_their_own_ids_and_settings_and_aliases_lead_into_them() {
    let mut registry = Registry::default();
    registry.register("s", &record("A", &[]));
    assert_eq!(registry.with("POST /contexts/x/subjects/s/versions", &record("B", &[]))["id"], 1);
    assert_eq!(registry.ask("GET /contexts"), json!([".", ".x"]));
    assert_eq!(registry.ask("GET /subjects"), json!([":.x:s", "s"]));
    assert_eq!(registry.ask("GET /contexts/.x/subjects"), json!([":.x:s"]));
    assert_eq!(
        registry.ask("GET /schemas/ids/1?subject=:.x:")["schema"],
        record("B", &[])["schema"]
    );
    registry.with("PUT /contexts/.x/config", &json!({"compatibility": "FULL"}));
    registry.with("PUT /config/:.x:s", &json!({"normalize": true}));
    let merged = json!({"normalize": true, "compatibilityLevel": "FULL"});
    assert_eq!(registry.ask("GET /config/:.x:s?defaultToGlobal=true"), merged);
    assert_eq!(registry.code("GET /config/s"), 40408);
    registry.with("PUT /config/short", &json!({"alias": ":.x:s"}));
    assert_eq!(registry.ask("GET /subjects/short/versions/1")["subject"], ":.x:s");
    assert_eq!(registry.code("DELETE /contexts/.x"), 42211);
}

#[test]
fn an_import_chooses_ids_but_overwrites_nothing() {
    let mut registry = Registry::default();
    let import = |name, id: i32| and(and(record(name, &[]), "id", json!(id)), "version", json!(5));
    assert_eq!(registry.register("s", &import("A", 70))["error_code"], 42205);
    registry.with("PUT /mode", &json!({"mode": "IMPORT"}));
    assert_eq!(registry.register("s", &import("A", 70))["version"], 5);
    assert_eq!(registry.register("s", &import("A", 70))["id"], 70);
    assert_eq!(registry.register("t", &import("B", 70))["error_code"], 42205);
    assert_eq!(registry.register("s", &import("B", 71))["error_code"], 42205);
    registry.with("PUT /mode", &json!({"mode": "READONLY"}));
    assert_eq!(registry.register("s", &record("A", &[]))["id"], 70);
    assert_eq!(registry.code("DELETE /subjects/s"), 42205);
    registry.ask("DELETE /mode");
    assert_eq!(registry.with("PUT /mode", &json!({"mode": "IMPORT"}))["error_code"], 42205);
    assert_eq!(registry.register("t", &record("B", &[]))["id"], 71);
}

#[test]
fn metadata_and_rules_are_merged_checked_and_inherited() {
    let mut registry = Registry::default();
    let properties = |pairs| json!({"properties": pairs});
    let settings = json!({
        "defaultMetadata": properties(json!({"a": "default", "b": "default"})),
        "overrideMetadata": properties(json!({"c": "override"})),
    });
    registry.with("PUT /config", &settings);
    let rules =
        json!({"domainRules": [{"name": "r", "type": "CEL", "kind": "CONDITION", "expr": "true"}]});
    let first = and(record("A", &["a"]), "metadata", properties(json!({"b": 2, "c": "own"})));
    registry.register("s", &and(first, "ruleSet", rules));
    let second = registry.register("s", &record("A", &[]));
    assert_eq!(second["metadata"], properties(json!({"a": "default", "b": "2", "c": "override"})));
    assert_eq!(second["ruleSet"]["domainRules"][0]["mode"], "WRITEREAD");
    assert_eq!(registry.register("s", &record("A", &[]))["version"], 2);
    assert_eq!(registry.ask("GET /subjects/s/metadata?key=b&value=2")["version"], 2);
    assert_eq!(registry.ask("GET /schemas?ruleType=CEL&latestOnly=true")[0]["version"], 2);
    let misplaced =
        json!({"ruleSet": {"migrationRules": [{"name": "r", "type": "JSONATA", "mode": "READ"}]}});
    assert_eq!(registry.register("s", &misplaced)["error_code"], 42210);
}

#[test]
fn nothing_is_told_of_the_subjects_of_others() {
    let mut registry = Registry::default();
    registry.register("Secret", &record("Secret", &[]));
    registry.owns = "my";
    assert_eq!(registry.register("my-a", &record("A", &[]))["id"], 2);
    assert_eq!(registry.ask("GET /subjects"), json!(["my-a"]));
    assert_eq!(registry.ask("GET /schemas").as_array().unwrap().len(), 1);
    assert!(!registry.ask("GET /schemas/ids/1").to_string().contains("Secret"));
    for line in [
        "GET /schemas/ids/1",
        "GET /subjects/Secret/versions",
        "GET /subjects/none/versions",
        "DELETE /config",
    ] {
        assert_eq!(registry.code(line), 40301, "{line}");
    }
    assert_eq!(registry.register("my-b", &referring("B", "Secret"))["error_code"], 40301);
    assert_eq!(registry.with("PUT /config/my-c", &json!({"alias": "Secret"}))["error_code"], 40301);
}

#[test]
fn contexts_and_referrers_are_shown_only_to_their_readers() {
    let mut registry = Registry::default();
    registry.register("A", &record("A", &[]));
    registry.register("B", &referring("B", "A"));
    registry.register(":.x:s", &record("X", &[]));
    registry.register(":.y:s", &record("Y", &[]));
    registry.owns = ":.x:s";
    assert_eq!(registry.ask("GET /contexts"), json!([".", ".x"]));
    registry.owns = "A";
    assert_eq!(registry.ask("GET /subjects/A/versions/1/referencedby"), json!([]));
    let refusal = registry.ask("DELETE /subjects/A/versions/1");
    assert_eq!(refusal["error_code"], 42206);
    assert!(!refusal.to_string().contains("the id"), "{refusal}");
}
