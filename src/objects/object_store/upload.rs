//! Writes an object of any size with the memory of one part. A small one takes a single request.

use std::ops::Range;

use bytes::Bytes;

use super::backend::{Attempt, Backend, Failure, MultipartUpload};
use super::receipt::{self, Proof};
use super::{Error, Store};

/// An object that is being written. If it is dropped before its end, the upload is aborted: its parts would cost money
/// for ever.
pub struct Upload {
    store: Store,
    key: String,
    part_bytes: usize,
    buffer: Vec<u8>,
    multipart: Option<MultipartUpload>,
    /// The uploaded parts that the store's response did not verify, with their SHA-256. Read back at the end.
    unproven: Vec<(Range<u64>, Vec<u8>)>,
}

impl Upload {
    /// All parts but the last have exactly `part_bytes`, as some stores demand.
    pub fn new(store: &Store, key: &str, part_bytes: usize) -> Self {
        let store = store.clone();
        let key = key.to_owned();
        Self { store, key, part_bytes, buffer: Vec::new(), multipart: None, unproven: Vec::new() }
    }

    /// Appends bytes.
    pub async fn write(&mut self, mut bytes: &[u8]) -> Result<(), Error> {
        while !bytes.is_empty() {
            if self.buffer.len() == self.part_bytes {
                self.send_part(false).await?;
            }
            let (fitting, rest) =
                bytes.split_at(bytes.len().min(self.part_bytes - self.buffer.len()));
            self.buffer.reserve_exact(fitting.len());
            self.buffer.extend_from_slice(fitting);
            bytes = rest;
        }
        Ok(())
    }

    /// Uploads the buffer as the next part. The first part begins the multipart upload.
    async fn send_part(&mut self, is_last: bool) -> Result<(), Error> {
        let store = &self.store.0;
        let key = self.key.as_str();
        let multipart = match &mut self.multipart {
            Some(multipart) => multipart,
            none => {
                let id = store.repeat(key, 0, &|| store.backend.begin(key)).await?;
                none.insert(MultipartUpload {
                    key: key.to_owned(),
                    id,
                    tags: Vec::new(),
                    size: 0,
                    is_ending: false,
                })
            }
        };

        multipart.is_ending = is_last;
        let body = Bytes::from(std::mem::take(&mut self.buffer));
        let so_far = &*multipart;
        let size = body.len() as u64;
        // `tag` is the store's receipt for the part, which is needed to complete the upload.
        let (tag, proof) =
            store.repeat(key, size, &|| part(&*store.backend, so_far, &body)).await?;
        // If the store's answer does not prove that it has exactly these bytes, remember their
        // range and hash. They are read back and compared when the upload is complete.
        if proof == Proof::NeedsReading {
            let hash = receipt::hashing(&body, receipt::sha256).await?;
            self.unproven.push((multipart.size..multipart.size + size, hash));
        }

        multipart.tags.push(tag);
        multipart.size += size;
        // Reuse the buffer for the upload's next part: its pages are already mapped.
        self.buffer = body.into();
        self.buffer.clear();
        Ok(())
    }

    /// Completes the upload, and returns the object's size.
    pub async fn finish(mut self) -> Result<u64, Error> {
        if self.multipart.is_some() {
            self.send_part(true).await?;
        }
        let Some(multipart) = &self.multipart else {
            let body = Bytes::from(std::mem::take(&mut self.buffer));
            let size = body.len() as u64;
            return self.store.put(&self.key, body).await.map(|()| size);
        };

        let store = &self.store.0;
        let size = multipart.size;
        // A store may copy the parts to join them. That is faster than a transfer, so the timeout counts a fraction of
        // the size.
        store.repeat(&self.key, size / 64, &|| complete(&*store.backend, multipart)).await?;
        self.multipart = None;
        for (range, hash) in &self.unproven {
            let attempt = || receipt::check_range(&*store.backend, &self.key, range, hash);
            store.repeat(&self.key, range.end - range.start, &attempt).await?;
        }
        Ok(size)
    }
}

/// One attempt to upload the next part of a multipart upload. Returns its ETag.
fn part<'a>(
    backend: &'a dyn Backend,
    multipart: &'a MultipartUpload,
    body: &'a Bytes,
) -> Attempt<'a, (String, Proof)> {
    Box::pin(async move {
        let receipt = backend.part(multipart, body.clone()).await?;
        let proof = receipt.compare(body).await?;
        let tag = receipt
            .tag
            .ok_or_else(|| receipt::not_stored("the store returned no ETag for a part"))?;
        Ok((tag, proof))
    })
}

/// One attempt to complete the multipart upload, and to confirm the object.
fn complete<'a>(backend: &'a dyn Backend, multipart: &'a MultipartUpload) -> Attempt<'a, ()> {
    Box::pin(async move {
        match backend.complete(multipart).await {
            // An earlier attempt may have ended the upload, and lost its answer.
            Ok(()) | Err(Failure { error: Error::NotFound(_), .. }) => {
                receipt::check_size(backend, &multipart.key, multipart.size).await
            }
            Err(failure) => Err(failure),
        }
    })
}

impl Drop for Upload {
    fn drop(&mut self) {
        let (Some(multipart), Ok(runtime)) =
            (self.multipart.take(), tokio::runtime::Handle::try_current())
        else {
            return;
        };
        let store = self.store.0.clone();
        runtime.spawn(async move {
            match store.repeat(&multipart.key, 0, &|| store.backend.abort(&multipart)).await {
                Ok(()) | Err(Error::NotFound(_)) => {}
                Err(error) => {
                    tracing::warn!(
                        "cannot abort a failed upload, so its parts stay in the store: {error}"
                    )
                }
            }
        });
    }
}
