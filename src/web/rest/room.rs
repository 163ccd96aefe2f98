//! The memory that bodies of requests and answers may take together. An announced size costs none of it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

use super::failure::Failure;
use crate::http::Upload;

/// The longest body of a request, and the longest record in a stream.
pub(super) const BODY_BYTES_MAX: usize = 8 << 20;
/// How long a body may take.
pub(super) const BODY_MAX: Duration = Duration::from_secs(60);
const ALL_BYTES_MAX: usize = 128 << 20;
/// Each call may use this much without asking, so that large ones never lock small ones out.
const FREE_BYTES: usize = 64 << 10;

/// The most entries of a list in a request. Each takes far more memory than its JSON, and gets an answer.
const ENTRIES_MAX: usize = 10_000;

/// A list of at most [`ENTRIES_MAX`] entries.
pub(super) struct Few<T>(pub(super) Vec<T>);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Few<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self(Vec::new()))
    }
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for Few<T> {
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

/// All of that memory.
pub(super) struct Rooms(Arc<Semaphore>);

/// One call's share of it.
pub(super) struct Room {
    all: Arc<Semaphore>,
    taken: Option<OwnedSemaphorePermit>,
}

impl Default for Rooms {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(ALL_BYTES_MAX)))
    }
}

impl Rooms {
    pub(super) fn empty(&self) -> Room {
        Room { all: self.0.clone(), taken: None }
    }
}

impl Room {
    /// Makes it large enough for `bytes`.
    pub(super) fn grow_to(&mut self, bytes: usize) -> Result<(), Failure> {
        let has = FREE_BYTES + self.taken.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        let lacks = u32::try_from(bytes.saturating_sub(has)).unwrap_or(u32::MAX);
        if lacks > 0 {
            let mut more =
                self.all.clone().try_acquire_many_owned(lacks).map_err(|_| Failure::busy())?;
            self.taken.take().into_iter().for_each(|taken| more.merge(taken));
            self.taken = Some(more);
        }
        Ok(())
    }

    /// Reads a whole body.
    pub(super) async fn read(&mut self, mut upload: Upload) -> Result<Vec<u8>, Failure> {
        let (mut body, end) = (Vec::new(), Instant::now() + BODY_MAX);
        while let Some(piece) = piece(&mut upload, end).await.ok_or_else(too_slow)?? {
            if body.len() + piece.len() > BODY_BYTES_MAX {
                return Err(too_long());
            }
            self.grow_to(body.len() + piece.len())?;
            body.extend_from_slice(&piece);
        }
        Ok(body)
    }
}

/// The next piece of a body, or its end; nothing if neither has come by `end`.
pub(super) async fn piece(
    upload: &mut Upload,
    end: Instant,
) -> Option<Result<Option<Bytes>, Failure>> {
    let piece = timeout_at(end, upload.piece()).await.ok()?;
    Some(piece.map_err(|_| Failure::wrong("The body of the request breaks off.")))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_calls_go_on_when_large_ones_have_taken_all() {
        let rooms = Rooms::default();
        let mut large = rooms.empty();
        assert!(
            large.grow_to(ALL_BYTES_MAX / 2).is_ok()
                && large.grow_to(ALL_BYTES_MAX + FREE_BYTES).is_ok()
        );
        assert_eq!(rooms.empty().grow_to(FREE_BYTES), Ok(()));
        assert_eq!(rooms.empty().grow_to(FREE_BYTES + 1), Err(Failure::busy()));
        drop(large);
        assert_eq!(rooms.empty().grow_to(ALL_BYTES_MAX), Ok(()));
    }
}
