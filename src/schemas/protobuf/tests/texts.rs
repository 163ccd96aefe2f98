//! Reading and printing texts.

use super::{ORDERS, assert_refused, parse, parse_with, proto3};
use crate::protobuf::{Reading, check, from_text};
use crate::{Format, Schema, Strictness};

const CANONICAL: &str = r#"syntax = "proto3";
package shop.v1;

import "google/protobuf/timestamp.proto";
import "confluent/meta.proto";

option java_package = "com.shop";
option optimize_for = SPEED;

message Order {
  reserved 20, 30 to max;
  reserved "_old";

  repeated Line lines = 4;
  map<string, Line> by_name = 3;
  optional State state = 2 [json_name = "STATE"];
  google.protobuf.Timestamp placed_at = 1;

  oneof payment {
    string card = 9 [
      (confluent.field_meta).tags = "PII",
      (confluent.field_meta).tags = "CARD"
    ];
  }

  message Line {
    sint32 count = 1;
~~
    oneof item {
      string sku = 3;
      int64 serial = 2;
    }
  }
}
message Receipt {}
enum State {
  reserved 7 to 9;
  option allow_alias = true;
  NEW = 0;
  SENT = 2;
  OPEN = 0;
  LOST = -1 [deprecated = true];
}

service Shop {
  rpc Place (stream Order) returns (Receipt) {
    option deprecated = true;
  };
  rpc Find (Receipt) returns (Order);
}
"#;

#[test]
fn the_canonical_text_has_a_fixed_order_and_reads_back() {
    // An empty line in a nested message has the blanks of its indentation.
    let expected = CANONICAL.replace('~', " ");
    assert_eq!(parse(ORDERS).canonical(), expected);
    assert_eq!(parse(&expected).canonical(), expected);
    assert_eq!(parse(&format!("\u{feff}{}", ORDERS.replace('\n', "\r\n"))).canonical(), expected);
}

#[test]
fn the_normalised_text_is_sorted_and_has_full_names() {
    let text = parse(ORDERS).normalized();
    for part in [
        "import \"confluent/meta.proto\";\nimport \"google/",
        "  reserved 20;\n  reserved 30 to max;\n  reserved \"_old\";\n",
        "  .google.protobuf.Timestamp placed_at = 1;\n  optional .shop.v1.State state = 2 [json_name",
        "  map<string, .shop.v1.Order.Line> by_name = 3;\n  repeated .shop.v1.Order.Line lines = 4;",
        "[(confluent.field_meta) = {\n      tags: [\n        \"PII\",\n        \"CARD\"\n      ]\n    }];",
        "int64 serial = 2;\n      string sku = 3;",
        "  NEW = 0;\n  OPEN = 0;\n  LOST = -1 [deprecated = true];\n  SENT = 2;",
        "rpc Find (.shop.v1.Receipt) returns (.shop.v1.Order);",
    ] {
        assert!(text.contains(part), "{part} is not in {text}");
    }
    assert_eq!(parse(&text).normalized(), text);
    assert_eq!(parse(&text).canonical(), text);
}

#[test]
fn options_keep_their_spelling_until_they_are_normalised() {
    let schema = parse(
        r#"message M { optional double d = 1 [default = 0x10, (x) = { b: 1.50 a { c: [] } b: -inf; s: "ž\"" 'x\n' }];
           optional bytes b = 2 [default = "a\377"]; optional float f = 3 [default = 1e-4];
           optional bytes w = 4 [default = "word"]; }"#,
    );
    let options = "[\n    (x) = {\n      b: [\n        1.50,\n        -inf\n      ],\n      a: {\n        c: [\n        ]\n      },\n      s: \"ž\\\"x\\n\"\n    },\n    default = 0x10\n  ];";
    assert!(schema.canonical().contains(options), "{}", schema.canonical());
    let normal = schema.normalized();
    for part in [
        "default = 16,",
        "a: {\n      },\n      b: [\n        1.5,",
        r#""a\377""#,
        "= 0.0001]",
        "= \"word\"]",
    ] {
        assert!(normal.contains(part), "{part} is not in {normal}");
    }
}

#[test]
fn groups_and_extensions_are_printed_and_extensions_can_be_left_out() {
    let schema = parse(
        "syntax = \"proto2\"; message M { option (mine) = 1; extensions 5, 8 to 8; extensions 99 [verification = UNVERIFIED];
         repeated group Hit = 1 { required string url = 2; } optional int32 a = 2 [(confluent.field_meta).doc = \"d\"]; }
         extend M { optional int32 b = 5; }",
    );
    let fields = "  optional int32 a = 2 [(confluent.field_meta).doc = \"d\"];\n\n  repeated group Hit = 1 {\n    required string url = 2;\n  }\n";
    let ranges = "  extensions 5, 8 to 8;\n  extensions 99 [verification = UNVERIFIED];\n";
    let start = "syntax = \"proto2\";\n\nmessage M {\n";
    assert_eq!(
        schema.canonical(),
        format!(
            "{start}  option (mine) = 1;\n\n{fields}\n{ranges}}}\n\nextend M {{\n  optional int32 b = 5;\n}}\n"
        )
    );
    assert_eq!(schema.formatted("IGNORE_EXTENSIONS"), format!("{start}{fields}}}\n"));
    assert_eq!(schema.formatted("unheard-of"), schema.canonical());
}

#[test]
fn a_wrong_text_is_refused_with_its_place_and_reason() {
    for (text, reason) in [
        ("message M {\n  int32 a = 1\n}", "line 3, column 1: expected ';'"),
        ("message M { int32 a = 1 [x = ]; }", "expected a name or a value, but found ']'"),
        ("message M { int32 [x = 1] a = 1; }", "but found '['"),
        ("message M { required int32 a = 1; }", "required fields are not allowed"),
        ("message M { int32 a = 0; }", "between 1 and"),
        ("message M { Other a = 1; }", "the type 'Other' of the field 'a' of 'M' is unknown"),
        ("message M { int32 a = 1; int32 b = 1; }", "two fields of 'M' have the number 1"),
        ("message M { int32 a = 1; int32 a = 2; }", "have the name 'a'"),
        ("message M {} enum M { A = 0; }", "'M' is declared twice in the file"),
        ("enum E { A = 0; } service S { rpc F(E) returns (E); }", "must be a message"),
        ("option a = \"open;", "the string is not closed"),
        ("/* open", "the comment is not closed"),
        ("message Ž {}", "but found 'Ž'"),
    ] {
        assert_refused(parse_with(&proto3(text), &[]), reason);
    }
    assert_refused(parse_with("syntax = \"proto4\";", &[]), "\"proto2\" or \"proto3\"");
    assert_refused(parse_with("edition = \"2023\";", &[]), "a text with an edition");
    assert_refused(parse_with("// Nothing.", &[]), "the schema is empty");
    assert_refused(parse_with("message M {}", &[("a.proto", "{}")]), "in the reference 'a.proto'");
}

#[test]
fn a_stored_schema_needs_only_the_grammar() {
    let text = proto3("message M { Other a = 1; int32 b = 1; }");
    let schema = Schema::parse(Format::Protobuf, &text, &[], Strictness::Lenient).unwrap();
    assert!(schema.normalized().contains("  Other a = 1;"));
    assert_refused(schema.decode(&[], &[10, 0]), "has an unknown type");
}

#[test]
fn validate_fields_checks_numbers() {
    parse(ORDERS).check_fields().unwrap();
    for (text, reason) in [
        ("message M { reserved 2 to 4; int32 a = 3; }", "'a' in 'M' has a name or a number"),
        ("message M { message N { reserved \"a\"; int32 a = 3; } }", "'a' in 'N'"),
        ("message M { int32 a = 19000; }", "from 19000 to 19999"),
        ("enum E { A = 1; }", "must be 0"),
        ("enum E { A = 0; B = 0; }", "set allow_alias"),
    ] {
        assert_refused(parse(&proto3(text)).check_fields(), reason);
    }
}

#[test]
fn validate_fields_demands_the_import_of_each_used_type() {
    let money = proto3("message Money {}");
    let passing_on = proto3("import public \"money.proto\";");
    let keeping = proto3("import \"money.proto\";");
    let references =
        [("money.proto", &*money), ("passing.proto", &*passing_on), ("keeping.proto", &*keeping)];
    let check = |text: &str| parse_with(&proto3(text), &references).unwrap().check_fields();

    for user in [
        "message M { Money price = 1; }",
        "message M { message N { map<string, Money> prices = 1; } }",
        "message M {} service S { rpc Get (M) returns (Money); }",
    ] {
        check(&format!("import \"money.proto\"; {user}")).unwrap();
        check(&format!("import \"passing.proto\"; {user}")).unwrap();
        assert_refused(check(&format!("import \"keeping.proto\"; {user}")), "is not imported");
        assert_refused(check(user), "'Money' is not imported");
    }

    let user = "message M { google.protobuf.Timestamp at = 1; }";
    check(&format!("import \"google/protobuf/timestamp.proto\"; {user}")).unwrap();
    assert_refused(check(user), "is not imported");
}

#[test]
fn types_come_from_references_and_from_bundled_files() {
    let text = proto3(
        "package a.b; import \"c.proto\"; message M { C c = 1; google.type.Money m = 2; .confluent.type.Decimal d = 3; }",
    );
    let reference = proto3("package a; message C {}");
    let normal = parse_with(&text, &[("c.proto", &reference)]).unwrap().normalized();
    assert!(normal.contains("  .a.C c = 1;\n  .google.type.Money m = 2;"), "{normal}");
    assert_refused(parse_with(&text, &[]), "add a reference");
}

#[test]
fn every_bundled_file_is_a_valid_schema() {
    let files: Vec<&str> = include_str!("../bundled.txt").split("== ").skip(1).collect();
    assert_eq!(files.len(), 30);
    for file in files {
        let (_path, text) = file.split_once('\n').unwrap();
        parse(text);
        // The bundled files declare only types, so they have no imports to check.
        let tree = from_text::file(text, Strictness::Lenient, Reading::Exact).unwrap();
        check::numbers(&tree).unwrap();
    }
}

#[test]
fn indexes_count_messages_only() {
    let schema = parse(ORDERS);
    for (indexes, name) in [(&[0][..], "Order"), (&[0, 0], "Order.Line"), (&[1], "Receipt")] {
        let name = format!("shop.v1.{name}");
        assert_eq!(schema.message_indexes(&name).as_deref(), Some(indexes));
        assert_eq!(schema.record_name(indexes), Some(name));
    }
    assert_eq!(schema.record_name(&[]).unwrap(), "shop.v1.Order");
    assert_eq!([schema.record_name(&[0, 1]), schema.record_name(&[-1])], [None, None]);
    assert_eq!(schema.message_indexes("shop.v1.State"), None);
    assert!(schema.has_top_level_field("lines") && !schema.has_top_level_field("count"));

    let wrapper = parse(&proto3("import public \"google/type/date.proto\";"));
    assert_eq!(wrapper.record_name(&[0]).unwrap(), "google.type.Date");

    for schema in [schema, wrapper, parse(&proto3("message A { message B {} }"))] {
        for indexes in [&[][..], &[0], &[0, 0], &[1], &[0, 1], &[-1]] {
            assert_eq!(schema.record_names().get(indexes), schema.record_name(indexes));
        }
    }
}

#[test]
fn a_comment_ends_at_a_cr_only_in_a_text_without_lf() {
    let expected = parse("syntax = \"proto3\"; message A {} message B {}");
    for text in [
        "syntax = \"proto3\";\rmessage A {} // one\rmessage B {}\r",
        "syntax = \"proto3\";\rmessage A {} // one\rmessage B {}\n",
        "syntax = \"proto3\";\nmessage A {} // one\rtwo\nmessage B {}\n",
    ] {
        assert_eq!(parse(text).canonical(), expected.canonical(), "{text:?}");
    }
}
