//! The end offsets of other brokers' partitions and the ages of unread records, kept from scrape to scrape. Pure.
//!
//! The cache holds only what the last two scrapes have needed, and the end offsets of the last few minutes.

use std::collections::HashMap;

use super::KEPT_MS;
use super::arrivals::Arrivals;
use vltava_protocol::types::{Millis, Offset, TopicIdPartition};
use vltava_protocol::unread::Unread;

/// A record without a known timestamp gets an age only after it has been seen unread for this long. A shorter time
/// would show a group that is far behind as up to date.
const SEEN_MIN_MS: Millis = 10_000;
/// The longest backoff before a leader is asked again for a record that it could not return.
const PAUSE_MAX_MS: Millis = 10 * 60_000;

/// The partition and offset of a group's next unread record.
pub(super) type Record = (TopicIdPartition, Offset);

/// An end offset or a record timestamp from a partition's leader. `at` is the monotonic time of its arrival.
#[derive(Clone, Copy, Debug)]
pub(super) enum Finding {
    /// The offset after a partition's last committed record.
    End { of: TopicIdPartition, end: Offset, at: Millis },
    /// What a group reads next at a position; none if the leader has not told it.
    Next { record: Record, next: Option<Next>, at: Millis },
}

/// What a group reads next. Markers, aborted records and deleted offsets do not count, because many
/// consumers never commit past them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// A record with this timestamp. After `valid_ms` it is looked up again, because it may have
    /// been deleted or aborted by then.
    Record { timestamp: Millis, valid_ms: Millis },
    /// There is nothing to read before the offset `end`.
    Nothing { end: Offset },
}

impl Next {
    /// Interprets what was found at the time `wall`. Returns `None` for a record without a
    /// timestamp.
    pub(super) fn from_unread(unread: Unread, wall: Millis, valid_ms: Millis) -> Option<Self> {
        let Some(age_ms) = unread.age_ms else {
            return (!unread.waits).then_some(Self::Nothing { end: unread.end });
        };
        // An open transaction may be aborted at any moment.
        let valid_ms = if unread.is_in_transaction { 0 } else { valid_ms };
        Some(Self::Record { timestamp: wall.saturating_sub(age_ms), valid_ms })
    }
}

/// What is known about the age of an unread record. `seen` and `due` are monotonic times.
#[derive(Clone, Copy, Debug)]
enum Age {
    /// The record's timestamp, and when the record must be looked up again.
    Written { timestamp: Millis, due: Millis },
    /// There is no record to read before the offset `end`.
    Nothing { end: Offset },
    /// When the record was first seen unread, and when its leader may be asked again.
    Unknown { seen: Millis, due: Millis },
}

impl Age {
    /// The knowledge after `next` was found at the time `now`.
    const fn known(next: Next, now: Millis) -> Self {
        match next {
            Next::Record { timestamp, valid_ms } => {
                Self::Written { timestamp, due: now.saturating_add(valid_ms) }
            }
            Next::Nothing { end } => Self::Nothing { end },
        }
    }
}

/// The cache of end offsets and record ages.
#[derive(Debug, Default)]
pub(super) struct Memory {
    /// The end offsets of partitions, each with the time at which it arrived.
    ends: HashMap<TopicIdPartition, (Offset, Millis)>,
    ages: HashMap<Record, Age>,
    /// The record ages of the previous scrape. Those that this scrape needs move to `ages`.
    earlier: HashMap<Record, Age>,
    /// The ends that partitions had earlier, including those that this node leads.
    pub(super) arrivals: Arrivals,
}

impl Memory {
    /// Stores an answer of a leader.
    pub(super) fn add(&mut self, finding: Finding) {
        match finding {
            Finding::End { of: id, end, at } => {
                self.ends.insert(id, (end, at));
                self.arrivals.note_end(id, end, at);
            }
            Finding::Next { record, next: Some(next), at } => {
                self.ages.insert(record, Age::known(next, at));
            }
            Finding::Next { record, next: None, at } => {
                match self.ages.entry(record).or_insert(Age::Unknown { seen: at, due: at }) {
                    // The leader is asked again after as long as the record has been unread.
                    Age::Unknown { seen, due } => *due = at + (at - *seen).min(PAUSE_MAX_MS),
                    Age::Written { due, .. } => *due = at + KEPT_MS,
                    Age::Nothing { .. } => {}
                }
            }
        }
    }

    /// Forgets old end offsets, and the record ages that the last scrape has not needed.
    pub(super) fn begin_scrape(&mut self, now: Millis) {
        self.ends.retain(|_, (_, at)| now - *at < KEPT_MS);
        self.arrivals.forget_unused(now);
        self.earlier = std::mem::take(&mut self.ages);
    }

    /// The end of a partition in the last answer of its leader.
    pub(super) fn end(&self, id: &TopicIdPartition) -> Option<Offset> {
        self.ends.get(id).map(|(end, _)| *end)
    }

    /// Since when a record's timestamp is wanted; none if it is known, or if the leader must not be asked again yet.
    pub(super) fn due(&self, record: &Record, now: Millis) -> Option<Millis> {
        match self.ages.get(record) {
            None => Some(now),
            Some(Age::Unknown { due, .. } | Age::Written { due, .. }) => {
                (*due <= now).then_some(*due)
            }
            Some(Age::Nothing { .. }) => None,
        }
    }

    /// Returns the age of the first unread record from `record` on, in ms, in a partition that ends
    /// at `end`. It is 0 if there is none. `wall` is the time of the wall clock, and `now` the
    /// monotonic time.
    ///
    /// If the cache has no valid answer, `read` looks for the record on this node. Without a
    /// timestamp, the age is the time for which the record has been seen unread, so that a group
    /// that stands still always raises its alert.
    pub(super) fn age(
        &mut self,
        record: Record,
        end: Offset,
        wall: Millis,
        now: Millis,
        read: impl FnOnce() -> Option<Next>,
    ) -> Option<Millis> {
        let unknown = Age::Unknown { seen: now, due: now };
        let age = self
            .ages
            .entry(record)
            .or_insert_with(|| self.earlier.remove(&record).unwrap_or(unknown));
        if matches!(age, Age::Nothing { end: searched_to } if *searched_to < end) {
            *age = unknown;
        }

        let must_read = match *age {
            Age::Written { due, .. } => due <= now,
            Age::Nothing { .. } => false,
            Age::Unknown { .. } => true,
        };
        if must_read && let Some(next) = read() {
            *age = Age::known(next, now);
        }

        match *age {
            Age::Written { timestamp, .. } => Some(wall.saturating_sub(timestamp).max(0)),
            Age::Nothing { .. } => Some(0),
            Age::Unknown { seen, .. } => {
                let unread_ms = now - seen;
                (unread_ms >= SEEN_MIN_MS).then_some(unread_ms)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::types::Uuid;

    const PARTITION: TopicIdPartition = TopicIdPartition { topic_id: Uuid::ZERO, partition: 0 };
    const RECORD: Record = (PARTITION, 5);

    fn scrape(memory: &mut Memory, now: Millis) -> Option<Millis> {
        memory.begin_scrape(now);
        memory.age(RECORD, 9, now, now, || None)
    }

    #[test]
    fn an_end_offset_is_kept_while_its_leader_is_briefly_unreachable() {
        let mut memory = Memory::default();
        memory.add(Finding::End { of: PARTITION, end: 9, at: 0 });
        memory.begin_scrape(KEPT_MS - 1);
        assert_eq!(memory.end(&PARTITION), Some(9));
        memory.begin_scrape(KEPT_MS);
        assert_eq!(memory.end(&PARTITION), None);
    }

    #[test]
    fn a_timestamp_is_asked_for_once_and_forgotten_when_no_group_needs_it() {
        let mut memory = Memory::default();
        assert_eq!(memory.due(&RECORD, 100), Some(100));
        let next = Some(Next::Record { timestamp: 40, valid_ms: 1_000 });
        memory.add(Finding::Next { record: RECORD, next, at: 100 });
        assert_eq!((scrape(&mut memory, 100), scrape(&mut memory, 200)), (Some(60), Some(160)));
        assert_eq!(memory.due(&RECORD, 200), None);
        memory.begin_scrape(300);
        memory.begin_scrape(400);
        assert!(memory.ages.is_empty() && memory.earlier.is_empty());
    }

    #[test]
    fn a_record_that_is_deleted_later_has_no_age_until_the_partition_grows() {
        let mut memory = Memory::default();
        let next = Some(Next::Record { timestamp: 0, valid_ms: 1_000 });
        memory.add(Finding::Next { record: RECORD, next, at: 0 });
        assert_eq!(scrape(&mut memory, 2_000), Some(2_000));
        assert_eq!(memory.due(&RECORD, 2_000), Some(1_000));

        let next = Some(Next::Nothing { end: 9 });
        memory.add(Finding::Next { record: RECORD, next, at: 2_000 });
        assert_eq!((scrape(&mut memory, 90_000), memory.due(&RECORD, 90_000)), (Some(0), None));

        assert_eq!(memory.age(RECORD, 10, 91_000, 91_000, || None), None);
        assert_eq!(memory.due(&RECORD, 91_000), Some(91_000));
    }

    #[test]
    fn a_record_that_cannot_be_read_grows_older_and_is_asked_for_ever_less_often() {
        let mut memory = Memory::default();
        assert_eq!((scrape(&mut memory, 0), scrape(&mut memory, 30_000)), (None, Some(30_000)));
        memory.add(Finding::Next { record: RECORD, next: None, at: 30_000 });
        assert_eq!(
            (memory.due(&RECORD, 59_000), memory.due(&RECORD, 61_000)),
            (None, Some(60_000))
        );
        assert_eq!(scrape(&mut memory, 90_000), Some(90_000));
    }
}
