//! Checks of heartbeats that all protocols have. Changes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::group::GroupOf;
use super::member::{LEFT_TEMPORARILY, Member};
use super::protocol::Protocol;
use crate::kind::GroupKind;
use vltava_protocol::error::{ApiError, ErrorCode};

/// The fields of a heartbeat that name its sender.
#[derive(Clone, Copy)]
pub(crate) struct Sender<'a> {
    pub(crate) group_id: &'a str,
    pub(crate) member_id: &'a str,
    pub(crate) instance_id: Option<&'a str>,
    /// The member epoch in the heartbeat: 0 to join, negative to leave.
    pub(crate) epoch: i32,
}

impl Sender<'_> {
    /// Checks that no id is blank.
    pub(crate) fn check(
        self,
        needs_member_id: bool,
        rack_id: Option<&str>,
    ) -> Result<(), ApiError> {
        let ids = [
            ("MemberId", needs_member_id.then_some(self.member_id)),
            ("GroupId", Some(self.group_id)),
            ("InstanceId", self.instance_id),
            ("RackId", rack_id),
        ];
        match ids.iter().find(|(_, id)| id.is_some_and(|id| id.trim().is_empty())) {
            Some((name, _)) => Err(invalid(format!("{name} can't be empty."))),
            None => Ok(()),
        }
    }
}

impl<P: Protocol> GroupOf<P> {
    /// The member with this id. Error: `UNKNOWN_MEMBER_ID`.
    pub(crate) fn member(&self, member_id: &str) -> Result<&Member<P>, ApiError> {
        self.members.get(member_id).ok_or_else(|| {
            let text = format!("Member {member_id} is not a member of group {}.", self.id);
            ApiError::new(ErrorCode::UnknownMemberId, text)
        })
    }

    /// The sender of a heartbeat that does not join. Errors: `UNKNOWN_MEMBER_ID`, `FENCED_INSTANCE_ID`.
    pub(super) fn find(&self, sender: Sender<'_>) -> Result<&Member<P>, ApiError> {
        let member_id = sender.member_id;
        let Some(instance) = sender.instance_id else { return self.member(member_id) };
        match self.static_member(instance) {
            Some(owner) if owner.id.as_ref() == member_id => Ok(owner),
            Some(Member { id: owner, .. }) => Err(ApiError::new(
                ErrorCode::FencedInstanceId,
                format!(
                    "Member {owner} has taken the instance id {instance} over from {member_id}."
                ),
            )),
            None => {
                let text = format!("Instance id {instance} is unknown.");
                Err(ApiError::new(ErrorCode::UnknownMemberId, text))
            }
        }
    }

    /// Checks that the group has room for the member. A static member that returns takes its old place.
    pub(crate) fn check_room(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        size_max: usize,
    ) -> Result<(), ApiError> {
        if instance_id.is_some_and(|instance| self.static_member(instance).is_some()) {
            return Ok(());
        }
        check_size(P::KIND, &self.members, member_id, size_max)
    }

    /// Checks the id and the epoch of a member that joins or stays. If a static member returns
    /// under a new member id, its earlier id is returned.
    ///
    /// The response that raised a member's epoch may have been lost. So the previous epoch is also
    /// accepted, if `reports_only_assigned` confirms that the member reports nothing outside its
    /// assignment.
    ///
    /// Errors: `UNKNOWN_MEMBER_ID`, `FENCED_MEMBER_EPOCH`, `FENCED_INSTANCE_ID`, `UNRELEASED_INSTANCE_ID`.
    pub(crate) fn check_sender(
        &self,
        sender: Sender<'_>,
        reports_only_assigned: impl FnOnce(&P::Assigned) -> bool,
    ) -> Result<Option<Arc<str>>, ApiError> {
        let Sender { member_id, epoch, .. } = sender;
        let is_joining = epoch == 0;
        if !is_joining {
            let current = &self.find(sender)?.current;
            let is_previous_epoch = epoch < current.epoch && epoch == current.previous_epoch;
            if epoch == current.epoch
                || (is_previous_epoch && reports_only_assigned(&current.assigned))
            {
                return Ok(None);
            }
            return Err(fenced(P::KIND, epoch, current.epoch, current.previous_epoch));
        }

        // The member joins. That can only conflict with the holder of its instance id.
        let Some(instance) = sender.instance_id else { return Ok(None) };
        match self.static_member(instance) {
            None => Ok(None),
            // The same member joins again, because the response to its first heartbeat was lost.
            Some(owner) if owner.id.as_ref() == member_id => Ok(None),
            // The new member takes over from a holder that has left temporarily, or that uses the classic
            // protocol, in which a static member stops without leaving.
            Some(owner) if owner.is_classic() || owner.current.epoch == LEFT_TEMPORARILY => {
                Ok(Some(owner.id.clone()))
            }
            Some(Member { id: owner, .. }) => Err(ApiError::new(
                ErrorCode::UnreleasedInstanceId,
                format!(
                    "Member {owner} still holds the instance id {instance}, so {member_id} cannot join."
                ),
            )),
        }
    }
}

/// `INVALID_REQUEST` with a text.
pub(crate) fn invalid(text: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, text)
}

/// `GROUP_ID_NOT_FOUND` with a text.
pub(crate) fn not_found(text: String) -> ApiError {
    ApiError::new(ErrorCode::GroupIdNotFound, text)
}

/// Checks that the member is in the group already, or that the group has room for one more.
pub(crate) fn check_size<M>(
    kind: GroupKind,
    members: &BTreeMap<Arc<str>, M>,
    member_id: &str,
    size_max: usize,
) -> Result<(), ApiError> {
    if members.len() < size_max || members.contains_key(member_id) {
        return Ok(());
    }
    let kind = kind.name();
    Err(ApiError::new(
        ErrorCode::GroupMaxSizeReached,
        format!("The {kind} group is full: it takes {size_max} members."),
    ))
}

/// The error of a member that has sent `epoch` instead of the `known` one, and must rejoin.
fn fenced(kind: GroupKind, epoch: i32, known: i32, previous: i32) -> ApiError {
    let which = if epoch > known { "greater" } else { "smaller" };
    let detail = if kind == GroupKind::Share && epoch < known {
        format!(", and it does not match the previous member epoch ({previous})")
    } else {
        String::new()
    };
    let kind = kind.name();
    ApiError::new(
        ErrorCode::FencedMemberEpoch,
        format!(
            "The {kind} group member has a {which} member epoch ({epoch}) than the one known by the group coordinator \
             ({known}){detail}. The member must abandon all its partitions and rejoin."
        ),
    )
}
