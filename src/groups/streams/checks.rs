//! Checks heartbeats, with Kafka's errors in Kafka's order. Changes nothing.

use std::collections::BTreeMap;

use super::configure::ConfiguredTopology;
use super::tasks::{AssignedTasks, TaskId, Tasks, subtopology_tasks};
use super::topology::invalid as invalid_topology;
use crate::modern::checks::{Sender, invalid};
use crate::modern::member::LEFT_TEMPORARILY;
use vltava_protocol::error::ApiError;
use vltava_protocol::wire::messages::streams_group_heartbeat::{
    StreamsGroupHeartbeatRequest, TaskIds, TaskOffset, Topology,
};

pub(super) fn sender(request: &StreamsGroupHeartbeatRequest) -> Sender<'_> {
    Sender {
        group_id: &request.group_id,
        member_id: &request.member_id,
        instance_id: request.instance_id.as_deref(),
        epoch: request.member_epoch,
    }
}

/// Checks the fields of a heartbeat, without looking at the group.
pub(super) fn check(request: &StreamsGroupHeartbeatRequest) -> Result<(), ApiError> {
    let mut subtopologies = request.topology.iter().flat_map(|topology| &topology.subtopologies);
    if subtopologies.any(|subtopology| !subtopology.source_topic_regex.is_empty()) {
        return Err(invalid("Source topics must be named: a pattern is not supported."));
    }

    let needs_member_id = true;
    sender(request).check(needs_member_id, request.rack_id.as_deref())?;
    // Epoch 0 joins, -1 leaves, and -2 leaves temporarily, which only a static member can do.
    match request.member_epoch {
        0 => check_join(request)?,
        LEFT_TEMPORARILY if request.instance_id.is_none() => {
            return Err(invalid("InstanceId can't be null."));
        }
        epoch if epoch < LEFT_TEMPORARILY => {
            let text = format!("MemberEpoch {epoch} is below -2.");
            return Err(invalid(text));
        }
        _ => {}
    }

    let roles = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks];
    if roles.iter().any(|tasks| tasks.is_some()) && roles.iter().any(|tasks| tasks.is_none()) {
        return Err(invalid("Active, standby and warm-up tasks are sent together, or not at all."));
    }
    if request.member_epoch != 0 && request.topology.is_some() {
        return Err(invalid("Only a joining member sends its topology."));
    }
    Ok(())
}

/// Checks the first heartbeat of a member, which must have its topology and no tasks.
fn check_join(request: &StreamsGroupHeartbeatRequest) -> Result<(), ApiError> {
    if request.rebalance_timeout_ms == -1 {
        return Err(invalid("RebalanceTimeoutMs must be provided in first request."));
    }
    let roles = [
        ("Active", &request.active_tasks),
        ("Standby", &request.standby_tasks),
        ("Warmup", &request.warmup_tasks),
    ];
    for (role, tasks) in roles {
        if tasks.as_ref().is_none_or(|tasks| !tasks.is_empty()) {
            return Err(invalid(format!("{role}Tasks must be empty when (re-)joining.")));
        }
    }
    match &request.topology {
        Some(topology) => check_changelogs(topology),
        None => Err(invalid("A joining member must send its topology.")),
    }
}

fn check_changelogs(topology: &Topology) -> Result<(), ApiError> {
    let mut topics =
        topology.subtopologies.iter().flat_map(|subtopology| &subtopology.state_changelog_topics);
    let Some(topic) = topics.find(|topic| topic.partitions != 0) else { return Ok(()) };
    Err(invalid_topology(format!(
        "The changelog topic {} gets its number of partitions from its tasks, and cannot ask for {}.",
        topic.name, topic.partitions
    )))
}

/// Whether the request reports the member's tasks, and all of them are `assigned`.
pub(super) fn reports_only_assigned(
    request: &StreamsGroupHeartbeatRequest,
    assigned: &AssignedTasks,
) -> bool {
    owned(request).is_some_and(|owned| {
        owned.active.iter().all(|task| assigned.active.contains_key(task))
            && owned.standby.is_subset(&assigned.standby)
            && owned.warmup.is_subset(&assigned.warmup)
    })
}

/// The tasks that the member reports; none without a report.
pub(super) fn owned(request: &StreamsGroupHeartbeatRequest) -> Option<Tasks> {
    Some(Tasks {
        active: read_tasks(request.active_tasks.as_ref()?).collect(),
        standby: read_tasks(request.standby_tasks.as_ref()?).collect(),
        warmup: read_tasks(request.warmup_tasks.as_ref()?).collect(),
    })
}

fn read_tasks(tasks: &[TaskIds]) -> impl Iterator<Item = TaskId> {
    tasks.iter().flat_map(|ids| subtopology_tasks(&ids.subtopology_id, &ids.partitions))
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
            return Err(invalid(format!("Subtopology {id} does not exist in the topology.")));
        };
        let tasks = subtopology.tasks;
        if let Some(task) = ids.partitions.iter().find(|task| !(0..tasks).contains(*task)) {
            return Err(invalid(format!(
                "Subtopology {id} has {tasks} tasks, and no task {task}."
            )));
        }
    }
    Ok(())
}

/// Parses the task offsets that a member reports. Unknown tasks are dropped, to bound the number of
/// entries. A task that is listed twice is an error.
pub(super) fn read_offsets(
    reported: &[TaskOffset],
    configured: &ConfiguredTopology,
) -> Result<BTreeMap<TaskId, i64>, ApiError> {
    let mut offsets = BTreeMap::new();
    for entry in reported {
        let id = &entry.subtopology_id;
        let partition = entry.partition;
        let Some((id, subtopology)) = configured.subtopologies.get_key_value(id.as_str()) else {
            continue;
        };
        if !(0..subtopology.tasks).contains(&partition) {
            continue;
        }
        if offsets.insert(TaskId::new(id, partition), entry.offset).is_some() {
            return Err(invalid(format!("Task {partition} of subtopology {id} has two offsets.")));
        }
    }
    Ok(offsets)
}
