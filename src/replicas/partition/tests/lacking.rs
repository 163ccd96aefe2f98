//! Replicas that lack their oldest records, or a segment in their middle.

use super::super::damage::RepairMethod;
use super::super::home::unknown_directory;
use super::*;
use vltava_log::files::{Durability, replace};
use vltava_protocol::types::NodeId;

const WAIT: Result<(), ErrorCode> = Err(ErrorCode::ReplicaNotAvailable);

/// A replica of node 1 that had four segments of three records, until the one at `base` was removed.
fn without_segment(base: Offset) -> (Fixture, Box<Log>) {
    four_segments_after(|files| {
        files.remove(Path::new(&format!("/one/t-0/{base:020}.log"))).unwrap();
    })
}

/// A replica of node 1 with four segments of three records, whose files were changed while it was closed.
fn four_segments_after(change: impl FnOnce(&MemoryFiles)) -> (Fixture, Box<Log>) {
    let files = MemoryFiles::new();
    let (fixture, mut log) = Fixture::with_records(files.clone(), 3);
    for from in [3, 6, 9] {
        log.roll(None, NOW).unwrap();
        write(&mut log, 3, from);
    }
    log.close(NOW).unwrap();
    fixture.logs.closed(0, &fixture.replica.name, log.offsets());
    change(&files);
    let log = fixture.open();
    (fixture, log)
}

/// Gives the partition the replicas 1 to 3. Its leader epoch is the id of its `leader`.
fn place(fixture: &Fixture, leader: NodeId, isr: &[NodeId], yielding: &[NodeId]) {
    let directory = |node| {
        let own = Uuid::from_bytes([9; 16]);
        if yielding.contains(&node) { unknown_directory(&fixture.logs) } else { own }
    };
    let partition = PartitionRegistration {
        replicas: vec![1, 2, 3],
        directories: (1..=3).map(directory).collect(),
        isr: isr.to_vec(),
        leader,
        leader_epoch: leader,
        ..Default::default()
    };
    fixture.replica.update(1, 0, &partition);
}

fn fetch(replica: &Replica, follower: NodeId, log_start: Offset) {
    let progress = Progress {
        follower,
        broker_epoch: -1,
        log_end: 12,
        log_start,
        leader_epoch: 1,
        leader_end: 12,
        is_eligible: true,
        session: (0, 0),
        unanswered: 0,
    };
    replica.follower_fetched(&progress, 0).unwrap();
}

#[test]
fn readers_wait_until_every_follower_has_shown_that_it_lacks_the_oldest_records() {
    let (fixture, _log) = without_segment(0);
    let replica = &fixture.replica;
    place(&fixture, 1, &[1, 2], &[]);
    assert_eq!((replica.check_start(2), replica.check_start(3)), (WAIT, Ok(())));
    assert_eq!(replica.check_start_for_follower(0), WAIT);

    fetch(replica, 2, 3);
    assert_eq!((replica.check_start(2), replica.start_for_readers()), (WAIT, 0));
    assert_eq!(replica.check_start_for_follower(0), Ok(()), "producers may wait for it");
    fetch(replica, 3, 3);
    assert_eq!((replica.check_start(2), replica.start_for_readers()), (Ok(()), 3));
    assert!(!replica.lacks_records(), "no other replica is better");
}

#[test]
fn a_short_leader_yields_to_a_better_follower_in_sync_until_the_loss_is_accepted() {
    let (fixture, mut log) = without_segment(0);
    let replica = &fixture.replica;
    place(&fixture, 1, &[1], &[]);
    fetch(replica, 2, 0);
    assert!(!replica.lacks_records(), "the follower is not in sync");
    place(&fixture, 1, &[1, 2], &[]);
    assert!(replica.lacks_records());

    log.delete_records(3).unwrap();
    assert_eq!((replica.lacks_records(), replica.check_start(2)), (false, Ok(())));
}

#[test]
fn a_short_follower_yields_before_it_joins_unless_it_has_more_than_its_leader() {
    let (fixture, _log) = without_segment(0);
    let replica = &fixture.replica;
    place(&fixture, 2, &[2, 3], &[]);
    replica.note_leader_start(3);
    assert!(replica.lacks_records() && replica.must_yield_first());
    assert_eq!(replica.check_start(2), WAIT, "a consumer in its rack");
    place(&fixture, 2, &[2, 3], &[1]);
    assert!(replica.lacks_records() && !replica.must_yield_first());

    replica.note_leader_start(6);
    assert!(!replica.lacks_records());
    place(&fixture, 3, &[1, 2, 3], &[]);
    assert!(replica.lacks_records(), "the new leader may be whole");
}

#[tokio::test]
async fn no_reader_passes_a_hole_until_all_other_replicas_yield() {
    let (fixture, _log) = without_segment(3);
    let replica = &fixture.replica;
    place(&fixture, 1, &[1, 2, 3], &[]);
    for whole in [0..2, 6..12] {
        assert_eq!(replica.check_holes(whole, false).await, Ok(()));
    }
    assert!(!replica.lacks_records());

    // The results for a consumer and for a follower.
    let passes =
        async || (replica.check_holes(2..7, false).await, replica.check_holes(4..7, true).await);
    assert_eq!(passes().await, (WAIT, WAIT));
    assert_eq!((replica.hole(), replica.lacks_records()), (Some(3..6), true));
    place(&fixture, 1, &[1, 2], &[2]);
    assert_eq!(passes().await, (WAIT, Ok(())));
    place(&fixture, 1, &[1, 2, 3], &[2, 3]);
    assert_eq!(passes().await, (Ok(()), Ok(())));

    place(&fixture, 2, &[2], &[1]);
    assert_eq!(replica.take_damage(), Ok(None), "the leader may have a hole elsewhere");
    place(&fixture, 2, &[2, 3], &[1]);
    assert_eq!(replica.take_damage(), Ok(Some(RepairMethod::Recopy(0))));
}

#[tokio::test]
async fn a_gap_after_a_segment_that_was_compacted_elsewhere_is_no_hole() {
    let (fixture, _log) = four_segments_after(|files| {
        files.remove(Path::new("/one/t-0/00000000000000000003.log")).unwrap();
        let first = Path::new("/one/t-0/00000000000000000000.log");
        let mut batches = files.read(first).unwrap().to_vec();
        let size = batches.len() / 3;
        batches.drain(size..2 * size);
        replace(files, first, &batches, Durability::All).unwrap();
    });
    place(&fixture, 1, &[1, 2, 3], &[]);
    assert_eq!(fixture.replica.check_holes(0..12, false).await, Ok(()));
    assert!(!fixture.replica.lacks_records());
}

#[tokio::test]
async fn a_move_between_log_directories_hides_no_missing_records() {
    for (base, missing_start, hole) in [(0, Some(0..3), None), (3, None, Some(3..6))] {
        let (fixture, log) = without_segment(base);
        let moving = fixture.begin_move();
        let future = fixture.copied(&moving);
        let log = fixture.take_over(&moving, log, future);

        place(&fixture, 2, &[1, 2, 3], &[]);
        let _ = fixture.replica.check_holes(0..12, false).await;
        assert_eq!((log.view().missing_start(), fixture.replica.hole()), (missing_start, hole));
    }
}
