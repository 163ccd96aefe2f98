//! CreatePartitions (37), versions 0-3: adds partitions to topics (KIP-195).
//!
//! `count` is the new number of partitions, and can only grow. INVALID_PARTITIONS: it does not exceed the current
//! number. Keys are distributed differently from then on. With `validate_only` nothing is created.

use std::collections::HashMap;

use crate::api::context::Call;
use crate::api::{forward, permissions, schemas, topic_rules};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic,
    CreatePartitionsTopicResult,
};

/// The first version in which requests beyond a quota are refused (KIP-599). In earlier ones the client is throttled
/// afterwards.
const STRICT_SINCE: i16 = 3;

pub(crate) async fn handle(
    call: Call,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let mut request = request;
    let mut denied = take_denied(&call, &mut request).await;
    if let Some((protected, error)) = schemas::protection::protected(&call.context) {
        let taken = request.topics.extract_if(.., |topic| *topic.name == *protected.name);
        denied.extend(taken.map(|topic| CreatePartitionsTopicResult {
            name: topic.name,
            error_code: error.code.code(),
            error_message: error.message.clone(),
            ..Default::default()
        }));
    }
    denied.extend(topic_rules::refuse_partitions(&call.context, &mut request).await);
    if request.topics.is_empty() && !denied.is_empty() {
        return CreatePartitionsResponse { results: denied, ..Default::default() };
    }
    let timeout_ms = Some(request.timeout_ms);
    let mutations = call.mutations(STRICT_SINCE);
    let asked = forward::ask_bounded(&call, request.clone(), timeout_ms, mutations.clone()).await;
    let mut response = asked.unwrap_or_else(|code| refused(request, code));
    call.charge_mutations(mutations.as_deref(), &mut response.throttle_time_ms);
    response.results.extend(denied);
    response
}

/// Removes the topics that the caller may not change. Duplicates stay, and are refused later.
async fn take_denied(
    call: &Call,
    request: &mut CreatePartitionsRequest,
) -> Vec<CreatePartitionsTopicResult> {
    let mut named: HashMap<String, usize> = HashMap::new();
    for topic in &request.topics {
        *named.entry(topic.name.clone()).or_default() += 1;
    }
    let names = request
        .topics
        .iter()
        .map(|topic| topic.name.as_str())
        .filter(|name| named.get(*name) == Some(&1));
    let denied = call.denied(&permissions::CREATE_PARTITIONS, names).await;
    let is_denied = |topic: &mut CreatePartitionsTopic| denied.contains(&topic.name);
    let denied = request.topics.extract_if(.., is_denied);
    let result = |topic: CreatePartitionsTopic| CreatePartitionsTopicResult {
        name: topic.name,
        error_code: permissions::CREATE_PARTITIONS.error.code(),
        ..Default::default()
    };
    denied.map(result).collect()
}

fn refused(request: CreatePartitionsRequest, code: ErrorCode) -> CreatePartitionsResponse {
    let results = request.topics.into_iter().map(|topic| CreatePartitionsTopicResult {
        name: topic.name,
        error_code: code.code(),
        error_message: Some(code.message().to_owned()),
        ..Default::default()
    });
    CreatePartitionsResponse { results: results.collect(), ..Default::default() }
}
