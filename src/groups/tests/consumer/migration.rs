//! A member of the consumer protocol joins a classic group, and leaves it again.

use bytes::Bytes;

use super::super::builders::{assignment_of, context_of, heartbeat_of, join_of, sync_of};
use super::super::shard::{Shard, subscription};
use super::client::{Client, change, cluster};
use crate::machine::Group;
use crate::request::{GroupReply, GroupRequest};
use crate::settings::{GroupSettings, MigrationPolicy};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::join_group::JoinGroupResponse;
use vltava_protocol::wire::messages::sync_group::{SyncGroupRequest, SyncGroupRequestAssignment};

fn join(shard: &mut Shard, member_id: &str) -> Option<JoinGroupResponse> {
    join_as(shard, member_id, None)
}

fn join_as(
    shard: &mut Shard,
    member_id: &str,
    instance_id: Option<&str>,
) -> Option<JoinGroupResponse> {
    join_with(shard, member_id, instance_id, subscription(&["a"]))
}

fn join_with(
    shard: &mut Shard,
    member_id: &str,
    instance_id: Option<&str>,
    metadata: Bytes,
) -> Option<JoinGroupResponse> {
    let mut request = join_of(member_id, "range", metadata);
    request.group_instance_id = instance_id.map(Into::into);
    joined(shard.ask(GroupRequest::Join { request, context: context_of(3) }))
}

fn joined(replies: super::super::shard::Replies) -> Option<JoinGroupResponse> {
    replies.into_iter().find_map(|(_, reply)| match reply {
        GroupReply::Join(response) => Some(response),
        _ => None,
    })
}

/// An assignment with all four partitions of topic `a`, in version 0.
fn everything(member_id: &str) -> SyncGroupRequestAssignment {
    let mut assignment = vec![0, 0, 0, 0, 0, 1, 0, 1, b'a', 0, 0, 0, 4];
    assignment.extend((0..4i32).flat_map(i32::to_be_bytes));
    assignment.extend([0xff; 4]);
    assignment_of(member_id, assignment)
}

/// Sends a SyncGroup, and returns the error code and the assignment bytes.
fn sync(shard: &mut Shard, member_id: &str, generation_id: i32, own: bool) -> (i16, Vec<u8>) {
    let assignments = if own { vec![everything(member_id)] } else { Vec::new() };
    sync_with(shard, member_id, generation_id, assignments)
}

fn sync_with(
    shard: &mut Shard,
    member_id: &str,
    generation_id: i32,
    assignments: Vec<SyncGroupRequestAssignment>,
) -> (i16, Vec<u8>) {
    let request = SyncGroupRequest { assignments, ..sync_of("g", member_id, generation_id) };
    let replies = shard.ask(GroupRequest::Sync(request));
    match &replies[0].1 {
        GroupReply::Sync(response) => (response.error_code, response.assignment.to_vec()),
        other => panic!("{other:?}"),
    }
}

fn beat(shard: &mut Shard, member_id: &str, generation_id: i32) -> ErrorCode {
    match &shard.ask(heartbeat_of("g", member_id, generation_id))[0].1 {
        GroupReply::Heartbeat(response) => ErrorCode::from_code(response.error_code).unwrap(),
        other => panic!("{other:?}"),
    }
}

fn kind(shard: &Shard) -> &'static str {
    let machine = shard.successor();
    match machine.groups.get("g") {
        Some(Group::Classic(_)) => "classic",
        Some(Group::Consumer(_)) => "consumer",
        _ => "none",
    }
}

#[test]
fn a_group_is_upgraded_and_downgraded() {
    let mut shard = Shard::with_topics(&[("a", 4)]);
    assert_eq!(join(&mut shard, ""), None, "it waits for others");
    let first = joined(shard.advance(3_000)).unwrap();
    let id = first.member_id;
    let generation = first.generation_id;
    assert_eq!(sync(&mut shard, &id, generation, true).0, 0);
    assert_eq!(kind(&shard), "classic");

    let mut newcomer = Client::new("new", &["a"]);
    assert!(newcomer.beat("g", &mut shard));
    assert_eq!(kind(&shard), "consumer");
    assert_eq!(newcomer.owned.len(), 0, "the classic member has everything");
    assert_eq!(beat(&mut shard, &id, generation), ErrorCode::RebalanceInProgress);
    // The classic member rejoins without its partitions, and so revokes half of them.
    let again = join(&mut shard, &id).unwrap();
    assert_eq!((again.error_code, again.member_id.as_str()), (0, id.as_str()));
    assert!(again.generation_id > generation);
    let (code, assignment) = sync(&mut shard, &id, again.generation_id, false);
    assert_eq!(code, 0);
    assert_eq!(&assignment[2..13], [0, 0, 0, 1, 0, 1, b'a', 0, 0, 0, 2]);
    shard.advance(500);
    assert!(newcomer.beat("g", &mut shard));
    assert_eq!(newcomer.owned.len(), 2);
    assert_eq!(beat(&mut shard, &id, again.generation_id), ErrorCode::None);
    shard.reload();
    assert_eq!(beat(&mut shard, &id, again.generation_id), ErrorCode::None);

    newcomer.epoch = -1;
    assert!(newcomer.beat("g", &mut shard));
    assert_eq!(kind(&shard), "classic");
    let last = again.generation_id;
    let told = beat(&mut shard, &id, last);
    assert!(told == ErrorCode::RebalanceInProgress || told == ErrorCode::IllegalGeneration);
    let alone = join(&mut shard, &id).unwrap();
    assert_eq!(alone.error_code, 0);
    assert_eq!(sync(&mut shard, &id, alone.generation_id, true).0, 0);
    assert_eq!(beat(&mut shard, &id, alone.generation_id), ErrorCode::None);
}

#[test]
fn a_partition_that_two_classic_members_have_is_given_to_one() {
    let mut shard = Shard::with_topics(&[("a", 4)]);
    assert_eq!((join(&mut shard, ""), join(&mut shard, "")), (None, None), "they wait for others");
    let mut joined = shard.advance(6_000).into_iter().filter_map(|(_, reply)| match reply {
        GroupReply::Join(response) => Some(response),
        _ => None,
    });
    let leader = joined.find(|response| !response.members.is_empty()).unwrap();
    let shares = leader.members.iter().map(|member| everything(&member.member_id)).collect();
    let leader_id = leader.member_id.clone();
    assert_eq!(sync_with(&mut shard, &leader_id, leader.generation_id, shares).0, 0);
    assert!(Client::new("new", &["a"]).beat("g", &mut shard));
    let Some(Group::Consumer(group)) = shard.machine.groups.get("g") else { panic!("no group") };
    let targets = group.members.keys().filter_map(|id| group.target(id));
    let mut partitions: Vec<i32> =
        targets.flat_map(|target| target.values().flatten()).copied().collect();
    partitions.sort_unstable();
    assert_eq!(partitions, [0, 1, 2, 3]);
}

#[test]
fn a_replaced_static_member_is_no_longer_asked_to_rejoin() {
    let mut shard = Shard::with_topics(&[("a", 4)]);
    assert_eq!(join_as(&mut shard, "", Some("i")), None, "it waits for others");
    let first = joined(shard.advance(3_000)).unwrap();
    let id = first.member_id;
    let generation = first.generation_id;
    assert_eq!(sync(&mut shard, &id, generation, true).0, 0);
    assert!(Client::new("new", &["a"]).beat("g", &mut shard));
    assert_eq!(beat(&mut shard, &id, generation), ErrorCode::RebalanceInProgress);
    let again = join_as(&mut shard, "", Some("i")).unwrap();
    assert!(again.error_code == 0 && again.member_id != id, "{again:?}");
    let Some(Group::Consumer(group)) = shard.machine.groups.get("g") else { panic!("no group") };
    assert!(group.volatile.told_to_rejoin.is_empty(), "{:?}", group.volatile.told_to_rejoin);
}

#[test]
fn a_static_member_changes_the_protocol_of_a_full_group() {
    let mut settings = GroupSettings::default();
    settings.consumer.common.size_max = 1;
    let mut shard = Shard::new(settings);
    change(&mut shard, cluster(&[("a", 4)]));
    assert_eq!(join_as(&mut shard, "", Some("i")), None, "it waits for others");
    let first = joined(shard.advance(3_000)).unwrap();
    assert_eq!(sync(&mut shard, &first.member_id, first.generation_id, true).0, 0);
    assert!(!Client::new("new", &["a"]).beat("g", &mut shard), "there is no room");
    let mut again = Client { instance_id: Some("i".into()), ..Client::new("again", &["a"]) };
    assert!(again.beat("g", &mut shard));
    assert_eq!((kind(&shard), again.owned.len()), ("consumer", 4));
}

#[test]
fn no_classic_member_joins_a_consumer_group_if_migration_is_disabled() {
    let mut settings = GroupSettings::default();
    settings.consumer.migration = MigrationPolicy { may_upgrade: false, may_downgrade: false };
    let mut shard = Shard::new(settings);
    change(&mut shard, cluster(&[("a", 4)]));
    assert!(Client::new("new", &["a"]).beat("g", &mut shard));
    let refused = join(&mut shard, "").unwrap();
    assert_eq!(refused.error_code, ErrorCode::InconsistentGroupProtocol.code());
}

#[test]
fn a_classic_member_must_speak_the_consumer_protocol() {
    let mut shard = Shard::with_topics(&[("a", 4)]);
    assert!(Client::new("new", &["a"]).beat("g", &mut shard));
    let refused = join_with(&mut shard, "", None, Bytes::from_static(b"?")).unwrap();
    assert_eq!(refused.error_code, ErrorCode::InconsistentGroupProtocol.code());
}

#[test]
fn a_classic_member_goes_on_until_there_can_be_a_new_assignment() {
    let mut settings = GroupSettings::default();
    settings.consumer.common.assignment_interval_ms.is_overridden = true;
    settings.consumer.common.assignment_interval_ms.value = 5_000;
    let mut shard = Shard::new(settings);
    change(&mut shard, cluster(&[("a", 4)]));
    assert!(Client::new("new", &["a"]).beat("g", &mut shard));
    let first = join(&mut shard, "").unwrap();
    let id = first.member_id;
    let generation = first.generation_id;
    assert_eq!(sync(&mut shard, &id, generation, false).0, 0);
    assert_eq!(beat(&mut shard, &id, generation), ErrorCode::None);
    shard.advance(5_000);
    assert_eq!(beat(&mut shard, &id, generation), ErrorCode::RebalanceInProgress);
    assert!(join(&mut shard, &id).unwrap().generation_id > generation);
}
