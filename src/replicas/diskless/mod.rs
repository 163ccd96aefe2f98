//! Diskless topics: the records are in objects that many partitions share, and the logs have references to them
//! (`log::reference`).
//!
//! # The life of a batch
//!
//! 1. `collector` gathers the batches of all partitions, uploads them, and appends their references, which followers
//!    replicate. `gaps` keeps a producer's later batches out after one has failed.
//! 2. For `api::diskless::fetch`, `resolving` turns references into batches, with the objects in `cache`.
//! 3. A reference leaves the log by retention, or when tiered storage or the cleaner has stored the real batch.
//!    `tiering::diskless_deleting` then deletes the objects that no replica needs.
//!
//! # What must stay true
//!
//! * A reference is appended only after the store has taken its object, and no name is used twice.
//! * References are appended in the order in which their batches came, whichever upload ends first.
//! * A batch leaves this module only if it has the checksum that its reference names.
//! * No record of an encrypted topic, and none for an encrypted bucket, enters a shared object.

mod cache;
mod collector;
mod gaps;
mod resolving;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

pub(crate) use collector::{IsLanding, PendingBatch};
pub use resolving::Resolved;

use vltava_config::Config;
use vltava_log::reference::ObjectId;
use vltava_metrics::Family;
use vltava_objects::archive::{self, Archive};
use vltava_protocol::types::{NodeId, Uuid};

/// A broker's state for diskless topics: writes and reads the objects that partitions share.
pub struct Diskless {
    storage: Archive,
    cluster_id: String,
    node: NodeId,
    /// A random id for this run of the broker, so that no object name is used twice.
    run: Uuid,
    limits: Limits,
    collected: Mutex<collector::Collected>,
    cache: Mutex<cache::Cache>,
    /// Signals each time a download into the cache ends.
    downloaded: watch::Sender<()>,
    counts: Counts,
    /// When a read has last found an object missing, and its path.
    missing: Mutex<Option<(Instant, String)>>,
}

/// The settings that begin with `diskless.`.
struct Limits {
    linger: Duration,
    object_bytes: usize,
    buffer_bytes: usize,
    upload: Duration,
}

#[derive(Default)]
struct Counts {
    uploads: AtomicU64,
    upload_errors: AtomicU64,
    upload_bytes: AtomicU64,
    upload_ms: AtomicU64,
    downloads: AtomicU64,
    download_errors: AtomicU64,
    download_bytes: AtomicU64,
    refused: AtomicU64,
    deleted: AtomicU64,
    unknown: AtomicU64,
}

fn count(counter: &AtomicU64, more: usize) {
    counter.fetch_add(more as u64, Ordering::Relaxed);
}

/// The current value of a counter, for a metric.
fn metric_value(counter: &AtomicU64) -> f64 {
    counter.load(Ordering::Relaxed) as f64
}

impl Limits {
    fn from_config(config: &Config) -> Self {
        Self {
            linger: Duration::from_millis(config.diskless_linger_ms().unsigned_abs().into()),
            object_bytes: config.diskless_object_bytes().unsigned_abs() as usize,
            buffer_bytes: config.diskless_buffer_bytes().unsigned_abs() as usize,
            upload: Duration::from_millis(
                config.diskless_upload_timeout_ms().unsigned_abs().into(),
            ),
        }
    }
}

impl Diskless {
    /// Creates the state for one run of the broker. It sends no request.
    pub(crate) fn new(storage: Archive, cluster_id: &str, config: &Config) -> Arc<Self> {
        let cache_bytes = usize::try_from(config.diskless_cache_bytes()).unwrap_or(usize::MAX);
        Arc::new(Self {
            storage,
            cluster_id: cluster_id.to_owned(),
            node: config.node_id(),
            run: Uuid::random(),
            limits: Limits::from_config(config),
            collected: Mutex::default(),
            cache: Mutex::new(cache::Cache::new(cache_bytes)),
            downloaded: watch::channel(()).0,
            counts: Counts::default(),
            missing: Mutex::default(),
        })
    }

    /// The id of the object with this number among those that this run of the broker writes.
    const fn own_object(&self, number: u64) -> ObjectId {
        ObjectId { node: self.node, run: self.run, number }
    }

    /// The path of an object among those of all clusters.
    pub fn object_path(&self, object: ObjectId) -> String {
        format!("{}/{}", self.cluster_id, object.path())
    }

    /// Whether the store has any shared object of this cluster.
    pub(crate) async fn has_objects(&self) -> Result<bool, archive::Error> {
        let writers = self.storage.list_shared(&self.cluster_id).await?.folders;
        for node in writers.iter().filter(|name| name.parse::<NodeId>().is_ok()) {
            let node_path = format!("{}/{node}", self.cluster_id);
            for folder in self.storage.list_shared(&node_path).await?.folders {
                let listing = self.storage.list_shared(&format!("{node_path}/{folder}")).await?;
                if !listing.objects.is_empty() {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Counts objects that were deleted.
    pub fn count_deleted(&self, objects: usize) {
        count(&self.counts.deleted, objects);
    }

    /// Sets the metric of shared objects that are not deleted because the cluster has no record of them.
    pub fn set_unknown(&self, objects: u64) {
        self.counts.unknown.store(objects, Ordering::Relaxed);
    }

    /// The metrics of diskless topics.
    pub fn families(&self) -> Vec<Family> {
        let counts = &self.counts;
        let buffered = self.collected.lock().bytes();
        let counters = [
            ("vltava_diskless_uploads_total", "Shared objects that were written.", &counts.uploads),
            (
                "vltava_diskless_upload_errors_total",
                "Shared objects that could not be written.",
                &counts.upload_errors,
            ),
            (
                "vltava_diskless_upload_bytes_total",
                "Bytes of the shared objects that were written.",
                &counts.upload_bytes,
            ),
            (
                "vltava_diskless_downloads_total",
                "Reads of shared objects from the store.",
                &counts.downloads,
            ),
            (
                "vltava_diskless_download_errors_total",
                "Reads of shared objects that failed.",
                &counts.download_errors,
            ),
            (
                "vltava_diskless_download_bytes_total",
                "Bytes of shared objects that were read from the store.",
                &counts.download_bytes,
            ),
            (
                "vltava_diskless_refused_batches_total",
                "Batches that were refused because the buffer was full.",
                &counts.refused,
            ),
            (
                "vltava_diskless_deleted_objects_total",
                "Shared objects that were deleted.",
                &counts.deleted,
            ),
        ];

        let seconds = metric_value(&counts.upload_ms) / 1_000.0;
        let cached = self.cache.lock().bytes();
        let others = [
            Family::counter(
                "vltava_diskless_upload_seconds_total",
                "Time of the uploads of the shared objects that were written.",
                seconds,
            ),
            Family::gauge(
                "vltava_diskless_buffer_bytes",
                "Bytes of batches that wait for their upload.",
                buffered as f64,
            ),
            Family::gauge(
                "vltava_diskless_cache_bytes",
                "Bytes of shared objects in the cache.",
                cached as f64,
            ),
            Family::gauge(
                "vltava_diskless_unknown_objects",
                "Shared objects that stay because this cluster has not recorded them.",
                metric_value(&counts.unknown),
            ),
        ];

        let counters = counters
            .map(|(name, help, counter)| Family::counter(name, help, metric_value(counter)));
        counters.into_iter().chain(others).collect()
    }
}
