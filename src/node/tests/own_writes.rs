//! A client that changes the cluster through a combined node reads the change back from it at once. Other nodes follow
//! in their own time.

use std::sync::Arc;
use std::time::Duration;

use super::harness::Node;
use super::requests::{CREATE, PRODUCE, batch, create, produce, produced};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::TopicIdPartition;
use vltava_protocol::wire::messages::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use vltava_protocol::wire::messages::metadata::{MetadataRequest, MetadataRequestTopic};
use vltava_requests::api::context::Context;

/// The error of a topic in the metadata, and how many partitions it has.
async fn seen(node: &Node, topic: &str) -> (i16, usize) {
    let wanted = MetadataRequestTopic { name: Some(topic.to_owned()), ..Default::default() };
    let request = MetadataRequest {
        topics: Some(vec![wanted]),
        allow_auto_topic_creation: false,
        ..Default::default()
    };
    let answer = node.ask(&request, 12).await.expect("an answer");
    (answer.topics[0].error_code, answer.topics[0].partitions.len())
}

#[test]
fn metadata_shows_a_change_as_soon_as_it_is_answered() {
    actix_rt::System::new().block_on(async {
        let node = Node::fresh(&[]).await;
        for round in 0..50 {
            let topic = format!("t{round}");
            node.ask(&create(&topic, 3, &[]), CREATE).await.expect("an answer");
            assert_eq!(seen(&node, &topic).await, (0, 3), "{topic} is made");
            let state = DeleteTopicState { name: Some(topic.clone()), ..Default::default() };
            let request = DeleteTopicsRequest {
                topics: vec![state],
                timeout_ms: 20_000,
                ..Default::default()
            };
            let answer = node.ask(&request, 6).await.expect("an answer");
            assert_eq!(answer.responses[0].error_code, 0, "{answer:?}");
            let gone = ErrorCode::UnknownTopicOrPartition.code();
            assert_eq!(seen(&node, &topic).await, (gone, 0), "{topic} is gone");
        }
        node.stop().await;
    });
}

/// Both topics have the same name, and the deletion of the first may not be finished.
#[test]
fn a_topic_recreated_at_once_is_empty_and_works() {
    actix_rt::System::new().block_on(async {
        let node = Node::fresh(&[]).await;
        for round in 0..50 {
            node.ask(&create("again", 3, &[]), CREATE).await.expect("an answer");
            let written = async {
                loop {
                    let request = produce("again", 2, batch(&["x".to_owned()], None));
                    let answer = node.ask(&request, PRODUCE).await.expect("an answer");
                    let answer = produced(&answer);
                    match ErrorCode::from_code(answer.error_code) {
                        Some(ErrorCode::None) => return answer.base_offset,
                        Some(code) if code.is_retriable() => tokio::task::yield_now().await,
                        code => panic!("{code:?} in round {round}"),
                    }
                }
            };
            let written = tokio::time::timeout(Duration::from_secs(30), written).await;
            assert_eq!(written, Ok(0), "in round {round}");
            let state = DeleteTopicState { name: Some("again".into()), ..Default::default() };
            let request = DeleteTopicsRequest {
                topics: vec![state],
                timeout_ms: 20_000,
                ..Default::default()
            };
            node.ask(&request, 6).await.expect("an answer");
        }
        node.stop().await;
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
    actix_rt::System::new().block_on(async {
        let node = Node::fresh(&[]).await;
        let context: Arc<Context> = node.parts.context.clone();
        let client = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
            for round in 0..50 {
                let found = runtime.block_on(probe_once_published(&context, &format!("s{round}")));
                assert_eq!(found, Ok(()), "in round {round}");
            }
        });
        for round in 0..50 {
            node.ask(&create(&format!("s{round}"), 3, &[]), CREATE).await.expect("an answer");
        }
        client.join().expect("every partition is at work when it is shown");
        node.stop().await;
    });
}
