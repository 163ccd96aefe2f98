//! The tiered storage of a node, as all its parts share it: the store, and the remote log metadata that was read.
//!
//! Any thread may look up remote segments, without a message. Only the reader in `tiering` changes the catalogs.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use super::catalog::{Catalog, metadata_partition};
use super::copies::RemoteSegments;
use crate::diskless::Diskless;
use vltava_config::Config;
use vltava_metrics::Metrics;
use vltava_objects::archive::Archive;
use vltava_protocol::clock::Clock;
use vltava_protocol::problems::{Code, Problem, Severity};
use vltava_protocol::types::{Offset, PartitionId, TopicIdPartition};

/// The warning of a broker that has tiered topics, and no tiered storage.
pub const SYSTEM_IS_OFF: &str = "remote.log.storage.system.enable is off here, so tiered topics are not uploaded, their remote segments are not \
     read, and their local segments stay (turn it on again; remote.log.copy.disable=true makes a topic's remote \
     segments read-only). Diskless topics can be neither written nor read";

/// The tiered storage of a node.
pub struct Tier {
    /// The store with the remote segments.
    pub storage: Archive,
    /// The shared objects of diskless topics, in the same store.
    pub diskless: Arc<Diskless>,
    /// The node's configuration, dynamic values included.
    pub config: Arc<ArcSwap<Config>>,
    pub clock: Clock,
    pub metrics: Arc<Metrics>,
    /// The number of partitions of `__remote_log_metadata`.
    partitions: u32,
    /// The catalogs of the metadata partitions that this broker reads.
    catalogs: RwLock<BTreeMap<PartitionId, Catalog>>,
    changed: watch::Sender<()>,
    /// The current problem of each kind.
    problems: Mutex<BTreeMap<&'static str, Problem>>,
}

impl fmt::Debug for Tier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Tier")
    }
}

impl Tier {
    /// Tiered storage whose metadata, in a topic of so many `partitions`, is not read yet.
    pub fn new(
        storage: Archive,
        cluster_id: &str,
        partitions: u32,
        config: Arc<ArcSwap<Config>>,
        clock: Clock,
        metrics: Arc<Metrics>,
    ) -> Self {
        let diskless = Diskless::new(storage.clone(), cluster_id, &config.load());
        Self {
            storage,
            diskless,
            config,
            clock,
            metrics,
            partitions: partitions.max(1),
            catalogs: RwLock::default(),
            changed: watch::Sender::new(()),
            problems: Mutex::default(),
        }
    }

    /// The partition of `__remote_log_metadata` with the records about the partition `id`.
    pub fn metadata_partition(&self, id: &TopicIdPartition) -> PartitionId {
        metadata_partition(id, self.partitions)
    }

    /// The remote segments of a partition; none while its metadata is not read to the end.
    pub fn segments(&self, id: &TopicIdPartition) -> Option<Arc<RemoteSegments>> {
        let catalogs = self.catalogs.read();
        let catalog =
            catalogs.get(&self.metadata_partition(id)).filter(|catalog| catalog.is_complete())?;
        Some(catalog.get(id).cloned().unwrap_or_else(|| Arc::new(RemoteSegments::new("", *id))))
    }

    /// Calls `read` with the catalog of the metadata partition `number`. Returns `None` if this
    /// broker does not read that partition.
    pub fn with_catalog<T>(
        &self,
        number: PartitionId,
        read: impl FnOnce(&Catalog) -> T,
    ) -> Option<T> {
        self.catalogs.read().get(&number).map(read)
    }

    /// Changes the catalogs, which are keyed by partition of `__remote_log_metadata`.
    pub fn change_catalogs<T>(
        &self,
        change: impl FnOnce(&mut BTreeMap<PartitionId, Catalog>) -> T,
    ) -> T {
        let changed = change(&mut self.catalogs.write());
        self.changed.send_replace(());
        changed
    }

    /// Waits until a catalog has the record at `offset`.
    pub async fn until_read(&self, number: PartitionId, offset: Offset) {
        let is_read =
            || self.with_catalog(number, |catalog| catalog.next_offset > offset) == Some(true);
        let mut changed = self.changed.subscribe();
        // The channel cannot close: the sender is in `self`.
        while !is_read() && changed.changed().await.is_ok() {}
    }

    /// All current problems of tiered storage.
    pub fn problems(&self) -> Vec<Problem> {
        let failures = self.diskless.problem().into_iter().chain(self.diskless.loss());
        let failures = failures.map(|text| Code::ObjectStore.problem(text));
        self.problems.lock().values().cloned().chain(failures).collect()
    }

    /// Sets the description of one kind of problem; none clears it. Only what keeps clients from
    /// writing or reading may have the `severity` `Failing`.
    pub fn set_node_problem(&self, kind: &'static str, severity: Severity, text: Option<String>) {
        let mut problems = self.problems.lock();
        match text {
            Some(text) => {
                let problem = Code::ObjectStore.problem(text.replace('\n', " "));
                problems.insert(kind, Problem { severity, ..problem });
            }
            None => {
                problems.remove(kind);
            }
        }
    }
}
