//! TxnOffsetCommit (28), versions 0–6: commits offsets of a group together with a transaction.
//!
//! v3 names the group member (KIP-447); v4 can tell a producer to abort (KIP-890); v5 adds the partition of the group's
//! offsets to the transaction, for which older clients use AddOffsetsToTxn; v6 names topics by id (KIP-1319).
//!
//! The offsets are written to the group's partition as part of the transaction, and are pending until the marker
//! arrives. OffsetFetch with `require_stable` fails for such partitions in the meantime. The errors are those of
//! OffsetCommit and of a first write in a transaction (see `verification`). ILLEGAL_GENERATION and UNKNOWN_MEMBER_ID go
//! to members that have lost their partitions, so that they cannot overwrite the offsets of others.

use super::offset_commit::remove_refused;
use crate::api::context::Call;
use crate::api::permissions;
use crate::api::verification::{Supports, add_or_verify};
use vltava_groups::commit_messages::{CommitRequest, CommitResponse};
use vltava_groups::request::{GroupReply, GroupRequest};
use vltava_log::producers::{Beginning, VerificationGuard};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NONE, OFFSETS_TOPIC, TopicIdPartition, TopicPartition};
use vltava_protocol::wire::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use vltava_protocol::wire::records::NO_SEQUENCE;

/// Checks the permissions on the transactional id, the group and the topics, and commits the
/// offsets that pass.
pub(crate) async fn handle(
    call: Call,
    mut request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let mut granted =
        call.check(&permissions::COMMIT_IN_TRANSACTION, &request.transactional_id).await;
    if granted.is_ok() {
        granted = call.check(&permissions::COMMIT_IN_TRANSACTION_GROUP, &request.group_id).await;
    }
    if let Err(code) = granted {
        return request.refused(code);
    }

    let permission = &permissions::COMMIT_IN_TRANSACTION_TOPIC;
    let has_ids = call.version >= 6;
    let mut response = remove_refused(&call, &mut request, permission, has_ids).await;
    if !request.topics.is_empty() {
        response.merge(commit(&call, request).await);
    }

    for code in response.codes() {
        // Producers before Kafka 2.0 cannot handle COORDINATOR_LOAD_IN_PROGRESS.
        if call.version < 2 && *code == ErrorCode::CoordinatorLoadInProgress.code() {
            *code = ErrorCode::CoordinatorNotAvailable.code();
        }
    }
    response
}

/// Verifies the transaction with its coordinator, and then has the group's coordinator write the
/// offsets.
async fn commit(call: &Call, request: TxnOffsetCommitRequest) -> TxnOffsetCommitResponse {
    if request.group_id.is_empty() {
        return request.refused(ErrorCode::InvalidGroupId);
    }
    let verification_guard = match verify_transaction(call, &request).await {
        Ok(verification_guard) => verification_guard,
        Err(code) => return request.refused(client_error(code)),
    };

    let group_id = request.group_id.clone();
    let refusal = request.refused(ErrorCode::UnknownServerError);
    let commit =
        GroupRequest::CommitInTransaction { request, version: call.version, verification_guard };
    match call.context.groups.ask(&group_id, commit).await {
        Ok(GroupReply::CommitInTransaction(committed)) => committed,
        Ok(_) => refusal,
        Err(code) => refusal.with_code(code),
    }
}

/// Asks the transaction coordinator to add or verify the partition of the group's offsets, if this
/// is the transaction's first write to it. Returns the guard with which the log accepts the write.
async fn verify_transaction(
    call: &Call,
    request: &TxnOffsetCommitRequest,
) -> Result<VerificationGuard, ErrorCode> {
    let context = &call.context;
    let supports = Supports::in_txn_offset_commit(call.version);
    let enabled = context.config.load().transaction_partition_verification_enable();
    // From version 5 on the coordinator must be asked even without verification, because that adds
    // the partition to the transaction.
    if !supports.add_partition() && !enabled {
        return Ok(VerificationGuard::Waived);
    }

    let partition =
        context.groups.partition_for(&request.group_id).ok_or(ErrorCode::NotCoordinator)?;
    let topic_id = context.image().topics.id(OFFSETS_TOPIC).ok_or(ErrorCode::NotCoordinator)?;
    let id = TopicIdPartition { topic_id, partition };
    let replica = context.replica(&id).map_err(|_| ErrorCode::NotCoordinator)?;
    // A follower must not add its partition to the transaction.
    replica.check_leader(NONE).map_err(|_| ErrorCode::NotCoordinator)?;

    let beginning = Beginning {
        producer_id: request.producer_id,
        producer_epoch: request.producer_epoch,
        base_sequence: NO_SEQUENCE,
        supports_epoch_bump: supports.add_partition(),
    };
    let now = context.clock.now();
    // The log returns a guard if this write would begin the transaction there. Otherwise it knows
    // the transaction already, and the write continues it without a guard or a verification.
    let verifying = replica.with_log(move |log| {
        // The epoch of the coordinator that has ended the producer's last transaction here.
        let ended_by = log.producers().ended_by(beginning.producer_id);
        (log.verify(&beginning, now), ended_by)
    });
    let (guard_if_new, ended_by) = verifying.await?;
    let Some(guard) = guard_if_new.map_err(|error| error.code)? else {
        return Ok(VerificationGuard::None);
    };

    let partition = (TopicPartition::new(OFFSETS_TOPIC, partition), replica.id.topic_id);
    let id = &request.transactional_id;
    add_or_verify(context, id, &beginning, partition, supports, ended_by).await?;
    Ok(if enabled { VerificationGuard::Guard(guard) } else { VerificationGuard::Waived })
}

/// Maps the error of a failed transaction verification to one that a group coordinator's clients expect.
const fn client_error(code: ErrorCode) -> ErrorCode {
    match code {
        // OPERATION_NOT_ATTEMPTED: another partition in the same request was unknown, so none was added.
        ErrorCode::NetworkException | ErrorCode::OperationNotAttempted => {
            ErrorCode::CoordinatorLoadInProgress
        }
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::NotEnoughReplicas
        | ErrorCode::RequestTimedOut => ErrorCode::CoordinatorNotAvailable,
        ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => ErrorCode::NotCoordinator,
        code => code,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn producers_retry_after_a_verification_that_was_not_attempted() {
        let told = client_error(ErrorCode::OperationNotAttempted);
        assert_eq!(told, ErrorCode::CoordinatorLoadInProgress);
    }
}
