//! Records for the pages: how they look as JSON. Pure.
//!
//! Bytes are sent as base64, and the page decodes them as its reader chooses. Long ones are truncated.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use vltava_operations::search::framed;
use vltava_protocol::extensions::header::is_masked;
use vltava_protocol::types::{OFFSETS_TOPIC, PartitionId, SHARE_TOPIC, TRANSACTION_TOPIC};
use vltava_protocol::wire::records::Record;
use vltava_protocol::wire::stored::readable;
use vltava_schemas::catalog::Part;
use vltava_schemas::framing::Frame;

/// How many headers of a record are shown.
const HEADERS_MAX: usize = 200;
/// The longest name of a header that is shown, in bytes.
const HEADER_NAME_BYTES_MAX: usize = 200;
/// The largest key or value that a list decodes by its schema.
const DECODED_BYTES_MAX: usize = 64 << 10;

/// The limit for a record's key, value and headers together in a list, as a multiple of the limit for one of them.
const LISTED_PARTS: usize = 16;
/// The limit for a record's key, value and headers together in the view of one record.
const SHOWN_BYTES_MAX: usize = 17 << 20;

/// A key, value or header as JSON: its size, and at most `bytes_max` of its bytes.
pub(super) fn piece(bytes: &[u8], bytes_max: usize) -> Value {
    json!({"size": bytes.len(), "data": STANDARD.encode(&bytes[..bytes.len().min(bytes_max)])})
}

/// The format of a key or a value, apart from schemas. A page cannot tell it from the first bytes.
fn detect_format(bytes: &[u8]) -> &'static str {
    let Ok(text) = str::from_utf8(bytes) else { return "binary" };
    if bytes.iter().any(|byte| byte.is_ascii_control() && !b"\t\n\r".contains(byte)) {
        "binary"
    } else if text.is_empty() {
        "empty"
    } else if text.trim_start().starts_with(['{', '['])
        && serde_json::from_str::<IgnoredAny>(text).is_ok()
    {
        "JSON"
    } else {
        "text"
    }
}

/// Renders a record like [`render_record`]. A key or a value that begins with a schema id, or has
/// one in a header, is decoded later, which needs all its bytes. So it also gets these in the field
/// `framed`, which `schemas::decode` takes out again. One that is too large is marked as not
/// decoded.
pub(super) fn render_with_framing(
    topic: &str,
    partition: PartitionId,
    record: &Record<'_>,
    bytes_max: usize,
) -> Value {
    let mut shown = render_record(topic, partition, record, bytes_max);
    // Skip internal topics: the coordinators' keys also begin with a 0, and would look like the framing of a schema.
    if topic.starts_with("__") {
        return shown;
    }

    for part in [Part::Key, Part::Value] {
        if let Some((header, data)) = framed(record, part)
            && Frame::read(header, data).is_ok()
        {
            if data.len() + header.map_or(0, <[u8]>::len) > bytes_max.max(DECODED_BYTES_MAX) {
                shown["formats"][part.name()] = "not decoded".into();
                continue;
            }
            shown[part.name()]["framed"] = to_decode(header, data);
        }
    }
    shown
}

/// The field `framed` of a key or a value, for `schemas::decode`. `header` has the id of its schema.
pub(super) fn to_decode(header: Option<&[u8]>, data: &[u8]) -> Value {
    json!([header.map(|header| STANDARD.encode(header)), STANDARD.encode(data)])
}

/// Renders a record as JSON, with at most `bytes_max` bytes of its key, its value and each header.
/// The sum is limited too, and the parts that come last are cut first.
pub(super) fn render_record(
    topic: &str,
    partition: PartitionId,
    record: &Record<'_>,
    bytes_max: usize,
) -> Value {
    let mut bytes_left = SHOWN_BYTES_MAX.min(LISTED_PARTS * bytes_max);
    // Renders the start of one part, and takes its length from what is left for the others.
    let mut piece = |bytes: Option<&[u8]>| {
        let length = bytes?.len().min(bytes_max).min(bytes_left);
        bytes_left -= length;
        Some(piece(bytes?, length))
    };

    let headers = record.headers.take(HEADERS_MAX);
    json!({
        "partition": partition,
        "offset": record.offset,
        "timestamp": record.timestamp,
        "key": piece(record.key),
        "value": piece(record.value),
        "headers": headers.map(|header| json!([header_name(header.key), piece(header.value)])).collect::<Vec<_>>(),
        "headerCount": record.headers.len(),
        "formats": {"key": record.key.map(detect_format), "value": record.value.map(detect_format)},
        "masked": is_masked(record),
        // The fields of a record from a coordinator's topic, such as `__consumer_offsets`.
        "decoded": decode_internal(topic, record),
    })
}

/// The name of a header, with `\xNN` for each byte that is not UTF-8, and `…` where it is cut.
fn header_name(bytes: &[u8]) -> String {
    let (shown, rest) = bytes.split_at(bytes.len().min(HEADER_NAME_BYTES_MAX));
    let parts = shown
        .utf8_chunks()
        .map(|chunk| format!("{}{}", chunk.valid(), chunk.invalid().escape_ascii()));
    parts.collect::<String>() + if rest.is_empty() { "" } else { "…" }
}

/// Decodes a record of a coordinator's internal topic.
fn decode_internal(topic: &str, record: &Record<'_>) -> Option<Value> {
    if !matches!(topic, OFFSETS_TOPIC | TRANSACTION_TOPIC | SHARE_TOPIC) {
        return None;
    }
    let key = Bytes::copy_from_slice(record.key?);
    let value = record.value.map(Bytes::copy_from_slice);
    match topic {
        OFFSETS_TOPIC => readable::group(key, value, |_| true).ok()?,
        TRANSACTION_TOPIC => readable::transaction(key, value).ok()?,
        _ => readable::share(key, value).ok()?,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::wire::records::{BatchBuilder, RecordHeader, split};

    fn with_record(see: impl FnOnce(&Record<'_>)) {
        let headers = [RecordHeader { key: b"trace", value: Some(b"T-1") }];
        let mut batch = BatchBuilder::new();
        batch.append_with_headers(7, Some(b"k1"), Some(b"Hello World"), headers.into_iter());
        let bytes = batch.build();
        let batch = split(&bytes).next().expect("there is one").expect("it is whole");
        let payload = batch.payload(1 << 20).expect("it unpacks");
        see(&payload.records().next().expect("there is one").expect("it is whole"));
    }

    #[test]
    fn long_values_are_cut_and_say_so() {
        with_record(|record| {
            let value = render_record("t", 3, record, 5);
            assert_eq!(value["value"], json!({"size": 11, "data": "SGVsbG8="}));
            assert_eq!(value["headers"], json!([["trace", {"size": 3, "data": "VC0x"}]]));
            assert_eq!((&value["partition"], &value["decoded"]), (&json!(3), &Value::Null));
        });
    }

    #[test]
    fn a_format_is_judged_by_all_bytes() {
        let all: [&[u8]; 7] = [b"", b" [1]\n", b"{\"a\":", b"12", b"a\tb", b"a\0", b"\xff"];
        assert_eq!(
            all.map(detect_format),
            ["empty", "JSON", "text", "text", "text", "binary", "binary"]
        );
    }

    #[test]
    fn many_long_headers_are_cut_together() {
        let header = RecordHeader { key: b"h", value: Some(&[7; 3_000]) };
        let mut batch = BatchBuilder::new();
        batch.append_with_headers(7, None, None, vec![header; HEADERS_MAX].into_iter());
        let bytes = batch.build();
        let batch = split(&bytes).next().expect("there is one").expect("it is whole");
        let payload = batch.payload(1 << 20).expect("it unpacks");
        let record = payload.records().next().expect("there is one").expect("it is whole");
        assert!(render_record("t", 0, &record, 2_048).to_string().len() < 60_000);
    }

    #[test]
    fn names_of_headers_show_their_bytes_and_their_cut() {
        assert_eq!(header_name(b"gr\xc3\xb6\xdfe"), "grö\\xdfe");
        assert!(header_name(&[b'a'; HEADER_NAME_BYTES_MAX + 1]).ends_with("a…"));
    }
}
