//! SyncGroup, LeaveGroup, and the end of sessions.
//!
//! The leader's assignments are written to the log first, and sent to the members when the record is committed. A
//! member that repeats its SyncGroup in a stable group gets the same assignment again.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use tracing::{info, warn};

use crate::classic::{ClassicGroup, State};
use crate::history;
use crate::machine::{Group, GroupMachine, Timer};
use crate::records;
use crate::request::{GroupReply, all_members_unknown};
use crate::step::Step;
use vltava_coordinator::Ticket;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::Millis;
use vltava_protocol::wire::messages::leave_group::{
    LeaveGroupRequest, LeaveGroupResponse, MemberIdentity, MemberResponse,
};
use vltava_protocol::wire::messages::sync_group::{SyncGroupRequest, SyncGroupResponse};

/// A member that waits in SyncGroup.
struct WaitingMember {
    ticket: Ticket,
    id: Arc<str>,
    session_ms: Millis,
    assignment: Bytes,
}

impl GroupMachine {
    pub(super) fn sync(&mut self, ticket: Ticket, request: SyncGroupRequest, step: &mut Step) {
        if request.group_id.is_empty() {
            return step.refuse_sync(ticket, ErrorCode::InvalidGroupId);
        }
        match self.groups.get(request.group_id.as_str()) {
            Some(Group::Consumer(_)) => return self.sync_consumer_group(ticket, &request, step),
            Some(Group::Streams(group)) if !group.members.is_empty() => {
                return step.refuse_sync(ticket, ErrorCode::InconsistentGroupProtocol);
            }
            _ => {}
        }

        match self.classic(&request.group_id) {
            Some(group) if group.state != State::Empty => group.sync(ticket, request, step),
            _ => step.refuse_sync(ticket, ErrorCode::UnknownMemberId),
        }
    }

    pub(super) fn leave(
        &mut self,
        request: &LeaveGroupRequest,
        step: &mut Step,
    ) -> LeaveGroupResponse {
        if request.group_id.is_empty() {
            let error_code = ErrorCode::InvalidGroupId.code();
            return LeaveGroupResponse { error_code, ..LeaveGroupResponse::default() };
        }
        if let Some(Group::Consumer(_)) = self.groups.get(request.group_id.as_str()) {
            return self.leave_consumer_group(request, step);
        }
        match self.classic(&request.group_id) {
            Some(group) => group.leave(request, step),
            None => all_members_unknown(request),
        }
    }
}

impl ClassicGroup {
    /// Handles SyncGroup, by which a member fetches its assignment. While the rebalance completes,
    /// members wait for the leader, whose request has the assignments of all members.
    pub(super) fn sync(&mut self, ticket: Ticket, request: SyncGroupRequest, step: &mut Step) {
        if let Err(code) = self.check_sync(&request) {
            return step.refuse_sync(ticket, code);
        }

        match self.state {
            State::Empty => step.refuse_sync(ticket, ErrorCode::UnknownMemberId),
            State::PreparingRebalance => step.refuse_sync(ticket, ErrorCode::RebalanceInProgress),
            State::CompletingRebalance => {
                self.mark_synced(&request.member_id, step);
                let member = self
                    .members
                    .get_mut(request.member_id.as_str())
                    .expect("check_sync has seen the member");
                // The client has abandoned its earlier SyncGroup, but every request must be answered once.
                if let Some(earlier) = member.syncing.replace(ticket) {
                    step.refuse_sync(earlier, ErrorCode::RebalanceInProgress);
                }
                if self.is_leader(&request.member_id) {
                    self.assign(request, step);
                }
            }
            // A leader that rejoins unchanged may be given the current generation again, without a
            // rebalance. It then computes the assignments anew. If they differ from the stored
            // ones, a rebalance is needed after all.
            State::Stable if self.is_reassigned(&request) => {
                step.refuse_sync(ticket, ErrorCode::RebalanceInProgress);
                self.rebalance_because("the leader's assignments have changed", step);
            }
            // The leader has sent the assignments already, so the member gets its own at once.
            State::Stable => {
                self.mark_synced(&request.member_id, step);
                let assignment = self
                    .members
                    .get(request.member_id.as_str())
                    .map(|member| member.assignment.clone());
                let reply = self.sync_reply(assignment.unwrap_or_default());
                step.reply(ticket, reply);
            }
        }
    }

    /// Whether a group leader that was asked to assign again (see [`crate::join`]) sends different assignments.
    fn is_reassigned(&self, request: &SyncGroupRequest) -> bool {
        // A request without assignments, or with the same ones, changes nothing.
        if !self.is_leader(&request.member_id)
            || !self.may_ask_leader_again()
            || request.assignments.is_empty()
        {
            return false;
        }

        let assignments: HashMap<&str, &Bytes> = request
            .assignments
            .iter()
            .map(|sent| (sent.member_id.as_str(), &sent.assignment))
            .collect();
        // A member that is left out gets an empty assignment.
        self.members.values().any(|member| match assignments.get(member.id.as_ref()) {
            Some(assignment) => **assignment != member.assignment,
            None => !member.assignment.is_empty(),
        })
    }

    fn check_sync(&self, request: &SyncGroupRequest) -> Result<(), ErrorCode> {
        self.check_member(&request.member_id, request.group_instance_id.as_deref())?;

        if request.generation_id != self.generation {
            Err(ErrorCode::IllegalGeneration)
        } else if differs(request.protocol_type.as_deref(), self.protocol_type.as_deref())
            || differs(request.protocol_name.as_deref(), self.protocol.as_deref())
        {
            Err(ErrorCode::InconsistentGroupProtocol)
        } else {
            Ok(())
        }
    }

    /// Notes that a member has sent its SyncGroup, and cancels the timeout once all have.
    fn mark_synced(&mut self, member_id: &str, step: &mut Step) {
        self.pending_syncs.remove(member_id);
        if self.pending_syncs.is_empty() {
            step.cancel(Timer::Sync(self.id.clone()));
        }
    }

    /// Stores the assignments from the leader's SyncGroup, makes the group stable, and answers the members
    /// that wait in SyncGroup. The replies are sent once the group's record is committed.
    fn assign(&mut self, request: SyncGroupRequest, step: &mut Step) {
        info!(group = %self.id, generation = self.generation, members = self.members.len(), "assignments received");
        // The bytes are copied, so that the members do not keep the request's buffer alive.
        let mut assignments: HashMap<String, Bytes> = request
            .assignments
            .into_iter()
            .map(|sent| (sent.member_id, Bytes::copy_from_slice(&sent.assignment)))
            .collect();

        let mut waiting = Vec::new();
        for member in self.members.values_mut() {
            // A member without an assignment stays a member. Assignments for unknown members are ignored.
            member.assignment = assignments.remove(member.id.as_ref()).unwrap_or_default();
            if let Some(ticket) = member.syncing.take() {
                waiting.push(WaitingMember {
                    ticket,
                    id: member.id.clone(),
                    session_ms: member.session_ms(),
                    assignment: member.assignment.clone(),
                });
            }
        }

        // A classic group is written only when it is stable or empty, and it is about to become
        // stable. If the record does not fit into a batch, no member gets its assignment, and all
        // must rejoin.
        let record = records::group(self);
        if !step.has_room_for(&record) {
            return self.reject_assignments(waiting, step);
        }

        step.record(record);
        self.transition(State::Stable, step.now);
        step.metrics.completed_rebalances.add(1);
        debug_assert!(
            self.members.values().all(|member| member.syncing.is_none()),
            "{}: a SyncGroup is still unanswered",
            self.id
        );

        for member in waiting {
            let reply = self.sync_reply(member.assignment);
            step.reply(member.ticket, reply);
            // The session timer was not extended while the member waited.
            step.set_session_timer(&self.id, &member.id, member.session_ms);
        }
    }

    /// Handles assignments too large for one batch: as in Kafka, no member gets any, and all must rejoin.
    fn reject_assignments(&mut self, waiting: Vec<WaitingMember>, step: &mut Step) {
        warn!(group = %self.id, generation = self.generation, "the group's assignments do not fit into a record batch; all members must rejoin");
        for member in self.members.values_mut() {
            member.assignment.clear();
        }
        for member in waiting {
            step.refuse_sync(member.ticket, ErrorCode::UnknownServerError);
            step.set_session_timer(&self.id, &member.id, member.session_ms);
        }
        self.rebalance_because("the assignments are too large", step);
    }

    fn sync_reply(&self, assignment: Bytes) -> GroupReply {
        GroupReply::Sync(SyncGroupResponse {
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol.clone(),
            assignment,
            ..SyncGroupResponse::default()
        })
    }

    /// Handles the SyncGroup timeout: members that have not synced are removed, and the others must rejoin.
    pub(super) fn sync_timed_out(&mut self, step: &mut Step) {
        if !matches!(self.state, State::CompletingRebalance | State::Stable)
            || self.pending_syncs.is_empty()
        {
            return;
        }
        let gone: Vec<Arc<str>> = self.pending_syncs.iter().cloned().collect();
        for member in &gone {
            self.dismiss(member, history::NOT_SYNCED, step);
        }
        self.prepare_rebalance("members have not synced in time", step);
    }

    /// Removes a member that has sent no heartbeat within its session timeout, or a member id that
    /// was handed out and never used.
    pub(super) fn session_ended(&mut self, member_id: &str, step: &mut Step) {
        if self.pending_joins.contains(member_id) {
            self.remove(member_id);
        } else {
            let Some(member) = self.members.get(member_id) else { return };
            if member.is_exempt_from_heartbeats() {
                return;
            }
            info!(group = %self.id, member = member_id, "a member's session has timed out");
            self.dismiss(member_id, history::SILENT, step);
            if self.state != State::PreparingRebalance {
                return self.rebalance_or_complete("a member's session has timed out", step);
            }
        }

        // The rebalance may have been waiting only for this member.
        if self.state == State::PreparingRebalance && self.has_all_joined() {
            self.complete_join(step);
        }
    }

    /// Removes all members, also those that wait in a rebalance and have no session to time out.
    pub(super) fn end_all_sessions(&mut self, step: &mut Step) {
        let members: Vec<_> = self.members.keys().cloned().collect();
        for member in &members {
            self.dismiss(member, history::EXPELLED, step);
        }
        self.rebalance_or_complete("the members' sessions have expired", step);
    }

    /// Handles LeaveGroup: removes the listed members, and rebalances if any was removed.
    pub(super) fn leave(
        &mut self,
        request: &LeaveGroupRequest,
        step: &mut Step,
    ) -> LeaveGroupResponse {
        let mut response = LeaveGroupResponse::default();
        let mut has_left = false;
        for identity in &request.members {
            let code = self.remove_leaving_member(identity, step).err().unwrap_or(ErrorCode::None);
            has_left |= code == ErrorCode::None;
            response.members.push(MemberResponse {
                member_id: identity.member_id.clone(),
                group_instance_id: identity.group_instance_id.clone(),
                error_code: code.code(),
                ..MemberResponse::default()
            });
        }

        if has_left && self.state != State::Empty {
            self.rebalance_or_complete("members have left", step);
        }
        response
    }

    /// Removes one member of a LeaveGroup request. Without a member id, it is found by its instance
    /// id.
    fn remove_leaving_member(
        &mut self,
        identity: &MemberIdentity,
        step: &mut Step,
    ) -> Result<(), ErrorCode> {
        let instance_id = identity.group_instance_id.as_deref();
        // Tools remove a static member by its instance id alone.
        let member_id: Arc<str> = if identity.member_id.is_empty() {
            let named = instance_id.and_then(|instance| self.instances.get(instance));
            named.cloned().ok_or(ErrorCode::UnknownMemberId)?
        } else if let Some(pending) = self.pending_joins.get(identity.member_id.as_str()).cloned() {
            // The client was given this id (KIP-394), but has never joined with it.
            self.remove(&pending);
            step.cancel_session_timer(&self.id, &pending);
            return Ok(());
        } else {
            self.check_member(&identity.member_id, instance_id)?;
            identity.member_id.as_str().into()
        };

        let reason = identity.reason.as_deref().unwrap_or("not provided");
        info!(group = %self.id, member = %member_id, reason, "a member leaves the group");
        let action = history::with_reason(history::LEFT, identity.reason.as_deref());
        self.dismiss(&member_id, &action, step);
        Ok(())
    }
}

/// Whether a request's protocol type or name differs from the group's. Requests before version 5
/// (KIP-559) have neither, so a missing value always matches.
fn differs(sent: Option<&str>, ours: Option<&str>) -> bool {
    match (sent, ours) {
        (Some(sent), Some(ours)) => sent != ours,
        _ => false,
    }
}
