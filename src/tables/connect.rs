//! The records of Kafka Connect's JSON converter, which carry their own schema, and Debezium's events. Pure.

use serde::de::IgnoredAny;
use serde_json::{Deserializer, Map, Value, json};

use vltava_schemas::typed::{Cell, Shape};

/// The first bytes of a Debezium event that comes without any schema.
pub(crate) const BARE_EVENT: &[u8] = br#"{"before":"#;
/// The JSON Schema that takes such an event apart.
pub(crate) const EVENT_SCHEMA: &str =
    r#"{"properties": {"before": {}, "after": {}, "source": {}, "op": {"type": "string"}}}"#;
/// Debezium sends this for a large value that PostgreSQL has left out of its log.
const PLACEHOLDER: &str = "__debezium_unavailable_value";

/// Splits `{"schema": …, "payload": …}` into the texts of its schema and its payload. `None` if the
/// record has another form.
pub(crate) fn split(record: &[u8]) -> Option<[&[u8]; 2]> {
    let rest = skip_tokens(record, ["{", r#""schema""#, ":"])?.trim_ascii();
    if !rest.starts_with(b"{") {
        return None;
    }

    // The schema is only parsed to find its end.
    let mut values = Deserializer::from_slice(rest).into_iter::<IgnoredAny>();
    values.next()?.ok()?;
    let (schema, rest) = rest.split_at(values.byte_offset());
    let payload = skip_tokens(rest, [",", r#""payload""#, ":"])?.strip_suffix(b"}")?;
    Some([schema, payload])
}

/// The rest of `text` after these `tokens`, each of which may follow white space.
fn skip_tokens<'a>(text: &'a [u8], tokens: [&str; 3]) -> Option<&'a [u8]> {
    tokens
        .iter()
        .try_fold(text, |rest, token| rest.trim_ascii_start().strip_prefix(token.as_bytes()))
}

/// Converts a schema as Kafka Connect's JSON converter embeds it in records into a JSON Schema, as
/// Connect's converter for the schema registry would register it.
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
            let fields = schema["fields"].as_array().into_iter().flatten().filter_map(|field| {
                Some((field["field"].as_str()?.to_owned(), json_schema(field)))
            });
            json!({"type": "object", "properties": Map::from_iter(fields), "additionalProperties": false})
        }
        // Any other type is left open: the empty schema allows any value.
        _ => json!({}),
    };

    // The name and the parameters identify logical types, such as decimals and timestamps.
    for (json_key, connect_key) in [("title", "name"), ("connect.parameters", "parameters")] {
        if let Some(value) = schema.get(connect_key) {
            node[json_key] = value.clone();
        }
    }
    node
}

/// The parts of Debezium's envelope, by their positions.
pub(crate) struct Envelope {
    /// The index of the field `after`, which has the row after the change.
    after: usize,
    /// The index of the field `op`.
    operation: usize,
    /// The shape of the database's rows.
    pub(crate) row: Shape,
}

/// What an event does to the database's table.
pub(crate) enum Event<'a> {
    /// A row is created, read or updated, and has these values.
    Row(Cell<'a>),
    Deletion,
    Truncation,
    Other,
}

impl Envelope {
    /// Finds Debezium's envelope in the `shape` of a record's value; none if it has other fields.
    pub(crate) fn find(shape: &Shape) -> Option<Self> {
        let Shape::Struct(members) = shape else { return None };
        let index_of = |name| members.iter().position(|member| member.name == name);
        index_of("before")?;
        index_of("source")?;

        let after = index_of("after")?;
        Some(Self { after, operation: index_of("op")?, row: members[after].shape.clone() })
    }

    /// Takes an event out of its envelope.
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

/// Whether a value, or any part of it, is Debezium's [`PLACEHOLDER`].
pub(crate) fn has_placeholder(cell: &Cell<'_>) -> bool {
    match cell {
        Cell::Bytes(bytes) => str::from_utf8(bytes).is_ok_and(|text| text.contains(PLACEHOLDER)),
        Cell::Items(items) => items.iter().any(has_placeholder),
        _ => false,
    }
}
