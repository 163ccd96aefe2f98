//! ShareGroupHeartbeat: a member joins, stays, changes its topics or leaves, and gets its assignment.
//!
//! The request is checked completely before anything is changed. The reply also says for which partitions the share
//! coordinator must begin state; the caller asks for it, and tells the group the result ([`super::request`]).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tracing::{debug, info};

use super::assign;
use super::group::ShareGroup;
use super::member::{Member, Subscription};
use super::request::{ShareHeartbeat, ShareReply};
use super::settings::ShareSettings;
use super::states::Partitions;
use crate::error::{ApiError, ErrorCode};
use crate::group::kind::GroupKind;
use crate::group::machine::{Group, GroupMachine};
use crate::group::modern::assign::{SpecMember, Target, java_order};
use crate::group::modern::checks::{check_room, fenced, invalid, is_blank, not_found};
use crate::group::modern::hash::hash_of;
use crate::group::modern::java::java_set_of_names;
use crate::group::modern::member::LEAVING;
use crate::group::modern::settings::{RESTLESS_MS, soon_ms};
use crate::group::step::Step;
use crate::metadata::Image;
use crate::types::{Millis, TopicId};
use crate::wire::messages::initialize_share_group_state::InitializeShareGroupStateRequest;
use crate::wire::messages::share_group_heartbeat::{
    Assignment, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, TopicPartitions,
};

/// The metadata and the settings that a decision is based on.
#[derive(Clone, Copy)]
pub(super) struct Inputs<'a> {
    pub(super) image: &'a Image,
    pub(super) settings: ShareSettings,
}

/// A response, and the state that must be begun at the share coordinator.
type Answer = (ShareGroupHeartbeatResponse, Option<InitializeShareGroupStateRequest>);

/// Checks the fields of the request, with Kafka's errors in Kafka's order.
fn check(request: &ShareGroupHeartbeatRequest) -> Result<(), ApiError> {
    if request.member_id.trim().is_empty() {
        return Err(invalid("MemberId can't be empty."));
    }
    if request.group_id.trim().is_empty() {
        return Err(invalid("GroupId can't be empty."));
    }
    if is_blank(&request.rack_id) {
        return Err(invalid("RackId can't be empty."));
    }
    if request.member_epoch == 0 {
        if request.subscribed_topic_names.as_ref().is_none_or(Vec::is_empty) {
            return Err(invalid("SubscribedTopicNames must be set in first request."));
        }
    } else if request.member_epoch < LEAVING {
        return Err(invalid("MemberEpoch is invalid."));
    }
    Ok(())
}

impl GroupMachine {
    /// Answers a heartbeat.
    pub(super) fn share_heartbeat(
        &mut self,
        heartbeat: &ShareHeartbeat,
        step: &mut Step,
    ) -> ShareReply {
        let request = &heartbeat.request;
        let answer = match check(request) {
            Err(error) => Err(error),
            Ok(()) if request.member_epoch == LEAVING => self.share_leave(request, step),
            Ok(()) => self.share_stay(heartbeat, step),
        };
        let (response, initialize) = answer.unwrap_or_else(|error| {
            let response = ShareGroupHeartbeatResponse {
                error_code: error.code.code(),
                error_message: Some(error.text().into()),
                ..ShareGroupHeartbeatResponse::default()
            };
            (response, None)
        });
        ShareReply::Heartbeat { response, initialize }
    }

    fn share_stay(
        &mut self,
        heartbeat: &ShareHeartbeat,
        step: &mut Step,
    ) -> Result<Answer, ApiError> {
        let request = &heartbeat.request;
        let group_id = request.group_id.as_str();
        let is_new = !self.groups.contains_key(group_id);
        if is_new {
            if request.member_epoch != 0 {
                return Err(not_found(format!("Share group {group_id} not found.")));
            }
            let id: Arc<str> = group_id.into();
            self.groups.insert(id.clone(), Group::Share(Box::new(ShareGroup::new(id))));
        }
        let members = self.members_on_node(step.now);
        let image = self.image.clone();
        let settings = step.settings.share.of_group(&image, group_id).for_node_members(members);
        let group = self.share_group(group_id)?;
        let answer = group.heartbeat(heartbeat, Inputs { image: &image, settings }, step);
        // The group was created for this member, and has no records yet.
        if is_new && answer.is_err() {
            self.groups.remove(group_id);
        }
        answer
    }

    fn share_leave(
        &mut self,
        request: &ShareGroupHeartbeatRequest,
        step: &mut Step,
    ) -> Result<Answer, ApiError> {
        let image = self.image.clone();
        let group = self.share_group(&request.group_id)?;
        let member_id = group.known(&request.member_id)?.id.clone();
        info!(group = %group.id, member = %member_id, "a member leaves");
        group.fence(&member_id, &image, step);
        let response = ShareGroupHeartbeatResponse {
            member_id: Some(member_id.as_ref().into()),
            member_epoch: request.member_epoch,
            ..ShareGroupHeartbeatResponse::default()
        };
        Ok((response, None))
    }

    /// The group, if it is a share group.
    pub(super) fn share_group(&mut self, group_id: &str) -> Result<&mut ShareGroup, ApiError> {
        match self.groups.get_mut(group_id) {
            Some(Group::Share(group)) => Ok(group),
            Some(_) => Err(not_found(format!("Group {group_id} is not a share group."))),
            None => Err(not_found(format!("Group {group_id} not found."))),
        }
    }

    /// The member's session has ended.
    pub(in crate::group) fn share_timed_out(
        &mut self,
        group_id: &str,
        member_id: &Arc<str>,
        step: &mut Step,
    ) {
        let image = self.image.clone();
        let Ok(group) = self.share_group(group_id) else { return };
        if group.members.contains_key(member_id) {
            info!(group = group_id, member = %member_id, "a member is fenced: its session has ended");
            group.fence(member_id, &image, step);
        }
    }
}

impl ShareGroup {
    fn known(&self, member_id: &str) -> Result<&Member, ApiError> {
        self.members.get(member_id).ok_or_else(|| {
            let text = format!("Member {member_id} is not a member of group {}.", self.id);
            ApiError::new(ErrorCode::UnknownMemberId, text)
        })
    }

    /// The sender as it was before this heartbeat. Errors: `UNKNOWN_MEMBER_ID`, `FENCED_MEMBER_EPOCH`.
    fn sender(&self, request: &ShareGroupHeartbeatRequest) -> Result<Member, ApiError> {
        let epoch = request.member_epoch;
        if epoch == 0 && !self.members.contains_key(request.member_id.as_str()) {
            debug!(group = %self.id, member = request.member_id, "a member joins");
            return Ok(Member::new(request.member_id.as_str().into()));
        }
        let member = self.known(&request.member_id)?;
        let known = member.epoch;
        if epoch > known {
            return Err(fenced(GroupKind::Share, "greater", epoch, &format!("({known})")));
        }
        // The response with the new epoch may have been lost.
        if epoch != 0 && epoch < known && epoch != member.previous_epoch {
            let known = format!(
                "({known}), and it does not match the previous member epoch ({})",
                member.previous_epoch
            );
            return Err(fenced(GroupKind::Share, "smaller", epoch, &known));
        }
        Ok(member.clone())
    }

    fn heartbeat(
        &mut self,
        heartbeat: &ShareHeartbeat,
        inputs: Inputs<'_>,
        step: &mut Step,
    ) -> Result<Answer, ApiError> {
        let request = &heartbeat.request;
        let size_max = inputs.settings.size_max;
        check_room(GroupKind::Share, &self.members, &request.member_id, size_max)?;
        let before = self.sender(request)?;
        let subscription = updated(&before.subscription, heartbeat);
        let has_changed = subscription.topics != before.subscription.topics;
        if subscription != before.subscription || !self.members.contains_key(&before.id) {
            self.write_member(&before.id, subscription, &mut step.out.records);
        }
        let is_settled = !self.epochs.is_assignment_due();
        let stateless = self.stateless(inputs, step.now);
        let must_bump = has_changed
            || self.was_asked_about(&stateless)
            || is_settled && self.has_unassigned(inputs.image, step.now);
        let has_bumped = self.bump_if(must_bump, inputs.image, step);
        self.assign_if_due(inputs, step);
        self.reconcile(&before.id, has_bumped, inputs.image, step);
        let initialize = self.initialize(stateless, step);
        step.watch(&self.id, &before.id, Millis::from(inputs.settings.session_timeout_ms));
        let member = self.known(&before.id)?;
        let is_full = request.member_epoch == 0 || request.subscribed_topic_names.is_some();
        let response = ShareGroupHeartbeatResponse {
            member_id: Some(member.id.as_ref().into()),
            member_epoch: member.epoch,
            heartbeat_interval_ms: self.interval_ms(member, inputs.settings, step.now),
            assignment: (is_full || member.assigned != before.assigned).then(|| answer(member)),
            ..ShareGroupHeartbeatResponse::default()
        };
        Ok((response, initialize))
    }

    /// Members with a pending change, and all members just after a change, get a short interval. Others get the
    /// configured one.
    fn interval_ms(&self, member: &Member, settings: ShareSettings, now: Millis) -> i32 {
        let is_waiting = self.volatile.calls.are_open(now);
        let is_settled = !self.epochs.is_assignment_due() && member.epoch == self.epochs.assignment;
        let is_quiet = now.saturating_sub(self.volatile.changed_at) >= RESTLESS_MS;
        if is_settled && is_quiet && !is_waiting {
            return settings.heartbeat_interval_ms;
        }
        soon_ms(self.members.len()).min(settings.heartbeat_interval_ms)
    }

    /// The partitions that can be assigned: they exist, members subscribe to them, and they have state that does not
    /// begin anew.
    fn assignable(&self, image: &Image, now: Millis) -> Partitions {
        let calls = &self.volatile.calls;
        let topic = |name: &String| {
            let topic = image.topics.by_name(name)?;
            let state = self.states.initialized.get(&topic.id)?;
            let is_free = |id: &i32| {
                topic.partitions.get(*id).is_some() && !calls.may_begin((topic.id, *id), now)
            };
            Some((topic.id, state.partitions.iter().copied().filter(is_free).collect()))
        };
        self.topics.keys().filter_map(topic).collect()
    }

    /// Whether partitions can be assigned that the target assignment does not have.
    fn has_unassigned(&self, image: &Image, now: Millis) -> bool {
        let mut assigned = Partitions::new();
        for (topic, partitions) in self.targets.values().flatten() {
            assigned.entry(*topic).or_default().extend(partitions);
        }
        let is_assigned = |(topic, partitions): (&TopicId, &BTreeSet<i32>)| {
            partitions.is_empty()
                || assigned.get(topic).is_some_and(|known| partitions.is_subset(known))
        };
        !self.assignable(image, now).iter().all(is_assigned)
    }

    /// Raises the group's epoch if `must` is set, or if its topics have changed. Returns whether it did.
    fn bump_if(&mut self, must: bool, image: &Image, step: &mut Step) -> bool {
        if !must && self.volatile.is_fresh {
            return false;
        }
        self.volatile.is_fresh = true;
        let hash = hash_of(self.topics.keys().map(String::as_str), image);
        if !must && hash == self.epochs.metadata_hash {
            return false;
        }
        self.write_epoch(self.epochs.group.saturating_add(1), hash, &mut step.out.records);
        self.volatile.changed_at = step.now;
        step.metrics.share_rebalances.add(1);
        true
    }

    /// Computes the target assignment for the current epoch, unless the last one is too recent.
    fn assign_if_due(&mut self, inputs: Inputs<'_>, step: &mut Step) {
        let interval_ms = inputs.settings.assignment_interval_for(self.members.len());
        if !self.epochs.is_assignment_due()
            || self.epochs.is_assignment_recent(interval_ms, step.now)
        {
            return;
        }
        let empty = Target::new();
        let member = |member| spec_member(member, &self.targets, &empty, inputs.image);
        let mut members: Vec<SpecMember<'_>> = self.members.values().map(member).collect();
        java_order(&mut members);
        let is_homogeneous = self.topics.values().all(|count| *count == members.len());
        let assignable = self.assignable(inputs.image, step.now);
        let targets = assign::assign(&members, is_homogeneous, &assignable);
        let ids: Vec<Arc<str>> = members.iter().map(|member| member.id.into()).collect();
        for (member_id, target) in ids.iter().zip(targets) {
            if self.targets.get(member_id) != Some(&target) {
                self.write_target(member_id, target, &mut step.out.records);
            }
        }
        self.write_target_epoch(self.epochs.group, step.now, &mut step.out.records);
        info!(group = %self.id, epoch = self.epochs.group, members = ids.len(), "a new target assignment");
    }

    /// Gives a member its target assignment.
    fn reconcile(&mut self, member_id: &str, has_bumped: bool, image: &Image, step: &mut Step) {
        let epoch = self.epochs.assignment;
        let Some(member) = self.members.get(member_id) else { return };
        if !has_bumped && member.epoch == epoch {
            return;
        }
        let is_subscribed = |topic: &TopicId| {
            let name = image.topics.name(*topic);
            name.is_some_and(|name| member.subscription.topics.contains(name.as_ref()))
        };
        let mut assigned = self.targets.get(member_id).cloned().unwrap_or_default();
        assigned.retain(|topic, _| is_subscribed(topic));
        let mut next = Member { assigned, ..member.clone() };
        if member.epoch != epoch {
            (next.epoch, next.previous_epoch) = (epoch, member.epoch);
        }
        if next != *member {
            self.write_current(next, &mut step.out.records);
        }
    }

    /// Removes a member, so that the others get its partitions.
    fn fence(&mut self, member_id: &Arc<str>, image: &Image, step: &mut Step) {
        self.write_removal(member_id, &mut step.out.records);
        step.cancel_all(&self.id, member_id);
        self.bump_if(true, image, step);
        if self.members.is_empty() {
            // Nobody is left to whom anything could be assigned.
            self.write_target_epoch(self.epochs.group, 0, &mut step.out.records);
        }
    }
}

fn spec_member<'a>(
    member: &'a Member,
    targets: &'a BTreeMap<Arc<str>, Target>,
    empty: &'a Target,
    image: &Image,
) -> SpecMember<'a> {
    let names = java_set_of_names(member.subscription.topics.iter()).into_iter();
    SpecMember {
        id: &member.id,
        instance_id: None,
        topics: names.filter_map(|name| image.topics.id(name)).collect(),
        current: targets.get(&member.id).unwrap_or(empty),
    }
}

/// The subscription after this request. Missing fields keep their value.
fn updated(before: &Subscription, heartbeat: &ShareHeartbeat) -> Subscription {
    let (request, context) = (&heartbeat.request, &heartbeat.context);
    let names = request.subscribed_topic_names.as_ref();
    Subscription {
        rack_id: request.rack_id.clone().or_else(|| before.rack_id.clone()),
        client_id: context.client_id.clone(),
        client_host: context.client_host.clone(),
        topics: names
            .map_or_else(|| before.topics.clone(), |names| names.iter().cloned().collect()),
    }
}

fn answer(member: &Member) -> Assignment {
    let topic = |(topic_id, partitions): (&TopicId, &BTreeSet<i32>)| TopicPartitions {
        topic_id: *topic_id,
        partitions: partitions.iter().copied().collect(),
        ..TopicPartitions::default()
    };
    Assignment {
        topic_partitions: member.assigned.iter().map(topic).collect(),
        ..Assignment::default()
    }
}
