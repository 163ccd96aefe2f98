//! Remembers where partitions ended at earlier scrapes, which shows how long a record can have
//! waited at most. Pure.
//!
//! A producer may write records with old timestamps, as in a backfill. By their timestamps alone,
//! a group that reads them at once would seem to be far behind.

use std::collections::HashMap;

use super::KEPT_MS;
use vltava_protocol::types::{Millis, Offset, TopicIdPartition};

/// The least time between two samples of a partition, apart from the newest.
const SPACING_MS: Millis = 2 * 60_000;
/// The most samples of a partition. They reach back further than the shipped alert's threshold.
const SAMPLES_MAX: usize = 8;

/// An end of a partition, and the last monotonic time at which it was seen.
#[derive(Clone, Copy, Debug)]
struct Sample {
    end: Offset,
    at: Millis,
}

/// The recent ends of the partitions that groups read, each in ascending order.
#[derive(Debug, Default)]
pub(super) struct Arrivals(HashMap<TopicIdPartition, Vec<Sample>>);

impl Arrivals {
    /// Notes that a partition ended at `end` at the time `at`.
    pub(super) fn note_end(&mut self, id: TopicIdPartition, end: Offset, at: Millis) {
        let samples = self.0.entry(id).or_default();
        // The new sample says more than one with the same end. A greater end was truncated.
        samples.retain(|sample| sample.end < end);
        if let [.., before, last] = samples[..]
            && last.at - before.at < SPACING_MS
        {
            samples.pop();
        }
        if samples.len() == SAMPLES_MAX {
            samples.remove(0);
        }
        samples.push(Sample { end, at });
    }

    /// The longest time for which the record at `offset` can have been in its partition. Returns
    /// `None` if it was there before the oldest sample.
    pub(super) fn age_max_ms(
        &self,
        id: TopicIdPartition,
        offset: Offset,
        now: Millis,
    ) -> Option<Millis> {
        let without_record = self.0.get(&id)?.iter().rfind(|sample| sample.end <= offset)?;
        Some((now - without_record.at).max(0))
    }

    /// Forgets the partitions whose ends have not been noted for a while.
    pub(super) fn forget_unused(&mut self, now: Millis) {
        self.0.retain(|_, samples| samples.last().is_some_and(|last| now - last.at < KEPT_MS));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::types::Uuid;

    const PARTITION: TopicIdPartition = TopicIdPartition { topic_id: Uuid::ZERO, partition: 0 };

    #[test]
    fn the_bound_is_never_below_the_true_age_and_close_to_it_for_ten_minutes() {
        let mut arrivals = Arrivals::default();
        // One record arrives each second, and a scrape comes every 15 seconds.
        for second in (0..=3_600).step_by(15) {
            arrivals.note_end(PARTITION, second, second * 1_000);
        }
        for behind_s in 1..=600 {
            let bound_ms = arrivals.age_max_ms(PARTITION, 3_600 - behind_s, 3_600_000).unwrap();
            assert!((0..=SPACING_MS).contains(&(bound_ms - behind_s * 1_000)), "{behind_s}");
        }
        assert_eq!(arrivals.age_max_ms(PARTITION, 0, 3_600_000), None);

        arrivals.forget_unused(3_600_000 + KEPT_MS);
        assert!(arrivals.0.is_empty());
    }
}
