//! Tests of the share consumer against a scripted mock broker.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;

use super::settings::Settings;
use super::{AcknowledgeType, Acquired, Range, ShareConsumer};
use vltava_client::testing::{self, Asked};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NodeId, Offset, Uuid};
use vltava_protocol::wire::api_key::ApiKey;
use vltava_protocol::wire::messages::find_coordinator::{
    FindCoordinatorRequest, FindCoordinatorResponse,
};
use vltava_protocol::wire::messages::metadata::{MetadataRequest, MetadataResponse};
use vltava_protocol::wire::messages::share_acknowledge::{
    ShareAcknowledgeRequest, ShareAcknowledgeResponse,
};
use vltava_protocol::wire::messages::share_fetch::{
    AcquiredRecords, PartitionData, ShareFetchRequest, ShareFetchResponse,
    ShareFetchableTopicResponse,
};
use vltava_protocol::wire::messages::share_group_heartbeat::{
    Assignment, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, TopicPartitions,
};
use vltava_protocol::wire::records::BatchBuilder;

const VERSIONS: [(ApiKey, i16); 5] = [
    (ApiKey::Metadata, 10),
    (ApiKey::FindCoordinator, 3),
    (ApiKey::ShareGroupHeartbeat, 1),
    (ApiKey::ShareFetch, 2),
    (ApiKey::ShareAcknowledge, 2),
];

/// The id of an unreachable node. It sorts before the id of the working node.
const LOST: NodeId = 0;

/// The state of the mock broker, and the requests that it has received.
#[derive(Default)]
struct State {
    id: NodeId,
    /// The port of another node, which leads a partition of its own and cannot be reached.
    lost_port: Option<i32>,
    /// Whether heartbeats are not answered.
    is_silent: bool,
    /// The epochs of heartbeats.
    heartbeats: Vec<i32>,
    /// The errors in the responses to the next heartbeats and fetches, the last first.
    heartbeat_errors: Vec<ErrorCode>,
    fetch_errors: Vec<ErrorCode>,
    /// The epochs of requests in share sessions.
    epochs: Vec<i32>,
    /// Acknowledged ranges, with their types.
    acknowledged: Vec<(Offset, Offset, i8)>,
    /// The next record to deliver. There is one in each response.
    next: Offset,
}

impl State {
    fn answer(&mut self, asked: &Asked) -> Option<Bytes> {
        match asked.key {
            ApiKey::Metadata => asked.answer::<MetadataRequest>(&self.metadata(asked.port)),
            ApiKey::FindCoordinator => {
                asked.answer::<FindCoordinatorRequest>(&FindCoordinatorResponse {
                    host: "127.0.0.1".to_owned(),
                    port: asked.port,
                    node_id: self.id,
                    ..Default::default()
                })
            }
            ApiKey::ShareGroupHeartbeat => {
                let request: ShareGroupHeartbeatRequest = asked.read();
                self.heartbeats.push(request.member_epoch);
                if self.is_silent {
                    return None;
                }
                let partitions = TopicPartitions {
                    topic_id: Uuid::ONE,
                    partitions: if self.lost_port.is_some() { vec![0, 1] } else { vec![0] },
                    ..Default::default()
                };
                let assignment =
                    Assignment { topic_partitions: vec![partitions], ..Default::default() };
                let error = self.heartbeat_errors.pop().unwrap_or(ErrorCode::None);
                asked.answer::<ShareGroupHeartbeatRequest>(&ShareGroupHeartbeatResponse {
                    error_code: error.code(),
                    member_epoch: 1,
                    heartbeat_interval_ms: 50,
                    assignment: Some(assignment),
                    ..Default::default()
                })
            }
            ApiKey::ShareFetch => {
                let request: ShareFetchRequest = asked.read();
                self.epochs.push(request.share_session_epoch);
                let partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
                for batch in partitions.flat_map(|partition| &partition.acknowledgement_batches) {
                    let kind = batch.acknowledge_types[0];
                    self.acknowledged.push((batch.first_offset, batch.last_offset, kind));
                }
                asked.answer::<ShareFetchRequest>(&self.fetched())
            }
            ApiKey::ShareAcknowledge => {
                let request: ShareAcknowledgeRequest = asked.read();
                self.epochs.push(request.share_session_epoch);
                let partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
                for batch in partitions.flat_map(|partition| &partition.acknowledgement_batches) {
                    let kind = batch.acknowledge_types[0];
                    self.acknowledged.push((batch.first_offset, batch.last_offset, kind));
                }
                asked.answer::<ShareAcknowledgeRequest>(&ShareAcknowledgeResponse::default())
            }
            other => panic!("nobody asks for {other:?}"),
        }
    }

    fn metadata(&self, port: i32) -> MetadataResponse {
        let mut brokers = vec![(self.id, port)];
        brokers.extend(self.lost_port.map(|port| (LOST, port)));
        let leaders: Vec<_> = brokers.iter().map(|(id, _)| *id).collect();
        let mut metadata = testing::metadata(&brokers, "t", &leaders);
        metadata.topics[0].topic_id = Uuid::ONE;
        metadata
    }

    fn fetched(&mut self) -> ShareFetchResponse {
        if let Some(error) = self.fetch_errors.pop() {
            return ShareFetchResponse { error_code: error.code(), ..Default::default() };
        }
        let offset = self.next;
        self.next += 1;
        let mut builder = BatchBuilder::new().base_offset(offset);
        builder.append(1, None, Some(b"v"));
        let acquired = AcquiredRecords {
            first_offset: offset,
            last_offset: offset,
            delivery_count: 1,
            ..Default::default()
        };
        let partition = PartitionData {
            records: builder.build(),
            acquired_records: vec![acquired],
            ..Default::default()
        };
        let topic = ShareFetchableTopicResponse {
            topic_id: Uuid::ONE,
            partitions: vec![partition],
            ..Default::default()
        };
        ShareFetchResponse { responses: vec![topic], ..Default::default() }
    }
}

fn run(work: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(work);
}

async fn start() -> (ShareConsumer, Arc<Mutex<State>>) {
    let state = Arc::new(Mutex::new(State { id: 1, ..Default::default() }));
    let shared = Arc::clone(&state);
    let address = testing::serve(&VERSIONS, move |asked| shared.lock().answer(asked)).await;
    let properties = [("bootstrap.servers", address.as_str()), ("group.id", "g")]
        .map(|(name, value)| (name.to_owned(), value.to_owned()));
    let settings = Settings::new("t", &properties.to_vec()).expect("they make sense");
    (ShareConsumer::new(settings), state)
}

/// The next records, and their offsets.
async fn next(consumer: &mut ShareConsumer) -> (Vec<Acquired>, Vec<Offset>) {
    let end = Instant::now() + Duration::from_secs(20);
    loop {
        while consumer.outcome().is_some() {}
        let all = consumer.poll(Some(end)).await.expect("nothing is wrong");
        assert!(Instant::now() < end, "no records came");
        let mut offsets = Vec::new();
        for acquired in &all {
            let seen = acquired.records(|_, record, _| {
                offsets.push(record.offset);
                ControlFlow::Continue(())
            });
            seen.expect("they are records");
        }
        if !all.is_empty() {
            return (all, offsets);
        }
    }
}

#[test]
fn acknowledgements_go_out_with_the_next_fetch_and_at_the_end() {
    run(async {
        let (mut consumer, state) = start().await;
        let (all, offsets) = next(&mut consumer).await;
        assert_eq!(offsets, [0]);
        consumer.acknowledge(&all[0], 0, AcknowledgeType::Accept);
        let (all, offsets) = next(&mut consumer).await;
        assert_eq!(offsets, [1]);
        consumer.acknowledge(&all[0], 1, AcknowledgeType::Reject);
        consumer.close().await;
        let state = state.lock();
        assert_eq!(state.acknowledged, [(0, 0, 1), (1, 1, 3)]);
        assert_eq!(state.epochs, [0, 1, -1]);
        assert_eq!(state.heartbeats.last(), Some(&-1));
    });
}

#[test]
fn a_commit_reports_the_outcome_of_acknowledgements() {
    run(async {
        let (mut consumer, _) = start().await;
        let (all, _) = next(&mut consumer).await;
        consumer.acknowledge(&all[0], 0, AcknowledgeType::Renew);
        consumer.commit().await.expect("nothing is wrong");
        let outcome = consumer.outcome().expect("it was acknowledged");
        let range = Range { first: 0, last: 0, kind: AcknowledgeType::Renew };
        assert_eq!((outcome.ranges, outcome.error), (vec![range], None));
        // A renewed record is handed out again.
        let (all, offsets) = next(&mut consumer).await;
        assert_eq!(offsets, [0]);
        consumer.acknowledge(&all[0], 0, AcknowledgeType::Accept);
        assert_eq!(next(&mut consumer).await.1, [1]);
    });
}

#[test]
fn lost_sessions_and_memberships_start_again() {
    run(async {
        let (mut consumer, state) = start().await;
        next(&mut consumer).await;
        state.lock().fetch_errors = vec![ErrorCode::ShareSessionNotFound];
        assert_eq!(next(&mut consumer).await.1, [1]);
        assert_eq!(state.lock().epochs, [0, 1, 0]);
        state.lock().heartbeat_errors = vec![ErrorCode::UnknownMemberId];
        let joins = |state: &State| state.heartbeats.iter().filter(|epoch| **epoch == 0).count();
        while joins(&state.lock()) < 2 {
            next(&mut consumer).await;
        }
    });
}

#[test]
fn a_lost_node_keeps_no_other_waiting() {
    run(async {
        let (mut consumer, state) = start().await;
        let (_socket, address) = testing::refusing();
        state.lock().lost_port = Some(testing::port(&address));
        assert_eq!(next(&mut consumer).await.1, [0]);
        assert_eq!(next(&mut consumer).await.1, [1]);
    });
}

#[test]
fn a_session_with_a_node_that_has_left_the_cluster_is_forgotten() {
    run(async {
        let (mut consumer, state) = start().await;
        assert_eq!(next(&mut consumer).await.1, [0]);
        state.lock().id = 2;
        consumer.next_refresh = Instant::now();
        assert_eq!(next(&mut consumer).await.1, [1]);
        assert_eq!(state.lock().epochs, [0, 0]);
    });
}

#[test]
fn a_member_leaves_though_the_group_has_not_answered_yet() {
    run(async {
        let (mut consumer, state) = start().await;
        state.lock().is_silent = true;
        let joining = async {
            while state.lock().heartbeats.is_empty() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::select! {
            _ = consumer.poll(None) => panic!("nobody has sent records"),
            () = joining => {}
        }
        state.lock().is_silent = false;
        consumer.close().await;
        assert_eq!(state.lock().heartbeats, [0, -1]);
    });
}
