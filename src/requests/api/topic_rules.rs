//! Applies the rules for topics before a request is forwarded to a controller of Kafka, which knows none.
//!
//! The checks are the controller's own, on this broker's metadata and file. A Vltava controller is left to make them
//! itself: it has the latest state.

use std::sync::Arc;

use super::config_changes::current_config;
use super::context::{Call, Context};
use super::permissions;
use vltava_config::Config;
use vltava_config::topic_rules::{Topic, TopicRules};
use vltava_controller::topic_rules::{check_new_topic, check_partition_count, check_reassignment};
use vltava_metadata::{Image, mirrors};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ApiError;
use vltava_protocol::wire::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartitionResponse, ReassignableTopicResponse,
};
use vltava_protocol::wire::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsTopicResult,
};
use vltava_protocol::wire::messages::create_topics::{
    CreatableTopic, CreatableTopicResult, CreateTopicsRequest,
};

/// The version of the CreateTopics request that asks for the controller's defaults, and its timeout in ms.
const PROBE: (i16, i32) = (7, 5_000);

/// The state by which this broker must apply the rules. None if there are none, or the controller applies them.
async fn state(context: &Context) -> Option<(Arc<Image>, Arc<Config>)> {
    let image = context.image();
    let config = current_config(context, &image);
    TopicRules::of(&config)?;
    (!context.controller.runs_vltava().await).then_some((image, config))
}

/// Removes the items that `check` refuses, and returns their results.
fn take_refused<T, R>(
    items: &mut Vec<T>,
    check: impl Fn(&T) -> Result<(), ApiError>,
    result: impl Fn(&T, ApiError) -> R,
) -> Vec<R> {
    let mut refused = Vec::new();
    items.retain(|item| check(item).map_err(|error| refused.push(result(item, error))).is_ok());
    refused
}

/// Removes the topics that would break a rule, and returns their results.
pub(super) async fn refuse_topics(
    context: &Context,
    request: &mut CreateTopicsRequest,
) -> Vec<CreatableTopicResult> {
    let Some((image, config)) = state(context).await else { return Vec::new() };
    let is_new = |topic: &CreatableTopic| image.topics.by_name(&topic.name).is_none();
    let defaults = defaults(context, &config, request.topics.iter().filter(|it| is_new(it))).await;
    let check = |topic: &CreatableTopic| {
        let count = |given: i32, default: i32| {
            usize::try_from(if given == -1 { default } else { given }).unwrap_or(0)
        };
        let (partitions, replicas) = match topic.assignments.first() {
            Some(first) => (topic.assignments.len(), first.broker_ids.len()),
            None => (
                count(topic.num_partitions, defaults.0),
                count(topic.replication_factor.into(), defaults.1),
            ),
        };
        let settings =
            topic.configs.iter().filter_map(|it| Some((it.name.clone(), it.value.clone()?)));
        let new =
            Topic { name: &topic.name, partitions, replicas, settings: &settings.collect_map() };
        // Clients rely on TOPIC_ALREADY_EXISTS for a topic that is older than the rule.
        if is_new(topic) { check_new_topic(&config, new) } else { Ok(()) }
    };
    take_refused(&mut request.topics, check, |topic, error| CreatableTopicResult {
        name: topic.name.clone(),
        error_code: error.code.code(),
        error_message: error.message,
        ..Default::default()
    })
}

/// The numbers of partitions and of replicas for topics that name none. They are in the controller's file, so it is
/// asked to validate such a topic. This broker's values count if it does not tell them.
async fn defaults<'a>(
    context: &Context,
    config: &Config,
    mut topics: impl Iterator<Item = &'a CreatableTopic>,
) -> (i32, i32) {
    let own = (config.num_partitions(), config.default_replication_factor());
    let needs_them = |topic: &&CreatableTopic| {
        topic.assignments.is_empty()
            && (topic.num_partitions == -1 || topic.replication_factor == -1)
    };
    let Some(name) = topics.find(needs_them).map(|topic| topic.name.clone()) else { return own };
    let topic =
        CreatableTopic { name, num_partitions: -1, replication_factor: -1, ..Default::default() };
    let request = CreateTopicsRequest {
        topics: vec![topic],
        timeout_ms: PROBE.1,
        validate_only: true,
        ..Default::default()
    };
    let asker = context.own_request(PROBE.0, PROBE.1.into());
    let response = context.controller.send_with(request, asker).await;
    let told = response
        .ok()
        .and_then(|mut response| response.topics.pop())
        .filter(|topic| topic.num_partitions > 0 && topic.replication_factor > 0);
    told.map_or(own, |topic| (topic.num_partitions, topic.replication_factor.into()))
}

/// Removes the topics that would break a rule with more partitions, and returns their results.
pub(super) async fn refuse_partitions(
    context: &Context,
    request: &mut CreatePartitionsRequest,
) -> Vec<CreatePartitionsTopicResult> {
    let Some((image, config)) = state(context).await else { return Vec::new() };
    take_refused(
        &mut request.topics,
        |topic| check_partition_count(&image, &config, &topic.name, topic.count),
        |topic, error| CreatePartitionsTopicResult {
            name: topic.name.clone(),
            error_code: error.code.code(),
            error_message: error.message,
            ..Default::default()
        },
    )
}

/// Removes the reassignments that would break a rule, and returns their results.
pub(super) async fn refuse_reassignments(
    context: &Context,
    request: &mut AlterPartitionReassignmentsRequest,
) -> Vec<ReassignableTopicResponse> {
    let Some((image, config)) = state(context).await else { return Vec::new() };
    let mut refused = Vec::new();
    for topic in &mut request.topics {
        let name = topic.name.clone();
        let partitions = take_refused(
            &mut topic.partitions,
            |one| {
                let target = one.replicas.as_deref();
                check_reassignment(&image, &config, (&name, one.partition_index), target)
            },
            |one, error| ReassignablePartitionResponse {
                partition_index: one.partition_index,
                error_code: error.code.code(),
                error_message: error.message,
                ..Default::default()
            },
        );
        if !partitions.is_empty() {
            refused.push(ReassignableTopicResponse { name, partitions, ..Default::default() });
        }
    }
    refused
}

/// Refuses those resources among `judged` whose new settings would break a rule.
pub(super) async fn refuse_settings<R>(
    context: &Context,
    resources: &[R],
    mut judged: Vec<Result<(), ApiError>>,
    check: fn(&Image, &Config, &R) -> Result<(), ApiError>,
) -> Vec<Result<(), ApiError>> {
    let Some((image, config)) = state(context).await else { return judged };
    for (resource, judgement) in resources.iter().zip(&mut judged).filter(|(_, it)| it.is_ok()) {
        *judgement = check(&image, &config, resource);
    }
    judged
}

/// Whether a change of settings may come from the sync of a mirror: a resource in `names` is a mirrored topic, and the
/// caller may change the cluster's settings, as the owner of a link does. False if there are no rules.
pub(super) async fn may_sync_mirror(call: &Call, names: &[&str]) -> bool {
    let image = call.context.image();
    let matters = names.iter().any(|name| mirrors::is_mirrored(&image, name))
        && TopicRules::of(&current_config(&call.context, &image)).is_some();
    matters && call.may_cluster(&permissions::INCREMENT_CONFIGS).await
}
