//! Finds out which batches belong to aborted transactions, and which markers are not needed any more. Pure; it must see
//! every batch in order.
//!
//! The aborted transactions are known beforehand from the indexes (`.txnindex`). A committed one has no entry: it is
//! known by its batches, and its marker is not needed if there were none. Such a marker is left when the cleaner has
//! removed all records of a transaction.

use std::collections::{BTreeMap, HashMap, HashSet};

use crate::txn_index::AbortedTxn;
use vltava_protocol::types::Offset;
use vltava_protocol::wire::records::{BatchHeader, ControlType};

/// An aborted transaction that has begun at the cleaner's position, and whose marker is ahead.
struct Aborting {
    txn: AbortedTxn,
    /// Whether the aborted transaction still has batches.
    observed: bool,
}

/// The cleaner's decision for a control batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Control {
    /// Whether the marker can be dropped, because no records of its transaction are left.
    pub(super) is_idle: bool,
    /// The aborted transaction that this marker ends, if readers still have to skip its records.
    pub(super) aborted: Option<AbortedTxn>,
}

/// The transactions at the present position of the cleaner.
#[derive(Default)]
pub(super) struct Transactions {
    /// Aborted transactions that begin later, by first offset and producer.
    ahead: BTreeMap<(Offset, i64), AbortedTxn>,
    /// Aborted transactions whose marker comes later, by producer: each has one at a time.
    aborting: HashMap<i64, Aborting>,
    /// Producers with a batch that is in no aborted transaction.
    committing: HashSet<i64>,
}

impl Transactions {
    /// Begins with these aborted transactions.
    pub(super) fn new(aborted: impl IntoIterator<Item = AbortedTxn>) -> Self {
        let ahead =
            aborted.into_iter().map(|txn| ((txn.first_offset, txn.producer_id), txn)).collect();
        Self { ahead, ..Self::default() }
    }

    /// Moves the transactions that begin at `offset` or before from `ahead` to `aborting`.
    fn advance(&mut self, offset: Offset) {
        while let Some(first) = self.ahead.first_entry()
            && first.key().0 <= offset
        {
            let txn = first.remove();
            self.aborting.entry(txn.producer_id).or_insert(Aborting { txn, observed: false });
        }
    }

    /// Whether the records of a data batch are aborted.
    pub(super) fn is_aborted(&mut self, header: &BatchHeader) -> bool {
        self.advance(header.last_offset());
        if !header.is_transactional() {
            return false;
        }
        if let Some(aborting) = self.aborting.get_mut(&header.producer_id) {
            aborting.observed = true;
            return true;
        }
        self.committing.insert(header.producer_id);
        false
    }

    /// Decides whether to keep a control batch. `kind` is none if the batch has no record.
    pub(super) fn control(&mut self, header: &BatchHeader, kind: Option<ControlType>) -> Control {
        self.advance(header.last_offset());
        match kind {
            Some(ControlType::Abort) => match self.aborting.remove(&header.producer_id) {
                Some(aborting) if aborting.observed => {
                    Control { is_idle: false, aborted: Some(aborting.txn) }
                }
                _ => Control { is_idle: true, aborted: None },
            },
            Some(ControlType::Commit) => {
                Control { is_idle: !self.committing.remove(&header.producer_id), aborted: None }
            }
            // A change of leader or the mark of a snapshot, in the metadata log. The cleaner keeps these.
            Some(_) => Control::default(),
            // An earlier compaction removed the control record, and kept the header for its producer.
            None => Control { is_idle: true, aborted: None },
        }
    }
}
