//! The settings of the share coordinator.

use std::time::Duration;

use vltava_config::Config;
use vltava_protocol::types::Millis;

/// The share coordinator's part of the broker's configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareStateSettings {
    /// `share.coordinator.snapshot.update.records.per.snapshot`: the updates of a partition after which its next change
    /// is a snapshot.
    pub updates_max: i32,
    /// `share.coordinator.cold.partition.snapshot.interval.ms`: the age after which a snapshot is
    /// written again, so that the records before it can be deleted.
    pub cold_interval_ms: Millis,
    /// `share.coordinator.state.topic.prune.interval.ms`: the interval between deletions of redundant records.
    pub prune_interval_ms: Millis,
    /// `share.coordinator.write.timeout.ms`: how long a request waits until its records are committed.
    pub write_timeout: Duration,
    /// `message.max.bytes`: the limit of one batch.
    pub batch_bytes_max: usize,
}

impl ShareStateSettings {
    /// The settings in a node's configuration.
    pub fn from_config(config: &Config) -> Self {
        let timeout_ms = u64::try_from(config.share_coordinator_write_timeout_ms()).unwrap_or(0);
        let cold_ms = config.share_coordinator_cold_partition_snapshot_interval_ms();
        let prune_ms = config.share_coordinator_state_topic_prune_interval_ms();
        Self {
            updates_max: config.share_coordinator_snapshot_update_records_per_snapshot(),
            cold_interval_ms: Millis::from(cold_ms),
            prune_interval_ms: Millis::from(prune_ms),
            write_timeout: Duration::from_millis(timeout_ms),
            batch_bytes_max: usize::try_from(config.message_max_bytes()).unwrap_or(0),
        }
    }
}

impl Default for ShareStateSettings {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            updates_max: 500,
            cold_interval_ms: 300_000,
            prune_interval_ms: 300_000,
            write_timeout: Duration::from_secs(5),
            batch_bytes_max: 1_048_588,
        }
    }
}
