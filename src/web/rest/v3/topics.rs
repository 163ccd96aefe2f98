//! Topics, their partitions and replicas, and reassignments.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};

use super::links::{Links, Place};
use crate::rest::body_limits::BoundedList;
use crate::rest::call::{Answer, Call, number};
use crate::rest::failure::{Failure, check};
use vltava_client::Cluster;
use vltava_client::admin::{partitions, topics};
use vltava_client::offsets::{EARLIEST, LATEST, list_offsets};
use vltava_protocol::types::{NodeId, Offset, PartitionId, TopicPartition};
use vltava_protocol::wire::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponsePartition, MetadataResponseTopic,
};
use vltava_runtime::pause::Pause;
use vltava_security::vocabulary::Operation;

/// How long a change may take, in ms.
const CHANGE_MS: i32 = 10_000;
/// How long a change may take to reach the metadata of this broker.
const SPREAD_MAX: Duration = Duration::from_secs(3);

/// Answers a call below `/topics`. `path` has the segments after that.
pub(super) async fn route(call: &Call<'_>, path: &[&str]) -> Result<Answer, Failure> {
    let links = Links::new(call);
    match (call.method(), path) {
        ("GET", []) => {
            let topics = describe_topics(call, None).await?;
            links
                .list("KafkaTopic", "/topics")
                .finish_with(topics.iter().map(|topic| topic_to_json(&links, topic)))
        }
        ("POST", []) => create(call).await,
        ("GET", [name]) => {
            let topic = describe_topics(call, Some(name)).await?.pop();
            Ok(topic_to_json(&links, &checked(topic)?).into())
        }
        ("PATCH", [name]) => extend(call, name).await,
        ("DELETE", [name]) => delete(call, name).await,
        ("GET", [name, "partitions", partition, "reassignment" | "reassignments"]) => {
            reassignments(call, name, partition).await
        }
        ("GET", [name, "partitions", rest @ ..]) => partitions(call, name, rest).await,
        _ => Err(Failure::no_route()),
    }
}

/// All topics that the user may see.
pub(in crate::rest) async fn list_topics(
    cluster: &mut Cluster,
) -> Result<Vec<MetadataResponseTopic>, Failure> {
    Ok(listed(cluster.metadata(None, false).await?.topics))
}

/// The topics in order and without internal ones, as Kafka's admin client lists them.
fn listed(mut topics: Vec<MetadataResponseTopic>) -> Vec<MetadataResponseTopic> {
    topics.retain(|topic| !topic.is_internal);
    topics.sort_by(|left, right| left.name.cmp(&right.name));
    topics
}

pub(in crate::rest) async fn find_topic(
    cluster: &mut Cluster,
    name: &str,
) -> Result<MetadataResponseTopic, Failure> {
    checked(cluster.metadata(Some(&[name.to_owned()]), false).await?.topics.pop())
}

/// Fails if the topic is missing or has an error. Sorts its partitions.
fn checked(topic: Option<MetadataResponseTopic>) -> Result<MetadataResponseTopic, Failure> {
    let mut topic = topic.ok_or_else(|| Failure::missing("The topic"))?;
    check(topic.error_code, None)?;
    topic.partitions.sort_by_key(|partition| partition.partition_index);
    Ok(topic)
}

pub(in crate::rest) fn find_partition(
    topic: &MetadataResponseTopic,
    partition: PartitionId,
) -> Result<&MetadataResponsePartition, Failure> {
    topic
        .partitions
        .iter()
        .find(|candidate| candidate.partition_index == partition)
        .ok_or_else(|| Failure::missing(format!("The partition {partition}")))
}

/// The first and the next offset of a partition.
pub(in crate::rest) async fn bounds(
    cluster: &mut Cluster,
    topic: &str,
    partition: PartitionId,
) -> Result<[Offset; 2], Failure> {
    let mut bounds = [EARLIEST, LATEST];
    for bound in &mut bounds {
        let times = BTreeMap::from([(TopicPartition::new(topic, partition), *bound)]);
        let offset = list_offsets(cluster, &times, 0).await?.into_values().next();
        *bound = offset.ok_or_else(|| Failure::missing("The partition"))??;
    }
    Ok(bounds)
}

/// One topic or all, with the user's rights on each if the query asks for them.
async fn describe_topics(
    call: &Call<'_>,
    name: Option<&str>,
) -> Result<Vec<MetadataResponseTopic>, Failure> {
    let wanted = call
        .parameter("include_authorized_operations")
        .or_else(|| call.parameter("includeAuthorizedOperations"));
    let request = MetadataRequest {
        topics: name.map(|name| {
            vec![MetadataRequestTopic { name: Some(name.to_owned()), ..Default::default() }]
        }),
        allow_auto_topic_creation: false,
        include_topic_authorized_operations: wanted
            .is_some_and(|text| text.eq_ignore_ascii_case("true")),
        ..Default::default()
    };
    let topics = call.client().await?.cluster().ask(&request).await?.topics;
    Ok(if name.is_some() { topics } else { listed(topics) })
}

fn topic_to_json(links: &Links, topic: &MetadataResponseTopic) -> Value {
    let replicas = topic.partitions.first().map_or(0, |first| first.replica_nodes.len());
    let mut resource = topic_resource(
        links,
        topic.name.as_deref().unwrap_or_default(),
        json!(topic.partitions.len()),
        json!(replicas),
    );
    let allowed = (0..31).filter(|code| topic.topic_authorized_operations & (1 << code) != 0);
    resource["authorized_operations"] =
        allowed.filter_map(Operation::from_code).map(Operation::name).collect();
    resource["is_internal"] = topic.is_internal.into();
    resource
}

fn topic_resource(links: &Links, name: &str, partitions: Value, replicas: Value) -> Value {
    let place = Place::topic(name);
    let fields = json!({
        "topic_name": name,
        "is_internal": false,
        "replication_factor": replicas,
        "partitions_count": partitions,
        "partitions": links.below(&place, "partitions"),
        "configs": links.below(&place, "configs"),
        "partition_reassignments": links.below(&place, "partitions/-/reassignment"),
        "authorized_operations": [],
    });
    links.resource("KafkaTopic", &place, fields)
}

/// Waits briefly until `is_done` accepts the topic's partition count in this broker's metadata, so
/// that the client's next call sees the change. A missing topic has the count 0.
async fn wait_for_metadata(cluster: &mut Cluster, name: &str, is_done: impl Fn(usize) -> bool) {
    let mut pause = Pause::until(SPREAD_MAX);
    loop {
        let count = match find_topic(cluster, name).await {
            Ok(topic) => topic.partitions.len(),
            Err(failure) if failure.code == Failure::NO_TOPIC => 0,
            Err(_) => return,
        };
        if is_done(count) || !pause.again().await {
            return;
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Creation {
    topic_name: String,
    partitions_count: Option<i32>,
    replication_factor: Option<i16>,
    replicas_assignments: Option<BTreeMap<PartitionId, Vec<NodeId>>>,
    configs: Option<BoundedList<Setting>>,
    validate_only: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Setting {
    name: String,
    value: Option<String>,
}

/// Creates a topic, or only validates the request.
async fn create(call: &Call<'_>) -> Result<Answer, Failure> {
    let asked: Creation = call.read()?;
    let configs = asked
        .configs
        .into_iter()
        .flat_map(|list| list.0)
        .map(|setting| (setting.name, setting.value));
    // -1 leaves the number to the broker's default.
    let count = asked.partitions_count.unwrap_or(-1);
    let factor = asked.replication_factor.unwrap_or(-1);
    let mut topic = topics::new(&asked.topic_name, count, factor, configs);
    topic.assignments = topics::assignments(asked.replicas_assignments.unwrap_or_default());
    let validate_only = asked.validate_only.unwrap_or(false);
    let mut request = topics::create_request(vec![topic], CHANGE_MS);
    request.validate_only = validate_only;

    let mut client = call.client().await?;
    let created = client
        .cluster()
        .call(&request)
        .await?
        .topics
        .pop()
        .ok_or_else(|| Failure::missing("The topic"))?;
    if !validate_only {
        // Wait until the topic is in the metadata, so that the client's next call finds it.
        wait_for_metadata(client.cluster(), &asked.topic_name, |count| count > 0).await;
    }

    let topic = topic_resource(
        &Links::new(call),
        &asked.topic_name,
        created.num_partitions.into(),
        created.replication_factor.into(),
    );
    Ok(Answer::json(if validate_only { 200 } else { 201 }, &topic))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Extension {
    partitions_count: i32,
}

async fn extend(call: &Call<'_>, name: &str) -> Result<Answer, Failure> {
    let count = call.read::<Extension>()?.partitions_count;
    let mut client = call.client().await?;
    topics::add_partitions(client.cluster(), [(name.to_owned(), None)], count, CHANGE_MS).await?;
    wait_for_metadata(client.cluster(), name, |current| {
        usize::try_from(count).is_ok_and(|count| current >= count)
    })
    .await;
    Ok(topic_to_json(&Links::new(call), &find_topic(client.cluster(), name).await?).into())
}

async fn delete(call: &Call<'_>, name: &str) -> Result<Answer, Failure> {
    let mut client = call.client().await?;
    topics::delete(client.cluster(), vec![name.to_owned()], CHANGE_MS).await?;
    wait_for_metadata(client.cluster(), name, |count| count == 0).await;
    Ok(Answer::done())
}

/// Answers a call below a topic's `/partitions`. `path` has the segments after that.
async fn partitions(call: &Call<'_>, name: &str, path: &[&str]) -> Result<Answer, Failure> {
    let links = Links::new(call);
    let mut client = call.client().await?;
    let topic = find_topic(client.cluster(), name).await?;
    let [id, path @ ..] = path else {
        let list = links.list("KafkaPartition", &Place::topic(name).only("partitions").path);
        return list.finish_with(
            topic.partitions.iter().map(|partition| partition_to_json(&links, name, partition)),
        );
    };

    let partition = find_partition(&topic, number(id)?)?;
    // `place` has the partition's URL path, and `only` appends a segment to it.
    let place = Place::partition(name, partition.partition_index);
    match path {
        [] => Ok(partition_to_json(&links, name, partition).into()),
        ["offset"] => {
            let [first, next] = bounds(client.cluster(), name, partition.partition_index).await?;
            let fields = json!({
                "topic_name": name,
                "partition_id": partition.partition_index,
                "earliest_offset": first,
                "latest_offset": next,
            });
            Ok(links.resource("KafkaPartitionWithOffsets", &place.only("offset"), fields).into())
        }
        ["replicas"] => {
            let list = links.list("KafkaReplica", &place.only("replicas").path);
            list.finish_with(
                partition
                    .replica_nodes
                    .iter()
                    .map(|id| replica_to_json(&links, name, partition, *id)),
            )
        }
        ["replicas", id] => match number(id)? {
            id if partition.replica_nodes.contains(&id) => {
                Ok(replica_to_json(&links, name, partition, id).into())
            }
            id => Err(Failure::missing(format!("A replica on the broker {id}"))),
        },
        _ => Err(Failure::no_route()),
    }
}

fn partition_to_json(links: &Links, topic: &str, partition: &MetadataResponsePartition) -> Value {
    let place = Place::partition(topic, partition.partition_index);
    let leader = (partition.leader_id >= 0)
        .then(|| links.related(&place.child("replica", partition.leader_id).path));
    let fields = json!({
        "topic_name": topic,
        "partition_id": partition.partition_index,
        "leader": leader,
        "replicas": links.below(&place, "replicas"),
        "reassignment": links.below(&place, "reassignment"),
    });
    links.resource("KafkaPartition", &place, fields)
}

fn replica_to_json(
    links: &Links,
    topic: &str,
    partition: &MetadataResponsePartition,
    broker: NodeId,
) -> Value {
    let fields = json!({
        "topic_name": topic,
        "partition_id": partition.partition_index,
        "broker_id": broker,
        "is_leader": partition.leader_id == broker,
        "is_in_sync": partition.isr_nodes.contains(&broker),
        "broker": links.related(&Place::broker(broker).path),
    });
    links.resource(
        "KafkaReplica",
        &Place::partition(topic, partition.partition_index).child("replica", broker),
        fields,
    )
}

pub(super) async fn replicas_on(call: &Call<'_>, broker: NodeId) -> Result<Answer, Failure> {
    let links = &Links::new(call);
    let topics = call.client().await?.cluster().metadata(None, false).await?.topics;
    let replicas = topics.iter().flat_map(|topic| {
        let hosted =
            topic.partitions.iter().filter(|partition| partition.replica_nodes.contains(&broker));
        hosted.map(|partition| {
            replica_to_json(links, topic.name.as_deref().unwrap_or_default(), partition, broker)
        })
    });
    links
        .list("KafkaReplica", &Place::broker(broker).only("partition-replicas").path)
        .finish_with(replicas)
}

/// Answers with the ongoing reassignments: a list, or a single one if `partition` is a number. A
/// dash as `topic` or `partition` stands for all.
async fn reassignments(call: &Call<'_>, topic: &str, partition: &str) -> Result<Answer, Failure> {
    let only: Option<PartitionId> = (partition != "-").then(|| number(partition)).transpose()?;
    let links = &Links::new(call);
    let mut client = call.client().await?;
    if topic != "-" {
        find_topic(client.cluster(), topic).await?;
    }

    let mut ongoing = partitions::reassignments(client.cluster(), CHANGE_MS).await?;
    ongoing.retain(|(partition, _)| {
        (topic == "-" || partition.topic == topic)
            && only.is_none_or(|only| only == partition.partition)
    });
    let mut resources = ongoing.iter().map(|(partition, moving)| {
        let place = Place::partition(&partition.topic, partition.partition);
        let fields = json!({
            "topic_name": partition.topic,
            "partition_id": partition.partition,
            "adding_replicas": moving.adding,
            "removing_replicas": moving.removing,
            "replicas": links.below(&place, "replicas"),
        });
        links.resource("KafkaReassignment", &place.only("reassignment"), fields)
    });

    match only {
        Some(_) => Ok(resources
            .next()
            .ok_or_else(|| Failure::missing("A reassignment of the partition"))?
            .into()),
        None => links
            .list("KafkaReassignment", &Place::topic(topic).only("partitions/-/reassignment").path)
            .finish_with(resources),
    }
}
