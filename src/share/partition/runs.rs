//! The records of a share partition from its start to the last one that was acquired, as runs of neighbours in the same
//! state.
//!
//! A change splits a run only where the states differ, and equal neighbours join again. So the cost follows the number
//! of different neighbours, not the number of records. Runs never overlap and leave no hole. Times are passed in.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use vltava_protocol::types::{Millis, Offset};

/// A range of offsets, both ends included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) first: Offset,
    pub(super) last: Offset,
}

impl Span {
    pub(super) const fn new(first: Offset, last: Offset) -> Self {
        Self { first, last }
    }

    pub(super) const fn len(self) -> i64 {
        self.last - self.first + 1
    }

    /// The intersection of two spans; empty (`last` before `first`) if they do not overlap.
    pub(super) fn intersect(self, other: Self) -> Self {
        Self { first: self.first.max(other.first), last: self.last.min(other.last) }
    }

    pub(super) const fn is_empty(self) -> bool {
        self.last < self.first
    }
}

/// A member's hold on records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Lock {
    pub(super) member: Arc<str>,
    /// The monotonic time at which the lock expires.
    pub(super) until: Millis,
}

/// The reason why a record goes to the dead-letter queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// A member has rejected the record.
    Rejected,
    /// The record has reached the delivery count limit.
    DeliveredTooOften,
}

/// The next state of records that a member has acknowledged or lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Available,
    Acknowledged,
    Archived,
    /// The records are written to the dead-letter queue, then archived.
    Archiving(Cause),
}

/// The state of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// A member may acquire the record.
    Available,
    /// A member may acquire the record from this time on.
    Delayed(Millis),
    /// A member holds the record's lock.
    Acquired(Lock),
    /// A member has acknowledged the record, and the outcome is being persisted.
    Settling(Lock, Outcome),
    /// The record is being written to the dead-letter queue.
    Archiving,
    /// A member has accepted the record.
    Acknowledged,
    /// The record is never delivered again.
    Archived,
}

impl State {
    /// Whether the record is done for good.
    pub(super) const fn is_final(&self) -> bool {
        matches!(self, Self::Acknowledged | Self::Archived)
    }

    /// Whether the record counts as done for the group's lag (KIP-1226).
    const fn is_complete(&self) -> bool {
        matches!(
            self,
            Self::Acknowledged
                | Self::Archived
                | Self::Settling(_, Outcome::Acknowledged | Outcome::Archived)
        )
    }

    /// The member that holds the record, and may still acknowledge it.
    const fn holder(&self) -> Option<&Arc<str>> {
        match self {
            Self::Acquired(lock) => Some(&lock.member),
            _ => None,
        }
    }

    /// The time at which the lock or delay expires.
    const fn ends(&self) -> Option<Millis> {
        match self {
            Self::Delayed(until) | Self::Acquired(Lock { until, .. }) => Some(*until),
            _ => None,
        }
    }
}

/// Consecutive records in the same state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) last: Offset,
    pub(super) state: State,
    /// How often the records were delivered.
    pub(super) deliveries: i16,
    /// The batch in which the records were first acquired, or read from the share coordinator.
    pub(super) batch: Span,
}

impl Run {
    /// Whether two adjacent runs may be merged. The history of records that are done does not matter.
    fn is_like(&self, other: &Self) -> bool {
        self.state == other.state
            && (self.state.is_final()
                || (self.deliveries == other.deliveries && self.batch == other.batch))
    }
}

/// The runs (ranges of records in the same delivery state) of a share partition, by their first offsets.
#[derive(Clone, Debug, Default)]
pub(super) struct Runs {
    runs: BTreeMap<Offset, Run>,
    /// The first offsets of the available runs.
    available: BTreeSet<Offset>,
    /// The first offsets of the runs with a lock or delay, by its expiry time.
    ending: BTreeSet<(Millis, Offset)>,
    /// The first offsets of the runs that each member holds.
    held: HashMap<Arc<str>, BTreeSet<Offset>>,
    complete: i64,
}

impl Runs {
    pub(super) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// The number of records that are done, or will be when their outcome is persisted.
    pub(super) const fn complete(&self) -> i64 {
        self.complete
    }

    /// The number of record batches that have records in these runs.
    pub(super) fn batches(&self) -> u64 {
        let mut count = 0;
        let mut previous = None;
        for run in self.runs.values() {
            if previous != Some(run.batch) {
                count += 1;
                previous = Some(run.batch);
            }
        }
        count
    }

    pub(super) fn first(&self) -> Option<(Span, &Run)> {
        self.runs.first_key_value().map(with_span)
    }

    /// All runs in their order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Span, &Run)> {
        self.runs.iter().map(with_span)
    }

    /// The first available record at or after `from`, with the rest of its run.
    pub(super) fn next_available(&self, from: Offset) -> Option<(Span, &Run)> {
        if let Some((span, run)) = self.runs.range(..=from).next_back().map(with_span)
            && span.last >= from
            && run.state == State::Available
        {
            return Some((Span::new(from, span.last), run));
        }
        let first = self.available.range(from..).next()?;
        self.runs.get_key_value(first).map(with_span)
    }

    /// The earliest expiry of a lock or delay.
    pub(super) fn next_end(&self) -> Option<Millis> {
        self.ending.first().map(|(time, _)| *time)
    }

    /// A run whose lock or delay has expired by `now`.
    pub(super) fn ended(&self, now: Millis) -> Option<(Span, &Run)> {
        let (time, first) = self.ending.first()?;
        if *time > now {
            return None;
        }
        self.runs.get_key_value(first).map(with_span)
    }

    /// The records that `member` holds.
    pub(super) fn held_by(&self, member: &str) -> Vec<(Span, Run)> {
        self.held
            .get(member)
            .into_iter()
            .flatten()
            .filter_map(|first| self.runs.get_key_value(first))
            .map(with_span)
            .map(|(span, run)| (span, run.clone()))
            .collect()
    }

    /// The parts of the runs that lie within `within`.
    pub(super) fn overlapping(&self, within: Span) -> impl Iterator<Item = (Span, &Run)> {
        let from =
            self.runs.range(..=within.first).next_back().map_or(within.first, |(first, _)| *first);
        let runs = self.runs.range(from..=within.last.max(from)).map(with_span);
        runs.map(move |(span, run)| (span.intersect(within), run))
            .filter(|(span, _)| !span.is_empty())
    }

    /// Adds records after the last one.
    pub(super) fn push(&mut self, span: Span, state: State, deliveries: i16, batch: Span) {
        debug_assert!(self.runs.last_key_value().is_none_or(|(_, run)| run.last + 1 == span.first));
        self.put(span.first, Run { last: span.last, state, deliveries, batch });
    }

    /// Changes the state of the records of `span`, which must lie within one run. The run is split
    /// as needed.
    pub(super) fn set(&mut self, span: Span, state: State, deliveries: i16) {
        let Some(first) = self.runs.range(..=span.first).next_back().map(|(first, _)| *first)
        else {
            return;
        };
        let Some(old) = self.remove_run(first) else { return };
        debug_assert!(old.last >= span.last, "the records are in one run");

        if first < span.first {
            self.add(first, Run { last: span.first - 1, ..old.clone() });
        }
        if span.last < old.last {
            self.add(span.last + 1, old.clone());
        }
        self.put(span.first, Run { last: span.last, state, deliveries, batch: old.batch });
    }

    /// Forgets all records before `offset`.
    pub(super) fn forget_before(&mut self, offset: Offset) {
        while let Some(first) = self.runs.first_key_value().map(|(first, _)| *first)
            && first < offset
            && let Some(run) = self.remove_run(first)
        {
            if run.last >= offset {
                self.add(offset, run);
            }
        }
    }

    /// Adds a run and joins it with equal neighbours.
    fn put(&mut self, mut first: Offset, mut run: Run) {
        if let Some((&previous_first, previous)) = self.runs.range(..first).next_back()
            && previous.last + 1 == first
            && run.is_like(previous)
        {
            first = previous_first;
            self.remove_run(first);
        }

        if self.runs.get(&(run.last + 1)).is_some_and(|after| run.is_like(after))
            && let Some(after) = self.remove_run(run.last + 1)
        {
            run.last = after.last;
        }
        self.add(first, run);
    }

    /// Inserts a run, and enters it into the indexes.
    fn add(&mut self, first: Offset, run: Run) {
        if run.state == State::Available {
            self.available.insert(first);
        }
        if let Some(time) = run.state.ends() {
            self.ending.insert((time, first));
        }
        if let Some(member) = run.state.holder() {
            self.held.entry(member.clone()).or_default().insert(first);
        }
        if run.state.is_complete() {
            self.complete += run.last - first + 1;
        }
        self.runs.insert(first, run);
    }

    /// Removes the run that starts at `first`, also from the indexes.
    fn remove_run(&mut self, first: Offset) -> Option<Run> {
        let run = self.runs.remove(&first)?;
        if run.state == State::Available {
            self.available.remove(&first);
        }
        if let Some(time) = run.state.ends() {
            self.ending.remove(&(time, first));
        }
        if let Some(member) = run.state.holder()
            && let Some(held) = self.held.get_mut(member)
        {
            held.remove(&first);
            if held.is_empty() {
                self.held.remove(member);
            }
        }
        if run.state.is_complete() {
            self.complete -= run.last - first + 1;
        }
        Some(run)
    }

    /// Panics if the runs do not fill `span`, or if an index differs from them.
    #[cfg(test)]
    pub(super) fn assert_invariants(&self, span: Span) {
        // Build the indexes again from the runs, and compare them at the end. They have the first
        // offsets of the available runs, of those with a lock or a delay (by the time at which it
        // ends), and of those that each member holds. `complete` counts the finished records.
        let mut next = span.first;
        let mut available = BTreeSet::new();
        let mut ending = BTreeSet::new();
        let mut complete = 0;
        let mut held: HashMap<Arc<str>, BTreeSet<Offset>> = HashMap::new();
        let mut before: Option<&Run> = None;
        for (records, run) in self.iter() {
            assert_eq!(records.first, next, "runs have no hole between them");
            assert!(!records.is_empty(), "no run is empty");
            assert!(
                before.is_none_or(|before| !before.is_like(run)),
                "equal neighbours are one run"
            );

            if run.state == State::Available {
                available.insert(records.first);
            }
            ending.extend(run.state.ends().map(|time| (time, records.first)));
            if let Some(member) = run.state.holder() {
                held.entry(member.clone()).or_default().insert(records.first);
            }
            complete += if run.state.is_complete() { records.len() } else { 0 };
            next = records.last + 1;
            before = Some(run);
        }

        assert_eq!(next, span.last + 1, "the runs end with the last record");
        assert_eq!(
            (&available, &ending, &held, complete),
            (&self.available, &self.ending, &self.held, self.complete)
        );
    }
}

fn with_span<'a>(entry: (&Offset, &'a Run)) -> (Span, &'a Run) {
    let (first, run) = entry;
    (Span::new(*first, run.last), run)
}
