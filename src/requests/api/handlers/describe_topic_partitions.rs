//! DescribeTopicPartitions (75), version 0: topics page by page, with eligible leaders (KIP-966).
//!
//! A page ends after `response_partition_limit` partitions, or at the node's own limit. `next_cursor` is the first
//! partition of the next page. Each page shows the current metadata, so a topic that is created before the cursor is
//! missing. INVALID_REQUEST: the cursor's topic was not requested.

use super::metadata::{LISTENER_ERROR_SINCE, leader_code, offline_replicas};
use crate::api::context::Call;
use crate::api::permissions;
use vltava_controller::names;
use vltava_metadata::Image;
use vltava_metadata::topics::{PartitionRegistration, TopicImage};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::is_internal_topic;
use vltava_protocol::wire::messages::describe_topic_partitions::{
    Cursor, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition as ResponsePartition,
    DescribeTopicPartitionsResponseTopic as ResponseTopic, TopicRequest,
};
use vltava_runtime::turns::pause_if_due;
use vltava_security::vocabulary::ResourceType;

pub(crate) async fn handle(
    call: Call,
    request: DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let image = call.context.image();
    let (first_topic, mut first_partition) = match &request.cursor {
        Some(cursor) => (cursor.topic_name.clone(), cursor.partition_index),
        None => (String::new(), 0),
    };
    let lists_all = request.topics.is_empty();
    let is_asked = |name: &str| lists_all || request.topics.iter().any(|topic| topic.name == name);
    if let Some(cursor) = &request.cursor
        && (cursor.partition_index < 0 || !is_asked(&cursor.topic_name))
    {
        let refuse = |topic: TopicRequest| failed(topic.name, ErrorCode::InvalidRequest);
        let topics = request.topics.into_iter().map(refuse).collect();
        return DescribeTopicPartitionsResponse { topics, ..Default::default() };
    }
    let mut names = Vec::new();
    let mut hidden = Vec::new();
    for name in listed(&image, request.topics, &first_topic) {
        // Yields to other tasks, because there may be a million topics.
        pause_if_due().await;
        if call.may(&permissions::DESCRIBE_TOPICS, &name).await {
            names.push(name)
        } else {
            hidden.push(name)
        }
    }
    let limit = call
        .context
        .config
        .load()
        .max_request_partition_size_limit()
        .min(request.response_partition_limit)
        .max(1);
    let mut left = usize::try_from(limit).unwrap_or(0);
    let mut response = DescribeTopicPartitionsResponse::default();
    for name in names {
        pause_if_due().await;
        let start = if name == first_topic { first_partition } else { 0 };
        first_partition = 0;
        let Some(topic) = image.topics.by_name(&name) else {
            let topic_authorized_operations = call.operations(ResourceType::Topic, &name).await;
            response.topics.push(ResponseTopic { topic_authorized_operations, ..unknown(name) });
            continue;
        };
        let (mut described, next) = describe(&image, topic, &call.session.listener, start, left);
        described.topic_authorized_operations = call.operations(ResourceType::Topic, &name).await;
        left -= described.partitions.len();
        response.topics.push(described);
        if let Some(partition_index) = next {
            response.next_cursor =
                Some(Cursor { topic_name: name, partition_index, ..Default::default() });
            break;
        }
    }
    if !lists_all {
        response.topics.extend(
            hidden.into_iter().map(|name| failed(name, permissions::DESCRIBE_TOPICS.error)),
        );
    }
    response
}

/// The topics to describe, by name: the requested ones, or all, from `first` on.
fn listed(image: &Image, asked: Vec<TopicRequest>, first: &str) -> Vec<String> {
    let mut names: Vec<String> = if asked.is_empty() {
        image.topics.starting_at(first).map(|topic| topic.name.to_string()).collect()
    } else {
        asked.into_iter().map(|topic| topic.name).filter(|name| name.as_str() >= first).collect()
    };
    names.sort_unstable();
    names.dedup();
    names
}

/// An error for a topic. It does not reveal whether the topic exists.
fn failed(name: String, code: ErrorCode) -> ResponseTopic {
    ResponseTopic { error_code: code.code(), name: Some(name), ..Default::default() }
}

fn unknown(name: String) -> ResponseTopic {
    let code = match names::validate(&name) {
        Ok(()) => ErrorCode::UnknownTopicOrPartition,
        Err(error) => error.code,
    };
    ResponseTopic { is_internal: is_internal_topic(&name), ..failed(name, code) }
}

/// Describes at most `limit` partitions of a topic from `start` on, and returns the next one.
fn describe(
    image: &Image,
    topic: &TopicImage,
    listener: &str,
    start: i32,
    limit: usize,
) -> (ResponseTopic, Option<i32>) {
    let mut rest = topic.partitions.iter().filter(|(index, _)| *index >= start);
    let partitions = rest
        .by_ref()
        .take(limit)
        .map(|(index, found)| partition(image, index, found, listener))
        .collect();
    let described = ResponseTopic {
        name: Some(topic.name.to_string()),
        topic_id: topic.id,
        is_internal: is_internal_topic(&topic.name),
        partitions,
        ..Default::default()
    };
    (described, rest.next().map(|(index, _)| index))
}

fn partition(
    image: &Image,
    index: i32,
    found: &PartitionRegistration,
    listener: &str,
) -> ResponsePartition {
    let code = leader_code(&image.cluster, found.leader(), listener, LISTENER_ERROR_SINCE);
    ResponsePartition {
        error_code: code.code(),
        partition_index: index,
        leader_id: if code == ErrorCode::None { found.leader } else { -1 },
        leader_epoch: found.leader_epoch,
        replica_nodes: found.replicas.clone(),
        isr_nodes: found.isr.clone(),
        eligible_leader_replicas: Some(found.elr.clone()),
        last_known_elr: Some(found.last_known_elr.clone()),
        offline_replicas: offline_replicas(&image.cluster, found, listener),
        ..Default::default()
    }
}
