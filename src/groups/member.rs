//! One member of a classic group: its protocols, its assignment, and its waiting requests.
//!
//! A member has at most one waiting request of each kind. A later one replaces an earlier one, which is refused,
//! because the client has given it up or lost its response.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;

use vltava_coordinator::Ticket;
use vltava_protocol::types::Millis;
use vltava_protocol::wire::messages::describe_groups::DescribedGroupMember;
use vltava_protocol::wire::messages::join_group::{
    JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponseMember,
};

#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(crate) id: Arc<str>,
    /// The `group.instance.id` of a static member (KIP-345).
    pub(crate) instance_id: Option<Arc<str>>,
    /// The member's client id when it joined.
    pub(crate) client_id: String,
    /// The member's address when it joined, with a leading slash.
    pub(crate) client_host: String,
    /// The time within which the member must rejoin in a rebalance.
    pub(crate) rebalance_timeout_ms: i32,
    /// The longest time between two heartbeats.
    pub(crate) session_timeout_ms: i32,
    /// The supported protocols with the metadata for each, best first.
    pub(crate) protocols: Vec<JoinGroupRequestProtocol>,
    /// The member's assignment in the current generation.
    pub(crate) assignment: Bytes,
    /// The request id of the member's waiting JoinGroup.
    pub(crate) joining: Option<Ticket>,
    /// The request id of the member's waiting SyncGroup.
    pub(crate) syncing: Option<Ticket>,
    /// Whether the member has not been through a rebalance yet. It then lacks its id, and cannot send heartbeats.
    pub(crate) is_new: bool,
}

impl Member {
    /// Whether the member's protocols and their metadata equal `protocols`.
    pub(crate) fn matches(&self, protocols: &[JoinGroupRequestProtocol]) -> bool {
        self.protocols == protocols
    }

    /// The member's metadata for `protocol`; empty if it does not support that protocol.
    pub(crate) fn metadata(&self, protocol: &str) -> Bytes {
        self.protocols
            .iter()
            .find(|offered| offered.name == protocol)
            .map_or_else(Bytes::new, |offered| offered.metadata.clone())
    }

    /// The names of the member's protocols, each once, best first.
    pub(crate) fn protocol_names(&self) -> impl Iterator<Item = &str> {
        let mut seen = HashSet::new();
        let names = self.protocols.iter().map(|protocol| protocol.name.as_str());
        names.filter(move |name| seen.insert(*name))
    }

    /// Whether the member needs no heartbeats: one that waits for the other members cannot send any.
    pub(crate) fn is_exempt_from_heartbeats(&self) -> bool {
        !self.is_new && (self.joining.is_some() || self.syncing.is_some())
    }

    /// The longest time between two heartbeats.
    pub(crate) fn session_ms(&self) -> Millis {
        Millis::from(self.session_timeout_ms)
    }

    /// The member's entry in the leader's JoinGroup response.
    pub(crate) fn for_leader(&self, protocol: &str) -> JoinGroupResponseMember {
        JoinGroupResponseMember {
            member_id: self.id.as_ref().into(),
            group_instance_id: self.instance_id.as_deref().map(Into::into),
            metadata: self.metadata(protocol),
            ..JoinGroupResponseMember::default()
        }
    }

    /// The member's entry in a DescribeGroups response. It has metadata only if the group has chosen a protocol.
    pub(crate) fn described(&self, protocol: Option<&str>) -> DescribedGroupMember {
        DescribedGroupMember {
            member_id: self.id.as_ref().into(),
            group_instance_id: self.instance_id.as_deref().map(Into::into),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            member_metadata: protocol.map_or_else(Bytes::new, |protocol| self.metadata(protocol)),
            member_assignment: self.assignment.clone(),
            ..DescribedGroupMember::default()
        }
    }
}

/// Copies the protocols out of a request, so that they do not keep its whole buffer alive.
pub(super) fn copy_protocols(
    protocols: &[JoinGroupRequestProtocol],
) -> Vec<JoinGroupRequestProtocol> {
    protocols
        .iter()
        .map(|protocol| JoinGroupRequestProtocol {
            name: protocol.name.clone(),
            metadata: Bytes::copy_from_slice(&protocol.metadata),
            ..JoinGroupRequestProtocol::default()
        })
        .collect()
}

/// The memory that a member's protocols and their metadata occupy, in bytes.
pub(super) fn metadata_bytes(protocols: &[JoinGroupRequestProtocol]) -> usize {
    let overhead = size_of::<JoinGroupRequestProtocol>();
    protocols.iter().map(|protocol| overhead + protocol.name.len() + protocol.metadata.len()).sum()
}

/// The rebalance timeout of a request: before version 1 it is the session timeout.
pub(super) fn rebalance_timeout_ms(request: &JoinGroupRequest, version: i16) -> i32 {
    if version == 0 { request.session_timeout_ms } else { request.rebalance_timeout_ms }
}
