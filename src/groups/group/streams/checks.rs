//! Checks heartbeats, with Kafka's errors in Kafka's order. Changes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::configure::ConfiguredTopology;
use super::group::StreamsGroup;
use super::member::Member;
use super::tasks::{TaskId, Tasks, of_subtopology};
use super::topology::invalid;
use crate::error::{ApiError, ErrorCode};
use crate::group::kind::GroupKind;
use crate::group::modern::checks::{self as modern, fenced, is_blank};
use crate::group::modern::member::LEFT_FOR_A_WHILE;
use crate::wire::messages::streams_group_heartbeat::{
    StreamsGroupHeartbeatRequest, TaskIds, TaskOffset, Topology,
};

fn bad(text: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, text)
}

/// Checks the fields of the request.
pub(super) fn check(request: &StreamsGroupHeartbeatRequest) -> Result<(), ApiError> {
    let subtopologies = request.topology.iter().flat_map(|topology| &topology.subtopologies);
    if subtopologies.into_iter().any(|one| !one.source_topic_regex.is_empty()) {
        return Err(bad("Regular expressions for source topics are not supported yet."));
    }
    if request.member_id.trim().is_empty() {
        return Err(bad("MemberId can't be empty."));
    }
    if request.group_id.trim().is_empty() {
        return Err(bad("GroupId can't be empty."));
    }
    if is_blank(&request.instance_id) {
        return Err(bad("InstanceId can't be empty."));
    }
    if is_blank(&request.rack_id) {
        return Err(bad("RackId can't be empty."));
    }
    match request.member_epoch {
        0 => check_join(request)?,
        LEFT_FOR_A_WHILE if request.instance_id.is_none() => {
            return Err(bad("InstanceId can't be null."));
        }
        epoch if epoch < LEFT_FOR_A_WHILE => {
            let text = format!("MemberEpoch is {epoch}, but must be greater than or equal to -2.");
            return Err(bad(text));
        }
        _ => {}
    }
    let roles = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks];
    if roles.iter().any(|tasks| tasks.is_some()) && roles.iter().any(|tasks| tasks.is_none()) {
        return Err(bad("If one task-type is non-null, all must be non-null."));
    }
    if request.member_epoch != 0 && request.topology.is_some() {
        return Err(bad("Topology can only be provided when (re-)joining."));
    }
    Ok(())
}

fn check_join(request: &StreamsGroupHeartbeatRequest) -> Result<(), ApiError> {
    if request.rebalance_timeout_ms == -1 {
        return Err(bad("RebalanceTimeoutMs must be provided in first request."));
    }
    let roles = [
        ("Active", &request.active_tasks),
        ("Standby", &request.standby_tasks),
        ("Warmup", &request.warmup_tasks),
    ];
    for (role, tasks) in roles {
        if tasks.as_ref().is_none_or(|tasks| !tasks.is_empty()) {
            return Err(bad(format!("{role}Tasks must be empty when (re-)joining.")));
        }
    }
    match &request.topology {
        Some(topology) => check_changelogs(topology),
        None => Err(bad("Topology must be non-null when (re-)joining.")),
    }
}

fn check_changelogs(topology: &Topology) -> Result<(), ApiError> {
    let mut topics = topology.subtopologies.iter().flat_map(|one| &one.state_changelog_topics);
    let Some(topic) = topics.find(|topic| topic.partitions != 0) else { return Ok(()) };
    Err(invalid(format!(
        "Changelog topic {} must have an undefined partition count, but it is set to {}.",
        topic.name, topic.partitions
    )))
}

/// Checks that the group has room for the member.
pub(super) fn check_room(
    group: &StreamsGroup,
    request: &StreamsGroupHeartbeatRequest,
    size_max: usize,
) -> Result<(), ApiError> {
    let is_known = |instance: &String| group.static_member(instance).is_some();
    if request.instance_id.as_ref().is_some_and(is_known) {
        return Ok(());
    }
    modern::check_room(GroupKind::Streams, &group.members, &request.member_id, size_max)
}

/// Checks a member's epoch. The previous epoch is accepted if the member may have missed the current one.
pub(super) fn check_epoch(
    member: &Member,
    request: &StreamsGroupHeartbeatRequest,
) -> Result<(), ApiError> {
    let (epoch, known) = (request.member_epoch, member.current.epoch);
    let refuse = |which: &str| Err(fenced(GroupKind::Streams, which, epoch, &format!("({known})")));
    let held = &member.current.held;
    let is_late_answer = || {
        epoch == member.current.previous_epoch
            && owned(request).is_some_and(|owned| {
                owned.active.iter().all(|task| held.active.contains_key(task))
                    && owned.standby.is_subset(&held.standby)
                    && owned.warmup.is_subset(&held.warmup)
            })
    };
    match epoch {
        // The member joins anew, whatever its epoch was.
        0 => Ok(()),
        _ if epoch > known => refuse("greater"),
        _ if epoch < known && !is_late_answer() => refuse("smaller"),
        _ => Ok(()),
    }
}

/// The tasks that the member reports; none without a report.
pub(super) fn owned(request: &StreamsGroupHeartbeatRequest) -> Option<Tasks> {
    let read = |tasks: &Option<Vec<TaskIds>>| {
        let tasks = tasks.as_ref()?.iter();
        Some(tasks.flat_map(|ids| of_subtopology(&ids.subtopology_id, &ids.partitions)).collect())
    };
    Some(Tasks {
        active: read(&request.active_tasks)?,
        standby: read(&request.standby_tasks)?,
        warmup: read(&request.warmup_tasks)?,
    })
}

/// Checks that the reported tasks exist.
pub(super) fn check_tasks(
    request: &StreamsGroupHeartbeatRequest,
    configured: &ConfiguredTopology,
) -> Result<(), ApiError> {
    if configured.problem.is_some() {
        return Ok(());
    }
    let roles = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks];
    for ids in roles.into_iter().flatten().flatten() {
        let id = &ids.subtopology_id;
        let Some(subtopology) = configured.subtopologies.get(id.as_str()) else {
            return Err(bad(format!("Subtopology {id} does not exist in the topology.")));
        };
        let tasks = subtopology.tasks;
        if let Some(task) = ids.partitions.iter().find(|task| !(0..tasks).contains(*task)) {
            return Err(bad(format!(
                "Task {task} for subtopology {id} is invalid. Number of tasks for this subtopology: {tasks}"
            )));
        }
    }
    Ok(())
}

/// Reads the offsets that a member reports for tasks. Those of unknown tasks are left out, so that their number is
/// bounded.
pub(super) fn read_offsets(
    reported: &[TaskOffset],
    configured: &ConfiguredTopology,
) -> Result<BTreeMap<TaskId, i64>, ApiError> {
    let mut offsets = BTreeMap::new();
    for one in reported {
        let (id, partition) = (&one.subtopology_id, one.partition);
        let Some((id, subtopology)) = configured.subtopologies.get_key_value(id.as_str()) else {
            continue;
        };
        let is_new = !(0..subtopology.tasks).contains(&partition)
            || offsets.insert(TaskId::new(id, partition), one.offset).is_none();
        if !is_new {
            return Err(bad(format!(
                "Task offsets contain a duplicate entry for subtopology {id} and partition {partition}."
            )));
        }
    }
    Ok(offsets)
}

/// The error for a member that the group does not have.
pub(super) fn unknown_member(group_id: &Arc<str>, member_id: &str) -> ApiError {
    let text = format!("Member {member_id} is not a member of group {group_id}.");
    ApiError::new(ErrorCode::UnknownMemberId, text)
}

pub(super) fn unknown_instance(instance: &str) -> ApiError {
    ApiError::new(ErrorCode::UnknownMemberId, format!("Instance id {instance} is unknown."))
}
