//! ListGroups, DescribeGroups and DeleteGroups.
//!
//! Answered from memory, which is ahead of the log: a group is listed even if its first record is not committed yet.
//! Deleting a group writes tombstones, the offsets' first. The group disappears when those are committed.

use std::collections::HashSet;
use std::sync::Arc;

use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::PartitionId;
use vltava_protocol::wire::messages::delete_groups::DeletableGroupResult;
use vltava_protocol::wire::messages::describe_groups::DescribedGroup;
use vltava_protocol::wire::messages::list_groups::{
    ListGroupsRequest, ListGroupsResponse, ListedGroup,
};

use crate::classic::{ClassicGroup, State};
use crate::machine::{Group, GroupMachine};
use crate::offsets::Committed;
use crate::records;
use crate::request::Surveyed;
use crate::step::Step;

/// The filters of ListGroups by state and type. An empty filter matches all.
#[derive(Debug, Default)]
pub struct Filters {
    /// The group states to list, in lower case.
    states: HashSet<String>,
    types: HashSet<String>,
}

impl Filters {
    /// The filters of a request.
    pub fn new(request: &ListGroupsRequest) -> Self {
        let states = request.states_filter.iter().map(|state| state.trim().to_lowercase());
        let types = request.types_filter.iter().map(|kind| kind.to_lowercase());
        Self { states: states.collect(), types: types.collect() }
    }

    fn pass(&self, group: &Group) -> bool {
        let Self { states, types } = self;
        (states.is_empty() || states.contains(&group.state_name().to_lowercase()))
            && (types.is_empty() || types.contains(group.kind().name()))
    }
}

/// The state of a group that does not exist.
const DEAD: &str = "Dead";

impl GroupMachine {
    /// The groups that match, by name.
    pub(super) fn list(&self, filters: &Filters) -> ListGroupsResponse {
        let passing = self.groups.iter().filter(|(_, group)| filters.pass(group));
        let mut groups: Vec<ListedGroup> = passing.map(listed).collect();
        groups.sort_by(|a, b| a.group_id.cmp(&b.group_id));
        ListGroupsResponse { groups, ..ListGroupsResponse::default() }
    }

    /// The state of every group.
    pub(super) fn survey(&self) -> Vec<Surveyed> {
        let surveyed = |(id, group): (&Arc<str>, &Group)| {
            let topics = || self.offsets.of_group(id).into_iter().flatten();
            let is_read =
                |topic: &&Arc<str>| group.member_count() > 0 && self.is_subscribed(id, topic);
            let commits = topics().flat_map(|(_, partitions)| partitions.values());
            let offsets = topics().flat_map(|(topic, partitions)| {
                let offset = |(partition, committed): (&PartitionId, &Committed)| {
                    (topic.clone(), *partition, committed.offset)
                };
                partitions.iter().map(offset)
            });
            Surveyed {
                group_id: id.clone(),
                state: group.state_name(),
                protocol: group.kind().name(),
                members: group.member_count(),
                offsets: offsets.collect(),
                subscribed: topics().map(|(topic, _)| topic).filter(is_read).cloned().collect(),
                committed_at: commits.map(|committed| committed.commit_timestamp).max(),
            }
        };
        self.groups.iter().map(surveyed).collect()
    }

    /// Describes a classic group.
    pub(super) fn describe(&self, group_id: &str, version: i16) -> DescribedGroup {
        let message = match self.groups.get(group_id) {
            Some(Group::Classic(group)) => return described(group),
            Some(_) => format!("Group {group_id} is not a classic group."),
            None => format!("Group {group_id} not found."),
        };
        let mut answer = DescribedGroup {
            group_id: group_id.into(),
            group_state: DEAD.into(),
            ..DescribedGroup::default()
        };
        if version >= 6 {
            answer.error_code = ErrorCode::GroupIdNotFound.code();
            answer.error_message = Some(message);
        }
        answer
    }

    /// Deletes a group without members, and its offsets.
    pub(super) fn delete(&mut self, group_id: &str, step: &mut Step) -> DeletableGroupResult {
        let checked = self.check_delete(group_id);
        let code = checked
            .and_then(|()| self.write_offset_tombstones(group_id, step))
            .err()
            .unwrap_or(ErrorCode::None);
        if code == ErrorCode::None {
            self.write_tombstones(group_id, step);
        }
        DeletableGroupResult {
            group_id: group_id.into(),
            error_code: code.code(),
            ..DeletableGroupResult::default()
        }
    }

    /// Writes tombstones for all offsets of a group, or for none if they exceed a batch.
    fn write_offset_tombstones(&self, group_id: &str, step: &mut Step) -> Result<(), ErrorCode> {
        let before = step.out.records.len();
        for (topic, partition) in self.offsets.partitions(group_id) {
            step.record(records::offset_tombstone(group_id, &topic, partition));
            if step.is_too_large() {
                step.go_back_to(before);
                return Err(ErrorCode::UnknownServerError);
            }
        }
        step.metrics.deletions.add((step.out.records.len() - before) as u64);
        Ok(())
    }

    fn check_delete(&self, group_id: &str) -> Result<(), ErrorCode> {
        match self.groups.get(group_id) {
            None => Err(ErrorCode::GroupIdNotFound),
            Some(group) if !group.is_empty() => Err(ErrorCode::NonEmptyGroup),
            Some(_) => Ok(()),
        }
    }

    /// Writes the tombstones of the group itself.
    pub(super) fn write_tombstones(&mut self, group_id: &str, step: &mut Step) {
        match self.groups.get(group_id) {
            Some(Group::Classic(_)) => step.record(records::group_tombstone(group_id)),
            other => {
                let Some(group) = other.and_then(Group::modern) else { return };
                group.tombstones(&mut step.out.records);
                // Remove the group from memory now, without waiting for its tombstone to commit.
                self.groups.remove(group_id);
            }
        }
    }
}

fn listed((group_id, group): (&Arc<str>, &Group)) -> ListedGroup {
    let protocol_type = match group {
        Group::Classic(group) => group.protocol_type.clone().unwrap_or_default(),
        other => other.kind().name().into(),
    };
    ListedGroup {
        group_id: group_id.as_ref().into(),
        protocol_type,
        group_state: group.state_name().into(),
        group_type: group.kind().name().into(),
        ..ListedGroup::default()
    }
}

fn described(group: &ClassicGroup) -> DescribedGroup {
    let protocol = if group.state == State::Stable { group.protocol.as_deref() } else { None };
    DescribedGroup {
        group_id: group.id.as_ref().into(),
        group_state: group.state.name().into(),
        protocol_type: group.protocol_type.clone().unwrap_or_default(),
        protocol_data: protocol.unwrap_or_default().into(),
        members: group.members.values().map(|member| member.described(protocol)).collect(),
        ..DescribedGroup::default()
    }
}
