//! Requests, replies and records of consumer groups in golden scripts.
//!
//! A topic's id is its name, padded with zeros, so that records can be shown without metadata. `a/2` is a topic named
//! `a` that was created again.

use std::sync::Arc;

use bytes::Bytes;
use goldenscript::ArgumentConsumer;

use super::super::builders::context_of;
use super::super::replies::{code, show_state};
use super::super::shard::{BEGIN, full_name, short_name};
use super::super::share::scripting as share;
use crate::consumer::heartbeat::ConsumerHeartbeat;
use crate::kind::GroupKind;
use crate::request::GroupRequest;
use vltava_metadata::Image;
use vltava_metadata::topics::{PartitionRegistration, TopicImage};
use vltava_protocol::types::{TopicId, Uuid};
use vltava_protocol::wire::codec::{Reader, Writer};
use vltava_protocol::wire::message::Message;
use vltava_protocol::wire::messages::consumer_group_describe::{
    Assignment as Described, DescribedGroup,
};
use vltava_protocol::wire::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, TopicPartitions,
};
use vltava_protocol::wire::stored::consumer_protocol::{
    ConsumerProtocolAssignment, TopicPartition,
};
use vltava_protocol::wire::stored::group::{
    ConsumerGroupCurrentMemberAssignmentValue, ConsumerGroupMemberMetadataValue, GroupKey,
    GroupValue,
};
use vltava_testing::{Outcome, named, number, partition, word};

pub(in crate::tests) fn topic_id(name: &str) -> TopicId {
    let (name, round) = name.split_once('/').unwrap_or((name, "0"));
    let mut bytes = [0; 16];
    for (to, from) in bytes.iter_mut().zip(name.bytes()) {
        *to = from;
    }
    bytes[15] = round.parse().unwrap_or(0);
    Uuid::from_bytes(bytes)
}

pub(in crate::tests) fn topic_name(id: TopicId) -> String {
    let bytes = id.as_bytes();
    let name: String = bytes[..15].iter().take_while(|b| **b != 0).map(|b| *b as char).collect();
    match bytes[15] {
        0 => name,
        round => format!("{name}/{round}"),
    }
}

/// Parses a cluster's topics: `a=4` is a topic with four partitions.
pub(in crate::tests) fn cluster(
    args: &mut ArgumentConsumer<'_>,
    before: &Image,
) -> Outcome<Arc<Image>> {
    let mut image = Image::default();
    image.provenance.offset = before.provenance.offset + 1;
    for argument in args.rest_key() {
        let bare = argument.name().split('/').next().unwrap_or_default();
        let mut topic = TopicImage::new(bare, topic_id(argument.name()));
        for id in 0..argument.parse()? {
            topic.partitions.insert(id, PartitionRegistration::default());
        }
        image.topics.insert(topic);
    }
    Ok(Arc::new(image))
}

/// Parses `a-0,a-1,b-0` into partitions by topic.
pub(in crate::tests) fn by_topic(text: &str) -> Outcome<Vec<(String, Vec<i32>)>> {
    let mut topics: Vec<(String, Vec<i32>)> = Vec::new();
    for one in text.split(',').filter(|one| !one.is_empty()) {
        let (topic, partition) = partition(one)?;
        match topics.last_mut().filter(|(last, _)| *last == topic) {
            Some((_, partitions)) => partitions.push(partition),
            None => topics.push((topic, vec![partition])),
        }
    }
    Ok(topics)
}

/// `beat GROUP MEMBER epoch=2`: missing fields are left out, except for those that a new member must send.
pub(in crate::tests) fn beat(args: &mut ArgumentConsumer<'_>) -> Outcome<GroupRequest> {
    let group_id = word(args)?;
    let member_id = full_name(&word(args)?);
    let member_epoch: i32 = number(args, "epoch", 0)?;
    let is_new = member_epoch == 0;
    let mut text = |name: &str| named(args, name);
    let list = |text: String| text.split(',').filter(|t| !t.is_empty()).map(Into::into).collect();
    let owned = match text("owned").as_deref() {
        Some("unsaid") => None,
        Some("none") => Some(Vec::new()),
        Some(said) => Some(by_topic(said)?),
        None => is_new.then(Vec::new),
    };
    let topic = |(topic, partitions): (String, Vec<i32>)| TopicPartitions {
        topic_id: topic_id(&topic),
        partitions,
        ..TopicPartitions::default()
    };
    let request = ConsumerGroupHeartbeatRequest {
        group_id,
        member_id,
        member_epoch,
        instance_id: text("instance"),
        rack_id: text("rack"),
        subscribed_topic_names: text("topics").map(list),
        subscribed_topic_regex: text("regex"),
        server_assignor: text("assignor"),
        topic_partitions: owned.map(|owned| owned.into_iter().map(topic).collect()),
        rebalance_timeout_ms: number(args, "rebalance", if is_new { 30_000 } else { -1 })?,
        ..ConsumerGroupHeartbeatRequest::default()
    };
    let context = context_of(number(args, "version", 1)?);
    let asked = ConsumerHeartbeat { request, context };
    Ok(GroupRequest::ConsumerHeartbeat(Box::new(asked)))
}

/// The assignment that the leader of a classic group makes for a member, in the consumer protocol: partitions and user
/// data.
pub(in crate::tests) fn share(text: &str, user_data: Option<String>) -> Outcome<Bytes> {
    let topic = |(topic, partitions)| TopicPartition { topic, partitions, ..Default::default() };
    let assignment = ConsumerProtocolAssignment {
        assigned_partitions: by_topic(text)?.into_iter().map(topic).collect(),
        user_data: user_data.map(Bytes::from),
        ..ConsumerProtocolAssignment::default()
    };
    let mut writer = Writer::new();
    writer.i16(1);
    assignment.encode(&mut writer, 1)?;
    Ok(writer.freeze())
}

/// The assignment of a classic member, if it is in the consumer protocol.
pub(in crate::tests) fn show_share(bytes: &Bytes) -> Option<String> {
    let mut reader = Reader::new(bytes.clone());
    let version = reader.i16().ok().filter(|version| (0..=3).contains(version))?;
    let assignment = ConsumerProtocolAssignment::decode(&mut reader, version).ok()?;
    let topics = assignment.assigned_partitions.iter();
    Some(listed(topics.map(|topic| (topic.topic.clone(), topic.partitions.as_slice()))))
}

pub(in crate::tests) fn listed<'a>(topics: impl Iterator<Item = (String, &'a [i32])>) -> String {
    let of_topic = |(topic, ids): (String, &[i32])| {
        ids.iter().map(|id| format!("{topic}-{id}")).collect::<Vec<_>>()
    };
    let all: Vec<String> = topics.flat_map(of_topic).collect();
    if all.is_empty() { "none".into() } else { all.join(",") }
}

/// Applies [`listed`] to the topics of any message type, whether it identifies them by id or by name.
macro_rules! list {
    ($topics:expr, by id) => {
        listed($topics.iter().map(|one| (topic_name(one.topic_id), one.partitions.as_slice())))
    };
    ($topics:expr, by name) => {
        listed($topics.iter().map(|one| (one.topic_name.clone(), one.partitions.as_slice())))
    };
}
pub(in crate::tests) use list;

/// The line of a response with an error.
pub(in crate::tests) fn show_error(subject: &str, error: i16, message: &Option<String>) -> String {
    format!("{subject} {} {:?}", code(error), message.as_deref().unwrap_or_default())
}

pub(in crate::tests) fn option(name: &str, value: Option<&str>) -> String {
    match value.filter(|value| !value.is_empty()) {
        Some(value) => format!(" {name}={value}"),
        None => String::new(),
    }
}

pub(in crate::tests) fn show_beat(reply: &ConsumerGroupHeartbeatResponse) -> String {
    if reply.error_code != 0 {
        return show_error("beat", reply.error_code, &reply.error_message);
    }
    let assigned = reply.assignment.as_ref().map(|one| list!(one.topic_partitions, by id));
    format!(
        "beat member={} epoch={} interval={}{}",
        short_name(reply.member_id.as_deref().unwrap_or_default()),
        reply.member_epoch,
        reply.heartbeat_interval_ms,
        option("assigned", assigned.as_deref()),
    )
}

pub(in crate::tests) fn show_described(group: &DescribedGroup) -> String {
    if group.error_code != 0 {
        let subject = format!("describe {}", group.group_id);
        return show_error(&subject, group.error_code, &group.error_message);
    }
    let partitions = |described: &Described| list!(described.topic_partitions, by name);
    let members = group.members.iter().map(|member| {
        format!(
            "\n  {}{} epoch={} topics={}{}{} has {} is to have {}",
            short_name(&member.member_id),
            option("instance", member.instance_id.as_deref()),
            member.member_epoch,
            member.subscribed_topic_names.join(","),
            option("regex", member.subscribed_topic_regex.as_deref().filter(|it| !it.is_empty())),
            if member.member_type == 0 { " classic" } else { "" },
            partitions(&member.assignment),
            partitions(&member.target_assignment),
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

/// Formats a record of a consumer group.
pub(in crate::tests) fn show_record(key: &GroupKey, value: Option<&GroupValue>) -> String {
    let shown = show_value(value);
    match key {
        GroupKey::ConsumerGroupMetadata(key) => {
            format!("epoch {}{shown}", key.group_id)
        }
        GroupKey::ConsumerGroupTargetAssignmentMetadata(key) => {
            format!("assignment {}{shown}", key.group_id)
        }
        GroupKey::ConsumerGroupMemberMetadata(key) => {
            format!("member {} {}{shown}", key.group_id, short_name(&key.member_id))
        }
        GroupKey::ConsumerGroupTargetAssignmentMember(key) => {
            format!("target {} {}{shown}", key.group_id, short_name(&key.member_id))
        }
        GroupKey::ConsumerGroupCurrentMemberAssignment(key) => {
            format!("current {} {}{shown}", key.group_id, short_name(&key.member_id))
        }
        GroupKey::ConsumerGroupRegularExpression(key) => {
            format!("regex {} {}{shown}", key.group_id, key.regular_expression)
        }
        key => share::show_record(key, value),
    }
}

fn show_value(value: Option<&GroupValue>) -> String {
    match value {
        None => " gone".into(),
        Some(GroupValue::ConsumerGroupMetadata(value)) => {
            let is_read = if value.metadata_hash == 0 { " of nothing" } else { "" };
            format!(" {}{is_read}", value.epoch)
        }
        Some(GroupValue::ConsumerGroupTargetAssignmentMetadata(value)) => {
            format!(" {} at={}", value.assignment_epoch, value.assignment_timestamp - BEGIN)
        }
        Some(GroupValue::ConsumerGroupMemberMetadata(value)) => show_said(value),
        Some(GroupValue::ConsumerGroupTargetAssignmentMember(value)) => {
            format!(" {}", list!(value.topic_partitions, by id))
        }
        Some(GroupValue::ConsumerGroupCurrentMemberAssignment(value)) => show_current(value),
        Some(GroupValue::ConsumerGroupRegularExpression(value)) => {
            format!(" topics={}", value.topics.join(","))
        }
        Some(value) => format!(" {value:?}"),
    }
}

fn show_said(value: &ConsumerGroupMemberMetadataValue) -> String {
    format!(
        "{}{} topics={}{}{} rebalance={}{}",
        option("instance", value.instance_id.as_deref()),
        option("rack", value.rack_id.as_deref()),
        value.subscribed_topic_names.join(","),
        option("regex", value.subscribed_topic_regex.as_deref()),
        option("assignor", value.server_assignor.as_deref()),
        value.rebalance_timeout_ms,
        if value.classic_member_metadata.is_some() { " classic" } else { "" },
    )
}

fn show_current(value: &ConsumerGroupCurrentMemberAssignmentValue) -> String {
    let owned = |topics: &[vltava_protocol::wire::stored::group::TopicPartitions]| {
        let since = |topic: &vltava_protocol::wire::stored::group::TopicPartitions| {
            let epochs = topic.assignment_epochs.iter().flatten();
            let of_topic = topic.partitions.iter().zip(epochs);
            let name = topic_name(topic.topic_id);
            of_topic.map(|(id, epoch)| format!("{name}-{id}@{epoch}")).collect::<Vec<_>>()
        };
        let all: Vec<String> = topics.iter().flat_map(since).collect();
        if all.is_empty() { "none".into() } else { all.join(",") }
    };
    let revoking = match value.partitions_pending_revocation.as_slice() {
        [] => String::new(),
        topics => format!(" revoking={}", owned(topics)),
    };
    format!(
        " {} after {} {} has={}{revoking}",
        value.member_epoch,
        value.previous_member_epoch,
        show_state(value.state, GroupKind::Consumer),
        owned(&value.assigned_partitions),
    )
}
