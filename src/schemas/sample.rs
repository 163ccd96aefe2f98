//! The limits of a sample: a record with every field of a schema, which a person can edit. Each format has its part.

use std::cell::Cell;

/// The levels and the values after which lists stay empty, and optional fields are left out.
const DEPTH_MAX: usize = 6;
const VALUES_MAX: usize = 500;
/// The same for fields that cannot be left out. A schema that goes on beyond these has no sample.
const REQUIRED_FACTOR: usize = 10;

/// Counts the values that a sample has so far.
#[derive(Default)]
pub(crate) struct Budget(Cell<usize>);

impl Budget {
    /// Counts a value at the level `depth`. Returns whether it may have optional parts, or `None`
    /// if the sample must be given up.
    pub(crate) fn spend(&self, depth: usize) -> Option<bool> {
        let values = self.0.replace(self.0.get() + 1);
        let is_within = |factor| depth < DEPTH_MAX * factor && values < VALUES_MAX * factor;
        is_within(REQUIRED_FACTOR).then(|| is_within(1))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::{Format, Schema, Strictness};

    #[test]
    fn a_sample_has_all_fields_and_fits_its_schema() {
        let avro = r#"{"type": "record", "name": "A", "fields": [
            {"name": "id", "type": {"type": "string", "logicalType": "uuid"}},
            {"name": "day", "type": {"type": "int", "logicalType": "date"}},
            {"name": "tags", "type": {"type": "array", "items": {"type": "map", "values": "double"}}},
            {"name": "next", "type": ["null", "A"]}]}"#;
        let protobuf = r#"syntax = "proto3"; import "google/protobuf/timestamp.proto"; enum E { NONE = 0; }
            message A { string id = 1; google.protobuf.Timestamp day = 2; map<int32, E> tags = 3; A next = 4;
            oneof one { bool b = 5; bytes c = 6; } }"#;
        let tags = json!({"type": "array", "items": {"enum": ["x"]}});
        let day = json!({"type": "integer", "minimum": 18});
        let all = json!({"id": {"type": ["string", "null"]}, "day": day, "tags": tags, "next": {"$ref": "#"}});
        let json = json!({"type": "object", "properties": all}).to_string();
        for (format, text) in
            [(Format::Avro, avro), (Format::Protobuf, protobuf), (Format::Json, &json)]
        {
            let schema = Schema::parse(format, text, &[], Strictness::Strict).unwrap();
            let sample = schema.sample(&[0]).unwrap();
            assert!(
                ["id", "day", "tags", "next"].iter().all(|it| !sample[it].is_null()),
                "{sample}"
            );
            schema.encode_text(&[0], sample.to_string().as_bytes(), &mut Vec::new()).unwrap();
        }
    }

    #[test]
    fn a_schema_without_an_end_has_no_sample() {
        let text = r#"{"type": "record", "name": "A", "fields": [{"name": "a", "type": "A"}]}"#;
        assert_eq!(
            Schema::parse(Format::Avro, text, &[], Strictness::Strict).unwrap().sample(&[]),
            None
        );
    }
}
