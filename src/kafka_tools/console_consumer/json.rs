//! A record as one line of JSON, which `console-producer --json` reads back. No byte of a record is lost in it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::formatter::Message;
use super::schemas::Decoding;
use vltava_schemas::catalog::{Part, id_text};
use vltava_schemas::framing::SchemaId;

/// Formats a record as a line of JSON, including the line break.
pub(super) fn line(message: &Message<'_>, decoding: Option<&Decoding>) -> String {
    let Message { topic, partition, record, .. } = message;
    let [key, value] =
        [(Part::Key, record.key), (Part::Value, record.value)].map(|(part, bytes)| {
            decoded_fields(message, part, bytes, decoding)
                .unwrap_or_else(|| field(part.name(), bytes))
        });
    let headers = record.headers.map(|header| {
        format!("{{{},{}}}", field("key", Some(header.key)), field("value", header.value))
    });
    format!(
        "{{\"topic\":{},\"partition\":{partition},\"offset\":{},\"timestamp\":{},{key},{value},\"headers\":[{}]}}\n",
        Value::from(*topic),
        record.offset,
        record.timestamp,
        headers.collect::<Vec<_>>().join(",")
    )
}

/// Formats the fields for a key or value that has a schema: its content as JSON, the id of the
/// schema, and its bytes. Returns `None` if it is null or cannot be decoded.
fn decoded_fields(
    message: &Message<'_>,
    part: Part,
    bytes: Option<&[u8]>,
    decoding: Option<&Decoding>,
) -> Option<String> {
    let name = part.name();
    let bytes = bytes?;
    let (decoded, is_first) = decoding?.read(message, part)?;
    let id = match decoded.id {
        SchemaId::Id(id) => Value::from(id),
        guid @ SchemaId::Guid(_) => id_text(guid).into(),
    };
    let inner = if is_first { String::new() } else { format!(",\"{name}_other_message\":true") };

    // The bytes stay beside the JSON, which lacks unknown fields and the writer's spelling.
    Some(format!(
        "\"{name}\":{},\"{name}_schema_id\":{id}{inner},{}",
        decoded.value,
        binary(name, bytes)
    ))
}

/// Formats the field `name` for text or null, and the field `name_base64` for other bytes.
fn field(name: &str, bytes: Option<&[u8]>) -> String {
    let Some(bytes) = bytes else { return format!("\"{name}\":null") };
    let is_binary = |letter: char| letter.is_control() && !matches!(letter, '\t' | '\n' | '\r');
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.contains(is_binary) => format!("\"{name}\":{}", Value::from(text)),
        _ => binary(name, bytes),
    }
}

fn binary(name: &str, bytes: &[u8]) -> String {
    format!("\"{name}_base64\":\"{}\"", STANDARD.encode(bytes))
}
