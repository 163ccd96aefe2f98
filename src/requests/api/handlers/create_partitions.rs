//! CreatePartitions (37), versions 0-3: adds partitions to topics (KIP-195).
//!
//! `count` is the new number of partitions, and can only grow. INVALID_PARTITIONS: it does not exceed the current
//! number. Keys are distributed differently from then on. With `validate_only` nothing is created.

use std::collections::HashMap;

use crate::api::context::Call;
use crate::api::{forward, permissions, schemas, topic_rules};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopicResult,
};

/// The first version in which requests beyond a quota are refused (KIP-599). In earlier ones the client is throttled
/// afterwards.
const STRICT_SINCE: i16 = 3;

/// Refuses the topics that the caller may not change, the schema registry's topic, and those that
/// would break a rule. Forwards the others to the controller.
pub(crate) async fn handle(
    call: Call,
    mut request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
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

    // `mutations` is the client's quota on the rate of changed partitions (KIP-599). From version
    // `STRICT_SINCE` on, changes beyond it are refused. Older clients are throttled afterwards.
    let timeout_ms = Some(request.timeout_ms);
    let mutations = call.mutations(STRICT_SINCE);
    let answer = forward::ask_bounded(&call, request.clone(), timeout_ms, mutations.clone()).await;
    let mut response = answer.unwrap_or_else(|code| refused(request, code));
    call.charge_mutations(mutations.as_deref(), &mut response.throttle_time_ms);
    response.results.extend(denied);
    response
}

/// Removes the topics that the caller may not change, and returns their results. Duplicates stay,
/// and are refused by the controller.
async fn take_denied(
    call: &Call,
    request: &mut CreatePartitionsRequest,
) -> Vec<CreatePartitionsTopicResult> {
    let mut occurrences: HashMap<String, usize> = HashMap::new();
    for topic in &request.topics {
        *occurrences.entry(topic.name.clone()).or_default() += 1;
    }
    let names = request
        .topics
        .iter()
        .map(|topic| topic.name.as_str())
        .filter(|name| occurrences.get(*name) == Some(&1));
    let denied = call.denied(&permissions::CREATE_PARTITIONS, names).await;

    request
        .topics
        .extract_if(.., |topic| denied.contains(&topic.name))
        .map(|topic| CreatePartitionsTopicResult {
            name: topic.name,
            error_code: permissions::CREATE_PARTITIONS.error.code(),
            ..Default::default()
        })
        .collect()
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
