//! The commands about topics: `topic`, `leader`, `lead` and `expire topic`. All but the last use Kafka's requests.
//!
//! A change has taken effect when the metadata of every running node shows it.

use std::collections::BTreeSet;

use super::process::{Node, State};
use super::{failed, refuse, until};
use vltava_client::admin::partitions::{self, Election};
use vltava_client::admin::topics;
use vltava_protocol::error::{Error, ErrorCode};
use vltava_protocol::types::{NodeId, TopicPartition};
use vltava_protocol::wire::messages::create_topics::CreatableTopic;
use vltava_protocol::wire::messages::metadata::{MetadataResponsePartition, MetadataResponseTopic};

/// The timeout of a request to the controller.
const TIMEOUT_MS: i32 = 20_000;

/// Creates a topic, and waits until all nodes know it.
pub(super) async fn create(nodes: &[Node], topic: CreatableTopic) -> Result<(), Error> {
    let name = topic.name.clone();
    let request = topics::create_request(vec![topic], TIMEOUT_MS);
    first_running(nodes)?.client().call(&request).await.map_err(failed)?;
    await_shown(nodes, &name, |_| true).await
}

/// Returns the leader of a partition, or `None` if it has none. Waits until the cluster has noticed
/// that a leader is down.
pub(super) async fn leader(
    nodes: &[Node],
    place: &TopicPartition,
) -> Result<Option<NodeId>, Error> {
    until(async || {
        let leader = partition(nodes, place).await?.leader_id;
        if is_down(nodes, leader) {
            return Ok(None);
        }
        Ok(Some((leader >= 0).then_some(leader)))
    })
    .await
}

/// Makes the node `id` the preferred leader, elects it, and waits until all nodes show that. If the
/// node has no replica of the partition, it takes the place of the last replica.
pub(super) async fn lead(
    nodes: &[Node],
    topic_partition: &TopicPartition,
    id: NodeId,
) -> Result<(), Error> {
    let before = partition(nodes, topic_partition).await?;
    if before.leader_id < 0 {
        return refuse(format!(
            "{topic_partition} has no leader; start a node that has its records first"
        ));
    }

    // Reassign the partition with the node first, and with as many replicas as before.
    let others = before.replica_nodes.iter().copied().filter(|other| *other != id);
    let replicas: Vec<_> =
        [id].into_iter().chain(others).take(before.replica_nodes.len()).collect();
    let node = first_running(nodes)?;
    let target = vec![(topic_partition, Some(replicas.clone()))];
    let allows_factor_change = false;
    let refusals =
        partitions::reassign(&mut node.client(), target, allows_factor_change, TIMEOUT_MS).await;
    if let Some((_, error)) = refusals.map_err(failed)?.pop() {
        return Err(failed(error));
    }

    let to_elect = BTreeSet::from([topic_partition.clone()]);
    let is_done = |current: &MetadataResponsePartition| {
        current.partition_index == topic_partition.partition
            && current.leader_id == id
            && current.replica_nodes == replicas
    };
    until(async || {
        // Ask for the election until the node leads. A refusal for the partition is ignored: that
        // happens while the node is not in sync yet, and when it leads already.
        let mut client = node.client();
        partitions::elect(&mut client, Election::Preferred, Some(&to_elect), TIMEOUT_MS)
            .await
            .map_err(failed)?;
        Ok(is_done(&partition(nodes, topic_partition).await?).then_some(()))
    })
    .await?;
    await_shown(nodes, &topic_partition.topic, |topic| topic.partitions.iter().any(is_done)).await
}

/// Has every running node apply retention and compaction to its replicas of a topic.
pub(super) async fn expire(nodes: &mut [Node], name: &str, time: &str) -> Result<(), Error> {
    let is_running = |id| nodes.iter().any(|node| node.id == id && node.is_running());
    let topic = after_elections(nodes, name).await?;
    if let Some(partition) =
        topic.partitions.iter().find(|partition| !is_running(partition.leader_id))
    {
        let index = partition.partition_index;
        return refuse(format!("{name}-{index} has no leader that runs; start or resume it first"));
    }
    for node in nodes.iter_mut().filter(|node| node.is_running()) {
        node.ask(&["topic", name, time]).await?;
    }
    Ok(())
}

/// Returns a topic once the cluster has noticed which of its leaders are down.
async fn after_elections(nodes: &[Node], name: &str) -> Result<MetadataResponseTopic, Error> {
    until(async || {
        let topic = existing(nodes, name).await?;
        let is_stale = topic.partitions.iter().any(|partition| is_down(nodes, partition.leader_id));
        Ok((!is_stale).then_some(topic))
    })
    .await
}

fn is_down(nodes: &[Node], id: NodeId) -> bool {
    nodes.iter().any(|node| node.id == id && node.state() == State::Down)
}

pub(super) fn first_running(nodes: &[Node]) -> Result<&Node, Error> {
    nodes.iter().find(|node| node.is_running()).map_or_else(|| refuse("no node runs"), Ok)
}

/// Returns the topic `name` from the metadata of `node`, or `None` if it is not there.
async fn find_topic(node: &Node, name: &str) -> Result<Option<MetadataResponseTopic>, Error> {
    match topics::find(&mut node.client(), name).await {
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => Ok(None),
        found => found.map(Some).map_err(failed),
    }
}

/// Returns a topic from the first running node that knows it. A client may just have created it
/// through any of them.
async fn existing(nodes: &[Node], name: &str) -> Result<MetadataResponseTopic, Error> {
    for node in nodes.iter().filter(|node| node.is_running()) {
        if let Some(topic) = find_topic(node, name).await? {
            return Ok(topic);
        }
    }
    refuse(format!("there is no topic '{name}'"))
}

async fn partition(
    nodes: &[Node],
    place: &TopicPartition,
) -> Result<MetadataResponsePartition, Error> {
    let partitions = existing(nodes, &place.topic).await?.partitions;
    let last = partitions.len().saturating_sub(1);
    match partitions.into_iter().find(|partition| partition.partition_index == place.partition) {
        Some(partition) => Ok(partition),
        None => refuse(format!("there is no {place}; the last partition is {last}")),
    }
}

/// Refuses a partition that its topic lacks. A topic that does not exist may still be created.
pub(super) async fn check_partition(nodes: &[Node], place: &TopicPartition) -> Result<(), Error> {
    let mut outcome = Ok(());
    // It is enough that one node knows the partition: the others may not know of it yet.
    for node in nodes.chunks(1) {
        if existing(node, &place.topic).await.is_ok() {
            outcome = partition(node, place).await.map(drop);
            if outcome.is_ok() {
                break;
            }
        }
    }
    outcome
}

/// Waits until every running node has the topic `name` in a state for which `is_done` holds.
async fn await_shown(
    nodes: &[Node],
    name: &str,
    is_done: impl Fn(&MetadataResponseTopic) -> bool,
) -> Result<(), Error> {
    for node in nodes.iter().filter(|node| node.is_running()) {
        until(async || Ok(find_topic(node, name).await?.filter(&is_done))).await?;
    }
    Ok(())
}
