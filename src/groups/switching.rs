//! Groups whose members move between linked clusters. Members are not copied: they join again on the other side.

use crate::machine::{Group, GroupMachine};
use crate::request::GroupRequest;
use crate::share::request::ShareRequest;
use crate::step::Step;
use vltava_metadata::{mirrors, switches};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::tag;

/// Whether a request would set or delete offsets. Those of transactions are left out, because a
/// switch waits for the end of all transactions, and lets no new one begin.
fn changes_offsets(request: &GroupRequest) -> bool {
    match request {
        // A link's sync marks the offsets that it copies. The other cluster has those already.
        GroupRequest::CommitOffsets { request, .. } => {
            request.unknown_tags.get(tag::ORIGIN).is_none()
        }
        GroupRequest::Delete { .. } | GroupRequest::DeleteOffsets(_) => true,
        GroupRequest::Share(request) => matches!(
            **request,
            ShareRequest::AlterOffsets(_)
                | ShareRequest::DeleteOffsets(_)
                | ShareRequest::PrepareDeletion { .. }
        ),
        GroupRequest::From(_, request) => changes_offsets(request),
        _ => false,
    }
}

impl GroupMachine {
    /// Whether the client must try `request` again later, because a switch is copying the offsets
    /// for the last time. By then it is sent to the other cluster, or the switch is taken back.
    pub(super) fn must_wait_for_switch(&self, request: &GroupRequest) -> bool {
        self.holds_offsets && changes_offsets(request)
    }

    /// Whether a member that is not known here may come from another cluster.
    pub(super) fn is_linked_to_other_cluster(&self) -> bool {
        mirrors::is_linked(&self.image)
    }

    /// Refuses a member that comes from a linked cluster with `UNKNOWN_MEMBER_ID`, which makes it
    /// join again. Clients would stop after `GROUP_ID_NOT_FOUND`.
    pub(crate) fn check_member_from_other_cluster(
        &self,
        group_id: &str,
        member_epoch: i32,
    ) -> Result<(), ErrorCode> {
        let is_unknown_member =
            member_epoch > 0 && self.groups.get(group_id).is_none_or(Group::is_empty_classic);
        if is_unknown_member && self.is_linked_to_other_cluster() {
            Err(ErrorCode::UnknownMemberId)
        } else {
            Ok(())
        }
    }

    /// Removes all members if a switch has sent the clients to another cluster. The link's offset
    /// sync can then write the offsets of their groups.
    pub(super) fn dismiss_moved_members(&mut self, step: &mut Step) {
        if switches::moved(&self.image).is_none() {
            return;
        }

        for group_id in self.group_ids() {
            // Once the batch is full, the remaining members leave when their sessions time out.
            if !step.is_full() {
                self.expire_sessions(&group_id, step);
            }
        }
    }
}
