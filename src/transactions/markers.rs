//! The machine's side of the marker sender: hands ending transactions to it, and completes them when all markers are
//! written.
//!
//! ```text
//! preparing       ids whose end is decided and whose markers are missing, as the records say
//! handed          those of them that the sender works on; cleared when a new sender asks
//! waiting_sender  the ticket of the sender's request, while there is nothing to do
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::end::complete;
use crate::machine::TransactionMachine;
use crate::request::{Markers, TransactionReply, Written};
use crate::state::{Status, Transaction};
use vltava_coordinator::{Decision, Ticket};
use vltava_protocol::types::Millis;

impl TransactionMachine {
    /// Handles the marker sender's request for up to `max` transactions that need markers: replies at
    /// once, or later when there is one. Each transaction is handed out only once, unless `afresh` asks
    /// to start over, as a restarted sender does.
    ///
    /// Only one request waits at a time. An earlier one gets `Done`, after which the sender does not
    /// repeat it. Otherwise the two requests would replace each other for ever.
    pub(super) fn await_markers(
        &mut self,
        ticket: Ticket,
        afresh: bool,
        max: usize,
        out: &mut Decision<Self>,
    ) {
        if let Some(earlier) = self.waiting_sender.take() {
            out.replies.push((earlier, TransactionReply::Done));
        }
        if afresh {
            self.handed.clear();
        }

        let to_hand_out: Vec<Arc<str>> =
            self.preparing.difference(&self.handed).take(max).cloned().collect();
        // The sender also fetches producer ids, for aborts of transactions whose epochs are exhausted.
        let needs_id = !self.needing_producer_id.is_empty();
        if to_hand_out.is_empty() && !needs_id {
            // There is no work. Keep the request's ticket, to answer it when there is some.
            self.waiting_sender = Some(ticket);
            return;
        }

        let markers = to_hand_out
            .iter()
            .filter_map(|id| Some(markers_for(id, self.transactions.get(id)?)))
            .collect();
        self.handed.extend(to_hand_out);
        out.replies.push((ticket, markers_reply(markers, needs_id)));
    }

    /// Hands a newly decided commit or abort to the marker sender, if that is waiting for work.
    pub(super) fn offer_to_marker_sender(
        &mut self,
        transactional_id: &str,
        prepared: &Transaction,
        out: &mut Decision<Self>,
    ) {
        let Some(ticket) = self.waiting_sender.take() else { return };
        let id: Arc<str> = transactional_id.into();
        self.handed.insert(id.clone());
        out.replies.push((ticket, markers_reply(vec![markers_for(&id, prepared)], false)));
    }

    /// Asks the marker sender for a producer id, if that is waiting for work.
    pub(super) fn ask_for_id(&mut self, out: &mut Decision<Self>) {
        if let Some(ticket) = self.waiting_sender.take() {
            out.replies.push((ticket, markers_reply(Vec::new(), true)));
        }
    }

    /// Writes the final state of the transactions whose markers are all written. A report that does
    /// not match the id's ending transaction is out of date, and is ignored. The reply lists the
    /// transactions whose state could not be written.
    pub(super) fn markers_written(
        &mut self,
        reports: &[Written],
        now: Millis,
        out: &mut Decision<Self>,
    ) -> TransactionReply {
        // Without duplicates, so that no transaction is completed twice.
        let reports: BTreeSet<&Written> = reports.iter().collect();
        let mut failed = Vec::new();
        for report in reports {
            let Some(current) = self.transactions.get(&report.transactional_id) else { continue };
            let is_same_transaction = current.status.is_preparing()
                && current.producer_id == report.producer_id
                && current.producer_epoch == report.producer_epoch;
            if !is_same_transaction {
                continue;
            }

            let next = complete(current, now);
            // A failed write must not block other transactions. The marker sender reports this one again.
            if self.write(&report.transactional_id, &next, out).is_err() {
                failed.push(report.clone());
            }
        }

        if failed.is_empty() {
            TransactionReply::Done
        } else {
            TransactionReply::NotCompleted(failed)
        }
    }
}

const fn markers_reply(markers: Vec<Markers>, needs_producer_id: bool) -> TransactionReply {
    TransactionReply::Markers { markers, needs_producer_id }
}

fn markers_for(id: &Arc<str>, prepared: &Transaction) -> Markers {
    Markers {
        transactional_id: id.clone(),
        producer_id: prepared.producer_id,
        producer_epoch: prepared.producer_epoch,
        committed: prepared.status == Status::PrepareCommit,
        client_version: prepared.client_version,
        partitions: prepared.partitions.clone(),
        asked: BTreeMap::new(),
        is_refused: false,
    }
}
