//! The rules of compatibility.

use super::{parse, parse_with, proto3};
use crate::{Policy, Reader, Schema};

fn findings(old: &Schema, new: &Schema) -> String {
    let found = new.incompatibilities(old, Policy::Strict);
    found
        .iter()
        .map(|found| format!("{} {}", found.kind, found.path))
        .collect::<Vec<_>>()
        .join(", ")
}

/// Each row has the old and the new body of the message `M`, and the findings.
#[track_caller]
fn check(syntax: &str, rows: &[(&str, &str, &str)]) {
    let schema = |body: &str| {
        parse(&format!(
            "syntax = \"{syntax}\"; message M {{ {body} }} message A {{}} message B {{}} enum E {{ Z = 0; }}"
        ))
    };
    for (old, new, expected) in rows {
        assert_eq!(findings(&schema(old), &schema(new)), *expected, "{old} to {new}");
    }
}

#[test]
fn scalars_change_only_inside_their_family() {
    let families = [
        "int32 int64 uint32 uint64 bool E",
        "sint32 sint64",
        "string bytes",
        "fixed32 sfixed32",
        "fixed64 sfixed64",
        "float",
        "double",
    ];
    let types =
        || families.iter().flat_map(|family| family.split(' ').map(move |name| (family, name)));
    for (old_family, old) in types() {
        for (new_family, new) in types() {
            let expected =
                if old_family == new_family { "" } else { "FIELD_SCALAR_KIND_CHANGED #/M/1" };
            check("proto3", &[(&format!("{old} a = 1;"), &format!("{new} b = 1;"), expected)]);
        }
    }
}

#[test]
fn fields_keep_their_kind_and_messages_stay() {
    let entry = "repeated AEntry a = 1; message AEntry { option map_entry = true; int32 key = 1; A value = 2; }";
    check(
        "proto3",
        &[
            ("int32 a = 1;", "string b = 2;", ""),
            ("A a = 1;", "repeated .A a = 1;", ""),
            ("A a = 1;", "B a = 1;", "FIELD_NAMED_TYPE_CHANGED #/M/1"),
            ("A a = 1;", "bytes a = 1;", "FIELD_KIND_CHANGED #/M/1"),
            ("map<int32, A> a = 1;", "repeated A a = 1;", "FIELD_KIND_CHANGED #/M/1"),
            ("map<int32, A> a = 1;", "map<string, A> a = 1;", "FIELD_SCALAR_KIND_CHANGED #/M/1"),
            ("map<int32, A> a = 1;", "map<int64, B> a = 1;", "FIELD_NAMED_TYPE_CHANGED #/M/1"),
            ("map<int32, A> a = 1;", entry, ""),
            (entry, "map<int32, A> a = 1;", ""),
            ("message N {} enum F { Y = 0; }", "message O {}", "MESSAGE_REMOVED #/M/N"),
            (
                "message N { int32 a = 1; }",
                "message N { float a = 1; }",
                "FIELD_SCALAR_KIND_CHANGED #/M/N/1",
            ),
        ],
    );
    assert_eq!(findings(&parse("package a;"), &parse("package b;")), "PACKAGE_CHANGED #/");
}

#[test]
fn labels_matter_for_required_fields_and_for_numbers() {
    let group = |body: &str| format!("optional group G = 1 {{ optional {body} a = 2; }}");
    check(
        "proto2",
        &[
            ("", "required int32 a = 1;", "REQUIRED_FIELD_ADDED #/M/1"),
            ("required int32 a = 1;", "", "REQUIRED_FIELD_REMOVED #/M/1"),
            ("optional int32 a = 1;", "repeated int32 a = 1;", "FIELD_NUMERIC_LABEL_CHANGED #/M/1"),
            ("optional string a = 1;", "repeated bytes a = 1;", ""),
            (&group("int32"), &group("int64"), ""),
            (
                &group("int32"),
                &group("float"),
                "FIELD_SCALAR_KIND_CHANGED #/M/G/2, FIELD_NAMED_TYPE_CHANGED #/M/1",
            ),
        ],
    );
}

#[test]
fn oneofs_neither_lose_members_nor_join_fields() {
    let both = "oneof o { A a = 1; B b = 2; }";
    check(
        "proto3",
        &[
            ("A a = 1;", both, ""),
            (both, "", ""),
            (both, "A a = 1; B b = 2;", ""),
            (both, "oneof renamed { A a = 1; B b = 2; }", ""),
            (both, "oneof o { A a = 1; }", "ONEOF_FIELD_REMOVED #/M/o/2"),
            (both, "oneof p { A a = 1; A b = 2; }", "FIELD_NAMED_TYPE_CHANGED #/M/p/2"),
            ("A a = 1; optional B b = 2;", both, "MULTIPLE_FIELDS_MOVED_TO_ONEOF #/M/o"),
            ("A a = 1; oneof o { B b = 2; }", both, "FIELD_MOVED_TO_EXISTING_ONEOF #/M/o"),
            (
                "oneof p { A a = 1; } oneof q { B b = 2; }",
                both,
                "FIELD_MOVED_TO_EXISTING_ONEOF #/M/o",
            ),
        ],
    );
}

#[test]
fn a_reference_counts_as_far_as_it_is_used() {
    let schema = |used: &str, unused: &str| {
        let text = format!(
            "package r; message A {{ B b = 1; }} message B {{ A a = 1; {used} n = 2; }} message C {{ {unused} n = 1; }}"
        );
        parse_with(&proto3("import \"r\"; message M { r.A a = 1; }"), &[("r", &proto3(&text))])
            .unwrap()
    };
    assert_eq!(findings(&schema("int32", "int32"), &schema("int64", "string")), "");
    let found = findings(&schema("int32", "int32"), &schema("string", "int32"));
    assert!(
        found.starts_with("FIELD_SCALAR_KIND_CHANGED #/B/2, FIELD_NAMED_TYPE_CHANGED #/M/1"),
        "{found}"
    );
}

#[test]
fn a_message_names_the_field_and_says_how_to_go_on() {
    let [old, new] =
        ["int32", "string"].map(|name| parse(&proto3(&format!("message M {{ {name} id = 1; }}"))));
    assert_eq!(
        new.incompatibilities(&old, Policy::Strict)[0].message(Reader::New),
        "{errorType:\"FIELD_SCALAR_KIND_CHANGED\", description:\"The field 'id' at '#/M/1' is int32 in the old schema \
         and string in the new schema: keep the type, or add a field with a new number\"}"
    );
}
