//! Requests, replies and records of share groups in golden scripts.

use goldenscript::ArgumentConsumer;

use super::super::builders::{context_of, delete_offsets_of};
use super::super::consumer::scripting::{
    by_topic, list, listed, option, show_error, topic_id, topic_name,
};
use super::super::replies::code;
use super::super::shard::BEGIN;
use crate::request::GroupRequest;
use crate::share::initialize;
use crate::share::request::{ShareHeartbeat, ShareReply, ShareRequest};
use crate::share::states::Partitions;
use vltava_protocol::types::TopicId;
use vltava_protocol::wire::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic,
};
use vltava_protocol::wire::messages::delete_share_group_offsets::DeleteShareGroupOffsetsResponseTopic;
use vltava_protocol::wire::messages::delete_share_group_state::DeleteShareGroupStateRequest;
use vltava_protocol::wire::messages::initialize_share_group_state::InitializeShareGroupStateRequest;
use vltava_protocol::wire::messages::share_group_describe::DescribedGroup;
use vltava_protocol::wire::messages::share_group_heartbeat::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use vltava_protocol::wire::stored::group::{GroupKey, GroupValue, TopicPartitionsInfo};
use vltava_testing::{Outcome, named, number, word, words};

/// A request about a share group: `share-beat GROUP MEMBER epoch=2 topics="a,b"` and others.
pub(in crate::tests) fn request(
    name: &str,
    args: &mut ArgumentConsumer<'_>,
) -> Outcome<GroupRequest> {
    let group_id = word(args)?;
    let request = match name {
        "share-beat" => beat(group_id, args)?,
        "share-describe" => ShareRequest::Describe { group_id },
        "share-begun" | "share-refused" => {
            let epoch = args.lookup_parse("epoch")?.ok_or("the epoch of the request")?;
            let fenced_by = args.lookup_parse("by")?;
            let partitions = partitions(&word(args)?)?;
            let none = Partitions::new();
            let is_begun = name == "share-begun";
            let (begun, refused) = if is_begun { (partitions, none) } else { (none, partitions) };
            let outcome = initialize::Outcome { epoch, initialized: begun, refused, fenced_by };
            ShareRequest::Initialized { group_id, outcome }
        }
        "share-partitions" => ShareRequest::Partitions { group_id },
        "share-alter" => alter(group_id, args)?,
        "share-delete-offsets" => delete_offsets_of(group_id, words(args)),
        "share-deleted" | "share-kept" => {
            let topics = args.rest_pos().iter().map(|argument| topic_id(&argument.value)).collect();
            let (deleted, kept) =
                if name == "share-deleted" { (topics, Vec::new()) } else { (Vec::new(), topics) };
            ShareRequest::OffsetsDeleted { group_id, deleted, kept }
        }
        "share-prepare-deletion" => ShareRequest::PrepareDeletion { group_id },
        name => return Err(format!("no command {name}").into()),
    };
    Ok(GroupRequest::Share(Box::new(request)))
}

fn beat(group_id: String, args: &mut ArgumentConsumer<'_>) -> Outcome<ShareRequest> {
    let member_id = word(args)?;
    let member_epoch = number(args, "epoch", 0)?;
    let mut text = |name: &str| named(args, name);
    let list = |text: String| text.split(',').filter(|t| !t.is_empty()).map(Into::into).collect();
    let request = ShareGroupHeartbeatRequest {
        group_id,
        member_id,
        member_epoch,
        rack_id: text("rack"),
        subscribed_topic_names: text("topics").map(list),
        ..ShareGroupHeartbeatRequest::default()
    };
    let context = context_of(1);
    Ok(ShareRequest::Heartbeat(Box::new(ShareHeartbeat { request, context })))
}

/// Parses a request to alter share offsets, with `a-0=7` for each partition.
fn alter(group_id: String, args: &mut ArgumentConsumer<'_>) -> Outcome<ShareRequest> {
    let mut topics: Vec<AlterShareGroupOffsetsRequestTopic> = Vec::new();
    for argument in args.rest_key() {
        let (topic, partition) = argument.name().rsplit_once('-').ok_or("topic-partition")?;
        let partition = AlterShareGroupOffsetsRequestPartition {
            partition_index: partition.parse()?,
            start_offset: argument.parse()?,
            ..AlterShareGroupOffsetsRequestPartition::default()
        };
        match topics.last_mut().filter(|last| last.topic_name == topic) {
            Some(last) => last.partitions.push(partition),
            None => topics.push(AlterShareGroupOffsetsRequestTopic {
                topic_name: topic.into(),
                partitions: vec![partition],
                ..AlterShareGroupOffsetsRequestTopic::default()
            }),
        }
    }
    let request = AlterShareGroupOffsetsRequest { group_id, topics, ..Default::default() };
    Ok(ShareRequest::AlterOffsets(request))
}

fn partitions(text: &str) -> Outcome<Partitions> {
    let topics = by_topic(text)?.into_iter();
    Ok(topics.map(|(topic, ids)| (topic_id(&topic), ids.into_iter().collect())).collect())
}

pub(in crate::tests) fn show(reply: &ShareReply) -> String {
    match reply {
        ShareReply::Heartbeat { response, initialize } => {
            show_beat(response) + &show_initialize(initialize.as_ref())
        }
        ShareReply::Describe(group) => show_described(group),
        ShareReply::Done => "done".into(),
        ShareReply::Partitions(partitions) => {
            let ids: Vec<(TopicId, Vec<i32>)> =
                partitions.iter().map(|(id, of)| (*id, of.iter().copied().collect())).collect();
            let topics = ids.iter().map(|(id, of)| (topic_name(*id), of.as_slice()));
            format!("partitions {}", listed(topics))
        }
        ShareReply::AlterOffsets { response, initialize } => {
            let topics = response.responses.iter();
            let each = topics.flat_map(|topic| topic.partitions.iter().map(move |p| (topic, p)));
            let shown = each.map(|(topic, p)| {
                format!(" {}-{}={}", topic.topic_name, p.partition_index, code(p.error_code))
            });
            let text = option("because", response.error_message.as_deref());
            let shown = shown.collect::<String>() + &show_initialize(initialize.as_ref());
            format!("alter {}{text}{shown}", code(response.error_code))
        }
        ShareReply::DeleteOffsets { response, delete } => {
            let topic = |topic: &DeleteShareGroupOffsetsResponseTopic| {
                let text = topic.error_message.as_deref().unwrap_or_default();
                format!(" {}={} {text:?}", topic.topic_name, code(topic.error_code))
            };
            let shown: String = response.responses.iter().map(topic).collect();
            let text = option("because", response.error_message.as_deref());
            format!(
                "delete {}{text}{shown}{}",
                code(response.error_code),
                show_delete(delete.as_ref())
            )
        }
        ShareReply::PrepareDeletion(delete) => {
            format!("prepare-deletion{}", show_delete(delete.as_ref()))
        }
        ShareReply::Refused(error) => error.name().into(),
    }
}

fn show_initialize(request: Option<&InitializeShareGroupStateRequest>) -> String {
    let Some(request) = request else { return String::new() };
    let each = request.topics.iter().flat_map(|topic| {
        let name = topic_name(topic.topic_id);
        topic.partitions.iter().map(move |partition| {
            format!(
                " {name}-{}={}@{}",
                partition.partition, partition.start_offset, partition.state_epoch
            )
        })
    });
    format!("\n  to begin{}", each.collect::<String>())
}

fn show_delete(request: Option<&DeleteShareGroupStateRequest>) -> String {
    let Some(request) = request else { return String::new() };
    let each = request.topics.iter().flat_map(|topic| {
        let name = topic_name(topic.topic_id);
        topic.partitions.iter().map(move |partition| format!(" {name}-{}", partition.partition))
    });
    format!("\n  to delete{}", each.collect::<String>())
}

fn show_beat(reply: &ShareGroupHeartbeatResponse) -> String {
    if reply.error_code != 0 {
        return show_error("beat", reply.error_code, &reply.error_message);
    }
    let assigned = reply.assignment.as_ref().map(|one| list!(one.topic_partitions, by id));
    format!(
        "beat member={} epoch={} interval={}{}",
        reply.member_id.as_deref().unwrap_or_default(),
        reply.member_epoch,
        reply.heartbeat_interval_ms,
        option("assigned", assigned.as_deref()),
    )
}

fn show_described(group: &DescribedGroup) -> String {
    if group.error_code != 0 {
        let subject = format!("describe {}", group.group_id);
        return show_error(&subject, group.error_code, &group.error_message);
    }
    let members = group.members.iter().map(|member| {
        let has = list!(member.assignment.topic_partitions, by name);
        format!(
            "\n  {} epoch={} topics={} has {has}",
            member.member_id,
            member.member_epoch,
            member.subscribed_topic_names.join(","),
        )
    });
    format!(
        "describe {} {} epoch={} assigned={} by {}{}",
        group.group_id,
        group.group_state,
        group.group_epoch,
        group.assignment_epoch,
        group.assignor_name,
        members.collect::<String>(),
    )
}

/// Formats a record of a share group.
pub(in crate::tests) fn show_record(key: &GroupKey, value: Option<&GroupValue>) -> String {
    let shown = show_value(value);
    match key {
        GroupKey::ShareGroupMetadata(key) => {
            format!("share epoch {}{shown}", key.group_id)
        }
        GroupKey::ShareGroupTargetAssignmentMetadata(key) => {
            format!("share assignment {}{shown}", key.group_id)
        }
        GroupKey::ShareGroupMemberMetadata(key) => {
            format!("share member {} {}{shown}", key.group_id, key.member_id)
        }
        GroupKey::ShareGroupTargetAssignmentMember(key) => {
            format!("share target {} {}{shown}", key.group_id, key.member_id)
        }
        GroupKey::ShareGroupCurrentMemberAssignment(key) => {
            format!("share current {} {}{shown}", key.group_id, key.member_id)
        }
        GroupKey::ShareGroupStatePartitionMetadata(key) => {
            format!("share state {}{shown}", key.group_id)
        }
        key => format!("{key:?}{shown}"),
    }
}

fn show_value(value: Option<&GroupValue>) -> String {
    let states = |topics: &[TopicPartitionsInfo]| list!(topics, by name);
    match value {
        None => " gone".into(),
        Some(GroupValue::ShareGroupMetadata(value)) => {
            let is_read = if value.metadata_hash == 0 { " of nothing" } else { "" };
            format!(" {}{is_read}", value.epoch)
        }
        Some(GroupValue::ShareGroupTargetAssignmentMetadata(value)) => {
            let at = value.assignment_timestamp;
            let at = if at == 0 { "never".into() } else { (at - BEGIN).to_string() };
            format!(" {} at={at}", value.assignment_epoch)
        }
        Some(GroupValue::ShareGroupMemberMetadata(value)) => {
            let rack = option("rack", value.rack_id.as_deref());
            format!("{rack} topics={}", value.subscribed_topic_names.join(","))
        }
        Some(GroupValue::ShareGroupTargetAssignmentMember(value)) => {
            format!(" {}", list!(value.topic_partitions, by id))
        }
        Some(GroupValue::ShareGroupCurrentMemberAssignment(value)) => {
            let epoch = value.member_epoch;
            let before = value.previous_member_epoch;
            format!(" {epoch} after {before} has={}", list!(value.assigned_partitions, by id))
        }
        Some(GroupValue::ShareGroupStatePartitionMetadata(value)) => {
            let deleting: Vec<&str> =
                value.deleting_topics.iter().map(|topic| topic.topic_name.as_str()).collect();
            format!(
                " begins={} has={}{}",
                states(&value.initializing_topics),
                states(&value.initialized_topics),
                option("loses", Some(&deleting.join(","))),
            )
        }
        Some(value) => format!(" {value:?}"),
    }
}
