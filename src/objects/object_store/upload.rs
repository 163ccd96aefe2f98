//! Writes an object of any size with the memory of one part. A small one takes a single request.

use bytes::Bytes;

use super::backend::Begun;
use super::{Error, Store};

/// An object that is being written. If it is dropped before its end, the store is told to forget the parts: they would
/// cost money for ever.
pub(crate) struct Upload {
    store: Store,
    key: String,
    part_bytes: usize,
    buffer: Vec<u8>,
    begun: Option<Begun>,
}

impl Upload {
    /// All parts but the last have exactly `part_bytes`, as some stores demand.
    pub(crate) fn new(store: &Store, key: &str, part_bytes: usize) -> Self {
        let (store, key) = (store.clone(), key.to_owned());
        Self { store, key, part_bytes, buffer: Vec::new(), begun: None }
    }

    pub(crate) async fn write(&mut self, mut bytes: &[u8]) -> Result<(), Error> {
        while !bytes.is_empty() {
            if self.buffer.len() == self.part_bytes {
                self.send_part().await?;
            }
            let (some, rest) = bytes.split_at(bytes.len().min(self.part_bytes - self.buffer.len()));
            self.buffer.reserve_exact(some.len());
            self.buffer.extend_from_slice(some);
            bytes = rest;
        }
        Ok(())
    }

    async fn send_part(&mut self) -> Result<(), Error> {
        let (store, key) = (&self.store.0, self.key.as_str());
        let begun = match &mut self.begun {
            Some(begun) => begun,
            none => {
                let id = store.repeat(key, 0, &|| store.backend.begin(key)).await?;
                none.insert(Begun { key: key.to_owned(), id, tags: Vec::new(), size: 0 })
            }
        };
        let body = Bytes::from(std::mem::take(&mut self.buffer));
        let (so_far, size) = (&*begun, body.len() as u64);
        let tag = store.repeat(key, size, &|| store.backend.part(so_far, body.clone())).await?;
        begun.tags.push(tag);
        begun.size += size;
        // The next part takes the same memory, whose pages are there already.
        self.buffer = body.into();
        self.buffer.clear();
        Ok(())
    }

    /// Makes the object, and returns its size.
    pub(crate) async fn finish(mut self) -> Result<u64, Error> {
        if self.begun.is_some() {
            self.send_part().await?;
        }
        let Some(begun) = &self.begun else {
            let body = Bytes::from(std::mem::take(&mut self.buffer));
            let size = body.len() as u64;
            return self.store.put(&self.key, body).await.map(|()| size);
        };
        let (store, size) = (&self.store.0, begun.size);
        // A store may copy the parts to join them, which is faster than a transfer.
        match store.repeat(&self.key, size / 64, &|| store.backend.complete(begun)).await {
            // The first attempt has ended the upload, and its answer was lost.
            Err(Error::NotFound(_)) if self.store.size(&self.key).await == Ok(size) => {}
            outcome => outcome?,
        }
        self.begun = None;
        Ok(size)
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        let (Some(begun), Ok(runtime)) = (self.begun.take(), tokio::runtime::Handle::try_current())
        else {
            return;
        };
        let store = self.store.0.clone();
        runtime.spawn(async move {
            match store.repeat(&begun.key, 0, &|| store.backend.abort(&begun)).await {
                Ok(()) | Err(Error::NotFound(_)) => {}
                Err(error) => {
                    tracing::warn!("the parts of a failed upload stay in the store: {error}")
                }
            }
        });
    }
}
