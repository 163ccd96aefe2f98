//! Coordinator shards whose disk, manager or topic fails: nothing is lost, and they recover by themselves. Whole nodes,
//! in simulated time.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use actix_rt::Arbiter;

use super::harness::{Node, config, format};
use super::requests::*;
use crate::parts::Environment;
use vltava_log::files::memory::MemoryFiles;
use vltava_metadata::topics::TopicImage;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{OFFSETS_TOPIC, TopicPartition};
use vltava_protocol::wire::messages::add_offsets_to_txn::AddOffsetsToTxnRequest;
use vltava_protocol::wire::messages::describe_transactions::DescribeTransactionsRequest;
use vltava_protocol::wire::messages::end_txn::EndTxnRequest;
use vltava_protocol::wire::messages::find_coordinator::FindCoordinatorRequest;
use vltava_protocol::wire::messages::init_producer_id::InitProducerIdRequest;
use vltava_protocol::wire::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use vltava_replicas::coordinator_runtime::manager_actor::ImageChanged;
use vltava_runtime::faults::plant;
use vltava_runtime::supervision::State;

const TICK: Duration = Duration::from_millis(10);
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
        let (config, files) = (config(&settings), MemoryFiles::new());
        format(&config, &files);
        let clock = Clock::manual(1_700_000_000_000);
        let ticking = clock.clone();
        actix_rt::spawn(async move {
            loop {
                tokio::time::sleep(TICK).await;
                ticking.advance(TICK.as_millis() as i64);
            }
        });
        let threads = Some([Arbiter::current()].into());
        let files_of_node = Arc::new(files.clone());
        let environment =
            Environment { files: files_of_node, clock, threads, ..Environment::default() };
        let node = Node::start(config, environment).await;
        for topic in ["topic", "other"] {
            let answer = node.ask(&create(topic, 1, &[]), CREATE).await.expect("answered");
            assert_eq!(answer.topics[0].error_code, 0, "{answer:?}");
        }
        find(&node, "group", 0).await;
        commit_until_done(&node, 7).await;
        test(node, files).await;
    });
}

async fn find(node: &Node, key: &str, key_type: i8) {
    let find = FindCoordinatorRequest { key: key.to_owned(), key_type, ..Default::default() };
    assert_eq!(node.ask(&find, 3).await.expect("answered").error_code, 0);
}

/// Retries, as a client does, until the attempt returns no error.
async fn until_done(what: &str, attempt: impl AsyncFn() -> i16) {
    for _ in 0..12_000 {
        match ErrorCode::from_code(attempt().await).expect("an error that Kafka has") {
            ErrorCode::None => return,
            code => assert!(code.is_retriable(), "{what}: {code:?}"),
        }
        tokio::time::sleep(TICK).await;
    }
    panic!("{what}: the shard does not come back");
}

async fn try_commit(node: &Node, offset: i64) -> i16 {
    let answer = node.ask(&commit("group", "topic", offset), COMMIT).await.expect("answered");
    answer.topics[0].partitions[0].error_code
}

async fn commit_until_done(node: &Node, offset: i64) {
    until_done("commit", async || try_commit(node, offset).await).await;
}

async fn committed_offset(node: &Node) -> i64 {
    let answer = node.ask(&committed("group", "topic"), COMMITTED).await.expect("answered");
    let group = &answer.groups[0];
    if group.error_code == 0 { group.topics[0].partitions[0].committed_offset } else { -1 }
}

/// The state of the transaction `id`, or nothing while its coordinator cannot say.
async fn transaction_state(node: &Node) -> String {
    let request =
        DescribeTransactionsRequest { transactional_ids: vec!["id".into()], ..Default::default() };
    let answer = node.ask(&request, 0).await.expect("answered");
    answer.transaction_states[0].transaction_state.clone()
}

/// Begins the transaction `id` and commits the offset 8 in it. Returns the producer.
async fn commit_in_transaction(node: &Node) -> (i64, i16) {
    find(node, "id", 1).await;
    let init = InitProducerIdRequest {
        transactional_id: Some("id".into()),
        transaction_timeout_ms: 600_000,
        ..Default::default()
    };
    let producer = std::cell::Cell::new((-1, -1));
    until_done("init", async || {
        let answer = node.ask(&init, 4).await.expect("answered");
        producer.set((answer.producer_id, answer.producer_epoch));
        answer.error_code
    })
    .await;
    let (producer_id, producer_epoch) = producer.get();
    let (transactional_id, group_id) = ("id".to_owned(), "group".to_owned());
    let add = AddOffsetsToTxnRequest {
        transactional_id: transactional_id.clone(),
        producer_id,
        producer_epoch,
        group_id: group_id.clone(),
        ..Default::default()
    };
    until_done("add", async || node.ask(&add, 3).await.expect("answered").error_code).await;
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
    until_done("commit in a transaction", async || {
        let answer = node.ask(&commit, 3).await.expect("answered");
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
        until_done("end", async || node.ask(&end, 3).await.expect("answered").error_code).await;
        tokio::time::sleep(Duration::from_secs(180)).await;
        let shard = node.until(&SHARD, |shard| shard.restarts > 0).await;
        assert_eq!(shard.state, State::Running, "{shard}");
        assert_eq!(transaction_state(&node).await, "PrepareCommit");
        files.fill_under(None);
        until_done("end", async || match transaction_state(&node).await.as_str() {
            "CompleteCommit" => 0,
            _ => ErrorCode::ConcurrentTransactions.code(),
        })
        .await;
        assert_eq!(committed_offset(&node).await, 8);
        node.stop().await;
    });
}

#[test]
fn a_shard_that_kept_failing_is_tried_again() {
    run(async |node, _| {
        let id = node.parts.image.load().topics.id(OFFSETS_TOPIC).expect("it was made");
        plant("decide", id.to_string(), 11);
        while node.until(&SHARD, |_| true).await.state != State::Offline {
            assert_ne!(try_commit(&node, 8).await, 0);
        }
        commit_until_done(&node, 9).await;
        assert_eq!(committed_offset(&node).await, 9);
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
        commit_until_done(&node, 8).await;
        assert_eq!(committed_offset(&node).await, 8);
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
        commit_until_done(&node, 8).await;
        let replica = node.parts.table.find(&TopicPartition::new("other", 0)).expect("it is there");
        assert!(replica.view().await.expect("it can be read").high_watermark() > 0);
        node.stop().await;
    });
}
