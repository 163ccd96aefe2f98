//! Tests of Protobuf schemas, through the interface that all formats share.

mod compatibility;
mod descriptors;
mod hostile;
mod records;
mod texts;
mod validity;
mod vectors;

use crate::{Format, Reference, Schema, SchemaError, Strictness};

/// A file with every kind of declaration that a descriptor keeps.
const ORDERS: &str = r#"
    // Orders, by the path shop/*.
    syntax = 'proto3';
    package shop.v1;
    option java_package = "com.shop"; option optimize_for = SPEED;
    import "google/protobuf/timestamp.proto"; import "confluent/meta.proto";
    enum State { option allow_alias = true; NEW = 0; SENT = 0x2; OPEN = 0;
      LOST = -1 [deprecated = true]; reserved 7 to 9; }
    message Order {
      /* Nested /* once. */
      message Line { sint32 count = 1; oneof item { string sku = 3; int64 serial = 2; } }
      reserved 20, 30 to max; reserved "_old";
      oneof payment { string card = 9 [(confluent.field_meta).tags = "PII", (confluent.field_meta).tags = "CARD"]; }
      repeated Line lines = 4;
      map<string, Line> by_name = 3;
      optional State state = 2 [json_name = "STATE"];
      google.protobuf.Timestamp placed_at = 1;
    }
    message Receipt {}
    service Shop { rpc Place(stream Order) returns (Receipt) { option deprecated = true; }
      rpc Find(Receipt) returns (Order) {} }
"#;

fn parse_with(text: &str, references: &[(&str, &str)]) -> Result<Schema, SchemaError> {
    let references: Vec<_> =
        references.iter().map(|(name, text)| Reference { name, text }).collect();
    Schema::parse(Format::Protobuf, text, &references, Strictness::Strict)
}

fn parse(text: &str) -> Schema {
    parse_with(text, &[]).unwrap_or_else(|error| panic!("{error} in {text}"))
}

fn proto3(declarations: &str) -> String {
    format!("syntax = \"proto3\"; {declarations}")
}

#[track_caller]
fn assert_refused<T>(result: Result<T, SchemaError>, reason: &str) {
    let Err(error) = result else { panic!("accepted, but expected: {reason}") };
    assert!(error.message.contains(reason), "'{error}' lacks '{reason}'");
}
