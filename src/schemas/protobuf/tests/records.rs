//! Payloads to JSON and back.

use serde_json::{Value, json};

use super::{ORDERS, assert_refused, parse, proto3};
use crate::{Schema, SchemaError};

fn encode(schema: &Schema, value: &Value) -> Result<Vec<u8>, SchemaError> {
    let mut payload = Vec::new();
    schema.encode(&[], value, &mut payload).map(|()| payload)
}

/// A schema whose message has the one field `a`.
fn with_field(kind: &str) -> Schema {
    let kind = kind.replace('$', "google.protobuf.");
    parse(&proto3(&format!("message M {{ {kind} a = 1; }} enum E {{ Z = 0; ONE = 1; }}")))
}

#[test]
fn each_type_has_its_bytes_and_its_json() {
    let rows: [(&str, Value, &[u8]); 24] = [
        ("int32", json!(-2), b"\x08\xfe\xff\xff\xff\xff\xff\xff\xff\xff\x01"),
        ("int32", json!(0), b""),
        ("optional int32", json!(0), b"\x08\0"),
        ("int64", json!("300"), b"\x08\xac\x02"),
        ("uint32", json!(u32::MAX), b"\x08\xff\xff\xff\xff\x0f"),
        ("uint64", json!(u64::MAX.to_string()), b"\x08\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"),
        ("sint32", json!(i32::MIN), b"\x08\xff\xff\xff\xff\x0f"),
        ("sint64", json!("-2"), b"\x08\x03"),
        ("fixed32", json!(1), b"\x0d\x01\0\0\0"),
        ("sfixed64", json!("-1"), b"\x09\xff\xff\xff\xff\xff\xff\xff\xff"),
        ("float", json!(0.1), b"\x0d\xcd\xcc\xcc\x3d"),
        ("double", json!("-Infinity"), b"\x09\0\0\0\0\0\0\xf0\xff"),
        ("bytes", json!("/w=="), b"\x0a\x01\xff"),
        ("E", json!("ONE"), b"\x08\x01"),
        ("E", json!(7), b"\x08\x07"),
        ("repeated bool", json!([true, false]), b"\x0a\x02\x01\0"),
        ("repeated string", json!(["é", ""]), b"\x0a\x02\xc3\xa9\x0a\0"),
        ("map<bool, E>", json!({"true": "Z"}), b"\x0a\x04\x08\x01\x10\0"),
        ("$Timestamp", json!("1970-01-01T00:00:01.000000005Z"), b"\x0a\x04\x08\x01\x10\x05"),
        (
            "$Timestamp",
            json!({"seconds": "274877906944", "nanos": 0}),
            b"\x0a\x07\x08\x80\x80\x80\x80\x80\x08",
        ),
        ("$Int32Value", json!(0), b"\x0a\0"),
        ("$FieldMask", json!("aB,c"), b"\x0a\x08\x0a\x03a_b\x0a\x01c"),
        ("$Value", json!(null), b"\x0a\x02\x08\0"),
        ("$Any", json!({"@type": "x/N", "value": "AQ=="}), b"\x0a\x08\x0a\x03x/N\x12\x01\x01"),
    ];
    for (kind, value, payload) in rows {
        let schema = with_field(kind);
        let value = json!({"a": value});
        assert_eq!(encode(&schema, &value).unwrap(), payload, "{kind}");
        assert_eq!(schema.decode(&[], payload).unwrap(), value, "{kind}");
    }
}

#[test]
fn the_well_known_types_come_back_in_their_usual_form() {
    let same = |kind, value: Value| (kind, value.clone(), value);
    for (kind, given, shown) in [
        same("$Timestamp", json!("0001-01-01T00:00:00Z")),
        same("$Timestamp", json!("9999-12-31T23:59:59.999999Z")),
        ("$Timestamp", json!("2024-03-01T00:30:00.5+01:00"), json!("2024-02-29T23:30:00.500Z")),
        ("$Duration", json!("-0.25s"), json!("-0.250s")),
        same(
            "$Struct",
            json!({"list": [1.5, null, "x", {"yes": true}], "none": null, "empty": {}}),
        ),
        same("$Any", json!({"@type": "type.googleapis.com/M", "a": {}})),
        same("$Any", json!({"@type": "x/google.protobuf.Duration", "value": "3s"})),
        ("int64", json!(1e3), json!("1000")),
        ("bytes", json!("_w"), json!("/w==")),
    ] {
        let schema = with_field(kind);
        let payload = encode(&schema, &json!({"a": given})).unwrap();
        assert_eq!(schema.decode(&[], &payload).unwrap(), json!({"a": shown}));
    }
}

#[test]
fn both_names_of_a_field_are_taken_and_zeros_are_shown() {
    let schema = parse(ORDERS);
    let given = json!({"by_name": {"x": {"sku": "s"}}, "STATE": "OPEN", "card": null});
    let shown = json!({"lines": [], "byName": {"x": {"count": 0, "sku": "s"}}, "STATE": "NEW"});
    assert_eq!(schema.decode(&[], &encode(&schema, &given).unwrap()).unwrap(), shown);
    assert_eq!(schema.decode(&[0, 0], &[8, 3]).unwrap(), json!({"count": -2}));
    assert_refused(schema.decode(&[2], &[]), "no message with the indexes [2]");
}

#[test]
fn a_payload_is_read_as_leniently_as_the_wire_format_asks() {
    let schema = parse(
        "message M { repeated int32 r = 1; optional M m = 2; oneof o { int32 x = 3; int32 y = 4; }
         optional group G = 5 { required int32 g = 1; } }",
    );
    for (payload, value) in [
        (&b"\x08\x01\x0a\x02\x02\x03"[..], json!({"r": [1, 2, 3]})),
        (b"\x12\x02\x08\x01\x12\x02\x18\x02", json!({"r": [], "m": {"r": [1], "x": 2}})),
        (b"\x18\x01\x20\x02\x20\x03", json!({"r": [], "y": 3})),
        (b"\x1a\0\x78\x01\x73\x73\x74\x74", json!({"r": []})),
        (b"\x2b\x08\x09\x2c", json!({"r": [], "g": {"g": 9}})),
    ] {
        assert_eq!(schema.decode(&[], payload).unwrap(), value);
    }
    assert_eq!(
        encode(&schema, &json!({"g": {"g": 9}, "r": [1, 2]})).unwrap(),
        b"\x08\x01\x08\x02\x2b\x08\x09\x2c"
    );
    assert_refused(encode(&schema, &json!({"g": {}})), "in 'g': the required field 'g' is missing");
    assert_refused(encode(&schema, &json!({"x": 1, "y": 2})), "'x' and 'y' are in one oneof");
    assert_refused(
        schema.decode(&[], b"\x12\x05\0"),
        "not a valid 'M': the data ends inside a field",
    );
    assert_refused(schema.decode(&[], b"\0\0"), "no field can have the number 0");
    assert_refused(schema.decode(&[], b"\x2b\x34"), "the group 6 has an end tag but no start tag");
}

#[test]
fn a_wrong_value_is_refused_with_its_field() {
    for (kind, value, reason) in [
        (
            "int32",
            json!(1_u64 << 31),
            "in 'a': expected a value of the type int32, but found 2147483648",
        ),
        ("uint64", json!(1e19), "of the type uint64"),
        ("int32", json!(1.5), "of the type int32"),
        ("float", json!(1e39), "of the type float"),
        ("string", json!(1), "of the type string"),
        ("bytes", json!("*"), "bytes in base64"),
        ("E", json!("TWO"), "a constant of 'E'"),
        ("repeated E", json!("Z"), "an array"),
        ("M", json!({"b": 1}), "'M' has no field 'b'"),
        ("$Timestamp", json!("2023-02-29T00:00:00Z"), "a time like"),
        ("$Duration", json!("1m"), "a duration like"),
        ("$Any", json!({"@type": "x/N", "n": 1}), "lack 'x/N'"),
    ] {
        assert_refused(encode(&with_field(kind), &json!({"a": value})), reason);
    }
    assert_refused(with_field("string").decode(&[], b"\x0a\x01\xff"), "not UTF-8");
}
