//! Records that a share group rejects are found in its dead-letter queue.

use std::time::Duration;

use super::harness::Node;
use super::requests::{CREATE, FETCH, PRODUCE, batch, create, fetch, fetched, produce, produced};
use vltava_protocol::types::TopicIdPartition;
use vltava_protocol::wire::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use vltava_protocol::wire::messages::initialize_share_group_state::{
    InitializeShareGroupStateRequest, InitializeStateData, PartitionData,
};
use vltava_share::partition::partition::{AcknowledgementBatch, AcquireOrder, FetchedBatch};

pub(super) const GROUP: &str = "packers";
/// The number of the resource type in the protocol.
const GROUPS: i8 = 32;
const REJECT: i8 = 3;

/// Gives the group a queue that has copies of the records.
async fn name_queue(node: &Node) {
    let settings = [
        ("errors.deadletterqueue.topic.name", "dlq.packers"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    let config = |(name, value): (&str, &str)| AlterableConfig {
        name: name.to_owned(),
        value: Some(value.to_owned()),
        ..Default::default()
    };
    let resource = AlterConfigsResource {
        resource_type: GROUPS,
        resource_name: GROUP.to_owned(),
        configs: settings.map(config).into(),
        ..Default::default()
    };
    let request =
        IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    let answer = node.ask(&request, 1).await.expect("an answer");
    assert_eq!(answer.responses[0].error_code, 0, "{answer:?}");
}

/// Initializes the share state of the group, as its coordinator does.
pub(super) async fn begin(node: &Node, id: TopicIdPartition) {
    let partition = PartitionData { partition: id.partition, state_epoch: 1, ..Default::default() };
    let topic = InitializeStateData {
        topic_id: id.topic_id,
        partitions: vec![partition],
        ..Default::default()
    };
    let request = InitializeShareGroupStateRequest {
        group_id: GROUP.to_owned(),
        topics: vec![topic],
        ..Default::default()
    };
    let answer = node.parts.context.share_persister.initialize(request).await;
    assert_eq!(answer.results[0].partitions[0].error_code, 0, "{answer:?}");
}

#[test]
fn rejected_records_go_to_the_queue_of_their_group() {
    actix_rt::System::new().block_on(async {
        let node = Node::fresh(&[
            ("errors.deadletterqueue.auto.create.topics.enable", "true"),
            ("share.coordinator.state.topic.replication.factor", "1"),
            ("share.coordinator.state.topic.min.isr", "1"),
            ("share.coordinator.state.topic.num.partitions", "1"),
        ])
        .await;
        node.ask(&create("orders", 1, &[]), CREATE).await.expect("an answer");
        let values = ["one", "two", "three"].map(str::to_owned);
        let written = node.ask(&produce("orders", 0, batch(&values, None)), PRODUCE).await;
        assert_eq!(produced(&written.expect("an answer")).error_code, 0);
        name_queue(&node).await;
        let context = &node.parts.context;
        let topic_id = context.image().topics.id("orders").expect("it was created");
        let id = TopicIdPartition { topic_id, partition: 0 };
        begin(&node, id).await;
        let share = context.share_partitions.open(GROUP, id).await.expect("the state is there");
        let from = share.next_fetch_offset().expect("there is room");
        let order = AcquireOrder { from, records_max: 500, batch_size: 500, is_strict: false };
        let read = [FetchedBatch { base: 0, last: 2, is_aborted: false }];
        assert_eq!(share.acquire("amy", &read, &order).len(), 1);
        let words = [
            AcknowledgementBatch { first: 0, last: 0, types: vec![1] },
            AcknowledgementBatch { first: 1, last: 2, types: vec![REJECT] },
        ];
        assert_eq!(share.acknowledge("amy", &words).await, Ok(()));
        let found = async {
            loop {
                let answer = node.ask(&fetch("dlq.packers", 0, 0), FETCH).await.expect("an answer");
                match fetched(&answer) {
                    (0, records) if !records.is_empty() => return records,
                    _ => tokio::time::sleep(Duration::from_millis(5)).await,
                }
            }
        };
        let found = tokio::time::timeout(Duration::from_secs(60), found).await;
        assert_eq!(found, Ok(vec![(0, "two".to_owned()), (1, "three".to_owned())]));
        vltava_testing::until(|| share.counts().records == 0).await;
        let letters =
            "kafka_server_sharegroupmetrics_deadletterqueuerecordcount_count{group=\"packers\"} 2";
        while !context.metrics.render(0).await.lines().any(|line| line == letters) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        node.stop().await;
    });
}
