//! A client that changes the cluster through a combined node reads the change back from it at once. Other nodes follow
//! in their own time.

use std::sync::Arc;

use super::builders::{delete_topic, metadata_of};
use super::harness::{Node, with_node};
use super::peer::Peer;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::TopicIdPartition;
use vltava_requests::api::context::Context;

/// The error of a topic in the metadata, and how many partitions it has.
async fn seen(node: &Node, topic: &str) -> (i16, usize) {
    let answer = node.answer(&metadata_of(topic, false), 12).await;
    (answer.topics[0].error_code, answer.topics[0].partitions.len())
}

#[test]
fn metadata_shows_a_change_as_soon_as_it_is_answered() {
    with_node(&[], async |node| {
        for round in 0..50 {
            let topic = format!("t{round}");
            node.create_topic(&topic, 3).await;
            assert_eq!(seen(node, &topic).await, (0, 3), "{topic} is made");
            let answer = node.answer(&delete_topic(&topic), 6).await;
            assert_eq!(answer.responses[0].error_code, 0, "{answer:?}");
            let gone = ErrorCode::UnknownTopicOrPartition.code();
            assert_eq!(seen(node, &topic).await, (gone, 0), "{topic} is gone");
        }
    });
}

/// The deleted and the new topic have the same name, and the deletion may not be finished.
#[test]
fn a_topic_recreated_at_once_is_empty_and_works() {
    with_node(&[], async |node| {
        for round in 0..50 {
            node.create_topic("again", 3).await;
            assert_eq!(node.append_value("again", 2, "x").await, 0, "in round {round}");
            node.answer(&delete_topic("again"), 6).await;
        }
    });
}

/// Waits for a topic to be shown, and looks at its last partition in that moment.
async fn probe_once_published(context: &Context, topic: &str) -> Result<(), ErrorCode> {
    let topic_id = loop {
        if let Some(topic) = context.image().topics.by_name(topic) {
            break topic.id;
        }
        std::hint::spin_loop();
    };
    let replica = context.replica(&TopicIdPartition { topic_id, partition: 2 })?;
    replica.check_leader(-1)?;
    replica.view().await.map(drop)
}

#[test]
fn a_partition_works_as_soon_as_metadata_shows_it() {
    with_node(&[], async |node| {
        let context: Arc<Context> = node.parts.context.clone();
        let client = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
            for round in 0..50 {
                let found = runtime.block_on(probe_once_published(&context, &format!("s{round}")));
                assert_eq!(found, Ok(()), "in round {round}");
            }
        });
        for round in 0..50 {
            node.create_topic(&format!("s{round}"), 3).await;
        }
        client.join().expect("every partition is at work when it is shown");
    });
}
