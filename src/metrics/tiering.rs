//! Tiered storage: uploads, reads and deletions by topic, and the work of the readers. Only a node with tiered storage
//! enabled exposes these series.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::recent::Recent;
use crate::{Column, Family, Page, Table};
use vltava_protocol::types::Millis;

/// A tiered storage event that is counted by topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemoteEvent {
    /// The upload of a segment starts.
    CopyRequest,
    /// An upload has failed.
    CopyError,
    /// Bytes were uploaded.
    CopyBytes,
    /// A remote segment is read.
    FetchRequest,
    /// A remote read has failed.
    FetchError,
    /// Bytes were read from remote storage.
    FetchBytes,
    /// A remote segment is deleted.
    DeleteRequest,
    /// A remote deletion has failed.
    DeleteError,
    /// A follower builds its log's auxiliary state from a remote segment.
    BuildRequest,
    /// Building the auxiliary state has failed.
    BuildError,
}

/// Kafka's series, in the order of [`RemoteEvent`].
#[rustfmt::skip]
const COLUMNS: &[Column] = &[
    ("kafka_server_brokertopicmetrics_remotecopyrequests_total", "Attempts to upload a segment."),
    ("kafka_server_brokertopicmetrics_remotecopyerrors_total", "Failed attempts to upload a segment."),
    ("kafka_server_brokertopicmetrics_remotecopybytes_total", "Bytes of uploaded segments."),
    ("kafka_server_brokertopicmetrics_remotefetchrequests_total", "Reads of remote segments."),
    ("kafka_server_brokertopicmetrics_remotefetcherrors_total", "Failed reads of remote segments."),
    ("kafka_server_brokertopicmetrics_remotefetchbytes_total", "Bytes of records read from remote segments."),
    ("kafka_server_brokertopicmetrics_remotedeleterequests_total", "Attempts to delete a remote segment."),
    ("kafka_server_brokertopicmetrics_remotedeleteerrors_total", "Failed attempts to delete a remote segment."),
    ("kafka_server_brokertopicmetrics_buildremotelogauxstaterequests_total", "Attempts by followers to build their log's auxiliary state from a remote segment."),
    ("kafka_server_brokertopicmetrics_buildremotelogauxstateerrors_total", "Failed attempts by followers to build their log's auxiliary state from a remote segment."),
];

type Counts = [u64; COLUMNS.len()];

/// The counts of tiered storage.
#[derive(Debug, Default)]
pub struct TieringMetrics {
    /// The queued remote reads.
    pub reader_queue: AtomicU64,
    /// The reads that are running.
    pub readers_busy: AtomicU64,
    /// The running upload and expiration tasks.
    pub tasks_busy: AtomicU64,
    /// Fetches that expired before their remote read finished.
    pub expired_fetches: AtomicU64,
    /// Offset look-ups in remote segments that timed out.
    pub expired_list_offsets: AtomicU64,
    /// Damaged local segments that were restored from remote segments.
    pub repaired_segments: AtomicU64,
    /// Unfinished uploads that the periodic cleanup of remote storage has deleted.
    pub swept: AtomicU64,
    /// The event totals of all topics, which never shrink, and the counts by topic.
    counts: Mutex<(Counts, BTreeMap<String, Counts>)>,
    reads: AtomicU64,
    read_ms: AtomicU64,
    fetch_throttle: Mutex<Recent>,
    copy_throttle: Mutex<Recent>,
}

impl TieringMetrics {
    /// Counts an event `times` times.
    pub fn count(&self, topic: &str, event: RemoteEvent, times: u64) {
        let (sums, by_topic) = &mut *self.counts.lock();
        sums[event as usize] += times;
        match by_topic.get_mut(topic) {
            Some(counts) => counts[event as usize] += times,
            None => by_topic.entry(topic.to_owned()).or_default()[event as usize] = times,
        }
    }

    /// Removes the series of a deleted topic.
    pub fn keep_topics(&self, exists: impl Fn(&str) -> bool) {
        self.counts.lock().1.retain(|topic, _| exists(topic));
    }

    /// Records the duration of a remote read.
    pub fn read_took(&self, took_ms: Millis, _now: Millis) {
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.read_ms.fetch_add(u64::try_from(took_ms).unwrap_or(0), Ordering::Relaxed);
    }

    /// Records that the quota has throttled a remote read.
    pub fn fetch_throttled(&self, pause_ms: Millis, now: Millis) {
        self.fetch_throttle.lock().add(now, pause_ms);
    }

    /// Records that the quota has throttled an upload.
    pub fn copy_throttled(&self, pause_ms: Millis, now: Millis) {
        self.copy_throttle.lock().add(now, pause_ms);
    }

    /// The tiered storage series. `readers` and `tasks` are the limits of concurrent reads and background tasks.
    pub fn page(&self, now: Millis, readers: i32, tasks: i32) -> Page {
        let mut table = Table::for_counters(COLUMNS);
        let (sums, by_topic) = &*self.counts.lock();
        let cells = |counts: &Counts| counts.map(|count| Some(count as f64));
        table.add(&[], cells(sums));
        for (topic, counts) in by_topic {
            table.add(&[("topic", topic)], cells(counts));
        }
        let mut families = self.counters();
        families.extend(self.gauges(now, readers, tasks));
        Page { families, tables: vec![table] }
    }

    #[rustfmt::skip]
    fn counters(&self) -> Vec<Family> {
        let rows = [
            ("kafka_log_remote_remotelogmanager_remotelogreaderfetchrateandtimems_count", "Completed reads of remote segments.", &self.reads),
            ("kafka_log_remote_remotelogmanager_remotelogreaderfetchrateandtimems_sum", "Total time of reads of remote segments, in ms.", &self.read_ms),
            ("kafka_server_delayedremotefetchmetrics_expires_total", "Fetches that expired before their remote read finished.", &self.expired_fetches),
            ("kafka_server_delayedremotelistoffsetsmetrics_expires_total", "Offset look-ups by time in remote segments that timed out.", &self.expired_list_offsets),
            ("vltava_remote_repaired_segments_total", "Damaged local segments that were restored from remote segments.", &self.repaired_segments),
            ("vltava_remote_swept_copies_total", "Leftovers of unfinished uploads that the sweep has deleted.", &self.swept),
        ];
        rows.map(|(name, help, counter)| Family::counter(name, help, read(counter))).into()
    }

    #[rustfmt::skip]
    fn gauges(&self, now: Millis, readers: i32, tasks: i32) -> Vec<Family> {
        let idle = |busy: &AtomicU64, limit: i32| (1.0 - read(busy) / f64::from(limit.max(1))).max(0.0);
        let recent = |times: &Mutex<Recent>| times.lock().average_and_max(now).unwrap_or_default();
        let (fetch_avg, fetch_max) = recent(&self.fetch_throttle);
        let (copy_avg, copy_max) = recent(&self.copy_throttle);
        let rows = [
            ("kafka_log_remote_remotelogmanager_remotelogmanagertasksavgidlepercent", "The idle share of the slots for upload and expiration tasks.", idle(&self.tasks_busy, tasks)),
            ("kafka_log_remote_remotestoragethreadpool_remotelogreaderavgidlepercent", "The share of `remote.log.reader.threads` that is free.", idle(&self.readers_busy, readers)),
            ("kafka_log_remote_remotestoragethreadpool_remotelogreadertaskqueuesize", "Queued reads of remote segments.", read(&self.reader_queue)),
            ("kafka_server_remotelogmanager_remote_fetch_throttle_time_avg", "Recent average time for which the quota throttled remote reads, in ms.", fetch_avg),
            ("kafka_server_remotelogmanager_remote_fetch_throttle_time_max", "Recent longest time for which the quota throttled remote reads, in ms.", fetch_max),
            ("kafka_server_remotelogmanager_remote_copy_throttle_time_avg", "Recent average time for which the quota throttled uploads, in ms.", copy_avg),
            ("kafka_server_remotelogmanager_remote_copy_throttle_time_max", "Recent longest time for which the quota throttled uploads, in ms.", copy_max),
        ];
        rows.map(|(name, help, value)| Family::gauge(name, help, value)).into()
    }
}

fn read(counter: &AtomicU64) -> f64 {
    counter.load(Ordering::Relaxed) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deleted_topic_stays_in_the_sums() {
        let metrics = TieringMetrics::default();
        metrics.count("a", RemoteEvent::CopyBytes, 5);
        metrics.count("b", RemoteEvent::CopyBytes, 2);
        metrics.count("b", RemoteEvent::BuildError, 1);
        metrics.keep_topics(|topic| topic == "b");
        let text = metrics.page(0, 1, 1).to_text();
        assert!(
            text.contains("remotecopybytes_total 7") && !text.contains("topic=\"a\""),
            "{text}"
        );
        assert!(text.contains("buildremotelogauxstateerrors_total{topic=\"b\"} 1"), "{text}");
    }
}
