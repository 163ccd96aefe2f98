//! Groups: their members, offsets and latest generations.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::history;
use crate::kafka::consumer_groups::groups::{Group, describe_group};
use crate::own::command::Failure;
use crate::own::why::answer::Answer;
use crate::own::why::group;
use crate::own::why::lag::{self, Facts, Reading};
use vltava_client::offsets::{EARLIEST, LATEST, committed, list_offsets};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::clock::Clock;
use vltava_protocol::types::{Millis, Offset, TopicPartition};

/// Answers `why group` from the group's state and its latest generations.
pub(in crate::own::why) async fn group(
    cluster: &mut Cluster,
    name: &str,
) -> Result<Answer, Failure> {
    let found = describe_group(cluster, name).await?;
    let now = Clock::System.now();
    let generations = history::read(cluster, &found, now - history::WINDOW_MS).await.ok();
    Ok(group::explain(&group::Facts {
        group: name.to_owned(),
        state: found.state.clone(),
        coordinator: found.coordinator.id,
        members: found.members.len(),
        generations,
        window_ms: history::WINDOW_MS,
        now,
    }))
}

/// Answers `why lag` from the group's offsets, which are read twice with `pause` in between.
pub(in crate::own::why) async fn lag(
    cluster: &mut Cluster,
    name: &str,
    pause: Duration,
) -> Result<Answer, Failure> {
    let found = describe_group(cluster, name).await?;
    let owners = owners(&found);
    let before = committed(cluster, name, None).await?;
    let places: BTreeSet<_> = owners.keys().chain(before.keys()).cloned().collect();
    let topics: BTreeSet<_> = places.iter().map(|place| place.topic.clone()).collect();
    cluster.metadata(Some(&topics.into_iter().collect::<Vec<_>>()), false).await?;
    let end_before = offsets(cluster, &places, LATEST, 0).await?;
    let began = Instant::now();
    if !places.is_empty() {
        tokio::time::sleep(pause).await;
    }
    let now = committed(cluster, name, None).await?;
    let end = offsets(cluster, &places, LATEST, 0).await?;
    let stable = offsets(cluster, &places, LATEST, 1).await?;
    let start = offsets(cluster, &places, EARLIEST, 0).await?;
    let reading = |place: &TopicPartition| {
        let reading = Reading {
            owner: owners.get(place).cloned(),
            committed: [&before, &now].map(|all| all.get(place).map(|one| one.offset)),
            start: *start.get(place)?,
            stable: *stable.get(place)?,
            end: [*end_before.get(place)?, *end.get(place)?],
        };
        Some((place.clone(), reading))
    };
    Ok(lag::explain(&Facts {
        group: name.to_owned(),
        members: found.members.len(),
        partitions: places.iter().filter_map(reading).collect(),
        over_ms: Millis::try_from(began.elapsed().as_millis()).unwrap_or(Millis::MAX),
    }))
}

/// The member that reads each partition.
fn owners(group: &Group) -> BTreeMap<TopicPartition, String> {
    let mut owners = BTreeMap::new();
    for member in &group.members {
        let owner = lag::owner(&member.client_id, &member.host);
        for (topic, partitions) in &member.assignment {
            let places =
                partitions.iter().map(|number| TopicPartition::new(topic.clone(), *number));
            owners.extend(places.map(|place| (place, owner.clone())));
        }
    }
    owners
}

/// The offsets of the partitions that have a leader.
async fn offsets(
    cluster: &mut Cluster,
    places: &BTreeSet<TopicPartition>,
    time: Millis,
    isolation_level: i8,
) -> Result<BTreeMap<TopicPartition, Offset>, ClientError> {
    let times = places.iter().map(|place| (place.clone(), time)).collect();
    let found = list_offsets(cluster, &times, isolation_level).await?;
    Ok(found.into_iter().filter_map(|(place, offset)| Some((place, offset.ok()?))).collect())
}
