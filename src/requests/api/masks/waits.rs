//! The places at which readers of masked fields wait, for the status and the metrics.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use vltava_protocol::problems::{Code, Problem};
use vltava_protocol::types::{Offset, TopicPartition};

/// A shorter wait is not reported: a schema that is on its way arrives sooner.
const SHOWN_AFTER: Duration = Duration::from_secs(5);
/// Readers try again several times a second, so a wait that was not noted for this long is over.
const OVER_AFTER: Duration = Duration::from_secs(15);
const PARTITIONS_MAX: usize = 1_000;

/// A place at which readers get no records.
#[derive(Clone, Debug)]
pub struct Wait {
    /// The offset of the batch; −1 if all records of the partition are held back.
    pub offset: Offset,
    /// Why the records are held back, for the operator.
    pub why: String,
    /// When a reader was first and last held back here.
    first: Instant,
    last: Instant,
}

/// The last wait in each partition.
#[derive(Default)]
pub struct Waits(Mutex<BTreeMap<TopicPartition, Wait>>);

impl Waits {
    /// Notes that a reader got no records at `offset`.
    pub fn note(&self, partition: TopicPartition, offset: Offset, why: &str) {
        let mut waits = self.0.lock();
        let now = Instant::now();
        if waits.len() >= PARTITIONS_MAX {
            waits.retain(|_, wait| now - wait.last < OVER_AFTER);
        }

        let ongoing = waits
            .get(&partition)
            .filter(|wait| wait.offset == offset && now - wait.last < OVER_AFTER);
        let first = ongoing.map_or(now, |wait| wait.first);
        if waits.len() < PARTITIONS_MAX || waits.contains_key(&partition) {
            waits.insert(partition, Wait { offset, why: why.to_owned(), first, last: now });
        }
    }

    /// The waits that have lasted for some seconds, and go on.
    pub fn lasting(&self) -> Vec<(TopicPartition, Wait)> {
        self.0
            .lock()
            .iter()
            .filter(|(_, wait)| {
                wait.last - wait.first >= SHOWN_AFTER && wait.last.elapsed() < OVER_AFTER
            })
            .map(|(partition, wait)| (partition.clone(), wait.clone()))
            .collect()
    }

    /// A problem for each lasting wait.
    pub(in crate::api) fn problems(&self) -> impl Iterator<Item = Problem> {
        self.lasting().into_iter().map(|(partition, Wait { offset, why, .. })| {
            let at = if offset < 0 { String::new() } else { format!(" at offset {offset}") };
            let text = format!("readers of masked fields wait in {partition}{at} (docs/secure/masked-fields.md): {why}");
            let problem = Code::SchemaAwaited.problem(text);
            problem.with_topic(&partition.topic, "readers of masked fields wait for a schema")
        })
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
