//! Idempotence and transactions: the state of the producers of one partition (KIP-98, KIP-360, KIP-890).
//!
//! An append is first staged, so that the batches of one write see each other, and then kept or dropped with the write.
//! The state itself does no input or output: [`snapshot`] encodes it, and the log writes it.
//!
//! `vltava undo` can *restore* a deleted topic. In the meantime its producers may have written to a
//! new topic of the same name, so their sequence numbers here may have gaps. A batch *may overtake*
//! if an earlier batch of its producer may have been refused, and may be sent again.
//!
//! # The checks of a batch
//!
//! ```text
//! producer's batch    epoch ≥ the last one, sequence = the last one's + 1     else INVALID_PRODUCER_EPOCH,
//!                                                                             OUT_OF_ORDER_SEQUENCE_NUMBER
//!   the same again    one of the last five of this epoch, and of the same transaction: answered, not written again
//!   an older one      in the unbroken sequence numbers before those five: DUPLICATE_SEQUENCE_NUMBER, once committed
//!   unknown producer  sequence 0, or the one at which its state expired, or the sender vouches
//!                     that no earlier batch will come                         else UNKNOWN_PRODUCER_ID
//!   restored topic    any sequence, once: the producer may have written elsewhere meanwhile
//!   after an undo     a later sequence after an abort, for an hour: its batches went to another topic of this name
//!   begins a txn      the coordinator confirms ([`VerificationGuard`])                  else INVALID_TXN_STATE
//! coordinator's       epoch ≥ the last one (above it in version 2), and no
//!   marker            older coordinator                                       else TRANSACTION_COORDINATOR_FENCED
//! replication         nothing: the leader has checked
//! ```
//!
//! # The lifecycle of a transaction
//!
//! A transaction's first batch sets the first offset in the producer's entry, and makes the transaction *ongoing*. Its
//! marker clears that offset, and makes it *unreplicated* until the marker is committed. The last stable offset is the
//! lowest first offset in both sets. A producer with an open transaction is never removed.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use crate::encryption::{control_batch, is_encrypted};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::{LeaderEpoch, Millis, NONE, Offset};
use vltava_protocol::wire::records::{
    Batch, BatchBuilder, BatchHeader, ControlType, EndTxnMarker, NO_PRODUCER_EPOCH, NO_SEQUENCE,
    TimestampType,
};
use vltava_runtime::faults;

mod entry;
mod restored;
pub mod snapshot;
mod verification;

pub use entry::{AppendedBatch, ProducerEntry};
pub use verification::{Beginning, Guard, VerificationGuard, Verifications};

/// The number of batches that are kept for each producer: the most that it may have in flight.
pub(crate) const BATCHES_MAX: usize = 5;

/// How far before a producer's newest batch the others are looked for, once, after a snapshot of Kafka.
const RECALLED_OFFSETS: Offset = 100_000;

/// The most expired producers whose next sequence number is remembered. The others need one retry to go on.
const EXPIRED_MAX: usize = 128;

/// The size limit for a control record: a key of 4 bytes, a value of 6, and ample overhead.
const CONTROL_MAX: usize = 1 << 10;

/// The source of a batch, which decides how much of it is checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Origin {
    /// A producer: epoch and sequence numbers are checked.
    #[default]
    Client,
    /// A coordinator of this cluster: the epoch is checked.
    Coordinator,
    /// A leader that has checked the batch, or this log itself. Nothing is checked.
    Replication,
}

/// A transaction that has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompletedTxn {
    pub producer_id: i64,
    /// The transaction's first offset.
    pub first_offset: Offset,
    /// The offset of the transaction's marker.
    pub last_offset: Offset,
    /// Whether the transaction was aborted.
    pub aborted: bool,
}

/// The content of a transaction marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    /// The epoch of the coordinator that wrote the marker.
    pub coordinator_epoch: i32,
    /// Whether the marker aborts the transaction.
    pub aborted: bool,
}

/// The batch that aborts a producer's transaction.
pub fn abort_marker(
    producer_id: i64,
    epoch: i16,
    coordinator_epoch: i32,
    now: Millis,
) -> bytes::Bytes {
    end_marker(producer_id, epoch, Marker { coordinator_epoch, aborted: true }, now)
}

/// The batch that ends a producer's transaction.
pub(crate) fn end_marker(
    producer_id: i64,
    epoch: i16,
    marker: Marker,
    now: Millis,
) -> bytes::Bytes {
    let Marker { coordinator_epoch, aborted } = marker;
    let mut batch = BatchBuilder::new()
        .producer(producer_id, epoch, NO_SEQUENCE)
        .transactional(true)
        .control(true);
    let kind = if aborted { ControlType::Abort } else { ControlType::Commit };
    batch.append(now, Some(&kind.key()), Some(&EndTxnMarker { coordinator_epoch }.encode()));
    batch.build()
}

/// The marker in a control batch; none if it has another control record.
pub fn marker(batch: &Batch<'_>) -> Option<Marker> {
    if is_encrypted(batch.header()) {
        return marker(&Batch::parse(&control_batch(batch)?).ok()??);
    }
    let payload = batch.payload(CONTROL_MAX).ok()?;
    let record = payload.records().next()?.ok()?;
    let aborted = match ControlType::parse(record.key).ok()? {
        ControlType::Abort => true,
        ControlType::Commit => false,
        _ => return None,
    };
    let coordinator_epoch = EndTxnMarker::decode(record.value).ok()?.coordinator_epoch;
    Some(Marker { coordinator_epoch, aborted })
}

/// The result of staging a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Staged {
    /// The batch is new, and may be appended.
    Fresh,
    /// The staged batch is a duplicate of this earlier batch.
    Duplicate(AppendedBatch),
}

/// A batch to be staged.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    /// The batch's header, with its newly assigned offsets.
    pub header: &'a BatchHeader,
    /// The marker, if the batch is one.
    pub marker: Option<Marker>,
    /// The transaction version of the request that brought the marker.
    pub transaction_version: i16,
    /// The verification guard that allows the batch to begin a transaction.
    pub verification_guard: VerificationGuard,
    /// The source of the batch.
    pub origin: Origin,
    /// Whether an earlier batch of the producer may have been refused, and may come again.
    pub may_overtake: bool,
    /// The end of the records with which the topic has returned from its deletion; else 0.
    pub restored_end: Offset,
    /// See [`crate::settings::LogSettings::gaps_until`].
    pub gaps_until: Option<Millis>,
}

/// The producers of one partition.
#[derive(Debug, Default)]
#[doc(alias = "ProducerStateManager")]
pub struct Producers {
    entries: HashMap<i64, ProducerEntry>,
    /// The epoch and the last sequence number of the expired producers with the highest ids.
    expired: BTreeMap<i64, (i16, i32)>,
    /// First offset → producer, for transactions without a marker.
    ongoing: BTreeMap<Offset, i64>,
    /// First offset → offset of the marker, for transactions whose marker is not below the high watermark yet.
    unreplicated: BTreeMap<Offset, Offset>,
    /// The new state of producers, which is kept if the write succeeds.
    staged: HashMap<i64, ProducerEntry>,
    /// The transactions that end in the staged batches.
    completed: Vec<CompletedTxn>,
    /// The staged entries before the present append, for [`Producers::roll_back`].
    staged_before: Vec<(i64, Option<ProducerEntry>)>,
    /// The number of completed transactions before the present append.
    completed_before: usize,
    /// The highest offset written by any producer, as of the last [`Producers::expire`].
    latest: Option<Offset>,
    /// The leader epoch of the last [`Producers::forget_before`].
    forgotten_in: Option<LeaderEpoch>,
    /// The producers that [`Producers::forget_before`] has removed. They only serve to recognize
    /// retries.
    forgotten: BTreeMap<i64, ProducerEntry>,
    /// The pending transaction verifications. They are not in the snapshots, and are repeated after a restart.
    verifications: Verifications,
}

impl Producers {
    /// Begins an append. Either all its batches are staged, or none.
    pub(crate) fn begin(&mut self) {
        self.staged_before.clear();
        self.completed_before = self.completed.len();
    }

    /// Unstages the batches that were staged since [`Producers::begin`].
    pub(crate) fn roll_back(&mut self) {
        while let Some((id, before)) = self.staged_before.pop() {
            match before {
                Some(entry) => self.staged.insert(id, entry),
                None => self.staged.remove(&id),
            };
        }
        self.completed.truncate(self.completed_before);
    }

    /// Checks a batch with a producer id against its producer's state, and stages the new state,
    /// unless the batch is a duplicate. The module's header has the rules.
    ///
    /// # Errors
    /// Those of [`ProducerEntry::append`] and [`ProducerEntry::end_transaction`],
    /// `UNKNOWN_PRODUCER_ID` if earlier batches may be missing, and `INVALID_TXN_STATE` for a
    /// transaction that may not begin.
    pub fn stage(&mut self, candidate: &Candidate<'_>) -> Result<Staged, ApiError> {
        let header = candidate.header;
        // A deliberate bug, which the simulator must find: followers do not track idempotent
        // producers.
        if candidate.origin == Origin::Replication
            && !header.is_transactional()
            && faults::is_planted("no-deduplication-after-election")
        {
            return Ok(Staged::Fresh);
        }

        let id = header.producer_id;
        let staged_before = self.staged.get(&id).copied();
        let mut entry =
            staged_before.or_else(|| self.entries.get(&id).copied()).unwrap_or_default();

        // The producer's last batch is from before the topic was deleted and restored. Meanwhile
        // the producer may have written to another topic of this name, or restarted its sequence
        // numbers, so equal numbers alone do not prove a duplicate.
        let predates_restore =
            entry.last_offset().is_some_and(|last| last < candidate.restored_end);
        if candidate.origin == Origin::Client
            && let Some(duplicate) = self.duplicate(&entry, header)
            && (!predates_restore || duplicate.may_have_records_of(header))
        {
            return Ok(Staged::Duplicate(duplicate));
        }

        match candidate.marker {
            Some(marker) => self.apply_marker(&mut entry, candidate, marker, predates_restore)?,
            // The marker's record was compacted away, and its transaction with it.
            None if header.is_control() => return Ok(Staged::Fresh),
            None => self.apply_records(&mut entry, candidate, predates_restore)?,
        }

        // The transaction has begun or ended here, so its pending verification may be over.
        if header.is_transactional() {
            self.verifications.settle(header);
        }
        // Save the previous staged state, which is restored if another batch of this append fails.
        self.staged_before.push((id, staged_before));
        self.staged.insert(id, entry);
        Ok(Staged::Fresh)
    }

    /// Ends the open transaction of the producer `entry` with `marker`, and stages it as completed.
    /// `predates_restore` says that the producer's last batch here is from before the topic was
    /// restored.
    fn apply_marker(
        &mut self,
        entry: &mut ProducerEntry,
        candidate: &Candidate<'_>,
        marker: Marker,
        predates_restore: bool,
    ) -> Result<(), ApiError> {
        let header = candidate.header;
        // Only a restored topic reads this flag. There, batches of this transaction may have gone to
        // the other topic of this name, so the producer's next batch may skip sequence numbers. Note
        // that now, because a marker of a later epoch clears the batches that show it. The cases:
        // - The producer is unknown here.
        // - Its last batch here is from before the restore.
        // - The transaction is aborted without a new epoch, so the sequence numbers go on after
        //   batches that may never have arrived here.
        entry.may_leave_gap |= entry.epoch == NO_PRODUCER_EPOCH
            || predates_restore
            || (marker.aborted && entry.epoch == header.producer_epoch);

        let first_offset = entry.end_transaction(
            header,
            marker.coordinator_epoch,
            candidate.transaction_version,
            candidate.origin,
        )?;
        if let Some(first_offset) = first_offset {
            self.completed.push(CompletedTxn {
                producer_id: header.producer_id,
                first_offset,
                last_offset: header.last_offset(),
                aborted: marker.aborted,
            });
        }
        Ok(())
    }

    /// Checks a batch of records against the state of its producer, and adds it to that `entry`.
    /// `predates_restore` says that the producer's last batch here is from before the topic was
    /// restored.
    fn apply_records(
        &self,
        entry: &mut ProducerEntry,
        candidate: &Candidate<'_>,
        predates_restore: bool,
    ) -> Result<(), ApiError> {
        let header = candidate.header;
        self.check_verification_guard(candidate, entry)?;

        // The next sequence number is not known for an unknown producer, nor after a restore, so
        // any number is accepted. The exception is a batch that may overtake an earlier one, which
        // was refused and will be sent again.
        let is_unknown = entry.epoch == NO_PRODUCER_EPOCH;
        let accepts_any_sequence = is_unknown || (predates_restore && !candidate.may_overtake);
        let verification = self.verifications.get(header.producer_id);
        if let Err(error) =
            entry.append(header, candidate.origin, verification, accepts_any_sequence)
        {
            return Err(entry.refusal(error, candidate, predates_restore));
        }

        // For an unknown producer, that exception is checked here. `entry` is a copy, which an error discards.
        if is_unknown && candidate.may_overtake && self.may_lack_predecessor(header) {
            return Err(ErrorCode::UnknownProducerId.into());
        }
        Ok(())
    }

    /// The earlier batch that `header` repeats.
    fn duplicate(&self, entry: &ProducerEntry, header: &BatchHeader) -> Option<AppendedBatch> {
        // Only a topic that has been a mirror has forgotten any producers.
        if self.forgotten_in.is_none() {
            return entry.duplicate(header);
        }

        // The end of the mirror has put the source's producers into `forgotten`. An unknown producer
        // that does not begin at sequence 0 has come from there, and may retry a mirrored batch.
        let is_from_source = entry.epoch == NO_PRODUCER_EPOCH && header.base_sequence > 0;
        let entry = match self.forgotten.get(&header.producer_id) {
            Some(forgotten) if is_from_source => forgotten,
            _ => entry,
        };
        // Each cluster may have had a producer with this id, so the timestamps must agree too, unless
        // the broker has replaced them.
        let is_stamped = header.timestamp_type() == TimestampType::LogAppendTime;
        entry.duplicate(header).filter(|earlier| is_stamped || earlier.may_have_records_of(header))
    }

    /// See [`ProducerEntry::repeats_older`].
    pub(crate) fn repeats_older(&self, header: &BatchHeader) -> Option<Offset> {
        self.get(header.producer_id)?.repeats_older(header)
    }

    /// Whether a batch can be missing before this one of an unknown producer.
    fn may_lack_predecessor(&self, header: &BatchHeader) -> bool {
        let last_before_expiry = self.expired.get(&header.producer_id);
        header.base_sequence > 0
            && last_before_expiry != Some(&(header.producer_epoch, header.base_sequence - 1))
    }

    /// Checks that the coordinator knows a transaction that begins here. A fenced producer gets another error later.
    fn check_verification_guard(
        &self,
        candidate: &Candidate<'_>,
        entry: &ProducerEntry,
    ) -> Result<(), ApiError> {
        let header = candidate.header;
        let is_ongoing = entry.txn_first_offset.is_some() && entry.epoch == header.producer_epoch;
        if !header.is_transactional()
            || is_ongoing
            || candidate.origin == Origin::Replication
            || header.producer_epoch < entry.epoch
            || self.verifications.accept(header.producer_id, candidate.verification_guard)
        {
            return Ok(());
        }
        let text = "The producer has no open transaction in this partition";
        Err(ApiError::new(ErrorCode::InvalidTxnState, text))
    }

    /// Takes the pending transaction verifications, to hand them to the log that replaces this one.
    pub(crate) fn take_verifications(&mut self) -> Verifications {
        std::mem::take(&mut self.verifications)
    }

    /// Takes over the pending transaction verifications of the log that this one replaces.
    pub(crate) fn resume_verifications(&mut self, verifications: Verifications) {
        self.verifications = verifications;
    }

    /// Begins to verify a transaction that may begin here. Gives the guard that the batch needs once the coordinator
    /// has agreed; none if the transaction is open already. Nothing may be staged. Error: `INVALID_PRODUCER_EPOCH`.
    pub(crate) fn verify(
        &mut self,
        beginning: &Beginning,
        now: Millis,
    ) -> Result<Option<Guard>, ApiError> {
        if let Some(entry) = self.entries.get(&beginning.producer_id) {
            if beginning.producer_epoch < entry.epoch {
                return Err(ErrorCode::InvalidProducerEpoch.into());
            }
            if entry.txn_first_offset.is_some() && beginning.producer_epoch == entry.epoch {
                return Ok(None);
            }
        }
        Ok(Some(self.verifications.ask(beginning, now)))
    }

    /// Keeps the staged state, after the write has succeeded. Gives the completed transactions, each with the last
    /// stable offset after its end.
    pub(crate) fn keep(&mut self) -> Vec<(CompletedTxn, Offset)> {
        for (id, entry) in self.staged.drain() {
            if let Some(first) = entry.txn_first_offset {
                self.ongoing.insert(first, id);
            }
            self.entries.insert(id, entry);
        }
        self.staged_before.clear();
        // A transaction that began and ended in one write is not in `ongoing` yet, and its producer's entry has no
        // first offset any more. So completed transactions are added here, where `complete` finds them.
        for txn in &self.completed {
            self.ongoing.insert(txn.first_offset, txn.producer_id);
        }
        let completed = std::mem::take(&mut self.completed);
        completed.into_iter().map(|txn| (txn, self.complete(&txn))).collect()
    }

    /// Moves a transaction from the ongoing to the unreplicated ones, and returns the last stable
    /// offset after its marker.
    fn complete(&mut self, txn: &CompletedTxn) -> Offset {
        self.ongoing.remove(&txn.first_offset);
        self.unreplicated.insert(txn.first_offset, txn.last_offset);
        // The producer's next transaction may have begun in the same write, after the marker.
        let mut others = self.ongoing.iter().filter(|(_, id)| **id != txn.producer_id);
        others.next().map_or(Offset::MAX, |(first, _)| *first).min(txn.last_offset + 1)
    }

    /// Drops the staged state, after the write has failed.
    pub(crate) fn drop_staged(&mut self) {
        self.staged.clear();
        self.completed.clear();
        self.staged_before.clear();
    }

    /// Adds a batch that is in the log already. Gives the transaction that it ends, and the last stable offset after
    /// that.
    pub fn replay(
        &mut self,
        header: &BatchHeader,
        marker: Option<Marker>,
    ) -> Option<(CompletedTxn, Offset)> {
        let candidate = Candidate {
            header,
            marker,
            transaction_version: 0,
            verification_guard: VerificationGuard::Waived,
            origin: Origin::Replication,
            may_overtake: false,
            restored_end: 0,
            gaps_until: None,
        };
        self.stage(&candidate).ok()?;
        self.keep().pop()
    }

    /// The offsets in which to look for the batch that `header` may repeat, if the producer's state comes from a
    /// snapshot that has only its newest batch.
    pub(crate) fn to_recall(&self, header: &BatchHeader) -> Option<Range<Offset>> {
        let id = header.producer_id;
        let first = self.staged.get(&id).or_else(|| self.entries.get(&id))?.first_after(header)?;
        Some(first.first_offset() - RECALLED_OFFSETS..first.first_offset())
    }

    /// Gives the producer `id` the batches that it has in `earlier`, the state after the offsets of
    /// [`Producers::to_recall`].
    pub(crate) fn recall(&mut self, id: i64, earlier: &Self) {
        for entry in self.staged.get_mut(&id).into_iter().chain(self.entries.get_mut(&id)) {
            entry.remember_earlier(&earlier.get(id).copied().unwrap_or_default());
            entry.may_lack_batches = false;
        }
    }

    /// Adds a producer from a snapshot.
    pub(crate) fn load(&mut self, id: i64, entry: ProducerEntry) {
        if let Some(first) = entry.txn_first_offset {
            self.ongoing.insert(first, id);
        }
        self.entries.insert(id, entry);
    }

    /// Removes all producer and transaction state.
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Removes the transactions whose marker is below `high_watermark`, and so committed.
    pub(crate) fn high_watermark_moved(&mut self, high_watermark: Offset) {
        self.unreplicated.retain(|_, last| *last >= high_watermark);
    }

    /// The first offset of a transaction without a committed marker.
    pub(crate) fn first_unstable_offset(&self) -> Option<Offset> {
        let first_ongoing = self.ongoing.keys().next();
        let first_unreplicated = self.unreplicated.keys().next();
        first_ongoing.into_iter().chain(first_unreplicated).min().copied()
    }

    /// The first offset of a transaction without a marker.
    pub(crate) fn first_open_offset(&self) -> Option<Offset> {
        self.ongoing.keys().next().copied()
    }

    /// The time of the last batch of the producer whose transaction has been open for longest.
    pub fn oldest_transaction(&self) -> Option<Millis> {
        let id = self.ongoing.values().next()?;
        self.get(*id).map(|entry| entry.last_timestamp)
    }

    /// Removes producers that have not written for `expiration_ms` and have no open transaction. This goes by record
    /// timestamps, which may already be old when they are written. So producers that have written since the last call
    /// stay.
    pub(crate) fn expire(&mut self, now: Millis, expiration_ms: Millis) {
        let latest = self.entries.values().filter_map(ProducerEntry::last_offset).max();
        let latest_before = std::mem::replace(&mut self.latest, latest);
        self.entries.retain(|id, entry| {
            let stays =
                !is_expired(entry, now, expiration_ms) || entry.last_offset() > latest_before;
            if !stays {
                self.expired.insert(*id, (entry.epoch, entry.last_sequence()));
                if self.expired.len() > EXPIRED_MAX {
                    self.expired.pop_first();
                }
            }
            stays
        });
        self.forgotten.retain(|_, entry| !is_expired(entry, now, expiration_ms));
        self.verifications.expire(now, expiration_ms);
    }

    /// Forgets the batches before `offset`, once per leader epoch. They were mirrored from another cluster. Their
    /// producers may have written more there, or may share an id with one that this cluster had before the link.
    pub(super) fn forget_before(&mut self, offset: Offset, leader_epoch: LeaderEpoch) {
        if self.forgotten_in.replace(leader_epoch) == Some(leader_epoch) {
            return;
        }

        self.entries.retain(|id, entry| {
            let before = *entry;
            let stays = entry.keep_from(offset);
            if !stays {
                self.forgotten.insert(*id, before);
            }
            stays
        });
        self.expired.clear();
    }

    /// The producers by id, in no particular order.
    pub(crate) fn active(&self) -> impl ExactSizeIterator<Item = (i64, &ProducerEntry)> {
        self.entries.iter().map(|(id, entry)| (*id, entry))
    }

    /// The state of producer `id`.
    pub fn get(&self, id: i64) -> Option<&ProducerEntry> {
        self.entries.get(&id)
    }

    /// Whether producer `id` has a transaction open in this epoch.
    #[cfg(test)]
    pub(crate) fn has_transaction(&self, id: i64, epoch: i16) -> bool {
        self.get(id).is_some_and(|entry| entry.epoch == epoch && entry.txn_first_offset.is_some())
    }

    /// The epoch of the coordinator that has ended the last transaction of producer `id`; −1 for none.
    pub fn ended_by(&self, id: i64) -> LeaderEpoch {
        self.get(id).map_or(NONE, |entry| entry.coordinator_epoch)
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Whether there are no producers, and no verification was ever started.
    pub(crate) fn is_blank(&self) -> bool {
        self.is_empty() && self.verifications.is_unused()
    }
}

/// Whether a producer has not written for `expiration_ms`, and has no open transaction.
pub(crate) fn is_expired(entry: &ProducerEntry, now: Millis, expiration_ms: Millis) -> bool {
    entry.txn_first_offset.is_none() && now.saturating_sub(entry.last_timestamp) >= expiration_ms
}

#[cfg(test)]
mod tests;
