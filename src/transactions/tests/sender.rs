//! The marker sender when the leadership of its shard moves, or the shard refuses its requests.

use std::sync::Arc;

use actix::{Actor, Addr};
use arc_swap::ArcSwap;
use parking_lot::Mutex;

use crate::machine::TransactionMachine;
use crate::marker_actor::{MarkerSender, MarkerSink, MarkerSpec, UNDER_WAY_MAX, pause_after};
use crate::request::{TransactionReply, TransactionRequest, Written};
use crate::settings::Settings;
use vltava_metadata::Image;
use vltava_metadata::topics::{PartitionRegistration, TopicImage};
use vltava_metrics::Metrics;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{LeaderEpoch, NodeId, PartitionId, TopicPartition, Uuid};
use vltava_replicas::coordinator_runtime::actor::{Shard, ShardSpec};
use vltava_replicas::coordinator_runtime::shards::{LedShard, Shards};
use vltava_replicas::partition::replica::Replica;
use vltava_replicas::partition::testing::{elect, lead_with_follower, running};
use vltava_runtime::supervision::{DeathWatch, Stop};
use vltava_testing::until;

/// Metadata with the topic `t`. Node 2 leads its partition 0, and node 3 its partition 1.
fn image() -> Image {
    let mut topic = TopicImage::new("t", Uuid::from_bytes([7; 16]));
    for (partition, leader) in [(0, 2), (1, 3)] {
        topic.partitions.insert(partition, PartitionRegistration { leader, ..Default::default() });
    }
    let mut image = Image::default();
    image.topics.insert(topic);
    image
}

/// Starts the shard of the partition 0 for a leader epoch, and registers it.
fn lead(
    shards: &Shards<TransactionMachine>,
    replica: &Arc<Replica>,
    leader_epoch: LeaderEpoch,
) -> Addr<Shard<TransactionMachine>> {
    let spec = ShardSpec {
        replica: replica.clone(),
        leader_epoch,
        machine: Arc::new(|image| TransactionMachine::new(Settings::default(), image)),
        image: Arc::default(),
        clock: Clock::System,
        deletions: Arc::default(),
        metrics: Arc::default(),
    };
    let shard = Shard::new(spec, DeathWatch::nobody()).start();
    let led = LedShard { leader_epoch, handle: shard.clone().into() };
    shards.lead(1, [(0, led)].into());
    shard
}

async fn ask(shards: &Shards<TransactionMachine>, request: TransactionRequest) -> TransactionReply {
    shards.ask("id", request).await.expect("the shard is there")
}

/// Commits a transaction in partitions of `t`.
async fn commit(
    shards: &Shards<TransactionMachine>,
    id: &str,
    producer_id: i64,
    partitions: &[PartitionId],
) {
    let [init, add, end] = transaction(id, producer_id, partitions);
    assert_eq!(ask(shards, init).await, TransactionReply::Init(Ok((producer_id, 0))));
    ask(shards, add).await;
    assert!(matches!(ask(shards, end).await, TransactionReply::End(Ok(_))));
}

/// The requests of a whole transaction in partitions of `t`.
fn transaction(id: &str, producer_id: i64, partitions: &[PartitionId]) -> [TransactionRequest; 3] {
    let init = TransactionRequest::Init {
        transactional_id: id.into(),
        timeout_ms: 60_000,
        expected: None,
        fresh_id: Some(producer_id),
    };
    let add = TransactionRequest::AddPartitions {
        transactional_id: id.into(),
        producer_id,
        producer_epoch: 0,
        partitions: partitions.iter().map(|one| TopicPartition::new("t", *one)).collect(),
        verify_only: false,
        client_version: 0,
    };
    let end = TransactionRequest::End {
        transactional_id: id.into(),
        producer_id,
        producer_epoch: 0,
        committed: true,
        client_version: 0,
        fresh_id: None,
    };
    [init, add, end]
}

/// Starts a sender whose markers go to `sink`.
fn send(shards: &Shards<TransactionMachine>, sink: MarkerSink) -> Addr<MarkerSender> {
    let spec = MarkerSpec {
        shards: shards.clone(),
        image: Arc::new(ArcSwap::from_pointee(image())),
        sink,
        producer_ids: Arc::new(|| Box::pin(async { Ok(8) })),
        metrics: Metrics::new(),
    };
    MarkerSender::new(spec, DeathWatch::nobody()).start()
}

#[test]
fn markers_have_the_epoch_of_the_coordinator_that_sends_them() {
    actix_rt::System::new().block_on(async {
        let (replica, _partition) = running().await;
        let shards = Shards::default();
        let _first = lead(&shards, &replica, 0);
        commit(&shards, "id", 7, &[0]).await;

        // The partition's leader cannot be reached.
        let sent = Arc::new(Mutex::new(Vec::new()));
        let noted = sent.clone();
        let sink: MarkerSink = Arc::new(move |_, request| {
            noted.lock().extend(request.markers.iter().map(|marker| marker.coordinator_epoch));
            Box::pin(async { Err(ErrorCode::NetworkException) })
        });
        let _sender = send(&shards, sink);
        until(|| sent.lock().contains(&0)).await;

        // Another coordinator was active in between, and partitions refuse the earlier epoch.
        elect(&replica, 2, 1);
        elect(&replica, 1, 2);
        let _second = lead(&shards, &replica, 2);
        until(|| sent.lock().ends_with(&[2, 2, 2])).await;
    });
}

/// A shard that kept failing is started again for the same leader epoch.
#[test]
fn markers_under_way_are_not_sent_again_for_a_shard_that_comes_back() {
    actix_rt::System::new().block_on(async {
        let (replica, _partition) = running().await;
        let shards = Shards::default();
        let first = lead(&shards, &replica, 0);
        commit(&shards, "one", 7, &[0]).await;
        let sent = Arc::new(Mutex::new(Vec::new()));
        let noted = sent.clone();
        let sink: MarkerSink = Arc::new(move |_, request| {
            noted.lock().extend(request.markers.iter().map(|marker| marker.producer_id));
            Box::pin(std::future::pending())
        });
        let _sender = send(&shards, sink);
        until(|| *sent.lock() == [7]).await;

        first.send(Stop).await.expect("it runs");
        shards.lead(1, [].into());
        // Yield, so that the sender on this thread notices the change.
        for _ in 0..10 {
            tokio::task::yield_now().await;
        }
        let _second = lead(&shards, &replica, 0);
        commit(&shards, "two", 8, &[0]).await;
        until(|| sent.lock().contains(&8)).await;
        assert_eq!(*sent.lock(), [7, 8]);
    });
}

/// Without a backoff the marker sender would use up producer ids as fast as the controller allocates them.
#[test]
fn a_shard_that_refuses_a_producer_id_gets_no_other_at_once() {
    assert!(pause_after(&Ok(TransactionReply::Done)).is_zero());
    let refusal = TransactionReply::Refused(ErrorCode::CoordinatorNotAvailable);
    assert!(!pause_after(&Ok(refusal)).is_zero());
    assert!(!pause_after(&Err(ErrorCode::NotCoordinator)).is_zero());
}

/// A sink that notes the leader of each request. Node `silent` never answers, and the others refuse all markers.
fn refusing(silent: NodeId) -> (MarkerSink, Arc<Mutex<Vec<NodeId>>>) {
    let asked = Arc::new(Mutex::new(Vec::new()));
    let noted = asked.clone();
    let sink: MarkerSink = Arc::new(move |leader, _| {
        noted.lock().push(leader);
        Box::pin(async move {
            if leader == silent {
                std::future::pending::<()>().await;
            }
            Err(ErrorCode::NotEnoughReplicas)
        })
    });
    (sink, asked)
}

#[test]
fn a_leader_gets_its_markers_again_while_another_is_silent() {
    actix_rt::System::new().block_on(async {
        let (replica, _partition) = running().await;
        let shards = Shards::default();
        let _shard = lead(&shards, &replica, 0);
        commit(&shards, "id", 7, &[0, 1]).await;
        let (sink, asked) = refusing(2);
        let _sender = send(&shards, sink);
        let count = |leader| asked.lock().iter().filter(|one| **one == leader).count();
        until(|| count(3) > 2).await;
        assert_eq!(count(2), 1, "it may still write the first");
    });
}

#[test]
fn a_leader_gets_its_markers_again_while_the_shard_waits_for_a_replica() {
    actix_rt::System::new().block_on(async {
        let (replica, _partition) = running().await;
        let shards = Shards::default();
        let _shard = lead(&shards, &replica, 0);
        // The topic has no partition 2, so this transaction is complete at once.
        commit(&shards, "a", 7, &[2]).await;
        commit(&shards, "b", 8, &[1]).await;
        // The replica never fetches, so the shard never answers that it has written the end.
        lead_with_follower(&replica, 0);
        let (sink, asked) = refusing(0);
        let _sender = send(&shards, sink);
        until(|| asked.lock().len() > 2).await;
    });
}

/// More transactions than may be under way wait for node 2, which is silent or refuses their markers. Node 3 must get a
/// marker nevertheless.
async fn hold_up(silent: NodeId) {
    let (replica, _partition) = running().await;
    let shards = Shards::default();
    let _shard = lead(&shards, &replica, 0);
    for producer_id in 0..UNDER_WAY_MAX {
        commit(&shards, &format!("a{producer_id}"), producer_id as i64, &[0]).await;
    }
    let (sink, asked) = refusing(silent);
    let _sender = send(&shards, sink);
    until(|| asked.lock().contains(&2)).await;
    commit(&shards, "b", UNDER_WAY_MAX as i64, &[1]).await;
    until(|| asked.lock().contains(&3)).await;
}

/// Refused markers must not block other transactions: a partition may lack in-sync replicas for hours.
#[test]
fn transactions_whose_markers_are_refused_hold_up_no_others() {
    actix_rt::System::new().block_on(hold_up(0));
}

#[test]
fn transactions_of_a_silent_leader_hold_up_no_others() {
    actix_rt::System::new().block_on(hold_up(2));
}

/// Reporting the other, completed transaction again could complete its producer's next one without markers.
#[test]
fn only_the_transaction_whose_end_cannot_be_written_is_reported_again() {
    let mut shard = super::shard::Shard::new(Settings::default(), 1);
    let ids = ["short".to_owned(), "long".repeat(1_000)];
    let written = ids.map(|id| {
        let producer_id = shard.fresh_id();
        for request in transaction(&id, producer_id, &[0]) {
            shard.ask(request);
        }
        Written { transactional_id: id.into(), producer_id, producer_epoch: 0 }
    });
    shard.machine.settings.batch_bytes_max = 2_000;
    let replies = shard.ask(TransactionRequest::MarkersWritten(written.to_vec()));
    assert_eq!(replies[0].1, TransactionReply::NotCompleted(written[1..].to_vec()));
    assert_eq!(shard.machine.preparing.len(), 1);
}
