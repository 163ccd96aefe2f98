//! The log cleaner: the dirty share of logs, the duration of compactions, the partitions that it cannot clean.

use parking_lot::Mutex;

use crate::{Family, Sample};
use vltava_protocol::types::Millis;

/// The result of one compaction.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cleaned {
    /// How long the compaction took, in ms.
    pub took_ms: Millis,
    /// Bytes read by the compaction, to build its key-to-offset map and to write the new segments.
    pub read_bytes: u64,
    /// Bytes of the segments that were replaced.
    pub recopied_bytes: u64,
    pub written_bytes: u64,
    /// The used fraction of the cleaner's key-to-offset map, up to 1.
    pub map_utilization: f64,
}

#[derive(Debug, Default)]
struct State {
    last: Cleaned,
    runs: u64,
    read_bytes: u64,
    written_bytes: u64,
    max_dirty_ratio: f64,
    max_delay_ms: Millis,
    /// When the cleaner last scanned all logs.
    last_scan: Option<Millis>,
    /// For each log directory: its path, and the number and bytes of its uncleanable partitions.
    uncleanable: Vec<(String, u64, u64)>,
}

/// The log cleaner's metrics.
#[derive(Debug, Default)]
pub struct CleanerMetrics(Mutex<State>);

impl CleanerMetrics {
    /// Records a scan of all logs: the highest dirty ratio, and the longest delay of an overdue compaction.
    pub fn scanned(&self, now: Millis, max_dirty_ratio: f64, max_delay_ms: Millis) {
        let mut state = self.0.lock();
        state.last_scan = Some(now);
        state.max_dirty_ratio = max_dirty_ratio;
        state.max_delay_ms = max_delay_ms;
    }

    /// Records a finished compaction.
    pub fn cleaned(&self, done: Cleaned) {
        let mut state = self.0.lock();
        state.last = done;
        state.runs += 1;
        state.read_bytes += done.read_bytes;
        state.written_bytes += done.written_bytes;
    }

    /// Sets the number and bytes of the currently uncleanable partitions, by log directory.
    pub fn uncleanable(&self, by_dir: Vec<(String, u64, u64)>) {
        self.0.lock().uncleanable = by_dir;
    }

    pub(super) fn families(&self, now: Millis) -> Vec<Family> {
        let state = self.0.lock();
        let mut families = state.gauges(now);
        let counter = |name: &str, help, value: u64| {
            Family::counter(&format!("vltava_log_cleaner_{name}"), help, value as f64)
        };
        families.extend([
            counter("runs_total", "Compactions.", state.runs),
            counter("read_bytes_total", "Bytes that the cleaner has read.", state.read_bytes),
            counter(
                "written_bytes_total",
                "Bytes that the cleaner has written.",
                state.written_bytes,
            ),
        ]);
        families.extend(state.uncleanable_gauges());
        families
    }
}

fn percent(share: f64) -> f64 {
    (share * 100.0).floor()
}

fn whole_seconds(ms: Millis) -> f64 {
    (ms / 1_000) as f64
}

fn kafka_gauge(kind: &str, name: &str, help: &'static str, value: f64) -> Family {
    Family::gauge(&format!("kafka_log_{kind}_{name}"), help, value)
}

impl State {
    /// The gauges of Kafka's `LogCleaner` and `LogCleanerManager`.
    fn gauges(&self, now: Millis) -> Vec<Family> {
        // `self.last` describes the last compaction.
        let kept_percent = match self.last.recopied_bytes {
            0 => 0.0,
            replaced_bytes => percent(self.last.written_bytes as f64 / replaced_bytes as f64),
        };
        let since_scan_ms = self.last_scan.map_or(0, |last| now.saturating_sub(last)) as f64;
        let dirty_percent = percent(self.max_dirty_ratio);
        let map_fill_percent = percent(self.last.map_utilization);

        let cleaner_rows = [
            (
                "cleaner_recopy_percent",
                "The share of bytes that the last compaction kept, in percent.",
                kept_percent,
            ),
            (
                "max_clean_time_secs",
                "How long the last compaction took, in seconds.",
                whole_seconds(self.last.took_ms),
            ),
            (
                "max_buffer_utilization_percent",
                "How full the map of keys was in the last compaction, in percent.",
                map_fill_percent,
            ),
            (
                "max_compaction_delay_secs",
                "The longest delay of an overdue compaction, in seconds.",
                whole_seconds(self.max_delay_ms),
            ),
            (
                "deadthreadcount",
                "Cleaner threads that have died. Always 0, because they are restarted.",
                0.0,
            ),
            (
                "max_dirty_percent",
                "The dirty share of the dirtiest log, in percent.",
                dirty_percent,
            ),
        ];
        let mut families: Vec<_> = cleaner_rows
            .map(|(name, help, value)| kafka_gauge("logcleaner", name, help, value))
            .into();

        let manager_rows = [
            (
                "max_dirty_percent",
                "The dirty share of the dirtiest log, in percent.",
                dirty_percent,
            ),
            (
                "time_since_last_run_ms",
                "Time since the cleaner last looked at all logs, in ms.",
                since_scan_ms,
            ),
        ];
        families.extend(
            manager_rows
                .map(|(name, help, value)| kafka_gauge("logcleanermanager", name, help, value)),
        );
        families
    }

    fn uncleanable_gauges(&self) -> [Family; 2] {
        let counts = self
            .uncleanable
            .iter()
            .map(|(dir, count, _)| Sample::labelled("logDirectory", dir, *count as f64));
        let bytes = self
            .uncleanable
            .iter()
            .map(|(dir, _, bytes)| Sample::labelled("logDirectory", dir, *bytes as f64));
        [
            Family::gauges(
                "kafka_log_logcleanermanager_uncleanable_partitions_count",
                "Partitions whose compaction failed, and is tried again.",
                counts,
            ),
            Family::gauges(
                "kafka_log_logcleanermanager_uncleanable_bytes",
                "Bytes to compact in partitions whose compaction failed.",
                bytes,
            ),
        ]
    }
}
