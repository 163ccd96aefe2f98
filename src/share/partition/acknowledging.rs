//! Applies the acknowledgements of a share group's members (KIP-932).
//!
//! A member *holds* a record from its acquisition until it acknowledges it or its lock expires. The
//! records from the start offset up to `next` are *in flight*, and are kept as *runs*: ranges of
//! neighbours in the same state.

use super::machine::{Machine, change, released};
use super::request::AcknowledgementBatch;
use super::runs::{Cause, Lock, Outcome, Run, Span, State};
use super::settings::DeliverySettings;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, Offset};
use vltava_protocol::wire::messages::write_share_group_state::StateBatch;

/// The type of a member's acknowledgement of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AckType {
    /// There is no such record: the log is compacted, or it is a control record.
    Gap,
    Accept,
    Release,
    Reject,
    Renew,
}

impl AckType {
    const fn from_code(code: i8) -> Result<Self, ErrorCode> {
        match code {
            0 => Ok(Self::Gap),
            1 => Ok(Self::Accept),
            2 => Ok(Self::Release),
            3 => Ok(Self::Reject),
            4 => Ok(Self::Renew),
            _ => Err(ErrorCode::InvalidRequest),
        }
    }
}

impl Machine {
    /// Applies the acknowledgements of a member, all or none. Returns the changes to store; they are final with
    /// [`Machine::stored`]. Renewed locks need no storing.
    ///
    /// # Errors
    /// `INVALID_REQUEST` for unknown types and for records after the last one in flight;
    /// `INVALID_RECORD_STATE` for records that the member does not hold, and for renewals that the
    /// group does not allow.
    pub(super) fn acknowledge(
        &mut self,
        member: &str,
        batches: &[AcknowledgementBatch],
        now: Millis,
        settings: &DeliverySettings,
    ) -> Result<Vec<StateBatch>, ErrorCode> {
        let mut changes = Vec::new();
        for batch in batches {
            let applied = self.acknowledge_batch(member, batch, now, settings, &mut changes);
            if let Err(code) = applied {
                self.stored(&changes, false);
                return Err(code);
            }
        }
        Ok(changes)
    }

    /// Validates and applies one range of acknowledgements, and adds the changes to store to
    /// `changes`. The range has one type for all its records, or one for each.
    fn acknowledge_batch(
        &mut self,
        member: &str,
        batch: &AcknowledgementBatch,
        now: Millis,
        settings: &DeliverySettings,
        changes: &mut Vec<StateBatch>,
    ) -> Result<(), ErrorCode> {
        let types: Vec<AckType> =
            batch.types.iter().map(|code| AckType::from_code(*code)).collect::<Result<_, _>>()?;

        // The range must not be empty, and must have either one type, or one for each record.
        let records = Span::new(batch.first, batch.last);
        let last_index = batch
            .last
            .checked_sub(batch.first)
            .and_then(|difference| usize::try_from(difference).ok())
            .ok_or(ErrorCode::InvalidRequest)?;
        let has_one_type_for_all = types.len() == 1;
        let has_type_for_each = types.len().checked_sub(1) == Some(last_index);
        if !has_one_type_for_all && !has_type_for_each {
            return Err(ErrorCode::InvalidRequest);
        }

        // All these records are done already.
        if records.last < self.start {
            return Ok(());
        }
        // The member cannot hold a record that is not in flight. The error depends on whether no
        // record at all is in flight, or the range reaches beyond those that are.
        if self.runs.is_empty() {
            return Err(ErrorCode::InvalidRecordState);
        }
        if records.last >= self.next {
            return Err(ErrorCode::InvalidRequest);
        }

        // Skips records before the share partition's start offset: they are done already.
        let unfinished = records.intersect(Span::new(self.start, records.last));
        // Apply the acknowledgements piece by piece: each piece lies in one run, and has one type.
        for (in_run, run) in self.cloned_runs(unfinished) {
            for (piece, ack_type) in split_by_type(in_run, &types, records.first) {
                changes.extend(self.apply(member, piece, &run, ack_type, now, settings)?);
            }
        }
        Ok(())
    }

    /// Clones the record ranges with their delivery states, clipped to `records`.
    fn cloned_runs(&self, records: Span) -> Vec<(Span, Run)> {
        self.runs.overlapping(records).map(|(part, run)| (part, run.clone())).collect()
    }

    /// Applies one acknowledgement type to consecutive `records` of one `run`, which the member
    /// must hold. Returns the change to store, or `None` for a renewed lock.
    fn apply(
        &mut self,
        member: &str,
        records: Span,
        run: &Run,
        ack_type: AckType,
        now: Millis,
        settings: &DeliverySettings,
    ) -> Result<Option<StateBatch>, ErrorCode> {
        let State::Acquired(lock) = &run.state else { return Err(ErrorCode::InvalidRecordState) };
        if *lock.member != *member || (ack_type == AckType::Renew && !settings.may_renew) {
            return Err(ErrorCode::InvalidRecordState);
        }

        let outcome = match ack_type {
            AckType::Accept => Outcome::Acknowledged,
            // Released records become available again, unless they have reached the delivery limit.
            AckType::Release => released(run, settings),
            // `Archiving` records are first written to the dead-letter queue. `Archived` ones are never
            // delivered again.
            AckType::Reject if settings.has_dead_letters => Outcome::Archiving(Cause::Rejected),
            AckType::Gap | AckType::Reject => Outcome::Archived,
            AckType::Renew => {
                let lock = Lock { until: settings.lock_end(now), ..lock.clone() };
                self.runs.set(records, State::Acquired(lock), run.deliveries);
                return Ok(None);
            }
        };

        // The records keep their lock until the share coordinator has stored the outcome, so that
        // the acknowledgement can be rolled back if that write fails.
        self.runs.set(records, State::Settling(lock.clone(), outcome), run.deliveries);
        Ok(Some(change(records, outcome, run.deliveries)))
    }
}

/// Splits `records` into parts with the same acknowledgement type. The first type is for the record at `from`; a single
/// one is for all.
fn split_by_type(records: Span, types: &[AckType], from: Offset) -> Vec<(Span, AckType)> {
    if let [ack_type] = types {
        return vec![(records, *ack_type)];
    }

    let mut parts: Vec<(Span, AckType)> = Vec::new();
    // Both offsets are within the acknowledged range, so their difference is a valid index.
    let skipped = usize::try_from(records.first - from).unwrap_or(usize::MAX);
    for (offset, ack_type) in (records.first..=records.last).zip(types.iter().skip(skipped)) {
        match parts.last_mut() {
            Some((part, last)) if last == ack_type => part.last = offset,
            _ => parts.push((Span::new(offset, offset), *ack_type)),
        }
    }
    parts
}
