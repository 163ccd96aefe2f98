//! TxnOffsetCommit (28), versions 0–6: commits offsets of a group together with a transaction.
//!
//! v3 names the group member (KIP-447); v4 can tell a producer to abort (KIP-890); v5 adds the partition of the group's
//! offsets to the transaction, for which older clients use AddOffsetsToTxn; v6 names topics by id (KIP-1319).
//!
//! The offsets are written to the group's partition as part of the transaction, and are pending until the marker
//! arrives. OffsetFetch with `require_stable` fails for such partitions in the meantime. The errors are those of
//! OffsetCommit and of a first write in a transaction (see `verification`). ILLEGAL_GENERATION and UNKNOWN_MEMBER_ID go
//! to members that have lost their partitions, so that they cannot overwrite the offsets of others.

use std::collections::HashMap;

use super::context::Call;
use super::permissions;
use super::verification::{Supports, add_or_verify};
use crate::error::ErrorCode;
use crate::group::request::{GroupReply, GroupRequest, commit_in_transaction_refused};
use crate::log::producers::{Beginning, Voucher};
use crate::metadata::Image;
use crate::types::{NONE, OFFSETS_TOPIC, TopicIdPartition, TopicPartition};
use crate::wire::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestTopic, TxnOffsetCommitResponse,
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use crate::wire::records::NO_SEQUENCE;

pub(crate) async fn handle(
    call: Call,
    mut request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let granted = call
        .check(&permissions::COMMIT_IN_TRANSACTION, &request.transactional_id)
        .and_then(|()| call.check(&permissions::COMMIT_IN_TRANSACTION_GROUP, &request.group_id));
    if let Err(code) = granted {
        return commit_in_transaction_refused(&request, code);
    }
    let mut response = TxnOffsetCommitResponse::default();
    let image = call.context.image();
    for mut topic in std::mem::take(&mut request.topics) {
        let refused = sift(&call, &image, &mut topic);
        if !refused.partitions.is_empty() {
            response.topics.push(refused);
        }
        if !topic.partitions.is_empty() {
            request.topics.push(topic);
        }
    }
    if !request.topics.is_empty() {
        merge(&mut response, commit(&call, request).await);
    }
    for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        // Producers before 2.0 cannot handle this error.
        if call.version < 2 && partition.error_code == ErrorCode::CoordinatorLoadInProgress.code() {
            partition.error_code = ErrorCode::CoordinatorNotAvailable.code();
        }
    }
    response
}

/// Adds the name of a topic, and removes partitions that do not exist or may not be read. Returns their errors.
fn sift(
    call: &Call,
    image: &Image,
    topic: &mut TxnOffsetCommitRequestTopic,
) -> TxnOffsetCommitResponseTopic {
    let mut unknown = ErrorCode::UnknownTopicOrPartition;
    if call.version >= 6 {
        match image.topics.by_id(topic.topic_id) {
            Some(known) => topic.name = known.name.as_ref().into(),
            None => unknown = ErrorCode::UnknownTopicId,
        }
    }
    let granted = match unknown {
        ErrorCode::UnknownTopicId => Ok(()),
        _ => call.check(&permissions::COMMIT_IN_TRANSACTION_TOPIC, &topic.name),
    };
    let code = granted.err().unwrap_or(unknown);
    let known = image.topics.by_name(&topic.name).filter(|_| granted.is_ok());
    if let Some(known) = known {
        // Set even if the client uses names: the id distinguishes the topic from a later one with the same name.
        topic.topic_id = known.id;
    }
    let gone = topic.partitions.extract_if(.., |partition| {
        known.is_none_or(|known| known.partition(partition.partition_index).is_none())
    });
    let refuse = |partition_index| TxnOffsetCommitResponsePartition {
        partition_index,
        error_code: code.code(),
        ..Default::default()
    };
    let partitions = gone.map(|partition| refuse(partition.partition_index)).collect();
    TxnOffsetCommitResponseTopic {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions,
        ..Default::default()
    }
}

async fn commit(call: &Call, request: TxnOffsetCommitRequest) -> TxnOffsetCommitResponse {
    if request.group_id.is_empty() {
        return commit_in_transaction_refused(&request, ErrorCode::InvalidGroupId);
    }
    let voucher = match vouch(call, &request).await {
        Ok(voucher) => voucher,
        Err(code) => return commit_in_transaction_refused(&request, client_error(code)),
    };
    let group_id = request.group_id.clone();
    let otherwise = commit_in_transaction_refused(&request, ErrorCode::UnknownServerError);
    let asked = GroupRequest::CommitInTransaction { request, version: call.version, voucher };
    match call.context.groups.ask(&group_id, asked).await {
        Ok(GroupReply::CommitInTransaction(committed)) => committed,
        Ok(_) => otherwise,
        Err(code) => with_code(otherwise, code),
    }
}

/// Asks the transaction coordinator for permission, if this is the transaction's first write to the partition of the
/// group's offsets.
async fn vouch(call: &Call, request: &TxnOffsetCommitRequest) -> Result<Voucher, ErrorCode> {
    let context = &call.context;
    let supports = Supports::in_txn_offset_commit(call.version);
    let enabled = context.config.load().transaction_partition_verification_enable();
    if !supports.add_partition() && !enabled {
        return Ok(Voucher::Waived);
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
    // The partition needs no permission if it knows the transaction already. Otherwise the guard goes with the append.
    let verifying = replica.with_log(move |log| {
        let ended_by = log.producers().ended_by(beginning.producer_id);
        (log.verify(&beginning, now), ended_by)
    });
    let (verified, ended_by) = verifying.await?;
    let Some(guard) = verified.map_err(|error| error.code)? else { return Ok(Voucher::None) };
    let partition = TopicPartition::new(OFFSETS_TOPIC, partition);
    let id = &request.transactional_id;
    add_or_verify(context, id, &beginning, partition, supports, ended_by).await?;
    Ok(if enabled { Voucher::Guard(guard) } else { Voucher::Waived })
}

/// The error of a failed verification for clients of a coordinator.
const fn client_error(code: ErrorCode) -> ErrorCode {
    match code {
        // The coordinator was asked about several partitions at once. It does not know one of them, and added none.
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

fn with_code(mut response: TxnOffsetCommitResponse, code: ErrorCode) -> TxnOffsetCommitResponse {
    for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        partition.error_code = code.code();
    }
    response
}

/// Combines the results of committed and refused partitions, topic by topic.
fn merge(response: &mut TxnOffsetCommitResponse, committed: TxnOffsetCommitResponse) {
    let refused = response.topics.iter().enumerate().rev();
    let named = |topic: &TxnOffsetCommitResponseTopic| (topic.name.clone(), topic.topic_id);
    let mut places: HashMap<_, _> = refused.map(|(at, topic)| (named(topic), at)).collect();
    for topic in committed.topics {
        match places.get(&named(&topic)) {
            Some(&at) => response.topics[at].partitions.extend(topic.partitions),
            None => {
                places.insert(named(&topic), response.topics.len());
                response.topics.push(topic);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn producers_try_again_after_a_question_that_was_not_attempted() {
        let told = client_error(ErrorCode::OperationNotAttempted);
        assert_eq!(told, ErrorCode::CoordinatorLoadInProgress);
    }
}
