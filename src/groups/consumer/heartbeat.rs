//! ConsumerGroupHeartbeat: a member joins, stays, changes its subscription or leaves, and gets its assignment.
//!
//! The request is checked completely before anything is changed.
//!
//! `vltava undo` can restore a deleted topic. If another topic has been created under its name
//! meanwhile, that one is called its *namesake*, and is deleted to make way.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::checks::{check, reports_only_assigned, sender};
use super::member::{Member, partitions};
use super::protocol::{Consumer, ConsumerGroup};
use super::reconcile::Reconciler;
use super::regex;
use super::subscription::updated;
use crate::machine::GroupMachine;
use crate::modern::assign::Target;
use crate::modern::member::LEAVING;
use crate::modern::settings::has_changed_recently;
use crate::request::RequestContext;
use crate::settings::ConsumerSettings;
use crate::step::Step;
use vltava_metadata::{Image, undo};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::{Millis, TopicId};
use vltava_protocol::wire::messages::consumer_group_heartbeat::{
    Assignment, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, TopicPartitions,
};

/// The time in which a member must revoke a topic that `vltava undo` has replaced (a namesake).
/// librdkafka sometimes never does, and would get the restored topic only after its rebalance
/// timeout.
const NAMESAKE_REVOCATION_MS: Millis = 10_000;

/// A ConsumerGroupHeartbeat request with its client context.
#[derive(Clone, Debug, Default)]
pub struct ConsumerHeartbeat {
    pub request: ConsumerGroupHeartbeatRequest,
    /// The client's identity and the request version.
    pub context: RequestContext,
}

/// The metadata and the settings that a decision is based on.
#[derive(Clone, Copy)]
pub(super) struct Inputs<'a> {
    pub(super) image: &'a Image,
    pub(super) settings: ConsumerSettings,
}

impl GroupMachine {
    /// Handles ConsumerGroupHeartbeat. A negative member epoch means that the member leaves.
    pub(crate) fn consumer_heartbeat(
        &mut self,
        heartbeat: &ConsumerHeartbeat,
        step: &mut Step,
    ) -> ConsumerGroupHeartbeatResponse {
        let request = &heartbeat.request;
        let response = match check(request, heartbeat.context.version, &step.settings.consumer) {
            Err(error) => Err(error),
            Ok(()) if request.member_epoch < 0 => self.consumer_leave(request, step),
            Ok(()) => self.consumer_join_or_stay(heartbeat, step),
        };
        response.unwrap_or_else(|error| ConsumerGroupHeartbeatResponse {
            error_code: error.code.code(),
            error_message: error.message.clone(),
            ..ConsumerGroupHeartbeatResponse::default()
        })
    }

    /// Handles the heartbeat of a member that joins or stays. A joining member creates the group,
    /// or converts a classic group.
    fn consumer_join_or_stay(
        &mut self,
        heartbeat: &ConsumerHeartbeat,
        step: &mut Step,
    ) -> Result<ConsumerGroupHeartbeatResponse, ApiError> {
        let request = &heartbeat.request;
        // A member that has moved here from a mirrored cluster is told to join again.
        self.check_member_from_other_cluster(&request.group_id, request.member_epoch)?;
        // Checked first: an invalid expression must not create a group.
        if let Some(regex) = &request.subscribed_topic_regex
            && !regex.is_empty()
            && self.is_new_regex(&request.group_id, regex)
        {
            regex::compile(regex)?;
        }
        self.ensure_consumer_group(request, step)?;

        // Only in version 0 does the coordinator choose the member id.
        let random_id =
            if request.member_id.is_empty() { self.random_uuid() } else { String::new() };
        let members_on_node = self.members_on_node(step.now);
        let image = self.image.clone();
        let settings = step.settings.consumer.with_group_overrides(&image, &request.group_id);
        // The more members this node has, the longer the interval between heartbeats may become.
        let idle_ms = settings.common.idle_ms(members_on_node);
        let group = self.group_mut::<Consumer>(&request.group_id)?;
        let inputs = Inputs { image: &image, settings };
        let response = group.heartbeat(heartbeat, &random_id, inputs, idle_ms, step);

        // If the group was created for this failed heartbeat, drop it again: it has no records yet.
        if response.is_err() && group.epochs.group == 0 && group.members.is_empty() {
            self.groups.remove(request.group_id.as_str());
        }
        response
    }

    fn is_new_regex(&self, group_id: &str, regex: &str) -> bool {
        !self
            .group::<Consumer>(group_id)
            .is_ok_and(|group| group.specific.regexes.contains_key(regex))
    }

    fn consumer_leave(
        &mut self,
        request: &ConsumerGroupHeartbeatRequest,
        step: &mut Step,
    ) -> Result<ConsumerGroupHeartbeatResponse, ApiError> {
        self.leave_by_heartbeat::<Consumer>(sender(request), step)?;
        if request.member_epoch == LEAVING
            && let Ok(group) = self.group_mut::<Consumer>(&request.group_id)
        {
            group.expect_more_to_leave(step.now);
        }
        Ok(ConsumerGroupHeartbeatResponse {
            member_id: Some(request.member_id.clone()),
            member_epoch: request.member_epoch,
            ..ConsumerGroupHeartbeatResponse::default()
        })
    }
}

impl ConsumerGroup {
    /// Handles the heartbeat of a member that joins or stays: checks the sender, stores its
    /// subscription, computes a new target assignment if one is due, moves the member one step towards
    /// its target, and builds the response.
    ///
    /// A client without a member id gets `random_id`. `idle_ms` is the heartbeat interval while
    /// nothing changes.
    fn heartbeat(
        &mut self,
        heartbeat: &ConsumerHeartbeat,
        random_id: &str,
        inputs: Inputs<'_>,
        idle_ms: i32,
        step: &mut Step,
    ) -> Result<ConsumerGroupHeartbeatResponse, ApiError> {
        let request = &heartbeat.request;
        let sender = sender(request);
        self.check_room(sender.member_id, sender.instance_id, inputs.settings.common.size_max)?;
        // Check the member's id and epoch. A member that has lost a response still sends its
        // previous epoch, which is accepted if the member reports only partitions assigned to it.
        let replaced_id =
            self.check_sender(sender, |assigned| reports_only_assigned(request, assigned))?;

        // The checks are done, and the group is changed from here on. That is safe, because each
        // error that can still occur makes the member join again.
        let member_id: Arc<str> =
            if sender.member_id.is_empty() { random_id } else { sender.member_id }.into();
        // A static member has returned under a new member id.
        if let Some(old) = replaced_id {
            self.replace_member(&old, &member_id, step);
        }

        let before = self.member_or_new(&member_id);
        let subscription = updated(&before.profile, request, &heartbeat.context);
        let has_subscription_changed =
            self.resubscribe(&before, subscription, &heartbeat.context.filter, inputs, step);
        self.assign_if_due(inputs, step);
        self.reconcile(
            &member_id,
            has_subscription_changed,
            request.topic_partitions.as_deref(),
            inputs,
            step,
        )?;
        step.set_session_timer(&self.id, &member_id, inputs.settings.common.session_ms());

        let member = self.member(&member_id)?;
        // When `vltava undo` deletes a namesake, the members must revoke its partitions before
        // they get those of the restored topic. librdkafka sometimes never does that. Such a
        // member is fenced some time after the group's last change, so that it joins afresh.
        let is_revocation_overdue = step.now - self.changed_at > NAMESAKE_REVOCATION_MS;
        if is_revocation_overdue && self.has_unrevoked_namesake(member, inputs.image) {
            let why = "The member has not revoked its partitions of a topic that `vltava undo` has \
                 replaced. Join again.";
            return Err(ApiError::new(ErrorCode::FencedMemberEpoch, why));
        }

        // The assignment is sent to a member that joins, and to one that sends all its fields, as
        // it does after a lost response. Other members get their assignment only after a change.
        let has_subscription =
            request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some();
        let has_timeout = request.rebalance_timeout_ms != -1;
        let has_all_fields = has_timeout && has_subscription && request.topic_partitions.is_some();
        let is_full_request = request.member_epoch == 0 || has_all_fields;
        let has_assignment_changed = member.current.assigned != before.current.assigned;
        let has_group_changed = has_changed_recently(self.changed_at, step.now);
        let needs_assignment = is_full_request || has_assignment_changed;

        Ok(ConsumerGroupHeartbeatResponse {
            member_id: Some(member_id.as_ref().into()),
            member_epoch: member.current.epoch,
            heartbeat_interval_ms: self.interval_ms(member, idle_ms, has_group_changed),
            assignment: needs_assignment.then(|| assignment_for_response(member)),
            ..ConsumerGroupHeartbeatResponse::default()
        })
    }

    /// Whether a member still has to revoke a deleted topic, while it subscribes to a topic that
    /// `vltava undo` has restored in place of a namesake.
    fn has_unrevoked_namesake(&self, member: &Member, image: &Image) -> bool {
        let revokes_deleted_topic =
            member.current.revoking.keys().any(|id| image.topics.by_id(*id).is_none());
        revokes_deleted_topic
            && self
                .subscribed_topics(&member.profile)
                .filter_map(|name| image.topics.id(name))
                .any(|id| undo::source(image, id).is_some_and(|source| source.namesake.is_some()))
    }

    /// Moves a returning static member to its new member id, keeping its resolved regular expression.
    pub(super) fn replace_member(&mut self, old: &Arc<str>, new: &Arc<str>, step: &mut Step) {
        let resolved = self.specific.resolved.clone();
        self.replace(old, new, step, |group, out| {
            for (expression, resolved) in resolved {
                if !group.specific.resolved.contains_key(&expression) {
                    group.write_regex(expression, resolved, out);
                }
            }
        });
    }

    /// Moves a member one step towards its target assignment, and stores the result. `owned` are
    /// the partitions that the member reports, or `None` if the request has no report.
    pub(super) fn reconcile(
        &mut self,
        member_id: &Arc<str>,
        has_subscription_changed: bool,
        owned: Option<&[TopicPartitions]>,
        inputs: Inputs<'_>,
        step: &mut Step,
    ) -> Result<(), ApiError> {
        let member = self.member(member_id)?;
        if !has_subscription_changed && member.is_reconciled_to(self.epochs.assignment) {
            return Ok(());
        }

        let empty = Target::new();
        let subscribed: BTreeSet<TopicId> = self
            .subscribed_topics(&member.profile)
            .filter_map(|name| inputs.image.topics.id(name))
            .collect();
        let next = Reconciler {
            current: &member.current,
            target_epoch: self.epochs.assignment,
            target: self.target(member_id).unwrap_or(&empty),
            has_subscription_changed,
            subscribed: &subscribed,
            // Whether any member owns the partition, according to the coordinator's own state.
            is_owned: &|topic, partition| self.is_owned(topic, partition),
            owned,
        }
        .step()?;
        debug_assert!(
            partitions(&next.assigned)
                .all(|(topic, id)| { member.current.has(topic, id) || !self.is_owned(topic, id) }),
            "{}: {member_id} is assigned a partition that another member owns",
            self.id
        );

        self.store_current(member_id, next, step);
        Ok(())
    }
}

fn assignment_for_response(member: &Member) -> Assignment {
    let topics = member.current.assigned.iter().map(|(topic_id, partitions)| TopicPartitions {
        topic_id: *topic_id,
        partitions: partitions.keys().copied().collect(),
        ..TopicPartitions::default()
    });
    Assignment { topic_partitions: topics.collect(), ..Assignment::default() }
}
