//! Requests to a coordinator on another broker.

use std::sync::Arc;

use parking_lot::Mutex;

use super::super::network::{CreateTopic, Network};
use super::super::persister::Persister;
use super::super::service::ShareCoordinator;
use super::super::settings::ShareStateSettings;
use vltava_client::testing;
use vltava_metadata::Image;
use vltava_metadata::topics::{PartitionRegistration, TopicImage};
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{SHARE_TOPIC, Uuid};
use vltava_protocol::wire::api_key::ApiKey;
use vltava_protocol::wire::messages::write_share_group_state::{
    PartitionData, PartitionResult, WriteShareGroupStateRequest, WriteShareGroupStateResponse,
    WriteStateData, WriteStateResult,
};
use vltava_replicas::coordinator_runtime::peers::Peers;
use vltava_replicas::coordinator_runtime::shards::Shards;
use vltava_runtime::together::together;

/// A persister on broker 1. Broker 2 at `address` leads all partitions of `__share_group_state`, which is created on
/// first use.
fn persister(address: &str) -> Persister {
    let peers = || Peers::with_second(address);
    let image = peers().image;
    let created = image.clone();
    let create_topic: CreateTopic = Arc::new(move || {
        let mut topic = TopicImage::new(SHARE_TOPIC, Uuid::from_bytes([9; 16]));
        for partition in 0..3 {
            let registration = PartitionRegistration { leader: 2, ..Default::default() };
            topic.partitions.insert(partition, registration);
        }
        let mut image = Image::clone(&created.load());
        image.topics.insert(topic);
        created.store(Arc::new(image));
        Box::pin(async {})
    });
    let here = ShareCoordinator {
        shards: Shards::default(),
        settings: Arc::new(ShareStateSettings::default),
        clock: Clock::System,
        metrics: Arc::default(),
    };
    Persister::new(Network::new(1, image, here, create_topic, peers))
}

/// A write of some partitions of one topic.
fn request(group: &str, partitions: &[i32]) -> WriteShareGroupStateRequest {
    let one = |partition: &i32| PartitionData { partition: *partition, ..Default::default() };
    let partitions = partitions.iter().map(one).collect();
    let topic_id = Uuid::from_bytes([1; 16]);
    let topics = vec![WriteStateData { topic_id, partitions, ..Default::default() }];
    WriteShareGroupStateRequest { group_id: group.into(), topics, ..Default::default() }
}

fn codes(response: &WriteShareGroupStateResponse) -> Vec<(i32, i16)> {
    let partitions = response.results.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|one| (one.partition, one.error_code)).collect()
}

#[test]
fn writes_of_a_group_are_batched_and_retried_at_a_new_coordinator() {
    actix_rt::System::new().block_on(async {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let noted = seen.clone();
        let address = testing::serve(&[(ApiKey::WriteShareGroupState, 1)], move |asked| {
            let request = asked.read::<WriteShareGroupStateRequest>();
            let mut results = Vec::new();
            for topic in &request.topics {
                let mut numbers: Vec<i32> =
                    topic.partitions.iter().map(|one| one.partition).collect();
                numbers.sort_unstable();
                let is_first =
                    !noted.lock().iter().any(|(_, seen): &(_, Vec<i32>)| seen.contains(&4));
                // The partition 4 has moved away for a moment, and the partition 5 is fenced.
                let code = |number: i32| match number {
                    4 if is_first => ErrorCode::NotCoordinator,
                    5 => ErrorCode::FencedLeaderEpoch,
                    _ => ErrorCode::None,
                };
                let result = |partition: &i32| PartitionResult {
                    partition: *partition,
                    error_code: code(*partition).code(),
                    ..Default::default()
                };
                let partitions = numbers.iter().map(result).collect();
                let topic_id = topic.topic_id;
                results.push(WriteStateResult { topic_id, partitions, ..Default::default() });
                noted.lock().push((request.group_id.clone(), numbers));
            }
            let response = WriteShareGroupStateResponse { results, ..Default::default() };
            asked.answer::<WriteShareGroupStateRequest>(&response)
        });
        let persister = persister(&address.await);
        let requests = [request("g", &[1, 2]), request("g", &[5, 4]), request("g", &[2])];
        let responses = together(requests.map(|request| persister.write(request))).await;
        let fenced = ErrorCode::FencedLeaderEpoch.code();
        let told: Vec<_> = responses.iter().map(codes).collect();
        assert_eq!(told, [vec![(1, 0), (2, 0)], vec![(5, fenced), (4, 0)], vec![(2, 0)]]);
        let g = |numbers: &[i32]| ("g".to_owned(), numbers.to_vec());
        // A response has one result for each partition, so a second write to a partition needs its own request.
        assert_eq!(*seen.lock(), [g(&[1, 2, 4, 5]), g(&[2]), g(&[4])]);
    });
}
