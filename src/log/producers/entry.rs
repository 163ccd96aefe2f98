//! The state of one producer: its epoch, its last five batches, its open transaction. Pure.
//!
//! An idempotent producer has at most five requests in flight on a connection, so a repeated batch is usually one of
//! the last five. But while it waits for a former leader's answer, it sends any number of later batches to the new one.
//! For that case the entry also counts how many sequence numbers it has seen without a gap.
//!
//! Sequence numbers count records, from 0 in each epoch, and wrap from 2³¹ − 1 to 0.

use super::verification::Verification;
use super::{BATCHES_MAX, Origin};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::{Millis, Offset};
use vltava_protocol::wire::records::{
    BatchHeader, NO_PRODUCER_EPOCH, NO_SEQUENCE, NO_TIMESTAMP, TimestampType, decrement_sequence,
};

/// The limit of [`ProducerEntry::unbroken`]. It is far below 2³¹, so that a number ahead never wraps into the count.
const UNBROKEN_MAX: i32 = 1 << 28;

/// A batch that a producer appended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AppendedBatch {
    /// The sequence number of the batch's last record.
    pub last_sequence: i32,
    /// The offset of the batch's last record.
    pub last_offset: Offset,
    /// The batch's last offset, relative to its first.
    pub offset_delta: i32,
    /// The batch's newest timestamp.
    pub timestamp: Millis,
}

impl AppendedBatch {
    /// The sequence number of the batch's first record.
    pub(crate) const fn first_sequence(&self) -> i32 {
        decrement_sequence(self.last_sequence, self.offset_delta)
    }

    /// Whether a batch with the same sequence numbers is a retry, and not the first of a producer that counts anew.
    pub(super) fn may_have_records_of(&self, header: &BatchHeader) -> bool {
        match header.timestamp_type() {
            TimestampType::LogAppendTime => header.base_sequence != 0,
            TimestampType::CreateTime => header.max_timestamp == self.timestamp,
        }
    }

    /// The offset of the batch's first record.
    pub(crate) const fn first_offset(&self) -> Offset {
        self.last_offset - self.offset_delta as Offset
    }
}

/// The state of one producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerEntry {
    /// The producer's epoch; −1 if none is known.
    pub epoch: i16,
    /// The epoch of the coordinator that wrote the producer's last marker; −1 if there is none.
    pub coordinator_epoch: i32,
    /// The timestamp of the producer's last batch or marker.
    pub last_timestamp: Millis,
    /// The first offset of the producer's open transaction.
    pub txn_first_offset: Option<Offset>,
    /// The last batches of the present epoch, oldest first. Stored inline, so that a producer needs no allocation.
    batches: [AppendedBatch; BATCHES_MAX],
    /// The number of entries of `batches` that are in use.
    count: u8,
    /// How many sequence numbers up to the last one the log has taken without a gap, within one transaction.
    unbroken: i32,
    /// Whether the log may have earlier batches than `batches`, because these come from a snapshot.
    pub(super) may_lack_batches: bool,
    /// Whether the last batch is a marker, and batches of its transaction may never have come here. It is not stored.
    pub(crate) may_leave_gap: bool,
}

impl Default for ProducerEntry {
    fn default() -> Self {
        Self {
            epoch: NO_PRODUCER_EPOCH,
            coordinator_epoch: -1,
            last_timestamp: NO_TIMESTAMP,
            txn_first_offset: None,
            batches: [AppendedBatch::default(); BATCHES_MAX],
            count: 0,
            unbroken: 0,
            may_lack_batches: false,
            may_leave_gap: false,
        }
    }
}

impl ProducerEntry {
    /// The last batches of the present epoch, oldest first; at most five.
    pub fn batches(&self) -> &[AppendedBatch] {
        &self.batches[..usize::from(self.count)]
    }

    /// The newest batch.
    pub(crate) fn last_batch(&self) -> Option<&AppendedBatch> {
        self.batches().last()
    }

    /// The offset of the last record; none if no batch is known.
    pub(crate) fn last_offset(&self) -> Option<Offset> {
        self.last_batch().map(|batch| batch.last_offset)
    }

    /// The sequence number of the last record; −1 if none is known.
    pub fn last_sequence(&self) -> i32 {
        self.last_batch().map_or(NO_SEQUENCE, |batch| batch.last_sequence)
    }

    /// The producer's earlier batch of which `header` is a duplicate, if any.
    ///
    /// For a transactional batch, only batches of the same transaction count. Early idempotent clients reuse the
    /// sequence number of an unacknowledged batch for other records after an abort. Those would be acknowledged but
    /// never written.
    pub(crate) fn duplicate(&self, header: &BatchHeader) -> Option<AppendedBatch> {
        if header.producer_epoch != self.epoch {
            return None;
        }

        let earliest = if header.is_transactional() { self.txn_first_offset? } else { Offset::MIN };
        self.batches().iter().copied().find(|batch| {
            batch.first_sequence() == header.base_sequence
                && batch.last_sequence == header.last_sequence()
                && batch.first_offset() >= earliest
        })
    }

    /// If `header` repeats a batch that is too old for [`ProducerEntry::duplicate`], an offset before which it ends.
    pub(crate) fn repeats_older(&self, header: &BatchHeader) -> Option<Offset> {
        let oldest = self.batches().first()?;
        let age = |sequence| decrement_sequence(self.last_sequence(), sequence);
        let older = age(oldest.first_sequence()).saturating_add(1)..self.unbroken;
        // A producer that has begun to count anew sends newer records.
        let is_retry = match header.timestamp_type() {
            TimestampType::LogAppendTime => header.base_sequence != 0,
            TimestampType::CreateTime => header.max_timestamp <= oldest.timestamp,
        };

        let repeats = header.producer_epoch == self.epoch
            && header.is_transactional() == self.txn_first_offset.is_some()
            && older.contains(&age(header.base_sequence))
            && older.contains(&age(header.last_sequence()))
            && is_retry;
        repeats.then(|| oldest.first_offset())
    }

    /// Sets the producer's epoch. A new epoch restarts the sequence numbers, so the old batches are forgotten.
    fn set_epoch(&mut self, epoch: i16) {
        if self.epoch != epoch {
            self.epoch = epoch;
            self.count = 0;
        }
    }

    /// Forgets the batches before `offset`. False if the last batch was forgotten and no transaction is open.
    pub(super) fn keep_from(&mut self, offset: Offset) -> bool {
        let forgotten =
            self.batches().iter().take_while(|batch| batch.last_offset < offset).count();
        self.batches.rotate_left(forgotten);
        self.count -= forgotten as u8;
        self.may_lack_batches = false;
        forgotten == 0 || self.count > 0 || self.txn_first_offset.is_some()
    }

    /// Adds a batch of the present epoch.
    pub(crate) fn remember(&mut self, batch: AppendedBatch) {
        let follows = decrement_sequence(batch.first_sequence(), 1) == self.last_sequence()
            && self.txn_first_offset != Some(batch.first_offset());
        let before = if follows { self.unbroken } else { 0 };
        self.unbroken = (before + 1).saturating_add(batch.offset_delta).min(UNBROKEN_MAX);

        if usize::from(self.count) == BATCHES_MAX {
            self.batches.rotate_left(1);
            self.count -= 1;
        }
        self.batches[usize::from(self.count)] = batch;
        self.count += 1;
    }

    /// Adds the batches of an earlier state of the producer, as far as there is room.
    pub(super) fn remember_earlier(&mut self, earlier: &Self) {
        if earlier.epoch == self.epoch {
            let later = std::mem::replace(&mut self.batches, earlier.batches);
            let count = std::mem::replace(&mut self.count, earlier.count);
            self.unbroken = earlier.unbroken;
            for batch in &later[..usize::from(count)] {
                self.remember(*batch);
            }
        }
    }

    /// The oldest known batch, if `header` may repeat one before it that a snapshot has left out.
    pub(super) fn first_after(&self, header: &BatchHeader) -> Option<AppendedBatch> {
        if !self.may_lack_batches {
            return None;
        }

        let first = self.batches().first()?;
        let is_earlier = (0..first.first_sequence()).contains(&header.base_sequence);
        (header.producer_epoch == self.epoch && is_earlier).then_some(*first)
    }

    /// Checks a batch of records against this producer's epoch, sequence numbers and open
    /// transaction, and adds it. `header` has the batch's offsets already.
    ///
    /// `verification` is the pending check with the transaction coordinator, if there is one. With
    /// `accepts_any_sequence`, the batch's sequence number need not continue the last batch.
    ///
    /// # Errors
    /// `INVALID_PRODUCER_EPOCH`, `OUT_OF_ORDER_SEQUENCE_NUMBER` or `INVALID_TXN_STATE`, but never
    /// for a replicated batch. An error changes nothing.
    pub(super) fn append(
        &mut self,
        header: &BatchHeader,
        origin: Origin,
        verification: Option<&Verification>,
        accepts_any_sequence: bool,
    ) -> Result<(), ApiError> {
        if origin != Origin::Replication {
            // The transaction version only matters for markers.
            let transaction_version = 0;
            self.check_epoch(header, transaction_version)?;
        }
        if origin == Origin::Client {
            // While a transaction is being verified, its first batch must not be overtaken by a
            // later one.
            self.check_verified_sequence(header, verification)?;
            if !accepts_any_sequence {
                self.check_sequence(header)?;
            }
        }

        match self.txn_first_offset {
            Some(_) if !header.is_transactional() && origin != Origin::Replication => {
                return Err(refusal(
                    ErrorCode::InvalidTxnState,
                    header,
                    "expected a transactional write",
                ));
            }
            // The batch begins a transaction.
            None if header.is_transactional() => self.txn_first_offset = Some(header.base_offset),
            _ => {}
        }

        self.set_epoch(header.producer_epoch);
        // This flag is about the first batch after a marker, so it has served its purpose.
        self.may_leave_gap = false;
        // If the sequence numbers go back, other than by wrapping around, the producer has
        // restarted them. Forget its earlier batches, or its next ones would pass for retries of
        // those.
        if header.base_sequence <= self.last_sequence() && self.last_sequence() != i32::MAX {
            self.count = 0;
        }
        self.remember(AppendedBatch {
            last_sequence: header.last_sequence(),
            last_offset: header.last_offset(),
            offset_delta: header.last_offset_delta,
            timestamp: header.max_timestamp,
        });
        self.last_timestamp = header.max_timestamp;
        Ok(())
    }

    /// Adds the marker that ends the open transaction, and gives the transaction's first offset, if there was one.
    /// `transaction_version` is that of the coordinator's request: from version 2 on a marker has a higher epoch than
    /// its transaction (KIP-890). Errors: `INVALID_PRODUCER_EPOCH`, `TRANSACTION_COORDINATOR_FENCED`.
    pub(crate) fn end_transaction(
        &mut self,
        header: &BatchHeader,
        coordinator_epoch: i32,
        transaction_version: i16,
        origin: Origin,
    ) -> Result<Option<Offset>, ApiError> {
        if origin != Origin::Replication {
            self.check_epoch(header, transaction_version)?;
            if self.coordinator_epoch > coordinator_epoch {
                let how = format!(
                    "coordinator epoch {coordinator_epoch} is older than {}",
                    self.coordinator_epoch
                );
                return Err(refusal(ErrorCode::TransactionCoordinatorFenced, header, &how));
            }
        }

        self.set_epoch(header.producer_epoch);
        self.coordinator_epoch = coordinator_epoch;
        self.last_timestamp = header.max_timestamp;
        Ok(self.txn_first_offset.take())
    }

    /// Checks that the producer is not fenced. From transaction version 2 on, the marker of an open
    /// transaction must have a higher epoch than the transaction.
    fn check_epoch(&self, header: &BatchHeader, transaction_version: i16) -> Result<(), ApiError> {
        // Without an open transaction, the marker is a retry.
        let needs_bump = transaction_version >= 2 && self.txn_first_offset.is_some();
        if header.producer_epoch < self.epoch.saturating_add(i16::from(needs_bump)) {
            let how = format!(
                "epoch {} is older than the last seen epoch {}",
                header.producer_epoch, self.epoch
            );
            return Err(refusal(ErrorCode::InvalidProducerEpoch, header, &how));
        }
        Ok(())
    }

    /// Checks that the first batch of a transaction under verification is appended before its later ones.
    fn check_verified_sequence(
        &self,
        header: &BatchHeader,
        verification: Option<&Verification>,
    ) -> Result<(), ApiError> {
        let sequence = header.base_sequence;
        match verification {
            Some(open) if !open.admits(sequence, self.batches().is_empty()) => {
                let how =
                    format!("sequence {sequence} must wait for earlier batches of the transaction");
                Err(refusal(ErrorCode::OutOfOrderSequenceNumber, header, &how))
            }
            _ => Ok(()),
        }
    }

    /// Checks that the batch continues the producer's last one. A new epoch begins at 0.
    fn check_sequence(&self, header: &BatchHeader) -> Result<(), ApiError> {
        // An unknown producer may have expired. `Producers::stage` decides where it may begin.
        if self.epoch == NO_PRODUCER_EPOCH {
            return Ok(());
        }

        let last =
            if header.producer_epoch == self.epoch { self.last_sequence() } else { NO_SEQUENCE };
        let next = header.base_sequence;
        if i64::from(next) == i64::from(last) + 1 || (next == 0 && last == i32::MAX) {
            return Ok(());
        }
        let how =
            format!("sequence {next} of epoch {} does not follow {last}", header.producer_epoch);
        Err(refusal(ErrorCode::OutOfOrderSequenceNumber, header, &how))
    }
}

/// The error for a batch that may not be appended.
fn refusal(code: ErrorCode, header: &BatchHeader, how: &str) -> ApiError {
    ApiError::new(
        code,
        format!("producer {} at offset {}: {how}", header.producer_id, header.base_offset),
    )
}
