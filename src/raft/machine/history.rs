//! The history of the voter set and of `kraft.version`: which record set which value. Only values.
//!
//! The last voters in the log are in effect, whether they are committed or not (KIP-853). When the log is cut, those
//! before them are in effect again. A snapshot needs the voters at its own end.
//!
//! ```text
//!   controller.quorum.voters      formatting (−1)      snapshot up to 40 (39)      record 52: in effect
//! ```

use std::ops::Range;
use std::sync::Arc;

use crate::control::Control;
use crate::voters::{ReplicaKey, VoterSet};
use vltava_protocol::types::Offset;

/// The pseudo-offset of voters that exist only in the bootstrap snapshot.
pub(crate) const FORMATTED: Offset = -1;

/// The voters by offset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// `controller.quorum.voters`, in effect at level 0 of `kraft.version`.
    fixed: Arc<VoterSet>,
    /// Each level of `kraft.version` with the offset of its record, ascending.
    versions: Vec<(Offset, i16)>,
    /// Each voter set with the offset of its record, ascending.
    sets: Vec<(Offset, Arc<VoterSet>)>,
}

/// The last value before `end`.
fn before<T>(entries: &[(Offset, T)], end: Offset) -> Option<&T> {
    entries.iter().rfind(|(offset, _)| *offset < end).map(|(_, value)| value)
}

/// Removes the values that were replaced before `end`.
fn forget<T>(entries: &mut Vec<(Offset, T)>, end: Offset) {
    let last = entries.iter().rposition(|(offset, _)| *offset < end).unwrap_or(0);
    entries.drain(..last);
}

impl History {
    /// Sets the voters that the configuration names.
    pub(crate) fn with_fixed(self, fixed: VoterSet) -> Self {
        Self { fixed: Arc::new(fixed), ..self }
    }

    /// The level of `kraft.version`: 0 if the voters are configuration, 1 if they are in the log.
    pub(crate) fn kraft_version(&self) -> i16 {
        self.versions.last().map_or(0, |(_, version)| *version)
    }

    /// The voters in effect.
    pub(crate) fn voters(&self) -> &Arc<VoterSet> {
        match self.sets.last() {
            Some((_, voters)) if self.kraft_version() > 0 => voters,
            _ => &self.fixed,
        }
    }

    /// The offset of the record that names the voters in effect; none for those of the configuration.
    pub(crate) fn voters_at(&self) -> Option<Offset> {
        if self.kraft_version() > 0 { self.sets.last().map(|(offset, _)| *offset) } else { None }
    }

    /// The voters before the last change.
    pub(crate) fn earlier_voters(&self) -> Option<&VoterSet> {
        let index = self.sets.len().checked_sub(2)?;
        self.sets.get(index).map(|(_, voters)| &**voters)
    }

    /// The `kraft.version` level and the voters in effect just before offset `end`.
    pub(crate) fn at(&self, end: Offset) -> (i16, Option<&VoterSet>) {
        let version = before(&self.versions, end).copied().unwrap_or(0);
        let voters = if version > 0 { before(&self.sets, end) } else { None };
        (version, voters.map(|voters| &**voters))
    }

    /// Whether one of the records at these offsets names this voter.
    pub(crate) fn names(&self, key: ReplicaKey, offsets: Range<Offset>) -> bool {
        self.sets.iter().any(|(offset, voters)| offsets.contains(offset) && voters.contains(key))
    }

    /// Applies the control record at `offset`.
    pub(crate) fn add(&mut self, offset: Offset, control: &Control) {
        match control {
            Control::KraftVersion(version) => self.versions.push((offset, *version)),
            Control::Voters(voters) => self.sets.push((offset, Arc::new(voters.clone()))),
            Control::Other => {}
        }
    }

    /// Drops the voter sets from `end` on, after the log was truncated there.
    pub(crate) fn truncate(&mut self, end: Offset) {
        self.versions.retain(|(offset, _)| *offset < end);
        self.sets.retain(|(offset, _)| *offset < end);
    }

    /// Drops the voter sets that were replaced before `end`.
    pub(crate) fn forget_before(&mut self, end: Offset) {
        forget(&mut self.versions, end);
        forget(&mut self.sets, end);
    }

    /// Resets the history to a snapshot that ends at `end` and holds `control`.
    pub(crate) fn restart_at(&mut self, end: Offset, control: &[Control]) {
        self.versions.clear();
        self.sets.clear();
        for record in control {
            self.add(end - 1, record);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fixed_voters(ids: &[i32]) -> VoterSet {
        VoterSet::fixed("C", ids.iter().map(|id| (*id, "host", 1)))
    }

    #[test]
    fn the_last_voters_of_the_log_are_in_effect() {
        let mut history = History::default().with_fixed(fixed_voters(&[1]));
        assert_eq!((&**history.voters(), history.voters_at()), (&fixed_voters(&[1]), None));
        history.add(4, &Control::KraftVersion(1));
        history.add(5, &Control::Voters(fixed_voters(&[1, 2])));
        history.add(9, &Control::Voters(fixed_voters(&[1, 2, 3])));
        assert_eq!(
            (&**history.voters(), history.voters_at()),
            (&fixed_voters(&[1, 2, 3]), Some(9))
        );
        assert_eq!(history.earlier_voters(), Some(&fixed_voters(&[1, 2])));
        assert_eq!(history.at(9), (1, Some(&fixed_voters(&[1, 2]))));
        assert_eq!(history.at(4), (0, None));
        history.truncate(9);
        assert_eq!(**history.voters(), fixed_voters(&[1, 2]));
        history.truncate(4);
        assert_eq!((&**history.voters(), history.kraft_version()), (&fixed_voters(&[1]), 0));
    }

    #[test]
    fn a_snapshot_replaces_the_earlier_history() {
        let mut history = History::default();
        history.restart_at(0, &[Control::KraftVersion(1), Control::Voters(fixed_voters(&[1]))]);
        assert_eq!(history.voters_at(), Some(FORMATTED));
        history.add(7, &Control::Voters(fixed_voters(&[1, 2])));
        history.add(9, &Control::Voters(fixed_voters(&[2])));
        history.forget_before(8);
        assert_eq!(history.at(8), (1, Some(&fixed_voters(&[1, 2]))));
        assert_eq!(history.earlier_voters(), Some(&fixed_voters(&[1, 2])));
        history.restart_at(20, &[Control::KraftVersion(1), Control::Voters(fixed_voters(&[3]))]);
        assert_eq!((&**history.voters(), history.voters_at()), (&fixed_voters(&[3]), Some(19)));
    }
}
