//! The parts of requests that serve `vltava undo`, which restores deleted topics and records for a
//! limited time. They need the right to alter the cluster.

pub(crate) mod lost_topics;

use super::context::{Call, Context};
use super::handlers::create_topics::refused_topic;
use super::permissions;
use super::problems::list_names;
use vltava_groups::losses::Sender;
use vltava_groups::request::{GroupReply, GroupRequest};
use vltava_metadata::Image;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::extensions::setting::UNDO_SOURCE;
use vltava_protocol::extensions::tag;
use vltava_protocol::json::{decode, encode};
use vltava_protocol::problems::{Code, Problem};
use vltava_protocol::types::{OFFSETS_TOPIC, TRANSACTION_TOPIC};
use vltava_protocol::undo::{Holdings, Restoring, Source, undoes};
use vltava_protocol::wire::codec::UnknownTags;
use vltava_protocol::wire::messages::create_topics::{CreatableTopicResult, CreateTopicsRequest};
use vltava_protocol::wire::messages::offset_commit::OffsetCommitRequest;
use vltava_replicas::partition::undo::{holdings, unreadable};
use vltava_transactions::request::{TransactionReply, TransactionRequest};

/// If the tagged fields of a request ask what can be undone, adds the answer to those of the
/// response: this broker's [`Holdings`], the deleted data that it still has on its disks.
///
/// The question is empty for `vltava undo` itself. It has the name of a topic for a purge, which
/// removes that topic's deleted data for good.
pub(super) async fn list(
    call: &Call,
    request_tags: &UnknownTags,
    response_tags: &mut UnknownTags,
) -> Result<(), ErrorCode> {
    let Some(topic) = request_tags.get(tag::UNDO) else { return Ok(()) };
    call.check_cluster(&permissions::UNDO_LIST).await?;
    let context = &call.context;
    let Some(logs) = &context.logs else { return Ok(()) };

    let topic = std::str::from_utf8(topic).ok().filter(|topic| !topic.is_empty());
    let applied_offset = *context.shown.borrow();
    let image = context.image();
    let config = context.config.load_full();
    let window_ms = config.undo_window_ms();
    // The purges that operators have ordered, as this broker knows them.
    let orders = config.undo_purge_orders().to_vec();

    // A purge reads the disks themselves, and needs no offsets of groups.
    let needs_offsets = window_ms > 0 && topic.is_none();
    // Whether the group coordinators are still saving the offsets of deleted topics.
    let is_keeping = needs_offsets && !has_kept(context, &image).await;
    // The partitions of the offsets topic for which another broker has to answer.
    let unasked = match image.topics.by_name(OFFSETS_TOPIC) {
        Some(offsets) if needs_offsets => offsets
            .partitions
            .iter()
            .filter(|(_, registration)| registration.leader != context.node_id)
            .map(|(partition, _)| partition)
            .collect(),
        _ => Default::default(),
    };

    let since = context.clock.now().saturating_sub(window_ms);
    let mut on_disk = holdings((&context.partitions, logs), &image, topic, since).await;
    if let Some(topic) = topic {
        // Warn if an Iceberg table may still have records of the topic that is purged.
        on_disk.in_table = super::tables::warn_of_remaining_records(context, topic).await;
    }

    let now = context.clock.now();
    // Tell the tool up to which offset this broker knows the metadata log.
    let offset = applied_offset.max(image.provenance.offset);
    let answer = Holdings { now, window_ms, orders, offset, is_keeping, unasked, ..on_disk };
    response_tags.push(tag::UNDO, encode(&answer).as_bytes());
    Ok(())
}

/// Whether this broker has finished setting aside the logs, offsets and transactions of the topics
/// that `image` has deleted.
///
/// Asking the coordinators also makes the idle ones load, and only then do they find what to set
/// aside.
async fn has_kept(context: &Context, image: &Image) -> bool {
    let offset = image.provenance.offset;
    let led_partitions = |topic| {
        image
            .topics
            .by_name(topic)
            .into_iter()
            .flat_map(|topic| topic.partitions.iter())
            .filter(|(_, registration)| registration.leader == context.node_id)
            .map(|(partition, _)| partition)
    };

    // Send all questions before waiting for any reply, so that the shards load side by side.
    let group_replies: Vec<_> = led_partitions(OFFSETS_TOPIC)
        .map(|partition| context.groups.send(partition, GroupRequest::HasApplied(offset)))
        .collect();
    let transaction_replies: Vec<_> = led_partitions(TRANSACTION_TOPIC)
        .map(|partition| context.transactions.send(partition, TransactionRequest::Survey))
        .collect();

    // A shard that answers has loaded. Any failure counts as not finished.
    for reply in group_replies {
        let Ok(reply) = reply else { return false };
        let Ok(GroupReply::HasApplied(true)) = reply.await else { return false };
    }
    for reply in transaction_replies {
        let Ok(reply) = reply else { return false };
        let Ok(TransactionReply::Survey(_)) = reply.await else { return false };
    }
    context.partitions.has_kept(offset)
}

/// Removes from `request` the topics that the caller may not restore, and returns their results.
///
/// A new topic restores a deleted one if it has the setting [`UNDO_SOURCE`]. That needs `Alter` on
/// the cluster, and `Read` on the deleted topic.
pub(super) async fn take_out_denied_restores(
    call: &Call,
    request: &mut CreateTopicsRequest,
) -> Vec<CreatableTopicResult> {
    let mut refused = Vec::new();
    for topic in std::mem::take(&mut request.topics) {
        let mut granted = Ok(());
        for setting in topic.configs.iter().filter(|setting| setting.name == UNDO_SOURCE) {
            let deleted_topic =
                setting.value.as_ref().and_then(|json| Some(decode::<Source>(json).ok()?.topic));
            let may_restore = call.check_cluster(&permissions::UNDO_TOPIC).await;
            let may_read =
                call.check(&permissions::UNDO_TOPIC_READ, &deleted_topic.unwrap_or_default()).await;
            granted = granted.and(may_restore).and(may_read);
        }

        match granted {
            Ok(()) => request.topics.push(topic),
            Err(code) => {
                let why = "Restoring a topic needs Alter on the cluster, and Read on the topic.";
                refused.push(refused_topic(topic.name, ApiError::new(code, why)));
            }
        }
    }
    refused
}

impl Call {
    /// Adds its sender to a request that may destroy offsets, so that the coordinator can keep the
    /// offsets for undo and say who has changed them.
    pub(super) fn signed(&self, request: GroupRequest) -> GroupRequest {
        let mut sender = Sender { who: self.session.principal().to_string(), ..Sender::default() };
        if let GroupRequest::CommitOffsets { request, version } = &request {
            sender.restores = restoration(request, *version).is_some();
            sender.is_admin = self.is_by_admin(&request.unknown_tags);
            sender.restoring =
                request.unknown_tags.get(tag::UNDO).and_then(|json| decode(json).ok());
            sender.undoes = undoes(&request.unknown_tags);
        }
        GroupRequest::From(sender, Box::new(request))
    }
}

/// Checks a commit for a topic that `vltava undo` restores. That topic may not exist yet, so a
/// permission on the cluster replaces the checks of the topics. Returns `None` for any other commit.
pub(super) async fn check_restoration(
    call: &Call,
    request: &OffsetCommitRequest,
) -> Option<Result<(), ErrorCode>> {
    // Without a readable description, the commit could hit another topic of the same name.
    if decode::<Restoring>(restoration(request, call.version)?).is_err() {
        return Some(Err(ErrorCode::InvalidRequest));
    }
    Some(call.check_cluster(&permissions::UNDO_OFFSETS).await)
}

/// The description of a restoration, with which `vltava undo` marks its commit. It counts only in
/// the versions with topic names.
fn restoration(request: &OffsetCommitRequest, version: i16) -> Option<&[u8]> {
    request.unknown_tags.get(tag::UNDO).filter(|_| version < 10)
}

/// The problem that notes for undo or entries of the metadata cannot be read, if there are any.
pub(super) fn unreadable_problem(context: &Context) -> Option<Problem> {
    let since = context.clock.now().saturating_sub(context.config.load().undo_window_ms());
    let names = unreadable(&context.partitions, context.logs.as_ref()?, since);
    let count = names.len();
    let text = format!(
        "{count} notes for undo or entries of the metadata cannot be read, and are kept (docs/recover/undo.md): {}",
        list_names(names)
    );
    (count > 0).then(|| Code::Unreadable.problem(text))
}
