//! Records that a share group rejects are found in its dead-letter queue.

use std::time::Duration;

use super::builders::set_configs;
use super::harness::{Node, with_node};
use super::peer::Peer;
use super::requests::{FETCH, PRODUCE, batch, fetch, fetched, produce, produced};
use vltava_metadata::configs::ResourceType;
use vltava_share::partition::handle::{AcknowledgementBatch, AcquireLimits, FetchedBatch};
use vltava_testing::eventually;

pub(super) const GROUP: &str = "packers";
const REJECT: i8 = 3;

/// Gives the share group a dead-letter queue that stores copies of the records.
async fn name_queue(node: &Node) {
    let settings = [
        ("errors.deadletterqueue.topic.name", "dlq.packers"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    let request = set_configs(ResourceType::GROUP, GROUP, &settings);
    let answer = node.answer(&request, 1).await;
    assert_eq!(answer.responses[0].error_code, 0, "{answer:?}");
}

#[test]
fn rejected_records_go_to_the_queue_of_their_group() {
    with_node(&[("errors.deadletterqueue.auto.create.topics.enable", "true")], async |node| {
        node.create_topic("orders", 1).await;
        let values = ["one", "two", "three"].map(str::to_owned);
        let written = node.ask(&produce("orders", 0, batch(&values, None)), PRODUCE).await;
        assert_eq!(produced(&written.expect("an answer")).error_code, 0);
        name_queue(node).await;
        let context = &node.parts.context;
        let id = node.initialize_share(GROUP, "orders", 0, 1).await;
        let share = context.share_partitions.open(GROUP, id).await.expect("the state is there");
        let from = share.next_fetch_offset().expect("there is room");
        let order = AcquireLimits { from, records_max: 500, batch_size: 500, is_strict: false };
        let read = [FetchedBatch { base: 0, last: 2, is_aborted: false }];
        assert_eq!(share.acquire("amy", &read, &order).len(), 1);
        let words = [
            AcknowledgementBatch { first: 0, last: 0, types: vec![1] },
            AcknowledgementBatch { first: 1, last: 2, types: vec![REJECT] },
        ];
        assert_eq!(share.acknowledge("amy", &words).await, Ok(()));
        let found = eventually(async || {
            let (error, records) = fetched(&node.answer(&fetch("dlq.packers", 0, 0), FETCH).await);
            (error == 0 && !records.is_empty()).then_some(records)
        });
        assert_eq!(found.await, [(0, "two".to_owned()), (1, "three".to_owned())]);
        vltava_testing::until(|| share.counts().records == 0).await;
        let letters =
            "kafka_server_sharegroupmetrics_deadletterqueuerecordcount_count{group=\"packers\"} 2";
        while !context.metrics.render(0).await.lines().any(|line| line == letters) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
}
