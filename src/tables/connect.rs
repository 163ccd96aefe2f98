//! The records of Kafka Connect's JSON converter, which carry their own schema, and Debezium's events. Pure.

use serde::de::IgnoredAny;
use serde_json::{Deserializer, Map, Value, json};

use vltava_schemas::typed::{Cell, Shape};

/// The first bytes of an event without any schema, and a JSON Schema that takes one apart.
pub(crate) const BARE_EVENT: &[u8] = br#"{"before":"#;
pub(crate) const EVENT_SCHEMA: &str =
    r#"{"properties": {"before": {}, "after": {}, "source": {}, "op": {"type": "string"}}}"#;
/// Debezium sends this for a large value that PostgreSQL has left out of its log.
const PLACEHOLDER: &str = "__debezium_unavailable_value";

/// The schema and the payload of `{"schema": …, "payload": …}`.
pub(crate) fn split(record: &[u8]) -> Option<[&[u8]; 2]> {
    fn after<'a>(text: &'a [u8], tokens: [&str; 3]) -> Option<&'a [u8]> {
        tokens.iter().try_fold(text, |rest, it| rest.trim_ascii_start().strip_prefix(it.as_bytes()))
    }
    let rest = after(record, ["{", r#""schema""#, ":"])
        .map(<[u8]>::trim_ascii)
        .filter(|it| it.starts_with(b"{"))?;
    let mut values = Deserializer::from_slice(rest).into_iter::<IgnoredAny>();
    values.next()?.ok()?;
    let (schema, rest) = rest.split_at(values.byte_offset());
    Some([schema, after(rest, [",", r#""payload""#, ":"])?.strip_suffix(b"}")?])
}

/// Connect's schema as the JSON Schema that its other converter would register.
pub(crate) fn json_schema(schema: &Value) -> Value {
    let mut node = match schema["type"].as_str().unwrap_or_default() {
        "int8" | "int16" | "int32" | "int64" => json!({"type": "integer"}),
        "float" | "double" => json!({"type": "number"}),
        same @ ("boolean" | "string") => json!({"type": same}),
        "bytes" => json!({"type": "string", "connect.type": "bytes"}),
        "array" => json!({"type": "array", "items": json_schema(&schema["items"])}),
        "map" if schema["keys"]["type"] == "string" => {
            json!({"type": "object", "additionalProperties": json_schema(&schema["values"])})
        }
        "struct" => {
            let fields = schema["fields"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(|it| Some((it["field"].as_str()?.to_owned(), json_schema(it))));
            json!({"type": "object", "properties": Map::from_iter(fields), "additionalProperties": false})
        }
        _ => json!({}),
    };
    for (ours, theirs) in [("title", "name"), ("connect.parameters", "parameters")] {
        if let Some(value) = schema.get(theirs) {
            node[ours] = value.clone();
        }
    }
    node
}

/// The parts of Debezium's envelope, by their positions.
pub(crate) struct Envelope {
    after: usize,
    operation: usize,
    /// The shape of the database's rows.
    pub(crate) row: Shape,
}

/// What an event does to the database's table.
pub(crate) enum Event<'a> {
    Row(Cell<'a>),
    Deletion,
    Truncation,
    Other,
}

impl Envelope {
    pub(crate) fn of(shape: &Shape) -> Option<Self> {
        let Shape::Struct(members) = shape else { return None };
        let at = |name| members.iter().position(|it| it.name == name);
        let after = at("before").and(at("source")).and(at("after"))?;
        Some(Self { after, operation: at("op")?, row: members[after].shape.clone() })
    }

    pub(crate) fn open<'a>(&self, event: Cell<'a>) -> Event<'a> {
        let Cell::Items(mut parts) = event else { return Event::Other };
        let after = std::mem::replace(&mut parts[self.after], Cell::Null);
        let Cell::Bytes(operation) = &parts[self.operation] else { return Event::Other };
        match &**operation {
            b"c" | b"r" | b"u" if after != Cell::Null => Event::Row(after),
            b"d" => Event::Deletion,
            b"t" => Event::Truncation,
            _ => Event::Other,
        }
    }
}

pub(crate) fn has_placeholder(cell: &Cell<'_>) -> bool {
    match cell {
        Cell::Bytes(bytes) => str::from_utf8(bytes).is_ok_and(|it| it.contains(PLACEHOLDER)),
        Cell::Items(items) => items.iter().any(has_placeholder),
        _ => false,
    }
}
