//! Records of the coordinators as JSON, one object each with nothing between them, as Kafka's formatters have them.

use bytes::Bytes;

use vltava_protocol::wire::records::Record;
use vltava_protocol::wire::stored::readable::{group, share, transaction};

/// Appends to `out` what the formatter `class` prints for a record. Appends nothing if the record
/// is of a type that this formatter does not show.
pub(super) fn format(class: &str, record: &Record<'_>, out: &mut Vec<u8>) {
    let Some(key) = record.key.map(Bytes::copy_from_slice) else { return };
    let value = record.value.map(Bytes::copy_from_slice);
    let decoded = match class {
        "OffsetsMessageFormatter" => group(key, value, |kind| kind < 2),
        "GroupMetadataMessageFormatter" => group(key, value, |kind| kind == 2),
        "ShareGroupMessageFormatter" => group(key, value, |kind| (10..=15).contains(&kind)),
        "ShareGroupStateMessageFormatter" => share(key, value),
        _ => transaction(key, value),
    };
    if let Ok(Some(json)) = decoded {
        out.extend_from_slice(json.to_string().as_bytes());
    }
}
