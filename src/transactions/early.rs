//! Holds the first partitions of a producer's next transaction until the markers of its last one are written.
//!
//! Kafka refuses such a request, and the sender tries again after a pause. Here the partitions are
//! added in the batch that completes the last transaction. The wait is counted from the end of that
//! transaction, not from the request: a broker sends one request for all its producers, and stuck
//! markers must not delay that request again and again.

use crate::machine::{Timer, TransactionMachine};
use crate::request::{TransactionRequest, Written};
use vltava_coordinator::{Decision, Machine, Ticket};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::Millis;

/// The most requests that wait for one transactional id. Further ones are refused.
const WAITING_MAX: usize = 64;

impl TransactionMachine {
    /// Holds back an AddPartitions request that comes early, which means that it would be refused
    /// only because the markers of the producer's last transaction are not written yet. Returns
    /// `None` if the request is held. Every other request is given back, to be decided at once.
    pub(super) fn hold_early(
        &mut self,
        ticket: Ticket,
        request: TransactionRequest,
        now: Millis,
        out: &mut Decision<Self>,
    ) -> Option<TransactionRequest> {
        let TransactionRequest::AddPartitions { transactional_id, verify_only: false, .. } =
            &request
        else {
            return Some(request);
        };
        let Some((id, last_transaction)) =
            self.transactions.get_key_value(transactional_id.as_str())
        else {
            return Some(request);
        };

        // A request waits only for a short time after the last transaction's end was decided.
        let waiting_period = last_transaction.updated_ms
            ..last_transaction.updated_ms.saturating_add(self.settings.early_wait_ms);
        let is_full = self.early.get(id).is_some_and(|waiting| waiting.len() >= WAITING_MAX);
        if !last_transaction.status.is_preparing() || !waiting_period.contains(&now) || is_full {
            return Some(request);
        }

        // If the markers are not written in time, this timer refuses the waiting requests.
        out.timers.push((Timer::Early(id.clone()), Some(waiting_period.end)));
        self.early.entry(id.clone()).or_default().push((ticket, request));
        None
    }

    /// Decides the AddPartitions requests that were held back until the `ended` transactions had their
    /// markers. `out` already has the records that complete these transactions.
    pub(super) fn decide_early(
        &mut self,
        ended: &[Written],
        now: Millis,
        out: &mut Decision<Self>,
    ) {
        // How many of the records in `out` have been applied here.
        let mut applied = 0;
        for Written { transactional_id, .. } in ended {
            let Some(waiting) = self.early.remove(transactional_id) else { continue };
            // Cancel the timer that would refuse the waiting requests.
            out.timers.push((Timer::Early(transactional_id.clone()), None));
            for (ticket, request) in waiting {
                // Records normally change the state in memory only after the whole decision is
                // made. But this request must see that the last transaction is complete, so the
                // records so far are applied now. Each has the whole state of its id, so it does no
                // harm that the shard applies them again later.
                for record in &out.records[applied..] {
                    // The record's offset is used only in log lines.
                    let unknown_offset = 0;
                    self.apply(unknown_offset, now, record);
                }
                applied = out.records.len();

                if self.is_full(out) {
                    // The batch has no room left, so the client must retry.
                    out.replies
                        .push((ticket, Self::refused(&request, ErrorCode::ConcurrentTransactions)))
                } else {
                    self.decide_now(ticket, request, now, out)
                }
            }
        }
    }

    /// Refuses the requests whose wait is over.
    pub(super) fn refuse_early(&mut self, transactional_id: &str) -> Decision<Self> {
        let waiting = self.early.remove(transactional_id).into_iter().flatten();
        let replies = waiting.map(|(ticket, request)| {
            (ticket, Self::refused(&request, ErrorCode::ConcurrentTransactions))
        });
        Decision { replies: replies.collect(), ..Decision::default() }
    }
}
