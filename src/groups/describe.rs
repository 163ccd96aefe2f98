//! ListGroups, DescribeGroups and DeleteGroups.
//!
//! Answered from memory, which is ahead of the log: a group is listed even if its first record is not committed yet.
//! Deleting a group writes tombstones, the offsets' first. The group disappears when those are committed.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use vltava_protocol::error::ErrorCode;
use vltava_protocol::topic_usage;
use vltava_protocol::wire::messages::delete_groups::DeletableGroupResult;
use vltava_protocol::wire::messages::describe_groups::DescribedGroup;
use vltava_protocol::wire::messages::list_groups::{
    ListGroupsRequest, ListGroupsResponse, ListedGroup,
};

use crate::classic::{ClassicGroup, State};
use crate::machine::{Group, GroupMachine};
use crate::records;
use crate::request::GroupSummary;
use crate::step::Step;

/// The filters of ListGroups by state and type. An empty filter matches all.
#[derive(Debug, Default)]
pub struct Filters {
    /// The group states to list, in lower case.
    states: HashSet<String>,
    types: HashSet<String>,
}

impl Filters {
    pub fn new(request: &ListGroupsRequest) -> Self {
        let states = request.states_filter.iter().map(|state| state.trim().to_lowercase());
        let types = request.types_filter.iter().map(|kind| kind.to_lowercase());
        Self { states: states.collect(), types: types.collect() }
    }

    fn matches(&self, group: &Group) -> bool {
        let Self { states, types } = self;
        (states.is_empty() || states.contains(&group.state_name().to_lowercase()))
            && (types.is_empty() || types.contains(group.kind().name()))
    }
}

/// The state of a group that does not exist.
const DEAD: &str = "Dead";

impl GroupMachine {
    /// Lists the groups that match `filters`, sorted by group id.
    pub(super) fn list(&self, filters: &Filters) -> ListGroupsResponse {
        let mut groups: Vec<ListedGroup> = self
            .groups
            .iter()
            .filter(|(_, group)| filters.matches(group))
            .map(|(group_id, group)| list_entry(group_id, group))
            .collect();
        groups.sort_by(|a, b| a.group_id.cmp(&b.group_id));
        ListGroupsResponse { groups, ..ListGroupsResponse::default() }
    }

    /// Summarizes every group and its offsets, for metrics.
    pub(super) fn survey(&self) -> Vec<GroupSummary> {
        self.groups.iter().map(|(group_id, group)| self.survey_group(group_id, group)).collect()
    }

    /// Summarizes one group for metrics: its state, its committed offsets, the time of the latest
    /// commit, and those topics with offsets that its members subscribe to.
    fn survey_group(&self, group_id: &Arc<str>, group: &Group) -> GroupSummary {
        let mut offsets = Vec::new();
        let mut subscribed = Vec::new();
        let mut committed_at = None;
        for (topic, partitions) in self.offsets.committed_by(group_id).into_iter().flatten() {
            if group.member_count() > 0 && self.is_subscribed(group_id, topic) {
                subscribed.push(topic.clone());
            }
            for (partition, committed) in partitions {
                offsets.push((topic.clone(), *partition, committed.offset));
                committed_at = committed_at.max(Some(committed.commit_timestamp));
            }
        }

        GroupSummary {
            group_id: group_id.clone(),
            state: group.state_name(),
            protocol: group.kind().name(),
            members: group.member_count(),
            offsets,
            subscribed,
            committed_at,
        }
    }

    /// Lists every group with the topics that it subscribes to, or has a position in.
    pub(super) fn list_topics(&self) -> Vec<topic_usage::Group> {
        let mut listed = Vec::new();
        for (group_id, group) in &self.groups {
            let committed = self.offsets.committed_by(group_id).into_iter().flatten();
            let mut topics = BTreeMap::new();
            for topic in committed.map(|(topic, _)| &**topic).chain(named_topics(group)) {
                let is_subscribed = self.is_subscribed(group_id, topic);
                topics
                    .insert(topic.to_owned(), if is_subscribed { group.member_count() } else { 0 });
            }
            listed.push(topic_usage::Group { name: Some(group_id.to_string()), topics });
        }
        listed
    }

    /// Describes a classic group. Any other group is reported as dead, from version 6 with an
    /// error.
    pub(super) fn describe(&self, group_id: &str, version: i16) -> DescribedGroup {
        let message = match self.groups.get(group_id) {
            Some(Group::Classic(group)) => return describe_classic(group),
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
        let code = self
            .check_delete(group_id)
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
        let records_before = step.out.records.len();
        for (topic, partition) in self.offsets.partitions(group_id) {
            step.record(records::offset_tombstone(group_id, &topic, partition));
            if step.is_too_large() {
                step.truncate_records(records_before);
                return Err(ErrorCode::UnknownServerError);
            }
        }
        step.metrics.deletions.add((step.out.records.len() - records_before) as u64);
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

/// The topics that a group's own state names, apart from its committed offsets.
fn named_topics(group: &Group) -> Vec<&str> {
    match group {
        Group::Classic(group) => group.subscribed.iter().flatten().map(String::as_str).collect(),
        Group::Consumer(group) => group.subscribed().into_iter().collect(),
        Group::Share(group) => {
            let with_state = group.specific.states.initialized.values().map(|topic| &topic.name);
            group.specific.topics.keys().chain(with_state).map(String::as_str).collect()
        }
        Group::Streams(group) => {
            group.specific.topology.iter().flat_map(|topology| topology.input_topics()).collect()
        }
    }
}

/// The group's entry in a ListGroups response.
fn list_entry(group_id: &str, group: &Group) -> ListedGroup {
    let protocol_type = match group {
        Group::Classic(group) => group.protocol_type.clone().unwrap_or_default(),
        other => other.kind().name().into(),
    };
    ListedGroup {
        group_id: group_id.into(),
        protocol_type,
        group_state: group.state_name().into(),
        group_type: group.kind().name().into(),
        ..ListedGroup::default()
    }
}

fn describe_classic(group: &ClassicGroup) -> DescribedGroup {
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
