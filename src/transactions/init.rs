//! InitProducerId: gives a transactional id to a producer (KIP-98, KIP-360, KIP-588).
//!
//! ```text
//! unknown id                       a fresh producer id, epoch 0
//! Empty, Complete…                 the same producer id, the next epoch: fences the last producer
//! the same, a producer recovers    the same (KIP-360); a repeated request gets the same response
//! Ongoing                          aborted first, and CONCURRENT_TRANSACTIONS: the client retries
//! Prepare…                         CONCURRENT_TRANSACTIONS
//! an id from before the first link a fresh producer id, epoch 0
//! epochs exhausted                 a fresh producer id, epoch 0
//! ```
//!
//! A *link* connects two clusters, one of which mirrors the other. From its first link on, a cluster
//! gives out producer ids from a random range, so that producers can move between the two.

use tracing::info;

use crate::end::Prepared;
use crate::machine::TransactionMachine;
use crate::records;
use crate::request::{Producer, TransactionReply};
use crate::state::{NO_PRODUCER_EPOCH, Partitions, Status, Transaction, is_epoch_exhausted};
use vltava_coordinator::Decision;
use vltava_metadata::mirrors::LINKED_PRODUCER_IDS;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::Millis;

/// The decision about an InitProducerId request for a known transactional id.
enum Next {
    /// Another epoch of the same producer id.
    Epoch {
        epoch: i16,
        last_epoch: i16,
    },
    /// Another producer id, because the epochs of the old one are exhausted.
    Rotation,
    /// The open transaction must end first.
    Fence,
    Refused(ErrorCode),
}

impl TransactionMachine {
    /// Handles InitProducerId for a transactional id, by the table in the module's documentation.
    ///
    /// `expected` is the producer's current id and epoch if it recovers from an error. If a new
    /// producer id is needed and `fresh_id` is `None`, the reply asks the caller to get one.
    pub(super) fn init(
        &mut self,
        transactional_id: &str,
        timeout_ms: i32,
        expected: Option<Producer>,
        fresh_id: Option<i64>,
        now: Millis,
        out: &mut Decision<Self>,
    ) -> TransactionReply {
        if transactional_id.is_empty() {
            return TransactionReply::Init(Err(ErrorCode::InvalidRequest));
        }
        // The id is too long for the key of a record.
        if !records::is_writable(transactional_id) {
            return TransactionReply::Init(Err(ErrorCode::UnknownServerError));
        }
        // No epoch may change while a planned switch moves the ids to another cluster.
        if self.must_wait_for_switch(transactional_id) {
            return TransactionReply::Init(Err(ErrorCode::ConcurrentTransactions));
        }

        let current = match (self.transactions.get(transactional_id), fresh_id) {
            (Some(current), _) => current.clone(),
            (None, Some(fresh_id)) => Transaction::new(fresh_id, timeout_ms, now),
            (None, None) => return TransactionReply::NeedsProducerId,
        };

        // The new state has no transaction, and so no partitions and no start time.
        let mut next = current.next(Status::Empty, now);
        next.timeout_ms = timeout_ms;
        next.partitions = Partitions::new();
        next.started_ms = -1;

        // The other cluster of a link may have given out the same producer id. So a new producer gets a
        // fresh one in place of an id from before the link. A recovering producer keeps its id.
        // `LINKED_PRODUCER_IDS` is where the ids of linked clusters begin.
        let is_from_before_link = current.producer_id < LINKED_PRODUCER_IDS
            && self.image.next_producer_id >= LINKED_PRODUCER_IDS;
        match next_producer(&current, expected) {
            Next::Refused(code) => return TransactionReply::Init(Err(code)),
            // The previous producer has an open transaction. Abort it, and make this one retry.
            Next::Fence => return self.fence(transactional_id, fresh_id, now, out),
            Next::Epoch { epoch, last_epoch } if expected.is_some() || !is_from_before_link => {
                next.producer_epoch = epoch;
                next.last_producer_epoch = last_epoch;
            }
            // A fresh producer id is needed: the old one is from before the link, or its epochs are
            // exhausted (`Rotation`).
            Next::Epoch { .. } | Next::Rotation => {
                let Some(fresh_id) = fresh_id else { return TransactionReply::NeedsProducerId };
                next.producer_id = fresh_id;
                next.producer_epoch = 0;
                // The last epoch is kept to recognize a retry of a recovering producer's request.
                let is_recovering = expected.is_some();
                next.last_producer_epoch =
                    if is_recovering { current.producer_epoch } else { NO_PRODUCER_EPOCH };
            }
        }

        let Transaction { producer_id, producer_epoch, .. } = next;
        let written = self.write(transactional_id, &next, out);
        info!(transactional_id, producer_id, producer_epoch, "transactional id initialized");
        TransactionReply::Init(written.map(|()| (producer_id, producer_epoch)))
    }

    /// Aborts the open transaction of the previous producer. The new one has to retry.
    fn fence(
        &mut self,
        transactional_id: &str,
        fresh_id: Option<i64>,
        now: Millis,
        out: &mut Decision<Self>,
    ) -> TransactionReply {
        match self.abort_as_server(transactional_id, fresh_id, now, out) {
            Ok(Prepared::NeedsProducerId) => TransactionReply::NeedsProducerId,
            Ok(Prepared::Producer(_)) => {
                TransactionReply::Init(Err(ErrorCode::ConcurrentTransactions))
            }
            Err(code) => TransactionReply::Init(Err(code)),
        }
    }
}

/// Decides which epoch a producer gets. `expected` is its current id and epoch if it recovers from
/// an error (KIP-360), and `None` for a new producer.
///
/// In the result, `last_epoch` is the epoch before the bump, by which a retry of a recovering
/// producer's request is recognized later. A transactional id that is new here has
/// `NO_PRODUCER_EPOCH`.
fn next_producer(current: &Transaction, expected: Option<Producer>) -> Next {
    // Check for an ending transaction before checking the producer. The producer may already use
    // its next id, which becomes valid only when all markers are written.
    if current.status.is_preparing() {
        return Next::Refused(ErrorCode::ConcurrentTransactions);
    }

    // A recovering producer must have the current producer id, unless the transactional id is new
    // here. It may also have the previous one, if that was replaced because its epochs ran out.
    let has_valid_id = expected.is_none_or(|(producer_id, epoch)| {
        current.producer_epoch == NO_PRODUCER_EPOCH
            || producer_id == current.producer_id
            || (producer_id == current.previous_producer_id && is_epoch_exhausted(epoch))
    });
    if !has_valid_id {
        return Next::Refused(ErrorCode::ProducerFenced);
    }
    if current.status == Status::Ongoing {
        // The open transaction must be aborted first, which fences its producer.
        return Next::Fence;
    }

    // No higher epoch is left, so the producer gets another producer id.
    if current.is_epoch_exhausted()
        && expected.is_none_or(|(_, epoch)| epoch == current.producer_epoch)
    {
        return Next::Rotation;
    }

    let raised = current.producer_epoch.saturating_add(1);
    match expected {
        None => Next::Epoch { epoch: raised, last_epoch: NO_PRODUCER_EPOCH },
        Some((_, epoch))
            if current.producer_epoch == NO_PRODUCER_EPOCH || epoch == current.producer_epoch =>
        {
            Next::Epoch { epoch: raised, last_epoch: current.producer_epoch }
        }
        // A repeated request: the producer was given this epoch before.
        Some((_, epoch)) if epoch == current.last_producer_epoch => {
            Next::Epoch { epoch: current.producer_epoch, last_epoch: current.last_producer_epoch }
        }
        Some(_) => Next::Refused(ErrorCode::ProducerFenced),
    }
}
