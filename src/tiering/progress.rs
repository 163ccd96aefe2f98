//! The progress of each tiered partition that this broker leads: for its next round, for metrics, and for warnings.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;

use crate::machine::backlog::Waiting;
use vltava_metrics::{Column, Family, Page, Table};
use vltava_protocol::types::{
    Millis, Offset, TRANSACTION_TIMEOUT_MAX_MS, TopicIdPartition, TopicPartition, Uuid,
};
use vltava_replicas::remote_log::{RemoteSegment, Tier};

/// After this many failed uploads that cannot even be deleted, the store counts as down.
const GIVEN_UP_MAX: usize = 3;
/// How long the next upload then waits: each attempt adds three records to `__remote_log_metadata`.
const STORE_DOWN_PAUSE_MS: Millis = 10 * 60_000;

/// A number of segments, and their bytes.
type Amount = (u64, u64);

/// The number and the bytes of some remote segments.
pub(super) fn count(copies: &[RemoteSegment]) -> Amount {
    (copies.len() as u64, copies.iter().map(|copy| u64::from(copy.size)).sum())
}

/// A series of consecutive failures.
#[derive(Clone, Debug)]
pub(super) struct Failing {
    /// The number of failures.
    pub(super) times: u32,
    /// The monotonic time of the first failure.
    pub(super) since: Millis,
    /// The reason for the last failure.
    pub(super) why: String,
}

impl Failing {
    /// Adds a failure to those `before`.
    pub(super) fn after(before: Option<Self>, why: String, now: Millis) -> Self {
        let (times, since) = before.map_or((0, now), |before| (before.times, before.since));
        Self { times: times.saturating_add(1), since, why }
    }

    /// Whether the failures have gone on for `limit_ms`.
    fn has_lasted(&self, limit_ms: Millis, now: Millis) -> bool {
        now - self.since >= limit_ms
    }
}

/// The progress of one partition.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The closed segments that are not uploaded yet.
    pub(super) copy_lag: Amount,
    /// How long the oldest due segment has waited.
    pub(super) waiting: Waiting,
    /// The first offset of the open transaction that keeps the next segment from being uploaded, and since when.
    pub(super) held: Option<(Offset, Millis)>,
    pub(super) copy_failure: Option<Failing>,
    /// When the last upload began.
    pub(super) attempted_at: Millis,
    /// The uploads that were begun here, will never be finished, and are not deleted yet.
    pub(super) given_up: BTreeSet<Uuid>,
    /// The remote segments that are to be deleted.
    pub(super) delete_lag: Amount,
    pub(super) delete_failure: Option<Failing>,
    /// The number of remote segments in all states, and the bytes of the finished ones.
    pub(super) stored: Amount,
    /// How long the last retention decision took.
    pub(super) planning_ms: Millis,
    /// The size in percent of `retention.bytes`, and the local size in percent of `local.retention.bytes`.
    pub(super) percents: [u64; 2],
    /// The log start that was last noted in the store, and the remote segments that have the note.
    pub(super) noted: (Offset, Vec<Uuid>),
    /// When the store is next searched for this partition's orphaned objects.
    pub(super) sweep_at: Option<Millis>,
    /// Why remote segments from before the topic's master key still lack it.
    pub(super) encrypt_failure: Option<Failing>,
    /// When their encryption may be tried again.
    pub(super) encrypt_at: Millis,
    /// Those of them that cannot be read, each with the reason.
    pub(super) unreadable: BTreeMap<Uuid, String>,
}

impl Progress {
    /// The failed uploads since the last one that succeeded.
    pub(super) fn failures(&self) -> u32 {
        self.copy_failure.as_ref().map_or(0, |failing| failing.times)
    }

    /// Whether the next upload must wait. Never after a success: a store may accept objects and refuse deletions.
    pub(super) fn waits_for_store(&self, now: Millis) -> bool {
        self.copy_failure.is_some()
            && self.given_up.len() >= GIVEN_UP_MAX
            && now - self.attempted_at < STORE_DOWN_PAUSE_MS
    }

    /// Records that remote segments are deleted.
    pub(super) fn deleted(&mut self, copies: &[RemoteSegment]) {
        let (segments, bytes) = count(copies);
        self.delete_lag =
            (self.delete_lag.0.saturating_sub(segments), self.delete_lag.1.saturating_sub(bytes));
        self.given_up.retain(|id| copies.iter().all(|copy| copy.id != *id));
    }
}

/// Kafka's gauges, as sums over the partitions of a topic; and the longest wait among them.
#[rustfmt::skip]
const TOPIC_COLUMNS: &[Column] = &[
    ("kafka_server_brokertopicmetrics_remotecopylagsegments", "Closed segments that are not in remote storage yet."),
    ("kafka_server_brokertopicmetrics_remotecopylagbytes", "Bytes of closed segments that are not in remote storage yet."),
    ("kafka_server_brokertopicmetrics_remotedeletelagsegments", "Remote segments that wait for their deletion."),
    ("kafka_server_brokertopicmetrics_remotedeletelagbytes", "Bytes of remote segments that wait for their deletion."),
    ("kafka_server_brokertopicmetrics_remotelogmetadatacount", "Remote segments, finished or not."),
    ("kafka_server_brokertopicmetrics_remotelogsizebytes", "Bytes of records in remote segments."),
    ("kafka_server_brokertopicmetrics_remotelogsizecomputationtime", "How long the last decisions about retention took, in ms."),
    ("vltava_remote_copy_wait_seconds", "The longest time that a due segment has waited for its upload."),
];

#[rustfmt::skip]
const PARTITION_COLUMNS: &[Column] = &[
    ("kafka_log_remote_remotelogmanager_retentionsizeinpercent", "The local and remote size together, in percent of retention.bytes."),
    ("kafka_log_remote_remotelogmanager_localretentionsizeinpercent", "The local size, in percent of local.retention.bytes."),
];

/// The name and the progress of each partition.
type Partitions = BTreeMap<TopicIdPartition, (TopicPartition, Progress)>;

/// The progress of all partitions.
#[derive(Debug, Default)]
pub(super) struct ProgressTable(Mutex<Partitions>);

impl ProgressTable {
    /// Adds a partition that this broker leads, unless it is already in the progress table.
    pub(super) fn add(&self, id: TopicIdPartition, name: &TopicPartition) {
        self.0.lock().entry(id).or_insert_with(|| (name.clone(), Progress::default()));
    }

    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }

    pub(super) fn remove(&self, id: &TopicIdPartition) {
        self.0.lock().remove(id);
    }

    /// Changes a partition's progress; none if this broker does not lead it any more.
    pub(super) fn change<T>(
        &self,
        id: &TopicIdPartition,
        change: impl FnOnce(&mut Progress) -> T,
    ) -> Option<T> {
        self.0.lock().get_mut(id).map(|(_, progress)| change(progress))
    }

    /// Ends a partition's series of failed uploads.
    pub(super) fn clear_copy_failure(&self, id: &TopicIdPartition) {
        self.change(id, |progress| progress.copy_failure = None);
    }

    /// The messages about uploads and deletions that have made no progress for `limit_ms`, if there are any.
    pub(super) fn problems(&self, limit_ms: Millis, now: Millis) -> [Option<String>; 2] {
        let partitions = self.0.lock();
        let copying = upload_lag_problem(&partitions, limit_ms, now)
            .or_else(|| open_transaction_problem(&partitions, now));
        [copying, deletion_problem(&partitions, limit_ms, now)]
    }

    /// The message about remote segments whose encryption has failed for `limit_ms`, if there are any.
    pub(super) fn encryption_problem(&self, limit_ms: Millis, now: Millis) -> Option<String> {
        self.0.lock().values().find_map(|(name, progress)| {
            let failing = progress.encrypt_failure.as_ref()?;
            if !failing.has_lasted(limit_ms, now) {
                return None;
            }
            Some(format!(
                "remote segments from before their topic's key cannot be encrypted: {name}: {}",
                failing.why
            ))
        })
    }

    /// The metrics of the partitions, and their sums for each topic and for the node.
    pub(super) fn page(&self, now: Millis) -> Page {
        let table = self.0.lock();
        let mut partitions = Table::new(PARTITION_COLUMNS);
        // The sums are in the order of `TOPIC_COLUMNS`. The last column is a maximum instead.
        let mut total = [0; 8];
        let mut by_topic = BTreeMap::<&str, [u64; 8]>::new();
        for (name, progress) in table.values() {
            let (copy_lag_segments, copy_lag_bytes) = progress.copy_lag;
            let (delete_lag_segments, delete_lag_bytes) = progress.delete_lag;
            let (stored_segments, stored_bytes) = progress.stored;
            let summed = [
                copy_lag_segments,
                copy_lag_bytes,
                delete_lag_segments,
                delete_lag_bytes,
                stored_segments,
                stored_bytes,
                progress.planning_ms.unsigned_abs(),
            ];
            for sums in [&mut total, by_topic.entry(&name.topic).or_default()] {
                for (sum, value) in sums.iter_mut().zip(summed) {
                    *sum += value;
                }
                let [.., longest_wait_seconds] = sums;
                let wait_seconds = progress.waiting.for_ms(now).unsigned_abs() / 1_000;
                *longest_wait_seconds = wait_seconds.max(*longest_wait_seconds);
            }
            let percents = progress.percents.map(|percent| Some(percent as f64));
            partitions.add(&[("topic", &name.topic), ("partition", &name.partition)], percents);
        }

        let mut topics = Table::new(TOPIC_COLUMNS);
        let cells = |sums: [u64; 8]| sums.map(|sum| Some(sum as f64));
        // The row without labels is the node's total.
        topics.add(&[], cells(total));
        for (topic, sums) in by_topic {
            topics.add(&[("topic", &topic)], cells(sums));
        }
        Page { families: Vec::new(), tables: vec![topics, partitions] }
    }
}

/// The message about partitions whose uploads have waited or failed for `limit_ms`, if there are
/// any. It names the one that has waited longest.
fn upload_lag_problem(partitions: &Partitions, limit_ms: Millis, now: Millis) -> Option<String> {
    let lagging: Vec<_> = partitions
        .values()
        .filter(|(_, progress)| {
            progress.waiting.for_ms(now) >= limit_ms
                || progress
                    .copy_failure
                    .as_ref()
                    .is_some_and(|failing| failing.has_lasted(limit_ms, now))
        })
        .collect();
    let (name, longest) =
        lagging.iter().max_by_key(|(_, progress)| progress.waiting.for_ms(now))?;

    let bytes: u64 =
        lagging.iter().map(|(_, progress)| progress.copy_lag).map(|(_, bytes)| bytes).sum();
    let count = lagging.len();
    let seconds = longest.waiting.for_ms(now) / 1_000;
    let why = longest
        .copy_failure
        .as_ref()
        .map(|failing| format!(": {}", failing.why))
        .unwrap_or_default();
    Some(format!(
        "copying to remote storage lags: local segments stay, and the disk fills. {bytes} bytes of {count} \
         partitions wait, {name} for {seconds} s{why}"
    ))
}

/// The message about a partition whose next upload has waited for an open transaction for longer
/// than any transaction may last.
fn open_transaction_problem(partitions: &Partitions, now: Millis) -> Option<String> {
    for (name, progress) in partitions.values() {
        if let Some((offset, since)) = progress.held
            && now - since >= TRANSACTION_TIMEOUT_MAX_MS
        {
            return Some(format!(
                "copying to remote storage lags: local segments stay, and the disk fills. {name} waits for \
                 the transaction that begins at offset {offset}"
            ));
        }
    }
    None
}

/// The message about a partition whose deletions have failed for `limit_ms`.
fn deletion_problem(partitions: &Partitions, limit_ms: Millis, now: Millis) -> Option<String> {
    for (name, progress) in partitions.values() {
        if let Some(failing) = &progress.delete_failure
            && failing.has_lasted(limit_ms, now)
        {
            return Some(format!(
                "segments cannot be deleted from remote storage, such as those of {name}: {}",
                failing.why
            ));
        }
    }
    None
}

/// The metrics of the store and its cache, and the number of problems.
#[rustfmt::skip]
pub(super) fn node_families(tier: &Tier) -> Vec<Family> {
    let store = tier.storage.statistics();
    let gauges = [
        ("vltava_remote_troubles", "Kinds of problems that `vltava status --actors` reports about tiered storage.", tier.problems().len() as u64),
        ("vltava_remote_cache_memory_bytes", "Bytes of remote segments in the memory cache.", store.memory_bytes),
        ("vltava_remote_cache_disk_bytes", "Bytes of remote segments in the disk cache.", store.disk_bytes),
        ("vltava_remote_downloads_running", "Downloads from remote storage that are running.", store.downloads_running),
        ("vltava_remote_downloads_waiting", "Downloads from remote storage that are queued.", store.downloads_waiting),
    ];
    let counters = [
        ("vltava_remote_cache_hits_total", "Reads of remote segments that the cache could answer.", store.hits),
        ("vltava_remote_cache_misses_total", "Reads of remote segments that needed a download.", store.misses),
        ("vltava_remote_cache_disk_errors_total", "Errors of the cache's disk.", store.disk_errors),
        ("vltava_remote_store_requests_total", "Requests to remote storage.", store.requests),
        ("vltava_remote_store_retries_total", "Requests to remote storage that were retried.", store.retries),
    ];
    let gauges = gauges.map(|(name, help, value)| Family::gauge(name, help, value as f64));
    gauges.into_iter().chain(counters.map(|(name, help, value)| Family::counter(name, help, value as f64))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unfinished_uploads_that_cannot_be_deleted_slow_down_only_attempts_that_fail() {
        let given_up = [1, 2, 3].map(|name| Uuid::from_bytes([name; 16])).into();
        let mut progress = Progress { given_up, ..Progress::default() };
        assert!(!progress.waits_for_store(1));
        progress.copy_failure = Some(Failing::after(None, String::new(), 0));
        assert!(progress.waits_for_store(1) && !progress.waits_for_store(STORE_DOWN_PAUSE_MS));
    }

    #[test]
    fn a_transaction_that_hangs_is_a_problem() {
        let progress_table = ProgressTable::default();
        let id = TopicIdPartition { topic_id: Uuid::ZERO, partition: 0 };
        progress_table.add(id, &TopicPartition::new("t", 0));
        progress_table.change(&id, |progress| progress.held = Some((7, 0)));
        assert_eq!(progress_table.problems(1, TRANSACTION_TIMEOUT_MAX_MS - 1), [None, None]);
        let [copying, _] = progress_table.problems(1, TRANSACTION_TIMEOUT_MAX_MS);
        assert!(copying.is_some_and(|text| text.ends_with("offset 7")));
    }
}
