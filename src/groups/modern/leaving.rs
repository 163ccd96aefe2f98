//! Removes members that leave their group or time out.

use std::slice;
use std::sync::Arc;

use tracing::info;

use super::checks::Sender;
use super::member::{Current, LEFT_TEMPORARILY};
use super::protocol::Protocol;
use super::records::Change;
use crate::history;
use crate::machine::{Group, GroupMachine};
use crate::request::GroupReply;
use crate::step::Step;
use vltava_protocol::error::{ApiError, ErrorCode};

impl GroupMachine {
    /// Handles a heartbeat with a negative epoch, by which a member leaves for good or temporarily.
    pub(crate) fn leave_by_heartbeat<P: Protocol>(
        &mut self,
        sender: Sender<'_>,
        step: &mut Step,
    ) -> Result<(), ApiError> {
        let group = self.group_mut::<P>(sender.group_id)?;
        let member = group.find(sender)?.clone();
        info!(group = %group.id, member = %member.id, epoch = sender.epoch, "a member leaves the group");

        // A static member that leaves temporarily keeps its assignment, so that a restart does not affect the others.
        if sender.epoch == LEFT_TEMPORARILY {
            // It has stopped, so it has nothing left to revoke.
            let revoking = Default::default();
            let mut left = Current { epoch: LEFT_TEMPORARILY, revoking, ..member.current };
            // A streams group resets the epochs of the member's tasks here, because the member will
            // return with epoch 0.
            P::suspend(&mut left.assigned);
            group.write(Change::Current(member.id, Some(left)), &mut step.out.records);
        } else {
            self.record_member_event(
                sender.group_id,
                slice::from_ref(&member.id),
                history::LEFT,
                step,
            );
            // Remove the member, so that the others get its partitions or tasks.
            self.fence(sender.group_id, &[member.id], step);
        }
        Ok(())
    }

    /// Removes `members`, which must be sorted. If only classic members remain, the group may be
    /// downgraded to a classic group.
    pub(crate) fn fence(&mut self, group_id: &str, members: &[Arc<str>], step: &mut Step) {
        if members.is_empty() || self.downgrade_without(group_id, members, false, step) {
            return;
        }
        if let Some(group) = self.groups.get_mut(group_id).and_then(Group::modern_mut) {
            group.fence(members, &self.image, step);
        }
    }

    /// Removes a member whose timer has come due. `action` describes the cause for the history.
    pub(crate) fn member_timed_out(
        &mut self,
        group_id: &str,
        member_id: &Arc<str>,
        action: &str,
        step: &mut Step,
    ) {
        let group = self.groups.get(group_id).and_then(Group::modern);
        if group.is_some_and(|group| group.reader(member_id).is_some()) {
            info!(group = group_id, member = %member_id, "a member is fenced and removed from the group");
            self.record_member_event(group_id, slice::from_ref(member_id), action, step);
            self.fence(group_id, slice::from_ref(member_id), step);
        }
    }

    /// Ends the sessions of all members of a group of any protocol, as their timers would.
    pub(crate) fn expire_sessions(&mut self, group_id: &str, step: &mut Step) -> GroupReply {
        let code = match self.groups.get_mut(group_id) {
            None => ErrorCode::GroupIdNotFound,
            Some(group) if group.member_count() == 0 => ErrorCode::UnknownMemberId,
            Some(Group::Classic(group)) => {
                group.end_all_sessions(step);
                ErrorCode::None
            }
            Some(group) => {
                let members = group.modern().map(|group| group.member_ids()).unwrap_or_default();
                self.record_member_event(group_id, &members, history::EXPELLED, step);
                self.fence(group_id, &members, step);
                ErrorCode::None
            }
        };
        GroupReply::ExpireSessions(code)
    }

    /// Handles a member's revocation timeout for partitions or tasks.
    pub(crate) fn revocation_timed_out(
        &mut self,
        group_id: &str,
        member_id: &Arc<str>,
        step: &mut Step,
    ) {
        let group = self.groups.get(group_id).and_then(Group::modern);
        if group.is_some_and(|group| group.is_revoking(member_id)) {
            self.member_timed_out(group_id, member_id, history::NOT_REVOKED, step);
        }
    }
}
