//! The parts of requests that serve `vltava undo`. They need the right to alter the cluster.

use super::context::{Call, Context};
use super::permissions;
use vltava_groups::losses::Sender;
use vltava_groups::request::{GroupReply, GroupRequest};
use vltava_metadata::Image;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::setting::UNDO_SOURCE;
use vltava_protocol::extensions::tag;
use vltava_protocol::types::OFFSETS_TOPIC;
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
    let shown = *context.shown.borrow();
    let (image, config) = (context.image(), context.config.load_full());
    let (window_ms, orders) = (config.undo_window_ms(), config.undo_purge_orders().to_vec());
    // A purge reads the disks themselves, and needs no offsets.
    let is_keeping = window_ms > 0 && topic.is_none() && !has_kept(context, &image).await;
    let found = holdings((&context.partitions, logs), &image, topic).await;
    let (now, offset) = (context.clock.now(), shown.max(image.provenance.offset));
    let all = Holdings { now, window_ms, orders, offset, is_keeping, ..found };
    answer.push(tag::UNDO, encode(&all).as_bytes());
    Ok(())
}

/// Whether the logs and the offsets of the topics that `image` has deleted are in their folders. The question makes
/// idle coordinators load, and only then do they find such offsets.
async fn has_kept(context: &Context, image: &Image) -> bool {
    let (offset, mut answers) = (image.provenance.offset, Vec::new());
    if let Some(topic) = image.topics.by_name(OFFSETS_TOPIC) {
        for (partition, _) in topic.partitions.iter().filter(|(_, it)| it.leader == context.node_id)
        {
            answers.push(context.groups.send(partition, GroupRequest::HasApplied(offset)));
        }
    }
    for answer in answers {
        let Ok(answer) = answer else { return false };
        let Ok(GroupReply::HasApplied(true)) = answer.await else { return false };
    }
    context.partitions.has_kept(offset)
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
