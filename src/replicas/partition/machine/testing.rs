//! What the search of all states needs of a leader. It is in the controller's tests.

use std::hash::{Hash, Hasher};

use super::Machine;
pub use crate::partition::inherited::{to_report, without_overruled};

impl Machine {
    /// Hashes all that decides on the high watermark and the in-sync set, if followers get no time to catch up. Returns
    /// the partition epoch instead of hashing it, because it grows without end.
    pub fn hash_untimed(&self, hasher: &mut impl Hasher) -> i32 {
        let Self {
            leader_epoch,
            partition_epoch,
            is_recovering,
            is_unclean: _,
            isr,
            leaving,
            followers,
            uncounted,
            proposed,
            begun,
            start_to_report: _,
            reported_start: _,
        } = self;
        (leader_epoch, is_recovering, isr, uncounted, proposed, begun).hash(hasher);
        // Any other follower must fetch again before it counts.
        for follower in followers.iter().filter(|it| self.electable().any(|id| id == it.id)) {
            (follower.id, follower.broker_epoch, follower.log_end).hash(hasher);
            leaving.contains(&follower.id).hash(hasher);
        }
        *partition_epoch
    }
}
