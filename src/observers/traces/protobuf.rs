//! OTLP's messages in protobuf, for collectors that take no JSON. Pure.

use serde_json::Value;

use vltava_protocol::encoding::from_hex;
use vltava_protocol::wire::varint::{take_unsigned, write_unsigned};

/// The wire types of protobuf.
const VARINT: u64 = 0;
const FIXED_64: u64 = 1;
const BYTES: u64 = 2;

enum Kind {
    Message,
    Text,
    /// Bytes, which are hexadecimal in JSON.
    Id,
    Number,
    Time,
}

/// The number and the kind of a field, by its name in JSON and that of the field around it.
fn field(outer: &str, name: &str) -> Option<(u64, Kind)> {
    Some(match (outer, name) {
        (_, "resourceSpans" | "resource" | "scope") | ("resource", "attributes") => {
            (1, Kind::Message)
        }
        (_, "scopeSpans" | "spans" | "value") => (2, Kind::Message),
        ("scope", "name") | (_, "key" | "stringValue") => (1, Kind::Text),
        (_, "version") => (2, Kind::Text),
        (_, "intValue" | "code") => (3, Kind::Number),
        (_, "traceId") => (1, Kind::Id),
        (_, "spanId") => (2, Kind::Id),
        (_, "parentSpanId") => (4, Kind::Id),
        (_, "name") => (5, Kind::Text),
        (_, "kind") => (6, Kind::Number),
        (_, "startTimeUnixNano") => (7, Kind::Time),
        (_, "endTimeUnixNano") => (8, Kind::Time),
        (_, "attributes") => (9, Kind::Message),
        (_, "status") => (15, Kind::Message),
        _ => return None,
    })
}

/// Converts an export from the JSON that `encode` has made to protobuf.
pub(super) fn export(json: &Value) -> Vec<u8> {
    message("", json)
}

/// Appends a field that has a length: its tag, the length, and `content`.
fn write_bytes_field(out: &mut Vec<u8>, number: u64, content: &[u8]) {
    write_unsigned(out, number << 3 | BYTES);
    write_unsigned(out, content.len() as u64);
    out.extend_from_slice(content);
}

/// Encodes a JSON object as a protobuf message. An array becomes a repeated field. `outer` is the
/// name of the field that holds the object, which is needed to look up the numbers of its fields.
fn message(outer: &str, json: &Value) -> Vec<u8> {
    let mut out = Vec::new();
    for (name, value) in json.as_object().into_iter().flatten() {
        let (number, kind) = field(outer, name).expect("the table has all fields of `encode`");
        let repeated = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        for value in repeated {
            let text = value.as_str().unwrap_or_default();
            // OTLP's JSON has integers of 64 bits as strings.
            let integer = || value.as_i64().or_else(|| text.parse().ok()).unwrap_or(0);
            match kind {
                Kind::Message => write_bytes_field(&mut out, number, &message(name, value)),
                Kind::Text => write_bytes_field(&mut out, number, text.as_bytes()),
                Kind::Id => {
                    write_bytes_field(&mut out, number, &from_hex(text).unwrap_or_default())
                }
                Kind::Number => {
                    write_unsigned(&mut out, number << 3 | VARINT);
                    write_unsigned(&mut out, integer() as u64);
                }
                Kind::Time => {
                    write_unsigned(&mut out, number << 3 | FIXED_64);
                    out.extend(integer().to_le_bytes());
                }
            }
        }
    }
    out
}

/// Reads from the answer to an export how many spans the collector has refused, and its reason.
pub(super) fn refused(answer: &[u8]) -> Option<(u64, String)> {
    // The tags are those of `partial_success`, and within it `rejected_spans` and `error_message`.
    let mut rest = answer.strip_prefix(&[0x0a])?;
    take_unsigned(&mut rest)?;
    let mut rest = rest.strip_prefix(&[0x08])?;
    let count = take_unsigned(&mut rest)?;
    let why = rest.strip_prefix(&[0x12]).and_then(|mut rest| {
        let length = usize::try_from(take_unsigned(&mut rest)?).ok()?;
        rest.get(..length)
    });
    Some((count, String::from_utf8_lossy(why.unwrap_or_default()).into_owned()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn fields_have_the_numbers_of_otlp() {
        let attributes = json!([{"key": "k", "value": {"intValue": "300"}}]);
        let span = json!({
            "traceId": "0a0b", "name": "n", "kind": 2, "endTimeUnixNano": "1",
            "attributes": attributes, "status": {"code": 2},
        });
        let all = json!({"resourceSpans": [{
            "resource": {"attributes": attributes},
            "scopeSpans": [{"scope": {"name": "v"}, "spans": [span]}],
        }]});
        let attribute = "080a016b120318ac02";
        let span = format!("0a020a0b2a016e30024101000000000000004a{attribute}7a021802");
        assert_eq!(
            Some(export(&all)),
            from_hex(&format!("0a350a0a0a{attribute}12270a030a01761220{span}"))
        );
    }

    #[test]
    fn an_answer_may_count_refused_spans() {
        assert_eq!(refused(b"\x0a\x08\x08\xac\x02\x12\x03old"), Some((300, "old".to_owned())));
        assert_eq!([refused(b""), refused(b"\x0a\x00"), refused(b"\x0a\xff")], [None, None, None]);
    }
}
