//! A share partition with its log, and a share coordinator in memory.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use super::super::dependencies::{DeadLetters, Dependencies, WriteLetters};
use super::super::handle::{AcknowledgementBatch, AcquireLimits, FetchedBatch, SharePartition};
use super::super::machine::DeadLetter;
use super::super::opening::open;
use super::super::runs::{Cause, Span, State};
use crate::coordinator::persister::Persister;
use vltava_log::append::pending;
use vltava_log::producers::Origin;
use vltava_log::waiters::Watch;
use vltava_metadata::Image;
use vltava_metadata::topics::{CleanSince, PartitionRegistration, TopicImage};
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{LeaderEpoch, Offset};
use vltava_protocol::wire::messages::initialize_share_group_state::{
    InitializeShareGroupStateRequest, InitializeStateData, PartitionData,
};
use vltava_protocol::wire::messages::share_fetch::AcquiredRecords;
use vltava_protocol::wire::messages::{
    delete_share_group_state as delete, write_share_group_state as change,
};
use vltava_protocol::wire::records::BatchBuilder;
use vltava_replicas::partition::replica::Replica;
use vltava_replicas::partition::testing::{elect, running};

const GROUP: &str = "packers";
const LOCK_MS: i64 = 30_000;

/// A node whose share coordinator knows the group from offset 0 on.
async fn node(replica: &Replica) -> Arc<Dependencies> {
    node_with(replica, None).await
}

/// Runs a test with a replica, and a node whose share coordinator knows the group from offset 0 on.
fn run(test: impl AsyncFnOnce(Arc<Dependencies>, Arc<Replica>)) {
    actix_rt::System::new().block_on(async {
        let (replica, _partition) = running().await;
        test(node(&replica).await, replica.clone()).await;
    });
}

async fn node_with(replica: &Replica, letters: Option<Box<WriteLetters>>) -> Arc<Dependencies> {
    let node = Dependencies {
        table: Arc::default(),
        image: Arc::default(),
        config: Arc::new(arc_swap::ArcSwap::from_pointee(vltava_config::Config::combined([]))),
        persister: Persister::in_memory(),
        clock: Clock::manual(0),
        letters,
    };
    begin_state(&node, replica, 1, 0).await;
    write(replica, 30, 0).await;
    Arc::new(node)
}

/// Writes a batch of records.
async fn write(replica: &Replica, count: i64, leader_epoch: LeaderEpoch) {
    let written = replica.with_log(move |log| {
        let mut batch = BatchBuilder::new();
        (0..count).for_each(|at| batch.append(at, None, Some(b"value")));
        let mut appends = pending([batch.build()], Origin::Client);
        log.append_as_leader(&mut appends, leader_epoch, 0).expect("the log takes them");
        log.set_high_watermark(log.log_end_offset());
    });
    written.await.expect("the partition runs");
}

/// Initializes the state of the group again.
async fn begin_state(node: &Dependencies, replica: &Replica, state_epoch: i32, start: Offset) {
    let partition = PartitionData {
        partition: replica.id.partition,
        state_epoch,
        start_offset: start,
        ..Default::default()
    };
    let topic = InitializeStateData {
        topic_id: replica.id.topic_id,
        partitions: vec![partition],
        ..Default::default()
    };
    let request = InitializeShareGroupStateRequest {
        group_id: GROUP.to_owned(),
        topics: vec![topic],
        ..Default::default()
    };
    let response = node.persister.initialize(request).await;
    assert_eq!(response.results[0].partitions[0].error_code, 0);
}

/// Stores that the group has accepted single records.
async fn accept(node: &Dependencies, replica: &Replica, offsets: &[Offset]) {
    let accepted = |offset: &Offset| change::StateBatch {
        first_offset: *offset,
        last_offset: *offset,
        delivery_state: 2,
        delivery_count: 1,
        ..Default::default()
    };
    let partition = change::PartitionData {
        partition: replica.id.partition,
        state_epoch: 1,
        state_batches: offsets.iter().map(accepted).collect(),
        ..Default::default()
    };
    let topic = change::WriteStateData {
        topic_id: replica.id.topic_id,
        partitions: vec![partition],
        ..Default::default()
    };
    let request = change::WriteShareGroupStateRequest {
        group_id: GROUP.to_owned(),
        topics: vec![topic],
        ..Default::default()
    };
    let response = node.persister.write(request).await;
    assert_eq!(response.results[0].partitions[0].error_code, 0);
}

/// Acquires a batch of ten records. Returns the first and the last offset.
fn fetch(partition: &Arc<SharePartition>, member: &str) -> Option<(Offset, Offset)> {
    acquire(partition, member).first().map(|range| (range.first_offset, range.last_offset))
}

fn acquire(partition: &Arc<SharePartition>, member: &str) -> Vec<AcquiredRecords> {
    let Some(from) = partition.next_fetch_offset() else { return Vec::new() };
    let base = from - from % 10;
    let fetched = [FetchedBatch { base, last: base + 9, is_aborted: false }];
    let order = AcquireLimits { from, records_max: 500, batch_size: 500, is_strict: false };
    partition.acquire(member, &fetched, &order)
}

fn acknowledgement(first: Offset, last: Offset, word: i8) -> AcknowledgementBatch {
    AcknowledgementBatch { first, last, types: vec![word] }
}

#[test]
fn the_next_leader_does_not_deliver_accepted_records_again() {
    run(async |node, replica| {
        let first =
            open(&node, GROUP, replica.clone(), 0, None).await.expect("the state can be read");
        assert_eq!(fetch(&first, "amy"), Some((0, 9)));
        let words = [acknowledgement(0, 3, 1), acknowledgement(6, 6, 1)];
        assert_eq!(first.acknowledge("amy", &words).await, Ok(()));
        assert_eq!(first.acknowledge("amy", &words).await, Err(ErrorCode::InvalidRecordState));
        elect(&replica, 1, 1);
        assert_eq!((first.next_fetch_offset(), first.is_over()), (None, true));
        let second =
            open(&node, GROUP, replica.clone(), 1, None).await.expect("the state can be read");
        assert_eq!(fetch(&second, "ben"), Some((4, 5)), "nobody knows what amy did with these");
        let late = first.acknowledge("amy", &[acknowledgement(4, 5, 1)]).await;
        assert_eq!(late, Err(ErrorCode::NotLeaderOrFollower), "another leader has them");
        assert!(first.has_ended());
    });
}

#[test]
fn a_group_that_begins_at_the_end_waits_until_a_new_leader_knows_it() {
    run(async |node, replica| {
        begin_state(&node, &replica, 2, -1).await;
        let commit = |end| replica.with_log(move |log| log.set_high_watermark(end));
        commit(20).await.expect("the partition runs");
        elect(&replica, 1, 1);
        let opening = open(&node, GROUP, replica.clone(), 1, None);
        let (opened, committed) = tokio::join!(opening, commit(30));
        committed.expect("the partition runs");
        assert_eq!(opened.map(|opened| opened.next_fetch_offset()), Ok(Some(30)));
    });
}

#[test]
fn waiting_members_hear_of_released_records() {
    run(async |node, replica| {
        let partition = open(&node, GROUP, replica, 0, None).await.expect("the state can be read");
        assert_eq!(fetch(&partition, "amy"), Some((0, 9)));
        let changed = partition.wait(Watch::HighWatermark, true);
        partition.release("amy");
        changed.await;
        assert_eq!(fetch(&partition, "ben"), Some((0, 9)));
        let changed = partition.wait(Watch::HighWatermark, true);
        node.clock.advance(LOCK_MS);
        assert_eq!(partition.next_fetch_offset(), Some(0), "the lock has ended");
        changed.await;
        assert_eq!(partition.counts().lock_timeouts, 10);
    });
}

#[test]
fn acknowledgements_that_come_together_are_stored_together() {
    run(async |node, replica| {
        let partition =
            open(&node, GROUP, replica.clone(), 0, None).await.expect("the state can be read");
        assert_eq!(fetch(&partition, "amy"), Some((0, 9)));
        let each = (0..10).map(async |offset| {
            partition.acknowledge("amy", &[acknowledgement(offset, offset, 1)]).await
        });
        let results = vltava_runtime::together::together(each).await;
        assert_eq!(results, vec![Ok(()); 10]);
        assert_eq!(partition.next_fetch_offset(), Some(10));
        elect(&replica, 1, 1);
        let next = open(&node, GROUP, replica, 1, None).await.expect("the state can be read");
        assert_eq!(next.next_fetch_offset(), Some(10));
    });
}

#[test]
fn members_keep_their_records_as_long_as_the_leader_stays() {
    run(async |node, replica| {
        let opened = open(&node, GROUP, replica.clone(), 0, None).await.expect("there is a state");
        assert_eq!(fetch(&opened, "amy"), Some((0, 9)));
        elect(&replica, 1, 1);
        assert!(opened.is_over(), "another leader may have been there");
        assert_eq!(opened.acknowledge("amy", &[acknowledgement(0, 4, 1)]).await, Ok(()));
        // The epochs between 1 and 5 were of leaders without members.
        for epoch in [1, 5] {
            elect(&replica, 1, epoch);
            let former = Some(opened.clone());
            let same = open(&node, GROUP, replica.clone(), epoch, former).await.expect("a state");
            assert!(Arc::ptr_eq(&opened, &same) && !same.is_over());
        }
        assert_eq!(opened.next_fetch_offset(), Some(10), "amy holds the rest");
        assert_eq!(opened.acknowledge("amy", &[acknowledgement(5, 6, 1)]).await, Ok(()));
        // The leader of epoch 7 has read the state, and given the records to others.
        elect(&replica, 1, 7);
        open(&node, GROUP, replica.clone(), 7, None).await.expect("there is a state");
        elect(&replica, 1, 9);
        let next = open(&node, GROUP, replica, 9, Some(opened.clone())).await.expect("a state");
        assert!(opened.has_ended());
        assert_eq!(fetch(&next, "ben"), Some((7, 9)));
    });
}

#[test]
fn a_group_that_was_away_goes_on_unless_its_offsets_were_set() {
    run(async |node, replica| {
        let opened = open(&node, GROUP, replica.clone(), 0, None).await.expect("there is a state");
        assert_eq!(fetch(&opened, "amy"), Some((0, 9)));
        assert_eq!(opened.acknowledge("amy", &[acknowledgement(0, 3, 1)]).await, Ok(()));
        opened.release("amy");
        opened.suspend();
        let again = open(&node, GROUP, replica.clone(), 0, Some(opened.clone())).await;
        assert!(again.is_ok_and(|again| Arc::ptr_eq(&opened, &again)));
        opened.suspend();
        begin_state(&node, &replica, 2, 8).await;
        let next = open(&node, GROUP, replica, 0, Some(opened)).await.expect("there is a state");
        assert_eq!(fetch(&next, "amy"), Some((8, 9)));
    });
}

/// The group's last session on the broker ends while a member acknowledges records of another partition.
#[test]
fn an_acknowledgement_that_comes_too_late_is_rolled_back() {
    run(async |node, replica| {
        let opened = open(&node, GROUP, replica.clone(), 0, None).await.expect("there is a state");
        assert_eq!(fetch(&opened, "amy"), Some((0, 9)));
        opened.suspend();
        let words = [acknowledgement(0, 9, 1)];
        let late = opened.acknowledge("amy", &words).await;
        assert_eq!(late, Err(ErrorCode::NotLeaderOrFollower));
        let again = open(&node, GROUP, replica, 0, Some(opened.clone())).await;
        assert!(again.is_ok_and(|again| Arc::ptr_eq(&opened, &again)));
        assert_eq!(opened.acknowledge("amy", &words).await, Ok(()));
    });
}

#[test]
fn others_get_the_records_of_a_lost_member_at_once() {
    run(async |node, replica| {
        let partition = open(&node, GROUP, replica, 0, None).await.expect("there is a state");
        assert_eq!(fetch(&partition, "amy"), Some((0, 9)));
        partition.release("amy");
        // Amy comes back before the share coordinator has answered, and keeps what she gets then.
        assert_eq!(fetch(&partition, "amy"), Some((0, 9)));
        while partition.state.lock().writes.is_busy() {
            tokio::task::yield_now().await;
        }
        assert_eq!(partition.acknowledge("amy", &[acknowledgement(0, 9, 1)]).await, Ok(()));
    });
}

#[test]
fn deliveries_count_even_if_the_share_coordinator_was_away() {
    run(async |node, replica| {
        let first = open(&node, GROUP, replica.clone(), 0, None).await.expect("there is a state");
        assert_eq!(acquire(&first, "amy")[0].delivery_count, 1);
        first.release("amy");
        let (_, writes, stored) = first.next_request().expect("the release is to be stored");
        first.written(writes, ErrorCode::CoordinatorNotAvailable.code(), stored);
        assert_eq!(acquire(&first, "ben")[0].delivery_count, 2);
        assert_eq!(first.acknowledge("ben", &[acknowledgement(0, 0, 1)]).await, Ok(()));
        elect(&replica, 1, 1);
        let second = open(&node, GROUP, replica, 1, None).await.expect("there is a state");
        let acquired = acquire(&second, "cat");
        assert_eq!((acquired[0].first_offset, acquired[0].delivery_count), (1, 2));
    });
}

#[test]
fn a_share_partition_without_a_state_is_reopened() {
    run(async |node, replica| {
        let partition = open(&node, GROUP, replica.clone(), 0, None).await.expect("a state");
        assert_eq!(fetch(&partition, "amy"), Some((0, 9)));
        let one = delete::PartitionData { partition: replica.id.partition, ..Default::default() };
        let topic = delete::DeleteStateData {
            topic_id: replica.id.topic_id,
            partitions: vec![one],
            ..Default::default()
        };
        let request = delete::DeleteShareGroupStateRequest {
            group_id: GROUP.to_owned(),
            topics: vec![topic],
            ..Default::default()
        };
        node.persister.delete(request).await;
        let refused = partition.acknowledge("amy", &[acknowledgement(0, 9, 1)]).await;
        assert_eq!(refused, Err(ErrorCode::UnknownServerError));
        assert!(partition.has_ended());
    });
}

#[test]
fn concurrent_dead_letters_are_written_together() {
    actix_rt::System::new().block_on(async {
        let (replica, _partition) = running().await;
        let (sent, mut written) = tokio::sync::mpsc::unbounded_channel();
        let write = move |letters: DeadLetters| -> Pin<Box<dyn Future<Output = _>>> {
            let sent = sent.clone();
            Box::pin(async move {
                // The dead-letter queue takes the records after a while.
                tokio::task::yield_now().await;
                let firsts: Vec<_> = letters.given_up.iter().map(|some| some.first).collect();
                sent.send(firsts).expect("the test waits for it");
                Ok(Offset::MAX)
            })
        };
        let node = node_with(&replica, Some(Box::new(write))).await;
        let partition = open(&node, GROUP, replica, 0, None).await.expect("there is a state");
        let letter = |offset| {
            let records = Span::new(offset, offset);
            vec![DeadLetter { records, deliveries: 1, cause: Cause::Rejected }]
        };
        partition.queue_dead_letters(&mut partition.state.lock(), letter(3));
        tokio::task::yield_now().await;
        for offset in [9, 5, 7] {
            partition.queue_dead_letters(&mut partition.state.lock(), letter(offset));
        }
        assert_eq!(written.recv().await, Some(vec![3]));
        assert_eq!(written.recv().await, Some(vec![5, 7, 9]));
    });
}

#[test]
fn a_record_is_archived_only_when_its_dead_letter_is_written() {
    actix_rt::System::new().block_on(async {
        let (replica, _partition) = running().await;
        let (sent, mut attempts) = tokio::sync::mpsc::unbounded_channel();
        let write = move |letters: DeadLetters| -> Pin<Box<dyn Future<Output = _>>> {
            let (answer, answered) = tokio::sync::oneshot::channel::<Result<Offset, String>>();
            sent.send((letters.given_up[0].first, answer)).expect("the test waits for it");
            Box::pin(async move { answered.await.expect("the test answers") })
        };
        let node = node_with(&replica, Some(Box::new(write))).await;
        let partition = open(&node, GROUP, replica, 0, None).await.expect("there is a state");
        let records = Span::new(0, 2);
        partition.state.lock().machine.push(records, State::Archiving, 1);
        let letter = DeadLetter { records, deliveries: 1, cause: Cause::Rejected };
        partition.queue_dead_letters(&mut partition.state.lock(), vec![letter]);

        let away = "the queue is away";
        // Each step: the first letter, the records in flight, the reported obstacle, the answer.
        for (first, in_flight, obstacle, answer) in
            [(0, 3, None, Err(away.to_owned())), (0, 3, Some(away), Ok(2)), (2, 1, None, Ok(3))]
        {
            let attempt = tokio::time::timeout(Duration::from_secs(60), attempts.recv()).await;
            let (asked, reply) = attempt.ok().flatten().expect("another attempt");
            node.clock.advance(5_000);
            assert_eq!((asked, partition.counts().records), (first, in_flight));
            assert_eq!(partition.obstacle_to_letters().as_deref(), obstacle);
            reply.send(answer).expect("the writer waits");
        }
        vltava_testing::until(|| partition.counts().records == 0).await;
    });
}

#[test]
fn records_in_the_place_of_lost_ones_are_delivered() {
    run(async |node, replica| {
        // The group has consumed more than the thirty records that the log still has.
        begin_state(&node, &replica, 1, 50).await;
        elect(&replica, 1, 2);
        write(&replica, 5, 2).await;
        let partition = open(&node, GROUP, replica.clone(), 2, None).await.expect("a state");
        assert_eq!(fetch(&partition, "amy"), Some((30, 39)));
        assert_eq!(partition.acknowledge("amy", &[acknowledgement(30, 31, 1)]).await, Ok(()));
        elect(&replica, 1, 3);
        write(&replica, 5, 3).await;
        let next = open(&node, GROUP, replica, 3, None).await.expect("there is a state");
        assert_eq!(fetch(&next, "ben"), Some((32, 39)));
    });
}

/// Elects the replica again. The metadata says that the election of `clean_since` was the last that may have lost
/// records.
fn elect_with_metadata(
    node: &Dependencies,
    replica: &Replica,
    leader_epoch: LeaderEpoch,
    clean_since: LeaderEpoch,
) {
    let clean_since = CleanSince(clean_since);
    let partition = PartitionRegistration { leader_epoch, clean_since, ..Default::default() };
    let mut topic = TopicImage::new("orders", replica.id.topic_id);
    topic.partitions.insert(replica.id.partition, partition);
    let mut image = Image::default();
    image.topics.insert(topic);
    node.image.store(Arc::new(image));
    elect(replica, 1, leader_epoch);
}

#[test]
fn an_offset_that_was_set_beyond_the_end_is_not_taken_for_a_truncation() {
    run(async |node, replica| {
        let start_in = async |epoch| {
            let opened = open(&node, GROUP, replica.clone(), epoch, None).await.expect("a state");
            opened.next_fetch_offset()
        };
        begin_state(&node, &replica, 2, 50).await;
        assert_eq!(start_in(0).await, Some(50));
        for epoch in [1, 2] {
            elect_with_metadata(&node, &replica, epoch, 0);
            write(&replica, 5, epoch).await;
            assert_eq!(start_in(epoch).await, Some(50));
        }

        // The log may have reached offset 50 before this election.
        elect_with_metadata(&node, &replica, 3, 3);
        assert_eq!(start_in(3).await, Some(40));
    });
}

#[test]
fn progress_from_an_offset_that_was_set_is_rewound_like_any_other() {
    run(async |node, replica| {
        begin_state(&node, &replica, 2, 20).await;
        let former = open(&node, GROUP, replica.clone(), 0, None).await.expect("there is a state");
        assert_eq!(fetch(&former, "amy"), Some((20, 29)));
        assert_eq!(former.acknowledge("amy", &[acknowledgement(20, 29, 1)]).await, Ok(()));
        let cut = replica.with_log(|log| log.truncate_to(0, 0).expect("it is cut")).await;
        assert_eq!(cut, Ok(true));
        elect_with_metadata(&node, &replica, 1, 0);
        let next = open(&node, GROUP, replica, 1, None).await.expect("there is a state");
        assert_eq!(next.next_fetch_offset(), Some(0));
    });
}

/// After an unclean election, the log has grown beyond its old end by the time of the first share fetch.
#[test]
fn records_in_the_place_of_lost_ones_are_delivered_from_a_log_that_has_grown() {
    run(async |node, replica| {
        elect(&replica, 1, 1);
        write(&replica, 10, 1).await;
        let former = open(&node, GROUP, replica.clone(), 1, None).await.expect("there is a state");
        for first in [0, 10, 20, 30] {
            let last = first + 9;
            assert_eq!(fetch(&former, "amy"), Some((first, last)));
            assert_eq!(former.acknowledge("amy", &[acknowledgement(first, last, 1)]).await, Ok(()));
        }
        // The leader of epoch 2 lacks the last ten records.
        let cut = replica.with_log(|log| log.truncate_to(30, 0).expect("it is cut")).await;
        assert_eq!(cut, Ok(true));
        replica.elect_uncleanly(2);
        write(&replica, 30, 2).await;
        let partition = open(&node, GROUP, replica.clone(), 2, None).await.expect("a state");
        assert_eq!(fetch(&partition, "ben"), Some((30, 39)));
        assert_eq!(partition.acknowledge("ben", &[acknowledgement(30, 39, 1)]).await, Ok(()));
        let again = open(&node, GROUP, replica, 2, None).await.expect("there is a state");
        assert_eq!(fetch(&again, "ben"), Some((40, 49)), "these offsets are of the new records");
    });
}

/// The log was truncated after records that the group had accepted. Their acceptance must survive a failure of the
/// share coordinator.
#[test]
fn records_accepted_before_a_truncation_are_stored_again() {
    run(async |node, replica| {
        accept(&node, &replica, &[6, 40]).await;
        elect(&replica, 1, 2);
        write(&replica, 5, 2).await;
        let partition = open(&node, GROUP, replica.clone(), 2, None).await.expect("a state");
        let (_, writes, stored) = partition.next_request().expect("record 6 is to be stored");
        partition.written(writes, ErrorCode::CoordinatorNotAvailable.code(), stored);
        assert_eq!(fetch(&partition, "amy"), Some((0, 5)));
        assert_eq!(partition.acknowledge("amy", &[acknowledgement(0, 0, 1)]).await, Ok(()));
        elect(&replica, 1, 3);
        let next = open(&node, GROUP, replica, 3, None).await.expect("there is a state");
        assert_eq!(fetch(&next, "ben"), Some((1, 5)));
    });
}

/// The former leader comes back, and still remembers the group's acknowledgements of records that are gone.
#[test]
fn records_in_the_place_of_lost_ones_are_delivered_by_a_former_leader() {
    run(async |node, replica| {
        let former = open(&node, GROUP, replica.clone(), 0, None).await.expect("there is a state");
        assert_eq!(fetch(&former, "amy"), Some((0, 9)));
        assert_eq!(former.acknowledge("amy", &[acknowledgement(1, 9, 1)]).await, Ok(()));
        // The leader of epoch 2 lacks all records.
        let cut = replica.with_log(|log| log.truncate_to(0, 0).expect("it is cut")).await;
        assert_eq!(cut, Ok(true));
        elect(&replica, 1, 2);
        write(&replica, 5, 2).await;
        open(&node, GROUP, replica.clone(), 2, None).await.expect("there is a state");
        write(&replica, 30, 2).await;
        elect(&replica, 1, 4);
        let next = open(&node, GROUP, replica, 4, Some(former.clone())).await.expect("a state");
        assert!(former.has_ended());
        assert_eq!(fetch(&next, "ben"), Some((0, 9)));
    });
}

/// The leader of epoch 1 was cut off before any member asked it, and gets its first request much later.
#[test]
fn a_continuing_leader_fences_those_in_between() {
    run(async |node, replica| {
        let former = open(&node, GROUP, replica.clone(), 0, None).await.expect("there is a state");
        assert_eq!(fetch(&former, "amy"), Some((0, 9)));
        elect(&replica, 1, 2);
        let next = open(&node, GROUP, replica, 2, Some(former.clone())).await.expect("a state");
        assert!(Arc::ptr_eq(&former, &next));
        let (replaced, _other) = running().await;
        elect(&replaced, 1, 1);
        let late = open(&node, GROUP, replaced, 1, None).await;
        assert_eq!(late.err(), Some(ErrorCode::NotLeaderOrFollower));
        assert_eq!(next.acknowledge("amy", &[acknowledgement(0, 9, 1)]).await, Ok(()));
    });
}

/// Another leader accepts a record just before it is fenced: one that a member holds here, or one that nobody has had.
#[test]
fn a_leader_does_not_continue_from_a_state_older_than_the_stored_one() {
    actix_rt::System::new().block_on(async {
        for accepted in [5, 15] {
            let (replica, _partition) = running().await;
            let node = node(&replica).await;
            let former = open(&node, GROUP, replica.clone(), 0, None).await.expect("a state");
            assert_eq!(fetch(&former, "amy"), Some((0, 9)));
            accept(&node, &replica, &[accepted]).await;
            elect(&replica, 1, 2);
            let next = open(&node, GROUP, replica, 2, Some(former.clone())).await.expect("a state");
            assert!(former.has_ended());
            assert_eq!(next.available(accepted, accepted), 0);
        }
    });
}
