//! The epochs of a group with server-side assignment.

use vltava_protocol::types::Millis;

/// The group's epoch, and the one for which its target assignment was made.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Epochs {
    /// Raised whenever the group needs a new target assignment.
    pub(crate) group: i32,
    /// The hash of the group's topics when its epoch was last raised ([`super::hash`]).
    pub(crate) metadata_hash: i64,
    /// The epoch of the target assignment.
    pub(crate) assignment: i32,
    /// When the target assignment was made; 0 if that is not known.
    pub(crate) assigned_at: Millis,
}

impl Epochs {
    /// Whether the group needs a new target assignment.
    pub(crate) const fn is_assignment_due(&self) -> bool {
        self.group > self.assignment
    }

    /// Whether the last target assignment is more recent than `interval_ms`. A clock that was set back delays nothing.
    pub(crate) fn is_assignment_recent(&self, interval_ms: Millis, now: Millis) -> bool {
        let last = self.assigned_at;
        last != 0 && (last..last.saturating_add(interval_ms)).contains(&now)
    }

    /// Sets the group's epoch.
    pub(crate) fn raise(&mut self, epoch: i32, metadata_hash: i64) {
        debug_assert!(
            epoch >= self.group,
            "the group's epoch cannot go to {epoch} from {}",
            self.group
        );
        self.group = epoch;
        self.metadata_hash = metadata_hash;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_assignment_waits_for_its_interval() {
        let mut epochs = Epochs::default();
        assert!(!epochs.is_assignment_due());
        epochs.raise(2, 7);
        assert!(epochs.is_assignment_due());
        assert!(!epochs.is_assignment_recent(1_000, 5), "there was none before");
        epochs.assignment = 2;
        epochs.assigned_at = 5_000;
        assert!(!epochs.is_assignment_due());
        assert_eq!(
            [4_999, 5_000, 5_999, 6_000].map(|now| epochs.is_assignment_recent(1_000, now)),
            [false, true, true, false]
        );
    }
}
