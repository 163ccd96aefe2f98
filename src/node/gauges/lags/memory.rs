//! The end offsets of other brokers' partitions and the ages of unread records, kept from scrape to scrape. Pure.
//!
//! The cache holds only what the last two scrapes have needed, and the end offsets of the last few minutes.

use std::collections::HashMap;

use super::KEPT_MS;
use vltava_protocol::types::{Millis, Offset, TopicIdPartition};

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
    /// The timestamp of a record; none if the leader has not given it.
    Written { record: Record, timestamp: Option<Millis>, at: Millis },
}

/// What is known about the age of an unread record.
#[derive(Clone, Copy, Debug)]
enum Age {
    /// The record's timestamp.
    Written(Millis),
    /// The monotonic times at which the record was first seen unread, and at which its leader may be asked again.
    Unknown { seen: Millis, due: Millis },
}

/// The cache of end offsets and record ages.
#[derive(Debug, Default)]
pub(super) struct Memory {
    /// The end offsets of partitions, each with the time at which it arrived.
    ends: HashMap<TopicIdPartition, (Offset, Millis)>,
    ages: HashMap<Record, Age>,
    /// The record ages of the previous scrape. Those that this scrape needs move to `ages`.
    earlier: HashMap<Record, Age>,
}

impl Memory {
    /// Stores an answer of a leader.
    pub(super) fn add(&mut self, finding: Finding) {
        match finding {
            Finding::End { of: id, end, at } => {
                self.ends.insert(id, (end, at));
            }
            Finding::Written { record, timestamp: Some(timestamp), .. } => {
                self.ages.insert(record, Age::Written(timestamp));
            }
            Finding::Written { record, timestamp: None, at } => {
                let age = self.ages.entry(record).or_insert(Age::Unknown { seen: at, due: at });
                if let Age::Unknown { seen, due } = age {
                    // The leader is asked again after as long as the record has been unread.
                    *due = at + (at - *seen).min(PAUSE_MAX_MS);
                }
            }
        }
    }

    /// Forgets old end offsets, and the record ages that the last scrape has not needed.
    pub(super) fn begin_scrape(&mut self, now: Millis) {
        self.ends.retain(|_, (_, at)| now - *at < KEPT_MS);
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
            Some(Age::Unknown { due, .. }) => (*due <= now).then_some(*due),
            Some(Age::Written(_)) => None,
        }
    }

    /// Returns the age of an unread record, in ms. `wall` is the time of the wall clock, and `now`
    /// the monotonic time.
    ///
    /// If the record's timestamp is not cached, `read` looks for it on this node. Without a
    /// timestamp, the age is the time for which the record has been seen unread, so that a group
    /// that stands still always raises its alert.
    pub(super) fn age(
        &mut self,
        record: Record,
        wall: Millis,
        now: Millis,
        read: impl FnOnce() -> Option<Millis>,
    ) -> Option<Millis> {
        let age = self.ages.entry(record).or_insert_with(|| {
            self.earlier.remove(&record).unwrap_or(Age::Unknown { seen: now, due: now })
        });
        if let Age::Unknown { .. } = age
            && let Some(timestamp) = read()
        {
            *age = Age::Written(timestamp);
        }

        match *age {
            Age::Written(timestamp) => Some((wall - timestamp).max(0)),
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
        memory.age(RECORD, now, now, || None)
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
        memory.add(Finding::Written { record: RECORD, timestamp: Some(40), at: 100 });
        assert_eq!((scrape(&mut memory, 100), scrape(&mut memory, 200)), (Some(60), Some(160)));
        assert_eq!(memory.due(&RECORD, 200), None);
        memory.begin_scrape(300);
        memory.begin_scrape(400);
        assert!(memory.ages.is_empty() && memory.earlier.is_empty());
    }

    #[test]
    fn a_record_that_cannot_be_read_grows_older_and_is_asked_for_ever_less_often() {
        let mut memory = Memory::default();
        assert_eq!((scrape(&mut memory, 0), scrape(&mut memory, 30_000)), (None, Some(30_000)));
        memory.add(Finding::Written { record: RECORD, timestamp: None, at: 30_000 });
        assert_eq!(
            (memory.due(&RECORD, 59_000), memory.due(&RECORD, 61_000)),
            (None, Some(60_000))
        );
        assert_eq!(scrape(&mut memory, 90_000), Some(90_000));
    }
}
