//! Continues the work of a connector of Debezium from its offset. Pure.
//!
//! A connector stops wherever it is, usually within a transaction of the database. The stream begins
//! with that transaction, and the capture leaves out the changes that the connector has written.

use crate::position::check_slot;
use crate::postgres::Lsn;
use crate::postgres::pgoutput::Begin;
use crate::postgres::slot::Slot;
use vltava_protocol::captures::ConnectorOffset;

/// Who writes the records of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Writer {
    Connector,
    /// The connector has written the first record. A deletion or a change of the key has further
    /// ones, before which it may have stopped.
    Both,
    Capture,
}

/// Follows the changes of a transaction of which the connector has written some, or all.
pub(crate) struct Inheritance {
    offset: ConnectorOffset,
    /// The number of changes so far whose position is that of the offset.
    changes_at_offset: u64,
}

/// The position at which the stream begins, or the reason why `slot` cannot go on after `offset`.
pub(crate) fn start_of(offset: &ConnectorOffset, slot: Option<&Slot>) -> Result<Lsn, String> {
    if slot.is_some_and(|slot| slot.end_of_log < offset.lsn) {
        return Err("the database's log ends before the connector's offset".to_owned());
    }
    // The connector confirms no more than it has read. So a slot that is further has had another reader.
    check_slot(slot, offset.lsn.max(offset.commit_end.unwrap_or(0)))?;
    Ok(offset.commit_end.max(slot.and_then(|slot| slot.confirmed)).unwrap_or(0))
}

impl Inheritance {
    /// Returns `None` if the connector has written nothing of the transaction that has this `begin`.
    pub(crate) fn of(offset: ConnectorOffset, begin: &Begin) -> Option<Self> {
        // Transactions are sent in the order of their commits. So the connector has also passed each
        // one that was committed before its last change was made.
        let has_begun = offset.xid == Some(begin.xid) || begin.commit_lsn < offset.lsn;
        has_begun.then_some(Self { offset, changes_at_offset: 0 })
    }

    /// Counts the transaction's next change, which has the position `lsn`.
    pub(crate) fn next(&mut self, lsn: Lsn) -> Writer {
        if lsn == self.offset.lsn {
            self.changes_at_offset += 1;
        }

        if lsn < self.offset.lsn {
            Writer::Connector
        } else if lsn > self.offset.lsn || self.changes_at_offset > self.offset.changes {
            Writer::Capture
        } else if self.changes_at_offset == self.offset.changes {
            Writer::Both
        } else {
            Writer::Connector
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Writer::{Both, Capture, Connector};
    use super::*;

    /// The connector has stopped in the transaction 9, after two changes at the position 250.
    const OFFSET: ConnectorOffset =
        ConnectorOffset { commit_end: Some(200), xid: Some(9), lsn: 250, changes: 2 };

    fn writers(offset: ConnectorOffset, xid: u32, commit_lsn: Lsn, lsns: &[Lsn]) -> Vec<Writer> {
        let mut inheritance = Inheritance::of(offset, &Begin { xid, commit_lsn, commit_micros: 0 });
        lsns.iter().map(|lsn| inheritance.as_mut().map_or(Capture, |it| it.next(*lsn))).collect()
    }

    #[test]
    fn the_rows_of_one_copy_are_told_apart_by_their_number() {
        let found = writers(OFFSET, 9, 300, &[100, 250, 250, 250, 260]);
        assert_eq!(found, [Connector, Connector, Both, Capture, Capture]);
    }

    #[test]
    fn a_connector_that_has_only_read_the_begin_has_written_nothing() {
        let offset = ConnectorOffset { changes: 0, ..OFFSET };
        assert_eq!(writers(offset, 9, 300, &[250, 260]), [Capture, Capture]);
    }

    #[test]
    fn a_later_transaction_is_written_even_if_its_changes_are_older() {
        assert_eq!(writers(OFFSET, 8, 400, &[100, 350]), [Capture, Capture]);
        assert_eq!(writers(OFFSET, 7, 240, &[100, 230]), [Connector, Connector]);
    }

    #[test]
    fn a_slot_that_is_beyond_the_offset_cannot_be_taken_over() {
        let start = |offset, confirmed| {
            let slot = Slot { confirmed: Some(confirmed), end_of_log: 300, ..Slot::default() };
            start_of(&offset, Some(&slot))
        };
        assert_eq!(start(OFFSET, 150), Ok(200));
        assert_eq!(start(ConnectorOffset { commit_end: None, ..OFFSET }, 150), Ok(150));
        assert!(start(OFFSET, 251).unwrap_err().contains("is ahead"));
        assert!(
            start(ConnectorOffset { lsn: 301, ..OFFSET }, 150).unwrap_err().contains("ends before")
        );
        assert!(start_of(&OFFSET, None).unwrap_err().contains("is gone"));
    }
}
