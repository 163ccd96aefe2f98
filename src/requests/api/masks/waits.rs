//! The places at which readers of masked fields wait, for the status and the metrics.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use vltava_protocol::types::{Offset, TopicPartition};

/// A schema that is on its way arrives sooner.
const SHOWN_AFTER: Duration = Duration::from_secs(5);
/// Readers try again several times a second, so after this time none waits any more.
const OVER_AFTER: Duration = Duration::from_secs(15);
const PARTITIONS_MAX: usize = 1_000;

/// A place at which readers get no records.
#[derive(Clone, Debug)]
pub struct Wait {
    /// The offset of the batch; −1 if all records of the partition are held back.
    pub offset: Offset,
    /// The reason.
    pub why: String,
    first: Instant,
    last: Instant,
}

/// The last wait in each partition.
#[derive(Default)]
pub struct Waits(Mutex<BTreeMap<TopicPartition, Wait>>);

impl Waits {
    /// Notes that a reader got no records at `offset`.
    pub fn note(&self, at: TopicPartition, offset: Offset, why: &str) {
        let (mut all, now) = (self.0.lock(), Instant::now());
        if all.len() >= PARTITIONS_MAX {
            all.retain(|_, wait| now - wait.last < OVER_AFTER);
        }
        let known =
            all.get(&at).filter(|wait| wait.offset == offset && now - wait.last < OVER_AFTER);
        let first = known.map_or(now, |wait| wait.first);
        if all.len() < PARTITIONS_MAX || all.contains_key(&at) {
            all.insert(at, Wait { offset, why: why.to_owned(), first, last: now });
        }
    }

    /// The waits that have lasted for some seconds, and go on.
    pub fn lasting(&self) -> Vec<(TopicPartition, Wait)> {
        let lasts =
            |wait: &Wait| wait.last - wait.first >= SHOWN_AFTER && wait.last.elapsed() < OVER_AFTER;
        self.0
            .lock()
            .iter()
            .filter(|(_, wait)| lasts(wait))
            .map(|(at, wait)| (at.clone(), wait.clone()))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_wait_shows_while_a_reader_keeps_asking_for_the_same_batch() {
        let waits = Waits::default();
        let mut shown = Vec::new();
        for (offset, seconds) in [(1, 6), (2, 6), (2, 6), (2, 16), (2, 0)] {
            waits.note(TopicPartition::new("t", 0), offset, "why");
            tokio::time::advance(Duration::from_secs(seconds)).await;
            shown.push(waits.lasting().len());
        }
        assert_eq!(shown, [0, 0, 1, 0, 0]);
    }
}
