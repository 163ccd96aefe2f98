//! Moves transactional ids to another cluster in a planned switch (`protocol::mirrors::switch`).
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

/// Whether no transaction may begin, and no epoch rise without one.
pub(super) fn is_held(image: &Image) -> bool {
    switches::leaving(image).is_some() || switches::moved(image).is_some()
}

/// Whether all ids belong to another cluster.
pub(super) fn have_moved(image: &Image) -> bool {
    switches::moved(image).is_some()
        && switches::under_way(image).is_none_or(|(_, it)| it.stage != Stage::Opening)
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
    pub(super) fn holds_back(&self, transactional_id: &str) -> bool {
        self.is_held && !self.ongoing.contains(transactional_id)
    }

    pub(super) fn export(&self, switch: &SwitchId) -> TransactionReply {
        if switches::in_stage(&self.image, switch, &[Stage::Leaving]).is_none() {
            return TransactionReply::Refused(ErrorCode::CoordinatorLoadInProgress);
        }
        TransactionReply::Exported(match self.ongoing.first().or(self.preparing.first()) {
            Some(open) => Err(open.to_string()),
            None => Ok(self.transactions.iter().map(|(name, it)| exported(name, it)).collect()),
        })
    }

    /// Stores as many producers as one batch holds. The caller repeats the request until the reply is `Done`.
    pub(super) fn import(
        &mut self,
        switch: &SwitchId,
        producers: &[Producer],
        now: Millis,
        out: &mut Decision<Self>,
    ) -> TransactionReply {
        self.store(switch, producers, now, out)
            .map_or_else(TransactionReply::Refused, |()| TransactionReply::Done)
    }

    fn store(
        &mut self,
        switch: &SwitchId,
        producers: &[Producer],
        now: Millis,
        out: &mut Decision<Self>,
    ) -> Result<(), ErrorCode> {
        if !producers.is_empty()
            && switches::in_stage(&self.image, switch, &[Stage::Opening]).is_none()
        {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
        for Producer { name, current, former, timeout_ms, status, client_version } in producers {
            let status = Status::from_id(*status)
                .filter(|it| it.may_expire())
                .ok_or(ErrorCode::InvalidRequest)?;
            match self.transactions.get(name.as_str()) {
                // The producer may have gone on here already.
                Some(known)
                    if known.producer_id == current.0 && known.producer_epoch >= current.1 =>
                {
                    continue;
                }
                _ if self.is_full(out) => return Err(ErrorCode::ConcurrentTransactions),
                Some(known) if !known.status.may_expire() => {
                    if known.status == Status::Ongoing {
                        self.abort_as_server(name, None, now, out)?;
                    }
                    return Err(ErrorCode::ConcurrentTransactions);
                }
                _ => {}
            }
            let state = Transaction {
                producer_epoch: current.1,
                previous_producer_id: former.0,
                last_producer_epoch: former.1,
                status,
                client_version: *client_version,
                ..Transaction::new(current.0, *timeout_ms, now)
            };
            let record = crate::records::transaction(name, &state, self.level);
            out.records.push(record.map_err(|_| ErrorCode::InvalidRequest)?);
            // The record lacks the last epoch, which `apply` takes from the state in memory.
            self.transactions.insert(name.as_str().into(), state);
        }
        Ok(())
    }
}
