//! Estimates a node's downtime. docs/start/takeover.md explains the method.
//!
//! This is a part of the check before Vltava replaces Kafka on a node (`Way::In`), or the reverse.

use std::time::Duration;

use serde_json::{Value, json};

use super::super::Way;
use super::super::look::disks::{Dir, Replica};
use super::super::look::records::Records;
use crate::command::counted;
use crate::units::{size, span};
use vltava_config::Config;

/// The start-up time in microseconds, fixed and per partition, as measured on two slow cores.
const VLTAVA_START_US: (u64, u64) = (44_000, 26);
const KAFKA_START_US: (u64, u64) = (6_429_000, 8_551);

/// The estimated downtime of a node.
#[derive(Debug)]
pub(crate) struct Estimate {
    way: Way,
    partitions: usize,
    bytes: u64,
    /// The time from the start until the node serves, after a clean stop.
    start_ms: u64,
    /// The bytes that are checked after an unclean stop, and the time for that.
    unsynced_bytes: u64,
    recovery_ms: u64,
    /// Whether the node has stopped already, and not cleanly.
    needs_recovery: bool,
    /// How long Kafka's controller keeps the session of a broker that was killed.
    session_ms: u64,
    /// The bytes of records that the check has read.
    read_bytes: u64,
    /// The bytes of records that the check has skipped.
    skipped_bytes: u64,
    /// The bytes written to the node's logs per second, if that was measured.
    pub(crate) write_rate: Option<u64>,
}

/// Formats a time, rounded up to whole seconds.
fn rounded_up(ms: u64) -> String {
    span(i64::try_from(ms.max(1).next_multiple_of(1000)).unwrap_or(i64::MAX))
}

/// The size of the segment with the recovery point, and of all later ones.
fn unsynced_bytes(replica: &Replica) -> u64 {
    let first = replica.segments.iter().rposition(|(base, _)| *base <= replica.recovery_point);
    replica.segments.iter().skip(first.unwrap_or(0)).map(|(_, size)| size).sum()
}

impl Estimate {
    /// Estimates the node's downtime. `metadata` is the time that the check took to replay the metadata log.
    pub(crate) fn new(
        config: &Config,
        dirs: &[Dir],
        records: &Records,
        metadata: Duration,
        way: Way,
    ) -> Self {
        let replicas: Vec<_> = dirs.iter().flat_map(|dir| &dir.replicas).collect();
        let partitions = replicas.len();
        let unsynced_bytes = replicas.iter().copied().map(unsynced_bytes).sum::<u64>();
        // The measured time for a start in microseconds: a fixed part, and one for each partition.
        let (base_us, each_us) = if way == Way::In { VLTAVA_START_US } else { KAFKA_START_US };
        // Recovery is taken to be as fast as this check's own reading of records.
        let recovery_seconds =
            records.took.as_secs_f64() * unsynced_bytes as f64 / records.bytes.max(1) as f64;
        let session_ms = config.value("broker.session.timeout.ms").and_then(|value| value.as_i64());

        Self {
            way,
            partitions,
            bytes: replicas
                .iter()
                .flat_map(|replica| &replica.segments)
                .map(|(_, size)| size)
                .sum(),
            start_ms: (base_us + each_us * partitions as u64) / 1000 + metadata.as_millis() as u64,
            unsynced_bytes,
            recovery_ms: if records.bytes == 0 { 0 } else { (recovery_seconds * 1000.0) as u64 },
            // The node has stopped uncleanly if a directory with replicas is not locked, as it is
            // while the node runs, and lacks the marker file of a clean stop.
            needs_recovery: dirs
                .iter()
                .any(|dir| !dir.is_locked && !dir.is_clean && !dir.replicas.is_empty()),
            // If a broker is killed, the controller keeps its session for this long.
            session_ms: if config.is_broker() {
                session_ms.map_or(0, i64::unsigned_abs)
            } else {
                0
            },
            read_bytes: records.bytes,
            skipped_bytes: records.skipped_bytes,
            write_rate: None,
        }
    }

    fn total_ms(&self) -> u64 {
        self.start_ms + if self.needs_recovery { self.recovery_ms } else { 0 }
    }

    /// Describes the estimate for a person. Times are rounded up to whole seconds.
    pub(crate) fn lines(&self) -> Vec<String> {
        let program = self.way.successor();
        let partitions = counted(self.partitions, "partition");
        let mut lines = vec![format!(
            "{program} starts within about {}, with {partitions} and {}",
            rounded_up(self.total_ms()),
            size(self.bytes)
        )];

        let recovery = format!(
            "{} to check {} that may not be synced",
            rounded_up(self.recovery_ms),
            size(self.unsynced_bytes)
        );
        // Recovery is either certain, or needed only if the running broker is killed.
        if self.needs_recovery {
            lines.push(format!("the last stop was not clean: that includes {recovery}"));
        } else if self.session_ms > 0 {
            lines.push(format!(
                "if the old node is killed: {recovery}, and up to {} until its session ends",
                rounded_up(self.session_ms)
            ));
        }

        if let Some(rate) = self.write_rate.filter(|rate| *rate > 0) {
            lines.push(format!(
                "then it catches up with {} for each second that it was away",
                size(rate)
            ));
        }
        lines.push("before that the old node stops, as in a rolling restart".to_owned());
        if self.skipped_bytes > 0 {
            lines.push(format!(
                "the check has read {} of the records: --all-records reads all",
                size(self.read_bytes)
            ));
        }
        lines
    }

    pub(crate) fn json(&self) -> Value {
        json!({
            "start_ms": self.total_ms(),
            "recovery_ms": self.recovery_ms,
            "needs_recovery": self.needs_recovery,
            "session_ms": self.session_ms,
            "partitions": self.partitions,
            "bytes": self.bytes,
            "unsynced_bytes": self.unsynced_bytes,
            "read_bytes": self.read_bytes,
            "unread_bytes": self.skipped_bytes,
            "written_bytes_per_second": self.write_rate,
        })
    }
}
