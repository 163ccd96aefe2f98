//! Responses that get lost, members that are away, and applications that change.

use super::super::consumer::client::{change, cluster};
use super::super::shard::Shard;
use super::client::{Instance, ask};
use super::fuzz::READY;
use super::scripting::topology;
use crate::machine::Group;
use crate::modern::member::MemberState;
use crate::request::{GroupReply, GroupRequest};
use crate::settings::GroupSettings;
use crate::streams::protocol::StreamsGroup;
use vltava_log::producers::VerificationGuard;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::streams_group_heartbeat::CopartitionGroup;
use vltava_protocol::wire::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};

fn shard() -> Shard {
    shard_with_delay(0)
}

fn shard_with_delay(delay_ms: i32) -> Shard {
    let mut settings = GroupSettings::default();
    settings.streams.initial_rebalance_delay_ms.value = delay_ms;
    let mut shard = Shard::new(settings);
    change(&mut shard, cluster(&READY));
    shard
}

fn group(shard: &Shard) -> &StreamsGroup {
    match shard.machine.groups.get("g") {
        Some(Group::Streams(group)) => group,
        other => panic!("{other:?}"),
    }
}

/// Two instances: `first` has all tasks and was told to revoke some, and the second waits for those.
fn two(shard: &mut Shard, mut first: Instance) -> [Instance; 2] {
    let mut second = Instance::new("m2", "p2");
    assert!(first.beat(shard));
    shard.advance(2_000);
    assert!(second.beat(shard) && first.beat(shard));
    let state = group(shard).members[first.id.as_str()].current.state;
    assert_eq!(state, MemberState::Unrevoked);
    [first, second]
}

#[test]
fn a_member_learns_of_its_tasks_although_responses_get_lost() {
    let mut shard = shard_with_delay(3_000);
    let mut one = Instance::new("m1", "p1");
    assert!(one.beat(&mut shard) && one.known().is_empty());
    shard.advance(3_000);
    one.lose(&mut shard);
    assert!(one.beat(&mut shard));
    assert_eq!(one.known().active.len(), 9);
    // A second member joins, so the first must revoke tasks; the response that says so is lost too.
    let mut two = Instance::new("m2", "p2");
    shard.advance(2_000);
    assert!(two.beat(&mut shard));
    one.lose(&mut shard);
    assert!(one.beat(&mut shard));
    assert!(one.known().active.len() < 9, "it must give up tasks");
    for _ in 0..2 {
        assert!(one.beat(&mut shard) && two.beat(&mut shard));
    }
    assert_eq!(one.known().active.len() + two.known().active.len(), 9);
}

#[test]
fn a_static_member_that_is_away_keeps_its_tasks_as_long_as_its_session() {
    let mut shard = shard();
    let first = Instance { instance_id: Some("i".into()), ..Instance::new("m1", "p1") };
    let [mut first, mut second] = two(&mut shard, first);
    first.epoch = -2;
    ask(&mut shard, first.heartbeat());
    // The revocation timeout expires, but the session timeout does not.
    shard.advance(31_000);
    assert!(second.beat(&mut shard));
    assert!(group(&shard).members.contains_key("m1"));
    shard.advance(15_000);
    assert!(!group(&shard).members.contains_key("m1"));
}

#[test]
fn a_new_topology_is_accepted_if_no_member_runs_the_old_one() {
    let mut shard = shard();
    let mut one = Instance::new("m1", "p1");
    assert!(one.beat(&mut shard));
    let changed = |shard: &mut Shard, id: &str| {
        let mut request = Instance::new(id, "p2").heartbeat();
        request.topology = Some(topology(0, "a b | c +t"));
        ask(shard, request).expect("an answer").response
    };
    let refused = changed(&mut shard, "m2");
    assert_eq!(refused.error_code, ErrorCode::InvalidRequest.code());
    one.epoch = -1;
    ask(&mut shard, one.heartbeat());
    shard.advance(2_000);
    let response = changed(&mut shard, "m2");
    assert_eq!(response.error_code, 0, "{response:?}");
    let tasks = response.active_tasks.unwrap_or_default();
    let tasks: Vec<usize> = tasks.iter().map(|ids| ids.partitions.len()).collect();
    assert_eq!(tasks, [4, 3]);
    shard.reload();
    assert_eq!(
        group(&shard).specific.topology.as_ref().map(|known| known.subtopologies.len()),
        Some(2)
    );
}

#[test]
fn an_application_that_was_stopped_can_start_again() {
    let mut shard = shard();
    let mut one = Instance { instance_id: Some("i".into()), ..Instance::new("m1", "p1") };
    assert!(one.beat(&mut shard));
    let mut request = one.heartbeat();
    request.shutdown_application = true;
    let statuses = |answer: Option<crate::streams::heartbeat::StreamsAnswer>| {
        answer.and_then(|answer| answer.response.status).map_or(0, |all| all.len())
    };
    assert_eq!(statuses(ask(&mut shard, request)), 1);
    one.epoch = -2;
    ask(&mut shard, one.heartbeat());
    let mut again = Instance { instance_id: Some("i".into()), ..Instance::new("m2", "p1") };
    assert_eq!(statuses(ask(&mut shard, again.heartbeat())), 0);
}

#[test]
fn producers_of_all_versions_learn_that_a_member_has_lost_a_task() {
    let mut shard = shard();
    let [mut first, mut second] = two(&mut shard, Instance::new("m1", "p1"));
    let epoch = first.epoch;
    assert!(first.beat(&mut shard) && second.beat(&mut shard));
    assert!(group(&shard).members["m1"].current.epoch > epoch);
    let mut commit = |version, topic: &str| {
        let partitions = (0..4).map(|partition_index| TxnOffsetCommitRequestPartition {
            partition_index,
            ..Default::default()
        });
        let topic = TxnOffsetCommitRequestTopic {
            name: topic.into(),
            partitions: partitions.collect(),
            ..Default::default()
        };
        let request = TxnOffsetCommitRequest {
            group_id: "g".into(),
            member_id: "m1".into(),
            generation_id_or_member_epoch: epoch,
            topics: vec![topic],
            ..Default::default()
        };
        let verification_guard = VerificationGuard::None;
        let replies =
            shard.ask(GroupRequest::CommitInTransaction { request, version, verification_guard });
        let [(_, GroupReply::CommitInTransaction(reply))] = &replies[..] else { panic!("none") };
        ErrorCode::from_code(reply.topics[0].partitions[0].error_code)
    };
    assert_eq!(commit(5, "b"), Some(ErrorCode::IllegalGeneration));
    assert_eq!(commit(6, "b"), Some(ErrorCode::StaleMemberEpoch));
}

#[test]
fn a_topology_that_no_record_can_hold_is_refused() {
    let mut shard =
        Shard::new(GroupSettings { batch_bytes_max: 10_000, ..GroupSettings::default() });
    change(&mut shard, cluster(&READY));
    let mut request = Instance::new("m1", "p1").heartbeat();
    let together = CopartitionGroup { source_topics: vec![0; 6_000], ..Default::default() };
    let topology = request.topology.as_mut().expect("a new member brings it");
    topology.subtopologies[0].copartition_groups.push(together);
    let response = ask(&mut shard, request).expect("an answer").response;
    assert_eq!(response.error_code, ErrorCode::UnknownServerError.code());
    assert!(shard.machine.groups.is_empty());
}

#[test]
fn a_clock_that_is_set_back_does_not_shorten_the_heartbeat_interval() {
    let mut shard = shard();
    let mut one = Instance::new("m1", "p1");
    assert!(one.beat(&mut shard));
    assert_eq!(one.interval_ms, 100, "just after a change");
    shard.advance(-3_600_000);
    assert!(one.beat(&mut shard));
    assert_eq!(one.interval_ms, 5_000);
}
