//! Checks a heartbeat against its group: who sends it, and whether its topology and its tasks fit. Changes nothing, so
//! a refused request leaves no trace.

use std::sync::Arc;

use super::checks::{
    check_epoch, check_room, check_tasks, read_offsets, unknown_instance, unknown_member,
};
use super::configure::{ConfiguredTopology, configure};
use super::group::StreamsGroup;
use super::heartbeat::Inputs;
use super::topology::Topology;
use super::volatile::TaskOffsets;
use crate::error::{ApiError, ErrorCode};
use crate::group::modern::checks::check_fenced;
use crate::group::modern::hash::hash_of;
use crate::group::modern::member::LEFT_FOR_A_WHILE;
use crate::wire::messages::streams_group_heartbeat::StreamsGroupHeartbeatRequest;

/// The sender of a heartbeat.
pub(super) enum Sender {
    Known,
    New,
    /// A static member that replaces its earlier member id.
    Replaces(Arc<str>),
}

/// A request that has passed its checks, with what was found out on the way.
pub(super) struct Checked {
    pub(super) sender: Sender,
    /// The group's topology, or the one that its first member brings.
    pub(super) topology: Arc<Topology>,
    /// The topology as it fits the topics of today.
    pub(super) configured: Arc<ConfiguredTopology>,
    /// The hash of the topics.
    pub(super) metadata_hash: i64,
    /// The member's reports about its state, if this request has any.
    pub(super) offsets: Option<TaskOffsets>,
}

impl StreamsGroup {
    /// Identifies the sender, and checks its epoch. Errors: `UNKNOWN_MEMBER_ID`, `FENCED_MEMBER_EPOCH`,
    /// `FENCED_INSTANCE_ID`, `UNRELEASED_INSTANCE_ID`.
    fn sender(&self, request: &StreamsGroupHeartbeatRequest) -> Result<Sender, ApiError> {
        let is_joining = request.member_epoch == 0;
        let member_id = request.member_id.as_str();
        let Some(instance) = &request.instance_id else {
            return match self.members.get(member_id) {
                None if is_joining => Ok(Sender::New),
                None => Err(unknown_member(&self.id, member_id)),
                Some(member) => check_epoch(member, request).map(|()| Sender::Known),
            };
        };
        let Some(member) = self.static_member(instance) else {
            return match self.members.contains_key(member_id) {
                _ if !is_joining => Err(unknown_instance(instance)),
                true => Ok(Sender::Known),
                false => Ok(Sender::New),
            };
        };
        if !is_joining {
            check_fenced(&member.id, member_id, instance)?;
            return check_epoch(member, request).map(|()| Sender::Known);
        }
        // The first response was lost.
        if member.id.as_ref() == member_id {
            return Ok(Sender::Known);
        }
        if member.current.epoch == LEFT_FOR_A_WHILE {
            return Ok(Sender::Replaces(member.id.clone()));
        }
        let owner = &member.id;
        Err(ApiError::new(
            ErrorCode::UnreleasedInstanceId,
            format!(
                "Static member {member_id} with instance id {instance} cannot join the group because the instance id \
                 is owned by {owner} member."
            ),
        ))
    }

    /// Checks a request against the group.
    pub(super) fn check(
        &self,
        request: &StreamsGroupHeartbeatRequest,
        inputs: Inputs<'_>,
    ) -> Result<Checked, ApiError> {
        if request.member_epoch == 0 {
            check_room(self, request, inputs.settings.size_max)?;
        }
        let sender = self.sender(request)?;
        let topology = self.agreed_topology(request)?;
        let is_known = self.has_topology(&topology);
        let fresh = self.configured().filter(|_| self.volatile.is_fresh && is_known);
        let (configured, metadata_hash) = match fresh {
            Some(configured) => (configured.clone(), self.epochs.metadata_hash),
            None => {
                let hash = hash_of(topology.required_topics().into_iter(), inputs.image);
                (Arc::new(configure(&topology, inputs.image)?), hash)
            }
        };
        check_tasks(request, &configured)?;
        let offsets = self.updated_offsets(request, &configured)?;
        Ok(Checked { sender, topology, configured, metadata_hash, offsets })
    }

    /// Whether this is the group's own topology, and not one that a request brings.
    pub(super) fn has_topology(&self, topology: &Arc<Topology>) -> bool {
        self.topology.as_ref().is_some_and(|known| Arc::ptr_eq(known, topology))
    }

    /// The group's topology, or that of its first member. If nobody runs the old one, another may take its place: the
    /// application has new code.
    fn agreed_topology(
        &self,
        request: &StreamsGroupHeartbeatRequest,
    ) -> Result<Arc<Topology>, ApiError> {
        let sent = request.topology.as_ref().map(Topology::of_request).transpose()?;
        match (&self.topology, sent) {
            (None, Some(sent)) => Ok(Arc::new(sent)),
            (Some(known), Some(sent)) if self.members.is_empty() && **known != sent => {
                Ok(Arc::new(sent))
            }
            (Some(known), Some(sent)) if known.epoch <= sent.epoch && **known != sent => Err(
                ApiError::new(ErrorCode::InvalidRequest, "Topology updates are not supported yet."),
            ),
            (Some(known), _) => Ok(known.clone()),
            // Every group gets its topology with its first member.
            (None, None) => Err(ErrorCode::UnknownServerError.into()),
        }
    }

    /// The member's reports with those of this request; none if it has none.
    fn updated_offsets(
        &self,
        request: &StreamsGroupHeartbeatRequest,
        configured: &ConfiguredTopology,
    ) -> Result<Option<TaskOffsets>, ApiError> {
        if request.task_offsets.is_none() && request.task_end_offsets.is_none() {
            return Ok(None);
        }
        let known = self.volatile.offsets.get(request.member_id.as_str());
        let mut offsets = known.cloned().unwrap_or_default();
        if let Some(reported) = &request.task_offsets {
            offsets.offsets = read_offsets(reported, configured)?;
        }
        if let Some(reported) = &request.task_end_offsets {
            offsets.end_offsets = read_offsets(reported, configured)?;
        }
        Ok(Some(offsets))
    }
}
