//! Brings the remote segments that a topic had before its master key under that key.
//!
//! A segment that the store's RSA key encrypts only needs a new manifest. An unencrypted one is
//! uploaded again under a new id, and that *twin* is compared with it byte by byte before it counts
//! as finished. The original is deleted in a later round, when readers have turned to the twin.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use tokio::time::timeout;

use crate::copying::{deadline_ms, still_leads_same_log};
use crate::failure::Failure;
use crate::machine::ids;
use crate::progress::Failing;
use crate::{Tiering, duration};
use vltava_log::files::memory::MemoryFiles;
use vltava_log::files::{File, Files};
use vltava_objects::archive::{
    Archive, Error as StoreError, Feed, IndexKind, SegmentKey, SegmentUpload, masters_in,
    with_masters,
};
use vltava_protocol::types::{LeaderEpoch, Millis, Offset, Uuid};
use vltava_protocol::wire::records::BatchHeader;
use vltava_replicas::partition::replica::Replica;
use vltava_replicas::remote_log::{RemoteSegment, RemoteSegmentState, RemoteSegments};

/// The time after which a round begins no further segment, so that retention gets its turn.
const ROUND_MS: Millis = 10_000;
/// The pause after a failure. Each attempt adds records to `__remote_log_metadata`.
const RETRY_MS: Millis = 60_000;
/// The bytes that are compared at a time.
const STEP_BYTES: usize = 4 << 20;

const BUCKET_IS_PLAIN: &str = "set rsm.config.encryption.enabled=true";

fn has_master(copy: &RemoteSegment) -> bool {
    !masters_in(copy.custom_metadata()).is_empty()
}

/// What tells that two remote segments have the same batches.
fn content_of(copy: &RemoteSegment) -> (Offset, Offset, u32, Vec<(LeaderEpoch, Offset)>) {
    let epochs = copy.epochs().map(|entry| (entry.epoch, entry.start_offset)).collect();
    (copy.start_offset, copy.end_offset, copy.size, epochs)
}

impl Tiering {
    /// Does one round for a partition that this node leads, and notes a failure for the operator.
    pub(super) async fn encrypt_older(&self, replica: &Replica) {
        let Some(master) = replica.settings().log.encryption_key.clone() else {
            self.progress_table.change(&replica.id, |progress| progress.encrypt_failure = None);
            return;
        };
        let now = self.monotonic_now();
        let is_due = self.progress_table.change(&replica.id, |progress| progress.encrypt_at <= now);
        if is_due != Some(true) {
            return;
        }

        let failure = self.encrypt_round(replica, &master).await.err().map(Failure::explain);
        let now = self.monotonic_now();
        self.progress_table.change(&replica.id, |progress| {
            if failure.is_some() {
                progress.encrypt_at = now + RETRY_MS;
            }
            let before = progress.encrypt_failure.take();
            progress.encrypt_failure = failure.map(|why| Failing::after(before, why, now));
        });
    }

    /// Deletes the originals that have got twins in earlier rounds, and encrypts further segments.
    async fn encrypt_round(&self, replica: &Replica, master: &Arc<str>) -> Result<(), Failure> {
        let Some(copies) = self.tier().segments(&replica.id) else { return Ok(()) };
        let finished = copies.iter().filter(|copy| copy.state == RemoteSegmentState::Finished);
        let (encrypted, older): (Vec<_>, Vec<_>) = finished.partition(|copy| has_master(copy));
        if older.is_empty() {
            return Ok(());
        }
        if !self.tier().storage.is_encrypted() {
            return Err(Failure::Lasting(BUCKET_IS_PLAIN.to_owned()));
        }
        if !self.tier().storage.has_master(master) {
            return Err(Failure::Lasting(format!("the master key {master} is missing")));
        }

        let twins = BTreeSet::from_iter(encrypted.into_iter().map(content_of));
        let (replaced, due): (Vec<_>, Vec<_>) =
            older.into_iter().partition(|copy| twins.contains(&content_of(copy)));
        let may_delete = !self.node.table.deletions().is_paused();
        if !replaced.is_empty() && may_delete && replica.still_leads().await {
            self.delete(&copies, &Vec::from_iter(replaced.into_iter().cloned())).await?;
        }

        let end = self.monotonic_now() + ROUND_MS;
        let unreadable = self.progress_table.change(&replica.id, |progress| {
            progress.unreadable.retain(|id, _| copies.get(*id).is_some());
            progress.unreadable.clone()
        });
        let unreadable = unreadable.unwrap_or_default();
        for copy in due.into_iter().filter(|copy| !unreadable.contains_key(&copy.id)) {
            let is_wanted = replica.settings().log.encryption_key.as_ref() == Some(master);
            if self.monotonic_now() >= end || !is_wanted || !replica.still_leads().await {
                break;
            }
            match self.encrypt(replica, &copies, copy, master).await {
                Ok(()) => {}
                // One damaged segment must not keep the later ones unencrypted.
                Err(Failure::Lasting(why)) => {
                    self.progress_table
                        .change(&replica.id, |progress| progress.unreadable.insert(copy.id, why));
                }
                Err(failure) => return Err(failure),
            }
        }
        unreadable.into_values().next().map_or(Ok(()), |why| Err(Failure::Lasting(why)))
    }

    /// Makes `copy` need the master key, or gives it a twin that does.
    async fn encrypt(
        &self,
        replica: &Replica,
        copies: &RemoteSegments,
        copy: &RemoteSegment,
        master: &Arc<str>,
    ) -> Result<(), Failure> {
        let storage = &self.tier().storage;
        let mut encrypted = copy.clone();
        if storage.has_data_key(&copies.key(copy)).await? {
            // The manifest comes first: a segment whose metadata names the key is not tried again.
            storage.rewrap(&copies.key(copy), Some(master.to_string())).await?;
        } else {
            encrypted.id = ids::for_cluster(Uuid::random(), &self.node.cluster_id);
            encrypted.state = RemoteSegmentState::Started;
            encrypted.changed_at = self.tier().clock.now();
            encrypted.set_custom_metadata(None);
            if let Err(failure) =
                self.upload_twin(replica, copies, copy, &mut encrypted, master).await
            {
                self.progress_table
                    .change(&replica.id, |progress| progress.given_up.insert(encrypted.id));
                return Err(failure);
            }
        }

        let metadata = with_masters(encrypted.custom_metadata(), &[master.to_string()]);
        encrypted.set_custom_metadata(metadata.as_deref());
        self.mark(copies.partition(), [&encrypted], RemoteSegmentState::Finished).await?;
        if encrypted.id != copy.id && self.is_deleted(replica, &encrypted) {
            // The twin was deleted before all its objects were written, so remove them.
            drop(storage.delete(&[copies.key(&encrypted)]).await);
        }
        Ok(())
    }

    /// Records `twin` as started, uploads it with the bytes of `original`, and compares the two.
    async fn upload_twin(
        &self,
        replica: &Replica,
        copies: &RemoteSegments,
        original: &RemoteSegment,
        twin: &mut RemoteSegment,
        master: &Arc<str>,
    ) -> Result<(), Failure> {
        let storage = &self.tier().storage;
        let leader_epoch = replica.leader_epoch();
        let source = copies.key(original);
        let size = storage.size(&source).await?;
        let upload = SegmentUpload {
            key: copies.key(twin),
            end_offset: twin.end_offset,
            max_timestamp: twin.max_timestamp,
            broker_id: self.node.node_id,
            event_timestamp: twin.changed_at,
            leader_epochs: twin.epochs().map(|entry| (entry.epoch, entry.start_offset)).collect(),
            // With a feed, the file only tells whether the batches are compressed already.
            log: file_with(&storage.read(&source, 0, BatchHeader::SIZE).await?)?,
            size,
            offset_index: index(storage, &source, IndexKind::Offset).await?,
            time_index: index(storage, &source, IndexKind::Time).await?,
            producers: index(storage, &source, IndexKind::Producers).await?,
            leader_epoch_checkpoint: index(storage, &source, IndexKind::LeaderEpochs).await?,
            transactions: storage.index(&source, IndexKind::Transactions).await?,
        };

        self.wait_for_quota(size).await;
        self.announce(copies.partition(), twin).await?;
        let copying = async {
            let feed = Some(feed(storage, &source));
            let copied = storage.copy_fed(upload, feed, Some(master.clone())).await?;
            twin.set_custom_metadata(copied.custom_metadata.as_deref());
            // A fault of the first download or of the cache must not be compared with itself.
            storage.forget(&source, 0..u64::MAX);
            are_equal(storage, &source, &copies.key(twin), size).await
        };
        // The bytes travel four times, and the longest deadline of an upload allows for that.
        let are_same = timeout(duration(deadline_ms(size, u32::MAX)), copying)
            .await
            .map_err(|_| Failure::Passing("the upload timed out".to_owned()))??;

        if !are_same {
            return Err(Failure::Passing("the encrypted copy differs from the segment".to_owned()));
        }
        if !still_leads_same_log(replica, leader_epoch) {
            return Err(Failure::Passing("this broker no longer leads".to_owned()));
        }
        Ok(())
    }
}

/// A file in memory with these `bytes`.
fn file_with(bytes: &[u8]) -> Result<Arc<dyn File>, Failure> {
    let files = MemoryFiles::new();
    let created = files.create_dir(Path::new("/")).and_then(|()| files.create(Path::new("/log")));
    let written = created.and_then(|file| file.write_at(bytes, 0).map(|()| file));
    written.map_err(|error| Failure::Passing(error.to_string()))
}

/// An index that every remote segment has.
async fn index(storage: &Archive, key: &SegmentKey, kind: IndexKind) -> Result<Bytes, StoreError> {
    Ok(storage.index(key, kind).await?.unwrap_or_default())
}

/// Supplies the batches of the remote segment `source`.
fn feed(storage: &Archive, source: &SegmentKey) -> Feed {
    let storage = storage.clone();
    let source = source.clone();
    Arc::new(move |range: Range<u64>| {
        let storage = storage.clone();
        let source = source.clone();
        Box::pin(async move {
            let len = (range.end - range.start) as usize;
            storage.read(&source, range.start, len).await.map(Vec::from)
        })
    })
}

/// Whether two remote segments of `size` bytes have the same batches and indexes in the store.
async fn are_equal(
    storage: &Archive,
    original: &SegmentKey,
    twin: &SegmentKey,
    size: u64,
) -> Result<bool, StoreError> {
    for kind in IndexKind::ALL {
        if index(storage, original, kind).await? != index(storage, twin, kind).await? {
            return Ok(false);
        }
    }
    for position in (0..size).step_by(STEP_BYTES) {
        let wanted = storage.read(original, position, STEP_BYTES).await?;
        if storage.read(twin, position, STEP_BYTES).await? != wanted {
            return Ok(false);
        }
    }
    Ok(true)
}
