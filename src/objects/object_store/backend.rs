//! The requests that each kind of store answers. A backend makes one attempt, and `retry` repeats it.

use std::ops::Range;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;

use super::Error;
use super::receipt::Receipt;
use vltava_protocol::types::Millis;

/// One attempt at a request.
pub(super) type Attempt<'a, T> = Pin<Box<dyn Future<Output = Result<T, Failure>> + Send + 'a>>;

/// A failed attempt. Only [`Error::Unavailable`] is retried.
pub(super) struct Failure {
    pub(super) error: Error,
    /// The backoff that the store asks for.
    pub(super) pause: Option<Duration>,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self { error, pause: None }
    }
}

/// The answer to a read.
#[derive(Debug, PartialEq, Eq)]
pub enum Found {
    /// The object's bytes. A range read returns fewer than requested at the end of the object.
    Object(Bytes),
    /// There is no such object.
    Missing,
    /// Access is denied, or the object is missing: S3 reports both alike to users who may not list the bucket.
    Denied(String),
    /// The store has moved the object to an archive class, from which it cannot be read at once.
    Archived(String),
}

/// An object in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Object {
    pub(crate) key: String,
    pub(crate) size: u64,
    /// The time of its last change, by the store's clock.
    pub(crate) modified: Millis,
}

/// One page of a folder listing. A folder is a key prefix that ends with a slash.
#[derive(Debug, Default)]
pub(crate) struct Page {
    pub(crate) objects: Vec<Object>,
    /// Whole prefixes, each with a slash at its end.
    pub(crate) folders: Vec<String>,
    /// The continuation token for the next page.
    pub(super) next: Option<String>,
}

/// A multipart upload that has begun. It has no `Debug` text, because its id may be a secret.
#[derive(Clone)]
pub(super) struct MultipartUpload {
    pub(super) key: String,
    pub(super) id: String,
    /// The tag of each part that the store has accepted.
    pub(super) tags: Vec<String>,
    /// The total size of the parts uploaded so far, in bytes.
    pub(super) size: u64,
    /// Whether no part follows the one that is being written.
    pub(super) is_ending: bool,
}

/// A kind of store.
pub(super) trait Backend: Send + Sync {
    /// Writes an object. With `is_new` it fails if there is one.
    fn put<'a>(&'a self, key: &'a str, body: Bytes, is_new: bool) -> Attempt<'a, Receipt>;

    /// Reads an object, or a range that is not empty, of at most `bytes_max`.
    fn get<'a>(
        &'a self,
        key: &'a str,
        range: Option<Range<u64>>,
        bytes_max: usize,
    ) -> Attempt<'a, Found>;

    /// The size of an object in bytes.
    fn size<'a>(&'a self, key: &'a str) -> Attempt<'a, u64>;

    /// The objects and folders whose keys begin with `prefix` and have no further slash.
    fn list<'a>(&'a self, prefix: &'a str, from: Option<&'a str>) -> Attempt<'a, Page>;

    /// Deletes objects, and returns those that are left. A missing one counts as deleted.
    fn delete<'a>(&'a self, keys: &'a [String]) -> Attempt<'a, Vec<(String, Error)>>;

    /// Removes a folder if it is empty, in a store that keeps such folders. Its name has no slash at the end.
    fn remove_folder<'a>(&'a self, _folder: &'a str) -> Attempt<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Begins an upload in parts, and returns its id.
    fn begin<'a>(&'a self, key: &'a str) -> Attempt<'a, String>;

    /// Writes the next part.
    fn part<'a>(&'a self, upload: &'a MultipartUpload, body: Bytes) -> Attempt<'a, Receipt>;

    /// Completes a multipart upload. [`Error::NotFound`] if the upload has already ended.
    fn complete<'a>(&'a self, upload: &'a MultipartUpload) -> Attempt<'a, ()>;

    /// Gives up a multipart upload, so that its parts do not stay in the store.
    fn abort<'a>(&'a self, upload: &'a MultipartUpload) -> Attempt<'a, ()>;

    /// The address that identifies this store, with a slash at its end. It has no secret.
    fn address(&self) -> String;

    /// The most keys that [`delete`](Self::delete) takes.
    fn deletions_max(&self) -> usize {
        1_000
    }

    /// Whether the store has ever answered, or its token service is busy. If not, an address may be wrong.
    fn has_answered(&self) -> bool {
        true
    }
}
