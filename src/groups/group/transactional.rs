//! TxnOffsetCommit: offsets that are committed together with their producer's transaction (KIP-98, KIP-447).
//!
//! The records are written at once, within the transaction, and are pending until its marker arrives
//! ([`super::offsets`]). So OffsetFetch never has to look for the outcome of a transaction, and an aborted one leaves
//! only its markers.

use super::commit::write_offset;
use super::machine::{Group, GroupMachine};
use super::modern::offsets::{Committer, check_commit};
use super::offsets::Committed;
use super::records;
use super::request::{GroupReply, commit_in_transaction_refused, coordinator_code};
use super::step::Step;
use crate::coordinator::machine::{Ticket, Transaction};
use crate::error::ErrorCode;
use crate::partition::append::Voucher;
use crate::wire::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition,
    TxnOffsetCommitResponseTopic,
};

impl GroupMachine {
    /// Writes offsets as part of a transaction. If the group does not exist, it is created, unless the request names a
    /// member of it.
    pub(super) fn commit_in_transaction(
        &mut self,
        ticket: Ticket,
        (request, version): (&TxnOffsetCommitRequest, i16),
        voucher: Voucher,
        step: &mut Step,
    ) {
        let response = match self.check_commit_in_transaction(request, version) {
            Ok(()) => write(request, step),
            Err(code) => commit_in_transaction_refused(request, code),
        };
        let (producer_id, producer_epoch) = (request.producer_id, request.producer_epoch);
        step.out.transaction = Some(Transaction { producer_id, producer_epoch, voucher });
        step.reply(ticket, GroupReply::CommitInTransaction(response));
    }

    fn check_commit_in_transaction(
        &self,
        request: &TxnOffsetCommitRequest,
        version: i16,
    ) -> Result<(), ErrorCode> {
        // Older clients know neither a group that is gone nor the epochs of members.
        let told = |code| if version < 6 { ErrorCode::IllegalGeneration } else { code };
        let stale = |code| match code {
            ErrorCode::StaleMemberEpoch => told(code),
            code => code,
        };
        let generation = request.generation_id_or_member_epoch;
        if !records::is_writable(&request.group_id) {
            return Err(ErrorCode::InvalidGroupId);
        }
        match self.groups.get(request.group_id.as_str()) {
            Some(Group::Classic(group)) => group.check_commit_in_transaction(
                &request.member_id,
                request.group_instance_id.as_deref(),
                generation,
            ),
            Some(Group::Share(_)) => Err(ErrorCode::GroupIdNotFound),
            Some(group @ (Group::Consumer(_) | Group::Streams(_))) => {
                let by = Committer {
                    member_id: &request.member_id,
                    instance_id: request.group_instance_id.as_deref(),
                    epoch: generation,
                    version: None,
                };
                let partitions = request.topics.iter().flat_map(|topic| {
                    let id = self.id_of(&topic.name, topic.topic_id);
                    let read = move |index| (topic.name.as_str(), id, index);
                    topic.partitions.iter().map(move |partition| read(partition.partition_index))
                });
                let checked = group.modern().map(|group| check_commit(group, by, partitions));
                checked.unwrap_or(Ok(())).map_err(stale)
            }
            None if generation >= 0 => Err(told(ErrorCode::GroupIdNotFound)),
            None => Ok(()),
        }
    }
}

fn write(request: &TxnOffsetCommitRequest, step: &mut Step) -> TxnOffsetCommitResponse {
    let mut response = TxnOffsetCommitResponse::default();
    for topic in &request.topics {
        let topic_id = topic.topic_id;
        let mut answered = TxnOffsetCommitResponseTopic {
            name: topic.name.clone(),
            topic_id,
            ..Default::default()
        };
        for partition in &topic.partitions {
            let committed = Committed {
                topic_id,
                ..Committed::now(
                    partition.committed_offset,
                    partition.committed_leader_epoch,
                    partition.committed_metadata.as_deref(),
                    step.now,
                )
            };
            let index = partition.partition_index;
            let code = write_offset(&request.group_id, &topic.name, index, &committed, step);
            answered.partitions.push(TxnOffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code: code.code(),
                ..Default::default()
            });
        }
        response.topics.push(answered);
    }
    response
}

/// The append has failed: none of the offsets is kept.
pub(super) fn append_refused(reply: &mut GroupReply, code: ErrorCode) {
    let GroupReply::CommitInTransaction(response) = reply else { return };
    for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        partition.error_code = coordinator_code(code).code();
    }
}
