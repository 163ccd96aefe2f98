//! Metadata (3), versions 0–13.
//!
//! Brokers, topics, partitions and leaders. A request for a topic may create it (`auto.create.topics.enable`). v8
//! authorized operations; v10 topic ids; v12 topics by id; v13 top-level error (KIP-1102).
//!
//! Errors of a topic: UNKNOWN_TOPIC_OR_PARTITION and UNKNOWN_TOPIC_ID, after which clients retry because the metadata
//! may be late; INVALID_TOPIC_EXCEPTION, TOPIC_AUTHORIZATION_FAILED. Errors of a partition: LEADER_NOT_AVAILABLE, and
//! LISTENER_NOT_FOUND if its leader does not have the listener that the client uses. All hosts and ports belong to that
//! listener, so that a client is never sent to another network. Version 0 leaves out the replicas on brokers that it
//! does not list, and says REPLICA_NOT_AVAILABLE.
//!
//! `controller_id` is this broker, because any broker forwards requests to the controller (KIP-590). Kafka picks a
//! random broker.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use crate::api::context::Call;
use crate::api::{auto_create, permissions};
use vltava_controller::names;
use vltava_metadata::Image;
use vltava_metadata::cluster::ClusterImage;
use vltava_metadata::topics::{PartitionRegistration, TopicImage};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::tag;
use vltava_protocol::types::{NodeId, Uuid, is_internal_topic};
use vltava_protocol::wire::codec::UnknownTags;
use vltava_protocol::wire::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseBroker,
    MetadataResponsePartition, MetadataResponseTopic,
};
use vltava_runtime::turns::pause_if_due;
use vltava_security::vocabulary::ResourceType;

/// The first version that can name topics by id. Versions 10 and 11 have the field and ignore it.
const BY_ID_SINCE: i16 = 12;
/// The first version with LISTENER_NOT_FOUND. Earlier versions get LEADER_NOT_AVAILABLE.
pub(super) const LISTENER_ERROR_SINCE: i16 = 6;

/// Describes the brokers and the requested topics. Plain requests for all topics are served by
/// `metadata_of_all`.
pub(crate) async fn handle(call: Call, request: MetadataRequest) -> MetadataResponse {
    // Old versions cannot ask for a topic by its id.
    if let Some(topics) = &request.topics
        && call.version < BY_ID_SINCE
        && topics.iter().any(|topic| topic.name.is_none() || !topic.topic_id.is_zero())
    {
        return invalid(topics);
    }

    // A tool may ask for the names of the topics that it may not describe, if it may describe the
    // cluster. An empty tagged field in the response tells it that this was granted.
    let mut unknown_tags = UnknownTags::default();
    let lists_hidden = request.unknown_tags.get(tag::HIDDEN_TOPICS).is_some()
        && call.may_cluster(&permissions::METADATA_OPERATIONS).await;
    if lists_hidden {
        unknown_tags.push(tag::HIDDEN_TOPICS, &[]);
    }

    let mut topics = match &request.topics {
        None => all_topics(&call, lists_hidden).await,
        // Version 0 has no null list, so an empty one means all topics.
        Some(topics) if topics.is_empty() && call.version == 0 => {
            let lists_hidden = false;
            all_topics(&call, lists_hidden).await
        }
        Some(topics) => {
            // Before version 4 a client cannot forbid the creation.
            let may_create = request.allow_auto_topic_creation || call.version < 4;
            describe_named_topics(&call, topics, may_create).await
        }
    };

    if request.include_topic_authorized_operations {
        let denied = permissions::METADATA.error.code();
        for topic in topics.iter_mut().filter(|topic| topic.error_code != denied) {
            // A client that may describe a topic gets its authorized operations, even before the topic exists.
            if let Some(name) = topic.name.as_deref() {
                topic.topic_authorized_operations =
                    call.operations(ResourceType::Topic, name).await;
            }
        }
    }

    let response = response(&call, &call.context.image(), topics);
    MetadataResponse {
        cluster_authorized_operations: if request.include_cluster_authorized_operations {
            call.cluster_operations(&permissions::METADATA_OPERATIONS).await
        } else {
            // The protocol's value for "not requested".
            i32::MIN
        },
        unknown_tags,
        ..response
    }
}

/// The response with the brokers on the caller's listener, and with `topics`.
pub(super) fn response(
    call: &Call,
    image: &Image,
    topics: Vec<MetadataResponseTopic>,
) -> MetadataResponse {
    MetadataResponse {
        brokers: brokers(image, &call.session.listener, call.context.node_id),
        cluster_id: Some(call.context.cluster_id.clone()),
        controller_id: call.context.advertised_controller(),
        topics,
        cluster_authorized_operations: i32::MIN,
        ..Default::default()
    }
}

/// The response to a request by id in a version that only knows names.
fn invalid(topics: &[MetadataRequestTopic]) -> MetadataResponse {
    let topics = topics.iter().map(|topic| MetadataResponseTopic {
        error_code: ErrorCode::InvalidRequest.code(),
        name: Some(topic.name.clone().unwrap_or_default()),
        topic_id: topic.topic_id,
        ..Default::default()
    });
    MetadataResponse { topics: topics.collect(), ..Default::default() }
}

/// The unfenced brokers that have `listener`. While all brokers are fenced, as after a recovery,
/// this one is listed all the same: librdkafka would forget all addresses if it got none.
fn brokers(image: &Image, listener: &str, node_id: NodeId) -> Vec<MetadataResponseBroker> {
    let are_all_fenced = image.cluster.alive_brokers().next().is_none();
    let fallback = if are_all_fenced { image.cluster.brokers.get(&node_id) } else { None };
    image
        .cluster
        .alive_brokers()
        .chain(fallback)
        .filter_map(|broker| {
            let endpoint = broker.endpoint(listener)?;
            Some(MetadataResponseBroker {
                node_id: broker.id,
                host: endpoint.host.clone(),
                port: i32::from(endpoint.port),
                rack: broker.rack.clone(),
                ..Default::default()
            })
        })
        .collect()
}

/// Describes all topics that the caller may see. With `lists_hidden`, the others are listed too,
/// with only an error.
async fn all_topics(call: &Call, lists_hidden: bool) -> Vec<MetadataResponseTopic> {
    let image = call.context.image();
    let permission = &permissions::METADATA_OF_ALL;
    call.prefetch_decisions(permission, image.topics.iter().map(|topic| (&*topic.name, 1))).await;
    let mut described = Vec::new();
    for topic in image.topics.iter() {
        if call.may(permission, &topic.name).await {
            described.push(describe(call, &image, topic));
        } else if lists_hidden {
            described.push(MetadataResponseTopic {
                name: Some(topic.name.to_string()),
                error_code: permissions::METADATA.error.code(),
                ..Default::default()
            });
        }
    }
    described
}

/// The name by which a request asks for `topic`, or `None` if it asks by id. A name beside an id is
/// ignored.
fn requested_name(topic: &MetadataRequestTopic) -> Option<&str> {
    if topic.topic_id.is_zero() { topic.name.as_deref() } else { None }
}

fn find_topic<'a>(image: &'a Image, topic: &MetadataRequestTopic) -> Option<&'a Arc<TopicImage>> {
    match requested_name(topic) {
        Some(name) => image.topics.by_name(name),
        None => image.topics.by_id(topic.topic_id),
    }
}

/// Describes each of `topics` once. If the request and the node allow it, first creates those that
/// are missing.
async fn describe_named_topics(
    call: &Call,
    topics: &[MetadataRequestTopic],
    may_create: bool,
) -> Vec<MetadataResponseTopic> {
    // If a policy server decides on permissions, ask it about all topics at once. The 1 is how
    // often the request names the topic.
    let names = topics.iter().filter_map(|topic| Some((requested_name(topic)?, 1)));
    call.prefetch_decisions(&permissions::METADATA, names).await;

    let mut image = call.context.image();
    let mut seen = HashSet::new();
    let mut visible = Vec::new();
    let mut unauthorized = Vec::new();
    for topic in topics {
        // Yields to other tasks, because there may be a million topics.
        pause_if_due().await;
        // Skip repeated topics. If an entry has an id, `requested_name` ignores its name. Otherwise
        // a million names beside one id could request the same topic a million times.
        if !seen.insert((topic.topic_id, requested_name(topic))) {
            continue;
        }
        // Checked before a topic is created, so that a hidden topic cannot be created by asking for
        // it.
        if may_describe(call, &image, topic).await {
            visible.push(topic);
        } else {
            unauthorized.push(topic);
        }
    }

    // Create the missing topics. `failed` has the error of each that was not created.
    let missing: BTreeSet<String> = visible
        .iter()
        .filter_map(|topic| requested_name(topic))
        .filter(|name| image.topics.by_name(name).is_none())
        .map(str::to_owned)
        .collect();
    let mut failed = HashMap::new();
    if may_create && !missing.is_empty() && call.context.config.load().auto_create_topics_enable() {
        let (allowed, denied) = creatable(call, missing).await;
        if !allowed.is_empty() {
            // The permissions of CreateTopics apply here too, and so does the quota on new
            // partitions. The 0 makes that quota refuse creations in every version of the API.
            failed = auto_create::create(call, allowed, call.mutations(0)).await;
            image = call.context.image();
        }
        failed.extend(denied.into_iter().map(|name| (name, permissions::METADATA_CREATE.error)));
    }

    let mut described = Vec::with_capacity(visible.len() + unauthorized.len());
    for topic in visible {
        pause_if_due().await;
        described.push(match find_topic(&image, topic) {
            Some(existing) => describe(call, &image, existing),
            None => unknown(topic, &failed),
        });
    }
    described.extend(unauthorized.into_iter().map(refused));
    described
}

/// Whether the caller may see the topic. An unknown id reveals nothing.
async fn may_describe(call: &Call, image: &Image, topic: &MetadataRequestTopic) -> bool {
    if let Some(name) = requested_name(topic) {
        return call.may(&permissions::METADATA, name).await;
    }
    match image.topics.by_id(topic.topic_id) {
        Some(existing) => call.may(&permissions::METADATA, &existing.name).await,
        None => true,
    }
}

/// The response for a hidden topic. It does not reveal whether the topic exists.
fn refused(topic: &MetadataRequestTopic) -> MetadataResponseTopic {
    MetadataResponseTopic {
        error_code: permissions::METADATA.error.code(),
        name: requested_name(topic).map(str::to_owned),
        topic_id: topic.topic_id,
        ..Default::default()
    }
}

/// The topics that the caller may create, and the others.
async fn creatable(call: &Call, names: BTreeSet<String>) -> (BTreeSet<String>, BTreeSet<String>) {
    let asked = names.iter().map(String::as_str);
    let denied = call
        .not_creatable(&permissions::METADATA_CREATE_ANY, &permissions::METADATA_CREATE, asked)
        .await;
    names.into_iter().partition(|name| !denied.contains(name))
}

/// The response for a topic that does not exist. `failed` has the errors of the topics that could
/// not be created.
fn unknown(
    topic: &MetadataRequestTopic,
    failed: &HashMap<String, ErrorCode>,
) -> MetadataResponseTopic {
    let code = match requested_name(topic) {
        Some(name) => match failed.get(name) {
            Some(code) => *code,
            None if names::validate(name).is_err() => ErrorCode::InvalidTopicException,
            None => ErrorCode::UnknownTopicOrPartition,
        },
        None => ErrorCode::UnknownTopicId,
    };
    let is_internal = topic.name.as_deref().is_some_and(is_internal_topic);
    MetadataResponseTopic {
        error_code: code.code(),
        name: requested_name(topic).map(str::to_owned),
        topic_id: if code == ErrorCode::UnknownTopicId { topic.topic_id } else { Uuid::ZERO },
        is_internal,
        ..Default::default()
    }
}

/// Describes an existing topic, as the caller's listener and version see it.
pub(super) fn describe(call: &Call, image: &Image, topic: &TopicImage) -> MetadataResponseTopic {
    let partitions = topic
        .partitions
        .iter()
        .map(|(index, partition)| describe_partition(call, &image.cluster, index, partition));
    MetadataResponseTopic {
        name: Some(topic.name.to_string()),
        topic_id: topic.id,
        is_internal: is_internal_topic(&topic.name),
        partitions: partitions.collect(),
        ..Default::default()
    }
}

/// Describes one partition. Version 0 leaves out the replicas that the client cannot reach, and
/// reports that as an error.
fn describe_partition(
    call: &Call,
    cluster: &ClusterImage,
    index: i32,
    partition: &PartitionRegistration,
) -> MetadataResponsePartition {
    let listener = &*call.session.listener;
    let listed = |nodes: &[NodeId]| {
        let mut nodes = nodes.to_vec();
        if call.version == 0 {
            nodes.retain(|node| is_reachable(cluster, *node, listener));
        }
        nodes
    };

    let leader_error = leader_code(cluster, partition.leader(), listener, call.version);
    let has_leader = leader_error == ErrorCode::None;
    let replica_nodes = listed(&partition.replicas);
    let lacks_replica = replica_nodes.len() < partition.replicas.len();
    let code =
        if has_leader && lacks_replica { ErrorCode::ReplicaNotAvailable } else { leader_error };
    MetadataResponsePartition {
        error_code: code.code(),
        partition_index: index,
        leader_id: if has_leader { partition.leader } else { -1 },
        leader_epoch: partition.leader_epoch,
        replica_nodes,
        isr_nodes: listed(&partition.isr),
        offline_replicas: offline_replicas(cluster, partition, listener),
        ..Default::default()
    }
}

fn is_reachable(cluster: &ClusterImage, node: NodeId, listener: &str) -> bool {
    cluster.is_alive(node) && cluster.endpoint(node, listener).is_some()
}

/// The replicas whose broker cannot be reached through `listener`, or whose log directory is offline.
pub(in crate::api) fn offline_replicas(
    cluster: &ClusterImage,
    partition: &PartitionRegistration,
    listener: &str,
) -> Vec<NodeId> {
    let has_directory = |node| {
        let directory = partition.directory(node);
        let broker = cluster.broker(node);
        broker.zip(directory).is_some_and(|(broker, directory)| broker.has_online_dir(directory))
    };
    let is_online = |node: &NodeId| is_reachable(cluster, *node, listener) && has_directory(*node);
    partition.replicas.iter().copied().filter(|node| !is_online(node)).collect()
}

/// The error for a partition's leader, by the client's version and listener.
pub(super) fn leader_code(
    cluster: &ClusterImage,
    leader: Option<NodeId>,
    listener: &str,
    version: i16,
) -> ErrorCode {
    match leader {
        Some(leader) if is_reachable(cluster, leader, listener) => ErrorCode::None,
        Some(leader) if cluster.is_alive(leader) && version >= LISTENER_ERROR_SINCE => {
            ErrorCode::ListenerNotFound
        }
        _ => ErrorCode::LeaderNotAvailable,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_metadata::cluster::{BrokerRegistration, Endpoint};

    #[test]
    fn a_fenced_broker_names_itself_only_if_all_are_fenced() {
        let mut image = Image::default();
        for (id, fenced, named) in [(1, true, 1), (2, true, 1), (3, false, 3)] {
            let listeners = vec![Endpoint { name: "HERE".to_owned(), ..Default::default() }];
            let broker = BrokerRegistration { id, listeners, fenced, ..Default::default() };
            image.cluster.brokers.insert(id, broker.into());
            let ids: Vec<_> = brokers(&image, "HERE", 1).iter().map(|one| one.node_id).collect();
            assert_eq!(ids, [named]);
        }
    }

    #[test]
    fn a_replica_is_offline_with_its_broker_or_its_log_directory() {
        let mut cluster = ClusterImage::default();
        for id in 1..=3 {
            let listeners = vec![Endpoint { name: "HERE".to_owned(), ..Default::default() }];
            let log_dirs = vec![Uuid::from_bytes([1; 16])];
            let fenced = id == 3;
            let broker =
                BrokerRegistration { id, listeners, log_dirs, fenced, ..Default::default() };
            cluster.brokers.insert(id, broker.into());
        }
        let partition = PartitionRegistration {
            replicas: vec![1, 2, 3, 4],
            directories: [1, 2, 1, 1].map(|id| Uuid::from_bytes([id; 16])).to_vec(),
            ..Default::default()
        };
        assert_eq!(offline_replicas(&cluster, &partition, "HERE"), [2, 3, 4]);
        assert_eq!(offline_replicas(&cluster, &partition, "THERE"), [1, 2, 3, 4]);
    }

    #[test]
    fn old_clients_do_not_get_listener_not_found() {
        let mut cluster = ClusterImage::default();
        let here = Endpoint { name: "HERE".to_owned(), ..Default::default() };
        let broker = BrokerRegistration { id: 1, listeners: vec![here], ..Default::default() };
        cluster.brokers.insert(1, broker.into());
        let code = |leader, listener, version| leader_code(&cluster, leader, listener, version);
        assert_eq!(code(Some(1), "HERE", 0), ErrorCode::None);
        assert_eq!(code(Some(1), "THERE", 5), ErrorCode::LeaderNotAvailable);
        assert_eq!(code(Some(1), "THERE", 6), ErrorCode::ListenerNotFound);
        assert_eq!(code(Some(2), "HERE", 13), ErrorCode::LeaderNotAvailable);
        assert_eq!(code(None, "HERE", 13), ErrorCode::LeaderNotAvailable);
    }
}
