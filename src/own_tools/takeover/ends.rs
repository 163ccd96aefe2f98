//! The end offsets of all partitions before a node is replaced, and the check that none is lower afterwards.
//!
//! Replicas that are in sync prove nothing about records: a program that starts on the wrong directories leads an empty
//! log, and its followers are in sync with that.

use std::collections::BTreeMap;
use std::time::Duration;

use vltava_client::offsets::{LATEST, list_offsets};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::types::{Offset, TopicId, TopicPartition};
use vltava_runtime::pause::Pause;

/// The most partitions that an error names.
const NAMED_MAX: usize = 5;

/// The partitions with their topic ids, and their end offsets if their leaders have answered.
#[derive(Debug, Default)]
pub(super) struct Ends(BTreeMap<TopicPartition, (TopicId, Option<Offset>)>);

impl Ends {
    /// Asks each leader once.
    async fn ask(cluster: &mut Cluster) -> Result<Self, ClientError> {
        let mut ends = BTreeMap::new();
        for topic in cluster.metadata(None, false).await?.topics {
            let name = topic.name.unwrap_or_default();
            for partition in topic.partitions {
                let place = TopicPartition::new(name.clone(), partition.partition_index);
                ends.insert(place, (topic.topic_id, None));
            }
        }

        let mut by_leader = BTreeMap::<_, BTreeMap<_, _>>::new();
        for place in ends.keys() {
            let times = by_leader.entry(cluster.leader(&place.topic, place.partition)).or_default();
            times.insert(place.clone(), LATEST);
        }
        for times in by_leader.values() {
            // Skip failed partitions: one unavailable leader must not hide the end offsets of the others.
            for (place, end) in list_offsets(cluster, times, 0).await.unwrap_or_default() {
                ends.entry(place).and_modify(|(_, end_offset)| *end_offset = end.ok());
            }
        }
        Ok(Self(ends))
    }

    /// Returns the end offsets that are reported within `timeout`, even if some are missing, because
    /// going back must also work in an unhealthy cluster.
    pub(super) async fn read(cluster: &mut Cluster, timeout: Duration) -> Self {
        let mut ends = Self::default();
        let asking = async {
            let mut pause = Pause::until(timeout);
            loop {
                if let Ok(answer) = Self::ask(cluster).await {
                    ends = answer;
                    if ends.unknown() == 0 {
                        break;
                    }
                }
                if !pause.again().await {
                    break;
                }
            }
        };
        let _ = tokio::time::timeout(timeout, asking).await;
        ends
    }

    /// The number of partitions whose ends are not known.
    pub(super) fn unknown(&self) -> usize {
        self.0.values().filter(|(_, end)| end.is_none()).count()
    }

    /// Fails unless the cluster has all these offsets within `timeout`. A new leader may need a moment to know its end.
    pub(super) async fn check(
        &self,
        cluster: &mut Cluster,
        timeout: Duration,
    ) -> Result<(), String> {
        let mut pause = Pause::until(timeout);
        loop {
            let problem = match Self::ask(cluster).await {
                Ok(now) => self.losses(&now),
                Err(error) => Some(format!("the ends of the partitions cannot be read: {error}")),
            };
            let Some(problem) = problem else { return Ok(()) };
            if !pause.again().await {
                return Err(problem);
            }
        }
    }

    /// Compares these earlier end offsets with those of `now`, and describes the partitions that end
    /// lower or do not answer. Returns `None` if there are none. A missing or recreated topic counts as
    /// deleted on purpose, unless all topics are missing.
    fn losses(&self, now: &Self) -> Option<String> {
        let Self(earlier) = self;
        let Self(current) = now;
        let mut lines = Vec::new();
        let mut compared = 0;
        for (partition, (topic_id, before)) in earlier {
            let Some((_, end)) =
                current.get(partition).filter(|(current_id, _)| current_id == topic_id)
            else {
                continue;
            };
            compared += 1;
            match (*before, *end) {
                (Some(before), Some(end)) if end < before => {
                    lines.push(format!("{partition} ended at {before}, and now at {end}"));
                }
                (Some(_), None) => {
                    lines.push(format!("the end offset of {partition} cannot be read"))
                }
                _ => {}
            }
        }

        if compared == 0 && !earlier.is_empty() {
            return Some("all topics are gone".to_owned());
        }
        if lines.is_empty() {
            return None;
        }
        let count = lines.len();
        let named = lines[..count.min(NAMED_MAX)].join("; ");
        Some(format!("records may be lost in {count} of {compared} partitions: {named}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::types::Uuid;

    /// Builds end offsets for single-partition topics, given as name, id and end offset.
    fn ends(topics: &[(&str, u8, Option<Offset>)]) -> Ends {
        let one =
            |&(name, id, end)| (TopicPartition::new(name, 0), (Uuid::from_bytes([id; 16]), end));
        Ends(topics.iter().map(one).collect())
    }

    #[test]
    fn a_partition_may_only_grow() {
        let before = ends(&[("a", 1, Some(5)), ("b", 2, None)]);
        assert_eq!(before.losses(&ends(&[("a", 1, Some(6)), ("b", 2, Some(0))])), None);
        let lost = before.losses(&ends(&[("a", 1, Some(4)), ("b", 2, None)]));
        assert!(lost.is_some_and(|why| why.ends_with("1 of 2 partitions: a-0 ended at 5, and now at 4")));
        assert!(before.losses(&ends(&[("a", 1, None)])).is_some());
    }

    #[test]
    fn some_topics_may_be_deleted_meanwhile_but_not_all() {
        let before = ends(&[("a", 1, Some(5)), ("b", 2, Some(5))]);
        assert_eq!(before.losses(&ends(&[("a", 1, Some(5)), ("b", 3, Some(0))])), None);
        assert_eq!(before.losses(&ends(&[])).as_deref(), Some("all topics are gone"));
        assert_eq!(ends(&[]).losses(&ends(&[])), None);
    }
}
