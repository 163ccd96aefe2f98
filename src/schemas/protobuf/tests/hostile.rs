//! Schemas and payloads that are too large, too deep or damaged. A test runs on a stack of 2 MiB.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use super::super::wire::Raw;
use super::{ORDERS, assert_refused, parse, parse_with, proto3};
use crate::{ErrorKind, Format, Policy, Schema, Strictness};

/// Encodes the bytes as a length-delimited field with this number.
fn field(number: i32, bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    Raw::Bytes(bytes).put(number, &mut out);
    out
}

fn nested(open: &str, inner: &str, close: &str, depth: usize) -> String {
    format!("{}{inner}{}", open.repeat(depth), close.repeat(depth))
}

/// Does all that a registry does with a schema, and checks that each of its forms reads back.
fn exercise(schema: &Schema) {
    let again = |text: &str| {
        let result = Schema::parse(Format::Protobuf, text, &[], Strictness::Lenient);
        result.unwrap_or_else(|error| panic!("{error} in {text} from {}", schema.canonical()))
    };
    let same = again(schema.canonical());
    assert_eq!(same.canonical(), schema.canonical());
    assert_eq!(same.incompatibilities(schema, Policy::Strict), []);
    for text in
        [schema.normalized(), schema.formatted("ignore_extensions"), schema.formatted("serialized")]
    {
        again(&text).incompatibilities(schema, Policy::Strict);
    }
    let _ = (schema.check_fields(), schema.decode(&[], b"\x0a\0\x12\0\x1a\0\x22\0"));
}

#[test]
fn nesting_has_a_limit_in_texts_and_descriptors() {
    let option = format!("option (o) = {};", nested("{ a: ", "1", "}", 32));
    exercise(&parse(&nested("message M { ", &format!("enum E {{ {option} A = 0; }}"), "}", 31)));

    for open in ["message M { ", "optional group G = 1 { "] {
        assert_refused(parse_with(&nested(open, "", "}", 1000), &[]), "nested more than 31 deep");
    }
    for value in [nested("{ a: ", "1", "}", 1000), nested("{ a: [", "1", "]}", 1000)] {
        assert_refused(
            parse_with(&format!("option (o) = {value};"), &[]),
            "nested more than 32 deep",
        );
    }
    assert_refused(
        parse_with(&format!("option (o){} = 1;", ".a".repeat(1000)), &[]),
        "nested more",
    );
    assert_refused(
        parse_with(&format!("option (o) = {};", "[".repeat(1000)), &[]),
        "but found '['",
    );

    let message =
        (0..1000).fold(field(1, b"M"), |inner, _| [field(1, b"M"), field(3, &inner)].concat());
    assert_refused(
        parse_with(&STANDARD.encode(field(4, &message)), &[]),
        "nested more than 31 deep",
    );
}

#[test]
fn the_path_of_an_option_has_a_limit_before_an_empty_list() {
    let option = |depth| format!("option (confluent.file_meta){} = [];", ".a".repeat(depth));
    assert_refused(parse_with(&option(60_000), &[]), "nested more than 32 deep");
    assert!(parse(&option(32)).normalized().contains("file_meta"));
}

#[test]
fn sizes_have_limits() {
    for text in
        [format!("// {}", "x".repeat(1 << 20)), format!("option a = [{}];", "1,".repeat(70_000))]
    {
        assert_eq!(parse_with(&text, &[]).unwrap_err().kind, ErrorKind::TooLarge);
    }
    let ranges: Vec<String> = (1..100).map(|number| number.to_string()).collect();
    for (text, reason) in [
        (
            format!("extend {} M {{}}", "a . ".repeat(1000)),
            "the declaration has more than 2048 bytes",
        ),
        (format!("message {} {{}}", "M".repeat(600)), "has more than 512 bytes"),
        (format!("package {}a;", "a.".repeat(20)), "more than 20 parts"),
        (format!("message M {{ extensions {} [a = 1]; }}", ranges.join(",")), "at most 16 ranges"),
    ] {
        assert_refused(parse_with(&text, &[]), reason);
    }
    let long = "ž".repeat(50_000);
    exercise(&parse(&format!(
        "import \"{long}\"; // {long}\n{} message M {{}}",
        " ".repeat(200_000)
    )));
}

#[test]
fn a_cycle_of_imports_is_refused() {
    let circle = [("a", "import \"b\";"), ("b", "import public \"a\";"), ("c", "import \"a\";")];
    assert_refused(parse_with("import \"c\";", &circle), "a cycle, among these files: a, b");
    assert_refused(parse_with("import \"a\";", &[("a", "import \"a\";")]), "a cycle");
    let diamond = [("a", ""), ("b", "import \"a\";"), ("c", "import \"a\"; import \"b\";")];
    parse_with("import \"c\";", &diamond).unwrap();
}

#[test]
fn a_long_chain_of_types_is_compared_once_and_without_recursion() {
    let schema = |last: &str| {
        let link = |at: usize| format!("message M{at} {{ M{0} a = 1; M{0} b = 2; }}", at + 1);
        let chain: String = (0..2000).map(link).collect();
        let reference = proto3(&format!("{chain} message M2000 {{ {last} a = 1; }}"));
        parse_with(&proto3("message M { M0 a = 1; }"), &[("chain", &reference)]).unwrap()
    };
    let found = schema("string").incompatibilities(&schema("int32"), Policy::Strict);
    assert_eq!(
        (found[0].path.as_str(), found[1].path.as_str(), found.len()),
        ("#/M2000/1", "#/M/1", 100)
    );
}

#[test]
fn payloads_have_limits_of_depth_and_memory() {
    let wide: String = (10..200).map(|number| format!("int32 f{number} = {number};")).collect();
    let schema = parse(&proto3(&format!(
        "message M {{ M m = 1; google.protobuf.Any any = 2; repeated W w = 3; }} message W {{ {wide} }}"
    )));
    let deep = |depth| (0..depth).fold(Vec::new(), |inner, _| field(1, &inner));
    let mut payload = Vec::new();
    schema.encode(&[], &schema.decode(&[], &deep(98)).unwrap(), &mut payload).unwrap();
    assert_eq!(payload, deep(98));
    let any = (0..200)
        .fold(Vec::new(), |inner, _| [field(1, b"google.protobuf.Any"), field(2, &inner)].concat());
    for payload in [deep(1000), field(2, &any), vec![0x7b; 100_000]] {
        assert_refused(schema.decode(&[], &payload), "nested more than 100 deep");
    }
    assert_eq!(schema.decode(&[], &b"\x1a\0".repeat(2000)).unwrap_err().kind, ErrorKind::TooLarge);
    let value = (0..120).fold(json!({}), |inner, _| json!({"m": inner}));
    assert_refused(schema.encode(&[], &value, &mut payload), "nested more than 100 deep");
}

/// Damages bytes at random, the same in every run.
struct Damage(u64);

impl Damage {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 33) as usize % bound.max(1)
    }

    fn apply(&mut self, original: &[u8]) -> Vec<u8> {
        let mut bytes = original.to_vec();
        for _ in 0..=self.below(2) {
            let at = self.below(bytes.len());
            let from = self.below(original.len());
            let end = bytes.len().min(at + self.below(12));
            let piece = &original[from..original.len().min(from + self.below(12))];
            match self.below(4) {
                0 => drop(bytes.drain(at..end)),
                1 => drop(bytes.splice(at..at, piece.iter().copied())),
                2 => bytes[at] = original[from],
                _ => bytes[at] = self.below(256) as u8,
            }
        }
        bytes
    }
}

const ROUNDS: usize = 1500;

#[test]
fn a_damaged_schema_is_refused_or_reads_back() {
    let proto2 = r#"message M { optional bytes b = 1 [default = "\1x", (o).p.(q) = { a: [1, 2] [b.c]: <d: "e"> }];
        oneof o { group G = 2 { repeated M m = 1; } } extensions 5 to 9 [a = 1]; extend M { optional int32 o = 5; } }"#;
    let descriptor = STANDARD.decode(parse(ORDERS).formatted("serialized")).unwrap();
    let mut damage = Damage(1);
    let mut accepted = 0;
    for round in 0..ROUNDS {
        let text = match round % 3 {
            0 => STANDARD.encode(damage.apply(&descriptor)),
            1 => String::from_utf8_lossy(&damage.apply(ORDERS.as_bytes())).into_owned(),
            _ => String::from_utf8_lossy(&damage.apply(proto2.as_bytes())).into_owned(),
        };
        if let Ok(schema) = Schema::parse(Format::Protobuf, &text, &[], Strictness::Lenient) {
            exercise(&schema);
            accepted += 1;
        }
    }
    assert!((ROUNDS / 20..ROUNDS / 2).contains(&accepted), "{accepted}");
}

#[test]
fn a_damaged_payload_is_refused_or_can_be_written_again() {
    let schema = parse(&proto3(
        "package google.protobuf; message M { repeated sint64 r = 1; map<int32, M> m = 2; Any any = 3; Timestamp t = 4;
         Duration d = 5; Struct s = 6; oneof o { float f = 7; bytes b = 8; } }",
    ));
    let value = json!({"r": [1, -300], "m": {"4": {"f": 1.5}}, "t": "2020-02-29T01:02:03.004Z", "d": "-7.5s",
        "any": {"@type": "/google.protobuf.M", "b": "AAEC"}, "s": {"a": [null, "x", 2]}});
    let mut original = Vec::new();
    schema.encode(&[], &value, &mut original).unwrap();
    let mut damage = Damage(2);
    let mut accepted = 0;
    for _ in 0..4 * ROUNDS {
        let Ok(value) = schema.decode(&[], &damage.apply(&original)) else { continue };
        let mut payload = Vec::new();
        schema
            .encode(&[], &value, &mut payload)
            .unwrap_or_else(|error| panic!("{error} in {value}"));
        assert_eq!(schema.decode(&[], &payload).unwrap(), value);
        accepted += 1;
    }
    assert!(accepted > ROUNDS / 5, "{accepted}");
}
