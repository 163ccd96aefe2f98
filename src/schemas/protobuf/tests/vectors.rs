//! Confluent's public test data. `SCHEMA_VECTORS` names a checkout of confluentinc/schema-registry.

use serde_json::Value;

use crate::{Format, Policy, Reference, Schema, Strictness};

/// The changes that Confluent's pairs list although they are compatible.
const HARMLESS: &str = "MESSAGE_ADDED MESSAGE_MOVED ENUM_ADDED ENUM_REMOVED ENUM_CONST_ADDED ENUM_CONST_CHANGED \
    ENUM_CONST_REMOVED FIELD_ADDED FIELD_REMOVED FIELD_NAME_CHANGED FIELD_STRING_OR_BYTES_LABEL_CHANGED ONEOF_ADDED \
    ONEOF_REMOVED ONEOF_FIELD_ADDED ONEOF_FIELD_MOVED_TO_TOP_LEVEL";

fn read(path: &str) -> String {
    let root = std::env::var("SCHEMA_VECTORS").expect("SCHEMA_VECTORS names a folder");
    std::fs::read_to_string(format!("{root}/protobuf-provider/src/test/resources/{path}")).unwrap()
}

fn stored(text: &str, references: &[Reference<'_>]) -> Schema {
    let result = Schema::parse(Format::Protobuf, text, references, Strictness::Lenient);
    result.unwrap_or_else(|error| panic!("{error} in {text}"))
}

fn side(pair: &Value, name: &str) -> Schema {
    let files = pair[format!("{name}_dependencies")].as_array().into_iter().flatten();
    let references: Vec<Reference<'_>> = files
        .map(|file| Reference {
            name: file["name"].as_str().unwrap(),
            text: file["dependency"].as_str().unwrap(),
        })
        .collect();
    stored(pair[format!("{name}_schema")].as_str().unwrap(), &references)
}

#[test]
#[ignore = "needs Confluent's files"]
fn confluents_pairs_have_the_same_verdicts_and_reasons() {
    let pairs: Vec<Value> = serde_json::from_str(&read("diff-schema-examples.json")).unwrap();
    assert!(pairs.len() >= 54);
    for pair in pairs {
        let found =
            side(&pair, "update").incompatibilities(&side(&pair, "original"), Policy::Strict);
        let mut found: Vec<String> =
            found.iter().map(|found| format!("{} {}", found.kind, found.path)).collect();
        let changes = pair["changes"].as_array().unwrap().iter().filter_map(Value::as_str);
        let mut expected: Vec<&str> = changes
            .filter(|change| {
                !HARMLESS.split(' ').any(|kind| change.split(' ').next() == Some(kind))
            })
            .collect();
        found.sort();
        expected.sort_unstable();
        assert_eq!(found, expected, "{}", pair["description"]);
        assert_eq!(found.is_empty(), pair["compatible"], "{}", pair["description"]);
    }
}

#[test]
#[ignore = "needs Confluent's files"]
fn confluents_copies_of_googles_descriptor_file_read_back() {
    // Skips protobuf release 24, which alone stores editions as strings, in a field that was later dropped.
    for release in (19..=32).filter(|release| *release != 24) {
        let schema =
            stored(&read(&format!("com/google/protobuf/descriptor-v{release}.proto")), &[]);
        let again = stored(&schema.formatted("serialized"), &[]);
        assert_eq!(again.normalized(), schema.normalized(), "release {release}");
    }
}
