//! One member: its profile and its current assignment. Decides nothing.

use std::sync::Arc;

use super::protocol::Protocol;
use crate::kind::GroupKind;

/// The epoch of a static member that has left temporarily.
pub(crate) const LEFT_TEMPORARILY: i32 = -2;
/// The epoch of a heartbeat that leaves the group.
pub(crate) const LEAVING: i32 = -1;

/// The state of a member between two assignments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemberState {
    /// The member has the whole assignment of its epoch.
    Stable,
    /// The member must revoke partitions or tasks before it can advance.
    Unrevoked,
    /// The member waits for partitions or tasks that other members have not revoked yet.
    Unreleased,
    /// A state of a later Kafka version.
    Unknown,
}

impl MemberState {
    /// The state's code in Kafka's records. Streams groups count from 1, the others from 0.
    pub(crate) fn code(self, kind: GroupKind) -> i8 {
        let first = i8::from(kind == GroupKind::Streams);
        match self {
            Self::Stable => first,
            Self::Unrevoked => first + 1,
            Self::Unreleased => first + 2,
            Self::Unknown => 127,
        }
    }

    /// Parses a state code from Kafka's records.
    pub(crate) fn from_code(code: i8, kind: GroupKind) -> Self {
        let states = [Self::Stable, Self::Unrevoked, Self::Unreleased];
        states.into_iter().find(|state| state.code(kind) == code).unwrap_or(Self::Unknown)
    }
}

/// The current assignment of a member.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Current<P: Protocol> {
    /// The member epoch of this assignment.
    pub(crate) epoch: i32,
    /// The member's previous epoch.
    pub(crate) previous_epoch: i32,
    pub(crate) state: MemberState,
    /// The partitions or tasks that are assigned to the member.
    pub(crate) assigned: P::Assigned,
    /// The partitions or tasks that the member must revoke.
    pub(crate) revoking: P::Assigned,
}

impl<P: Protocol> Default for Current<P> {
    fn default() -> Self {
        Self {
            epoch: 0,
            previous_epoch: P::NO_PREVIOUS_EPOCH,
            state: MemberState::Stable,
            assigned: Default::default(),
            revoking: Default::default(),
        }
    }
}

impl<P: Protocol> Current<P> {
    /// The partitions or tasks that no other member may have: this one's, including those still to be revoked.
    pub(crate) fn exclusive(&self) -> impl Iterator<Item = P::Part> {
        P::exclusive(&self.assigned).chain(P::exclusive(&self.revoking))
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Member<P: Protocol> {
    pub(crate) id: Arc<str>,
    /// The metadata that the member reports about itself, such as its subscription.
    pub(crate) profile: Arc<P::Profile>,
    pub(crate) current: Current<P>,
}

impl<P: Protocol> Member<P> {
    pub(crate) fn new(id: Arc<str>) -> Self {
        Self { id, profile: Arc::default(), current: Current::default() }
    }

    /// Whether the member has its whole assignment of `epoch`.
    pub(crate) fn is_reconciled_to(&self, epoch: i32) -> bool {
        self.current.state == MemberState::Stable && self.current.epoch == epoch
    }

    /// Whether the member uses the classic protocol.
    pub(crate) fn is_classic(&self) -> bool {
        P::classic_session_ms(&self.profile).is_some()
    }
}
