//! The parts of requests that serve `vltava undo`. They need the right to alter the cluster.

use super::context::{Call, Context};
use super::permissions;
use vltava_groups::losses::Sender;
use vltava_groups::request::{GroupReply, GroupRequest};
use vltava_metadata::Image;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::setting::UNDO_SOURCE;
use vltava_protocol::extensions::tag;
use vltava_protocol::json::{decode, encode};
use vltava_protocol::types::{OFFSETS_TOPIC, TRANSACTION_TOPIC};
use vltava_protocol::undo::{Holdings, Source, undoes};
use vltava_protocol::wire::codec::UnknownTags;
use vltava_protocol::wire::messages::create_topics::{CreatableTopicResult, CreateTopicsRequest};
use vltava_replicas::partition::undo::holdings;
use vltava_transactions::request::{TransactionReply, TransactionRequest};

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
    let image = context.image();
    let config = context.config.load_full();
    let window_ms = config.undo_window_ms();
    let orders = config.undo_purge_orders().to_vec();
    // A purge reads the disks themselves, and needs no offsets.
    let needs_offsets = window_ms > 0 && topic.is_none();
    let is_keeping = needs_offsets && !has_kept(context, &image).await;
    let offsets = image.topics.by_name(OFFSETS_TOPIC).filter(|_| needs_offsets);
    let shards = offsets.into_iter().flat_map(|it| it.partitions.iter());
    let unasked = shards.filter(|(_, it)| it.leader != context.node_id).map(|(at, _)| at).collect();
    let since = context.clock.now().saturating_sub(window_ms);
    let mut found = holdings((&context.partitions, logs), &image, topic, since).await;
    if let Some(topic) = topic {
        found.in_table = super::tables::with_records_of(context, topic).await;
    }
    let now = context.clock.now();
    let offset = shown.max(image.provenance.offset);
    let all = Holdings { now, window_ms, orders, offset, is_keeping, unasked, ..found };
    answer.push(tag::UNDO, encode(&all).as_bytes());
    Ok(())
}

/// Whether the logs, offsets and transactions of the topics that `image` has deleted are in their folders. The
/// questions make idle coordinators load, and only then do they find these.
async fn has_kept(context: &Context, image: &Image) -> bool {
    let offset = image.provenance.offset;
    let led = |topic| {
        let partitions =
            image.topics.by_name(topic).into_iter().flat_map(|it| it.partitions.iter());
        partitions.filter(|(_, it)| it.leader == context.node_id).map(|(number, _)| number)
    };
    let of_groups =
        led(OFFSETS_TOPIC).map(|at| context.groups.send(at, GroupRequest::HasApplied(offset)));
    let of_transactions =
        led(TRANSACTION_TOPIC).map(|at| context.transactions.send(at, TransactionRequest::Survey));
    let of_groups = Vec::from_iter(of_groups);
    let of_transactions = Vec::from_iter(of_transactions);
    for answer in of_groups {
        let Ok(answer) = answer else { return false };
        let Ok(GroupReply::HasApplied(true)) = answer.await else { return false };
    }
    for answer in of_transactions {
        let Ok(answer) = answer else { return false };
        let Ok(TransactionReply::Survey(_)) = answer.await else { return false };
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
                setting.value.as_ref().and_then(|it| Some(decode::<Source>(it).ok()?.topic));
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
    let who = call.session.principal().to_string();
    let mut sender = Sender { who, is_admin, restores, ..Sender::default() };
    if let GroupRequest::CommitOffsets { request, .. } = &request {
        sender.restoring = request.unknown_tags.get(tag::UNDO).and_then(|it| decode(it).ok());
        sender.undoes = undoes(&request.unknown_tags);
    }
    GroupRequest::From(sender, Box::new(request))
}
