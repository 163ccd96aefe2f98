//! Stored texts are valid for `protoc`, keep the encoding of their descriptors, and are found in their former spelling.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use super::{assert_refused, parse, parse_with, proto3};
use crate::{Format, Policy, Schema, Strictness};

#[test]
fn a_valid_text_stays_valid_and_its_former_spelling_is_known() {
    let schema = parse(&proto3("enum State { OK = 0; BROKEN = -1; LATE = 1; }"));
    assert!(schema.normalized().contains("  OK = 0;\n  BROKEN = -1;\n  LATE = 1;\n"));
    assert!(schema.former_text(true).unwrap().contains("  BROKEN = -1;\n  OK = 0;\n"));
    assert_eq!(schema.former_text(false), None);

    let schema = parse(
        r#"message M { optional bytes b = 1 [default = "abc"]; optional string s = 2 [default = "\0001"]; }"#,
    );
    for part in [r#"[default = "abc"]"#, r#"[default = "\0001"]"#] {
        assert!(schema.canonical().contains(part), "{}", schema.canonical());
    }
    let former = schema.former_text(false).unwrap();
    assert!(former.contains("[default = abc]") && former.contains('\0'), "{former}");
    assert_eq!(parse(&former).canonical(), schema.canonical());
}

#[test]
fn escapes_large_numbers_and_weak_imports_keep_their_meaning() {
    let schema = parse(
        r#"import weak "google/protobuf/any.proto"; message M { optional string s = 1 [default = "\303\251"];
        optional bytes b = 2 [default = "é", (x) = "\377"]; optional double d = 3 [default = 1e20]; }"#,
    );
    let normal = schema.normalized();
    let former = schema.former_text(true).unwrap();
    for (now, before) in [
        ("import \"google/protobuf/any.proto\";\n\nmessage", "\nmessage"),
        (r#"s = 1 [default = "é"]"#, r#"s = 1 [default = "Ã©"]"#),
        (r#"default = "\303\251""#, r#"default = "\351""#),
        (r#"(x) = "\377""#, r#"(x) = "ÿ""#),
        ("100000000000000000000.0]", "100000000000000000000]"),
    ] {
        assert!(normal.contains(now) && !former.contains(now), "{now} in {normal}");
        assert!(former.contains(before), "{before} in {former}");
    }
    assert_eq!(parse(&normal).normalized(), normal);
    assert_eq!(
        parse(&schema.formatted("serialized")).normalized_descriptor(),
        schema.normalized_descriptor()
    );
}

#[test]
fn options_that_protoc_refuses_are_refused() {
    for (text, reason) in [
        ("option java_package = 5;", "'java_package' must be a string"),
        ("option java_multiple_files = \"true\";", "true or false"),
        ("option optimize_for = FAST;", "a constant of its enum"),
        ("option java_pakage = \"a\";", "'java_pakage' is unknown"),
        ("option go_package = \"a\"; option go_package = \"b\";", "must have one value"),
        ("message M { option packed = true; }", "'packed' is unknown"),
        ("enum E { A = 0 [deprecated = 1]; }", "true or false"),
        ("message M { repeated string s = 1 [packed = true]; }", "cannot be packed"),
        ("message M { repeated int32 a = 1 [default = 1]; }", "cannot have a default"),
        ("message M { optional uint32 a = 1 [default = -1]; }", "in the range of its type"),
        (
            "message M { optional group G = 1 { optional bool b = 2 [default = no]; } }",
            "true or false",
        ),
        (
            "extend google.protobuf.FileOptions { optional int32 n = 5000; } option (n) = \"a\";",
            "a whole number",
        ),
        ("syntax = \"proto3\"; message M { int32 a = 1 [default = 1]; }", "cannot have a default"),
    ] {
        assert_refused(parse_with(text, &[]), reason);
        Schema::parse(Format::Protobuf, text, &[], Strictness::Lenient)
            .expect("a stored one is read");
    }
    parse(
        "option (mine) = 1; option php_generic_services = true; message M { optional double d = 1 [default = -inf]; }",
    );
}

#[test]
fn stored_oneofs_of_other_registries_are_read() {
    let text = proto3(
        "message P { oneof _unit { optional string unit = 2; } oneof none {} int32 a = 3; }",
    );
    assert_refused(parse_with(&text, &[]), "oneof");
    let stored = Schema::parse(Format::Protobuf, &text, &[], Strictness::Lenient).unwrap();
    let plain = parse(&proto3("message P { oneof _unit { string unit = 2; } int32 a = 3; }"));
    assert_eq!(stored.formatted("serialized"), plain.formatted("serialized"));
    let next = parse(&proto3("message P { optional string unit = 2; int32 a = 3; }"));
    assert_eq!(next.incompatibilities(&stored, Policy::Strict), []);
}

fn part(number: u8, data: &[&[u8]]) -> Vec<u8> {
    let data = data.concat();
    [&[number << 3 | 2, u8::try_from(data.len()).unwrap()][..], &data].concat()
}

/// The descriptor of `message M { optional group Item = 2 { optional int32 k = 3; } }`, with `more` added to `M`.
fn with_group(more: &[u8]) -> String {
    let body = part(
        3,
        &[&part(1, &[b"Item"]), &part(2, &[&part(1, &[b"k"]), b"\x18\x03\x20\x01\x28\x05"])],
    );
    let field =
        part(2, &[&part(1, &[b"item"]), b"\x18\x02\x20\x01\x28\x0a", &part(6, &[b".M.Item"])]);
    STANDARD.encode(part(4, &[&part(1, &[b"M"]), &field, &body, more]))
}

#[test]
fn the_group_of_a_descriptor_stays_a_group_and_keeps_the_indexes() {
    let alone = with_group(&[]);
    let followed = with_group(&part(3, &[&part(1, &[b"Next"])]));
    for descriptor in [&alone, &followed] {
        let sent = parse(descriptor);
        assert!(sent.former_text(false).unwrap().contains("  optional .M.Item item = 2;\n"));
        let stored = parse(sent.canonical());
        for schema in [parse(&stored.formatted("serialized")), stored] {
            let mut payload = Vec::new();
            schema.encode(&[], &json!({"item": {"k": 5}}), &mut payload).unwrap();
            assert_eq!(payload, b"\x13\x18\x05\x14", "{}", schema.canonical());
        }
    }
    let text = parse("message M { optional group Item = 2 { optional int32 k = 3; } }");
    assert_eq!(parse(&alone).canonical(), text.canonical());
    assert_eq!(parse(parse(&followed).canonical()).record_name(&[0, 1]).unwrap(), "M.Next");
}
