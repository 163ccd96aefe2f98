//! The limits of a body: its size, its time, and the length of its lists.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use tokio::time::{Instant, timeout_at};

use super::failure::Failure;
use vltava_network::http::{Unread, Upload};

/// The longest body of a request, and the longest record in a stream.
pub(super) const BODY_BYTES_MAX: usize = 8 << 20;
/// The time limit for receiving a request body.
pub(super) const BODY_MAX: Duration = Duration::from_secs(60);

/// The most entries of a list in a request. Each takes far more memory than its JSON, and gets an answer.
const ENTRIES_MAX: usize = 10_000;

/// A list of at most [`ENTRIES_MAX`] entries.
pub(super) struct BoundedList<T>(pub(super) Vec<T>);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for BoundedList<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self(Vec::new()))
    }
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for BoundedList<T> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut entries: A) -> Result<Self, A::Error> {
        while let Some(entry) = entries.next_element()? {
            if self.0.len() == ENTRIES_MAX {
                return Err(A::Error::custom(format!(
                    "a list may have at most {ENTRIES_MAX} entries"
                )));
            }
            self.0.push(entry);
        }
        Ok(self)
    }
}

impl From<Unread> for Failure {
    fn from(unread: Unread) -> Self {
        match unread {
            Unread::TooLong => too_long(),
            Unread::TooSlow => too_slow(),
            Unread::Broken => Self::wrong("The body of the request is incomplete."),
            Unread::Busy => Self::busy(),
            Unread::Encoding(why) => Self::wrong(why),
        }
    }
}

/// Waits for the next piece of a body. Returns `Some(Ok(None))` at the end of the body, and `None`
/// if nothing has come by the deadline `end`.
pub(super) async fn piece(
    upload: &mut Upload,
    end: Instant,
) -> Option<Result<Option<Bytes>, Failure>> {
    let piece = timeout_at(end, upload.piece()).await.ok()?;
    Some(piece.map_err(Failure::from))
}

pub(super) fn too_long() -> Failure {
    Failure::new(
        413,
        format!(
            "A request, or a record in a stream, may have at most {} MiB.",
            BODY_BYTES_MAX >> 20
        ),
    )
}

pub(super) fn too_slow() -> Failure {
    Failure::new(408, "The body of the request takes too long.")
}
