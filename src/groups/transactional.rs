//! TxnOffsetCommit: offsets that are committed together with their producer's transaction (KIP-98, KIP-447).
//!
//! The offset records are written at once, within the transaction, and are pending until its marker arrives
//! ([`crate::offsets`]). So OffsetFetch never has to look up a transaction's outcome, and an aborted one leaves only
//! its markers.

use crate::commit::write_offsets;
use crate::commit_messages::{CommitRequest, CommitResponse};
use crate::machine::{Group, GroupMachine};
use crate::modern::offsets::Committer;
use crate::records;
use crate::request::{GroupReply, coordinator_code};
use crate::step::Step;
use vltava_coordinator::{Ticket, Transaction};
use vltava_log::producers::VerificationGuard;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::txn_offset_commit::TxnOffsetCommitRequest;

impl GroupMachine {
    /// Writes offsets as part of a transaction. If the group does not exist, it is created, unless the request names a
    /// member of it.
    pub(super) fn commit_in_transaction(
        &mut self,
        ticket: Ticket,
        request: &TxnOffsetCommitRequest,
        version: i16,
        verification_guard: VerificationGuard,
        step: &mut Step,
    ) {
        let response = match self.check_commit_in_transaction(request, version) {
            Ok(()) => write_offsets(&request.group_id, request, None, step),
            Err(code) => request.refused(code),
        };

        let producer_id = request.producer_id;
        let producer_epoch = request.producer_epoch;
        step.out.transaction =
            Some(Transaction { producer_id, producer_epoch, verification_guard });
        step.reply(ticket, GroupReply::CommitInTransaction(response));
    }

    /// Checks that the producer may commit offsets for the group, by the rules of the group's
    /// protocol.
    fn check_commit_in_transaction(
        &self,
        request: &TxnOffsetCommitRequest,
        version: i16,
    ) -> Result<(), ErrorCode> {
        // Clients before version 6 know neither GROUP_ID_NOT_FOUND nor STALE_MEMBER_EPOCH, and get
        // ILLEGAL_GENERATION instead.
        let for_version = |code| if version < 6 { ErrorCode::IllegalGeneration } else { code };
        let generation = request.generation_id_or_member_epoch;
        // The group id is stored with each offset, so it must be short enough for a record.
        if !records::is_writable(&request.group_id) {
            return Err(ErrorCode::InvalidGroupId);
        }

        match self.groups.get(request.group_id.as_str()) {
            Some(Group::Classic(group)) => group.check_commit_in_transaction(
                &request.member_id,
                request.group_instance_id.as_deref(),
                generation,
            ),
            // A consumer, share or streams group.
            Some(group) => {
                let committer = Committer {
                    member_id: &request.member_id,
                    instance_id: request.group_instance_id.as_deref(),
                    epoch: generation,
                    // This is the version of OffsetCommit. `None` marks a transactional commit.
                    version: None,
                };
                self.check_modern_commit(group, committer, request).map_err(|code| match code {
                    ErrorCode::StaleMemberEpoch => for_version(code),
                    code => code,
                })
            }
            // The member may have moved here from a mirrored cluster. This error makes it join again.
            None if generation >= 0 && self.is_linked_to_other_cluster() => {
                Err(ErrorCode::UnknownMemberId)
            }
            None if generation >= 0 => Err(for_version(ErrorCode::GroupIdNotFound)),
            // A producer that names no member has no generation, and its commit creates the group.
            None => Ok(()),
        }
    }
}

/// Puts the error into `reply` after a failed append: none of the offsets is kept.
pub(super) fn append_refused(reply: &mut GroupReply, code: ErrorCode) {
    let GroupReply::CommitInTransaction(response) = reply else { return };
    for error_code in response.codes() {
        *error_code = coordinator_code(code).code();
    }
}
