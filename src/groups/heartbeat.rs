//! Heartbeats of classic members. The response is how a member learns that the group rebalances.

use crate::classic::{ClassicGroup, State};
use crate::machine::GroupMachine;
use crate::step::Step;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::heartbeat::{HeartbeatRequest, HeartbeatResponse};

impl GroupMachine {
    /// Answers the Heartbeat of a classic member, which may belong to a consumer group (KIP-848).
    pub(super) fn heartbeat(
        &mut self,
        request: &HeartbeatRequest,
        step: &mut Step,
    ) -> HeartbeatResponse {
        let outcome = match self.classic(&request.group_id) {
            _ if request.group_id.is_empty() => Err(ErrorCode::InvalidGroupId),
            Some(group) => group.heartbeat(request, step),
            None => self.classic_heartbeat_in_consumer_group(request, step),
        };
        let error_code = outcome.err().unwrap_or(ErrorCode::None).code();
        HeartbeatResponse { error_code, ..HeartbeatResponse::default() }
    }
}

impl ClassicGroup {
    /// Extends the member's session. An error tells the member to rejoin.
    fn heartbeat(&mut self, request: &HeartbeatRequest, step: &mut Step) -> Result<(), ErrorCode> {
        self.check_member(&request.member_id, request.group_instance_id.as_deref())?;
        if request.generation_id != self.generation {
            return Err(ErrorCode::IllegalGeneration);
        }

        self.extend_session(&request.member_id, step);
        self.leader_sent_heartbeat |= self.is_leader(&request.member_id);
        // In CompletingRebalance the member has joined already: SyncGroup brings its assignment.
        if self.state == State::PreparingRebalance {
            Err(ErrorCode::RebalanceInProgress)
        } else {
            Ok(())
        }
    }

    /// Restarts a member's session timer.
    pub(super) fn extend_session(&self, member_id: &str, step: &mut Step) {
        if let Some(member) = self.members.get(member_id) {
            step.set_session_timer(&self.id, &member.id, member.session_ms());
        }
    }
}
