//! StreamsGroupHeartbeat: a member joins, stays or leaves, and gets its tasks.
//!
//! The request is checked completely before anything is changed.

use std::sync::Arc;

use tracing::info;

use super::answer::{self, Outcome};
use super::checks::{check, owned, sender};
use super::configure::ConfiguredTopology;
use super::member::{Current, Member, Profile};
use super::protocol::{Basis, Streams, StreamsGroup};
use super::reconcile::Reconciler;
use super::settings::StreamsSettings;
use super::tasks::{TaskId, Tasks};
use crate::kind::GroupKind;
use crate::machine::{Group, GroupMachine, Timer};
use crate::modern::any::other_kind;
use crate::modern::checks::not_found;
use crate::modern::member::{LEFT_TEMPORARILY, MemberState};
use crate::request::RequestContext;
use crate::step::Step;
use vltava_metadata::Image;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ApiError;
use vltava_protocol::types::Millis;
use vltava_protocol::wire::messages::create_topics::CreatableTopic;
use vltava_protocol::wire::messages::streams_group_heartbeat::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, Subtopology, TopicInfo,
};

/// A StreamsGroupHeartbeat request with its client context.
#[derive(Clone, Debug, Default)]
pub struct StreamsHeartbeat {
    pub request: StreamsGroupHeartbeatRequest,
    /// The client's identity and the request version.
    pub context: RequestContext,
}

/// The answer to a heartbeat.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StreamsAnswer {
    pub response: StreamsGroupHeartbeatResponse,
    /// The application's internal topics that do not exist yet. The response also reports them as missing.
    pub missing: Vec<CreatableTopic>,
}

impl StreamsHeartbeat {
    /// A lower bound for the size in bytes of the records that the heartbeat writes.
    pub(crate) fn written_bytes(&self) -> usize {
        let subtopologies =
            self.request.topology.iter().flat_map(|topology| &topology.subtopologies);
        let topology_bytes: usize = subtopologies.map(subtopology_bytes).sum();
        let tags = self.request.client_tags.iter().flatten();
        let tag_bytes: usize = tags.map(|tag| tag.key.len() + tag.value.len()).sum();
        topology_bytes + tag_bytes
    }
}

/// A lower bound for the encoded size of a subtopology.
fn subtopology_bytes(subtopology: &Subtopology) -> usize {
    let names = subtopology.source_topics.iter().chain(&subtopology.repartition_sink_topics);
    let name_bytes: usize = names.map(|name| name.len() + 1).sum();
    let topics =
        subtopology.repartition_source_topics.iter().chain(&subtopology.state_changelog_topics);
    let topic_bytes: usize = topics.map(internal_topic_bytes).sum();
    let copartition_indexes: usize = subtopology
        .copartition_groups
        .iter()
        .map(|group| group.source_topics.len() + group.repartition_source_topics.len())
        .sum();
    name_bytes + topic_bytes + copartition_indexes * size_of::<i16>()
}

fn internal_topic_bytes(topic: &TopicInfo) -> usize {
    // The lengths of the name and the settings, the partition and replica counts, and tagged
    // fields.
    const TOPIC_BYTES_MIN: usize = 9;
    let config_bytes: usize =
        topic.topic_configs.iter().map(|config| config.key.len() + config.value.len()).sum();
    TOPIC_BYTES_MIN + topic.name.len() + config_bytes
}

impl StreamsAnswer {
    /// The answer to a request that has failed.
    pub fn refused(error: &ApiError) -> Self {
        let response = StreamsGroupHeartbeatResponse {
            error_code: error.code.code(),
            error_message: error.message.clone(),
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
    pub(super) settings: &'a StreamsSettings,
}

impl GroupMachine {
    /// Handles StreamsGroupHeartbeat. A negative member epoch means that the member leaves.
    pub(crate) fn streams_heartbeat(
        &mut self,
        heartbeat: &StreamsHeartbeat,
        step: &mut Step,
    ) -> StreamsAnswer {
        let request = &heartbeat.request;
        let image = self.image.clone();
        let settings = step.settings.streams.with_group_overrides(&image, &request.group_id);
        let inputs = Inputs { image: &image, settings: &settings };
        let answer = match check(request) {
            Err(error) => Err(error),
            Ok(()) if request.member_epoch < 0 => self.streams_leave(request, step),
            Ok(()) => self.streams_join_or_stay(heartbeat, inputs, step),
        };
        answer.unwrap_or_else(|error| StreamsAnswer::refused(&error))
    }

    /// Handles the heartbeat of a member that joins or stays. A joining member creates a missing
    /// group, but only if its heartbeat succeeds.
    fn streams_join_or_stay(
        &mut self,
        heartbeat: &StreamsHeartbeat,
        inputs: Inputs<'_>,
        step: &mut Step,
    ) -> Result<StreamsAnswer, ApiError> {
        // A member that has moved here from a mirrored cluster is told to join again.
        self.check_member_from_other_cluster(
            &heartbeat.request.group_id,
            heartbeat.request.member_epoch,
        )?;

        let group_id = heartbeat.request.group_id.as_str();
        let is_joining = heartbeat.request.member_epoch == 0;
        match self.groups.get_mut(group_id) {
            Some(Group::Streams(group)) => return group.heartbeat(heartbeat, inputs, step),
            None if is_joining => {}
            Some(group) if is_joining && group.is_empty_classic() => {}
            None => return Err(not_found(format!("Streams group {group_id} not found."))),
            Some(_) => return Err(other_kind(GroupKind::Streams, group_id)),
        }

        // Create the group, in place of an empty classic group with the same id if there is one. If the
        // heartbeat fails, its records are taken back, and nothing has changed.
        let records_before = step.out.records.len();
        self.write_tombstones(group_id, step);
        let id: Arc<str> = group_id.into();
        let mut group = StreamsGroup::new(id.clone());
        let answer = group.heartbeat(heartbeat, inputs, step);
        match answer {
            Ok(_) => {
                self.groups.insert(id, Group::Streams(Box::new(group)));
            }
            Err(_) => step.truncate_records(records_before),
        }
        answer
    }

    fn streams_leave(
        &mut self,
        request: &StreamsGroupHeartbeatRequest,
        step: &mut Step,
    ) -> Result<StreamsAnswer, ApiError> {
        self.leave_by_heartbeat::<Streams>(sender(request), step)?;
        self.group_mut::<Streams>(&request.group_id)?.note_shutdown(request);
        let response = StreamsGroupHeartbeatResponse {
            member_id: request.member_id.clone(),
            member_epoch: request.member_epoch,
            status: Some(Vec::new()),
            ..StreamsGroupHeartbeatResponse::default()
        };
        Ok(StreamsAnswer { response, missing: Vec::new() })
    }

    /// Handles the end of the group's initial rebalance delay.
    pub(crate) fn streams_delay_ended(&mut self, group_id: &str, step: &mut Step) {
        let image = self.image.clone();
        let settings = step.settings.streams.with_group_overrides(&image, group_id);
        let Some(Group::Streams(group)) = self.groups.get_mut(group_id) else { return };
        group.volatile.is_delayed = false;
        if !group.members.is_empty() && group.configured().is_some() {
            group.assign_if_due(Inputs { image: &image, settings: &settings }, step);
        }
    }
}

impl StreamsGroup {
    /// Handles the heartbeat of a member that joins or stays: stores what it reports, computes a new
    /// target assignment if one is due, moves the member one step towards its target, and builds the
    /// answer.
    fn heartbeat(
        &mut self,
        heartbeat: &StreamsHeartbeat,
        inputs: Inputs<'_>,
        step: &mut Step,
    ) -> Result<StreamsAnswer, ApiError> {
        let request = &heartbeat.request;
        let checked = self.check(request, inputs)?;

        // The checks are done, and the group is changed from here on. Only `reconcile` can still
        // fail, for a member whose stored state is unknown to this release.
        let member_id: Arc<str> = request.member_id.as_str().into();
        // A member can ask all instances of the application to shut down. Once all have left, at
        // least temporarily, the request is forgotten, so that the application can start again.
        if self.members.values().all(|member| member.current.epoch == LEFT_TEMPORARILY) {
            self.volatile.shutdown = None;
        }
        if let Some(old) = &checked.replaced {
            // A static member has returned under a new id. The last argument moves a protocol's own
            // records to that id, and a streams group has no such records.
            self.replace(old, &member_id, step, |_, _| {});
        }

        let before = self.member_or_new(&member_id);
        let was_empty = self.members.is_empty();
        // Store what the member reports about itself, which may call for a new assignment.
        let needs_new_epoch = self.update_profile(&before, heartbeat, step);
        if request.member_epoch == 0 {
            self.withhold_tasks_of_process(&member_id, step);
        }
        if !self.has_topology(&checked.topology) {
            self.write_topology(checked.topology, &mut step.out.records);
        }
        if let Some(offsets) = checked.offsets {
            self.volatile.offsets.insert(member_id.clone(), offsets);
        }
        self.raise_epoch_if(
            needs_new_epoch,
            checked.configured,
            checked.metadata_hash,
            inputs,
            step,
        );

        // The first member waits for others, so that tasks are not assigned and then moved at once.
        let delay_ms = Millis::from(inputs.settings.initial_rebalance_delay_ms.value);
        if was_empty && delay_ms > 0 && !self.volatile.is_delayed {
            self.volatile.is_delayed = true;
            step.set_timer(Timer::StreamsDelay(self.id.clone()), delay_ms);
        }

        // If the assignment has to wait, `delay` is the reason, which the member is told.
        let delay = self.assign_if_due(inputs, step);
        self.reconcile(&member_id, owned(request).as_ref(), step)?;
        step.set_session_timer(&self.id, &member_id, inputs.settings.common.session_ms());
        // Remember it if this member asks the whole application to shut down.
        self.note_shutdown(request);

        let outcome = Outcome { before: &before, is_replaced: checked.replaced.is_some(), delay };
        answer::answer(self, heartbeat, &outcome, inputs, step.now)
    }

    /// Remembers the first member that wants the whole application to stop.
    fn note_shutdown(&mut self, request: &StreamsGroupHeartbeatRequest) {
        if request.shutdown_application && self.volatile.shutdown.is_none() {
            info!(group = %self.id, member = %request.member_id, "a member requests the shutdown of the streams application");
            self.volatile.shutdown = Some(request.member_id.as_str().into());
        }
    }

    /// Stores the member's profile. Returns whether the group needs a new assignment for it.
    fn update_profile(
        &mut self,
        before: &Member,
        heartbeat: &StreamsHeartbeat,
        step: &mut Step,
    ) -> bool {
        let earlier = &before.profile;
        let profile = updated(earlier, heartbeat);
        // A static member may come back from another address without a rebalance.
        let affects_assignment = heartbeat.request.instance_id.is_none()
            || profile.topology_epoch != earlier.topology_epoch
            || profile.rack_id != earlier.rack_id
            || profile.client_tags != earlier.client_tags
            || profile.process_id != earlier.process_id;
        self.store_profile(&before.id, profile, step) && affects_assignment
    }

    /// Takes from a joining member the tasks that another member of its process has. A member that
    /// returns keeps its tasks, but may return in another process. It runs none of them yet, so it
    /// has nothing to revoke, and waits for them like for any task of its target.
    fn withhold_tasks_of_process(&mut self, member_id: &Arc<str>, step: &mut Step) {
        let Some(member) = self.members.get(member_id) else { return };
        if member.current.assigned.is_empty() {
            return;
        }

        let mut next = member.current.clone();
        for other in self.members.values() {
            if other.id != member.id && other.profile.process_id == member.profile.process_id {
                next.assigned.remove_all(&other.current.assigned);
                next.assigned.remove_all(&other.current.revoking);
            }
        }
        if next.assigned != member.current.assigned && next.state == MemberState::Stable {
            next.state = MemberState::Unreleased;
        }
        self.store_current(member_id, next, step);
    }

    /// Stores `configured`, the topology as it fits the present topics. Raises the group's epoch if
    /// `must_raise` is set, or if the group's topics, its settings or its validated topology have changed.
    fn raise_epoch_if(
        &mut self,
        must_raise: bool,
        configured: Arc<ConfiguredTopology>,
        metadata_hash: i64,
        inputs: Inputs<'_>,
        step: &mut Step,
    ) {
        // The topology counts as validated only if all its topics exist, with the right sizes.
        // Otherwise the epoch is -1.
        let validated_topology_epoch = match &self.specific.topology {
            Some(topology) if configured.problem.is_none() => topology.epoch,
            _ => -1,
        };
        // The `Basis` is all that the epoch depends on besides members and topics: the validated
        // topology, and the settings that the assignor uses.
        let configs = inputs.settings.configs();
        let basis = Basis { validated_topology_epoch, configs };
        self.volatile.configured = Some(configured);
        self.has_checked_topics = true;

        if must_raise || metadata_hash != self.epochs.metadata_hash || basis != self.specific.basis
        {
            self.raise_epoch(metadata_hash, basis, step);
            step.metrics.streams_rebalances.add(1);
            if !must_raise {
                step.record_rebalance_cause(&self.id, "its topics or its settings have changed");
            }
        }
    }

    /// Moves a member one step towards its target assignment, and stores the result. `owned` are
    /// the tasks that the member reports, or `None` if the request has no report.
    fn reconcile(
        &mut self,
        member_id: &Arc<str>,
        owned: Option<&Tasks>,
        step: &mut Step,
    ) -> Result<(), ApiError> {
        let member = self.member(member_id)?;
        if member.is_reconciled_to(self.epochs.assignment) {
            return Ok(());
        }

        // During the initial rebalance delay no member gets tasks.
        let nothing = Tasks::default();
        let target = if self.volatile.is_delayed { None } else { self.target(member_id) };

        // The members of one process share their state directory, so the reconciler must know which
        // tasks they have, and whether a task's owner is one of them.
        let process_id = &member.profile.process_id;
        let is_in_same_process = |other: &&Member| other.profile.process_id == *process_id;
        let process_members: Vec<&Current> =
            self.members.values().filter(is_in_same_process).map(|other| &other.current).collect();
        // `None` if the task has no owner, and otherwise whether the owner is in this process.
        let owner = |task: &TaskId| self.owner(task).as_ref().map(is_in_same_process);
        let next = Reconciler {
            current: &member.current,
            target_epoch: self.epochs.assignment,
            target: target.unwrap_or(&nothing),
            owned,
            owner: &owner,
            process: &process_members,
        }
        .step()?;
        self.store_current(member_id, next, step);
        Ok(())
    }
}

/// The member's profile after this request. Omitted fields keep their value, except that a rejoin resets the endpoint.
fn updated(earlier: &Profile, heartbeat: &StreamsHeartbeat) -> Profile {
    let StreamsHeartbeat { request, context } = heartbeat;
    let endpoint =
        request.user_endpoint.as_ref().map(|endpoint| (endpoint.host.clone(), endpoint.port));
    let keeps_endpoint = endpoint.is_none() && request.member_epoch != 0;
    let tags = request
        .client_tags
        .as_ref()
        .map(|tags| tags.iter().map(|tag| (tag.key.clone(), tag.value.clone())).collect_map());
    let topology_epoch = request.topology.as_ref().map(|topology| topology.epoch);

    Profile {
        instance_id: match &request.instance_id {
            Some(instance) => Some(instance.as_str().into()),
            None => earlier.instance_id.clone(),
        },
        rack_id: request.rack_id.clone().or_else(|| earlier.rack_id.clone()),
        client_id: context.client_id.clone(),
        client_host: context.client_host.clone(),
        rebalance_timeout_ms: match request.rebalance_timeout_ms {
            // -1 means that the request omits the timeout.
            -1 => earlier.rebalance_timeout_ms,
            given => given,
        },
        topology_epoch: topology_epoch.unwrap_or(earlier.topology_epoch),
        process_id: match &request.process_id {
            Some(process) => process.as_str().into(),
            None => earlier.process_id.clone(),
        },
        endpoint: if keeps_endpoint { earlier.endpoint.clone() } else { endpoint },
        client_tags: tags.unwrap_or_else(|| earlier.client_tags.clone()),
    }
}
