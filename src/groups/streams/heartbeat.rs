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
use crate::modern::member::LEFT_TEMPORARILY;
use crate::request::RequestContext;
use crate::step::Step;
use vltava_metadata::Image;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ApiError;
use vltava_protocol::types::Millis;
use vltava_protocol::wire::messages::create_topics::CreatableTopic;
use vltava_protocol::wire::messages::streams_group_heartbeat::{
    CopartitionGroup, KeyValue, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
    TopicInfo,
};

/// A StreamsGroupHeartbeat request with its client context.
#[derive(Clone, Debug, Default)]
pub struct StreamsHeartbeat {
    /// The request.
    pub request: StreamsGroupHeartbeatRequest,
    /// The client's identity and the request version.
    pub context: RequestContext,
}

/// The answer to a heartbeat.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StreamsAnswer {
    /// The response.
    pub response: StreamsGroupHeartbeatResponse,
    /// The application's internal topics that do not exist yet. The response also reports them as missing.
    pub missing: Vec<CreatableTopic>,
}

impl StreamsHeartbeat {
    /// A lower bound of the size of the records that the heartbeat writes.
    pub(crate) fn written_bytes(&self) -> usize {
        // A topic's minimal encoded size: lengths of name and settings, partition and replica counts, tagged fields.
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
        let subtopologies =
            self.request.topology.iter().flat_map(|one| &one.subtopologies).map(|one| {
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
    pub(crate) fn streams_heartbeat(
        &mut self,
        heartbeat: &StreamsHeartbeat,
        step: &mut Step,
    ) -> StreamsAnswer {
        let request = &heartbeat.request;
        let image = self.image.clone();
        let settings = step.settings.streams.of_group(&image, &request.group_id);
        let inputs = Inputs { image: &image, settings: &settings };
        let answer = match check(request) {
            Err(error) => Err(error),
            Ok(()) if request.member_epoch < 0 => self.streams_leave(request, step),
            Ok(()) => self.streams_stay(heartbeat, inputs, step),
        };
        answer.unwrap_or_else(|error| StreamsAnswer::refused(&error))
    }

    fn streams_stay(
        &mut self,
        heartbeat: &StreamsHeartbeat,
        inputs: Inputs<'_>,
        step: &mut Step,
    ) -> Result<StreamsAnswer, ApiError> {
        self.check_stranger(&heartbeat.request.group_id, heartbeat.request.member_epoch)?;
        let group_id = heartbeat.request.group_id.as_str();
        let is_joining = heartbeat.request.member_epoch == 0;
        match self.groups.get_mut(group_id) {
            Some(Group::Streams(group)) => return group.heartbeat(heartbeat, inputs, step),
            None if is_joining => {}
            Some(group) if is_joining && group.is_empty_classic() => {}
            None => return Err(not_found(format!("Streams group {group_id} not found."))),
            Some(_) => return Err(other_kind(GroupKind::Streams, group_id)),
        }
        let before = step.out.records.len();
        // An empty classic group with the same id is replaced.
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
        let settings = step.settings.streams.of_group(&image, group_id);
        let Some(Group::Streams(group)) = self.groups.get_mut(group_id) else { return };
        group.volatile.is_delayed = false;
        if !group.members.is_empty() && group.configured().is_some() {
            group.assign_if_due(Inputs { image: &image, settings: &settings }, step);
        }
    }
}

impl StreamsGroup {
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
        // All members have left, so a requested shutdown is over, and the application starts again.
        if self.members.values().all(|member| member.current.epoch == LEFT_TEMPORARILY) {
            self.volatile.shutdown = None;
        }
        if let Some(old) = &checked.replaced {
            self.replace(old, &member_id, step, |_, _| {});
        }
        let before = self.member_or_new(&member_id);
        let was_empty = self.members.is_empty();
        let must_assign = self.update_profile(&before, heartbeat, step);
        if !self.has_topology(&checked.topology) {
            self.write_topology(checked.topology, &mut step.out.records);
        }
        if let Some(offsets) = checked.offsets {
            self.volatile.offsets.insert(member_id.clone(), offsets);
        }
        self.bump_if(must_assign, checked.configured, checked.metadata_hash, inputs, step);
        let delay_ms = Millis::from(inputs.settings.initial_rebalance_delay_ms.value);
        if was_empty && delay_ms > 0 && !self.volatile.is_delayed {
            self.volatile.is_delayed = true;
            step.wake(Timer::StreamsDelay(self.id.clone()), delay_ms);
        }
        let delay = self.assign_if_due(inputs, step);
        self.reconcile(&member_id, owned(request).as_ref(), step)?;
        step.watch(&self.id, &member_id, inputs.settings.common.session_ms());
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
        let known = &before.profile;
        let profile = updated(known, heartbeat);
        // A static member may come back from another address without a rebalance.
        let matters = heartbeat.request.instance_id.is_none()
            || profile.topology_epoch != known.topology_epoch
            || profile.rack_id != known.rack_id
            || profile.client_tags != known.client_tags
            || profile.process_id != known.process_id;
        self.store_profile(&before.id, profile, step) && matters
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
        let epoch = self.own.topology.as_ref().filter(|_| is_ready).map_or(-1, |known| known.epoch);
        let configs = inputs.settings.configs();
        let basis = Basis { validated_topology_epoch: epoch, configs };
        self.volatile.configured = Some(configured);
        self.is_fresh = true;
        if must || metadata_hash != self.epochs.metadata_hash || basis != self.own.basis {
            self.raise_epoch(metadata_hash, basis, step);
            step.metrics.streams_rebalances.add(1);
            if !must {
                step.tell_cause(&self.id, "its topics or its settings have changed");
            }
        }
    }

    /// Moves a member one step towards its target assignment.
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
        self.store_current(member_id, next, step);
        Ok(())
    }
}

/// The member's profile after this request. Omitted fields keep their value, except that a rejoin resets the endpoint.
fn updated(known: &Profile, heartbeat: &StreamsHeartbeat) -> Profile {
    let StreamsHeartbeat { request, context } = heartbeat;
    let endpoint = request.user_endpoint.as_ref().map(|one| (one.host.clone(), one.port));
    let keeps_endpoint = endpoint.is_none() && request.member_epoch != 0;
    let tags = request
        .client_tags
        .as_ref()
        .map(|tags| tags.iter().map(|tag| (tag.key.clone(), tag.value.clone())).collect_map());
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
