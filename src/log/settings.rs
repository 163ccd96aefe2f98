//! The settings of one log: plain values, already resolved.
//!
//! `config` resolves them: the topic's own value, the dynamic one of the broker, `server.properties`, Kafka's default.
//! A change reaches a log through `Log::update_config`, between two appends.

use std::sync::Arc;

use crate::segment::Segment;
use vltava_protocol::types::Millis;

/// The most bytes of diskless references in a segment: each may cost a request when the segment is uploaded, and all
/// are read when its real size is first needed.
const REFERENCES_BYTES_MAX: u64 = 8 << 20;

/// The settings of one log, under the names of Kafka's topic configuration. −1 means "no limit" for the same keys as in
/// Kafka.
#[derive(Clone, Debug, PartialEq)]
pub struct LogSettings {
    /// `segment.bytes`: a segment that would grow beyond is closed and a new one begun.
    pub segment_bytes: u32,
    /// `segment.ms`: a segment whose first record is older is closed at the next append.
    pub segment_ms: Millis,
    /// `segment.jitter.ms`: a segment rolls up to this much before `segment.ms`, so that not all logs roll at once.
    pub segment_jitter_ms: Millis,
    /// `segment.index.bytes`: how large an index may grow before its segment is closed.
    pub segment_index_bytes: u32,
    /// `index.interval.bytes`: how many bytes of records one index entry stands for.
    pub index_interval_bytes: u32,
    /// `retention.ms`: records older than that are deleted, a segment at a time.
    pub retention_ms: Millis,
    /// `retention.bytes`: segments beyond that many bytes are deleted.
    pub retention_bytes: i64,
    /// `cleanup.policy` has `delete`.
    pub delete: bool,
    /// `cleanup.policy` has `compact`.
    pub compact: bool,
    /// `delete.retention.ms`: how long tombstones and markers stay after the cleaner first sees them.
    pub delete_retention_ms: Millis,
    /// `min.compaction.lag.ms`: how long a record is not compacted.
    pub min_compaction_lag_ms: Millis,
    /// `max.compaction.lag.ms`: when a record is compacted at the latest.
    pub max_compaction_lag_ms: Millis,
    /// `min.cleanable.dirty.ratio`: the dirty share of a log, from 0 to 1, at which it is compacted.
    pub min_cleanable_dirty_ratio: f64,
    /// `file.delete.delay.ms`: how long a file is kept after its deletion, for readers that still use it.
    pub file_delete_delay_ms: Millis,
    /// `flush.messages`: sync after that many records.
    pub flush_messages: i64,
    /// `flush.ms`: sync records that are older than that.
    pub flush_ms: Millis,
    /// Whether `acks=all` waits for a sync while no other replica is in sync: `flush.messages` is not set.
    pub syncs_sole_copy: bool,
    /// `max.message.bytes`: the largest batch.
    pub max_message_bytes: u32,
    /// `preallocate`: reserve a whole segment at once.
    pub preallocate: bool,
    /// `message.timestamp.type` is `LogAppendTime`.
    pub log_append_time: bool,
    /// `message.timestamp.after.max.ms`; 0 with `LogAppendTime`.
    pub timestamp_after_max_ms: Millis,
    /// `producer.id.expiration.ms`: when an idle producer expires.
    pub producer_id_expiration_ms: Millis,
    /// `encryption.key`: the name of the master key; none if the setting names none.
    pub encryption_key: Option<Arc<str>>,
    /// Whether `encryption.key` says that new segments are not encrypted. If it is only missing, an encrypted log stays
    /// encrypted.
    pub encryption_off: bool,
    /// Some if the topic has `remote.storage.enable`: the log may then start before its first segment.
    pub tier: Option<TierSettings>,
    /// `remote.log.delete.on.disable`: without `tier`, the remote records are given up on purpose.
    pub gives_up_remote: bool,
    /// `diskless.enable`: the batches may be references, and limits count the real ones.
    pub diskless: bool,
    /// If the topic was restored, or has the name of one that can be: the time by which the transactions have ended
    /// that wrote to the other topic of this name. A gap in their sequence numbers does not end their producers.
    pub gaps_until: Option<Millis>,
    /// Some if deleted records may be kept for `vltava undo`.
    pub undo: Option<crate::undo::Settings>,
    /// Some if `vltava undo` has restored the topic, unless a mirror fills it now.
    pub restored: Option<crate::undo::Restored>,
}

/// The settings of a tiered log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TierSettings {
    /// Whether new segments are uploaded. If not, `retention.…` deletes local segments, and all remote segments before
    /// them (KIP-950).
    pub is_copying: bool,
    /// `local.retention.ms`, resolved: uploaded records older than this are deleted locally.
    pub local_retention_ms: Millis,
    /// `local.retention.bytes`, resolved: uploaded segments beyond this many bytes are deleted locally.
    pub local_retention_bytes: i64,
    /// Whether the last batch stays on the disk. A mirror compares it with its source's.
    pub keeps_last_batch: bool,
}

impl Default for LogSettings {
    /// Kafka's defaults.
    fn default() -> Self {
        const DAY_MS: Millis = 24 * 60 * 60 * 1_000;
        Self {
            segment_bytes: 1 << 30,
            segment_ms: 7 * DAY_MS,
            segment_jitter_ms: 0,
            segment_index_bytes: 10 << 20,
            index_interval_bytes: 4_096,

            retention_ms: 7 * DAY_MS,
            retention_bytes: -1,
            delete: true,
            compact: false,

            delete_retention_ms: DAY_MS,
            min_compaction_lag_ms: 0,
            max_compaction_lag_ms: i64::MAX,
            min_cleanable_dirty_ratio: 0.5,

            file_delete_delay_ms: 60_000,
            flush_messages: i64::MAX,
            flush_ms: i64::MAX,
            syncs_sole_copy: false,
            max_message_bytes: 1_048_588,
            preallocate: false,
            log_append_time: false,
            timestamp_after_max_ms: 60 * 60 * 1_000,
            producer_id_expiration_ms: DAY_MS,

            encryption_key: None,
            encryption_off: false,
            tier: None,
            gives_up_remote: false,
            diskless: false,
            gaps_until: None,
            undo: None,
            restored: None,
        }
    }
}

impl LogSettings {
    /// Whether compaction is the only policy. Neither retention nor DeleteRecords moves the start of such a log.
    pub const fn only_compacts(&self) -> bool {
        self.compact && !self.delete
    }

    /// The size of a segment as limits count it: with the batches that its references stand for.
    pub fn counted_size(&self, segment: &Arc<Segment>) -> u64 {
        if self.diskless { segment.real_size() } else { segment.size() }
    }

    /// The size on the disk beyond which a segment is closed, whatever `segment.bytes` counts.
    pub(crate) const fn max_stored_bytes(&self) -> u64 {
        if self.diskless { REFERENCES_BYTES_MAX } else { u64::MAX }
    }

    /// Whether records of the active segment are synced, and not only those of closed segments.
    pub const fn syncs_records(&self) -> bool {
        self.flush_messages < i64::MAX || self.flush_ms < i64::MAX
    }

    /// Whether each record must be durable before it is acknowledged.
    pub const fn syncs_each(&self) -> bool {
        self.flush_messages == 1
    }

    /// `segment.ms`, or less: records that must be compacted by a certain time may not stay in the active segment until
    /// then.
    pub(crate) fn max_segment_ms(&self) -> Millis {
        if self.compact && self.max_compaction_lag_ms > 0 {
            self.segment_ms.min(self.max_compaction_lag_ms)
        } else {
            self.segment_ms
        }
    }
}
