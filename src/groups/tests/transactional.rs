//! Offsets in transactions: permissions, commits, aborts, and refused appends.

use crate::machine::GroupMachine;
use crate::request::{GroupReply, GroupRequest};
use crate::settings::GroupSettings;
use vltava_coordinator::{Decision, Machine, Ticket};
use vltava_log::producers::VerificationGuard;
use vltava_metadata::Image;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::offset_fetch::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use vltava_protocol::wire::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};

const PRODUCER: i64 = 7;
const NOW: i64 = 1_000;

fn machine() -> GroupMachine {
    let mut machine =
        GroupMachine::new(GroupSettings::default(), Default::default(), Box::new(|| [1; 16]));
    let _ = machine.loaded(&Image::default(), NOW);
    machine
}

fn commit(machine: &mut GroupMachine, offset: i64, generation_id: i32) -> Decision<GroupMachine> {
    commit_in(machine, offset, generation_id, 5)
}

fn commit_in(
    machine: &mut GroupMachine,
    offset: i64,
    generation_id: i32,
    version: i16,
) -> Decision<GroupMachine> {
    let partition = TxnOffsetCommitRequestPartition {
        partition_index: 0,
        committed_offset: offset,
        ..Default::default()
    };
    let topic = TxnOffsetCommitRequestTopic {
        name: "t".into(),
        partitions: vec![partition],
        ..Default::default()
    };
    let request = TxnOffsetCommitRequest {
        group_id: "g".into(),
        producer_id: PRODUCER,
        producer_epoch: 3,
        generation_id_or_member_epoch: generation_id,
        topics: vec![topic],
        ..Default::default()
    };
    let request = GroupRequest::CommitInTransaction {
        request,
        version,
        verification_guard: VerificationGuard::None,
    };
    machine.decide(Ticket(1), request, NOW)
}

fn code_of(reply: &GroupReply) -> ErrorCode {
    let GroupReply::CommitInTransaction(reply) = reply else { panic!("{reply:?}") };
    ErrorCode::from_code(reply.topics[0].partitions[0].error_code).unwrap()
}

/// Applies the records of a decision, as the actor does after the append.
fn apply_records(machine: &mut GroupMachine, decision: &Decision<GroupMachine>, from: i64) {
    let transaction = decision.transaction.expect("it is part of a transaction");
    assert_eq!((transaction.producer_id, transaction.producer_epoch), (PRODUCER, 3));
    for (record, offset) in decision.records.iter().zip(from..) {
        machine.apply_transactional(offset, NOW, PRODUCER, record);
    }
}

/// Fetches the committed offset, or its error code.
fn fetch(machine: &mut GroupMachine, require_stable: bool) -> Result<i64, ErrorCode> {
    let topic = OffsetFetchRequestTopics {
        name: "t".into(),
        partition_indexes: vec![0],
        ..Default::default()
    };
    let request = OffsetFetchRequestGroup {
        group_id: "g".into(),
        topics: Some(vec![topic]),
        ..Default::default()
    };
    let request = GroupRequest::FetchOffsets { request, require_stable };
    let decision = machine.decide(Ticket(2), request, NOW);
    let [(_, GroupReply::FetchOffsets(reply))] = &decision.replies[..] else { panic!("no reply") };
    let partition = &reply.topics[0].partitions[0];
    match ErrorCode::from_code(partition.error_code).unwrap() {
        ErrorCode::None => Ok(partition.committed_offset),
        code => Err(code),
    }
}

#[test]
fn offsets_count_when_their_transaction_is_committed() {
    let mut machine = machine();
    let decision = commit(&mut machine, 5, -1);
    assert_eq!(code_of(&decision.replies[0].1), ErrorCode::None);
    apply_records(&mut machine, &decision, 0);
    assert_eq!(fetch(&mut machine, true), Err(ErrorCode::UnstableOffsetCommit));
    assert_eq!(fetch(&mut machine, false), Ok(-1));
    machine.end_transaction(PRODUCER, true);
    assert_eq!(fetch(&mut machine, true), Ok(5));
    let decision = commit(&mut machine, 9, -1);
    apply_records(&mut machine, &decision, 2);
    machine.end_transaction(PRODUCER, false);
    assert_eq!(fetch(&mut machine, true), Ok(5));
}

#[test]
fn offsets_that_the_partition_refuses_are_not_kept() {
    let mut machine = machine();
    let mut decision = commit(&mut machine, 5, -1);
    let reply = &mut decision.replies[0].1;
    GroupMachine::append_refused(reply, ErrorCode::InvalidProducerEpoch);
    assert_eq!(code_of(reply), ErrorCode::InvalidProducerEpoch);
    assert_eq!(fetch(&mut machine, true), Ok(-1));
}

#[test]
fn an_unknown_member_cannot_commit() {
    let mut machine = machine();
    for (version, code) in [(5, ErrorCode::IllegalGeneration), (6, ErrorCode::GroupIdNotFound)] {
        let decision = commit_in(&mut machine, 5, 3, version);
        assert!(decision.records.is_empty());
        assert_eq!(code_of(&decision.replies[0].1), code);
    }
}
