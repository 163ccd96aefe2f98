//! ConsumerGroupHeartbeat: a member joins, stays, changes its subscription or leaves, and gets its assignment.
//!
//! The request is checked completely before anything is changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tracing::{debug, info};

use super::checks::{check, check_epoch};
use super::group::ConsumerGroup;
use super::member::{Current, Member, partitions};
use super::reconcile::Reconciler;
use super::regex;
use super::subscription::updated;
use crate::coordinator::machine::Ticket;
use crate::error::{ApiError, ErrorCode};
use crate::group::machine::{Group, GroupMachine, Timer};
use crate::group::modern::assign::Target;
use crate::group::modern::checks::{check_fenced, not_found};
use crate::group::modern::member::{LEFT_FOR_A_WHILE, MemberState};
use crate::group::modern::settings::{is_restless, soon_ms};
use crate::group::request::{GroupReply, RequestContext};
use crate::group::settings::ConsumerSettings;
use crate::group::step::Step;
use crate::metadata::Image;
use crate::types::{Millis, TopicId};
use crate::wire::messages::consumer_group_heartbeat::{
    Assignment, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, TopicPartitions,
};

/// A heartbeat with the client's data.
#[derive(Clone, Debug, Default)]
pub struct ConsumerHeartbeat {
    /// The request.
    pub request: ConsumerGroupHeartbeatRequest,
    /// The client and the version.
    pub context: RequestContext,
}

/// The metadata and the settings that a decision is based on.
#[derive(Clone, Copy)]
pub(super) struct Inputs<'a> {
    pub(super) image: &'a Image,
    pub(super) settings: ConsumerSettings,
}

/// The sender of a heartbeat.
enum Sender {
    Known,
    New,
    /// A static member that replaces its earlier member id.
    Replaces(Arc<str>),
}

impl GroupMachine {
    /// Answers a heartbeat.
    pub(in crate::group) fn consumer_heartbeat(
        &mut self,
        ticket: Ticket,
        heartbeat: &ConsumerHeartbeat,
        step: &mut Step,
    ) {
        let response =
            match check(&heartbeat.request, heartbeat.context.version, &step.settings.consumer) {
                Err(error) => Err(error),
                Ok(()) if heartbeat.request.member_epoch < 0 => {
                    self.consumer_leave(&heartbeat.request, step)
                }
                Ok(()) => self.consumer_stay(heartbeat, step),
            };
        let response = response.unwrap_or_else(|error| ConsumerGroupHeartbeatResponse {
            error_code: error.code.code(),
            error_message: Some(error.text().into()),
            ..ConsumerGroupHeartbeatResponse::default()
        });
        step.reply(ticket, GroupReply::ConsumerHeartbeat(response));
    }

    fn consumer_stay(
        &mut self,
        heartbeat: &ConsumerHeartbeat,
        step: &mut Step,
    ) -> Result<ConsumerGroupHeartbeatResponse, ApiError> {
        let request = &heartbeat.request;
        // Checked first: an invalid expression must not create a group.
        if let Some(regex) = &request.subscribed_topic_regex
            && !regex.is_empty()
            && self.is_new_regex(&request.group_id, regex)
        {
            regex::compile(regex)?;
        }
        self.ensure_consumer_group(request, step)?;
        let random_id =
            if request.member_id.is_empty() { self.random_uuid() } else { String::new() };
        let members = self.members_on_node(step.now);
        let image = self.image.clone();
        let settings =
            step.settings.consumer.of_group(&image, &request.group_id).for_node_members(members);
        let inputs = Inputs { image: &image, settings };
        let Some(Group::Consumer(group)) = self.groups.get_mut(request.group_id.as_str()) else {
            return Err(ErrorCode::UnknownServerError.into());
        };
        let response = group.heartbeat(heartbeat, &random_id, inputs, step);
        // The group was created for this member, and has no records yet.
        if response.is_err() && group.epochs.group == 0 && group.members.is_empty() {
            self.groups.remove(request.group_id.as_str());
        }
        response
    }

    fn is_new_regex(&self, group_id: &str, regex: &str) -> bool {
        match self.groups.get(group_id) {
            Some(Group::Consumer(group)) => !group.regexes.contains_key(regex),
            _ => true,
        }
    }

    fn consumer_leave(
        &mut self,
        request: &ConsumerGroupHeartbeatRequest,
        step: &mut Step,
    ) -> Result<ConsumerGroupHeartbeatResponse, ApiError> {
        let group_id = &request.group_id;
        let image = self.image.clone();
        let settings = step.settings.consumer.of_group(&image, group_id);
        let inputs = Inputs { image: &image, settings };
        let group = match self.groups.get_mut(group_id.as_str()) {
            Some(Group::Consumer(group)) => group,
            Some(_) => {
                return Err(not_found(format!("Group {group_id} is not a consumer group.")));
            }
            None => return Err(not_found(format!("Group {group_id} not found."))),
        };
        let member_id = match &request.instance_id {
            None => group.known(&request.member_id)?.id.clone(),
            Some(instance) => {
                let member = group.known_instance(instance)?;
                check_fenced(&member.id, &request.member_id, instance)?;
                member.id.clone()
            }
        };
        info!(group = %group_id, member = %member_id, epoch = request.member_epoch, "a member leaves");
        // A static member that leaves temporarily keeps its assignment, so that a restart does not affect the others.
        if request.instance_id.is_some() && request.member_epoch == LEFT_FOR_A_WHILE {
            let current = group.known(&member_id)?.current.clone();
            let left = Current { epoch: LEFT_FOR_A_WHILE, revoking: BTreeMap::new(), ..current };
            group.write_current(&member_id, left, &mut step.out.records);
        } else {
            self.fence(group_id, std::slice::from_ref(&member_id), inputs, step);
            if let Some(Group::Consumer(group)) = self.groups.get_mut(group_id.as_str()) {
                // An empty group has no members that could still leave.
                if group.members.is_empty() {
                    group.volatile.assigned();
                } else {
                    group.volatile.left(step.now);
                }
            }
        }
        Ok(ConsumerGroupHeartbeatResponse {
            member_id: Some(member_id.as_ref().into()),
            member_epoch: request.member_epoch,
            ..ConsumerGroupHeartbeatResponse::default()
        })
    }

    /// Removes members, for whatever reason.
    pub(super) fn fence(
        &mut self,
        group_id: &str,
        members: &[Arc<str>],
        inputs: Inputs<'_>,
        step: &mut Step,
    ) {
        if members.is_empty() || self.downgrade_without(group_id, members, false, step) {
            return;
        }
        if let Some(Group::Consumer(group)) = self.groups.get_mut(group_id) {
            group.fence(members, inputs, step);
        }
    }

    /// The member's session has ended, or it has not revoked partitions in time.
    pub(in crate::group) fn consumer_timed_out(
        &mut self,
        group_id: &str,
        member_id: &Arc<str>,
        why: &str,
        step: &mut Step,
    ) {
        let Some(Group::Consumer(group)) = self.groups.get(group_id) else { return };
        if !group.members.contains_key(member_id) {
            return;
        }
        info!(group = group_id, member = %member_id, why, "a member is fenced");
        let image = self.image.clone();
        let settings = step.settings.consumer.of_group(&image, group_id);
        let member = std::slice::from_ref(member_id);
        self.fence(group_id, member, Inputs { image: &image, settings }, step);
    }

    /// The member's time to revoke partitions is over.
    pub(in crate::group) fn revocation_timed_out(
        &mut self,
        group_id: &str,
        member_id: &Arc<str>,
        step: &mut Step,
    ) {
        let Some(Group::Consumer(group)) = self.groups.get(group_id) else { return };
        // A static member that has left for a while has the time of its session.
        let is_late = |member: &Member| {
            member.current.state == MemberState::UnrevokedPartitions
                && member.current.epoch != LEFT_FOR_A_WHILE
        };
        if group.members.get(member_id).is_some_and(is_late) {
            self.consumer_timed_out(group_id, member_id, "the rebalance timeout", step);
        }
    }
}

impl ConsumerGroup {
    pub(super) fn known(&self, member_id: &str) -> Result<&Member, ApiError> {
        self.members.get(member_id).ok_or_else(|| {
            let text = format!("Member {member_id} is not a member of group {}.", self.id);
            ApiError::new(ErrorCode::UnknownMemberId, text)
        })
    }

    fn known_instance(&self, instance: &str) -> Result<&Member, ApiError> {
        self.static_member(instance).ok_or_else(|| {
            let text = format!("Instance id {instance} is unknown.");
            ApiError::new(ErrorCode::UnknownMemberId, text)
        })
    }

    /// Identifies the sender, and checks its epoch. Errors: `UNKNOWN_MEMBER_ID`, `FENCED_MEMBER_EPOCH`,
    /// `FENCED_INSTANCE_ID`, `UNRELEASED_INSTANCE_ID`.
    fn sender(&self, request: &ConsumerGroupHeartbeatRequest) -> Result<Sender, ApiError> {
        let is_joining = request.member_epoch == 0;
        let owned = request.topic_partitions.as_deref();
        let member_id = request.member_id.as_str();
        let Some(instance) = &request.instance_id else {
            return match self.members.get(member_id) {
                None if is_joining => Ok(Sender::New),
                None => self.known(member_id).map(|_| Sender::Known),
                Some(member) => {
                    check_epoch(member, request.member_epoch, owned).map(|()| Sender::Known)
                }
            };
        };
        if !is_joining {
            let member = self.known_instance(instance)?;
            check_fenced(&member.id, member_id, instance)?;
            return check_epoch(member, request.member_epoch, owned).map(|()| Sender::Known);
        }
        match self.static_member(instance) {
            None if self.members.contains_key(member_id) => Ok(Sender::Known),
            None => Ok(Sender::New),
            // The first response was lost.
            Some(member) if member.id.as_ref() == member_id => Ok(Sender::Known),
            Some(member) if member.is_classic() || member.current.epoch == LEFT_FOR_A_WHILE => {
                Ok(Sender::Replaces(member.id.clone()))
            }
            Some(member) => Err(ApiError::new(
                ErrorCode::UnreleasedInstanceId,
                format!(
                    "Static member {member_id} with instance id {instance} cannot join the group because the instance \
                     id is owned by {} member.",
                    member.id
                ),
            )),
        }
    }

    fn heartbeat(
        &mut self,
        heartbeat: &ConsumerHeartbeat,
        random_id: &str,
        inputs: Inputs<'_>,
        step: &mut Step,
    ) -> Result<ConsumerGroupHeartbeatResponse, ApiError> {
        let request = &heartbeat.request;
        let (member_id, instance_id) = (&request.member_id, request.instance_id.as_deref());
        self.check_room(member_id, instance_id, inputs.settings.size_max)?;
        let sender = self.sender(request)?;
        let member_id: Arc<str> =
            if request.member_id.is_empty() { random_id } else { &request.member_id }.into();
        match sender {
            Sender::Known => {}
            Sender::New => debug!(group = %self.id, member = %member_id, "a member joins"),
            Sender::Replaces(old) => self.replace(&old, &member_id, step),
        }
        // From here on the only possible error is a member with an unknown state.
        let before = self.members.get(&member_id).cloned();
        let before = before.unwrap_or_else(|| Member::new(member_id.clone()));
        let subscription = updated(&before.subscription, request, &heartbeat.context);
        let changed =
            self.subscribe_anew(&before, subscription, &heartbeat.context.filter, inputs, step);
        self.assign_if_due(inputs, step);
        self.reconcile(&member_id, changed, request.topic_partitions.as_deref(), inputs, step)?;
        step.watch(&self.id, &member_id, inputs.settings.session_timeout_ms);
        let member = self.known(&member_id)?;
        // A member that joins, or sends all its fields because it has lost a response, gets its whole assignment.
        // Others get it only after a change.
        let is_full = request.member_epoch == 0
            || request.rebalance_timeout_ms != -1
                && (request.subscribed_topic_names.is_some()
                    || request.subscribed_topic_regex.is_some())
                && request.topic_partitions.is_some();
        let has_changed = member.current.assigned != before.current.assigned;
        Ok(ConsumerGroupHeartbeatResponse {
            member_id: Some(member_id.as_ref().into()),
            member_epoch: member.current.epoch,
            heartbeat_interval_ms: self.interval_ms(member, inputs.settings, step.now),
            assignment: (is_full || has_changed).then(|| answer(member)),
            ..ConsumerGroupHeartbeatResponse::default()
        })
    }

    /// Members with a pending change, and all members just after a change, get a short interval. Others get the
    /// configured one.
    fn interval_ms(&self, member: &Member, settings: ConsumerSettings, now: Millis) -> i32 {
        let is_settled =
            !self.epochs.is_assignment_due() && member.is_reconciled_to(self.epochs.assignment);
        if is_settled && !is_restless(self.volatile.changed_at, now) {
            return settings.heartbeat_interval_ms;
        }
        soon_ms(self.members.len()).min(settings.heartbeat_interval_ms)
    }

    /// A static member replaces its earlier member id.
    pub(super) fn replace(&mut self, old: &Arc<str>, new: &Arc<str>, step: &mut Step) {
        let Some(member) = self.members.get(old).cloned() else { return };
        let target = self.target(old).cloned().unwrap_or_default();
        info!(group = %self.id, old = %old, new = %new, "a static member takes its place again");
        let out = &mut step.out.records;
        let resolved = self.resolved.clone();
        self.write_removal(old, out);
        // Records follow the order of their dependencies. Removing the old id has also removed its regular expressions.
        self.write_member(new, member.subscription.clone(), out);
        for (expression, resolved) in resolved {
            if !self.resolved.contains_key(&expression) {
                self.write_regex(&expression, Some(resolved), out);
            }
        }
        self.write_target(new, target, out);
        let current = Current { epoch: 0, previous_epoch: 0, ..member.current };
        self.write_current(new, current, out);
        step.cancel_all(&self.id, old);
    }

    /// Removes members, so that the others get their partitions.
    fn fence(&mut self, members: &[Arc<str>], inputs: Inputs<'_>, step: &mut Step) {
        for member_id in members {
            self.write_removal(member_id, &mut step.out.records);
            step.cancel_all(&self.id, member_id);
        }
        self.bump_if(true, inputs, step);
        if self.members.is_empty() {
            // An empty group has nothing to assign. So its assignment is up to date, and the next member need not wait
            // for it.
            self.write_target_epoch(self.epochs.group, 0, &mut step.out.records);
        }
    }

    /// Moves a member one step towards its target assignment.
    pub(super) fn reconcile(
        &mut self,
        member_id: &Arc<str>,
        has_subscription_changed: bool,
        owned: Option<&[TopicPartitions]>,
        inputs: Inputs<'_>,
        step: &mut Step,
    ) -> Result<(), ApiError> {
        let member = self.known(member_id)?;
        if !has_subscription_changed && member.is_reconciled_to(self.epochs.assignment) {
            return Ok(());
        }
        let empty = Target::new();
        let subscribed: BTreeSet<TopicId> = self
            .topics_of(&member.subscription)
            .filter_map(|name| inputs.image.topics.id(name))
            .collect();
        let next = Reconciler {
            current: &member.current,
            target_epoch: self.epochs.assignment,
            target: self.target(member_id).unwrap_or(&empty),
            has_subscription_changed,
            subscribed: &subscribed,
            is_owned: &|topic, partition| self.is_owned(topic, partition),
            owned,
        }
        .step()?;
        if next == member.current {
            return Ok(());
        }
        debug_assert!(
            partitions(&next.assigned)
                .all(|(topic, id)| { member.current.has(topic, id) || !self.is_owned(topic, id) }),
            "{}: {member_id} is given what another has",
            self.id
        );
        if !member.is_classic() {
            let timer = Timer::Revocation { group: self.id.clone(), member: member_id.clone() };
            match next.state {
                MemberState::UnrevokedPartitions => {
                    step.wake(timer, Millis::from(member.subscription.rebalance_timeout_ms));
                }
                _ => step.cancel(timer),
            }
        }
        self.write_current(member_id, next, &mut step.out.records);
        Ok(())
    }
}

fn answer(member: &Member) -> Assignment {
    let topic = |(topic_id, partitions): (&TopicId, &BTreeMap<i32, i32>)| TopicPartitions {
        topic_id: *topic_id,
        partitions: partitions.keys().copied().collect(),
        ..TopicPartitions::default()
    };
    Assignment {
        topic_partitions: member.current.assigned.iter().map(topic).collect(),
        ..Assignment::default()
    }
}
