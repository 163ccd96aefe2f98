//! Remote segments in an object store (KIP-405), in the format of Aiven's plug-in or of Kafka's test plug-in.
//!
//! Read `settings` and `layout` (the names of objects), then `manifest` with `chunks`, `sealing` and `rsa` (their
//! bytes), then `writing`, `reading` with `cache`, and `listing`. Transfers run on the thread of `worker`.
//! `shared` has the objects of diskless topics, and `place` notices settings that lead to another store.
//!
//! Invariants:
//! * The object that marks a remote segment as complete is written last. An upload succeeds only when the store shows
//!   all its objects.
//! * Bytes from a store are untrusted: they cause no panic, and no size in them is accepted beyond a limit. Batches and
//!   the content of indexes are not checked here: the reader does that.
//! * One download serves all readers of the same bytes, and continues even if they all give up.
//! * No error of the cache's disk fails a read.
//! * No error or log line has a secret, or the prefix of the keys.

mod cache;
mod chunks;
mod cloud_settings;
mod layout;
mod listing;
mod manifest;
mod place;
mod reading;
mod rsa;
mod sealing;
mod settings;
mod shared;
#[cfg(test)]
mod tests;
mod worker;
mod writing;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;

pub use crate::object_store::Error;
use crate::object_store::Store;
use crate::ownership::Ownership;
use cache::Cache;
pub use layout::{masters_in, with_masters};
use sealing::KeyRing;
pub use settings::Settings;
pub use shared::Names;
use vltava_log::encryption::MasterKeys;
use vltava_log::files::{File, Files};
use vltava_protocol::clock::Clock;
use vltava_protocol::types::{LeaderEpoch, Millis, NodeId, Offset, PartitionId, TopicId, Uuid};
use worker::Worker;
pub use writing::Feed;

/// The identity of one remote segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentKey {
    /// The topic's name.
    pub topic: String,
    pub topic_id: TopicId,
    /// The partition's number.
    pub partition: PartitionId,
    /// The segment's base offset.
    pub start_offset: Offset,
    /// The id of the remote segment. Each attempt to upload a segment has a new one.
    pub id: Uuid,
    /// The custom metadata that [`Archive::copy`] returned. It may name another location than the settings do.
    pub custom_metadata: Option<Bytes>,
}

/// One of the files beside a segment, in the order in which they are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum IndexKind {
    /// `.index`.
    Offset,
    /// `.timeindex`.
    Time,
    /// The snapshot of the producers at the segment's end.
    Producers,
    /// `leader-epoch-checkpoint`, up to the segment's end.
    LeaderEpochs,
    /// `.txnindex`.
    Transactions,
}

impl IndexKind {
    /// All kinds, in their order.
    pub const ALL: [Self; 5] =
        [Self::Offset, Self::Time, Self::Producers, Self::LeaderEpochs, Self::Transactions];
}

#[derive(Clone, Debug)]
pub struct SegmentUpload {
    /// The name of the remote segment.
    pub key: SegmentKey,
    /// The last offset.
    pub end_offset: Offset,
    /// The newest timestamp.
    pub max_timestamp: Millis,
    /// The node that uploads it.
    pub broker_id: NodeId,
    /// The time at which the upload begins.
    pub event_timestamp: Millis,
    /// The segment's epochs, with their first offsets in it.
    pub leader_epochs: Vec<(LeaderEpoch, Offset)>,
    /// The batches, which are uploaded as they are.
    pub log: Arc<dyn File>,
    /// The size of the batches in bytes.
    pub size: u64,
    /// See [`IndexKind::Offset`].
    pub offset_index: Bytes,
    /// See [`IndexKind::Time`].
    pub time_index: Bytes,
    /// See [`IndexKind::Producers`].
    pub producers: Bytes,
    /// See [`IndexKind::LeaderEpochs`].
    pub leader_epoch_checkpoint: Bytes,
    /// See [`IndexKind::Transactions`].
    pub transactions: Option<Bytes>,
}

/// A finished upload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Copied {
    /// The bytes to keep with the remote segment's metadata, if the settings ask for any.
    pub custom_metadata: Option<Bytes>,
    /// The total size of the uploaded segment's objects, in bytes.
    pub stored_bytes: u64,
}

/// A remote segment as the store shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// The remote segment's key.
    pub key: SegmentKey,
    /// Whether the store has all objects of the remote segment.
    pub is_complete: bool,
    /// Whether the segment has a note of the log start: see [`Archive::note_log_start`].
    pub has_log_start: bool,
    /// The modification time of the remote segment's newest object, by the store's clock.
    pub modified: Millis,
    /// The total size of the remote segment's objects, in bytes.
    pub stored_bytes: u64,
}

/// Counts since the start, and the present state of the cache.
#[derive(Clone, Copy, Debug, Default)]
pub struct Statistics {
    /// Reads of records that the cache has served.
    pub hits: u64,
    /// Reads of records that have waited for a download.
    pub misses: u64,
    /// Downloads that run.
    pub downloads_running: u64,
    /// Downloads that wait for a permit.
    pub downloads_waiting: u64,
    /// The bytes that the cache holds in memory.
    pub memory_bytes: u64,
    /// The bytes that the cache holds on disk.
    pub disk_bytes: u64,
    /// Failed reads and writes of the disk.
    pub disk_errors: u64,
    /// Attempts at requests to the store.
    pub requests: u64,
    /// The requests to the store that were retries.
    pub retries: u64,
}

/// The dependencies that an archive gets from its node.
#[derive(Clone, Debug)]
pub struct Dependencies {
    /// The disk of the cache.
    pub files: Arc<dyn Files>,
    /// The directory of the cache, unless the settings name one. With none, the cache is in memory in any case.
    pub cache_dir: Option<PathBuf>,
    /// The clock for the age of the cache's entries.
    pub clock: Clock,
    /// A store that overrides the configured one. Transfers then run on the caller's runtime, as a simulation needs.
    pub store: Option<Store>,
}

/// The remote segments in a store, with their cache. Clones share everything, and work on any runtime.
#[derive(Clone)]
pub struct Archive(Arc<Shared>);

/// The state that all clones of an [`Archive`] share.
struct Shared {
    settings: Settings,
    store: Store,
    /// The store's address as configured, before any response has corrected it.
    address: String,
    /// The RSA key pairs that wrap the segments' data keys. None unless encryption is enabled.
    keys: Option<KeyRing>,
    masters: Mutex<MasterKeys>,
    cache: Arc<Cache>,
    worker: Worker,
    /// The time from which the upload rate limit allows the next bytes.
    uploads_free_at: Mutex<Option<Instant>>,
}

impl fmt::Debug for Archive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Archive")
    }
}

impl Archive {
    /// Reads the files that the settings name, and empties the cache's directory. It sends nothing.
    pub fn open(settings: &Settings, dependencies: Dependencies) -> Result<Self, String> {
        let keys = settings.key_pairs.as_ref().map(KeyRing::read).transpose()?;
        let (store, worker) = match &dependencies.store {
            Some(store) => (store.clone(), Worker::on_caller()),
            None => (Store::open(&settings.place, settings.retry_policy)?, Worker::start()?),
        };
        let cache = Cache::new(&settings.cache, dependencies, worker.clone());
        let address = store.address();
        Ok(Self(Arc::new(Shared {
            settings: settings.clone(),
            store,
            address,
            masters: Mutex::default(),
            keys,
            cache,
            worker,
            uploads_free_at: Mutex::default(),
        })))
    }

    /// Follows and renews the claim on the objects under the prefix. Ends only with the thread for
    /// transfers.
    pub async fn keep_claim(&self, ownership: Arc<Ownership>) -> Result<(), Error> {
        let keeping = ownership.keep(self.0.store.clone(), self.0.settings.layout.prefix().into());
        let task = async move {
            keeping.await;
            Ok(())
        };
        self.0.worker.run(task).await
    }

    /// Sets the master keys, which the remote segments of encrypted topics need.
    pub fn set_master_keys(&self, masters: MasterKeys) {
        *self.0.masters.lock() = masters;
    }

    /// Whether there is a master key of this name.
    pub fn has_master(&self, name: &str) -> bool {
        self.0.masters().wrap(name, "", &[0; 32]).is_ok()
    }

    /// Whether new remote segments are encrypted.
    pub fn is_encrypted(&self) -> bool {
        self.0.keys.is_some()
    }

    /// Counts since the start, and the present state of the cache.
    pub fn statistics(&self) -> Statistics {
        let (requests, retries) = self.0.store.attempts();
        Statistics { requests, retries, ..self.0.cache.statistics() }
    }
}

impl Shared {
    fn masters(&self) -> MasterKeys {
        self.masters.lock().clone()
    }
}

fn damaged(why: impl Into<String>) -> Error {
    Error::Damaged(why.into())
}
