//! Moves transactional ids to another cluster in a planned switch (`protocol::mirrors::switch`).
//!
//! A *switch* moves all clients from one cluster, the *source*, to a cluster that mirrors it. The
//! producers go on there with their ids and epochs.
//!
//! The source lets open transactions end, and then changes no id any more, so each export of it is the same. After the
//! switch it forgets the ids: a producer that returns by a failover must not go on with half of a transaction.

use crate::machine::TransactionMachine;
use crate::request::TransactionReply;
use crate::state::{Status, Transaction};
use vltava_coordinator::Decision;
use vltava_metadata::{Image, switches};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::mirrors::answers::Producer;
use vltava_protocol::mirrors::switch::{Stage, SwitchId};
use vltava_protocol::types::Millis;

/// Whether a switch is moving the clients away, or has done so. Then no transaction may begin, and
/// an epoch may rise only to end an open transaction.
pub(super) fn is_held_for_switch(image: &Image) -> bool {
    switches::leaving(image).is_some() || switches::moved(image).is_some()
}

/// Whether all ids belong to another cluster.
pub(super) fn have_moved(image: &Image) -> bool {
    switches::moved(image).is_some()
        && switches::under_way(image).is_none_or(|(_, switch)| switch.stage != Stage::Opening)
}

fn exported(name: &str, state: &Transaction) -> Producer {
    Producer {
        name: name.to_owned(),
        current: (state.producer_id, state.producer_epoch),
        former: (state.previous_producer_id, state.last_producer_epoch),
        timeout_ms: state.timeout_ms,
        status: state.status.id(),
        client_version: state.client_version,
    }
}

impl TransactionMachine {
    /// Whether a producer must wait for the end of a switch.
    pub(super) fn must_wait_for_switch(&self, transactional_id: &str) -> bool {
        self.is_held_for_switch && !self.ongoing.contains(transactional_id)
    }

    /// Returns all transactional ids of the shard, once none of them has an unfinished transaction.
    pub(super) fn export(&self, switch: &SwitchId) -> TransactionReply {
        if switches::in_stage(&self.image, switch, &[Stage::Leaving]).is_none() {
            return TransactionReply::Refused(ErrorCode::CoordinatorLoadInProgress);
        }

        if let Some(unfinished) = self.ongoing.first().or(self.preparing.first()) {
            return TransactionReply::Exported(Err(unfinished.to_string()));
        }
        let producers = self.transactions.iter().map(|(name, state)| exported(name, state));
        TransactionReply::Exported(Ok(producers.collect()))
    }

    /// Stores as many producers as one batch holds. The caller repeats the request until the reply is `Done`.
    pub(super) fn import(
        &mut self,
        switch: &SwitchId,
        producers: &[Producer],
        now: Millis,
        out: &mut Decision<Self>,
    ) -> TransactionReply {
        self.store_imported(switch, producers, now, out)
            .map_or_else(TransactionReply::Refused, |()| TransactionReply::Done)
    }

    /// Writes the states of producers from another cluster. Returns `CONCURRENT_TRANSACTIONS` if
    /// the caller must repeat the request: when the batch is full, or when an id still has an
    /// unfinished transaction here, which is aborted if it is open.
    fn store_imported(
        &mut self,
        switch: &SwitchId,
        producers: &[Producer],
        now: Millis,
        out: &mut Decision<Self>,
    ) -> Result<(), ErrorCode> {
        // Producers may be imported only in the stage `Opening`, when this cluster has all records
        // and the switch cannot be taken back. This shard's metadata may not show that stage yet,
        // so the error is retriable. A shard that gets no producers need not wait for it.
        if !producers.is_empty()
            && switches::in_stage(&self.image, switch, &[Stage::Opening]).is_none()
        {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }

        for producer in producers {
            let Producer { name, timeout_ms, status, client_version, .. } = producer;
            // Both are pairs of a producer id and an epoch. The former pair serves to recognize
            // requests that the producer repeats here.
            let (producer_id, producer_epoch) = producer.current;
            let (previous_producer_id, last_producer_epoch) = producer.former;
            // Only ids without an unfinished transaction are exported. `may_expire` is true for
            // exactly these states: Empty, CompleteCommit and CompleteAbort.
            let status = Status::from_id(*status)
                .filter(|status| status.may_expire())
                .ok_or(ErrorCode::InvalidRequest)?;

            // Compare with the state that the id has in this cluster, if any.
            match self.transactions.get(name.as_str()) {
                // The id was imported before, and the producer may already have continued here.
                Some(local)
                    if local.producer_id == producer_id
                        && local.producer_epoch >= producer_epoch =>
                {
                    continue;
                }
                _ if self.is_full(out) => return Err(ErrorCode::ConcurrentTransactions),
                // The id has an unfinished transaction in this cluster, which must end first.
                Some(local) if !local.status.may_expire() => {
                    if local.status == Status::Ongoing {
                        self.abort_as_server(name, None, now, out)?;
                    }
                    return Err(ErrorCode::ConcurrentTransactions);
                }
                _ => {}
            }

            let state = Transaction {
                producer_epoch,
                previous_producer_id,
                last_producer_epoch,
                status,
                client_version: *client_version,
                ..Transaction::new(producer_id, *timeout_ms, now)
            };
            let record = crate::records::transaction(name, &state, self.level);
            out.records.push(record.map_err(|_| ErrorCode::InvalidRequest)?);
            // The record has no field for `last_producer_epoch`. When it is applied, that epoch is
            // taken from the state in memory, so the state is stored already now.
            self.transactions.insert(name.as_str().into(), state);
        }
        Ok(())
    }
}
