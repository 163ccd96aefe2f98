//! StreamsGroupHeartbeat: a member joins, stays or leaves, and gets its tasks.
//!
//! The request is checked completely before anything is changed.

use std::collections::BTreeMap;
use std::sync::Arc;

use tracing::{debug, info};

use super::admission::Sender;
use super::answer::{self, Told};
use super::checks::{check, owned, unknown_instance, unknown_member};
use super::configure::ConfiguredTopology;
use super::group::{Basis, StreamsGroup};
use super::member::{Current, Member, MemberState, Profile};
use super::reconcile::Reconciler;
use super::settings::GroupSettings;
use super::tasks::{TaskId, Tasks};
use crate::coordinator::machine::Ticket;
use crate::error::ApiError;
use crate::group::machine::{Group, GroupMachine, Timer};
use crate::group::modern::checks::check_fenced;
use crate::group::modern::checks::not_found;
use crate::group::modern::member::LEFT_FOR_A_WHILE;
use crate::group::request::{GroupReply, RequestContext};
use crate::group::step::Step;
use crate::metadata::Image;
use crate::types::Millis;
use crate::wire::messages::create_topics::CreatableTopic;
use crate::wire::messages::streams_group_heartbeat::{
    CopartitionGroup, KeyValue, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
    TopicInfo,
};

/// A heartbeat with the client's data.
#[derive(Clone, Debug, Default)]
pub struct StreamsHeartbeat {
    /// The request.
    pub request: StreamsGroupHeartbeatRequest,
    /// The client and the version.
    pub context: RequestContext,
}

/// The answer to a heartbeat.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StreamsAnswer {
    /// The response.
    pub response: StreamsGroupHeartbeatResponse,
    /// The internal topics of the application that do not exist yet. The response says so too.
    pub missing: Vec<CreatableTopic>,
}

impl StreamsHeartbeat {
    /// The least size of the records that it writes.
    pub(in crate::group) fn written_bytes(&self) -> usize {
        // The lengths of the name and the settings, the numbers of partitions and replicas, and tagged fields.
        const TOPIC_BYTES_MIN: usize = 9;
        let topics = |topics: &[TopicInfo]| -> usize {
            let config = |config: &KeyValue| config.key.len() + config.value.len();
            let topic = |one: &TopicInfo| {
                TOPIC_BYTES_MIN
                    + one.name.len()
                    + one.topic_configs.iter().map(config).sum::<usize>()
            };
            topics.iter().map(topic).sum()
        };
        let names = |names: &[String]| names.iter().map(|name| name.len() + 1).sum::<usize>();
        let together = |group: &CopartitionGroup| {
            size_of::<i16>() * (group.source_topics.len() + group.repartition_source_topics.len())
        };
        let subtopologies = self.request.topology.iter().flat_map(|one| &one.subtopologies);
        let subtopologies = subtopologies.map(|one| {
            names(&one.source_topics)
                + names(&one.repartition_sink_topics)
                + topics(&one.repartition_source_topics)
                + topics(&one.state_changelog_topics)
                + one.copartition_groups.iter().map(together).sum::<usize>()
        });
        let tags = self.request.client_tags.iter().flatten();
        subtopologies.sum::<usize>()
            + tags.map(|tag| tag.key.len() + tag.value.len()).sum::<usize>()
    }
}

impl StreamsAnswer {
    /// The answer to a request that has failed.
    pub fn refused(error: &ApiError) -> Self {
        let response = StreamsGroupHeartbeatResponse {
            error_code: error.code.code(),
            error_message: Some(error.text().into()),
            status: Some(Vec::new()),
            ..StreamsGroupHeartbeatResponse::default()
        };
        Self { response, missing: Vec::new() }
    }
}

/// The metadata and the settings that a decision is based on.
#[derive(Clone, Copy)]
pub(super) struct Inputs<'a> {
    pub(super) image: &'a Image,
    pub(super) settings: &'a GroupSettings,
}

impl GroupMachine {
    /// Answers a heartbeat.
    pub(in crate::group) fn streams_heartbeat(
        &mut self,
        ticket: Ticket,
        heartbeat: &StreamsHeartbeat,
        step: &mut Step,
    ) {
        let request = &heartbeat.request;
        let image = self.image.clone();
        let settings = step.settings.streams.of_group(&image, &request.group_id);
        let inputs = Inputs { image: &image, settings: &settings };
        let answer = match check(request) {
            Err(error) => Err(error),
            Ok(()) if request.member_epoch < 0 => self.streams_leave(request, step),
            Ok(()) => self.streams_stay(heartbeat, inputs, step),
        };
        let answer = answer.unwrap_or_else(|error| StreamsAnswer::refused(&error));
        step.reply(ticket, GroupReply::StreamsHeartbeat(Box::new(answer)));
    }

    fn streams_stay(
        &mut self,
        heartbeat: &StreamsHeartbeat,
        inputs: Inputs<'_>,
        step: &mut Step,
    ) -> Result<StreamsAnswer, ApiError> {
        let group_id = heartbeat.request.group_id.as_str();
        let is_joining = heartbeat.request.member_epoch == 0;
        match self.groups.get_mut(group_id) {
            Some(Group::Streams(group)) => return group.heartbeat(heartbeat, inputs, step),
            None if is_joining => {}
            Some(group) if is_joining && group.is_empty_classic() => {}
            None => return Err(not_found(format!("Streams group {group_id} not found."))),
            Some(_) => return Err(not_found(format!("Group {group_id} is not a streams group."))),
        }
        let before = step.out.records.len();
        // An empty classic group has no say.
        self.write_tombstones(group_id, step);
        let id: Arc<str> = group_id.into();
        let mut group = StreamsGroup::new(id.clone());
        let answer = group.heartbeat(heartbeat, inputs, step);
        match answer {
            Ok(_) => {
                self.groups.insert(id, Group::Streams(Box::new(group)));
            }
            Err(_) => step.go_back_to(before),
        }
        answer
    }

    fn streams_leave(
        &mut self,
        request: &StreamsGroupHeartbeatRequest,
        step: &mut Step,
    ) -> Result<StreamsAnswer, ApiError> {
        let group_id = &request.group_id;
        let group = match self.groups.get_mut(group_id.as_str()) {
            Some(Group::Streams(group)) => group,
            Some(_) => return Err(not_found(format!("Group {group_id} is not a streams group."))),
            None => return Err(not_found(format!("Group {group_id} not found."))),
        };
        group.leave(request, step)
    }

    /// The member's session has ended, or it has not given up tasks in time.
    pub(in crate::group) fn streams_timed_out(
        &mut self,
        group_id: &str,
        member_id: &Arc<str>,
        why: &str,
        step: &mut Step,
    ) {
        let Some(Group::Streams(group)) = self.groups.get_mut(group_id) else { return };
        if group.members.contains_key(member_id) {
            info!(group = group_id, member = %member_id, why, "a member is fenced");
            group.fence(member_id, step);
        }
    }

    /// The member's time to give up tasks is over.
    pub(in crate::group) fn streams_revocation_timed_out(
        &mut self,
        group_id: &str,
        member_id: &Arc<str>,
        step: &mut Step,
    ) {
        let Some(Group::Streams(group)) = self.groups.get(group_id) else { return };
        // A static member that has left for a while has the time of its session.
        let is_late = |member: &Member| {
            member.current.state == MemberState::UnrevokedTasks
                && member.current.epoch != LEFT_FOR_A_WHILE
        };
        if group.members.get(member_id).is_some_and(is_late) {
            self.streams_timed_out(group_id, member_id, "the rebalance timeout", step);
        }
    }

    /// The group has waited long enough for its first members.
    pub(in crate::group) fn streams_delay_ended(&mut self, group_id: &str, step: &mut Step) {
        let image = self.image.clone();
        let settings = step.settings.streams.of_group(&image, group_id);
        let Some(Group::Streams(group)) = self.groups.get_mut(group_id) else { return };
        group.volatile.is_delayed = false;
        if !group.members.is_empty() && group.configured().is_some() {
            group.assign_if_due(Inputs { image: &image, settings: &settings }, step);
        }
    }
}

impl StreamsGroup {
    pub(super) fn known(&self, member_id: &str) -> Result<&Member, ApiError> {
        self.members.get(member_id).ok_or_else(|| unknown_member(&self.id, member_id))
    }

    fn heartbeat(
        &mut self,
        heartbeat: &StreamsHeartbeat,
        inputs: Inputs<'_>,
        step: &mut Step,
    ) -> Result<StreamsAnswer, ApiError> {
        let request = &heartbeat.request;
        let checked = self.check(request, inputs)?;
        // From here on the only possible error is a member with an unknown state.
        let member_id: Arc<str> = request.member_id.as_str().into();
        // The application has stopped as one of its members wanted, and begins again.
        if self.members.values().all(|member| member.current.epoch == LEFT_FOR_A_WHILE) {
            self.volatile.shutdown = None;
        }
        let replaced = match checked.sender {
            Sender::Known => None,
            Sender::New => {
                debug!(group = %self.id, member = %member_id, "a member joins");
                None
            }
            Sender::Replaces(old) => {
                self.replace(&old, &member_id, step);
                Some(old)
            }
        };
        let before = self.members.get(&member_id).cloned();
        let was_empty = self.members.is_empty();
        let must_assign = self.update_profile(&member_id, before.as_ref(), heartbeat, step);
        if !self.has_topology(&checked.topology) {
            self.write_topology(checked.topology, &mut step.out.records);
        }
        if let Some(offsets) = checked.offsets {
            self.volatile.offsets.insert(member_id.clone(), offsets);
        }
        self.bump_if(must_assign, checked.configured, checked.metadata_hash, inputs, step);
        if was_empty && inputs.settings.initial_rebalance_delay_ms > 0 && !self.volatile.is_delayed
        {
            self.volatile.is_delayed = true;
            let timer = Timer::StreamsDelay(self.id.clone());
            step.wake(timer, inputs.settings.initial_rebalance_delay_ms);
        }
        let delay = self.assign_if_due(inputs, step);
        self.reconcile(&member_id, owned(request).as_ref(), step)?;
        step.watch(&self.id, &member_id, inputs.settings.session_timeout_ms);
        if request.shutdown_application && self.volatile.shutdown.is_none() {
            info!(group = %self.id, member = %member_id, "a member wants the application to stop");
            self.volatile.shutdown = Some(member_id.clone());
        }
        let before = before.unwrap_or_else(|| Member::new(member_id));
        let told = Told { before: &before, is_replaced: replaced.is_some(), delay };
        answer::answer(self, heartbeat, &told, inputs, step.now)
    }

    /// Stores what the member says about itself. Returns whether the group needs a new assignment for it.
    fn update_profile(
        &mut self,
        member_id: &Arc<str>,
        before: Option<&Member>,
        heartbeat: &StreamsHeartbeat,
        step: &mut Step,
    ) -> bool {
        let known = before.map(|member| member.profile.clone()).unwrap_or_default();
        let profile = updated(&known, heartbeat);
        if before.is_some() && profile == *known {
            return false;
        }
        // A static member may come back from another address without a rebalance.
        let matters = heartbeat.request.instance_id.is_none()
            || profile.topology_epoch != known.topology_epoch
            || profile.rack_id != known.rack_id
            || profile.client_tags != known.client_tags
            || profile.process_id != known.process_id;
        self.write_member(member_id, Arc::new(profile), &mut step.out.records);
        matters
    }

    /// Raises the group's epoch if `must` is set, or if its topics or settings have changed.
    fn bump_if(
        &mut self,
        must: bool,
        configured: Arc<ConfiguredTopology>,
        metadata_hash: i64,
        inputs: Inputs<'_>,
        step: &mut Step,
    ) {
        let is_ready = configured.problem.is_none();
        let epoch = self.topology.as_ref().filter(|_| is_ready).map_or(-1, |known| known.epoch);
        let configs = inputs.settings.configs();
        let basis = Basis { validated_topology_epoch: epoch, configs };
        self.volatile.configured = Some(configured);
        self.volatile.is_fresh = true;
        if must || metadata_hash != self.epochs.metadata_hash || basis != self.basis {
            self.raise_epoch(metadata_hash, basis, step);
            step.metrics.streams_rebalances.add(1);
        }
    }

    fn raise_epoch(&mut self, metadata_hash: i64, basis: Basis, step: &mut Step) {
        let epoch = self.epochs.group.saturating_add(1);
        self.write_epoch(epoch, metadata_hash, basis, &mut step.out.records);
        self.volatile.changed_at = step.now;
        debug!(group = %self.id, epoch, "the group is to be assigned anew");
    }

    /// A static member replaces its earlier member id.
    fn replace(&mut self, old: &Arc<str>, new: &Arc<str>, step: &mut Step) {
        let Some(member) = self.members.get(old).cloned() else { return };
        let target = self.target(old).cloned().unwrap_or_default();
        info!(group = %self.id, old = %old, new = %new, "a static member takes its place again");
        let out = &mut step.out.records;
        self.write_removal(old, out);
        self.write_member(new, member.profile.clone(), out);
        self.write_target(new, target, out);
        let current = Current { epoch: 0, previous_epoch: 0, ..member.current };
        self.write_current(new, current, out);
        step.cancel_all(&self.id, old);
    }

    fn leave(
        &mut self,
        request: &StreamsGroupHeartbeatRequest,
        step: &mut Step,
    ) -> Result<StreamsAnswer, ApiError> {
        let member = match &request.instance_id {
            None => self.known(&request.member_id)?,
            Some(instance) => {
                let member =
                    self.static_member(instance).ok_or_else(|| unknown_instance(instance))?;
                check_fenced(&member.id, &request.member_id, instance)?;
                member
            }
        };
        let (member_id, current) = (member.id.clone(), member.current.clone());
        let epoch = request.member_epoch;
        info!(group = %self.id, member = %member_id, epoch, "a member leaves");
        if request.shutdown_application && self.volatile.shutdown.is_none() {
            self.volatile.shutdown = Some(member_id.clone());
        }
        // A static member that leaves temporarily keeps its tasks, so that a restart does not affect the others.
        if request.instance_id.is_some() && epoch == LEFT_FOR_A_WHILE {
            let mut left = Current { epoch, revoking: Default::default(), ..current };
            left.held.active.values_mut().for_each(|since| *since = 0);
            self.write_current(&member_id, left, &mut step.out.records);
        } else {
            self.fence(&member_id, step);
        }
        let response = StreamsGroupHeartbeatResponse {
            member_id: member_id.as_ref().into(),
            member_epoch: epoch,
            status: Some(Vec::new()),
            ..StreamsGroupHeartbeatResponse::default()
        };
        Ok(StreamsAnswer { response, missing: Vec::new() })
    }

    /// Removes a member, so that the others get its tasks.
    fn fence(&mut self, member_id: &Arc<str>, step: &mut Step) {
        self.write_removal(member_id, &mut step.out.records);
        step.cancel_all(&self.id, member_id);
        self.raise_epoch(self.epochs.metadata_hash, self.basis.clone(), step);
        if self.members.is_empty() {
            self.write_target_epoch(self.epochs.group, 0, &mut step.out.records);
        }
    }

    pub(super) fn watch_revocation(&self, member_id: &Arc<str>, member: &Member, step: &mut Step) {
        let timer = Timer::Revocation { group: self.id.clone(), member: member_id.clone() };
        step.wake(timer, Millis::from(member.profile.rebalance_timeout_ms));
    }

    /// Moves a member one step towards its target assignment.
    fn reconcile(
        &mut self,
        member_id: &Arc<str>,
        owned: Option<&Tasks>,
        step: &mut Step,
    ) -> Result<(), ApiError> {
        let member = self.known(member_id)?;
        if member.current.is_reconciled_to(self.epochs.assignment) {
            return Ok(());
        }
        let nothing = Tasks::default();
        let target = self.target(member_id).filter(|_| !self.volatile.is_delayed);
        let process_id = &member.profile.process_id;
        let is_near = |other: &&Member| other.profile.process_id == *process_id;
        let process: Vec<&Current> =
            self.members.values().filter(is_near).map(|other| &other.current).collect();
        let owner = |task: &TaskId| self.owner(task).as_ref().map(is_near);
        let next = Reconciler {
            current: &member.current,
            target_epoch: self.epochs.assignment,
            target: target.unwrap_or(&nothing),
            owned,
            owner: &owner,
            process: &process,
        }
        .step()?;
        if next == member.current {
            return Ok(());
        }
        if next.state == MemberState::UnrevokedTasks {
            self.watch_revocation(member_id, member, step);
        } else {
            step.cancel(Timer::Revocation { group: self.id.clone(), member: member_id.clone() });
        }
        self.write_current(member_id, next, &mut step.out.records);
        Ok(())
    }
}

/// The description of the member after this request. Missing fields keep their value, but the endpoint only until
/// the member joins again.
fn updated(known: &Profile, heartbeat: &StreamsHeartbeat) -> Profile {
    let StreamsHeartbeat { request, context } = heartbeat;
    let endpoint = request.user_endpoint.as_ref().map(|one| (one.host.clone(), one.port));
    let keeps_endpoint = endpoint.is_none() && request.member_epoch != 0;
    let tags = request.client_tags.as_ref().map(|tags| {
        tags.iter().map(|tag| (tag.key.clone(), tag.value.clone())).collect::<BTreeMap<_, _>>()
    });
    let topology_epoch = request.topology.as_ref().map(|topology| topology.epoch);
    Profile {
        instance_id: match &request.instance_id {
            Some(instance) => Some(instance.as_str().into()),
            None => known.instance_id.clone(),
        },
        rack_id: request.rack_id.clone().or_else(|| known.rack_id.clone()),
        client_id: context.client_id.clone(),
        client_host: context.client_host.clone(),
        rebalance_timeout_ms: match request.rebalance_timeout_ms {
            -1 => known.rebalance_timeout_ms,
            given => given,
        },
        topology_epoch: topology_epoch.unwrap_or(known.topology_epoch),
        process_id: match &request.process_id {
            Some(process) => process.as_str().into(),
            None => known.process_id.clone(),
        },
        endpoint: if keeps_endpoint { known.endpoint.clone() } else { endpoint },
        client_tags: tags.unwrap_or_else(|| known.client_tags.clone()),
    }
}
