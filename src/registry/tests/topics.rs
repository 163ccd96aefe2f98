//! The records in the topic: those of other registries, our own, and both after a compaction.

use serde_json::json;

use super::{Registry, record};
use crate::State;

fn value(subject: &str, version: i32, id: i32, text: &str) -> String {
    json!({"subject": subject, "version": version, "id": id, "schema": text, "deleted": false})
        .to_string()
}

/// A topic that several registries have written, each with its own spelling of keys.
fn foreign() -> Registry {
    let mut registry = Registry::default();
    let int = value("a", 1, 1, "\"int\"");
    let long = value("a", 2, 2, "\"long\"");
    registry.foreign(r#"{"keytype":"NOOP","magic":0}"#, "");
    registry.foreign(
        r#"{"keytype":"CONFIG","subject":null,"magic":0}"#,
        r#"{"compatibilityLevel":"FULL"}"#,
    );
    registry.foreign(
        r#"{"keytype":"CONFIG","magic":0}"#,
        r#"{"compatibilityLevel":"NONE","future":1}"#,
    );
    registry.foreign(r#"{"subject":"a","version":1,"magic":1,"keytype":"SCHEMA"}"#, &int);
    registry.foreign(r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":0}"#, &int);
    registry.foreign(
        r#"{"keytype":"SCHEMA","subject":"a","version":2,"magic":1,"seq":5,"node":0}"#,
        &long,
    );
    let loser = value("a", 2, 2, "\"string\"");
    registry.foreign(
        r#"{"keytype":"SCHEMA","subject":"a","version":2,"magic":1,"seq":5,"node":1}"#,
        &loser,
    );
    registry.foreign(r#"{"keytype":"ASSOC","resourceName":"t","subject":"a","magic":0}"#, "{}");
    registry
}

#[test]
fn all_spellings_of_a_key_mean_the_same_and_are_deleted_together() {
    let mut registry = foreign();
    assert_eq!(registry.ask("GET /config")["compatibilityLevel"], "NONE");
    assert_eq!(registry.ask("GET /schemas/ids/2")["schema"], "\"long\"");
    assert_eq!(registry.with("PUT /config", &json!({"normalize": true}))["future"], 1);
    registry.ask("DELETE /subjects/a/versions/1");
    registry.compact_and_restart();
    assert_eq!(registry.ask("GET /subjects/a/versions"), json!([2]));
    for line in ["DELETE /config", "DELETE /subjects/a", "DELETE /subjects/a?permanent=true"] {
        assert!(registry.code(line).is_null(), "{line}");
    }
    registry.compact_and_restart();
    assert_eq!(registry.ask("GET /subjects?deleted=true"), json!([]));
    assert_eq!(registry.ask("GET /config"), json!({"compatibilityLevel": "BACKWARD"}));
    assert!(registry.topic.iter().any(|record| record.key.starts_with(br#"{"keytype":"ASSOC""#)));
    let new = registry.register("a", &record("A", &[]));
    assert_eq!((&new["id"], &new["version"]), (&json!(3), &json!(1)), "no id is given twice");
}

#[test]
fn deletions_of_another_registry_are_made_to_last() {
    let mut registry = foreign();
    assert!(!registry.state.needs_repairs());
    registry.foreign(r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}"#, "");
    registry.foreign(
        r#"{"keytype":"DELETE_SUBJECT","subject":"a","magic":0}"#,
        r#"{"subject":"a","version":2}"#,
    );
    registry
        .foreign(r#"{"keytype":"CLEAR_SUBJECT","subject":"a","magic":0}"#, r#"{"subject":"a"}"#);
    assert_eq!(registry.ask("GET /subjects?deleted=true"), json!([]));
    registry.state.repairs().into_iter().for_each(|record| registry.append(record));
    assert!(!registry.state.needs_repairs());
    registry.compact_and_restart();
    assert_eq!(registry.ask("GET /subjects?deleted=true"), json!([]));
    assert_eq!(registry.register("a", &record("A", &[]))["id"], 3);
}

#[test]
fn an_id_stays_taken_when_another_registry_has_deleted_a_higher_one() {
    let mut registry = Registry::default();
    registry.register("a", &record("A", &[]));
    registry.register("b", &record("B", &[]));
    registry.foreign(r#"{"keytype":"SCHEMA","subject":"b","version":1,"magic":1}"#, "");
    registry.ask("DELETE /subjects/a");
    registry.ask("DELETE /subjects/a?permanent=true");
    registry.compact_and_restart();
    assert_eq!(registry.register("c", &record("C", &[]))["id"], 3);
}

#[test]
fn the_records_are_those_of_confluents_registry() {
    let mut registry = Registry::default();
    registry.register(":.x:a", &json!({"schema": "{\"type\": \"int\"}"}));
    registry.register("p", &json!({"schemaType": "JSON", "schema": "{}"}));
    registry.with("PUT /config/p", &json!({"compatibility": "FULL"}));
    registry.with("PUT /mode", &json!({"mode": "READWRITE"}));
    registry.ask("DELETE /subjects/p");
    registry.ask("DELETE /subjects/p?permanent=true");
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let lines = registry
        .topic
        .iter()
        .map(|one| text(&one.key) + " " + &text(one.value.as_deref().unwrap_or(b"-")));
    let expected = [
        r#"{"keytype":"CONTEXT","tenant":"default","context":".x","magic":0} {"tenant":"default","context":".x"}"#,
        r#"{"keytype":"SCHEMA","subject":":.x:a","version":1,"magic":1} {"subject":":.x:a","version":1,"id":1,"schema":"\"int\"","deleted":false}"#,
        r#"{"keytype":"SCHEMA","subject":"p","version":1,"magic":1} {"subject":"p","version":1,"id":1,"schemaType":"JSON","schema":"{}","deleted":false}"#,
        r#"{"keytype":"CONFIG","subject":"p","magic":0} {"subject":"p","compatibilityLevel":"FULL"}"#,
        r#"{"keytype":"MODE","magic":0} {"mode":"READWRITE"}"#,
        r#"{"keytype":"DELETE_SUBJECT","subject":"p","magic":0} {"subject":"p","version":1}"#,
        r#"{"keytype":"NOOP","highestIdOf":".","magic":0} {"id":1}"#,
        r#"{"keytype":"SCHEMA","subject":"p","version":1,"magic":1} -"#,
        r#"{"keytype":"CONFIG","subject":"p","magic":0} -"#,
    ];
    assert_eq!(lines.collect::<Vec<_>>(), expected);
}

#[test]
fn a_record_that_cannot_be_read_is_skipped_but_keeps_its_id() {
    let mut state = State::default();
    let key = br#"{"keytype":"SCHEMA","subject":"a","version":1}"#;
    assert!(state.apply(b"\xff", Some(b"{}"), 0).is_err());
    assert!(state.apply(key, Some(br#"{"id":9,"references":7}"#), 0).is_err());
    assert_eq!(
        (state.subject_count(), state.highest_id("."), state.needs_repairs()),
        (0, 9, false)
    );
}

/// `SCHEMA_VECTORS` is a checkout of Confluent's registry.
#[test]
#[ignore = "needs a checkout of another project"]
fn confluents_guids() {
    use crate::content::Content;
    use vltava_schemas::framing::show_guid;
    let root = std::env::var("SCHEMA_VECTORS").expect("the place of the checkout");
    let file = std::fs::read(format!("{root}/core/src/test/resources/schema-md5-golden-data.json"))
        .unwrap();
    let data: serde_json::Value = serde_json::from_slice(&file).unwrap();
    for kind in ["AVRO", "PROTOBUF", "JSON"] {
        let hashes = data["expectedHashes"][kind].as_object().unwrap();
        assert_eq!(hashes.len(), 8);
        // The three digits of a test vector's name say whether the schema has references, metadata and rules.
        for (name, hash) in hashes {
            let mut body = json!({"schema": data["schemas"][kind.to_lowercase()]});
            let parts =
                [("references", "references"), ("metadata", "metadata"), ("ruleSet", "rules")];
            for (_, (field, source)) in name.chars().zip(parts).filter(|(digit, _)| *digit == '1') {
                body[field] = data[source].clone();
            }
            let guid = Content::read(body.as_object().unwrap()).unwrap().guid();
            assert_eq!(show_guid(&guid), *hash, "{kind} {name}");
        }
    }
}
