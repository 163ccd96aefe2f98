//! The parts of requests that serve `vltava undo`. They need the right to alter the cluster.

use super::context::Call;
use super::permissions;
use vltava_groups::losses::Sender;
use vltava_groups::request::GroupRequest;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::setting::UNDO_SOURCE;
use vltava_protocol::extensions::tag;
use vltava_protocol::undo::{Holdings, Source, decode, encode};
use vltava_protocol::wire::codec::UnknownTags;
use vltava_protocol::wire::messages::create_topics::{CreatableTopicResult, CreateTopicsRequest};
use vltava_replicas::partition::undo::holdings;

/// Answers the question what can be undone, if `asked` has it.
pub(super) async fn list(
    call: &Call,
    asked: &UnknownTags,
    answer: &mut UnknownTags,
) -> Result<(), ErrorCode> {
    let (context, Some(topic)) = (&call.context, asked.get(tag::UNDO)) else { return Ok(()) };
    call.check_cluster(&permissions::UNDO_LIST).await?;
    let Some(logs) = &context.logs else { return Ok(()) };
    let topic = std::str::from_utf8(topic).ok().filter(|topic| !topic.is_empty());
    let (found, config) = (
        holdings((&context.partitions, logs), &context.image(), topic).await,
        context.config.load_full(),
    );
    let (window_ms, orders) = (config.undo_window_ms(), config.undo_purge_orders().to_vec());
    answer.push(
        tag::UNDO,
        encode(&Holdings { now: context.clock.now(), window_ms, orders, ..found }).as_bytes(),
    );
    Ok(())
}

/// Removes the topics that would begin with kept records which the caller may not restore, and returns their results.
pub(super) async fn refuse_sources(
    call: &Call,
    request: &mut CreateTopicsRequest,
) -> Vec<CreatableTopicResult> {
    let mut refused = Vec::new();
    for topic in std::mem::take(&mut request.topics) {
        let mut granted = Ok(());
        for setting in topic.configs.iter().filter(|setting| setting.name == UNDO_SOURCE) {
            let former =
                setting.value.as_ref().and_then(decode::<Source>).map(|source| source.topic);
            granted = granted.and(call.check_cluster(&permissions::UNDO_TOPIC).await);
            granted = granted
                .and(call.check(&permissions::UNDO_TOPIC_READ, &former.unwrap_or_default()).await);
        }
        match granted {
            Ok(()) => request.topics.push(topic),
            Err(code) => refused.push(CreatableTopicResult {
                name: topic.name,
                error_code: code.code(),
                error_message: Some(
                    "Restoring a topic needs Alter on the cluster, and Read on the topic."
                        .to_owned(),
                ),
                ..Default::default()
            }),
        }
    }
    refused
}

/// A request that may destroy offsets, with its sender.
pub(super) fn signed(call: &Call, request: GroupRequest, restores: bool) -> GroupRequest {
    let is_admin = call.client_id.as_deref().is_some_and(|id| id.starts_with("adminclient-"));
    GroupRequest::From(
        Sender { who: call.session.principal().to_string(), is_admin, restores },
        Box::new(request),
    )
}
