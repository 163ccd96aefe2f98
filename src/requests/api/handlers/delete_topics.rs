//! DeleteTopics (20), versions 1-6: by name, since v6 also by id (KIP-516).
//!
//! A topic is deleted when its record is committed. Each broker deletes its files when it has read that record. Errors
//! of a topic: UNKNOWN_TOPIC_OR_PARTITION, UNKNOWN_TOPIC_ID, TOPIC_DELETION_DISABLED (`delete.topic.enable`),
//! INVALID_REQUEST (named twice, or by name and id). An error for a topic that the caller may not see has the id and
//! not the name. POLICY_VIOLATION for the topic of the schema registry.

use std::collections::BTreeMap;

use crate::api::context::Call;
use crate::api::schemas::protection;
use crate::api::{forward, permissions};
use vltava_metadata::Image;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::Uuid;
use vltava_protocol::wire::messages::delete_topics::{
    DeletableTopicResult, DeleteTopicsRequest, DeleteTopicsResponse,
};

/// The first version in which requests beyond a quota are refused (KIP-599). In earlier ones the client is throttled
/// afterwards.
const STRICT_SINCE: i16 = 5;

/// Refuses the topics that the caller may not delete and the schema registry's topic, and forwards
/// the others.
pub(crate) async fn handle(call: Call, mut request: DeleteTopicsRequest) -> DeleteTopicsResponse {
    // The controller's file may lack the setting, so this node refuses by itself.
    if !call.context.config.load().delete_topic_enable() {
        return vltava_controller::deletion_disabled(&request, call.version);
    }

    let mut denied = Vec::new();
    if !call.may_cluster(&permissions::DELETE_ANY_TOPIC).await {
        denied = take_denied(&call, &mut request).await;
        if request.topic_names.is_empty() && request.topics.is_empty() {
            return DeleteTopicsResponse { responses: denied, ..Default::default() };
        }
    }
    denied.extend(take_protected(&call, &mut request));

    let timeout_ms = Some(request.timeout_ms);
    let mutations = call.mutations(STRICT_SINCE);
    let answer = forward::ask_bounded(&call, request.clone(), timeout_ms, mutations.clone()).await;
    let mut response = answer.unwrap_or_else(|code| refused(request, code));
    call.charge_mutations(mutations.as_deref(), &mut response.throttle_time_ms);
    response.responses.extend(denied);
    response
}

/// Removes the schema registry's topic from the request, and returns the error for it.
fn take_protected(call: &Call, request: &mut DeleteTopicsRequest) -> Option<DeletableTopicResult> {
    let (schemas, error) = protection::protected(&call.context)?;
    let count_before = request.topic_names.len() + request.topics.len();
    request.topic_names.retain(|name| **name != *schemas.name);
    request.topics.retain(|topic| {
        topic.topic_id != schemas.id && topic.name.as_deref() != Some(&*schemas.name)
    });
    if request.topic_names.len() + request.topics.len() == count_before {
        return None;
    }

    let denial = denial(Some(schemas.name.to_string()), schemas.id, error.code);
    Some(DeletableTopicResult { error_message: error.message, ..denial })
}

/// Removes the topics that the caller may not delete from the request, and returns their errors. Invalid entries stay,
/// and are refused later.
async fn take_denied(call: &Call, request: &mut DeleteTopicsRequest) -> Vec<DeletableTopicResult> {
    let image = call.context.image();

    // An entry that is repeated, or has both a name and an id, is invalid, and is not checked here.
    let mut occurrences: BTreeMap<(Option<String>, Uuid), usize> = BTreeMap::new();
    let by_name = request.topic_names.iter().map(|name| (Some(name.clone()), Uuid::ZERO));
    let by_either = request.topics.iter().map(|topic| (topic.name.clone(), topic.topic_id));
    for topic in by_name.chain(by_either) {
        *occurrences.entry(topic).or_default() += 1;
    }
    let is_named_once =
        |name: Option<&str>, id: Uuid| occurrences.get(&(name.map(str::to_owned), id)) == Some(&1);

    // Requests before version 6 have `topic_names`, and later ones `topics`.
    let mut denied = Vec::new();
    for name in std::mem::take(&mut request.topic_names) {
        let error = if is_named_once(Some(&name), Uuid::ZERO) {
            deny_name(call, &image, &name).await
        } else {
            None
        };
        match error {
            Some(error) => denied.push(error),
            None => request.topic_names.push(name),
        }
    }

    for topic in std::mem::take(&mut request.topics) {
        let id = topic.topic_id;
        let error = match topic.name.as_deref() {
            Some(name) if id.is_zero() && is_named_once(Some(name), id) => {
                deny_name(call, &image, name).await
            }
            None if !id.is_zero() && is_named_once(None, id) => deny_id(call, &image, id).await,
            _ => None,
        };
        match error {
            Some(error) => denied.push(error),
            None => request.topics.push(topic),
        }
    }
    denied
}

/// Returns the error for a topic that the caller has named but may not delete.
///
/// If the caller may see the topic and the image lacks it, the error is "unknown topic". It cannot
/// be left to the controller, which may know the topic already, and would delete it for anybody.
async fn deny_name(call: &Call, image: &Image, name: &str) -> Option<DeletableTopicResult> {
    let code = match may_delete(call, name).await {
        (true, true) => return None,
        (true, false) if image.topics.by_name(name).is_none() => ErrorCode::UnknownTopicOrPartition,
        _ => permissions::DELETE_TOPICS.error,
    };
    Some(denial(Some(name.to_owned()), Uuid::ZERO, code))
}

/// Like `deny_name`, for a topic id. The id is resolved first, because permissions apply to names.
async fn deny_id(call: &Call, image: &Image, id: Uuid) -> Option<DeletableTopicResult> {
    let Some(name) = image.topics.name(id) else {
        return Some(denial(None, id, ErrorCode::UnknownTopicId));
    };
    let (sees, deletes) = may_delete(call, name).await;
    if deletes {
        return None;
    }
    let name = sees.then(|| name.to_string());
    Some(denial(name, id, permissions::DELETE_TOPICS.error))
}

/// Whether the caller may see the topic, and whether it may delete it.
async fn may_delete(call: &Call, name: &str) -> (bool, bool) {
    let sees = call.may(&permissions::DELETE_TOPICS_SEE, name).await;
    let deletes = call.may(&permissions::DELETE_TOPICS, name).await;
    (sees, deletes)
}

fn denial(name: Option<String>, topic_id: Uuid, code: ErrorCode) -> DeletableTopicResult {
    DeletableTopicResult {
        name,
        topic_id,
        error_code: code.code(),
        error_message: Some(code.message().to_owned()),
        ..Default::default()
    }
}

fn refused(request: DeleteTopicsRequest, code: ErrorCode) -> DeleteTopicsResponse {
    let by_name = request.topic_names.into_iter().map(|name| (Some(name), Uuid::ZERO));
    let by_either = request.topics.into_iter().map(|topic| (topic.name, topic.topic_id));
    DeleteTopicsResponse {
        responses: by_name
            .chain(by_either)
            .map(|(name, topic_id)| denial(name, topic_id, code))
            .collect(),
        ..Default::default()
    }
}
