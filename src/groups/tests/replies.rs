//! The text of replies and records in the scripts.

use bytes::Bytes;

use super::consumer::scripting;
use super::shard::{BEGIN, Replies, short_name};
use super::streams::scripting as streams;
use crate::kind::GroupKind;
use crate::machine::{Group, GroupMachine};
use crate::modern::member::MemberState;
use crate::records::{self, Entry};
use crate::request::GroupReply;
use vltava_coordinator::StoredRecord;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::Millis;
use vltava_protocol::wire::messages::describe_groups::DescribedGroup;
use vltava_protocol::wire::messages::join_group::JoinGroupResponse;
use vltava_protocol::wire::messages::leave_group::{LeaveGroupResponse, MemberResponse};
use vltava_protocol::wire::messages::offset_fetch::OffsetFetchResponseGroup;

pub(super) fn code(code: i16) -> &'static str {
    ErrorCode::from_code(code).expect("an error that Kafka knows").name()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into()
}

/// Formats an assignment: as partitions if it is in the consumer protocol, otherwise as text.
fn share(bytes: &Bytes) -> String {
    scripting::show_share(bytes).unwrap_or_else(|| format!("{:?}", text(bytes)))
}

/// The instance id of a static member, in brackets.
fn bracketed(instance: Option<&str>) -> String {
    instance.map(|instance| format!("({instance})")).unwrap_or_default()
}

pub(super) fn show(replies: &Replies) -> String {
    replies.iter().map(|(ticket, reply)| format!("#{} {}\n", ticket.0, show_one(reply))).collect()
}

fn show_one(reply: &GroupReply) -> String {
    match reply {
        GroupReply::Join(reply) => show_join(reply),
        GroupReply::Sync(reply) if reply.error_code != 0 => {
            format!("sync {}", code(reply.error_code))
        }
        GroupReply::Sync(reply) => format!(
            "sync assignment={} type={} protocol={}",
            share(&reply.assignment),
            reply.protocol_type.as_deref().unwrap_or("none"),
            reply.protocol_name.as_deref().unwrap_or("none"),
        ),
        GroupReply::Heartbeat(reply) => format!("heartbeat {}", code(reply.error_code)),
        GroupReply::ConsumerHeartbeat(reply) => scripting::show_beat(reply),
        GroupReply::Share(reply) => super::share::scripting::show(reply),
        GroupReply::StreamsHeartbeat(answer) => streams::show_answer(answer),
        GroupReply::DescribeStreams(groups) => streams::show_described(groups),
        GroupReply::DescribeConsumers(groups) => {
            groups.iter().map(scripting::show_described).collect::<Vec<_>>().join("\n")
        }
        GroupReply::Leave(reply) => show_leave(reply),
        GroupReply::List(reply) => {
            let groups = reply.groups.iter().map(|group| {
                format!(
                    "\n  {} {} {} {:?}",
                    group.group_id, group.group_type, group.group_state, group.protocol_type
                )
            });
            format!("list {}{}", code(reply.error_code), groups.collect::<String>())
        }
        GroupReply::ExpireSessions(code) => format!("expire sessions {code}"),
        GroupReply::Survey(groups) => format!("survey {groups:?}"),
        GroupReply::ListTopics(groups) => format!("topics {groups:?}"),
        GroupReply::HasApplied(has) => format!("has applied {has}"),
        GroupReply::Describe(groups) => {
            groups.iter().map(show_described).collect::<Vec<_>>().join("\n")
        }
        GroupReply::Delete(results) => {
            let results = results
                .iter()
                .map(|result| format!(" {}={}", result.group_id, code(result.error_code)));
            format!("delete{}", results.collect::<String>())
        }
        GroupReply::CommitOffsets(reply) => {
            let topics = reply.topics.iter();
            let each = topics.flat_map(|topic| topic.partitions.iter().map(move |p| (topic, p)));
            let shown =
                each.map(|(topic, p)| show_result(&topic.name, p.partition_index, p.error_code));
            format!("commit{}", shown.collect::<String>())
        }
        GroupReply::CommitInTransaction(reply) => format!("commit in transaction {reply:?}"),
        GroupReply::FetchOffsets(reply) => show_fetch(reply),
        GroupReply::DeleteOffsets(reply) => {
            let topics = reply.topics.iter();
            let each = topics.flat_map(|topic| topic.partitions.iter().map(move |p| (topic, p)));
            let shown =
                each.map(|(topic, p)| show_result(&topic.name, p.partition_index, p.error_code));
            format!("delete-offsets {}{}", code(reply.error_code), shown.collect::<String>())
        }
    }
}

/// Formats a response's result for one partition.
fn show_result(topic: &str, partition: i32, error_code: i16) -> String {
    format!(" {topic}-{partition}={}", code(error_code))
}

fn show_leave(reply: &LeaveGroupResponse) -> String {
    let member = |member: &MemberResponse| {
        let instance = bracketed(member.group_instance_id.as_deref());
        format!(" {}{instance}={}", short_name(&member.member_id), code(member.error_code))
    };
    let members = reply.members.iter().map(member).collect::<String>();
    format!("leave {}{members}", code(reply.error_code))
}

fn show_join(reply: &JoinGroupResponse) -> String {
    let name = short_name(&reply.member_id);
    if reply.error_code != 0 {
        return format!("join {} member={name:?}", code(reply.error_code));
    }
    let members: Vec<String> = reply
        .members
        .iter()
        .map(|member| {
            short_name(&member.member_id) + &bracketed(member.group_instance_id.as_deref())
        })
        .collect();
    format!(
        "join member={name} generation={} protocol={} leader={}{}{}",
        reply.generation_id,
        reply.protocol_name.as_deref().unwrap_or("none"),
        short_name(&reply.leader),
        if members.is_empty() { String::new() } else { format!(" members={}", members.join(",")) },
        if reply.skip_assignment { " skip-assignment" } else { "" },
    )
}

fn show_described(group: &DescribedGroup) -> String {
    let members = group.members.iter().map(|member| {
        format!(
            "\n  {}{} client={} host={} metadata={} assignment={}",
            short_name(&member.member_id),
            bracketed(member.group_instance_id.as_deref()),
            member.client_id,
            member.client_host,
            member.member_metadata.len(),
            share(&member.member_assignment),
        )
    });
    format!(
        "describe {} {} {} type={:?} protocol={:?}{}{}",
        group.group_id,
        code(group.error_code),
        group.group_state,
        group.protocol_type,
        group.protocol_data,
        group.error_message.as_deref().map(|message| format!(" {message:?}")).unwrap_or_default(),
        members.collect::<String>(),
    )
}

fn show_fetch(reply: &OffsetFetchResponseGroup) -> String {
    let partitions =
        reply.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |p| (topic, p)));
    let shown = partitions.map(|(topic, partition)| {
        let at = format!(" {}-{}", topic.name, partition.partition_index);
        let metadata = partition.metadata.as_deref().filter(|metadata| !metadata.is_empty());
        match partition.error_code {
            0 => format!(
                "{at}={}{}{}",
                partition.committed_offset,
                if partition.committed_leader_epoch < 0 {
                    String::new()
                } else {
                    format!("@{}", partition.committed_leader_epoch)
                },
                metadata.map(|metadata| format!("{metadata:?}")).unwrap_or_default()
            ),
            error => format!("{at}={}", code(error)),
        }
    });
    format!("fetch {}{}", code(reply.error_code), shown.collect::<String>())
}

/// The records of a decision, one a line.
pub(super) fn show_records<'a>(
    records: impl Iterator<Item = &'a (Millis, StoredRecord)>,
) -> String {
    records.map(|(_, record)| format!("> {}\n", show_record(record))).collect()
}

fn show_record(record: &StoredRecord) -> String {
    let Ok(entry) = records::parse(record) else { return "a record that cannot be read".into() };
    match entry {
        Entry::Offset { group, topic, partition, value: None } => {
            format!("offset {group} {topic}-{partition} gone")
        }
        Entry::Offset { group, topic, partition, value: Some(value) } => {
            let committed = value.into_committed(0);
            let expires = committed.expire_timestamp.map(|at| format!(" expires={}", at - BEGIN));
            format!(
                "offset {group} {topic}-{partition}={}{}",
                committed.offset,
                expires.unwrap_or_default()
            )
        }
        Entry::Group { group, snapshot: None } => format!("group {group} gone"),
        Entry::Group { snapshot: Some(picture), .. } => show_group(&picture),
        Entry::Modern { kind: GroupKind::Streams, key, value, .. } => {
            streams::show_record(&key, value.as_ref())
        }
        Entry::Modern { key, value, .. } => scripting::show_record(&key, value.as_ref()),
        Entry::Unknown(record_type) => format!("unknown type={record_type}"),
    }
}

/// Kafka's name of a member's state.
pub(super) fn show_state(code: i8, kind: GroupKind) -> String {
    let parts = if kind == GroupKind::Streams { "Tasks" } else { "Partitions" };
    match MemberState::from_code(code, kind) {
        state @ (MemberState::Unrevoked | MemberState::Unreleased) => format!("{state:?}{parts}"),
        state => format!("{state:?}"),
    }
}

/// The recorded state of a classic group.
pub(super) fn show_group(group: &crate::classic::ClassicGroup) -> String {
    let members = group.members.values().map(|member| {
        let instance = bracketed(member.instance_id.as_deref());
        format!(" {}{instance}={}", short_name(&member.id), share(&member.assignment))
    });
    format!(
        "group {} {} generation={} type={} protocol={} leader={}{}",
        group.id,
        group.state.name(),
        group.generation,
        group.protocol_type.as_deref().unwrap_or("none"),
        group.protocol.as_deref().unwrap_or("none"),
        group.leader.as_deref().map_or_else(|| "none".into(), short_name),
        members.collect::<String>(),
    )
}

/// The recorded state of a shard, in a form that can be compared.
pub(super) fn recorded(machine: &GroupMachine) -> Vec<String> {
    let mut shown = Vec::new();
    for group_id in machine.group_ids() {
        match machine.groups.get(&group_id) {
            Some(Group::Classic(group)) => shown.push(show_group(group)),
            Some(Group::Consumer(group)) => shown.push(format!("{group:?}")),
            Some(Group::Share(group)) => shown.push(format!("{group:?}")),
            Some(Group::Streams(group)) => shown.push(format!("{group:?}")),
            None => {}
        }
    }
    let mut offsets: Vec<_> = machine.offsets.groups().collect();
    offsets.sort_by_key(|(group_id, _)| *group_id);
    for (group_id, topics) in offsets {
        for (topic, partitions) in topics {
            for (partition, committed) in partitions {
                shown.push(format!("{group_id} {topic}-{partition} {committed:?}"));
            }
        }
    }
    shown
}
