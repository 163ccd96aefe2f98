//! What is known about a log that is not open. Monitors ask for the ends and sizes of all
//! partitions all day, which must neither open every idle log nor read the disk each time.
//!
//! Only the partition's actor changes a log, and it opens the log first. So what was read once
//! stays true until the actor begins to open the log.

use std::sync::Arc;

use super::bulk::on_disks;
use super::replica::Replica;
use vltava_log::manager::{LogAtRest, LogManager};
use vltava_log::view::PartitionView;
use vltava_protocol::error::ErrorCode;
use vltava_runtime::together::together;

/// How many logs one caller waits for at a time.
const OPENED_MAX: usize = 64;

/// What a replica remembers of its closed log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum AtRest {
    /// This process has neither opened the log nor read its directory.
    #[default]
    Unread,
    /// The log is closed, and has not changed since this was found.
    Known(LogAtRest),
    /// The log is open, is being opened, or has failed.
    InUse,
}

impl Replica {
    /// The size and the end of the log, if it is closed and they are in memory.
    pub fn at_rest(&self) -> Option<LogAtRest> {
        match *self.at_rest.lock() {
            AtRest::Known(log) => Some(log),
            AtRest::Unread | AtRest::InUse => None,
        }
    }

    /// Like [`Replica::at_rest`], but waits for the disk if necessary. Returns `None` if the log's
    /// directory cannot be read.
    pub fn read_at_rest(&self, logs: &LogManager) -> Option<LogAtRest> {
        if let Some(log) = self.at_rest() {
            return Some(log);
        }

        // The replay of a journal changes a log's files without opening it.
        let may_change = logs.awaits_replay(self.log_dir(), &self.name);
        let log = logs.read_at_rest(self.log_dir(), &self.name, self.id.topic_id).ok()?;
        let mut at_rest = self.at_rest.lock();
        if *at_rest == AtRest::Unread && !may_change {
            *at_rest = AtRest::Known(log);
        }
        Some(log)
    }

    /// The view, if it shows the log as it is: the log is open, or has never had a record.
    pub fn known_view(&self) -> Option<Arc<PartitionView>> {
        if let Some(view) = self.open_view() {
            return Some(view);
        }
        if self.at_rest() != Some(LogAtRest::BLANK) || self.is_offline() {
            return None;
        }

        // These logs may have records elsewhere, of which they learn only when they are open.
        let settings = self.settings();
        let is_only_local = settings.log.tier.is_none() && !settings.is_mirrored;
        is_only_local.then(|| self.shared_view().clone())
    }

    /// The [known view](Replica::known_view), or else that of the log after opening it.
    ///
    /// # Errors
    /// As for [`Replica::view`], and `KAFKA_STORAGE_ERROR` while the disk is stuck.
    pub async fn view_to_inspect(&self) -> Result<Arc<PartitionView>, ErrorCode> {
        match self.known_view() {
            Some(view) => Ok(view),
            None => Box::pin(self.device().unless_stuck(self.view())).await?,
        }
    }
}

/// Does [`Replica::read_at_rest`] for each of `replicas`, in few jobs. Leaves out those whose
/// directory cannot be read.
pub async fn read_all(
    logs: &Arc<LogManager>,
    replicas: impl IntoIterator<Item = Arc<Replica>>,
) -> Vec<(Arc<Replica>, LogAtRest)> {
    let mut known = Vec::new();
    let mut unread = Vec::new();
    for replica in replicas {
        match replica.at_rest() {
            Some(log) => known.push((replica, log)),
            None => unread.push(replica),
        }
    }

    let logs = logs.clone();
    let jobs = unread.iter().map(|replica| (&**replica, replica.clone()));
    let results = on_disks(jobs, move |replica| replica.read_at_rest(&logs)).await;
    for (replica, result) in unread.into_iter().zip(results) {
        if let Ok(Some(log)) = result {
            known.push((replica, log));
        }
    }
    known
}

/// Opens the logs of those `replicas` that have no [known view](Replica::known_view), side by side.
/// Errors are left for [`Replica::view_to_inspect`] to find again.
pub async fn open_all(replicas: &[Arc<Replica>]) {
    for chunk in replicas.chunks(OPENED_MAX) {
        together(chunk.iter().map(|replica| replica.view_to_inspect())).await;
    }
}

/// Lets [`Replica::view_to_inspect`] answer at once for each of `replicas`. Opens only the logs
/// that may have had records.
pub async fn prepare_views(logs: Option<&Arc<LogManager>>, mut replicas: Vec<Arc<Replica>>) {
    replicas.retain(|replica| replica.known_view().is_none());
    if let Some(logs) = logs {
        read_all(logs, replicas.iter().cloned()).await;
    }
    open_all(&replicas).await;
}
