//! Tiered storage (KIP-405): uploads closed segments to remote storage, deletes them there, and keeps the remote log
//! metadata in the topic `__remote_log_metadata`, which brokers of Kafka may share.
//!
//! Two actors run on a thread of their own, so that no upload delays a request. They reach the metadata topic as
//! clients do, through the inter-broker listener. Reading remote segments is the work of `remote_read`.
//!
//! # In which order to read
//!
//! 1. `machine` has the decisions: which segment is next, which remote segments expire, when each partition's work
//!    runs.
//! 2. [`reader_actor`] follows `__remote_log_metadata` (`reading`), and keeps what it has read in files (`snapshot`).
//!    `writing` adds records, and waits until they are read back.
//! 3. [`actor`] schedules the work of the partitions: `comparing` on every replica, `copying`, `expiring`, `encrypting`
//!    and `rekeying` on leaders, `deleting` for topics that are gone or not tiered any more. It also runs
//!    `diskless_deleting`, which deletes the shared objects of diskless topics by the reports of `reporting`, with the
//!    needs of `strays`, and keeps the files of `notes`.
//! 4. `progress` has each leader's progress, for metrics and warnings. `failure` says whether a retry can help.
//!
//! # The lifecycle of a segment
//!
//! ```text
//! the leader uploads    closed ─▶ checked ─▶ "started" ─▶ objects written ─▶ "finished"
//! each replica          reads "finished" ─▶ compares epochs ─▶ local retention deletes the segment
//! the leader expires    log start moves ─▶ "deleting" ─▶ objects deleted ─▶ "gone"
//! ```
//!
//! # What must stay true
//!
//! * A replica deletes a local segment only when it has read that finished remote segments have its records, epoch by
//!   epoch.
//! * A remote segment has a metadata record before any of its objects exists, and until all are gone.
//! * The log start passes a remote segment before that is deleted.
//! * A remote segment is deleted for a missing topic only when this broker has replayed the topic's removal, or another
//!   has marked the segment. Metadata that merely lacks the topic may come from an old disk snapshot.
//! * No object is deleted that this cluster has not recorded as its own: an old snapshot of the disks knows too little.
//! * Only the cluster that owns the objects deletes or replaces one: a copy of its disks lists the same objects.
//! * No record is written that would stop a Kafka broker from reading `__remote_log_metadata`.
//! * Every wait for the object store or the metadata topic has a timeout. Failures are retried forever, with backoff.
//!
//! # Other files
//!
//! * `machine/backlog.rs` decides which segments are due for upload, and `copying.rs`
//!   uploads one.
//! * `machine/expiry.rs` decides which remote segments expire, and `deleting.rs` deletes them.

pub mod actor;
mod comparing;
mod copying;
mod deleting;
mod diskless_deleting;
mod encrypting;
mod expiring;
mod failure;
mod machine;
mod notes;
mod progress;
pub mod reader_actor;
mod reading;
mod rekeying;
mod reporting;
mod settings;
mod snapshot;
mod strays;
mod writing;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;

pub use notes::Notes;

use vltava_config::MetadataSettings;
use vltava_log::files::Files;
use vltava_metadata::Image;
use vltava_metrics::Page;
use vltava_objects::ownership::Ownership;
use vltava_protocol::types::{Millis, NodeId, TopicIdPartition};
use vltava_replicas::coordinator_runtime::peers::Peers;
use vltava_replicas::partition::table::PartitionTable;
use vltava_replicas::remote_log::Tier;

/// The parts of the node that tiered storage uses.
pub struct Dependencies {
    pub node_id: NodeId,
    pub cluster_id: String,
    /// The store, and the remote log metadata in memory.
    pub tier: Arc<Tier>,
    /// The settings of the topic `__remote_log_metadata`.
    pub settings: MetadataSettings,
    /// The node's replicas.
    pub table: Arc<PartitionTable>,
    /// The cluster's metadata.
    pub image: Arc<ArcSwap<Image>>,
    /// The file system, and the directory for snapshots of the remote log metadata.
    pub snapshots: (Arc<dyn Files>, PathBuf),
    /// The local files in which the broker records facts about its object store.
    pub notes: Arc<Notes>,
    /// Whether the objects belong to this cluster, and not to one whose disks it has a copy of.
    pub ownership: Arc<Ownership>,
    /// Connections for reading `__remote_log_metadata`, on which each fetch waits for records.
    pub readers: Peers,
    /// Connections for writing to `__remote_log_metadata`.
    pub writers: Peers,
    /// Connections for requests that a broker forwards to the controller.
    pub forwarders: Peers,
}

/// The state that the uploader, the metadata reader and their tasks share. It outlives a restart of either actor.
pub struct Tiering {
    node: Dependencies,
    progress_table: progress::ProgressTable,
    /// The quota of all uploads.
    pace: Mutex<vltava_protocol::bucket::Bucket>,
    /// The partitions whose remote segments are all being deleted. They are not compared with logs meanwhile.
    purging: Mutex<BTreeSet<TopicIdPartition>>,
    /// When each kind of warning was last logged.
    warned_at: Mutex<BTreeMap<&'static str, Millis>>,
}

impl Tiering {
    /// Tiered storage that has done nothing yet.
    pub fn new(node: Dependencies) -> Arc<Self> {
        Arc::new(Self {
            node,
            progress_table: Default::default(),
            pace: Mutex::default(),
            purging: Mutex::default(),
            warned_at: Mutex::default(),
        })
    }

    /// All metrics of tiered storage.
    pub fn page(&self) -> Page {
        let config = self.tier().config.load();
        let now = self.monotonic_now();
        let tasks = config.remote_log_manager_copier_thread_pool_size()
            + config.remote_log_manager_expiration_thread_pool_size();
        let metrics = &self.tier().metrics.tiering;
        let image = self.node.image.load();
        metrics.keep_topics(|topic| image.topics.by_name(topic).is_some());

        let mut page = metrics.page(now, config.remote_log_reader_threads(), tasks);
        page.extend(self.progress_table.page(now));
        page.families.extend(progress::node_families(self.tier()));
        page.families.extend(self.tier().diskless.families());
        page
    }

    fn tier(&self) -> &Tier {
        &self.node.tier
    }

    /// Takes the turn to log a kind of warning, which comes once in `every_ms`. False if it is taken.
    fn claim_warning(&self, kind: &'static str, every_ms: Millis) -> bool {
        let mut warned_at = self.warned_at.lock();
        let now = self.monotonic_now();
        let is_time = warned_at.get(kind).is_none_or(|last| now - last >= every_ms);
        if is_time {
            warned_at.insert(kind, now);
        }
        is_time
    }

    /// The monotonic time, for backoffs and deadlines.
    fn monotonic_now(&self) -> Millis {
        self.tier().clock.monotonic()
    }
}

/// A duration of `ms` milliseconds; 0 if that is negative.
fn duration(ms: Millis) -> std::time::Duration {
    std::time::Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

/// A random number from 0 to 1.
fn chance() -> f64 {
    let [a, b, ..] = vltava_protocol::random::entropy();
    f64::from(u16::from_be_bytes([a, b])) / f64::from(u16::MAX)
}
