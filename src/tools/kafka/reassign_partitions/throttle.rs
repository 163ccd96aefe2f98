//! The throttles of reassignments: sets them before, and removes them after.

use std::collections::{BTreeMap, BTreeSet};

use super::state::Moving;
use super::{Assignment, joined, plural};
use crate::options::Exception;
use crate::say;
use vltava_client::{ClientError, Cluster};
use vltava_protocol::types::{NodeId, TopicPartition};
use vltava_protocol::wire::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
};
use vltava_protocol::wire::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};

const TOPIC: i8 = 2;
pub(crate) const BROKER: i8 = 4;
const LEADER_RATE: &str = "leader.replication.throttled.rate";
const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
const LOG_DIRS_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
const LEADERS: &str = "leader.replication.throttled.replicas";
const FOLLOWERS: &str = "follower.replication.throttled.replicas";

/// The brokers that have the records of each partition that moves, and those that get them.
pub(crate) type Moves = BTreeMap<TopicPartition, (BTreeSet<NodeId>, BTreeSet<NodeId>)>;

/// The moves in progress together with the new ones: a topic's throttles must cover all of them.
pub(crate) fn moves(
    ongoing: &BTreeMap<TopicPartition, Moving>,
    current: &Assignment,
    proposed: &Assignment,
) -> Moves {
    let split = |(partition, moving): (&TopicPartition, &Moving)| {
        let adding: BTreeSet<_> = moving.adding.iter().copied().collect();
        let all = moving.replicas.iter().copied();
        (partition.clone(), (all.filter(|node| !adding.contains(node)).collect(), adding))
    };
    let mut moves: Moves = ongoing.iter().map(split).collect();
    for (partition, target) in proposed {
        let now = || current.get(partition).into_iter().flatten().copied().collect();
        let sources = moves.remove(partition).map_or_else(now, |(sources, _)| sources);
        let coming = target.iter().filter(|node| !sources.contains(node)).copied().collect();
        moves.insert(partition.clone(), (sources, coming));
    }
    moves
}

/// Throttles the replication of `moves` to `rate` bytes a second.
pub(crate) async fn between_brokers(
    cluster: &mut Cluster,
    moves: &Moves,
    rate: i64,
) -> Result<(), Exception> {
    let mut topics: BTreeMap<&str, (BTreeSet<String>, BTreeSet<String>)> = BTreeMap::new();
    let mut brokers = BTreeSet::new();
    for (partition, (sources, coming)) in moves {
        let (leaders, followers) = topics.entry(&partition.topic).or_default();
        let throttled = |node: &NodeId| format!("{}:{node}", partition.partition);
        leaders.extend(sources.iter().map(throttled));
        followers.extend(coming.iter().map(throttled));
        brokers.extend(sources.iter().chain(coming).copied());
    }
    let mut changes = Vec::new();
    for (topic, (leaders, followers)) in topics {
        let values = [(LEADERS, Some(joined(leaders))), (FOLLOWERS, Some(joined(followers)))];
        changes.push(change(TOPIC, topic, &values));
    }
    let rate = Some(rate.to_string());
    let values = [(LEADER_RATE, rate.clone()), (FOLLOWER_RATE, rate)];
    changes.extend(brokers.iter().map(|broker| change(BROKER, &broker.to_string(), &values)));
    alter(cluster, changes).await
}

/// Limits the moves between log directories of `brokers` to `rate` bytes a second.
pub(super) async fn between_log_dirs(
    cluster: &mut Cluster,
    brokers: &BTreeSet<NodeId>,
    rate: i64,
) -> Result<(), Exception> {
    let values = [(LOG_DIRS_RATE, Some(rate.to_string()))];
    let changes = brokers.iter().map(|broker| change(BROKER, &broker.to_string(), &values));
    alter(cluster, changes.collect()).await
}

/// Removes the throttles of all brokers and of the topics of `assignment`.
pub(super) async fn clear(cluster: &mut Cluster, assignment: &Assignment) -> Result<(), Exception> {
    let mut brokers: BTreeSet<NodeId> = cluster.node_ids().await?.into_iter().collect();
    brokers.extend(assignment.values().flatten());
    let (ending, list) = (plural(brokers.len()), joined(&brokers));
    say(&format!("Clearing broker-level throttles on broker{ending} {list}\n"));
    clear_brokers(cluster, &brokers).await?;
    let topics: BTreeSet<_> = assignment.keys().map(|partition| partition.topic.as_str()).collect();
    let (ending, list) = (plural(topics.len()), joined(&topics));
    say(&format!("Clearing topic-level throttles on topic{ending} {list}\n"));
    clear_topics(cluster, &topics).await
}

/// Removes the throttle rates of brokers.
pub(crate) async fn clear_brokers(
    cluster: &mut Cluster,
    brokers: &BTreeSet<NodeId>,
) -> Result<(), Exception> {
    let values = [(LEADER_RATE, None), (FOLLOWER_RATE, None), (LOG_DIRS_RATE, None)];
    let changes = brokers.iter().map(|broker| change(BROKER, &broker.to_string(), &values));
    alter(cluster, changes.collect()).await
}

/// Removes the lists of throttled replicas from topics.
async fn clear_topics(cluster: &mut Cluster, topics: &BTreeSet<&str>) -> Result<(), Exception> {
    alter(cluster, without_lists(topics)).await
}

/// The topics that have a list of throttled replicas. A `*` does not count: only an operator sets that.
pub(crate) async fn with_lists(
    cluster: &mut Cluster,
    topics: &[String],
) -> Result<Vec<String>, ClientError> {
    let resource = |topic: &String| DescribeConfigsResource {
        resource_type: TOPIC,
        resource_name: topic.clone(),
        configuration_keys: Some(vec![LEADERS.to_owned(), FOLLOWERS.to_owned()]),
        ..Default::default()
    };
    let resources = topics.iter().map(resource).collect();
    let request = DescribeConfigsRequest { resources, ..Default::default() };
    let is_list = |config: &DescribeConfigsResourceResult| {
        config.value.as_deref().is_some_and(|value| !matches!(value, "" | "*"))
    };
    // A topic that was deleted meanwhile has an error, and no settings.
    let results = cluster.ask(&request).await?.results.into_iter();
    let limited = results.filter(|result| result.configs.iter().any(is_list));
    Ok(limited.map(|result| result.resource_name).collect())
}

/// The changes that remove the lists of throttled replicas from topics.
pub(crate) fn without_lists(topics: &BTreeSet<&str>) -> Vec<AlterConfigsResource> {
    let values = [(LEADERS, None), (FOLLOWERS, None)];
    topics.iter().map(|topic| change(TOPIC, topic, &values)).collect()
}

/// The change of a resource's settings. Settings without a value are deleted.
pub(crate) fn change(
    kind: i8,
    name: &str,
    values: &[(&str, Option<String>)],
) -> AlterConfigsResource {
    let config = |(name, value): &(&str, Option<String>)| AlterableConfig {
        name: (*name).to_owned(),
        config_operation: i8::from(value.is_none()),
        value: value.clone(),
        ..Default::default()
    };
    AlterConfigsResource {
        resource_type: kind,
        resource_name: name.to_owned(),
        configs: values.iter().map(config).collect(),
        ..Default::default()
    }
}

/// Changes settings. Those of a broker are changed through that broker alone, so one that is down keeps them.
/// Among controllers, the active one changes all.
async fn alter(
    cluster: &mut Cluster,
    resources: Vec<AlterConfigsResource>,
) -> Result<(), Exception> {
    let by_brokers = !cluster.is_of_controllers();
    let (brokers, others): (Vec<_>, Vec<_>) =
        resources.into_iter().partition(|resource| by_brokers && resource.resource_type == BROKER);
    let mut down = Vec::new();
    for resource in brokers {
        let id: NodeId = resource.resource_name.parse().unwrap_or_default();
        match cluster.node(id).await {
            Ok(node) => check(node.ask(&request(vec![resource])).await?)?,
            Err(_) => down.push(id),
        }
    }
    if !down.is_empty() {
        let (ending, list) = (plural(down.len()), joined(down));
        say(&format!(
            "Warning: cannot change the throttles of broker{ending} {list}: no answer.\n"
        ));
    }
    match others.is_empty() {
        true => Ok(()),
        false => check(cluster.ask(&request(others)).await?),
    }
}

pub(crate) fn request(resources: Vec<AlterConfigsResource>) -> IncrementalAlterConfigsRequest {
    IncrementalAlterConfigsRequest { resources, ..Default::default() }
}

pub(crate) fn check(answer: IncrementalAlterConfigsResponse) -> Result<(), Exception> {
    for result in answer.responses {
        ClientError::check(result.error_code, result.error_message)
            .map_err(|error| Exception::from(error).in_execution())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moves_in_progress_keep_their_throttles() {
        let partition = |number| TopicPartition::new("t", number);
        let moving = |replicas: &[NodeId], adding: &[NodeId]| Moving {
            replicas: replicas.to_vec(),
            adding: adding.to_vec(),
            removing: Vec::new(),
        };
        let ongoing = BTreeMap::from([
            (partition(0), moving(&[3, 1, 2], &[3])),
            (partition(1), moving(&[4, 1], &[4])),
        ]);
        let current = Assignment::from([(partition(1), vec![4, 1]), (partition(2), vec![2, 1])]);
        let proposed = Assignment::from([(partition(1), vec![4, 5]), (partition(2), vec![1, 3])]);
        let expected = [([1, 2].as_slice(), [3].as_slice()), (&[1], &[4, 5]), (&[1, 2], &[3])];
        let set = |nodes: &[NodeId]| nodes.iter().copied().collect::<BTreeSet<_>>();
        let expected = expected.map(|(sources, coming)| (set(sources), set(coming)));
        let found: Vec<_> = moves(&ongoing, &current, &proposed).into_values().collect();
        assert_eq!(found, expected);
    }
}
