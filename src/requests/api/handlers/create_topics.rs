//! CreateTopics (19), versions 2-7: creates topics, each with its own result.
//!
//! v5 returns the new topic's settings (KIP-525), v7 its id (KIP-516). Since v4, −1 partitions or replicas mean the
//! broker's default; it is accepted in older versions too.
//!
//! Errors of a topic: TOPIC_ALREADY_EXISTS, INVALID_TOPIC_EXCEPTION (also if the name differs from another only in `.`
//! and `_`), INVALID_PARTITIONS, INVALID_REPLICATION_FACTOR, INVALID_REPLICA_ASSIGNMENT, INVALID_CONFIG,
//! INVALID_REQUEST (named twice), POLICY_VIOLATION, THROTTLING_QUOTA_EXCEEDED. REQUEST_TIMED_OUT: there was no
//! controller for `timeout_ms`, or its response was late; the topic may still be created.

use std::collections::BTreeMap;

use crate::api::context::Call;
use crate::api::{additions, forward, permissions, topic_defaults, topic_rules};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::METADATA_TOPIC;
use vltava_protocol::wire::messages::create_topics::{
    CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse,
};

/// The first version in which requests beyond a quota are refused (KIP-599). In earlier ones the client is throttled
/// afterwards.
const STRICT_SINCE: i16 = 6;

/// Refuses the topics that this node can tell must not be created, and forwards the others to the
/// controller.
pub(crate) async fn handle(call: Call, mut request: CreateTopicsRequest) -> CreateTopicsResponse {
    let denied = take_denied(&call, &mut request).await;

    // Whether the caller may see the new topics' settings is checked after the creation. If a
    // policy server decides that and does not answer, the request ends, and it must not have
    // created anything by then. So the server is asked now.
    let times_named = 1;
    let names = request.topics.iter().map(|topic| (topic.name.as_str(), times_named));
    call.prefetch_decisions(&permissions::CREATE_TOPICS_CONFIGS, names).await;

    // A request on a controller's listener was completed by the broker that has forwarded it.
    if !call.session.is_on_controller_listener() {
        topic_defaults::apply_own(&call.context, &mut request).await;
    }

    let refused_by_additions = additions::take_out_refused_topics(&call, &mut request).await;
    let refused_by_rules = topic_rules::take_out_refused_topics(&call.context, &mut request).await;

    let mut response = create(&call, request).await;
    response.topics.extend(refused_by_rules);
    response.topics.extend(refused_by_additions);

    // The response shows a new topic's settings only to a caller who may describe them.
    for topic in response.topics.iter_mut().filter(|topic| topic.error_code == 0) {
        if !call.may(&permissions::CREATE_TOPICS_CONFIGS, &topic.name).await {
            hide_configs(topic);
        }
    }
    let error = ApiError::new(permissions::CREATE_TOPICS.error, "Authorization failed.");
    response.topics.extend(denied.into_iter().map(|name| refused_topic(name, error.clone())));
    response
}

async fn create(call: &Call, request: CreateTopicsRequest) -> CreateTopicsResponse {
    if request.topics.is_empty() && call.has_authorizer() {
        return CreateTopicsResponse::default();
    }
    let timeout_ms = Some(request.timeout_ms);
    let mutations = call.mutations(STRICT_SINCE);
    let answer = forward::ask_bounded(call, request.clone(), timeout_ms, mutations.clone()).await;
    let mut response = answer.unwrap_or_else(|code| refused(&request, code));
    call.charge_mutations(mutations.as_deref(), &mut response.throttle_time_ms);
    response
}

/// Removes the topics that the caller may not create, and returns their names. Duplicates and the
/// name of the metadata topic stay, and are refused by the controller.
async fn take_denied(call: &Call, request: &mut CreateTopicsRequest) -> Vec<String> {
    let mut occurrences: BTreeMap<String, usize> = BTreeMap::new();
    for topic in &request.topics {
        *occurrences.entry(topic.name.clone()).or_default() += 1;
    }
    let names = request
        .topics
        .iter()
        .map(|topic| topic.name.as_str())
        .filter(|name| *name != METADATA_TOPIC && occurrences.get(*name) == Some(&1));
    let denied = call
        .not_creatable(&permissions::CREATE_ANY_TOPIC, &permissions::CREATE_TOPICS, names)
        .await;
    let removed = request.topics.extract_if(.., |topic| denied.contains(&topic.name));
    removed.map(|topic| topic.name).collect()
}

/// Removes the topic's settings from a result, for a caller who may not see them.
fn hide_configs(topic: &mut CreatableTopicResult) {
    let defaults = CreatableTopicResult::default();
    topic.topic_config_error_code = permissions::CREATE_TOPICS_CONFIGS.error.code();
    topic.num_partitions = defaults.num_partitions;
    topic.replication_factor = defaults.replication_factor;
    topic.configs = defaults.configs;
}

fn refused(request: &CreateTopicsRequest, code: ErrorCode) -> CreateTopicsResponse {
    let error = ApiError::new(code, code.message());
    let topics =
        request.topics.iter().map(|topic| refused_topic(topic.name.clone(), error.clone()));
    CreateTopicsResponse { topics: topics.collect(), ..Default::default() }
}

pub(in crate::api) fn refused_topic(name: String, error: ApiError) -> CreatableTopicResult {
    let error_code = error.code.code();
    CreatableTopicResult { name, error_code, error_message: error.message, ..Default::default() }
}
