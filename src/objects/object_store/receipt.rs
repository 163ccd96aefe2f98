//! Decides whether a write is stored. A status proves nothing: a proxy may answer in the store's place.
//!
//! A write counts if the store names the checksum of its bytes. Otherwise the object is read back. For an object that
//! the store has encrypted, whose ETag is no checksum, the size is enough: the signature has covered the bytes.

use std::ops::Range;

use bytes::Bytes;
use md5::{Digest as _, Md5};
use ring::digest::{SHA256, digest};

use super::backend::{Attempt, Backend, Failure, Found};
use super::{Error, run_blocking};
use vltava_protocol::encoding::hex;
use vltava_runtime::faults;

/// The largest body whose checksums are computed on the caller's thread.
pub(super) const HASHED_HERE_MAX: usize = 64 << 10;

/// The store's answer to the write of an object or a part.
#[derive(Clone, Debug, Default)]
pub(super) struct Receipt {
    /// The ETag, with its quotes.
    pub(super) tag: Option<String>,
    pub(super) sha256: Option<Vec<u8>>,
    /// Whether the store says that it has encrypted the bytes.
    pub(super) is_encrypted: bool,
    /// Whether the backend has its own proof: it has synced a file, or compares the store's checksum itself.
    pub(super) is_verified: bool,
}

/// The result of comparing a receipt with the bytes that were sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Proof {
    Complete,
    /// The size of the stored object must be checked.
    NeedsSize,
    /// The bytes must be read back.
    NeedsReading,
}

/// Whether writes are verified.
pub(super) fn is_demanded() -> bool {
    !faults::is_planted("upload-without-receipt")
}

pub(super) fn not_stored(why: &str) -> Error {
    Error::Unavailable(format!("the store does not confirm the upload: {why}"))
}

pub(super) fn other_checksum() -> Error {
    not_stored("its checksum differs from that of the bytes sent")
}

impl Receipt {
    pub(super) fn synced() -> Self {
        Self::verified(String::new())
    }

    pub(super) fn verified(tag: String) -> Self {
        Self { tag: Some(tag), is_verified: true, ..Self::default() }
    }

    /// Compares the receipt with the bytes that were sent. Error: the store has received other bytes.
    pub(super) async fn compare(&self, body: &Bytes) -> Result<Proof, Error> {
        if self.is_verified || !is_demanded() {
            return Ok(Proof::Complete);
        }
        let receipt = self.clone();
        hashing(body, move |body| receipt.proof(body)).await?
    }

    /// Compares the checksums in the receipt with `body`: the SHA-256 if it has one, otherwise the
    /// ETag as an MD5.
    fn proof(&self, body: &[u8]) -> Result<Proof, Error> {
        let Some(tag) = &self.tag else { return Ok(Proof::NeedsReading) };
        if let Some(named) = &self.sha256 {
            return if *named == sha256(body) {
                Ok(Proof::Complete)
            } else {
                Err(other_checksum())
            };
        }

        let md5 = hex(&Md5::digest(body));
        if tag.trim_matches('"').eq_ignore_ascii_case(&md5) {
            Ok(Proof::Complete)
        } else if self.is_encrypted {
            Ok(Proof::NeedsSize)
        } else {
            // An ETag mismatch proves nothing: some stores and web servers compute ETags differently.
            Ok(Proof::NeedsReading)
        }
    }
}

pub(super) fn sha256(body: &[u8]) -> Vec<u8> {
    digest(&SHA256, body).as_ref().to_vec()
}

/// Runs `work` on the bytes, on another thread if they are large.
pub(super) async fn hashing<T: Send + 'static>(
    body: &Bytes,
    work: impl FnOnce(&[u8]) -> T + Send + 'static,
) -> Result<T, Error> {
    if body.len() <= HASHED_HERE_MAX {
        return Ok(work(body));
    }
    let body = body.clone();
    run_blocking(move || Ok(work(&body))).await
}

/// One attempt to write an object, and to verify it.
pub(super) fn put<'a>(
    backend: &'a dyn Backend,
    key: &'a str,
    body: &'a Bytes,
    is_new: bool,
) -> Attempt<'a, ()> {
    Box::pin(async move {
        let receipt = backend.put(key, body.clone(), is_new).await?;
        let size = body.len();
        match receipt.compare(body).await? {
            Proof::Complete => Ok(()),
            Proof::NeedsSize => check_size(backend, key, size as u64).await,
            // One byte more is asked for, which shows an object that is too long.
            Proof::NeedsReading => match read_back(backend, key, 0..size as u64 + 1).await? {
                Some(stored) if stored != *body => {
                    Err(not_stored("the stored bytes differ from those sent").into())
                }
                _ => Ok(()),
            },
        }
    })
}

/// One attempt to verify an object's size. It reads the object's end, which needs only read permission.
pub(super) fn check_size<'a>(backend: &'a dyn Backend, key: &'a str, size: u64) -> Attempt<'a, ()> {
    Box::pin(async move {
        if !is_demanded() {
            return Ok(());
        }
        match read_back(backend, key, size.saturating_sub(1)..size + 1).await? {
            Some(end) if end.len() as u64 != size.min(1) => {
                Err(not_stored("the stored object has a different size").into())
            }
            _ => Ok(()),
        }
    })
}

/// One attempt to verify the SHA-256 of a range of an object.
pub(super) fn check_range<'a>(
    backend: &'a dyn Backend,
    key: &'a str,
    range: &'a Range<u64>,
    hash: &'a [u8],
) -> Attempt<'a, ()> {
    Box::pin(async move {
        let Some(stored) = read_back(backend, key, range.clone()).await? else { return Ok(()) };
        if hashing(&stored, sha256).await? == *hash {
            Ok(())
        } else {
            // Not retriable: the upload has ended, so reading again would find the same wrong bytes.
            Err(Error::Refused("the stored bytes differ from those uploaded".to_owned()).into())
        }
    })
}

/// A range of an object that was just written; none if its storage class allows no reads.
async fn read_back(
    backend: &dyn Backend,
    key: &str,
    range: Range<u64>,
) -> Result<Option<Bytes>, Failure> {
    // The size limit covers the object up to the range's end, because a store may ignore the range.
    let bytes_max = usize::try_from(range.end).unwrap_or(usize::MAX);
    let error = match backend.get(key, Some(range), bytes_max).await {
        Ok(Found::Object(bytes)) => return Ok(Some(bytes)),
        Ok(Found::Archived(_)) => return Ok(None),
        Ok(Found::Missing) => not_stored("the object is not there"),
        Ok(Found::Denied(why)) => Error::Refused(format!("the upload cannot be read back: {why}")),
        Err(Failure { error: Error::Damaged(why), .. }) => not_stored(&why),
        Err(failure) => return Err(failure),
    };
    Err(error.into())
}
