//! Uploads a segment: the log, the indexes, and last the object that marks it as complete.

use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep_until, timeout};

use super::chunks::{CHUNKS_MAX, pack};
use super::layout::{INDEXES, LOG, Layout, MANIFEST, index_suffix};
use super::manifest::{self, INDEX_BYTES_MAX, Written};
use super::sealing::DataKey;
use super::settings::Compression;
use super::{Archive, Copied, Error, IndexKind, SegmentKey, SegmentUpload, Shared};
use crate::object_store::{Upload, run_blocking};
use vltava_log::files::{File, read_exact_at};
use vltava_protocol::wire::compression::Codec;
use vltava_protocol::wire::records::BatchHeader;

/// The timeout for removing the objects of a failed upload. The store is probably unavailable.
const TIDYING_MAX: Duration = Duration::from_secs(5);

/// Supplies a byte range of a segment's batches when no file holds them.
pub type Feed = Arc<dyn Fn(Range<u64>) -> Fed + Send + Sync>;
type Fed = Pin<Box<dyn Future<Output = Result<Vec<u8>, Error>> + Send>>;

/// The compression and encryption of a remote segment's bytes.
#[derive(Clone, Default)]
struct Packing {
    compresses: bool,
    key: Option<Arc<DataKey>>,
}

impl SegmentUpload {
    /// The segment's indexes, in the order of [`IndexKind`].
    fn indexes(&self) -> [Option<&Bytes>; 5] {
        let offsets = Some(&self.offset_index);
        let times = Some(&self.time_index);
        let producers = Some(&self.producers);
        let epochs = Some(&self.leader_epoch_checkpoint);
        [offsets, times, producers, epochs, self.transactions.as_ref()]
    }
}

impl Archive {
    /// Uploads a segment. Each request has a deadline. After a failure it tries to remove what it has written; if the
    /// future is dropped, whole objects may stay.
    pub async fn copy(&self, segment: SegmentUpload) -> Result<Copied, Error> {
        self.copy_fed(segment, None, None).await
    }

    /// Uploads a segment, and returns its stored size with its custom metadata. After a failure it
    /// tries to remove what it has written.
    ///
    /// The batches normally come from the segment's file. That of a diskless topic has only
    /// references to batches, so the caller passes a `feed`, which returns the bytes for a range of
    /// the segment. If `master` names a master key, an encrypted remote segment can be read only
    /// with that key.
    pub async fn copy_fed(
        &self,
        segment: SegmentUpload,
        feed: Option<Feed>,
        master: Option<Arc<str>>,
    ) -> Result<Copied, Error> {
        let shared = self.0.clone();
        let task = async move {
            let layout = &shared.settings.layout;
            // The beginning that the keys of all objects of this segment share.
            let stem = layout.stem(&segment.key)?;
            match shared.write(&segment, &stem, feed, master).await {
                Ok(stored_bytes) => {
                    let fields = shared.settings.fields;
                    let custom_metadata =
                        layout.custom_metadata(&segment.key, stored_bytes, fields);
                    Ok(Copied { custom_metadata, stored_bytes })
                }
                Err(error) => {
                    // The outcome of this clean-up does not matter: the upload's own error is
                    // returned.
                    let keys = layout.endings().iter().map(|ending| format!("{stem}{ending}"));
                    let _ = timeout(TIDYING_MAX, shared.store.delete(keys.collect())).await;
                    Err(error.about(&layout.name(&segment.key)))
                }
            }
        };
        // The upload runs as a task of the archive's worker. Dropping this future aborts it.
        self.0.worker.run(task).await
    }

    /// Rewraps the key of an encrypted remote segment with another master key, or with none. Only its manifest is
    /// written.
    pub async fn rewrap(&self, key: &SegmentKey, master: Option<String>) -> Result<(), Error> {
        let shared = self.0.clone();
        let layout = &self.0.settings.layout;
        let store = shared.store.clone();
        let object = layout.stem(key)? + MANIFEST;
        let task = async move {
            let old = store.get(&object, manifest::BYTES_MAX).await?;
            let new = run_blocking(move || {
                manifest::rewrap(&old, shared.keys.as_ref(), &shared.masters(), master.as_deref())
            });
            store.put(&object, new.await?.into()).await
        };
        let outcome = self.0.worker.run(task).await;
        // The cached manifest would go on working after its new master key is destroyed.
        self.forget(key, 0..0);
        outcome.map_err(|error| error.about(&layout.name(key)))
    }
}

impl Shared {
    /// Uploads all objects of a segment, and returns their total size. `stem` is the common
    /// beginning of their keys.
    async fn write(
        self: &Arc<Self>,
        segment: &SegmentUpload,
        stem: &str,
        feed: Option<Feed>,
        master: Option<Arc<str>>,
    ) -> Result<u64, Error> {
        // Refuse a segment or an index that is too large to be read back. Positions in a segment
        // have 31 bits. The 64 bytes leave room for the nonce and the tag that encryption adds to
        // an index.
        let has_large_index = segment
            .indexes()
            .into_iter()
            .flatten()
            .any(|index| index.len() >= INDEX_BYTES_MAX - 64);
        if i32::try_from(segment.size).is_err() || has_large_index {
            return Err(Error::Refused(
                "the segment or one of its indexes is too large".to_owned(),
            ));
        }

        match self.settings.layout {
            Layout::Aiven(_) => self.write_objects(segment, stem, feed, master).await,
            Layout::Kafka => {
                // Each index is an object of its own. The log comes last, and completes the
                // segment.
                let mut stored_bytes = 0;
                for (kind, index) in IndexKind::ALL.into_iter().zip(segment.indexes()) {
                    if let Some(index) = index {
                        stored_bytes += self
                            .put(format!("{stem}{}", index_suffix(kind)), index.clone())
                            .await?;
                    }
                }
                let (log_bytes, _) =
                    self.write_log(segment, stem, &Packing::default(), feed).await?;
                Ok(stored_bytes + log_bytes)
            }
        }
    }

    /// Uploads a segment in Aiven's format: the log, the joined indexes, and last the manifest.
    /// Returns their total size.
    async fn write_objects(
        self: &Arc<Self>,
        segment: &SegmentUpload,
        stem: &str,
        feed: Option<Feed>,
        master: Option<Arc<str>>,
    ) -> Result<u64, Error> {
        let shared = self.clone();
        let log = segment.log.clone();
        let chunk_bytes = self.settings.chunk_bytes;
        let indexes = segment.indexes().map(Option::<&Bytes>::cloned);
        // The manifest lists the size of every compressed chunk. With too many, store them
        // uncompressed.
        let may_compress = segment.size.div_ceil(chunk_bytes) <= CHUNKS_MAX;

        // Prepare on a blocking thread: making the key and encrypting the indexes take CPU time,
        // and the choice of compression may read the disk.
        let prepared = run_blocking(move || {
            // With encryption, the segment gets a new data key. Its manifest stores the key in an
            // encrypted ("wrapped") form.
            let new_key = match &shared.keys {
                Some(keys) => Some(keys.new_key(&shared.masters(), master.as_deref())?),
                None => None,
            };
            let (key, wrapped_key) = new_key.unzip();

            let seal = |index: Bytes| match &key {
                Some(key) if !index.is_empty() => key.seal(&index).into(),
                _ => index,
            };
            let indexes = indexes.map(|index| index.map(seal));
            let compresses = may_compress && should_compress(shared.settings.compression, &*log);
            Ok((Packing { compresses, key: key.map(Arc::new) }, wrapped_key, indexes))
        });
        let (packing, wrapped_key, indexes) = prepared.await?;

        let (mut stored_bytes, chunk_sizes) = self.write_log(segment, stem, &packing, feed).await?;
        let joined = indexes.iter().flatten().cloned().collect::<Vec<_>>().concat();
        stored_bytes += self.put(format!("{stem}{INDEXES}"), joined.into()).await?;

        let index_sizes = indexes.map(|index| index.map(|index| index.len()));
        let written = Written {
            chunk_bytes,
            sizes: packing.compresses.then_some(chunk_sizes),
            indexes: index_sizes,
            key: wrapped_key,
        };
        let manifest = manifest::encode(segment, &written);
        Ok(stored_bytes + self.put(format!("{stem}{MANIFEST}"), manifest.into()).await?)
    }

    /// Uploads the segment's records, compressed and encrypted as `packing` says. They come from
    /// `feed` if there is one, and else from the segment's file.
    ///
    /// Returns the size of the object, and those of its chunks if they are compressed.
    async fn write_log(
        &self,
        segment: &SegmentUpload,
        stem: &str,
        packing: &Packing,
        feed: Option<Feed>,
    ) -> Result<(u64, Vec<u32>), Error> {
        let chunk_bytes = self.settings.chunk_bytes;
        let mut step_bytes = self.settings.piece_bytes;
        if packing.compresses || packing.key.is_some() {
            // Chunks are compressed and encrypted one by one, so each step must consist of whole
            // chunks.
            step_bytes = chunk_bytes * (step_bytes / chunk_bytes).max(1);
        }

        let key = format!("{stem}{LOG}");
        let mut upload = Upload::new(&self.store, &key, self.settings.part_bytes);
        let mut sizes = Vec::new();
        // Read, compress and encrypt one step at a time, so that memory stays bounded.
        for start in (0..segment.size).step_by(step_bytes as usize) {
            let log = segment.log.clone();
            let packing = packing.clone();
            let range = start..segment.size.min(start + step_bytes);
            let (bytes, chunk_sizes) = match &feed {
                Some(feed) => {
                    let plain = feed(range).await?;
                    run_blocking(move || Ok(packing.apply(plain, chunk_bytes))).await?
                }
                None => run_blocking(move || packing.read(&*log, range, chunk_bytes)).await?,
            };
            sizes.extend(chunk_sizes);
            // Wait until the limit on the upload rate allows these bytes.
            self.pace(bytes.len()).await;
            upload.write(&bytes).await?;
        }

        let size = upload.finish().await?;
        // The local segment will be deleted, so check that the store really shows the object.
        let stored_bytes = self.confirm(&key, size).await?;
        Ok((stored_bytes, sizes))
    }

    /// Uploads one object within the rate limit, and returns its size once the store shows it.
    async fn put(&self, key: String, bytes: Bytes) -> Result<u64, Error> {
        let size = bytes.len();
        self.pace(size).await;
        self.store.put(&key, bytes).await?;
        self.confirm(&key, size as u64).await
    }

    /// Returns the size of an object once the store shows it. A write receipt is not enough for data that will soon
    /// exist nowhere else.
    async fn confirm(&self, key: &str, size: u64) -> Result<u64, Error> {
        self.store.confirm(key, size).await.map(|()| size)
    }

    /// Waits until the upload rate limit allows `bytes` more.
    async fn pace(&self, bytes: usize) {
        let Some(rate) = self.settings.upload_rate else { return };
        let turn = {
            let mut free_at = self.uploads_free_at.lock();
            let now = Instant::now();
            let turn = free_at.map_or(now, |free_at| free_at.max(now));
            *free_at = Some(turn + Duration::from_secs_f64(bytes as f64 / rate as f64));
            turn
        };
        sleep_until(turn).await;
    }
}

impl Packing {
    /// A range of the log as it is stored, with the sizes of its chunks if they are compressed.
    fn read(
        &self,
        log: &dyn File,
        range: Range<u64>,
        chunk_bytes: u64,
    ) -> Result<(Vec<u8>, Vec<u32>), Error> {
        let mut plain = vec![0; (range.end - range.start) as usize];
        read_exact_at(log, &mut plain, range.start).map_err(|error| {
            Error::Damaged(format!("the local segment cannot be read: {error}"))
        })?;
        Ok(self.apply(plain, chunk_bytes))
    }

    /// Packs whole chunks. Returns the stored bytes, and the sizes of the chunks if they are
    /// compressed.
    fn apply(&self, plain: Vec<u8>, chunk_bytes: u64) -> (Vec<u8>, Vec<u32>) {
        if !self.compresses && self.key.is_none() {
            return (plain, Vec::new());
        }
        let mut stored = Vec::new();
        let mut sizes = Vec::new();
        for chunk in plain.chunks(chunk_bytes as usize) {
            let packed = pack(chunk, self.compresses, self.key.as_deref());
            if self.compresses {
                sizes.push(packed.len() as u32);
            }
            stored.extend_from_slice(&packed);
        }
        (stored, sizes)
    }
}

/// Whether to compress a segment. As in the plug-in, the heuristic says no if the first batch is unreadable.
fn should_compress(compression: Compression, log: &dyn File) -> bool {
    if compression != Compression::Heuristic {
        return compression == Compression::Always;
    }
    let mut front = [0; BatchHeader::SIZE];
    let header =
        read_exact_at(log, &mut front, 0).ok().and_then(|()| BatchHeader::parse(&front).ok()?);
    header.is_some_and(|header| matches!(header.codec(), Ok(Codec::None)))
}
