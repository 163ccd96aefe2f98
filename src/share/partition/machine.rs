//! The state of one share partition, and every change of it. Pure: times are monotonic and passed in.
//!
//! A record is available until a member acquires it. The member acknowledges it, or its lock expires. Then the record
//! is acknowledged, archived, or available again. An acknowledgement is final only when the share coordinator has
//! stored it: [`Machine::stored`] completes the change, or rolls it back.
//!
//! The modules `acquiring` and `acknowledging` handle the members' fetches and acknowledgements.

use super::runs::{Cause, Lock, Outcome, Run, Runs, Span, State};
use super::settings::DeliverySettings;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, Offset};
use vltava_protocol::wire::messages::read_share_group_state::StateBatch as StoredBatch;
use vltava_protocol::wire::messages::write_share_group_state::StateBatch;

/// Records that go to the dead-letter queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DeadLetter {
    pub(super) records: Span,
    pub(super) deliveries: i16,
    pub(super) cause: Cause,
}

/// The result of releasing records without an acknowledgement. Unlike one, it is never rolled back.
#[derive(Clone, Debug, Default)]
pub(super) struct Freed {
    /// The state changes to write to the share coordinator.
    pub(super) changes: Vec<StateBatch>,
    /// The records for the dead-letter queue.
    pub(super) letters: Vec<DeadLetter>,
}

/// The records of one partition for one share group.
#[derive(Clone, Debug)]
pub(super) struct Machine {
    /// The first record that is not done.
    pub(super) start: Offset,
    /// The offset after the last record that was ever acquired.
    pub(super) next: Offset,
    /// The delivery states of the records from `start` up to `next`, as offset ranges.
    pub(super) runs: Runs,
}

impl Machine {
    /// Rebuilds a share partition that begins at `start` from the ranges `stored` in the share
    /// coordinator. Also returns the dead letters that a former leader had begun to write.
    ///
    /// # Errors
    /// `UNKNOWN_SERVER_ERROR` if the state contradicts itself.
    pub(super) fn load(
        start: Offset,
        stored: &[StoredBatch],
        settings: &DeliverySettings,
    ) -> Result<(Self, Vec<DeadLetter>), ErrorCode> {
        let mut machine = Self { start, next: start, runs: Runs::default() };
        let mut letters = Vec::new();
        for batch in stored {
            let records = Span::new(batch.first_offset, batch.last_offset);
            // The ranges must be in order, and must not overlap.
            if records.first < machine.next || records.is_empty() || records.last == Offset::MAX {
                return Err(ErrorCode::UnknownServerError);
            }

            // Records in a gap between stored ranges were acquired under a former leader, but no
            // outcome was stored. They are delivered again.
            let gap = Span::new(machine.next, records.first - 1);
            if !gap.is_empty() {
                machine.push(gap, State::Available, 0);
            }

            let state =
                state_from_code(batch.delivery_state).ok_or(ErrorCode::UnknownServerError)?;
            let deliveries = batch.delivery_count;
            if state == State::Archiving {
                // A former leader had not finished the dead letters. The cause is not stored, so infer it.
                let has_reached_limit = deliveries >= settings.deliveries_max;
                let cause =
                    if has_reached_limit { Cause::DeliveredTooOften } else { Cause::Rejected };
                letters.push(DeadLetter { records, deliveries, cause });
            }
            machine.push(records, state, deliveries);
        }

        machine.advance_start();
        Ok((machine, letters))
    }

    /// Adds records after the last one.
    pub(super) fn push(&mut self, records: Span, state: State, deliveries: i16) {
        self.runs.push(records, state, deliveries, records);
        self.next = records.last + 1;
    }

    /// The number of records between the first and the last one in flight. Kafka limits this number, so that the state
    /// stays small whatever members do.
    pub(super) const fn in_flight(&self) -> i64 {
        self.next - self.start
    }

    /// The offset at which to read for the next acquisition; none if the in-flight limit is reached.
    pub(super) fn next_fetch_offset(&self, settings: &DeliverySettings) -> Option<Offset> {
        let available = self.runs.next_available(self.start).map(|(span, _)| span.first);
        let may_take_new = self.in_flight() < settings.in_flight_max;
        available.or(may_take_new.then_some(self.next))
    }

    pub(super) const fn is_done_up_to(&self, end: Offset) -> bool {
        self.start == end && self.next == end
    }

    /// How many of the records may be acquired, assuming that the in-flight limit allows new ones.
    pub(super) fn available(&self, records: Span) -> i64 {
        let mut count = records.intersect(Span::new(self.next, Offset::MAX - 1)).len().max(0);
        let mut from = records.first.max(self.start);
        while let Some((available, _)) = self.runs.next_available(from)
            && available.first <= records.last
        {
            count += available.intersect(records).len();
            from = available.last + 1;
        }
        count
    }

    /// Whether the share coordinator's state, with its `start` offset and `stored` ranges, has
    /// finished a record that is still open here. Then another leader has delivered it.
    pub(super) fn is_behind(&self, start: Offset, stored: &[StoredBatch]) -> bool {
        let is_open = |(_, run): (Span, &Run)| {
            matches!(run.state, State::Available | State::Delayed(_) | State::Acquired(_))
        };
        let done = stored
            .iter()
            .filter(|batch| state_from_code(batch.delivery_state) != Some(State::Available))
            .map(|batch| Span::new(batch.first_offset, batch.last_offset));
        done.chain([Span::new(self.start, start.saturating_sub(1))])
            .filter(|records| !records.is_empty())
            .any(|records| records.last >= self.next || self.runs.overlapping(records).any(is_open))
    }

    /// How many records of the partition are done, before and after the start offset.
    pub(super) const fn done(&self) -> i64 {
        self.start + self.runs.complete()
    }

    /// Releases the records whose locks have expired by `now`, and makes delayed records available when they are due.
    pub(super) fn expire(&mut self, now: Millis, settings: &DeliverySettings) -> Freed {
        let mut freed = Freed::default();
        while let Some((records, run)) = self.runs.ended(now) {
            let run = run.clone();
            match run.state {
                State::Acquired(_) => self.free(records, &run, settings, &mut freed),
                _ => self.runs.set(records, State::Available, run.deliveries),
            }
        }
        self.advance_start();
        freed
    }

    /// Releases everything that a member holds.
    pub(super) fn release(&mut self, member: &str, settings: &DeliverySettings) -> Freed {
        let mut freed = Freed::default();
        for (records, run) in self.runs.held_by(member) {
            self.free(records, &run, settings, &mut freed);
        }
        self.advance_start();
        freed
    }

    /// Takes records from the member that holds them, and notes the results in `freed`.
    fn free(&mut self, records: Span, run: &Run, settings: &DeliverySettings, freed: &mut Freed) {
        let outcome = released(run, settings);
        self.runs.set(records, outcome.state(), run.deliveries);
        freed.changes.push(change(records, outcome, run.deliveries));
        freed.letters.extend(letter(records, outcome, run.deliveries));
    }

    /// Completes members' changes after the share coordinator has stored them (`is_stored`), or rolls them back.
    /// Returns the records for the dead-letter queue.
    ///
    /// If storing fails, the members hold the records as before; locks that have expired meanwhile end with the next
    /// [`Machine::expire`].
    pub(super) fn stored(&mut self, changes: &[StateBatch], is_stored: bool) -> Vec<DeadLetter> {
        let mut letters = Vec::new();
        for change in changes {
            let records = Span::new(change.first_offset, change.last_offset);
            let parts: Vec<_> =
                self.runs.overlapping(records).map(|(part, run)| (part, run.clone())).collect();
            for (part, run) in parts {
                let State::Settling(lock, outcome) = run.state else { continue };
                if is_stored {
                    self.runs.set(part, outcome.state(), run.deliveries);
                    letters.extend(letter(part, outcome, run.deliveries));
                } else {
                    self.runs.set(part, State::Acquired(lock), run.deliveries);
                }
            }
        }
        self.advance_start();
        letters
    }

    /// Archives records whose dead letter was written. Returns the changes to store.
    pub(super) fn archive(&mut self, records: Span) -> Vec<StateBatch> {
        let parts: Vec<_> = self
            .runs
            .overlapping(records)
            .filter(|(_, run)| run.state == State::Archiving)
            .map(|(part, run)| (part, run.deliveries))
            .collect();
        for (part, deliveries) in &parts {
            self.runs.set(*part, State::Archived, *deliveries);
        }
        self.advance_start();
        parts.into_iter().map(|(part, count)| change(part, Outcome::Archived, count)).collect()
    }

    /// Forgets the records before `log_start`, which the log has deleted.
    pub(super) fn forget_before(&mut self, log_start: Offset) {
        if log_start > self.start {
            self.runs.forget_before(log_start);
            self.start = log_start;
            self.next = self.next.max(log_start);
            self.advance_start();
        }
    }

    /// Moves the start offset past the records that are done.
    pub(super) fn advance_start(&mut self) {
        while let Some((records, run)) = self.runs.first()
            && run.state.is_final()
        {
            self.start = records.last + 1;
            self.runs.forget_before(self.start);
        }
        if self.runs.is_empty() {
            self.start = self.next;
        }
    }

    /// Panics if the state contradicts itself.
    #[cfg(test)]
    pub(super) fn assert_invariants(&self) {
        self.runs.assert_invariants(Span::new(self.start, self.next - 1));
        let first = self.runs.first().map(|(_, run)| run.state.is_final());
        assert_ne!(first, Some(true), "the start is the first record that is not done");
    }
}

impl Outcome {
    /// The state that a record has after this outcome.
    pub(super) const fn state(self) -> State {
        match self {
            Self::Available => State::Available,
            Self::Acknowledged => State::Acknowledged,
            Self::Archived => State::Archived,
            Self::Archiving(_) => State::Archiving,
        }
    }

    /// The number of the state in `__share_group_state`.
    const fn code(self) -> i8 {
        match self {
            Self::Available => 0,
            Self::Acknowledged => 2,
            Self::Archiving(_) => 3,
            Self::Archived => 4,
        }
    }
}

/// The state with this number. No leader stores that a record is acquired (1).
fn state_from_code(code: i8) -> Option<State> {
    match code {
        0 | 1 => Some(State::Available),
        2 => Some(State::Acknowledged),
        3 => Some(State::Archiving),
        4 => Some(State::Archived),
        _ => None,
    }
}

/// A change as the share coordinator stores it.
pub(super) fn change(records: Span, outcome: Outcome, deliveries: i16) -> StateBatch {
    StateBatch {
        first_offset: records.first,
        last_offset: records.last,
        delivery_state: outcome.code(),
        delivery_count: deliveries,
        ..Default::default()
    }
}

/// The outcome for records that a member has not accepted.
pub(super) const fn released(run: &Run, settings: &DeliverySettings) -> Outcome {
    if run.deliveries < settings.deliveries_max {
        Outcome::Available
    } else if settings.has_dead_letters {
        Outcome::Archiving(Cause::DeliveredTooOften)
    } else {
        Outcome::Archived
    }
}

fn letter(records: Span, outcome: Outcome, deliveries: i16) -> Option<DeadLetter> {
    let Outcome::Archiving(cause) = outcome else { return None };
    Some(DeadLetter { records, deliveries, cause })
}

/// A member's lock on records that it acquires now.
pub(super) fn lock(member: &str, now: Millis, settings: &DeliverySettings) -> Lock {
    Lock { member: member.into(), until: settings.lock_end(now) }
}
