//! Objects by their keys, for backups and for tiered storage.
//!
//! Read `backend` (one attempt at a request), then `retry` (all attempts), `receipt` (the proof of a write), `store`
//! and `upload`. The backends are `s3`, `azure` and `gcs`, which share `http` and `xml`; `directory`; and `memory`,
//! which has faults on demand.
//!
//! Invariants:
//! * An object is there as a whole, or not at all.
//! * A write succeeds only with proof that the store has its bytes. A response that is not from the store counts as no
//!   response.
//! * Each request ends by a deadline, and is harmless to repeat: its answer may be lost.
//! * An answer costs no more memory than the caller has allowed.
//! * No error, log line or `Debug` text has a secret. Errors do not name the key either: the caller adds it.

pub(crate) mod azure;
mod backend;
mod directory;
mod fuzzing;
pub(crate) mod gcs;
mod http;
mod memory;
mod receipt;
mod retry;
pub(crate) mod s3;
mod store;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
pub(crate) mod tokens;
mod upload;
mod xml;

use std::fmt;

pub use backend::Found;
pub use memory::{Faults, Memory};
pub use retry::RetryPolicy;
pub use s3::{Identity, Variables, msk};
pub(crate) use store::Place;
pub use store::Store;
pub use upload::Upload;

use vltava_runtime::blocking::spawn_blocking;

/// The reason why a request has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// There is no such object.
    NotFound(String),
    /// A conditional write found an existing object.
    Exists(String),
    /// The store is busy or unreachable. The same request may succeed later.
    Unavailable(String),
    /// Keys, permissions or settings are wrong: an operator must act.
    Refused(String),
    /// The store does not know this kind of request, and has changed nothing.
    Unsupported(String),
    /// The object's size or content is wrong.
    Damaged(String),
}

impl Error {
    /// The same error with the name of its object in front.
    pub(crate) fn about(mut self, name: &str) -> Self {
        let (Self::NotFound(why)
        | Self::Exists(why)
        | Self::Unavailable(why)
        | Self::Refused(why)
        | Self::Unsupported(why)
        | Self::Damaged(why)) = &mut self;
        *why = format!("{name}: {why}");
        self
    }

    fn missing() -> Self {
        Self::NotFound("there is no such object".to_owned())
    }

    fn exists() -> Self {
        Self::Exists("the object already exists".to_owned())
    }

    fn too_large(bytes_max: usize) -> Self {
        Self::Damaged(format!("it has more than {bytes_max} bytes"))
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::NotFound(why)
        | Self::Exists(why)
        | Self::Unavailable(why)
        | Self::Refused(why)
        | Self::Unsupported(why)
        | Self::Damaged(why)) = self;
        f.write_str(why)
    }
}

impl std::error::Error for Error {}

/// Runs work that waits for a disk, or computes for long, on another thread.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let ended = spawn_blocking(work).await;
    ended.unwrap_or_else(|error| {
        Err(Error::Unavailable(format!("the background task was aborted: {error}")))
    })
}
