//! The state of one streams group. Each change updates memory and writes a record, or replays that record with the same
//! code.
//!
//! Decides nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::configure::ConfiguredTopology;
use super::member::{Current, Member, Profile};
use super::records;
use super::tasks::{TaskId, Tasks};
use super::topology::Topology;
use super::volatile::Volatile;
use crate::coordinator::machine::StoredRecord;
use crate::group::modern::epochs::Epochs;
use crate::group::modern::owners::Owners;
use crate::group::modern::records::common_writers;
use crate::wire::stored::group::{
    GroupKey, GroupValue, LastAssignmentConfig, StreamsGroupMetadataValue,
    StreamsGroupTargetAssignmentMetadataValue,
};

/// The state of a streams group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    /// No members.
    Empty,
    /// Topics of the topology are missing or do not fit.
    NotReady,
    /// The target assignment is older than the group's epoch.
    Assigning,
    /// Some members have not reached the target assignment.
    Reconciling,
    /// All members have their target assignment.
    Stable,
}

impl State {
    /// Kafka's name.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::NotReady => "NotReady",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
        }
    }
}

/// The basis of the group's epoch, besides its topics. A change of any of it raises the epoch.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Basis {
    /// The epoch of the topology if its topics fit, or -1.
    pub(crate) validated_topology_epoch: i32,
    /// The settings of the assignment.
    pub(crate) configs: BTreeMap<String, String>,
}

/// A streams group.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct StreamsGroup {
    pub(crate) id: Arc<str>,
    pub(crate) epochs: Epochs,
    pub(crate) basis: Basis,
    /// The last record of the group, with fields that only Kafka uses.
    stored: StreamsGroupMetadataValue,
    pub(crate) topology: Option<Arc<Topology>>,
    pub(crate) members: BTreeMap<Arc<str>, Member>,
    /// The member ids of static members, by instance id.
    instances: BTreeMap<Arc<str>, Arc<str>>,
    pub(super) targets: BTreeMap<Arc<str>, Tasks>,
    /// The owner of each active task. A member owns a task until it has given it up.
    owners: Owners<TaskId>,
    /// State without records.
    pub(crate) volatile: Volatile,
}

common_writers!(StreamsGroup, StreamsGroupTargetAssignmentMetadataValue, Tasks);

impl StreamsGroup {
    /// A group without members.
    pub(crate) fn new(id: Arc<str>) -> Self {
        Self {
            id,
            // As in Kafka. Members that wait for the first assignment get epoch 1: with 0 they would have to join
            // again.
            epochs: Epochs { group: 1, assignment: 1, ..Epochs::default() },
            basis: Basis { validated_topology_epoch: -1, ..Basis::default() },
            stored: StreamsGroupMetadataValue::default(),
            topology: None,
            members: BTreeMap::new(),
            instances: BTreeMap::new(),
            targets: BTreeMap::new(),
            owners: Owners::default(),
            volatile: Volatile::default(),
        }
    }

    /// The group's state.
    pub(crate) fn state(&self) -> State {
        let validated = self.basis.validated_topology_epoch;
        let is_settled = |member: &Member| member.current.is_reconciled_to(self.epochs.assignment);
        if self.members.is_empty() {
            State::Empty
        } else if self.topology.as_ref().is_none_or(|topology| topology.epoch != validated) {
            State::NotReady
        } else if self.epochs.is_assignment_due() {
            State::Assigning
        } else if self.members.values().all(is_settled) {
            State::Stable
        } else {
            State::Reconciling
        }
    }

    /// The target assignment of a member.
    pub(crate) fn target(&self, member_id: &str) -> Option<&Tasks> {
        self.targets.get(member_id)
    }

    /// The member that has an active task.
    pub(crate) fn owner(&self, task: &TaskId) -> Option<&Member> {
        self.members.get(self.owners.owner(task)?)
    }

    /// The member with this instance id.
    pub(crate) fn static_member(&self, instance_id: &str) -> Option<&Member> {
        self.members.get(self.instances.get(instance_id)?)
    }

    /// The topology as it fits the topics; none until a heartbeat has looked at them.
    pub(crate) fn configured(&self) -> Option<&Arc<ConfiguredTopology>> {
        self.volatile.configured.as_ref()
    }

    // Changes that write a record.

    pub(crate) fn write_epoch(
        &mut self,
        epoch: i32,
        metadata_hash: i64,
        basis: Basis,
        out: &mut Vec<StoredRecord>,
    ) {
        let config = |(key, value): (&String, &String)| LastAssignmentConfig {
            key: key.clone(),
            value: value.clone(),
            ..Default::default()
        };
        self.stored = StreamsGroupMetadataValue {
            epoch,
            metadata_hash,
            validated_topology_epoch: basis.validated_topology_epoch,
            last_assignment_configs: Some(basis.configs.iter().map(config).collect()),
            ..self.stored.clone()
        };
        self.epochs.raise(epoch, metadata_hash);
        self.basis = basis;
        out.push(records::metadata(&self.id, Some(self.stored.clone())));
    }

    pub(crate) fn write_topology(&mut self, topology: Arc<Topology>, out: &mut Vec<StoredRecord>) {
        out.push(records::topology(&self.id, Some(topology.write())));
        self.topology = Some(topology);
    }

    pub(crate) fn write_member(
        &mut self,
        member_id: &Arc<str>,
        profile: Arc<Profile>,
        out: &mut Vec<StoredRecord>,
    ) {
        let value = records::write_member(&profile);
        out.push(records::member(&self.id, member_id, Some(value)));
        self.describe(member_id, profile);
    }

    pub(crate) fn write_current(
        &mut self,
        member_id: &Arc<str>,
        current: Current,
        out: &mut Vec<StoredRecord>,
    ) {
        let value = records::write_current(&current);
        out.push(records::current(&self.id, member_id, Some(value)));
        self.move_to(member_id, current);
    }

    pub(crate) fn write_removal(&mut self, member_id: &str, out: &mut Vec<StoredRecord>) {
        self.write_member_tombstones(member_id, out);
        self.remove(member_id);
    }

    // Changes in memory.

    fn describe(&mut self, member_id: &Arc<str>, profile: Arc<Profile>) {
        let id = member_id.clone();
        let member = self.members.entry(id).or_insert_with(|| Member::new(member_id.clone()));
        let before = std::mem::replace(&mut member.profile, profile);
        let instance = member.profile.instance_id.clone();
        self.forget_instance(member_id, &before);
        if let Some(instance) = instance {
            self.instances.insert(instance, member_id.clone());
        }
    }

    fn forget_instance(&mut self, member_id: &str, profile: &Profile) {
        if let Some(instance) = &profile.instance_id
            && self.instances.get(instance).is_some_and(|owner| owner.as_ref() == member_id)
        {
            self.instances.remove(instance);
        }
    }

    fn move_to(&mut self, member_id: &Arc<str>, current: Current) {
        // Kafka writes the member first, but compaction may have removed that record.
        let id = member_id.clone();
        let member = self.members.entry(id).or_insert_with(|| Member::new(member_id.clone()));
        let before = std::mem::replace(&mut member.current, current);
        let now: Vec<TaskId> = member.current.active().cloned().collect();
        self.owners.release(before.active().cloned(), member_id);
        self.owners.take(now.into_iter(), member_id);
    }

    fn remove(&mut self, member_id: &str) {
        self.targets.remove(member_id);
        if let Some(member) = self.members.remove(member_id) {
            self.owners.release(member.current.active().cloned(), member_id);
            self.forget_instance(member_id, &member.profile);
        }
        self.volatile.offsets.remove(member_id);
    }

    /// Replays the record of the group.
    pub(super) fn replay_metadata(&mut self, value: StreamsGroupMetadataValue) {
        let configs = value.last_assignment_configs.iter().flatten();
        (self.epochs.group, self.epochs.metadata_hash) = (value.epoch, value.metadata_hash);
        self.basis = Basis {
            validated_topology_epoch: value.validated_topology_epoch,
            configs: configs.map(|one| (one.key.clone(), one.value.clone())).collect(),
        };
        self.stored = value;
    }

    pub(super) fn replay_member(&mut self, key: GroupKey, value: Option<GroupValue>) {
        match (key, value) {
            (
                GroupKey::StreamsGroupMemberMetadata(key),
                Some(GroupValue::StreamsGroupMemberMetadata(value)),
            ) => self.describe(&key.member_id.into(), Arc::new(records::read_member(value))),
            (GroupKey::StreamsGroupMemberMetadata(key), None) => self.remove(&key.member_id),
            (
                GroupKey::StreamsGroupTargetAssignmentMember(key),
                Some(GroupValue::StreamsGroupTargetAssignmentMember(value)),
            ) => {
                self.targets.insert(key.member_id.into(), records::read_target(&value));
            }
            (GroupKey::StreamsGroupTargetAssignmentMember(key), None) => {
                self.targets.remove(key.member_id.as_str());
            }
            (
                GroupKey::StreamsGroupCurrentMemberAssignment(key),
                Some(GroupValue::StreamsGroupCurrentMemberAssignment(value)),
            ) => self.move_to(&key.member_id.into(), records::read_current(&value)),
            (GroupKey::StreamsGroupCurrentMemberAssignment(key), None)
                if self.members.contains_key(key.member_id.as_str()) =>
            {
                self.move_to(&key.member_id.into(), Current::default());
            }
            _ => {}
        }
    }
}
