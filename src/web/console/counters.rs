//! Counters that pages sample for their plots: the records of each topic, and the lag of each group.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::fault::Fault;
use super::groups::named;
use super::topics::offsets;
use vltava_client::Cluster;
use vltava_client::admin::groups::listed;
use vltava_client::offsets::{LATEST, in_group};
use vltava_protocol::types::{Offset, TopicPartition};
use vltava_protocol::wire::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup};

/// The first version of OffsetFetch with several groups in a request, and the last that names topics.
const VERSIONS: (i16, i16) = (8, 9);
/// How many groups are asked for in one request.
const GROUPS_AT_ONCE: usize = 200;

/// The offsets of the next records that a group reads.
type Committed = BTreeMap<TopicPartition, Offset>;

/// The committed offsets of all groups that the user may see.
async fn committed(cluster: &mut Cluster) -> Result<BTreeMap<String, Committed>, Fault> {
    let mut found = BTreeMap::new();
    for (coordinator, groups) in listed(cluster).await? {
        let node = cluster.node(coordinator).await?;
        let version = node.version_up_to::<OffsetFetchRequest>(VERSIONS.1)?;
        if version < VERSIONS.0 {
            return Err(Fault::unknown("The brokers are too old to report the lag of all groups."));
        }
        for some in groups.chunks(GROUPS_AT_ONCE) {
            let all_of = |group_id: String| OffsetFetchRequestGroup {
                group_id,
                topics: None,
                ..Default::default()
            };
            let groups = some.iter().map(|group| all_of(group.group_id.clone())).collect();
            let request = OffsetFetchRequest { groups, ..Default::default() };
            for group in node.send(&request, version).await?.groups {
                let each =
                    in_group(&group).filter_map(|(place, one)| Some((place, one.ok()?.offset)));
                let known = each.filter(|(_, offset)| *offset >= 0).collect();
                found.insert(group.group_id, known);
            }
        }
    }
    Ok(found)
}

pub(super) async fn count(cluster: &mut Cluster) -> Result<Value, Fault> {
    let committed = committed(cluster).await?;
    let topics = cluster.metadata(None, false).await?.topics;
    let places = topics.iter().flat_map(|topic| {
        let name = named(topic);
        topic.partitions.iter().map(move |one| TopicPartition::new(name, one.partition_index))
    });
    let mut ends: BTreeMap<_, Option<Offset>> = places.map(|place| (place, None)).collect();
    let known = offsets(cluster, ends.keys().cloned(), LATEST).await?;
    ends.extend(known.into_iter().map(|(place, end)| (place, Some(end))));
    Ok(summed(&ends, &committed))
}

/// Adds to a sum, which becomes unknown if `part` is: otherwise a plot would fall while a partition is offline.
fn add(sum: &mut Option<Offset>, part: Option<Offset>) {
    *sum = sum.zip(part).map(|(sum, part)| sum.saturating_add(part));
}

fn summed(
    ends: &BTreeMap<TopicPartition, Option<Offset>>,
    committed: &BTreeMap<String, Committed>,
) -> Value {
    let mut topics: BTreeMap<&str, Option<Offset>> = BTreeMap::new();
    for (place, end) in ends {
        add(topics.entry(&place.topic).or_insert(Some(0)), *end);
    }
    let lags = committed.iter().map(|(group, committed)| {
        let mut lags: BTreeMap<&str, Option<Offset>> = BTreeMap::new();
        for (place, offset) in committed {
            if let Some(end) = ends.get(place) {
                let lag = end.map(|end| (end - offset).max(0));
                add(lags.entry(&place.topic).or_insert(Some(0)), lag);
            }
        }
        (group, lags)
    });
    json!({"topics": topics, "groups": lags.collect::<BTreeMap<_, _>>()})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lags_are_summed_by_topic() {
        let offsets = |all: &[(&str, i32, Offset)]| -> Committed {
            all.iter()
                .map(|(topic, n, offset)| (TopicPartition::new(*topic, *n), *offset))
                .collect()
        };
        let ends = offsets(&[("a", 0, 10), ("a", 1, 5), ("b", 0, 7)]);
        let ends: BTreeMap<_, _> =
            ends.into_iter().map(|(place, end)| (place, Some(end))).collect();
        // A committed offset may be newer than the end that was read before it, and its topic may be gone.
        let group = offsets(&[("a", 0, 4), ("a", 1, 5), ("b", 0, 9), ("gone", 0, 1)]);
        let summed = summed(&ends, &BTreeMap::from([("g".to_owned(), group)]));
        let expected = json!({"topics": {"a": 15, "b": 7}, "groups": {"g": {"a": 6, "b": 0}}});
        assert_eq!(summed, expected);
    }

    #[test]
    fn a_sum_over_an_offline_partition_is_unknown() {
        let place = |partition| TopicPartition::new("a", partition);
        let ends = BTreeMap::from([(place(0), None), (place(1), Some(5))]);
        let committed = BTreeMap::from([
            ("both".to_owned(), Committed::from([(place(0), 1), (place(1), 1)])),
            ("one".to_owned(), Committed::from([(place(1), 1)])),
        ]);
        let groups = json!({"both": {"a": null}, "one": {"a": 4}});
        assert_eq!(summed(&ends, &committed), json!({"topics": {"a": null}, "groups": groups}));
    }
}
