//! What the operations that copy records share: `reading` a range of offsets, `writing` a batch
//! once, and the topic of `receipts` in which they note what they have copied.
//!
//! All of it goes through Kafka's protocol with the caller's permissions, so ACLs and masks apply.

pub mod reading;
pub(crate) mod receipts;
pub(crate) mod writing;

use bytes::Bytes;
use serde::Deserialize;

use vltava_client::ClientError;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::extensions::header::is_masked;
use vltava_protocol::wire::records::Record;

/// An upper bound for the lengths, offset and time of a record, and for the lengths of a header.
const RECORD_OVERHEAD_BYTES: usize = 40;
const HEADER_OVERHEAD_BYTES: usize = 10;
/// How many bytes of a key or a value an example shows.
const SHOWN_BYTES_MAX: usize = 200;

/// Whether a step changes anything.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// Only reports what would be sent.
    #[default]
    Preview,
    /// Sends the records.
    Send,
}

/// The key, the value and the headers of a record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Content {
    pub(crate) key: Option<Bytes>,
    pub(crate) value: Option<Bytes>,
    pub(crate) headers: Vec<(Bytes, Option<Bytes>)>,
    /// Whether fields are hidden, so that a copy would lack them.
    pub(crate) is_masked: bool,
}

impl Content {
    /// Copies all of `record`.
    pub(crate) fn from_record(record: &Record<'_>) -> Self {
        let copy = Bytes::copy_from_slice;
        let headers = record.headers.map(|header| (copy(header.key), header.value.map(copy)));
        Self {
            key: record.key.map(copy),
            value: record.value.map(copy),
            headers: headers.collect(),
            is_masked: is_masked(record),
        }
    }

    /// The key, the value, and the name and the value of each header.
    pub(crate) fn parts(&self) -> impl Iterator<Item = &Bytes> {
        let headers = self.headers.iter().flat_map(|(name, value)| [Some(name), value.as_ref()]);
        [self.key.as_ref(), self.value.as_ref()].into_iter().chain(headers).flatten()
    }

    /// At most how many bytes the record takes in a batch without compression.
    pub(crate) fn bytes(&self) -> usize {
        let lengths = RECORD_OVERHEAD_BYTES + HEADER_OVERHEAD_BYTES * self.headers.len();
        lengths + self.parts().map(Bytes::len).sum::<usize>()
    }
}

/// The beginning of `bytes` as text, with `…` if there is more.
pub(crate) fn shorten(bytes: &[u8]) -> String {
    let (shown, rest) = bytes.split_at(bytes.len().min(SHOWN_BYTES_MAX));
    let ellipsis = if rest.is_empty() { "" } else { "…" };
    format!("{}{ellipsis}", String::from_utf8_lossy(shown))
}

/// An error that a retry would not mend.
pub(crate) fn invalid(message: String) -> ClientError {
    ClientError::Api(ApiError::new(ErrorCode::InvalidRequest, message))
}

/// Puts `context` before the text of a broker's error, which does not name its topic.
pub(crate) fn explained(error: ClientError, context: &str) -> ClientError {
    match error.code() {
        Some(code) => ClientError::Api(ApiError::new(code, format!("{context}: {error}"))),
        None => error,
    }
}
