//! Groups: their members, offsets and latest generations.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::history;
use crate::kafka::consumer_groups::groups::describe_group;
use crate::own::command::Failure;
use crate::own::why::answer::Answer;
use crate::own::why::group;
use crate::own::why::lag::{self, Facts, Reading};
use vltava_client::Cluster;
use vltava_client::admin::groups::Group;
use vltava_client::admin::partitions::known_offsets;
use vltava_client::admin::topics;
use vltava_client::offsets::{EARLIEST, LATEST, committed};
use vltava_protocol::clock::Clock;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::types::{Millis, TopicPartition};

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
    // All partitions of these topics count: a member may have ended before its first commit in one.
    let mut places = BTreeSet::new();
    for topic in topics::refresh(cluster, owners.keys().chain(before.keys())).await? {
        let name = topic.name.unwrap_or_default();
        let all = topic.partitions.iter().map(|one| one.partition_index);
        places.extend(all.map(|partition| TopicPartition::new(&name, partition)));
    }
    let end_before = known_offsets(cluster, places.clone(), LATEST, 0).await?;
    let began = Instant::now();
    if !places.is_empty() {
        tokio::time::sleep(pause).await;
    }
    let now = committed(cluster, name, None).await?;
    let end = known_offsets(cluster, places.clone(), LATEST, 0).await?;
    let stable = known_offsets(cluster, places.clone(), LATEST, 1).await?;
    let start = known_offsets(cluster, places.clone(), EARLIEST, 0).await?;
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
    let partitions = places.iter().filter_map(reading).collect_map();
    Ok(lag::explain(&Facts {
        group: name.to_owned(),
        members: found.members.len(),
        silent: places.into_iter().filter(|place| !partitions.contains_key(place)).collect(),
        partitions,
        over_ms: Millis::try_from(began.elapsed().as_millis()).unwrap_or(Millis::MAX),
    }))
}

/// The member that reads each partition.
fn owners(group: &Group) -> BTreeMap<TopicPartition, String> {
    let mut owners = BTreeMap::new();
    for member in &group.members {
        let owner = lag::owner(&member.client_id, &member.host);
        owners.extend(member.partitions().map(|place| (place, owner.clone())));
    }
    owners
}
