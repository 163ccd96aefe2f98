//! Keys and values of streams groups, in the format of Kafka 4.4.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::member::{Current, Profile};
use super::protocol::Streams;
use super::tasks::{AssignedTasks, TaskId, TaskSet, Tasks, grouped, subtopology_tasks};
use crate::kind::GroupKind;
use crate::modern::member::MemberState;
use crate::modern::records::{Change, change_records, group_records};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::wire::stored::group::{
    Endpoint, GroupKey, GroupValue, KeyValue, StreamsGroupCurrentMemberAssignmentKey,
    StreamsGroupCurrentMemberAssignmentValue, StreamsGroupMemberMetadataKey,
    StreamsGroupMemberMetadataValue, StreamsGroupMetadataKey, StreamsGroupMetadataValue,
    StreamsGroupTargetAssignmentMemberKey, StreamsGroupTargetAssignmentMemberValue,
    StreamsGroupTargetAssignmentMetadataKey, StreamsGroupTargetAssignmentMetadataValue,
    StreamsGroupTopologyKey, StreamsGroupTopologyValue, TargetTaskIds, TaskIds,
};

change_records! {
    Streams;
    Profile: StreamsGroupMemberMetadata(StreamsGroupMemberMetadataKey)
        by write_member, read_member;
    Target: StreamsGroupTargetAssignmentMember(StreamsGroupTargetAssignmentMemberKey)
        by write_target, read_target;
    Current: StreamsGroupCurrentMemberAssignment(StreamsGroupCurrentMemberAssignmentKey)
        by write_current, read_current;
    => TargetEpoch: StreamsGroupTargetAssignmentMetadata(
        StreamsGroupTargetAssignmentMetadataKey, StreamsGroupTargetAssignmentMetadataValue
    );
}

group_records! {
    /// The group's epoch, the hash of its topics, and the settings of its assignment.
    metadata(): StreamsGroupMetadataKey => StreamsGroupMetadataValue;
    /// The topology.
    topology(): StreamsGroupTopologyKey => StreamsGroupTopologyValue;
}

/// Converts what a member has reported about itself to the value of its metadata record.
fn write_member(profile: &Profile) -> StreamsGroupMemberMetadataValue {
    let tags = profile.client_tags.iter().map(|(key, value)| KeyValue {
        key: key.clone(),
        value: value.clone(),
        ..Default::default()
    });
    let endpoint = profile.endpoint.as_ref().map(|(host, port)| Endpoint {
        host: host.clone(),
        port: *port,
        ..Default::default()
    });

    StreamsGroupMemberMetadataValue {
        instance_id: profile.instance_id.as_deref().map(Into::into),
        rack_id: profile.rack_id.clone(),
        client_id: profile.client_id.clone(),
        client_host: profile.client_host.clone(),
        rebalance_timeout_ms: profile.rebalance_timeout_ms,
        topology_epoch: profile.topology_epoch,
        process_id: profile.process_id.as_ref().into(),
        user_endpoint: endpoint,
        client_tags: tags.collect(),
        ..Default::default()
    }
}

fn read_member(value: StreamsGroupMemberMetadataValue) -> Arc<Profile> {
    Arc::new(Profile {
        instance_id: value.instance_id.map(Into::into),
        rack_id: value.rack_id,
        client_id: value.client_id,
        client_host: value.client_host,
        rebalance_timeout_ms: value.rebalance_timeout_ms,
        topology_epoch: value.topology_epoch,
        process_id: value.process_id.into(),
        endpoint: value.user_endpoint.map(|endpoint| (endpoint.host, endpoint.port)),
        client_tags: value.client_tags.into_iter().map(|tag| (tag.key, tag.value)).collect_map(),
    })
}

fn write_target(target: &Tasks) -> StreamsGroupTargetAssignmentMemberValue {
    StreamsGroupTargetAssignmentMemberValue {
        active_tasks: write_target_tasks(&target.active),
        standby_tasks: write_target_tasks(&target.standby),
        warmup_tasks: write_target_tasks(&target.warmup),
        ..Default::default()
    }
}

fn write_target_tasks(tasks: &TaskSet) -> Vec<TargetTaskIds> {
    grouped(tasks)
        .into_iter()
        .map(|(subtopology_id, partitions)| TargetTaskIds {
            subtopology_id,
            partitions,
            ..Default::default()
        })
        .collect()
}

fn read_target(value: StreamsGroupTargetAssignmentMemberValue) -> Tasks {
    Tasks {
        active: read_target_tasks(&value.active_tasks),
        standby: read_target_tasks(&value.standby_tasks),
        warmup: read_target_tasks(&value.warmup_tasks),
    }
}

fn read_target_tasks(tasks: &[TargetTaskIds]) -> TaskSet {
    tasks.iter().flat_map(|ids| subtopology_tasks(&ids.subtopology_id, &ids.partitions)).collect()
}

fn write_current(current: &Current) -> StreamsGroupCurrentMemberAssignmentValue {
    StreamsGroupCurrentMemberAssignmentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        state: current.state.code(GroupKind::Streams),
        active_tasks: write_active(&current.assigned.active),
        standby_tasks: write_copies(&current.assigned.standby),
        warmup_tasks: write_copies(&current.assigned.warmup),
        active_tasks_pending_revocation: write_active(&current.revoking.active),
        standby_tasks_pending_revocation: write_copies(&current.revoking.standby),
        warmup_tasks_pending_revocation: write_copies(&current.revoking.warmup),
        ..Default::default()
    }
}

fn read_current(value: StreamsGroupCurrentMemberAssignmentValue) -> Current {
    let epoch = value.member_epoch;
    Current {
        epoch,
        previous_epoch: value.previous_member_epoch,
        state: MemberState::from_code(value.state, GroupKind::Streams),
        assigned: AssignedTasks {
            active: read_active(&value.active_tasks, epoch),
            standby: read_copies(&value.standby_tasks),
            warmup: read_copies(&value.warmup_tasks),
        },
        revoking: AssignedTasks {
            active: read_active(&value.active_tasks_pending_revocation, epoch),
            standby: read_copies(&value.standby_tasks_pending_revocation),
            warmup: read_copies(&value.warmup_tasks_pending_revocation),
        },
    }
}

fn write_active(tasks: &BTreeMap<TaskId, i32>) -> Vec<TaskIds> {
    // Grouping keeps the order of the tasks, so each group takes the next epochs.
    let mut epochs = tasks.values().copied();
    let groups = grouped(tasks.keys()).into_iter();
    let ids = groups.map(|(subtopology_id, partitions)| TaskIds {
        subtopology_id,
        assignment_epochs: Some(epochs.by_ref().take(partitions.len()).collect()),
        partitions,
        ..Default::default()
    });
    ids.collect()
}

fn write_copies(tasks: &TaskSet) -> Vec<TaskIds> {
    grouped(tasks)
        .into_iter()
        .map(|(subtopology_id, partitions)| TaskIds {
            subtopology_id,
            partitions,
            assignment_epochs: None,
            ..Default::default()
        })
        .collect()
}

/// Reads active tasks with the epochs at which they were assigned. Records of Kafka 4.1 and 4.2
/// have no such epochs, so the member's `epoch` is used.
fn read_active(tasks: &[TaskIds], epoch: i32) -> BTreeMap<TaskId, i32> {
    let mut active = BTreeMap::new();
    for ids in tasks {
        let subtopology: Arc<str> = ids.subtopology_id.as_str().into();
        let epochs = ids.assignment_epochs.as_deref().unwrap_or_default();
        for (index, partition) in ids.partitions.iter().enumerate() {
            let since = epochs.get(index).copied().unwrap_or(epoch);
            active.insert(TaskId::new(&subtopology, *partition), since);
        }
    }
    active
}

fn read_copies(tasks: &[TaskIds]) -> TaskSet {
    tasks.iter().flat_map(|ids| subtopology_tasks(&ids.subtopology_id, &ids.partitions)).collect()
}
