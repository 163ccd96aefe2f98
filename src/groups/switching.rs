//! Groups whose members move between linked clusters. Members are not copied: they join again on the other side.

use crate::machine::{Group, GroupMachine};
use crate::step::Step;
use vltava_metadata::{mirrors, switches};
use vltava_protocol::error::ErrorCode;

impl GroupMachine {
    /// Whether a member that is not known here may come from another cluster.
    pub(super) fn expects_strangers(&self) -> bool {
        mirrors::is_linked(&self.image)
    }

    /// Tells a member from another cluster to join. After `GROUP_ID_NOT_FOUND` clients would end.
    pub(crate) fn check_stranger(
        &self,
        group_id: &str,
        member_epoch: i32,
    ) -> Result<(), ErrorCode> {
        let is_stranger =
            member_epoch > 0 && self.groups.get(group_id).is_none_or(Group::is_empty_classic);
        if is_stranger && self.expects_strangers() {
            Err(ErrorCode::UnknownMemberId)
        } else {
            Ok(())
        }
    }

    /// Removes the members that a switch has sent away, so that the sync can write their groups' offsets.
    pub(super) fn dismiss_moved_members(&mut self, step: &mut Step) {
        for group_id in switches::moved(&self.image).map(|_| self.group_ids()).unwrap_or_default() {
            // The others leave at the end of their sessions.
            if !step.is_full() {
                self.expire_sessions(&group_id, step);
            }
        }
    }
}
