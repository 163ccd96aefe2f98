//! The machine's side of the marker sender: hands ending transactions to it, and completes them when all markers are
//! written.
//!
//! ```text
//! preparing   ids whose end is decided and whose markers are missing, as the records say
//! handed      those of them that the sender works on; cleared when a new sender asks
//! sender      the ticket of its request, while there is nothing to do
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
    /// Handles the marker sender's request for work: replies at once, or when a transaction needs markers. An earlier
    /// waiting request gets `Done` and is not repeated: otherwise the two would replace each other for ever.
    pub(super) fn await_markers(
        &mut self,
        ticket: Ticket,
        afresh: bool,
        max: usize,
        out: &mut Decision<Self>,
    ) {
        if let Some(earlier) = self.sender.take() {
            out.replies.push((earlier, TransactionReply::Done));
        }
        if afresh {
            self.handed.clear();
        }
        let open: Vec<Arc<str>> =
            self.preparing.difference(&self.handed).take(max).cloned().collect();
        let needs_id = !self.wanting_id.is_empty();
        if open.is_empty() && !needs_id {
            self.sender = Some(ticket);
            return;
        }
        let markers = |id: &Arc<str>| Some(markers(id, self.transactions.get(id)?));
        let found = open.iter().filter_map(markers).collect();
        self.handed.extend(open);
        out.replies.push((ticket, work(found, needs_id)));
    }

    /// Hands a newly decided commit or abort to the marker sender, if that is waiting for work.
    pub(super) fn offer(
        &mut self,
        transactional_id: &str,
        prepared: &Transaction,
        out: &mut Decision<Self>,
    ) {
        let Some(ticket) = self.sender.take() else { return };
        let id: Arc<str> = transactional_id.into();
        self.handed.insert(id.clone());
        out.replies.push((ticket, work(vec![markers(&id, prepared)], false)));
    }

    /// Asks the marker sender for a producer id, if that is waiting for work.
    pub(super) fn ask_for_id(&mut self, out: &mut Decision<Self>) {
        if let Some(ticket) = self.sender.take() {
            out.replies.push((ticket, work(Vec::new(), true)));
        }
    }

    /// Completes transactions whose markers are all written.
    pub(super) fn markers_written(
        &mut self,
        written: &[Written],
        now: Millis,
        out: &mut Decision<Self>,
    ) -> TransactionReply {
        let written: BTreeSet<&Written> = written.iter().collect();
        let mut left = Vec::new();
        for one in written {
            let Some(known) = self.transactions.get(&one.transactional_id) else { continue };
            let is_it = known.status.is_preparing()
                && known.producer_id == one.producer_id
                && known.producer_epoch == one.producer_epoch;
            if !is_it {
                continue;
            }
            let next = complete(known, now);
            // A failed write must not block other transactions. The marker sender reports this one again.
            if self.write(&one.transactional_id, &next, out).is_err() {
                left.push(one.clone());
            }
        }
        if left.is_empty() { TransactionReply::Done } else { TransactionReply::NotCompleted(left) }
    }
}

const fn work(markers: Vec<Markers>, needs_producer_id: bool) -> TransactionReply {
    TransactionReply::Markers { markers, needs_producer_id }
}

fn markers(id: &Arc<str>, prepared: &Transaction) -> Markers {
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
