//! Finds the heaviest keys of a topic or a partition, for `vltava keys` and the console.
//!
//! A caller begins a [`Count`], and takes steps until it is done. A step is one fetch with the
//! caller's permissions. The partitions take turns, so that a count that is stopped has seen a part
//! of each. Its [`Report`] can be had at any time, and says whether it is exact.

mod report;
mod tally;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::ops::{ControlFlow, Range};

use serde::Deserialize;

pub use report::{Offsets, Report};
pub use tally::{HeavyKey, Weight};

use crate::records::reading::{self, Isolation};
use crate::records::{explained, invalid};
use report::Sums;
use tally::Tally;
use vltava_client::admin::topics;
use vltava_client::offsets::{EARLIEST, LATEST};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::text::counted;
use vltava_protocol::types::{Offset, PartitionId, TopicPartition, Uuid};

/// The longest list of keys.
pub const TOP_MAX: usize = 100;
/// A step ends after this many decompressed bytes, since a small fetch can hold very many.
const STEP_BYTES_MAX: usize = 8 << 20;

/// Which records to count.
#[derive(Debug, Deserialize)]
pub struct Question {
    pub topic: String,
    /// One of its partitions, or all.
    pub partition: Option<PartitionId>,
    /// Only so many of the newest offsets of each partition.
    pub last: Option<u64>,
    /// The length of each list, from 1 to [`TOP_MAX`].
    pub top: usize,
}

/// A count of the records that a topic had when the count began. It takes at most about 50 MB.
pub struct Count {
    topic: String,
    /// The topic's id, until the last step has found it unchanged.
    unconfirmed_id: Option<Uuid>,
    /// The offsets that are left. The first partition has the next turn.
    unread: VecDeque<(TopicPartition, Range<Offset>)>,
    offsets: Offsets,
    sums: Sums,
    tally: Tally,
}

impl Count {
    /// Looks up the offsets to read. Fails if a chosen partition does not tell them.
    pub async fn begin(cluster: &mut Cluster, question: &Question) -> Result<Self, ClientError> {
        let Question { topic, partition, last, top } = question;
        if !(1..=TOP_MAX).contains(top) {
            return Err(invalid(format!("A list has 1 to {TOP_MAX} keys, not {top}.")));
        }
        let found = topics::find(cluster, topic).await?;
        let mut chosen = Vec::from_iter(found.partitions.iter().map(|one| one.partition_index));
        chosen.retain(|index| partition.is_none_or(|only| only == *index));
        if let Some(partition) = partition
            && chosen.is_empty()
        {
            let partitions = counted(found.partitions.len(), "partition");
            return Err(invalid(format!(
                "{topic} has no partition {partition}: it has {partitions}, numbered from 0."
            )));
        }

        let places = Vec::from_iter(chosen.iter().map(|index| TopicPartition::new(topic, *index)));
        let mut list = async |time, isolation: Isolation| {
            let listed = reading::offsets_at(cluster, &places, time, isolation as i8).await;
            listed.map_err(|error| explained(error, &format!("{topic} cannot be read")))
        };
        let starts = list(EARLIEST, Isolation::Uncommitted).await?;
        let ends = list(LATEST, Isolation::Uncommitted).await?;
        // This comes last, or records that arrive between two requests would look undecided.
        let stable_ends = list(LATEST, Isolation::Committed).await?;

        let mut offsets = Offsets::default();
        let mut unread = VecDeque::new();
        for (place, start) in starts {
            let end = ends[&place].max(start);
            let stable_end = stable_ends[&place].clamp(start, end);
            let first = stable_end.saturating_sub_unsigned(last.unwrap_or(u64::MAX)).max(start);
            offsets.all += end.abs_diff(start);
            offsets.undecided += end.abs_diff(stable_end);
            offsets.planned += stable_end.abs_diff(first);
            if first < stable_end {
                unread.push_back((place, first..stable_end));
            }
        }
        Ok(Self {
            topic: topic.clone(),
            unconfirmed_id: Some(found.topic_id),
            unread,
            offsets,
            sums: Sums::default(),
            tally: Tally::new(*top),
        })
    }

    /// The topic whose keys are counted.
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// How far the count has come.
    pub const fn offsets(&self) -> Offsets {
        self.offsets
    }

    /// Whether no step is left.
    pub const fn is_done(&self) -> bool {
        self.unconfirmed_id.is_none()
    }

    /// Counts the records of one fetch. A step may be dropped while it waits, but after an error
    /// the count must end: it may have a part of the fetch.
    pub async fn step(&mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        let Some((place, range)) = self.unread.front().cloned() else {
            return self.confirm_topic(cluster).await;
        };

        let mut bytes = 0;
        let next = reading::read(cluster, &place, range.clone(), |record, is_aborted| {
            if self.sums.add(place.partition, record, is_aborted) {
                self.tally.add(place.partition, record);
            }
            bytes += record.size_in_bytes;
            if bytes < STEP_BYTES_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })
        .await?;

        self.offsets.read += next.abs_diff(range.start);
        self.unread.pop_front();
        if next < range.end {
            self.unread.push_back((place, next..range.end));
        }
        Ok(())
    }

    /// A fetch names its topic, and so could have got the records of a later topic of that name.
    async fn confirm_topic(&mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        let present_id = topics::find(cluster, &self.topic).await?.topic_id;
        if self.unconfirmed_id.is_some_and(|id| id != present_id) {
            return Err(invalid(format!(
                "The topic {} was created anew. Begin again.",
                self.topic
            )));
        }
        self.unconfirmed_id = None;
        Ok(())
    }

    /// What has been found so far.
    pub fn report(&self) -> Report {
        Report {
            by_records: self.tally.by_records().to_vec(),
            by_bytes: self.tally.by_bytes().to_vec(),
            offsets: self.offsets,
            sums: self.sums.clone(),
            key_count: self.tally.key_count(),
            missed: self.tally.missed(),
        }
    }
}
