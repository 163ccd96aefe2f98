//! The parts of the node that share partitions use.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use arc_swap::ArcSwap;

use super::handle::SharePartition;
use super::machine::DeadLetter;
use super::runs::Cause;
use crate::coordinator::persister::Persister;
use vltava_config::Config;
use vltava_metadata::Image;
use vltava_protocol::clock::Clock;
use vltava_protocol::types::{Offset, TopicIdPartition, TopicPartition};
use vltava_replicas::partition::table::PartitionTable;

/// Undeliverable records of one partition, for the dead-letter queue of their group (KIP-1191).
#[derive(Clone, Debug)]
pub struct DeadLetters {
    /// The share group.
    pub group: Arc<str>,
    /// The partition of the records.
    pub name: TopicPartition,
    /// The partition of the records, by the id of its topic.
    pub id: TopicIdPartition,
    /// The records, in the order of their offsets.
    pub given_up: Vec<DeadLetterRange>,
}

/// Consecutive records that go to the dead-letter queue for the same reason.
#[derive(Clone, Copy, Debug)]
pub struct DeadLetterRange {
    /// The offset of the first record.
    pub first: Offset,
    /// The offset of the last record.
    pub last: Offset,
    /// How often the records were delivered.
    pub deliveries: i16,
    /// The reason, in Kafka's words.
    pub why: &'static str,
}

impl DeadLetters {
    pub(super) fn new(partition: &SharePartition, letters: &[DeadLetter]) -> Self {
        let mut given_up: Vec<_> = letters
            .iter()
            .map(|letter| DeadLetterRange {
                first: letter.records.first,
                last: letter.records.last,
                deliveries: letter.deliveries,
                why: match letter.cause {
                    Cause::Rejected => "Offset rejected by client.",
                    Cause::DeliveredTooOften => "Offset delivery count exceeded the threshold.",
                },
            })
            .collect();
        given_up.sort_by_key(|range| range.first);
        Self {
            group: partition.group.clone(),
            name: partition.replica.name.clone(),
            id: partition.replica.id,
            given_up,
        }
    }

    /// The first range of dead letters at or after `from`.
    pub(crate) fn first_range_from(&self, from: Offset) -> Option<DeadLetterRange> {
        let index = self.given_up.partition_point(|range| range.last < from);
        self.given_up
            .get(index)
            .map(|range| DeadLetterRange { first: range.first.max(from), ..*range })
    }
}

type Writing = Pin<Box<dyn Future<Output = Result<Offset, String>>>>;
/// Makes one attempt to write the first of some dead letters. Returns the offset before which all
/// records may be archived, or the reason why no letter was written.
pub type WriteLetters = dyn Fn(DeadLetters) -> Writing + Send + Sync;

/// The parts of the node that share partitions use.
pub struct Dependencies {
    /// This node's replicas.
    pub table: Arc<PartitionTable>,
    /// The cluster's metadata.
    pub image: Arc<ArcSwap<Image>>,
    /// The node's configuration, dynamic values included.
    pub config: Arc<ArcSwap<Config>>,
    /// Keeps the state of share partitions.
    pub persister: Persister,
    pub clock: Clock,
    /// Writes dead letters. Without it, undeliverable records are archived silently.
    pub letters: Option<Box<WriteLetters>>,
}

impl Dependencies {
    pub(super) async fn write_letters(&self, letters: DeadLetters) -> Result<Offset, String> {
        match &self.letters {
            Some(write) => write(letters).await,
            None => Ok(Offset::MAX),
        }
    }
}
