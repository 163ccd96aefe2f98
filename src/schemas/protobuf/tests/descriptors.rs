//! Schemas as base64 of a `FileDescriptorProto`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use super::{ORDERS, assert_refused, parse, parse_with, proto3};

/// From `protoc`, which gives every field a `json_name`, for the text in the test below.
const COMPILED: &str = "CgppdGVtLnByb3RvEgF0GhRjb25mbHVlbnQvbWV0YS5wcm90byLrAQoESXRlbRI1Cgp0YWdfY291bnRzGAEgAygLMhYu\
    dC5JdGVtLlRhZ0NvdW50c0VudHJ5Ugl0YWdDb3VudHMSMAoKZmlyc3RfcGFydBgCIAEoCzIMLnQuSXRlbS5QYXJ0SABS\
    CWZpcnN0UGFydIgBARIlCgVwcmljZRgDIAEoDEIPgkQMEgoKBXNjYWxlEgEyUgVwcmljZRo8Cg5UYWdDb3VudHNFbnRy\
    eRIQCgNrZXkYASABKAlSA2tleRIUCgV2YWx1ZRgCIAEoBVIFdmFsdWU6AjgBGgYKBFBhcnRCDQoLX2ZpcnN0X3BhcnRi\
    BnByb3RvMw==";
/// From `protoc`, for `edition = "2023"; message E { E next = 1 [features.message_encoding = DELIMITED]; int32 n = 2;
/// }`.
const WITH_EDITION: &str = "CgdlLnByb3RvIjAKAUUSHQoEbmV4dBgBIAEoCzICLkVCBaoBAigCUgRuZXh0EgwKAW4YAiABKAVSAW5iCGVkaXRpb25z\
    cOgH";

#[test]
fn a_compiled_descriptor_and_its_text_are_the_same_when_normalised() {
    let text = proto3(
        r#"package t; import "confluent/meta.proto";
        message Item { map<string, int32> tag_counts = 1; message Part {} optional Part first_part = 2;
        bytes price = 3 [(confluent.field_meta) = { params: [{ key: "scale", value: "2" }] }]; }"#,
    );
    let compiled = parse(COMPILED);
    assert_eq!(compiled.normalized(), parse(&text).normalized());
    for part in [
        "repeated .t.Item.TagCountsEntry tag_counts = 1 [json_name = \"tagCounts\"];",
        "message TagCountsEntry {\n    option map_entry = true;",
        "value: \"2\",\n          key: \"scale\"",
    ] {
        assert!(compiled.canonical().contains(part), "{part} is not in {}", compiled.canonical());
    }
    // The client counts the entry of the map among the nested messages.
    assert_eq!(compiled.record_name(&[0, 1]).unwrap(), "t.Item.Part");
    assert_eq!(
        compiled.decode(&[], b"\n\x05\n\x01a\x10\x07").unwrap()["tagCounts"],
        json!({"a": 7})
    );
}

#[test]
fn a_serialized_schema_reads_back() {
    let proto2 = r#"message M { optional bytes b = 1 [default = "\0\"é"]; optional double d = 2 [default = -1e30];
        required string s = 3 [default = "it's"]; repeated int32 r = 4 [packed = true]; extensions 9 to max;
        extend M { optional M other = 9; } } enum E { reserved 5 to max; A = 1; }"#;
    for text in [ORDERS, proto2] {
        let schema = parse(text);
        let serialized = schema.formatted("serialized");
        let again = parse(&serialized);
        assert_eq!(again.normalized(), schema.normalized());
        assert_eq!(
            again.message_indexes("shop.v1.Order.Line"),
            schema.message_indexes("shop.v1.Order.Line")
        );
        assert_eq!(parse(&format!("{serialized}\n")).canonical(), again.canonical());
    }
}

#[test]
fn a_descriptor_names_only_the_imports_that_exist_and_may_be_a_reference() {
    let text = proto3(
        "import \"rules.proto\"; import public \"item.proto\"; message M { t.Item item = 1; }",
    );
    let references = [("item.proto", COMPILED)];
    let serialized = parse_with(&text, &references).unwrap().formatted("serialized");
    assert_eq!(
        parse_with(&serialized, &references).unwrap().canonical(),
        "syntax = \"proto3\";\n\nimport public \"item.proto\";\n\nmessage M {\n  .t.Item item = 1;\n}\n"
    );
}

#[test]
fn a_descriptor_with_an_edition_is_read_as_proto2_with_its_features() {
    let schema = parse(WITH_EDITION);
    assert!(schema.canonical().contains("message_encoding: DELIMITED"), "{}", schema.canonical());
    let value = json!({"next": {"n": 0}});
    let mut payload = Vec::new();
    schema.encode(&[], &value, &mut payload).unwrap();
    assert_eq!(payload, [11, 16, 0, 12]);
    assert_eq!(schema.decode(&[], &payload).unwrap(), value);
}

#[test]
fn a_wrong_descriptor_is_refused() {
    for (bytes, reason) in [
        (
            &b"\x22\x09\x0a\x01M"[..],
            "nor a valid FileDescriptorProto: the data ends inside a field",
        ),
        (b"\x22\x06\x0a\x04M {}", "'M {}' is not a name"),
        (
            b"\x22\x0e\x0a\x01M\x12\x09\x0a\x01a\x18\x01\x28\x05\x48\x03",
            "the oneof of the field 'a'",
        ),
        (b"\x0a\x01a", "the schema is empty"),
    ] {
        assert_refused(parse_with(&STANDARD.encode(bytes), &[]), reason);
    }
}
