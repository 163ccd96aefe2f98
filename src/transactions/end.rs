//! Ends transactions: at the producer's request, after the time limit, or because another producer takes the id.
//!
//! Transaction version 2 raises the epoch at each end, so a late request cannot affect the next transaction (KIP-890).
//! A request with the previous epoch is a retry of the last end; a request with the current epoch is about the next
//! transaction.
//!
//! A *switch* is a planned move of all clients to another cluster, which takes over the transactional
//! ids. During it, open transactions may end, and nothing else may change an id.

use tracing::{info, warn};

use crate::machine::{Timer, TransactionMachine};
use crate::request::{Producer, TransactionReply};
use crate::state::{NO_PRODUCER_EPOCH, NO_PRODUCER_ID, Status, Transaction};
use vltava_coordinator::Decision;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::Millis;
use vltava_runtime::faults;

/// The first transaction version that raises the epoch at every end.
const EPOCH_BUMP_VERSION: i16 = 2;

/// The content of an EndTxn request.
pub(super) struct End {
    pub(super) producer: Producer,
    pub(super) committed: bool,
    pub(super) client_version: i16,
    /// A new producer id, if the machine has asked for one because the epochs are exhausted.
    pub(super) fresh_id: Option<i64>,
}

/// The decision about an EndTxn request.
enum Verdict {
    /// End the transaction.
    Prepare(Status),
    /// End a transaction that has not begun: only the epoch changes.
    PrepareEmpty,
    /// The transaction has ended already, with the same result.
    AlreadyDone,
    Refused(ErrorCode),
}

/// The result of preparing to end a transaction.
pub(super) enum Prepared {
    /// The producer id and epoch that the producer uses next.
    Producer(Producer),
    /// Nothing is written yet: the epochs are exhausted, and the producer needs another id.
    NeedsProducerId,
}

impl TransactionMachine {
    /// Handles EndTxn: writes the decision to commit or abort, unless the request is refused or
    /// repeats an earlier one. From transaction version 2 on, the reply has the producer's next
    /// epoch.
    ///
    /// First the transaction's state and the request give a verdict, by Kafka's rules. Then the
    /// exceptions for deleted topics and for a switch are applied. Finally `prepare` writes the
    /// decision.
    pub(super) fn end(
        &mut self,
        transactional_id: &str,
        end: &End,
        now: Millis,
        out: &mut Decision<Self>,
    ) -> TransactionReply {
        let refused = |code| TransactionReply::End(Err(code));
        if transactional_id.is_empty() {
            return refused(ErrorCode::InvalidRequest);
        }
        let Some(current) = self.transactions.get(transactional_id) else {
            // A switch may just have taken the id to another cluster.
            return refused(if self.is_held_for_switch {
                ErrorCode::NotCoordinator
            } else {
                ErrorCode::InvalidProducerIdMapping
            });
        };

        let bumps_epoch = end.client_version >= EPOCH_BUMP_VERSION;
        let verdict = if bumps_epoch {
            decide_with_epoch_bump(current, end)
        } else {
            decide_without_epoch_bump(current, end)
        };

        // Before transaction version 2, the reply has no producer id or epoch.
        let no_producer = (NO_PRODUCER_ID, NO_PRODUCER_EPOCH);
        // A producer before version 2 may believe that it is in a transaction which never began
        // here, because its topic did not exist (an *attempt*). Its abort succeeds without any
        // effect, where it would otherwise get INVALID_TXN_STATE.
        let aborts_attempt =
            !bumps_epoch && !end.committed && self.is_attempt(transactional_id, current);
        let is_empty_abort = matches!(verdict, Verdict::PrepareEmpty);
        let status = match verdict {
            Verdict::Refused(ErrorCode::InvalidTxnState) if aborts_attempt => {
                return TransactionReply::End(Ok(no_producer));
            }
            Verdict::Refused(ErrorCode::InvalidTxnState) => {
                let status = current.status.name();
                let committed = end.committed;
                let text = "refusing EndTxn: the transaction's state does not allow it";
                warn!(transactional_id, status, committed, "{text}");
                return refused(ErrorCode::InvalidTxnState);
            }
            Verdict::Refused(code) => return refused(code),
            Verdict::AlreadyDone if bumps_epoch => {
                return TransactionReply::End(Ok((current.producer_id, current.producer_epoch)));
            }
            Verdict::AlreadyDone => return TransactionReply::End(Ok(no_producer)),
            Verdict::Prepare(Status::PrepareCommit)
                if self.with_deleted_topic.contains(transactional_id) =>
            {
                // One of the transaction's topics was deleted, so it must not commit. Both errors make a
                // client abort and go on, but clients from before KIP-890 treat TRANSACTION_ABORTABLE as
                // fatal.
                return refused(if bumps_epoch {
                    ErrorCode::TransactionAbortable
                } else {
                    ErrorCode::UnknownProducerId
                });
            }
            Verdict::Prepare(status) => {
                // A real transaction is ending, so an earlier attempt no longer matters.
                self.attempted.remove(transactional_id);
                status
            }
            // An abort without an open transaction only raises the epoch, which a switch forbids.
            Verdict::PrepareEmpty if self.is_held_for_switch => {
                return refused(ErrorCode::ConcurrentTransactions);
            }
            Verdict::PrepareEmpty => Status::PrepareAbort,
        };

        let mut next = current.next(status, now);
        if is_empty_abort {
            // The stored start time and partitions are not those of this empty transaction.
            next.started_ms = now;
            next.partitions.clear();
        }
        // The stored version tells `prepare` whether to raise the epoch.
        next.client_version = if bumps_epoch { end.client_version } else { 0 };
        match self.prepare(transactional_id, next, end.fresh_id, now, out) {
            Ok(Prepared::NeedsProducerId) => TransactionReply::NeedsProducerId,
            Ok(Prepared::Producer(producer)) => {
                TransactionReply::End(Ok(if bumps_epoch { producer } else { no_producer }))
            }
            Err(code) => refused(code),
        }
    }

    /// Aborts an open transaction without its producer's request, and fences the producer.
    pub(super) fn abort_as_server(
        &mut self,
        transactional_id: &str,
        fresh_id: Option<i64>,
        now: Millis,
        out: &mut Decision<Self>,
    ) -> Result<Prepared, ErrorCode> {
        let Some(current) = self.transactions.get(transactional_id) else {
            return Err(ErrorCode::InvalidProducerIdMapping);
        };

        let mut next = current.next(Status::PrepareAbort, now);
        if self.level >= EPOCH_BUMP_VERSION {
            next.client_version = self.level;
        } else {
            next.client_version = 0;
            // Before transaction version 2 an end does not raise the epoch, but this abort must, to fence the producer.
            next.producer_epoch = current.producer_epoch.saturating_add(1);
            next.last_producer_epoch = NO_PRODUCER_EPOCH;
        }
        self.prepare(transactional_id, next, fresh_id, now, out)
    }

    /// Writes `next`, the state with the decision to commit or abort, and hands the transaction to the
    /// marker sender. One without partitions needs no markers, and is completed at once. Returns the
    /// producer id and epoch for the producer's next transaction.
    ///
    /// From transaction version 2 on this raises the epoch. If the epochs are exhausted, the producer
    /// goes on under the producer id `fresh_id`. If that is needed but is `None`, nothing is
    /// written, and the caller must get a producer id first.
    fn prepare(
        &mut self,
        transactional_id: &str,
        mut next: Transaction,
        fresh_id: Option<i64>,
        now: Millis,
        out: &mut Decision<Self>,
    ) -> Result<Prepared, ErrorCode> {
        next.next_producer_id = NO_PRODUCER_ID;
        if next.client_version >= EPOCH_BUMP_VERSION {
            if next.is_epoch_exhausted() {
                let Some(fresh_id) = fresh_id else { return Ok(Prepared::NeedsProducerId) };
                next.next_producer_id = fresh_id;
            }
            next.last_producer_epoch = next.producer_epoch;
            next.producer_epoch = next.producer_epoch.saturating_add(1);
        }

        // The state that the id will have once its markers are written. The producer is told the
        // id and the epoch of that state already now.
        let complete = complete(&next, now);
        self.write(transactional_id, &next, out)?;
        if next.partitions.is_empty() {
            self.write(transactional_id, &complete, out)?;
        } else {
            // If the marker sender is busy, it gets the transaction with its next request instead.
            self.offer_to_marker_sender(transactional_id, &next, out);
        }
        Ok(Prepared::Producer((complete.producer_id, complete.producer_epoch)))
    }

    /// Aborts the transactions that have exceeded their time limit, as many as one batch holds, and
    /// sets the timer for the next check.
    pub(super) fn abort_timed_out(&mut self, now: Millis) -> Decision<Self> {
        let mut out = Decision::default();
        let timed_out: Vec<_> = self
            .ongoing
            .iter()
            .filter(|id| {
                self.transactions.get(*id).is_some_and(|transaction| is_timed_out(transaction, now))
            })
            .cloned()
            .collect();

        let mut next_check = now + self.settings.abort_interval_ms;
        for id in timed_out {
            if self.is_full(&out) {
                next_check = now;
                break;
            }
            // The abort raises the epoch, to fence the producer. If the epochs are exhausted, that
            // takes a new producer id. This is rare, so the first attempt passes none.
            let fresh_id = None;
            match self.abort_as_server(&id, fresh_id, now, &mut out) {
                Ok(Prepared::Producer(_)) => {
                    info!(transactional_id = &*id, "transaction timed out and is aborted");
                }
                Ok(Prepared::NeedsProducerId) => {
                    // The marker sender brings an id, and `abort_with_fresh_id` then aborts the transaction.
                    self.needing_producer_id.insert(id);
                }
                Err(code) => {
                    warn!(transactional_id = &*id, %code, "cannot abort a timed-out transaction")
                }
            }
        }

        if !self.needing_producer_id.is_empty() {
            self.ask_for_id(&mut out);
        }
        out.timers.push((Timer::TimeOuts, Some(next_check)));
        out
    }

    /// Aborts a transaction as if it had exceeded its time limit. Error: `INVALID_TXN_STATE` if none is open.
    pub(super) fn time_out(
        &mut self,
        transactional_id: &str,
        fresh_id: i64,
        now: Millis,
        out: &mut Decision<Self>,
    ) -> TransactionReply {
        if !self.ongoing.contains(transactional_id) {
            return TransactionReply::Refused(ErrorCode::InvalidTxnState);
        }
        let aborted = self.abort_as_server(transactional_id, Some(fresh_id), now, out);
        aborted.map_or_else(TransactionReply::Refused, |_| TransactionReply::Done)
    }

    /// Aborts a timed-out transaction that waited for a new producer id, because its epochs are exhausted.
    pub(super) fn abort_with_fresh_id(
        &mut self,
        fresh_id: i64,
        now: Millis,
        out: &mut Decision<Self>,
    ) -> TransactionReply {
        while let Some(id) = self.needing_producer_id.pop_first() {
            let is_still_late = self.ongoing.contains(&id)
                && self
                    .transactions
                    .get(&id)
                    .is_some_and(|transaction| is_timed_out(transaction, now));
            if is_still_late {
                if let Err(code) = self.abort_as_server(&id, Some(fresh_id), now, out) {
                    warn!(transactional_id = &*id, %code, "cannot abort a timed-out transaction");
                }
                break;
            }
        }
        TransactionReply::Done
    }
}

/// Whether a transaction has been open for longer than its `transaction.timeout.ms`.
fn is_timed_out(transaction: &Transaction, now: Millis) -> bool {
    !transaction.is_two_phase()
        && transaction.started_ms.saturating_add(Millis::from(transaction.timeout_ms)) < now
}

/// The state of a transaction after all its markers are written.
pub(super) fn complete(prepared: &Transaction, now: Millis) -> Transaction {
    let status = match prepared.status {
        Status::PrepareCommit => Status::CompleteCommit,
        _ => Status::CompleteAbort,
    };
    let mut next = prepared.next(status, now);
    next.partitions.clear();
    if next.client_version >= EPOCH_BUMP_VERSION && next.next_producer_id != NO_PRODUCER_ID {
        next.producer_id = next.next_producer_id;
        next.producer_epoch = 0;
    }
    next.next_producer_id = NO_PRODUCER_ID;
    next
}

/// Decides an EndTxn before transaction version 2: only the transaction's state shows whether it is a retry.
fn decide_without_epoch_bump(current: &Transaction, end: &End) -> Verdict {
    let (producer_id, producer_epoch) = end.producer;
    if current.producer_id != producer_id {
        return Verdict::Refused(ErrorCode::InvalidProducerIdMapping);
    }
    if current.producer_epoch != producer_epoch {
        return Verdict::Refused(ErrorCode::ProducerFenced);
    }
    match (current.status, end.committed) {
        (Status::Ongoing, true) => Verdict::Prepare(Status::PrepareCommit),
        (Status::Ongoing, false) => Verdict::Prepare(Status::PrepareAbort),
        (Status::CompleteCommit, true) | (Status::CompleteAbort, false) => Verdict::AlreadyDone,
        (Status::PrepareCommit, true) | (Status::PrepareAbort, false) => {
            Verdict::Refused(ErrorCode::ConcurrentTransactions)
        }
        _ => Verdict::Refused(ErrorCode::InvalidTxnState),
    }
}

/// Decides an EndTxn from transaction version 2 on, where each end raises the epoch. A request with
/// the current epoch is about the current transaction, and one with the previous epoch is a retry.
fn decide_with_epoch_bump(current: &Transaction, end: &End) -> Verdict {
    let (producer_id, producer_epoch) = end.producer;
    // Check for an ending transaction before checking the producer. The producer may already use
    // its next epoch or id, which becomes valid only when all markers of the last transaction are
    // written. It must then be told to retry, and not that it is fenced.
    if current.status.is_preparing() {
        return Verdict::Refused(ErrorCode::ConcurrentTransactions);
    }

    // A retry is recognized in one of two ways. Either the first EndTxn had the last usable epoch,
    // `i16::MAX - 1`, so that the producer got a new id with epoch 0 (a *rotation*).
    let after_rotation = current.previous_producer_id == producer_id
        && producer_epoch == i16::MAX - 1
        && current.producer_epoch == 0;
    // Or the first EndTxn has raised the epoch by one. Only an end with transaction version 2 does
    // that. With an older version, the previous epoch belongs to a producer that has been fenced.
    let after_bump = current.client_version >= EPOCH_BUMP_VERSION
        && producer_epoch.checked_add(1) == Some(current.producer_epoch);
    let has_current_epoch = producer_epoch == current.producer_epoch;
    let is_complete = matches!(current.status, Status::CompleteCommit | Status::CompleteAbort);
    // `is_planted` switches on a deliberate bug, which the simulator must find: a retry ends the
    // producer's next transaction.
    let is_valid = has_current_epoch
        || (is_complete && (after_bump || after_rotation))
        || (after_bump && faults::is_planted("end-applied-twice"));

    if current.producer_id != producer_id && !after_rotation {
        return Verdict::Refused(ErrorCode::InvalidProducerIdMapping);
    }
    if !is_valid {
        return Verdict::Refused(ErrorCode::ProducerFenced);
    }

    let is_retry = after_bump || after_rotation;
    match (current.status, end.committed) {
        (Status::Ongoing, true) => Verdict::Prepare(Status::PrepareCommit),
        (Status::Ongoing, false) => Verdict::Prepare(Status::PrepareAbort),
        (Status::CompleteCommit, true) | (Status::CompleteAbort, false) if is_retry => {
            Verdict::AlreadyDone
        }
        // The transaction timed out and was aborted. Return PRODUCER_FENCED, not INVALID_TXN_STATE, because that lets
        // Kafka Streams start again.
        (Status::CompleteAbort, true) if is_retry => Verdict::Refused(ErrorCode::ProducerFenced),
        // An abort of a transaction that has no partitions yet.
        (Status::CompleteCommit | Status::CompleteAbort, false) if !is_retry => {
            Verdict::PrepareEmpty
        }
        (Status::Empty, false) => Verdict::PrepareEmpty,
        _ => Verdict::Refused(ErrorCode::InvalidTxnState),
    }
}

#[cfg(test)]
mod tests {
    use super::{Transaction, is_timed_out};

    #[test]
    fn extreme_start_times_do_not_overflow() {
        let began = |started_ms| Transaction { started_ms, ..Transaction::new(1, 1_000, 0) };
        assert!(!is_timed_out(&began(i64::MAX), 5_000));
        assert!(is_timed_out(&began(i64::MIN), 5_000));
    }
}
