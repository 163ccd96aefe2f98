//! Requests that exceed a batch are refused, and change nothing.

use std::collections::BTreeMap;

use super::builders::{assignment_of, commit_of, context_of, join_of, sync_of};
use super::shard::{Shard, subscription};
use crate::request::{GroupReply, GroupRequest};
use crate::settings::GroupSettings;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::Millis;
use vltava_protocol::wire::messages::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use vltava_protocol::wire::messages::sync_group::SyncGroupRequest;

fn join(shard: &mut Shard, member_id: &str) -> (i32, String) {
    let request = join_of(member_id, "range", subscription(&["t"]));
    let mut replies = shard.ask(GroupRequest::Join { request, context: context_of(3) });
    if replies.is_empty() {
        replies = shard.advance(3_000);
    }
    let [(_, GroupReply::Join(reply))] = &replies[..] else { panic!("{replies:?}") };
    (reply.generation_id, reply.member_id.to_string())
}

fn sync(shard: &mut Shard, member: &(i32, String), len: usize) -> ErrorCode {
    let assignments = vec![assignment_of(&member.1, vec![1; len])];
    let request = SyncGroupRequest { assignments, ..sync_of("g", &member.1, member.0) };
    let replies = shard.ask(GroupRequest::Sync(request));
    let [(_, GroupReply::Sync(reply))] = &replies[..] else { panic!("{replies:?}") };
    ErrorCode::from_code(reply.error_code).expect("a code")
}

#[test]
fn assignments_that_are_too_large_are_refused_and_the_group_goes_on() {
    let settings = GroupSettings { batch_bytes_max: 10_000, ..GroupSettings::default() };
    let mut shard = Shard::new(settings);
    let member = join(&mut shard, "");
    let written = shard.log.len();
    assert_eq!(sync(&mut shard, &member, 10_000), ErrorCode::UnknownServerError);
    assert_eq!(shard.log.len(), written);
    assert_eq!(sync(&mut shard, &member, 10), ErrorCode::RebalanceInProgress);
    let again = join(&mut shard, &member.1);
    assert_eq!(again, (member.0 + 1, member.1));
    assert_eq!(sync(&mut shard, &again, 9_000), ErrorCode::None);
    assert_eq!(shard.log.len(), written + 1);
}

#[test]
fn more_offsets_than_a_batch_holds_are_refused() {
    let settings = GroupSettings { batch_bytes_max: 10_000, ..GroupSettings::default() };
    let mut shard = Shard::new(settings);
    let mut commit = |partitions: i32| {
        let request = commit_of("t", 0..partitions, 0);
        let replies = shard.ask(GroupRequest::CommitOffsets { request, version: 8 });
        let [(_, GroupReply::CommitOffsets(reply))] = &replies[..] else { panic!("{replies:?}") };
        let codes = reply
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .map(|partition| ErrorCode::from_code(partition.error_code));
        (codes.collect::<std::collections::HashSet<_>>(), shard.log.len())
    };
    assert_eq!(commit(1_000), ([Some(ErrorCode::UnknownServerError)].into(), 0));
    assert_eq!(commit(100), ([Some(ErrorCode::None)].into(), 100));
}

#[test]
fn offsets_are_forgotten_as_many_at_a_time_as_a_batch_holds() {
    let settings = GroupSettings { batch_bytes_max: 2_000, ..GroupSettings::default() };
    let mut shard = Shard::new(settings);
    for partition in 0..60 {
        let request = commit_of("t", [partition], 0);
        shard.ask(GroupRequest::CommitOffsets { request, version: 8 });
    }
    assert_eq!(shard.log.len(), 60);
    let partition =
        |partition_index| OffsetDeleteRequestPartition { partition_index, ..Default::default() };
    // A request that deletes the same partition's offset 1,000 times.
    let topic = OffsetDeleteRequestTopic {
        name: "t".to_owned(),
        partitions: vec![partition(0); 1_000],
        ..Default::default()
    };
    let topics = vec![topic];
    let request = OffsetDeleteRequest { group_id: "g".to_owned(), topics, ..Default::default() };
    let replies = shard.ask(GroupRequest::DeleteOffsets(request));
    let [(_, GroupReply::DeleteOffsets(reply))] = &replies[..] else { panic!("{replies:?}") };
    assert_eq!(reply.error_code, ErrorCode::UnknownServerError.code());
    let replies = shard.ask(GroupRequest::Delete { group_ids: vec!["g".to_owned()] });
    let [(_, GroupReply::Delete(reply))] = &replies[..] else { panic!("{replies:?}") };
    assert_eq!(reply[0].error_code, ErrorCode::UnknownServerError.code());
    assert_eq!(shard.log.len(), 60);
    // The committed offsets expire, and their tombstones take several batches.
    shard.advance(8 * 24 * 60 * 60 * 1_000);
    assert_eq!(shard.log.len(), 60 + 60 + 1);
    let mut moments: BTreeMap<Millis, usize> = BTreeMap::new();
    for (at, _) in shard.log.iter().skip(60) {
        *moments.entry(*at).or_default() += 1;
    }
    assert!(moments.values().all(|records| *records < 30), "others have no turn: {moments:?}");
}
