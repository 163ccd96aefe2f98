//! The check of schema ids in records.

use serde_json::json;

use super::{Registry, record};
use crate::{Strategy, Validator};
use vltava_schemas::framing::read_guid;

#[test]
fn an_id_must_be_registered_under_the_subject_of_the_topic() {
    let mut registry = Registry::default();
    let guid = registry.register("t-value", &record("A", &[]))["guid"].take();
    registry.register("other", &record("B", &[]));
    registry.with("PUT /config/t-key", &json!({"alias": "other"}));
    let mut values = Validator::new(&registry.state, "t", false, Strategy::Topic);
    assert_eq!(values.check(None, &[0, 0, 0, 0, 1, 9]), Ok(()));
    let header = [&[1][..], &read_guid(guid.as_str().unwrap()).unwrap()].concat();
    assert_eq!(values.check(Some(&header), b""), Ok(()));
    for data in [&b""[..], b"{\"a\": 1}", &[0, 0, 0, 0]] {
        assert!(values.check(None, data).is_err() && !values.has_missed, "{data:?}");
    }
    let why = values.check(Some(&[0, 0, 0, 0, 2]), &[0, 0, 0, 0, 1]).unwrap_err();
    assert!(
        why.contains("id 2 is not registered under the subject 't-value'") && values.has_missed,
        "{why}"
    );
    assert_eq!(
        Validator::new(&registry.state, "t", true, Strategy::Topic).check(None, &[0, 0, 0, 0, 2]),
        Ok(())
    );
}

#[test]
fn the_name_of_a_record_follows_from_its_schema_and_its_indexes() {
    let mut registry = Registry::default();
    let text = "syntax = \"proto3\"; package p; message A {} message B {}";
    registry.register("t-p.A", &json!({"schemaType": "PROTOBUF", "schema": text}));
    let first = [0, 0, 0, 0, 1, 0];
    let second = [0, 0, 0, 0, 1, 2, 2];
    let validator = |strategy| Validator::new(&registry.state, "t", false, strategy);
    let mut early = validator(Strategy::TopicRecord);
    assert!(early.check(None, &first).is_err() && !early.unparsed.is_empty());
    early.unparsed.parse(&registry.state);
    let mut later = validator(Strategy::TopicRecord);
    assert_eq!(later.check(None, &first), Ok(()));
    assert!(later.check(None, &second).unwrap_err().ends_with("'t-<record name>'"));
    assert!(
        validator(Strategy::Record).check(None, &first).unwrap_err().ends_with("'<record name>'")
    );
}
