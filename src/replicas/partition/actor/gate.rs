//! Decides which appends of one group the partition takes.

use crate::partition::append::{Acks, Append};
use crate::partition::replica::Replica;
use crate::partition::settings::ReplicaSettings;
use vltava_log::Log;
use vltava_log::producers::Origin;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::Millis;

/// What holds for all appends of one group.
pub(super) struct AppendGate<'a> {
    replica: &'a Replica,
    /// Whether this node was the leader, with a log ready to be written, when the group began.
    may_lead: bool,
    has_enough_in_sync: bool,
    /// Whether the topic is a read-only copy from another cluster.
    is_mirrored: bool,
    /// Whether the topic refuses producers, because another cluster takes its writes or is about to.
    is_fenced: bool,
}

impl<'a> AppendGate<'a> {
    pub(super) fn new(replica: &'a Replica, log: &mut Log, may_lead: bool) -> Self {
        let has_enough_in_sync = replica.has_enough_in_sync();
        let settings = replica.settings();
        replica.forget_source_producers(&settings, log);
        let ReplicaSettings { is_mirrored, is_fenced, .. } = **settings;
        Self { replica, may_lead, has_enough_in_sync, is_mirrored, is_fenced }
    }

    /// Returns `append` if it may be written. Otherwise answers it with an error.
    #[inline]
    pub(super) fn pass_or_refuse(&self, append: Append, log: &Log, now: Millis) -> Option<Append> {
        // Checked now, because the leadership may have changed while the append waited.
        if let Err(code) = self.replica.check_leader(append.leader_epoch) {
            append.refuse(code);
            return None;
        }
        if !self.may_lead {
            append.refuse(ErrorCode::NotLeaderOrFollower);
            return None;
        }
        if self.is_fenced && append.origin == Origin::Client {
            self.replica.fence_refusals.lock().note(now);
            append.refuse(ErrorCode::NotLeaderOrFollower);
            return None;
        }
        // `is_planted` switches on a deliberate bug, which the simulator must find.
        if self.is_mirrored && !vltava_runtime::faults::is_planted("mirror-takes-writes") {
            append.refuse_as_mirrored(log.log_end_offset(), log.log_start_offset());
            return None;
        }
        if append.acks == Acks::All && !self.has_enough_in_sync {
            append.refuse(ErrorCode::NotEnoughReplicas);
            return None;
        }
        Some(append)
    }
}
