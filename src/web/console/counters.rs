//! Counters that pages sample for their plots: the records of each topic, and the lag of each group.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::fault::Fault;
use super::groups::topic_name;
use super::lacks::Lacks;
use super::lag::{Lag, is_behind};
use super::progress::{self, AllProgress, Offsets, Progress};
use super::topics::offsets;
use vltava_client::Cluster;
use vltava_client::offsets::{EARLIEST, LATEST};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::types::{Offset, PartitionId, TopicPartition};

/// Every partition, with its end offset if that is known.
type Ends = BTreeMap<TopicPartition, Option<Offset>>;

/// Sums over partitions. A sum is unknown if a part is: otherwise a plot would fall while a partition is offline.
pub(super) struct Counters {
    /// The records that were ever written to each topic.
    pub(super) topics: BTreeMap<String, Option<Offset>>,
    /// The lag of each group, in each topic that it reads.
    pub(super) groups: BTreeMap<String, BTreeMap<String, Option<Lag>>>,
}

/// Returns the current counters of the topics and groups that the user may see.
pub(super) async fn count(cluster: &mut Cluster, lacks: &mut Lacks) -> Result<Value, Fault> {
    let groups = progress::of_all(cluster, lacks).await?;
    let topics = cluster.metadata(None, false).await?.topics;
    let places = topics.iter().flat_map(|topic| {
        let name = topic_name(topic);
        topic
            .partitions
            .iter()
            .map(move |partition| TopicPartition::new(name, partition.partition_index))
    });
    let mut ends: Ends = places.map(|place| (place, None)).collect_map();
    let end_offsets = offsets(cluster, ends.keys().cloned(), LATEST, lacks).await;
    for (place, end) in end_offsets {
        ends.insert(place, Some(end));
    }

    let behind = behind(&ends, &groups).into_iter().cloned();
    let starts = offsets(cluster, behind, EARLIEST, lacks).await;
    Ok(Counters::new(&ends, &starts, &groups).to_json())
}

/// Returns each partition of the topics that a group reads, with the partition's end offset.
fn partitions<'a>(ends: &'a Ends, group: &Progress) -> Vec<(&'a TopicPartition, Option<Offset>)> {
    let all = group.topics.iter().flat_map(|topic| {
        ends.range(TopicPartition::new(topic, 0)..=TopicPartition::new(topic, PartitionId::MAX))
    });
    all.map(|(place, end)| (place, *end)).collect()
}

/// Returns the partitions in which some group is behind. Only their start offsets matter for the
/// lags, and no others are asked for, because that request opens a partition's log.
pub(super) fn behind<'a>(ends: &'a Ends, groups: &AllProgress) -> BTreeSet<&'a TopicPartition> {
    let mut found = BTreeSet::new();
    for group in groups.values() {
        for (place, end) in partitions(ends, group) {
            if end.is_some_and(|end| is_behind(group.offsets.get(place).copied(), end)) {
                found.insert(place);
            }
        }
    }
    found
}

impl Counters {
    /// Sums the end offsets by topic, and the lags by group and topic.
    pub(super) fn new(ends: &Ends, starts: &Offsets, groups: &AllProgress) -> Self {
        let mut topics = BTreeMap::new();
        for (place, end) in ends {
            let sum: &mut Option<Offset> = topics.entry(place.topic.clone()).or_insert(Some(0));
            *sum = sum.zip(*end).map(|(sum, end)| sum.saturating_add(end));
        }

        let groups = groups.iter().map(|(group, progress)| {
            let mut lags = BTreeMap::new();
            for (place, end) in partitions(ends, progress) {
                let lag = progress.lag(place, starts.get(place).copied(), end);
                let sum = lags.entry(place.topic.clone()).or_insert(Some(Lag::default()));
                *sum = sum.zip(lag).map(|(sum, lag)| sum.plus(lag));
            }
            (group.clone(), lags)
        });
        Self { topics, groups: groups.collect_map() }
    }

    /// The response to the call `counters`. `gaps` has only the lags with deleted records or with
    /// partitions that lack a commit.
    pub(super) fn to_json(&self) -> Value {
        let mut groups = json!({});
        let mut gaps = json!({});
        for (group, lags) in &self.groups {
            groups[group] = json!({});
            for (topic, lag) in lags {
                groups[group][topic] = json!(lag.map(|lag| lag.records));
                if let Some(lag) = lag.filter(|lag| lag.deleted > 0 || lag.uncommitted > 0) {
                    gaps[group][topic] =
                        json!({"deleted": lag.deleted, "uncommitted": lag.uncommitted});
                }
            }
        }
        json!({"topics": self.topics, "groups": groups, "gaps": gaps})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The counters of partitions that start at 0.
    fn summed(ends: &Ends, committed: &BTreeMap<String, Offsets>) -> Value {
        let progress = |offsets: &Offsets| Progress {
            offsets: offsets.clone(),
            topics: offsets.keys().map(|place| place.topic.clone()).collect(),
            ..Progress::default()
        };
        let groups: AllProgress =
            committed.iter().map(|(name, offsets)| (name.clone(), progress(offsets))).collect();
        let starts = behind(ends, &groups).into_iter().map(|place| (place.clone(), 0)).collect();
        Counters::new(ends, &starts, &groups).to_json()
    }

    #[test]
    fn lags_are_summed_by_topic() {
        let offsets = |all: &[(&str, i32, Offset)]| -> Offsets {
            all.iter()
                .map(|(topic, n, offset)| (TopicPartition::new(*topic, *n), *offset))
                .collect()
        };
        let ends: BTreeMap<_, _> = offsets(&[("a", 0, 10), ("a", 1, 5), ("b", 0, 7)])
            .into_iter()
            .map(|(place, end)| (place, Some(end)))
            .collect();
        // A committed offset may be newer than the end that was read before it, and its topic may be gone.
        let group = offsets(&[("a", 0, 4), ("a", 1, 5), ("b", 0, 9), ("gone", 0, 1)]);
        let summed = summed(&ends, &BTreeMap::from([("g".to_owned(), group)]));
        let expected =
            json!({"topics": {"a": 15, "b": 7}, "groups": {"g": {"a": 6, "b": 0}}, "gaps": {}});
        assert_eq!(summed, expected);
    }

    #[test]
    fn a_sum_over_an_offline_partition_is_unknown() {
        let place = |partition| TopicPartition::new("a", partition);
        let ends = BTreeMap::from([(place(0), None), (place(1), Some(5))]);
        let committed = BTreeMap::from([
            ("both".to_owned(), Offsets::from([(place(0), 1), (place(1), 1)])),
            ("one".to_owned(), Offsets::from([(place(1), 1)])),
        ]);
        let groups = json!({"both": {"a": null}, "one": {"a": null}});
        let expected = json!({"topics": {"a": null}, "groups": groups, "gaps": {}});
        assert_eq!(summed(&ends, &committed), expected);
    }
}
