//! Acquisition: which of the fetched records a member gets.
//!
//! Whole batches are acquired until the member has as many records as it wants, so that most batches stay in one piece
//! (KIP-932). With the strict limit the last batch is cut (KIP-1206).
//!
//! Records that were delivered often come in ever smaller portions, and alone at their last delivery: if one of them
//! makes consumers fail, the others of its batch are spared.
//!
//! The records from the start offset up to `next` are *in flight*, and are kept as *runs*: ranges of
//! neighbours in the same state. A record is *archived* if it is never to be delivered.

use super::machine::{Machine, lock};
use super::request::{AcquireLimits, FetchedBatch};
use super::rule::{Rule, Verdict};
use super::runs::{Lock, Run, Span, State};
use super::settings::DeliverySettings;
use vltava_protocol::types::{Millis, Offset};
use vltava_protocol::wire::messages::share_fetch::AcquiredRecords;

/// The empty span, which stands for no batch.
const NO_BATCH: Span = Span::new(0, -1);

/// The state of one acquisition in progress.
pub(super) struct Acquisition<'a> {
    settings: &'a DeliverySettings,
    rule: &'a dyn Rule,
    lock: Lock,
    /// The number of records that the member may get.
    wanted: i64,
    is_strict: bool,
    /// The number of records acquired so far.
    taken: i64,
    portion: Portion,
    /// Whether nothing more may be acquired.
    is_over: bool,
    /// The acquired records, with their delivery counts.
    ranges: Vec<(Span, i16)>,
}

/// The records that were taken from one batch.
struct Portion {
    batch: Span,
    taken: i64,
    /// The limit of records from this batch, if some were delivered often.
    max: Option<i64>,
}

impl Machine {
    /// Acquires records for a member out of the `fetched` batches, which were read at
    /// `limits.from`: first records that have become available again, then new ones. `limits` has
    /// the member's limits, and `rule` leaves out records such as those of aborted transactions.
    ///
    /// Returns the acquired ranges with their delivery counts.
    pub(super) fn acquire(
        &mut self,
        member: &str,
        fetched: &[FetchedBatch],
        limits: &AcquireLimits,
        rule: &dyn Rule,
        now: Millis,
        settings: &DeliverySettings,
    ) -> Vec<AcquiredRecords> {
        let (Some(first_batch), Some(last_batch)) = (fetched.first(), fetched.last()) else {
            return Vec::new();
        };
        // The limit of records in flight may reduce how many records the member can get (`wanted`),
        // and up to which offset (`last`).
        let Some((wanted, last)) = self.limit_to_in_flight_room(limits, last_batch.last, settings)
        else {
            return Vec::new();
        };
        let first = first_batch.base.max(self.start);
        // The read began at `limits.from`. Any records from there to the first fetched batch were
        // removed by compaction, and can never be delivered.
        self.skip_missing(limits.from, first_batch.base);

        // First the records that are in flight already.
        let limits =
            &AcquireLimits { records_max: usize::try_from(wanted).unwrap_or(0), ..*limits };
        let mut acquisition = Acquisition::new(member, limits, rule, now, settings);
        let in_flight = Span::new(first, last.min(self.next - 1));
        self.take_available(in_flight, &mut acquisition);

        // Leave the last batch. That ends the acquisition if the member has enough, or has got
        // records that were delivered often, which are not mixed with others.
        let was_delivered_often = false;
        acquisition.enter_batch(NO_BATCH, was_delivered_often);

        // Then records that were never delivered.
        if !acquisition.is_over && self.next <= last {
            let still_wanted = wanted - acquisition.taken;
            let new_records = self.add_new(fetched, Span::new(first, last), still_wanted, limits);
            self.take_available(new_records, &mut acquisition);
        }

        // Records may have been archived above, so the start offset may move.
        self.advance_start();
        acquisition.answer()
    }

    /// How many records may be acquired within the in-flight limit, and up to which offset. `last`
    /// is the last fetched offset. `None` if no record may be acquired.
    fn limit_to_in_flight_room(
        &self,
        limits: &AcquireLimits,
        last: Offset,
        settings: &DeliverySettings,
    ) -> Option<(i64, Offset)> {
        let wanted = i64::try_from(limits.records_max).unwrap_or(i64::MAX);
        if wanted == 0 || last < self.start {
            return None;
        }
        let free = settings.in_flight_max - self.in_flight();
        if free > 0 {
            return Some((wanted.min(free), last));
        }
        // No new records may be acquired, only those that have become available again.
        let in_flight = self.next - limits.from.max(self.start);
        (in_flight > 0).then(|| (wanted.min(in_flight), last.min(self.next - 1)))
    }

    /// Archives available records that the log does not have: it was read at `from`, and its first batch begins at
    /// `base`. Compaction makes such gaps.
    pub(super) fn skip_missing(&mut self, from: Offset, base: Offset) {
        let missing = Span::new(from.max(self.start), base.min(self.next) - 1);
        while let Some((records, run)) = self.runs.next_available(missing.first)
            && records.first <= missing.last
        {
            let deliveries = run.deliveries;
            self.runs.set(records.intersect(missing), State::Archived, deliveries);
        }
    }

    /// Adds records of `within` that were never delivered to the in-flight state, enough to acquire
    /// `still_wanted` of them. Unless the limit is strict, the last batch is added whole. Returns
    /// the added range.
    fn add_new(
        &mut self,
        fetched: &[FetchedBatch],
        within: Span,
        still_wanted: i64,
        limits: &AcquireLimits,
    ) -> Span {
        if self.runs.is_empty() && within.first > self.next {
            // Nothing is in flight, so the start can simply move past the gap in the log.
            self.start = within.first;
            self.next = within.first;
        } else if within.first > self.next {
            // The log has no records between the last tracked offset and the first fetched one.
            self.push(Span::new(self.next, within.first - 1), State::Archived, 0);
        }

        // `last_needed` is the last offset that the member needs. Without a strict limit, go on to
        // the end of its batch.
        let first = self.next;
        let last_needed = first.saturating_add(still_wanted - 1).min(within.last);
        let last = if limits.is_strict {
            last_needed
        } else {
            let containing = fetched.iter().find(|batch| batch.last >= last_needed);
            containing
                .filter(|batch| batch.base <= last_needed)
                .map_or(last_needed, |batch| batch.last)
        };

        // Add the records as ranges of about the member's batch size, which end where batches of
        // the log end. With a strict limit they form a single range.
        let batch_size = i64::try_from(limits.batch_size).unwrap_or(i64::MAX);
        let mut range_start = first;
        if !limits.is_strict {
            for batch in fetched {
                if batch.base > range_start
                    && batch.base <= last
                    && batch.base - range_start >= batch_size
                {
                    self.push(Span::new(range_start, batch.base - 1), State::Available, 0);
                    range_start = batch.base;
                }
            }
        }
        self.push(Span::new(range_start, last), State::Available, 0);
        Span::new(first, last)
    }

    /// Goes through the available records of `within` until the acquisition is over. The
    /// acquisition's rule decides whether each is delivered, archived, delayed or left for later.
    pub(super) fn take_available(&mut self, within: Span, acquisition: &mut Acquisition<'_>) {
        let mut from = within.first;
        while !acquisition.is_over
            && let Some((records, run)) = self.runs.next_available(from)
            && records.first <= within.last
        {
            let records = records.intersect(within);
            let run = run.clone();
            // Moving on to another batch ends the acquisition if the member has enough, or if
            // records that were delivered often would be mixed with those of another batch.
            if run.batch != acquisition.portion.batch {
                // A member that has nothing yet gets this batch in any case, so then there is no
                // need to search it for records that were delivered often.
                let was_delivered_often = acquisition.taken > 0
                    && self.was_delivered_often(run.batch.intersect(within), acquisition.settings);
                acquisition.enter_batch(run.batch, was_delivered_often);
                if acquisition.is_over {
                    return;
                }
            }

            // The verdict applies to the first of these records and those up to `last`. The clamp makes
            // sure that it covers at least one, or this loop would be endless.
            let (last, verdict) = acquisition.rule.judge(records, run.deliveries);
            let records = Span::new(records.first, last.clamp(records.first, records.last));
            from = records.last + 1;
            match verdict {
                Verdict::Deliver => {
                    if let Some(taken) = acquisition.acquire_from(records, &run) {
                        let lock = State::Acquired(acquisition.lock.clone());
                        self.runs.set(taken, lock, run.deliveries.saturating_add(1));
                        from = taken.last + 1;
                    }
                }
                Verdict::Archive => self.runs.set(records, State::Archived, run.deliveries),
                Verdict::Later(time) => {
                    self.runs.set(records, State::Delayed(time), run.deliveries);
                }
                Verdict::Wait => {}
            }
        }
    }

    /// Whether some of the available records were delivered so often that fewer are delivered at once.
    fn was_delivered_often(&self, records: Span, settings: &DeliverySettings) -> bool {
        let mut from = records.first;
        while let Some((available, run)) = self.runs.next_available(from)
            && available.first <= records.last
        {
            if run.deliveries >= throttle_threshold(settings) {
                return true;
            }
            from = available.last + 1;
        }
        false
    }
}

/// The number of deliveries from which on records come in smaller portions: half of the limit.
fn throttle_threshold(settings: &DeliverySettings) -> i16 {
    const MIN: i16 = 2;
    MIN.max(settings.deliveries_max.saturating_add(1) / 2)
}

impl<'a> Acquisition<'a> {
    pub(super) fn new(
        member: &str,
        limits: &AcquireLimits,
        rule: &'a dyn Rule,
        now: Millis,
        settings: &'a DeliverySettings,
    ) -> Self {
        Self {
            settings,
            rule,
            lock: lock(member, now, settings),
            wanted: i64::try_from(limits.records_max).unwrap_or(i64::MAX),
            is_strict: limits.is_strict,
            taken: 0,
            portion: Portion { batch: NO_BATCH, taken: 0, max: None },
            is_over: false,
            ranges: Vec::new(),
        }
    }

    /// Moves on to the next batch. The acquisition ends here if the member has enough, or if
    /// records that were delivered often would be mixed with those of another batch.
    fn enter_batch(&mut self, batch: Span, was_delivered_often: bool) {
        let had_often = self.portion.max.is_some() && self.portion.taken > 0;
        self.portion = Portion { batch, taken: 0, max: None };
        self.is_over |=
            self.taken >= self.wanted || had_often || (was_delivered_often && self.taken > 0);
    }

    /// Acquires as many of `records`, from their start, as the limits allow. They all belong to `run`.
    /// Returns the acquired range, or `None` if no record may be acquired.
    ///
    /// `self.taken` counts all records that this acquisition has taken. `self.portion` counts those
    /// from the current batch, and has the limit for that batch. Sets `self.is_over` when a limit
    /// is reached.
    fn acquire_from(&mut self, records: Span, run: &Run) -> Option<Span> {
        let deliveries_max = self.settings.deliveries_max;

        let mut count = records.len();
        // From half of the delivery limit on, the number of records that a member gets from this batch
        // is halved with each delivery, to single out a record that makes consumers fail.
        if run.deliveries >= throttle_threshold(self.settings) {
            let halvings =
                u32::try_from(run.deliveries - throttle_threshold(self.settings) + 1).unwrap_or(0);
            let reduced_count = run.batch.len().checked_shr(halvings).unwrap_or(0).max(1);
            let max = *self.portion.max.get_or_insert(reduced_count);
            count = count.min(max - self.portion.taken);
        }

        // At its last delivery a record comes alone: it is taken only if nothing else was taken
        // from this batch. That does not apply if the delivery limit is 2 or less.
        let is_last_delivery = deliveries_max > 2 && run.deliveries >= deliveries_max - 1;
        if is_last_delivery {
            count = count.min(1 - self.portion.taken);
        }
        if self.is_strict {
            count = count.min(self.wanted - self.taken);
        }

        if count <= 0 {
            self.is_over = true;
            return None;
        }

        self.taken += count;
        self.portion.taken += count;
        self.is_over = is_last_delivery
            || (self.is_strict && self.taken >= self.wanted)
            || self.portion.max.is_some_and(|max| self.portion.taken >= max);
        let taken = Span::new(records.first, records.first + count - 1);
        self.add_range(taken, run);
        Some(taken)
    }

    /// Adds the records to the acquired ranges, extending the last range if that is from the same batch.
    fn add_range(&mut self, taken: Span, run: &Run) {
        let deliveries = run.deliveries.saturating_add(1);
        match self.ranges.last_mut() {
            Some((range, count))
                if range.last + 1 == taken.first
                    && *count == deliveries
                    && range.first >= run.batch.first =>
            {
                range.last = taken.last;
            }
            _ => self.ranges.push((taken, deliveries)),
        }
    }

    pub(super) fn answer(self) -> Vec<AcquiredRecords> {
        self.ranges
            .into_iter()
            .map(|(range, delivery_count)| AcquiredRecords {
                first_offset: range.first,
                last_offset: range.last,
                delivery_count,
                ..Default::default()
            })
            .collect()
    }
}
