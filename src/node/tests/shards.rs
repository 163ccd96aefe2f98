//! Coordinator shards whose disk, manager or topic fails: nothing is lost, and they recover by themselves. Whole nodes,
//! in simulated time.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use actix_rt::Arbiter;

use super::harness::{Node, config, environment, formatted, ticking_clock};
use super::peer::{Peer, code_of, retry};
use super::requests::{COMMITTED, committed};
use crate::parts::Environment;
use vltava_log::files::memory::MemoryFiles;
use vltava_metadata::topics::TopicImage;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{OFFSETS_TOPIC, TopicPartition};
use vltava_protocol::wire::messages::add_offsets_to_txn::AddOffsetsToTxnRequest;
use vltava_protocol::wire::messages::describe_transactions::DescribeTransactionsRequest;
use vltava_protocol::wire::messages::end_txn::EndTxnRequest;
use vltava_protocol::wire::messages::init_producer_id::InitProducerIdRequest;
use vltava_protocol::wire::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use vltava_replicas::coordinator_runtime::manager_actor::ImageChanged;
use vltava_runtime::faults::plant;
use vltava_runtime::supervision::State;

const SHARD: [&str; 3] = ["broker", "groups", "__consumer_offsets-0"];

/// Runs `test` on a node with the topics `topic` and `other`, and the offset 7 committed for the group `group`.
fn run<T: Future<Output = ()>>(test: impl FnOnce(Node, MemoryFiles) -> T) {
    let runtime = || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().start_paused(true).max_blocking_threads(1).build();
        runtime.expect("a runtime can be built")
    };
    actix_rt::System::with_tokio_rt(runtime).block_on(async move {
        let settings = [
            ("offsets.topic.num.partitions", "1"),
            ("transaction.state.log.replication.factor", "1"),
            ("transaction.state.log.min.isr", "1"),
            ("transaction.state.log.num.partitions", "1"),
        ];
        let files = formatted(&config(&settings));
        let clock = ticking_clock(10);
        let threads = Some([Arbiter::current()].into());
        let environment = Environment { clock, threads, ..environment(&files) };
        let node = Node::start(config(&settings), environment).await;
        for topic in ["topic", "other"] {
            node.create_topic(topic, 1).await;
        }
        node.find_coordinator("group", 0).await;
        node.commit_offset(7).await;
        test(node, files).await;
    });
}

/// Like `retry`, for an attempt without a result.
async fn until_done(attempt: impl AsyncFn() -> i16) {
    retry(async || (code_of(attempt().await), ())).await;
}

/// The group's committed offset. Unlike [`Peer::committed_offset`], it accepts no error.
async fn offset_now(node: &Node) -> i64 {
    let group = node.answer(&committed("group", "topic"), COMMITTED).await.groups.remove(0);
    assert_eq!(group.error_code, 0);
    group.topics[0].partitions[0].committed_offset
}

/// The state of the transaction `id`, or nothing while its coordinator cannot say.
async fn transaction_state(node: &Node) -> String {
    let request =
        DescribeTransactionsRequest { transactional_ids: vec!["id".into()], ..Default::default() };
    let answer = node.answer(&request, 0).await;
    answer.transaction_states[0].transaction_state.clone()
}

/// Begins the transaction `id` and commits the offset 8 in it. Returns the producer.
async fn commit_in_transaction(node: &Node) -> (i64, i16) {
    node.find_coordinator("id", 1).await;
    let init = InitProducerIdRequest {
        transactional_id: Some("id".into()),
        transaction_timeout_ms: 600_000,
        ..Default::default()
    };
    let (producer_id, producer_epoch) = retry(async || {
        let answer = node.answer(&init, 4).await;
        (code_of(answer.error_code), (answer.producer_id, answer.producer_epoch))
    })
    .await;
    let transactional_id = "id".to_owned();
    let group_id = "group".to_owned();
    let add = AddOffsetsToTxnRequest {
        transactional_id: transactional_id.clone(),
        producer_id,
        producer_epoch,
        group_id: group_id.clone(),
        ..Default::default()
    };
    until_done(async || node.answer(&add, 3).await.error_code).await;
    let partition = TxnOffsetCommitRequestPartition { committed_offset: 8, ..Default::default() };
    let topic = TxnOffsetCommitRequestTopic {
        name: "topic".into(),
        partitions: vec![partition],
        ..Default::default()
    };
    let commit = TxnOffsetCommitRequest {
        transactional_id,
        group_id,
        producer_id,
        producer_epoch,
        topics: vec![topic],
        ..Default::default()
    };
    until_done(async || {
        let answer = node.answer(&commit, 3).await;
        answer.topics[0].partitions[0].error_code
    })
    .await;
    (producer_id, producer_epoch)
}

#[test]
fn a_transaction_ends_though_its_group_had_no_room_for_minutes() {
    run(async |node, files| {
        let (producer_id, producer_epoch) = commit_in_transaction(&node).await;
        files.fill_under(Some(Path::new("/data/__consumer_offsets-0")));
        let transactional_id = "id".to_owned();
        let end = EndTxnRequest {
            transactional_id,
            producer_id,
            producer_epoch,
            committed: true,
            ..Default::default()
        };
        until_done(async || node.answer(&end, 3).await.error_code).await;
        tokio::time::sleep(Duration::from_secs(180)).await;
        let shard = node.until(&SHARD, |shard| shard.restarts > 0).await;
        assert_eq!(shard.state, State::Running, "{shard}");
        assert_eq!(transaction_state(&node).await, "PrepareCommit");
        files.fill_under(None);
        until_done(async || match transaction_state(&node).await.as_str() {
            "CompleteCommit" => 0,
            _ => ErrorCode::ConcurrentTransactions.code(),
        })
        .await;
        assert_eq!(offset_now(&node).await, 8);
        node.stop().await;
    });
}

#[test]
fn a_shard_that_kept_failing_is_tried_again() {
    run(async |node, _| {
        let id = node.parts.image.load().topics.id(OFFSETS_TOPIC).expect("it was made");
        plant("decide", id.to_string(), 11);
        while node.until(&SHARD, |_| true).await.state != State::Offline {
            assert_ne!(node.try_commit(8).await, ErrorCode::None);
        }
        node.commit_offset(9).await;
        assert_eq!(offset_now(&node).await, 9);
        node.stop().await;
    });
}

#[test]
fn shards_outlive_their_manager() {
    run(async |node, _| {
        let image = node.parts.image.load_full();
        let id = image.topics.id(OFFSETS_TOPIC).expect("it was made");
        plant("shards", id.to_string(), 1);
        assert!(node.parts.features.groups.ask(ImageChanged(image.clone())).await.is_err());
        node.until(&["broker", "groups", "manager"], |manager| manager.restarts > 0).await;
        node.parts.features.groups.ask(ImageChanged(image)).await.expect("there is another");
        node.commit_offset(8).await;
        assert_eq!(offset_now(&node).await, 8);
        node.stop().await;
    });
}

/// A shard loads with the newest metadata, while older images may still wait for the manager.
#[test]
fn an_image_from_before_a_topic_deletes_none_of_its_offsets() {
    run(async |node, _| {
        let mut older = node.parts.image.load().as_ref().clone();
        older.topics.remove(older.topics.id("topic").expect("it was made"));
        node.parts.features.groups.ask(ImageChanged(Arc::new(older))).await.expect("it is there");
        assert_eq!(offset_now(&node).await, 7);
        node.stop().await;
    });
}

/// One metadata update may both delete a topic and create its successor.
#[test]
fn a_recreated_topic_has_new_shards() {
    run(async |node, _| {
        let mut image = node.parts.image.load().as_ref().clone();
        let other = image.topics.by_name("other").expect("it was made").clone();
        let partitions = other.partitions.clone();
        image.topics.insert(TopicImage { partitions, ..TopicImage::new(OFFSETS_TOPIC, other.id) });
        let image = Arc::new(image);
        node.parts.image.store(image.clone());
        node.parts.features.groups.ask(ImageChanged(image)).await.expect("it is there");
        node.commit_offset(8).await;
        let replica = node.parts.table.find(&TopicPartition::new("other", 0)).expect("it is there");
        assert!(replica.view().await.expect("it can be read").high_watermark() > 0);
        node.stop().await;
    });
}
