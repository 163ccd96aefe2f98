//! Requests, replies and records of streams groups in golden scripts.
//!
//! A topology is a line of words, with `|` between subtopologies: `a` is a source topic, `>r` a repartition topic that
//! is written, `<r` one that is read (`<r=3` with three partitions), `+s` a changelog, and `a&b` topics that are read
//! together. Subtopologies have the ids 0, 1, …, and `1_2` is a task.

use goldenscript::ArgumentConsumer;

use super::super::builders::context_of;
use super::super::consumer::scripting::show_error;
use super::super::replies::{code, show_state};
use super::super::shard::BEGIN;
use crate::kind::GroupKind;
use crate::request::GroupRequest;
use crate::streams::heartbeat::{StreamsAnswer, StreamsHeartbeat};
use vltava_protocol::wire::messages::streams_group_describe as describe;
use vltava_protocol::wire::messages::streams_group_heartbeat::{
    CopartitionGroup, Endpoint, KeyValue, StreamsGroupHeartbeatRequest, Subtopology, TaskIds,
    TopicInfo, Topology,
};
use vltava_protocol::wire::stored::group::{
    GroupKey, GroupValue, StreamsGroupCurrentMemberAssignmentValue, TargetTaskIds,
    TaskIds as StoredTaskIds,
};
use vltava_testing::{Outcome, named, number, word};

fn topic(text: &str) -> TopicInfo {
    let (name, partitions) = text.split_once('=').unwrap_or((text, "0"));
    let partitions = partitions.parse().unwrap_or(0);
    TopicInfo { name: name.into(), partitions, ..TopicInfo::default() }
}

fn subtopology(id: usize, text: &str) -> Subtopology {
    let mut made = Subtopology { subtopology_id: id.to_string(), ..Subtopology::default() };
    for word in text.split_whitespace() {
        match word.split_at(1) {
            (">", name) => made.repartition_sink_topics.push(name.into()),
            ("<", name) => made.repartition_source_topics.push(topic(name)),
            ("+", name) => made.state_changelog_topics.push(topic(name)),
            _ if word.contains('&') => {
                let mut group = CopartitionGroup::default();
                for name in word.split('&') {
                    let at = made.source_topics.iter().position(|source| source == name);
                    let of = &made.repartition_source_topics;
                    let other = of.iter().position(|source| source.name == name);
                    group.source_topics.extend(at.map(|at| at as i16));
                    group.repartition_source_topics.extend(other.map(|at| at as i16));
                }
                made.copartition_groups.push(group);
            }
            _ => made.source_topics.push(word.into()),
        }
    }
    made
}

pub(in crate::tests) fn topology(epoch: i32, text: &str) -> Topology {
    let subtopologies = text.split('|').enumerate().map(|(id, text)| subtopology(id, text));
    Topology { epoch, subtopologies: subtopologies.collect(), ..Topology::default() }
}

/// Parses `0_1,0_2,1_0` into tasks by subtopology.
fn tasks(text: &str) -> Outcome<Vec<TaskIds>> {
    let mut all: Vec<TaskIds> = Vec::new();
    for task in text.split(',').filter(|task| !task.is_empty() && *task != "none") {
        let (subtopology, partition) = task.split_once('_').ok_or("subtopology_partition")?;
        let partition = partition.parse()?;
        match all.last_mut().filter(|last| last.subtopology_id == subtopology) {
            Some(last) => last.partitions.push(partition),
            None => all.push(TaskIds {
                subtopology_id: subtopology.into(),
                partitions: vec![partition],
                ..TaskIds::default()
            }),
        }
    }
    Ok(all)
}

/// `streams GROUP MEMBER epoch=2 has=0_1 standby=0_2`: missing fields are left out, except for those that a new member
/// must send. `process` is the member's name unless it is given.
pub(in crate::tests) fn beat(args: &mut ArgumentConsumer<'_>) -> Outcome<GroupRequest> {
    let group_id = word(args)?;
    let member_id = word(args)?;
    let member_epoch: i32 = number(args, "epoch", 0)?;
    let is_new = member_epoch == 0;
    let rebalance = args.lookup_parse("rebalance")?;
    let topology_epoch = number(args, "topology-epoch", 0)?;
    let endpoint_epoch = number(args, "endpoints", 0)?;
    let shutdown_application = number(args, "shutdown", false)?;
    let version = number(args, "version", 0)?;
    let mut text = |name: &str| named(args, name);
    let has = text("has");
    let copies = (text("standby"), text("warmup"));
    let is_said = is_new || has.is_some() || copies.0.is_some() || copies.1.is_some();
    let said = |text: Option<String>| is_said.then(|| tasks(&text.unwrap_or_default())).transpose();
    let endpoint = text("endpoint").map(|text| {
        let (host, port) = text.split_once(':').unwrap_or((&text, "0"));
        Endpoint { host: host.into(), port: port.parse().unwrap_or(0), ..Endpoint::default() }
    });
    let tag = |tag: &str| {
        let (key, value) = tag.split_once(':').unwrap_or((tag, ""));
        KeyValue { key: key.into(), value: value.into(), ..KeyValue::default() }
    };
    let request = StreamsGroupHeartbeatRequest {
        group_id,
        member_epoch,
        endpoint_information_epoch: endpoint_epoch,
        instance_id: text("instance"),
        rack_id: text("rack"),
        rebalance_timeout_ms: rebalance.unwrap_or(if is_new { 30_000 } else { -1 }),
        topology: text("topology").map(|text| topology(topology_epoch, &text)),
        process_id: text("process").or_else(|| is_new.then(|| member_id.clone())),
        user_endpoint: endpoint,
        client_tags: text("tags").map(|tags| tags.split(',').map(tag).collect()),
        active_tasks: said(has)?,
        standby_tasks: said(copies.0)?,
        warmup_tasks: said(copies.1)?,
        shutdown_application,
        member_id,
        ..StreamsGroupHeartbeatRequest::default()
    };
    let context = context_of(version);
    let asked = StreamsHeartbeat { request, context };
    Ok(GroupRequest::StreamsHeartbeat(Box::new(asked)))
}

fn listed<'a>(groups: impl Iterator<Item = (&'a String, &'a Vec<i32>)>) -> String {
    let of_group = |(subtopology, partitions): (&String, &Vec<i32>)| {
        partitions.iter().map(|id| format!("{subtopology}_{id}")).collect::<Vec<_>>()
    };
    let all: Vec<String> = groups.flat_map(of_group).collect();
    if all.is_empty() { "none".into() } else { all.join(",") }
}

/// Shows the tasks of one role, with its name; nothing if there are none.
fn role<'a>(name: &str, groups: impl Iterator<Item = (&'a String, &'a Vec<i32>)>) -> String {
    match listed(groups) {
        none if none == "none" => String::new(),
        tasks => format!(" {name}={tasks}"),
    }
}

fn sent(tasks: &[TaskIds]) -> impl Iterator<Item = (&String, &Vec<i32>)> {
    tasks.iter().map(|ids| (&ids.subtopology_id, &ids.partitions))
}

pub(in crate::tests) fn show_answer(answer: &StreamsAnswer) -> String {
    let reply = &answer.response;
    if reply.error_code != 0 {
        return show_error("streams", reply.error_code, &reply.error_message);
    }
    let active = reply
        .active_tasks
        .as_ref()
        .map(|tasks| format!(" has={}", listed(sent(tasks))))
        .unwrap_or_default();
    let copies = role("standby", sent(reply.standby_tasks.as_deref().unwrap_or_default()))
        + &role("warmup", sent(reply.warmup_tasks.as_deref().unwrap_or_default()));
    let status = reply.status.iter().flatten();
    let status = status.map(|one| format!("\n  status {}: {}", one.status_code, one.status_detail));
    let missing = answer
        .missing
        .iter()
        .map(|topic| format!("\n  needs {}={}", topic.name, topic.num_partitions));
    let endpoints = reply.partitions_by_user_endpoint.iter().flatten().map(|one| {
        let partitions =
            |all: &[vltava_protocol::wire::messages::streams_group_heartbeat::TopicPartition]| {
                let of_topic = all.iter().map(|one| format!(" {}{:?}", one.topic, one.partitions));
                of_topic.collect::<String>()
            };
        format!(
            "\n  {}:{} answers for{}; copies{}",
            one.user_endpoint.host,
            one.user_endpoint.port,
            partitions(&one.active_partitions),
            partitions(&one.standby_partitions)
        )
    });
    format!(
        "streams member={} epoch={} interval={}{active}{copies}{}{}{}",
        reply.member_id,
        reply.member_epoch,
        reply.heartbeat_interval_ms,
        status.collect::<String>(),
        missing.collect::<String>(),
        endpoints.collect::<String>(),
    )
}

pub(in crate::tests) fn show_described(groups: &[describe::DescribedGroup]) -> String {
    let tasks = |assignment: &describe::Assignment| {
        let ids = |tasks: &[describe::TaskIds], name: &str| {
            role(name, tasks.iter().map(|ids| (&ids.subtopology_id, &ids.partitions)))
        };
        ids(&assignment.active_tasks, "active")
            + &ids(&assignment.standby_tasks, "standby")
            + &ids(&assignment.warmup_tasks, "warmup")
    };
    let member = |member: &describe::Member| {
        format!(
            "\n  {} epoch={} process={} has{} is to have{}",
            member.member_id,
            member.member_epoch,
            member.process_id,
            tasks(&member.assignment),
            tasks(&member.target_assignment)
        )
    };
    let group = |group: &describe::DescribedGroup| {
        let topics =
            group.topology.iter().flat_map(|one| one.subtopologies.iter().flatten()).map(|one| {
                let internal = one
                    .repartition_source_topics
                    .iter()
                    .chain(&one.state_changelog_topics)
                    .map(|topic| format!(" {}={}", topic.name, topic.partitions))
                    .collect::<String>();
                format!(
                    "\n  subtopology {} {}{internal}",
                    one.subtopology_id,
                    one.source_topics.join(",")
                )
            });
        let error = group.error_message.as_ref().map(|text| format!(" {text:?}"));
        format!(
            "describe {} {} {} epoch={} assigned={}{}{}{}",
            group.group_id,
            code(group.error_code),
            group.group_state,
            group.group_epoch,
            group.assignment_epoch,
            error.unwrap_or_default(),
            topics.collect::<String>(),
            group.members.iter().map(member).collect::<String>()
        )
    };
    groups.iter().map(group).collect::<Vec<_>>().join("\n")
}

/// Formats a record of a streams group.
pub(in crate::tests) fn show_record(key: &GroupKey, value: Option<&GroupValue>) -> String {
    let value = show_value(value);
    match key {
        GroupKey::StreamsGroupMetadata(key) => format!("epoch {}{value}", key.group_id),
        GroupKey::StreamsGroupTopology(key) => format!("topology {}{value}", key.group_id),
        GroupKey::StreamsGroupTargetAssignmentMetadata(key) => {
            format!("assignment {}{value}", key.group_id)
        }
        GroupKey::StreamsGroupMemberMetadata(key) => {
            format!("member {} {}{value}", key.group_id, key.member_id)
        }
        GroupKey::StreamsGroupTargetAssignmentMember(key) => {
            format!("target {} {}{value}", key.group_id, key.member_id)
        }
        GroupKey::StreamsGroupCurrentMemberAssignment(key) => {
            format!("current {} {}{value}", key.group_id, key.member_id)
        }
        key => format!("{key:?}{value}"),
    }
}

fn show_value(value: Option<&GroupValue>) -> String {
    match value {
        None => " gone".into(),
        Some(GroupValue::StreamsGroupMetadata(value)) => {
            let configs = value
                .last_assignment_configs
                .iter()
                .flatten()
                .map(|one| format!(" {}={}", one.key, one.value));
            let validated = value.validated_topology_epoch;
            format!(" {} topology={validated}{}", value.epoch, configs.collect::<String>())
        }
        Some(GroupValue::StreamsGroupTopology(value)) => {
            format!(" {} subtopologies={}", value.epoch, value.subtopologies.len())
        }
        Some(GroupValue::StreamsGroupTargetAssignmentMetadata(value)) => {
            let at = value.assignment_timestamp;
            let at = if at == 0 { "never".into() } else { (at - BEGIN).to_string() };
            format!(" {} at={at}", value.assignment_epoch)
        }
        Some(GroupValue::StreamsGroupMemberMetadata(value)) => {
            let instance = value.instance_id.as_ref().map(|one| format!(" instance={one}"));
            format!(
                " process={} topology={}{}",
                value.process_id,
                value.topology_epoch,
                instance.unwrap_or_default()
            )
        }
        Some(GroupValue::StreamsGroupTargetAssignmentMember(value)) => {
            let ids = |tasks: &[TargetTaskIds], name: &str| {
                role(name, tasks.iter().map(|ids| (&ids.subtopology_id, &ids.partitions)))
            };
            ids(&value.active_tasks, "active") + &ids(&value.standby_tasks, "standby")
        }
        Some(GroupValue::StreamsGroupCurrentMemberAssignment(value)) => show_current(value),
        Some(value) => format!(" {value:?}"),
    }
}

fn show_current(value: &StreamsGroupCurrentMemberAssignmentValue) -> String {
    let active = |tasks: &[StoredTaskIds], name: &str| {
        let all: Vec<String> = tasks
            .iter()
            .flat_map(|ids| {
                let epochs = ids.assignment_epochs.iter().flatten();
                let of_task = |(id, epoch)| format!("{}_{id}@{epoch}", ids.subtopology_id);
                ids.partitions.iter().zip(epochs).map(of_task).collect::<Vec<_>>()
            })
            .collect();
        if all.is_empty() { String::new() } else { format!(" {name}={}", all.join(",")) }
    };
    let copies = |tasks: &[StoredTaskIds], name: &str| {
        role(name, tasks.iter().map(|ids| (&ids.subtopology_id, &ids.partitions)))
    };
    [
        format!(
            " {} after {} {}",
            value.member_epoch,
            value.previous_member_epoch,
            show_state(value.state, GroupKind::Streams)
        ),
        active(&value.active_tasks, "active"),
        copies(&value.standby_tasks, "standby"),
        copies(&value.warmup_tasks, "warmup"),
        active(&value.active_tasks_pending_revocation, "revoking"),
        copies(&value.standby_tasks_pending_revocation, "revoking-standby"),
        copies(&value.warmup_tasks_pending_revocation, "revoking-warmup"),
    ]
    .concat()
}
