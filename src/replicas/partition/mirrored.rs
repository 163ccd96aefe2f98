//! What the leader of a mirrored partition does with the appends of this cluster.

use super::append::Append;
use super::replica::Replica;
use super::settings::ReplicaSettings;
use vltava_log::Log;
use vltava_log::append::Appended;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::Offset;
use vltava_protocol::wire::records::split;

/// The reason why a mirrored topic refuses a change of its log.
pub const MIRRORED: &str =
    "The topic is mirrored from another cluster, and is read-only until its mirror is stopped.";

impl Append {
    /// Rejects an append to a mirrored partition, whose log runs from `log_start_offset` to `end`.
    /// A marker is reported as written: the source decides this log's transactions, and a
    /// coordinator would retry it for ever.
    pub(super) fn refuse_as_mirrored(self, end: Offset, log_start_offset: Offset) {
        let first = split(&self.records).next().and_then(Result::ok);
        if !first.is_some_and(|batch| batch.header().is_control()) {
            return self.refuse(ApiError::new(ErrorCode::PolicyViolation, MIRRORED));
        }

        let appended = Appended {
            base_offset: end - 1,
            last_offset: end - 1,
            append_time: -1,
            log_start_offset,
            duplicate: true,
        };
        // An error means that the caller is gone.
        let _ = self.reply.send(Ok(appended));
    }
}

impl Replica {
    /// Makes the leader of a stopped mirror forget the producers of its source.
    pub(super) fn forget_source_producers(&self, settings: &ReplicaSettings, log: &mut Log) {
        if let Some(end) = settings.mirrored_end(self.id.partition, log.view())
            && let (true, epoch) = log.view().leadership()
        {
            log.forget_producers_before(if settings.is_switched { 0 } else { end }, epoch);
        }
    }
}
