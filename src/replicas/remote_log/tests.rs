//! Tests of the remote log metadata in memory.

use std::ops::Range;

use super::catalog::metadata_partition;
use super::*;
use vltava_log::epochs::{EpochEntry, Epochs};
use vltava_protocol::types::{LeaderEpoch, Offset, TopicIdPartition, Uuid};
use vltava_protocol::wire::stored::remote_log::RemoteLogRecord;

fn id(partition: i32) -> TopicIdPartition {
    TopicIdPartition { topic_id: Uuid::from_bytes((1u128 << 64 | 2).to_be_bytes()), partition }
}

fn epochs(entries: &[(LeaderEpoch, Offset)]) -> Epochs {
    let mut epochs = Epochs::default();
    for (epoch, offset) in entries {
        epochs.assign(*epoch, *offset);
    }
    epochs
}

fn started(name: u8, offsets: Range<Offset>, entries: &[(LeaderEpoch, Offset)]) -> RemoteSegment {
    let entries = entries.iter().map(|&(epoch, start_offset)| EpochEntry { epoch, start_offset });
    RemoteSegment::new(Uuid::from_bytes([name; 16]), offsets, entries.collect()).expect("a copy")
}

fn finished(all: impl IntoIterator<Item = RemoteSegment>) -> RemoteSegments {
    let mut copies = RemoteSegments::new("t", id(0));
    for mut copy in all {
        copy.state = RemoteSegmentState::Finished;
        copies.insert(copy);
    }
    copies
}

fn name(copy: Option<&RemoteSegment>) -> Option<u8> {
    copy.map(|copy| copy.id.as_bytes()[0])
}

#[test]
fn partitions_of_the_topic_are_those_of_kafka() {
    assert_eq!(id(0).topic_id.to_string(), "AAAAAAAAAAEAAAAAAAAAAg");
    assert_eq!([0, 1, 2, 3].map(|n| metadata_partition(&id(n), 50)), [30, 20, 6, 15]);
}

#[test]
fn the_usual_remote_segment_is_small() {
    assert!(size_of::<RemoteSegment>() <= 72, "{}", size_of::<RemoteSegment>());
}

#[test]
fn a_remote_segment_that_kafka_would_reject_cannot_be_created() {
    let one = vec![EpochEntry { epoch: 0, start_offset: 0 }];
    assert!(RemoteSegment::new(Uuid::ZERO, 0..5, Vec::new()).is_none());
    assert!(RemoteSegment::new(Uuid::ZERO, 5..5, one.clone()).is_none());
    assert!(RemoteSegment::new(Uuid::ZERO, -1..5, one).is_none());
}

#[test]
fn state_updates_apply_only_in_order() {
    let mut catalog = Catalog::default();
    let mut copy = started(1, 0..10, &[(0, 0), (2, 4)]);
    let begin = RemoteLogRecord::RemoteLogSegmentMetadata(copy.record(("t", id(0)), 1));
    copy.set_custom_metadata(Some(b"note"));
    let update = |state| {
        RemoteLogRecord::RemoteLogSegmentMetadataUpdate(copy.update(("t", id(0)), state, 1, 7))
    };
    let mut apply = |record: &RemoteLogRecord| {
        catalog.apply(catalog.next_offset, record);
        catalog.get(&id(0)).map(|copies| copies.get(copy.id).expect("it is the only one").clone())
    };
    assert_eq!(apply(&update(RemoteSegmentState::Finished)), None, "it was never started");
    assert_eq!(apply(&begin).map(|copy| copy.state), Some(RemoteSegmentState::Started));
    assert_eq!(
        apply(&update(RemoteSegmentState::Gone)).map(|copy| copy.state),
        Some(RemoteSegmentState::Started)
    );
    let whole = apply(&update(RemoteSegmentState::Finished)).expect("it is there");
    assert_eq!((whole.custom_metadata(), whole.epochs().count()), (copy.custom_metadata(), 2));
    assert_eq!(apply(&begin), Some(whole), "a repeated record has arrived late");
    apply(&update(RemoteSegmentState::Deleting));
    let late = apply(&update(RemoteSegmentState::Finished));
    assert_eq!(late.map(|copy| copy.state), Some(RemoteSegmentState::Deleting));
    assert_eq!(apply(&update(RemoteSegmentState::Gone)), None);
    catalog.apply(1, &begin);
    assert!(catalog.get(&id(0)).is_none(), "a record was applied twice");
}

#[test]
fn only_finished_remote_segments_are_found() {
    let mut copies = finished([started(1, 0..10, &[(0, 0)])]);
    let log = epochs(&[(0, 0)]);
    copies.insert(started(2, 10..20, &[(0, 10)]));
    assert_eq!([9, 10].map(|offset| name(copies.find(offset, 0))), [Some(1), None]);
    assert_eq!(copies.copied_until(0..30, &log), 10);
    assert_eq!(copies.chain(0, &log).count(), 1);
}

#[test]
fn overlapping_remote_segments_of_two_leaders_form_one_chain() {
    let copies = finished([
        started(1, 0..10, &[(0, 0)]),
        started(2, 10..20, &[(0, 10)]),
        started(3, 5..30, &[(0, 5), (1, 25)]),
        started(4, 40..50, &[(1, 40)]),
    ]);
    let log = epochs(&[(0, 2), (1, 25)]);
    let chain: Vec<_> = copies.chain(2, &log).map(|(copy, at)| (name(Some(copy)), at)).collect();
    assert_eq!(chain, [(Some(1), 2..10), (Some(3), 10..30), (Some(4), 40..50)]);
    assert_eq!(copies.copied_until(2..60, &log), 30, "the hole ends it");
    assert_eq!(copies.copied_until(2..28, &log), 20, "a follower lacks the end of a copy");
    assert_eq!([0, 1].map(|epoch| name(copies.find(26, epoch))), [None, Some(3)]);
}

#[test]
fn after_an_unclean_election_a_remote_segment_counts_as_far_as_it_agrees() {
    let former = [started(1, 0..100, &[(0, 0), (1, 50)]), started(2, 100..200, &[(1, 100)])];
    let copies = finished(former.clone());
    let log = epochs(&[(0, 0), (2, 40)]);
    assert_eq!(
        copies.chain(0, &log).map(|(_, at)| (at.start, at.end)).collect::<Vec<_>>(),
        [(0, 40)]
    );
    assert_eq!(copies.copied_until(0..300, &log), 0, "the leader copies its own segment");
    assert!(!former[1].agrees_behind(0, &log));
    let copies = finished(former.into_iter().chain([started(3, 0..30, &[(0, 0)])]));
    assert_eq!([10, 35, 45].map(|at| name(copies.at(at, &log))), [Some(3), Some(1), None]);
}

#[test]
fn a_follower_does_not_begin_after_records_that_its_leader_lacks() {
    // The leader of epoch 2 had the records of epoch 1 only up to 80, and has uploaded its own segments.
    let copies = finished([
        started(1, 0..100, &[(1, 0)]),
        started(2, 0..50, &[(1, 0)]),
        started(3, 50..80, &[(1, 50)]),
    ]);
    let chosen = |copies: &RemoteSegments, epoch, start_offset| {
        name(copies.for_follower(EpochEntry { epoch, start_offset }, 1, None))
    };
    assert_eq!([chosen(&copies, 1, 50), chosen(&copies, 2, 80)], [Some(2), Some(3)]);
    // No remote segment ends where the leader's segments do.
    let copies = finished([started(1, 0..70, &[(1, 0)]), started(2, 70..120, &[(1, 70), (2, 80)])]);
    assert_eq!([chosen(&copies, 1, 50), chosen(&copies, 2, 80)], [Some(1), Some(2)]);
}

#[test]
fn a_follower_begins_after_a_remote_segment_whose_epoch_ends_as_in_its_leader() {
    // No remote segment ends at 50, where the leader's local log begins.
    let copies = finished([
        started(1, 0..100, &[(1, 0)]),
        started(2, 0..90, &[(1, 0), (2, 60)]),
        started(3, 0..70, &[(1, 0)]),
    ]);
    let at = EpochEntry { epoch: 1, start_offset: 50 };
    let chosen = [Some(100), Some(80), Some(60), None]
        .map(|epoch_end| name(copies.for_follower(at, 1, epoch_end)));
    assert_eq!(chosen, [Some(1), Some(3), Some(2), Some(1)]);
}

#[test]
fn the_remote_segment_before_a_log_without_older_epochs_shares_its_history() {
    let copies = finished([
        started(1, 0..100, &[(0, 0), (1, 50)]),
        started(2, 0..80, &[(0, 0)]),
        started(3, 80..120, &[(2, 80)]),
    ]);
    assert_eq!(name(copies.before(80, 2)), Some(2));
    assert_eq!(name(copies.before(90, 2)), Some(3));
    assert_eq!(name(copies.before(90, 1)), Some(1));
    assert_eq!(name(copies.before(0, 0)), None);
}

#[test]
fn remote_log_metadata_restores_the_epochs_that_a_log_has_lost() {
    let copies = finished([
        started(1, 0..10, &[(0, 0)]),
        started(2, 10..20, &[(0, 10), (1, 15)]),
        started(3, 20..40, &[(2, 20), (3, 30)]),
    ]);
    let first = EpochEntry { epoch: 2, start_offset: 25 };
    assert_eq!(copies.epochs_before(first, 0), epochs(&[(0, 0), (1, 15), (2, 20)]));
    assert_eq!(copies.epochs_before(first, 20), epochs(&[(2, 20)]));
    assert_eq!(copies.epochs_before(first, 25), epochs(&[]));
}

#[test]
fn a_follower_whose_epochs_begin_elsewhere_sees_that_it_is_skipped() {
    let copies = finished([started(1, 0..20, &[(0, 0), (1, 10)]), started(2, 20..30, &[(1, 20)])]);
    // Compaction had removed the first records of epoch 1 when the follower fetched them.
    let log = epochs(&[(0, 0), (1, 12)]);
    assert_eq!(copies.copied_until(0..35, &log), 0);
    assert!(copies.skips(0..35, &log) && !copies.skips(0..25, &log));
    assert!(!copies.skips(30..35, &epochs(&[(0, 0), (1, 10)])));
}
