//! Ties a position to one history of a database's log. Pure.
//!
//! A database that is put back from a copy of its disk has the same id, the same timeline and the slot,
//! and soon a log that is as long as before. But that slot is behind the capture's position. So a session
//! never takes the log between the two on trust. It has the last transaction that it knows sent again,
//! as a *witness*. If the slot has passed that one, it reads the log after the slot once more.

use serde::{Deserialize, Serialize};

use crate::position::{Partial, Position};
use crate::postgres::Lsn;
use crate::postgres::pgoutput::Begin;
use vltava_protocol::captures::ConnectorOffset;

/// What a capture knows about the log before its position. It has a key of its own, which release 0.5.0
/// skips.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct History {
    /// The place of the position that this was stored with. Release 0.5.0 may have moved that since.
    place: (Option<Lsn>, Option<Partial>),
    /// The last transaction of the stream that the position has passed, or is in.
    witness: Option<Begin>,
    /// The stream has sent no whole transaction between this and the position.
    quiet_from: Lsn,
    /// Whether the offset of the connector that was taken over is a place in this log.
    pub(crate) inherits: bool,
    /// Where the log has ended when the last repair began. That makes up for all changes before.
    pub(crate) repair_until: Lsn,
    /// The `source.lsn` of the last rows that a snapshot has written.
    pub(crate) read_at: Lsn,
}

impl History {
    /// The history of a capture that knows nothing before `lsn`.
    pub(crate) fn beginning_at(lsn: Lsn) -> Self {
        Self { quiet_from: lsn, ..Self::default() }
    }

    /// Returns the history of `position`, or why changes before it are missing.
    pub(crate) fn of(
        position: &Position,
        stored: Option<&Self>,
        takeover: Option<&ConnectorOffset>,
    ) -> Result<Self, String> {
        if let Some(history) = stored.filter(|it| it.place == (position.lsn, position.partial)) {
            return Ok(history.clone());
        }

        // A takeover sets `written` beyond the connector's offset, and only a repair lowers it.
        let lsn = position.lsn.unwrap_or(0);
        let inherits = takeover.is_some_and(|offset| position.written >= offset.lsn);
        if !inherits && takeover.is_some_and(|offset| lsn < offset.lsn) {
            let why = "release 0.5.0 has left out the changes since the database was replaced";
            return Err(why.to_owned());
        }
        Ok(Self { inherits, ..Self::beginning_at(lsn) })
    }

    /// This history, as it is stored together with `position`.
    pub(crate) fn stored_with(&self, position: &Position) -> Self {
        Self { place: (position.lsn, position.partial), ..self.clone() }
    }

    /// Notes that the position lies within the transaction with this `begin`.
    pub(crate) const fn enter(&mut self, begin: Begin) {
        self.witness = Some(begin);
    }

    /// Notes that the position has passed the transaction from `begin` to `end`.
    pub(crate) const fn pass(&mut self, begin: Begin, end: Lsn) {
        self.witness = Some(begin);
        self.quiet_from = end;
    }

    /// Whether `begin` has the place of the witness, and is another transaction.
    pub(crate) fn contradicts(&self, begin: &Begin) -> bool {
        self.witness.is_some_and(|it| it.commit_lsn == begin.commit_lsn && it != *begin)
    }

    /// Moves `position` back so that the stream shows whether the log after the slot, which is
    /// `confirmed` so far, is still the same. No change is written again.
    pub(crate) fn rewind(&mut self, position: &mut Position, confirmed: Lsn) {
        // A half-written transaction is sent again anyway.
        let (Some(lsn), None) = (position.lsn, position.partial) else { return };
        // A failover may have lost transactions that had nothing for the topics.
        if self.quiet_from > lsn {
            self.witness = None;
            self.quiet_from = lsn;
        }

        match self.witness {
            Some(Begin { commit_lsn, .. }) if commit_lsn >= confirmed => {
                position.lsn = Some(commit_lsn);
                position.partial = Some(Partial { commit_lsn, changes: u64::MAX });
            }
            _ => position.lsn = Some(confirmed.max(self.quiet_from)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::json::{encode, has_all};
    use vltava_testing::json::check_json;

    const LAST: Begin = Begin { commit_lsn: 100, commit_micros: 5, xid: 9 };

    /// Where the stream begins for a capture at `lsn`, whose last transaction has ended at 110.
    fn rewound(lsn: Lsn, confirmed: Lsn) -> (Option<Lsn>, Option<Lsn>) {
        let mut history = History::default();
        history.pass(LAST, 110);
        let mut position = Position { lsn: Some(lsn), ..Position::default() };
        history.rewind(&mut position, confirmed);
        (position.lsn, position.partial.map(|partial| partial.commit_lsn))
    }

    #[test]
    fn the_log_between_the_slot_and_the_position_is_not_taken_on_trust() {
        assert_eq!(rewound(200, 50), (Some(100), Some(100)));
        assert_eq!(rewound(200, 150), (Some(150), None));
        assert_eq!(rewound(200, 200), (Some(200), None));
        assert_eq!(rewound(90, 50), (Some(90), None));
    }

    #[test]
    fn another_transaction_in_the_place_of_the_witness_is_noticed() {
        let mut history = History::default();
        history.enter(LAST);
        assert!(!history.contradicts(&LAST));
        assert!(history.contradicts(&Begin { commit_micros: 6, ..LAST }));
    }

    #[test]
    fn a_history_counts_only_for_the_position_that_it_was_stored_with() {
        let position = Position { lsn: Some(200), ..Position::default() };
        let mut history = History::default();
        history.pass(LAST, 110);
        let stored = history.stored_with(&position);
        assert_eq!(History::of(&position, Some(&stored), None), Ok(stored.clone()));

        let moved = Position { lsn: Some(300), ..position };
        assert_eq!(History::of(&moved, Some(&stored), None), Ok(History::beginning_at(300)));
    }

    #[test]
    fn a_connector_s_offset_does_not_outlast_a_repair_by_release_0_5_0() {
        let offset = ConnectorOffset { lsn: 250, ..ConnectorOffset::default() };
        let inherits = |lsn, written| {
            let position = Position { lsn: Some(lsn), written, ..Position::default() };
            History::of(&position, None, Some(&offset)).map(|history| history.inherits)
        };
        assert_eq!(inherits(200, 300), Ok(true));
        assert_eq!(inherits(400, 0), Ok(false));
        assert!(inherits(80, 70).unwrap_err().contains("has left out the changes"));
    }

    #[test]
    fn the_stored_values_of_all_releases_are_read() {
        let history = |json: &str| encode(&serde_json::from_str::<History>(json).unwrap());
        check_json("capture-history", history, has_all);
    }
}
