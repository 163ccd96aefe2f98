//! The names of the tags that a topic's schemas carry.

use serde_json::json;

use super::{Rig, avro, json_schema, proto, record, tagged, text, with_path};
use crate::{MaskedTopic, Strategy, carried_tags};

#[test]
fn the_tags_of_each_format_are_found_and_no_field_that_is_named_tags() {
    let plain = avro(record("R", &[text("tags")]));
    let properties = json!({"a": tagged(json!({"type": "string"}))});
    for (body, wanted) in [
        (plain.clone(), &[][..]),
        (with_path(plain, "R.tags"), &["PII"]),
        (avro(record("R", &[tagged(text("a"))])), &["PII", "other"]),
        (json_schema(json!({"type": "object", "properties": properties})), &["PII", "other"]),
        (proto("syntax = \"proto3\"; message M { string tags = 1 PII; }"), &["PII"]),
    ] {
        let mut rig = Rig::new();
        rig.add("t-value", &body);
        let topic = MaskedTopic {
            name: "t",
            hidden: &[],
            details: None,
            key_strategy: Strategy::Topic,
            value_strategy: Strategy::Topic,
        };
        assert_eq!(Vec::from_iter(carried_tags(&rig.registry.state, topic)), wanted, "{body}");
    }
}
