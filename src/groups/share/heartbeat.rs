//! ShareGroupHeartbeat: a member joins, stays, changes its topics or leaves, and gets its assignment.
//!
//! The request is checked completely before anything is changed. The reply also says for which partitions the share
//! coordinator must initialize state; the caller asks for it, and tells the group the result ([`super::request`]).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::assign;
use super::protocol::{Current, Member, Share, ShareGroup, Subscription};
use super::request::{ShareHeartbeat, ShareReply};
use super::settings::ShareSettings;
use super::states::Partitions;
use crate::machine::{Group, GroupMachine};
use crate::modern::assign::{SpecMember, Target, java_order};
use crate::modern::checks::{Sender, invalid, not_found};
use crate::modern::hash::hash_topics;
use crate::modern::java::java_set_of_names;
use crate::modern::member::LEAVING;
use crate::modern::records::Change;
use crate::modern::settings::RECENT_CHANGE_MS;
use crate::step::Step;
use vltava_metadata::Image;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ApiError;
use vltava_protocol::types::Millis;
use vltava_protocol::wire::messages::initialize_share_group_state::InitializeShareGroupStateRequest;
use vltava_protocol::wire::messages::share_group_heartbeat::{
    Assignment, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, TopicPartitions,
};

/// The metadata and the settings that a decision is based on.
#[derive(Clone, Copy)]
pub(super) struct Inputs<'a> {
    pub(super) image: &'a Image,
    pub(super) settings: ShareSettings,
}

/// A response, and the state that the share coordinator must initialize.
type Answer = (ShareGroupHeartbeatResponse, Option<InitializeShareGroupStateRequest>);

fn sender(request: &ShareGroupHeartbeatRequest) -> Sender<'_> {
    let group_id = &request.group_id;
    let member_id = &request.member_id;
    Sender { group_id, member_id, instance_id: None, epoch: request.member_epoch }
}

/// Checks the fields of the request, with Kafka's errors in Kafka's order.
fn check(request: &ShareGroupHeartbeatRequest) -> Result<(), ApiError> {
    sender(request).check(true, request.rack_id.as_deref())?;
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
    /// Handles ShareGroupHeartbeat. The reply may also ask the caller to have the state of
    /// partitions initialized at the share coordinator.
    pub(super) fn share_heartbeat(
        &mut self,
        heartbeat: &ShareHeartbeat,
        step: &mut Step,
    ) -> ShareReply {
        let request = &heartbeat.request;
        let answer = match check(request) {
            Err(error) => Err(error),
            Ok(()) if request.member_epoch == LEAVING => self.share_leave(request, step),
            Ok(()) => self.share_join_or_stay(heartbeat, step),
        };
        let (response, initialize) = answer.unwrap_or_else(|error| {
            let response = ShareGroupHeartbeatResponse {
                error_code: error.code.code(),
                error_message: error.message.clone(),
                ..ShareGroupHeartbeatResponse::default()
            };
            (response, None)
        });
        ShareReply::Heartbeat { response, initialize }
    }

    /// Handles the heartbeat of a member that joins or stays. A joining member creates a missing
    /// group.
    fn share_join_or_stay(
        &mut self,
        heartbeat: &ShareHeartbeat,
        step: &mut Step,
    ) -> Result<Answer, ApiError> {
        let request = &heartbeat.request;
        // A member that has moved here from a mirrored cluster is told to join again.
        self.check_member_from_other_cluster(&request.group_id, request.member_epoch)?;
        let group_id = request.group_id.as_str();
        let is_new = !self.groups.contains_key(group_id);
        if is_new {
            if request.member_epoch != 0 {
                return Err(not_found(format!("Share group {group_id} not found.")));
            }
            let id: Arc<str> = group_id.into();
            self.groups.insert(id.clone(), Group::Share(Box::new(ShareGroup::new(id))));
        }

        let members_on_node = self.members_on_node(step.now);
        let image = self.image.clone();
        let settings = step.settings.share.with_group_overrides(&image, group_id);
        // The more members this node has, the longer the interval between heartbeats may become.
        let idle_ms = settings.common.idle_ms(members_on_node);
        let group = self.group_mut::<Share>(group_id)?;
        let answer = group.heartbeat(heartbeat, Inputs { image: &image, settings }, idle_ms, step);

        // If the group was created for this failed heartbeat, drop it again: it has no records yet.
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
        self.leave_by_heartbeat::<Share>(sender(request), step)?;
        let response = ShareGroupHeartbeatResponse {
            member_id: Some(request.member_id.clone()),
            member_epoch: request.member_epoch,
            ..ShareGroupHeartbeatResponse::default()
        };
        Ok((response, None))
    }
}

impl ShareGroup {
    /// Handles the heartbeat of a member that joins or stays: stores its subscription, computes a new
    /// target assignment if one is due, and gives the member its part of it.
    ///
    /// A partition can be assigned only after the share coordinator has initialized its state. So
    /// besides the response, this returns the request for the share coordinator, if partitions lack
    /// state. `idle_ms` is the heartbeat interval while nothing changes.
    fn heartbeat(
        &mut self,
        heartbeat: &ShareHeartbeat,
        inputs: Inputs<'_>,
        idle_ms: i32,
        step: &mut Step,
    ) -> Result<Answer, ApiError> {
        let request = &heartbeat.request;
        self.check_room(&request.member_id, None, inputs.settings.common.size_max)?;
        // Share group members report no partitions, so the ownership check always passes.
        self.check_sender(sender(request), |_| true)?;

        let before = self.member_or_new(&request.member_id);
        let subscription = updated(&before.profile, heartbeat);
        let has_subscription_changed = subscription.topics != before.profile.topics;
        self.store_profile(&before.id, subscription, step);

        let is_assignment_current = !self.epochs.is_assignment_due();
        let without_state = self.partitions_without_state(inputs, step.now);
        // The group needs a new epoch in three cases:
        // - The member's subscription has changed.
        // - A request to initialize a partition must be repeated, and the last one had the current
        //   epoch. The two requests must not be mistaken for each other.
        // - Partitions have been initialized since the target assignment was computed.
        let must_raise = has_subscription_changed
            || self.was_requested_in_this_epoch(&without_state)
            || (is_assignment_current && self.has_unassigned(inputs.image, step.now));
        let has_raised = self.raise_epoch_if(must_raise, inputs.image, step);

        self.assign_if_due(inputs, step);
        self.reconcile(&before.id, has_raised, inputs.image, step);
        let initialize = self.initialize(without_state, step);
        step.set_session_timer(&self.id, &before.id, inputs.settings.common.session_ms());

        let member = self.member(&before.id)?;
        // Ask for the next heartbeat soon while the share coordinator has not answered, or after a change.
        let is_in_flux = self.volatile.calls.may_be_in_flight(step.now)
            || step.now.saturating_sub(self.changed_at) < RECENT_CHANGE_MS;
        let is_full_request = request.member_epoch == 0 || request.subscribed_topic_names.is_some();
        let has_assignment_changed = member.current.assigned != before.current.assigned;
        let response = ShareGroupHeartbeatResponse {
            member_id: Some(member.id.as_ref().into()),
            member_epoch: member.current.epoch,
            heartbeat_interval_ms: self.interval_ms(member, idle_ms, is_in_flux),
            assignment: (is_full_request || has_assignment_changed)
                .then(|| assignment_for_response(member)),
            ..ShareGroupHeartbeatResponse::default()
        };
        Ok((response, initialize))
    }

    /// The partitions that can be assigned: they exist, members subscribe to them, and they have state that is not
    /// being initialized again.
    fn assignable(&self, image: &Image, now: Millis) -> Partitions {
        let calls = &self.volatile.calls;
        self.specific
            .topics
            .keys()
            .filter_map(|name| {
                let topic = image.topics.by_name(name)?;
                let state = self.specific.states.initialized.get(&topic.id)?;
                let is_free = |id: &i32| {
                    topic.partitions.get(*id).is_some()
                        && !calls.may_be_initializing((topic.id, *id), now)
                };
                Some((topic.id, state.partitions.iter().copied().filter(is_free).collect()))
            })
            .collect_map()
    }

    /// Whether partitions can be assigned that the target assignment does not have.
    fn has_unassigned(&self, image: &Image, now: Millis) -> bool {
        let mut assigned = Partitions::new();
        for (topic, partitions) in self.targets.values().flatten() {
            assigned.entry(*topic).or_default().extend(partitions);
        }
        !self.assignable(image, now).iter().all(|(topic, partitions)| {
            partitions.is_empty()
                || assigned.get(topic).is_some_and(|assigned| partitions.is_subset(assigned))
        })
    }

    /// Raises the group's epoch if `must_raise` is set, or if the metadata of its topics has
    /// changed. Returns whether it did.
    pub(super) fn raise_epoch_if(
        &mut self,
        must_raise: bool,
        image: &Image,
        step: &mut Step,
    ) -> bool {
        if !must_raise && self.has_checked_topics {
            return false;
        }
        self.has_checked_topics = true;
        let hash = hash_topics(self.specific.topics.keys().map(String::as_str), image);
        if !must_raise && hash == self.epochs.metadata_hash {
            return false;
        }

        self.write_epoch(self.epochs.group.saturating_add(1), hash, &mut step.out.records);
        self.changed_at = step.now;
        step.metrics.share_rebalances.add(1);
        if !must_raise {
            step.record_rebalance_cause(&self.id, "its topics have changed");
        }
        true
    }

    /// Computes the target assignment for the current epoch, unless the last one is too recent.
    fn assign_if_due(&mut self, inputs: Inputs<'_>, step: &mut Step) {
        let interval_ms = inputs.settings.common.assignment_ms(self.members.len());
        if !self.epochs.is_assignment_due()
            || self.epochs.is_assignment_recent(interval_ms, step.now)
        {
            return;
        }

        let empty = Target::new();
        let mut members: Vec<SpecMember<'_>> = self
            .members
            .values()
            .map(|member| spec_member(member, &self.targets, &empty, inputs.image))
            .collect();
        java_order(&mut members);
        let is_homogeneous = self.specific.topics.values().all(|count| *count == members.len());
        let assignable = self.assignable(inputs.image, step.now);
        let targets = assign::assign(&members, is_homogeneous, &assignable);
        let ids: Vec<Arc<str>> = members.iter().map(|member| member.id.into()).collect();
        self.store_targets(ids.into_iter().zip(targets), assign::NAME, step);
    }

    /// Gives a member its target assignment at once, without topics that it no longer subscribes
    /// to. `has_raised` says whether this heartbeat has raised the group's epoch.
    fn reconcile(&mut self, member_id: &str, has_raised: bool, image: &Image, step: &mut Step) {
        let epoch = self.epochs.assignment;
        let Some(member) = self.members.get(member_id) else { return };
        if !has_raised && member.current.epoch == epoch {
            return;
        }

        let mut assigned = self.targets.get(member_id).cloned().unwrap_or_default();
        assigned.retain(|topic, _| {
            image
                .topics
                .name(*topic)
                .is_some_and(|name| member.profile.topics.contains(name.as_ref()))
        });
        let mut next = Current { assigned, ..member.current.clone() };
        if next.epoch != epoch {
            next.previous_epoch = next.epoch;
            next.epoch = epoch;
        }
        if next != member.current {
            self.write(Change::Current(member.id.clone(), Some(next)), &mut step.out.records);
        }
    }
}

fn spec_member<'a>(
    member: &'a Member,
    targets: &'a BTreeMap<Arc<str>, Target>,
    empty: &'a Target,
    image: &Image,
) -> SpecMember<'a> {
    let names = java_set_of_names(member.profile.topics.iter()).into_iter();
    SpecMember {
        id: &member.id,
        instance_id: None,
        topics: names.filter_map(|name| image.topics.id(name)).collect(),
        current: targets.get(&member.id).unwrap_or(empty),
    }
}

/// The subscription after this request. Missing fields keep their value.
fn updated(before: &Subscription, heartbeat: &ShareHeartbeat) -> Subscription {
    let request = &heartbeat.request;
    let context = &heartbeat.context;
    let names = request.subscribed_topic_names.as_ref();
    Subscription {
        rack_id: request.rack_id.clone().or_else(|| before.rack_id.clone()),
        client_id: context.client_id.clone(),
        client_host: context.client_host.clone(),
        topics: names
            .map_or_else(|| before.topics.clone(), |names| names.iter().cloned().collect()),
    }
}

fn assignment_for_response(member: &Member) -> Assignment {
    let topics = member.current.assigned.iter().map(|(topic_id, partitions)| TopicPartitions {
        topic_id: *topic_id,
        partitions: partitions.iter().copied().collect(),
        ..TopicPartitions::default()
    });
    Assignment { topic_partitions: topics.collect(), ..Assignment::default() }
}
