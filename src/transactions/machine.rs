//! One shard of the transaction coordinator: the transactional ids that hash to one partition of `__transaction_state`.
//!
//! The records hold the whole state of an id, except for the epoch before the latest bump. That epoch only serves to
//! recognize repeated requests, and is lost when the shard ends, as in Kafka.
//!
//! A [`Decision`] collects what one request or timer produces: records, replies and timers. The
//! *marker sender* is the actor that has partitions write the markers of ending transactions. A
//! *switch* is a planned move of all clients, with their transactional ids, to another cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tracing::{debug, error, info};

use crate::deleted_topics::OutcomeSink;
use crate::records::{self, Entry};
use crate::request::{TransactionReply, TransactionRequest};
use crate::settings::Settings;
use crate::state::{Status, Transaction, may_change_to};
use crate::switching;
use vltava_coordinator::{Decision, Machine, SettingsNow, StoredRecord, Ticket};
use vltava_metadata::{Image, features};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, Offset};

/// The timers of a shard.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// The next search for transactions beyond their time limit.
    TimeOuts,
    /// The next search for unused ids.
    Expiry,
    /// The end of the wait for the markers of this transactional id.
    Early(Arc<str>),
}

/// The transactional ids of one shard.
#[doc(alias("TransactionCoordinator", "TransactionStateManager"))]
pub struct TransactionMachine {
    pub(super) settings: Settings,
    settings_now: Option<SettingsNow<Settings>>,
    /// The cluster's level of `transaction.version`.
    pub(super) level: i16,
    pub(super) transactions: BTreeMap<Arc<str>, Transaction>,
    /// The ids with an open transaction.
    pub(super) ongoing: BTreeSet<Arc<str>>,
    /// The ids whose transaction is ending: the decision is written, and markers are missing.
    pub(super) preparing: BTreeSet<Arc<str>>,
    /// The ending transactions that the marker sender works on.
    pub(super) handed: BTreeSet<Arc<str>>,
    /// The marker sender's request for work, which waits here while there are no markers to send.
    pub(super) waiting_sender: Option<Ticket>,
    /// The transactions beyond their time limit that need a fresh producer id to be aborted.
    pub(super) needing_producer_id: BTreeSet<Arc<str>>,
    /// The requests that wait for the markers of their producer's last transaction.
    pub(super) early: BTreeMap<Arc<str>, Vec<(Ticket, TransactionRequest)>>,
    /// The ids whose open transaction has lost a deleted topic.
    pub(super) with_deleted_topic: BTreeSet<Arc<str>>,
    /// The ids whose producers have a transaction that could not begin here, because its topic was deleted.
    pub(super) attempted: BTreeSet<String>,
    /// Whether a switch keeps transactions from beginning.
    pub(super) is_held_for_switch: bool,
    pub(super) image: Arc<Image>,
    pub(super) outcome_sink: Option<OutcomeSink>,
}

impl TransactionMachine {
    /// An empty shard, to be loaded, under the current metadata.
    pub fn new(settings: Settings, image: &Image) -> Self {
        Self {
            settings,
            settings_now: None,
            level: image.features.level(features::TRANSACTION_VERSION),
            transactions: BTreeMap::new(),
            ongoing: BTreeSet::new(),
            preparing: BTreeSet::new(),
            handed: BTreeSet::new(),
            waiting_sender: None,
            needing_producer_id: BTreeSet::new(),
            early: BTreeMap::new(),
            with_deleted_topic: BTreeSet::new(),
            attempted: BTreeSet::new(),
            is_held_for_switch: switching::is_held_for_switch(image),
            image: Arc::new(image.clone()),
            outcome_sink: None,
        }
    }

    /// Makes the shard use settings that may change while it runs.
    pub fn with_live_settings(self, settings: SettingsNow<Settings>) -> Self {
        Self { settings: settings(), settings_now: Some(settings), ..self }
    }

    /// Adds the record with the next state of a transactional id to `out`. The state in memory
    /// changes when the record is applied, except for `last_producer_epoch`, which is not in the
    /// record and is set at once.
    pub(super) fn write(
        &mut self,
        transactional_id: &str,
        state: &Transaction,
        out: &mut Decision<Self>,
    ) -> Result<(), ErrorCode> {
        let record =
            records::transaction(transactional_id, state, self.level).map_err(|cause| {
                error!(transactional_id, %cause, "cannot encode the state of a transaction");
                ErrorCode::UnknownServerError
            })?;
        // A record may take only half of the batch limit, because ending a transaction may write two in one batch.
        if record.bytes() > self.settings.batch_bytes_max / 2 {
            error!(transactional_id, "the state of a transaction is too large for a record batch");
            return Err(ErrorCode::UnknownServerError);
        }

        if let Some(current) = self.transactions.get(transactional_id) {
            assert_invariants(transactional_id, current, state);
        }
        if let Some(current) = self.transactions.get_mut(transactional_id) {
            current.last_producer_epoch = state.last_producer_epoch;
        }
        out.records.push(record);
        Ok(())
    }

    /// Replaces the state of a transactional id with that from a record, or removes the id if `state` is
    /// `None`. Keeps the sets of ids with an open and with an ending transaction in step.
    fn set_state(&mut self, id: Arc<str>, state: Option<Transaction>) {
        let status = state.as_ref().map(|state| state.status);
        if status == Some(Status::Ongoing) {
            self.ongoing.insert(id.clone());
        } else {
            self.ongoing.remove(&id);
            // These two sets have only open transactions: those that have timed out but need a
            // fresh producer id for the abort, and those that have written to a topic that was
            // deleted.
            self.needing_producer_id.remove(&id);
            self.with_deleted_topic.remove(&id);
        }

        if status.is_some_and(Status::is_preparing) {
            self.preparing.insert(id.clone());
        } else {
            self.preparing.remove(&id);
            // `handed` has the ending transactions on which the marker sender works.
            self.handed.remove(&id);
        }

        match state {
            None => {
                self.transactions.remove(&id);
            }
            Some(mut state) => {
                // The record does not have the epoch before the last bump, so keep the one in memory.
                if let Some(current) = self.transactions.get(&id) {
                    state.last_producer_epoch = current.last_producer_epoch;
                }
                self.transactions.insert(id, state);
            }
        }
    }

    /// Writes tombstones for the ids that have been unused for `transactional.id.expiration.ms`, as
    /// many as one batch holds, and sets the timer for the next check. After a switch to another
    /// cluster, all ids without an unfinished transaction are removed.
    fn expire(&mut self, now: Millis) -> Decision<Self> {
        let mut out = Decision::default();
        // Ids whose last change is not later than this time expire.
        let unused_since = if switching::have_moved(&self.image) {
            Millis::MAX
        } else {
            now - self.settings.id_expiration_ms
        };

        let expired = self
            .transactions
            .iter()
            .filter(|(_, transaction)| {
                transaction.status.may_expire() && transaction.updated_ms <= unused_since
            })
            .map(|(id, _)| id);
        for id in expired {
            match records::tombstone(id) {
                Ok(record) => out.records.push(record),
                Err(cause) => {
                    debug!(id = &**id, %cause, "cannot encode the tombstone of an expired transactional id")
                }
            }
            if self.is_full(&out) {
                break;
            }
        }

        let is_full = self.is_full(&out);
        if !out.records.is_empty() {
            info!(count = out.records.len(), "transactional ids have expired");
        }
        // After a full batch, go on at once with the next.
        let next = if is_full { now } else { now + self.settings.expiration_interval_ms };
        out.timers.push((Timer::Expiry, Some(next)));
        out
    }

    /// Whether the record batch in `out` is full, so that further changes must wait for the next batch.
    pub(super) fn is_full(&self, out: &Decision<Self>) -> bool {
        out.records.iter().map(StoredRecord::bytes).sum::<usize>()
            > self.settings.batch_bytes_max / 4
    }

    /// Passes a request to its handler, and adds the records and the reply to `out`. Unlike `decide`, it
    /// never holds an AddPartitions request back.
    pub(super) fn decide_now(
        &mut self,
        ticket: Ticket,
        request: TransactionRequest,
        now: Millis,
        out: &mut Decision<Self>,
    ) {
        let reply = match request {
            // Requests of producers.
            TransactionRequest::Init { transactional_id, timeout_ms, expected, fresh_id } => {
                self.init(&transactional_id, timeout_ms, expected, fresh_id, now, out)
            }
            TransactionRequest::AddPartitions {
                transactional_id,
                producer_id,
                producer_epoch,
                partitions,
                verify_only,
                client_version,
            } => {
                let producer = (producer_id, producer_epoch);
                if verify_only {
                    self.verify(&transactional_id, producer, partitions)
                } else {
                    let client = crate::add::Client { producer, version: client_version };
                    self.add(&transactional_id, client, partitions, now, out)
                }
            }
            TransactionRequest::End {
                transactional_id,
                producer_id,
                producer_epoch,
                committed,
                client_version,
                fresh_id,
            } => {
                let end = crate::end::End {
                    producer: (producer_id, producer_epoch),
                    committed,
                    client_version,
                    fresh_id,
                };
                self.end(&transactional_id, &end, now, out)
            }

            // Requests of tools.
            TransactionRequest::Expire { transactional_id, fresh_id } => {
                self.time_out(&transactional_id, fresh_id, now, out)
            }
            TransactionRequest::Describe { transactional_id } => {
                TransactionReply::Describe(self.describe(transactional_id))
            }
            TransactionRequest::List(filters) => {
                let listed = self.list(&filters, now);
                listed.map_or_else(TransactionReply::Refused, TransactionReply::List)
            }

            // Requests of the marker sender.
            TransactionRequest::AwaitMarkers { afresh, max } => {
                // The reply comes later if there is no work now.
                return self.await_markers(ticket, afresh, max, out);
            }
            TransactionRequest::MarkersWritten(written) => {
                let reply = self.markers_written(&written, now, out);
                // AddPartitions requests may have been held back until these markers were written.
                self.decide_early(&written, now, out);
                reply
            }
            // The sender brings the fresh producer id for which the shard has asked.
            TransactionRequest::ProducerId(id) => self.abort_with_fresh_id(id, now, out),

            // A producer has tried to write to a topic that does not exist.
            TransactionRequest::Attempted(id) => self.note_attempt(id),

            // A switch takes the ids from this cluster, or brings those of another.
            TransactionRequest::Export(switch) => self.export(&switch),
            TransactionRequest::Import(switch, producers) => {
                self.import(&switch, &producers, now, out)
            }

            // The shard's state, for metrics.
            TransactionRequest::Survey => TransactionReply::Survey(self.survey()),
        };
        out.replies.push((ticket, reply));
    }

    /// Counts the transactional ids in each state.
    fn survey(&self) -> [usize; 6] {
        let mut counts = [0; 6];
        for transaction in self.transactions.values() {
            if let Some(count) = counts.get_mut(transaction.status as usize) {
                *count += 1;
            }
        }
        counts
    }
}

/// Checks the invariants of every change: a decided end never changes, and no epoch is used twice.
fn assert_invariants(id: &str, current: &Transaction, next: &Transaction) {
    assert!(
        may_change_to(current.status, next.status),
        "{id}: invalid transition to {} from {}",
        next.status.name(),
        current.status.name()
    );
    assert!(
        next.producer_id != current.producer_id || next.producer_epoch >= current.producer_epoch,
        "{id}: the epoch went back to {} from {}",
        next.producer_epoch,
        current.producer_epoch
    );
}

impl Machine for TransactionMachine {
    type Request = TransactionRequest;
    type Reply = TransactionReply;
    type Timer = Timer;

    fn surveys(request: &TransactionRequest) -> bool {
        matches!(request, TransactionRequest::Survey)
    }

    fn writes(request: &TransactionRequest) -> bool {
        match request {
            TransactionRequest::Init { .. }
            | TransactionRequest::End { .. }
            | TransactionRequest::Expire { .. }
            | TransactionRequest::MarkersWritten(_)
            | TransactionRequest::ProducerId(_) => true,
            TransactionRequest::AddPartitions { verify_only, .. } => !verify_only,
            TransactionRequest::Import(_, producers) => !producers.is_empty(),
            _ => false,
        }
    }

    fn decide(
        &mut self,
        ticket: Ticket,
        request: TransactionRequest,
        now: Millis,
    ) -> Decision<Self> {
        let mut out = Decision::default();
        if let Some(request) = self.hold_early(ticket, request, now, &mut out) {
            self.decide_now(ticket, request, now, &mut out);
        }
        out
    }

    fn expires(timer: &Timer) -> bool {
        matches!(timer, Timer::Expiry)
    }

    fn fire(&mut self, timer: Timer, now: Millis) -> Decision<Self> {
        match timer {
            Timer::TimeOuts => self.abort_timed_out(now),
            Timer::Expiry => self.expire(now),
            Timer::Early(id) => self.refuse_early(&id),
        }
    }

    fn apply(&mut self, offset: Offset, _timestamp: Millis, record: &StoredRecord) {
        match records::parse(record) {
            Ok(Entry::Transaction { transactional_id, state }) => {
                self.set_state(transactional_id, state.map(|state| *state));
            }
            Ok(Entry::Unknown) => {
                debug!(offset, "skipping a transaction record of an unknown type")
            }
            Err(cause) => {
                error!(offset, %cause, "cannot decode a record of the transaction state topic")
            }
        }
    }

    fn loaded(&mut self, _since: &Image, now: Millis) -> Decision<Self> {
        self.topics_deleted_before();
        let mut out =
            if switching::have_moved(&self.image) { self.expire(now) } else { Decision::default() };
        let timers = vec![
            (Timer::TimeOuts, Some(now + self.settings.abort_interval_ms)),
            (Timer::Expiry, Some(now + self.settings.expiration_interval_ms)),
        ];
        out.timers.splice(..0, timers);
        out
    }

    fn image_changed(&mut self, image: &Arc<Image>, now: Millis) -> Decision<Self> {
        self.level = image.features.level(features::TRANSACTION_VERSION);
        if let Some(settings_now) = &self.settings_now {
            self.settings = settings_now();
        }

        let before = std::mem::replace(&mut self.image, image.clone());
        self.topics_changed(&before);
        self.is_held_for_switch = switching::is_held_for_switch(image);
        if switching::have_moved(image) && !self.transactions.is_empty() {
            self.expire(now)
        } else {
            Decision::default()
        }
    }

    fn refused(_request: &TransactionRequest, code: ErrorCode) -> TransactionReply {
        TransactionReply::Refused(code)
    }
}
