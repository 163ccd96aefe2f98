//! Tests of the consumer against a scripted mock broker.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;

use super::Consumer;
use super::settings::Settings;
use vltava_client::consumer::{CLOSE_WAIT, Chunk, Event, Subject};
use vltava_client::testing::{self, Asked};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Offset, TopicPartition, Uuid};
use vltava_protocol::wire::api_key::ApiKey;
use vltava_protocol::wire::messages::consumer_group_heartbeat::{
    Assignment, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, TopicPartitions,
};
use vltava_protocol::wire::messages::fetch::{
    FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData,
};
use vltava_protocol::wire::messages::find_coordinator::{
    FindCoordinatorRequest, FindCoordinatorResponse,
};
use vltava_protocol::wire::messages::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use vltava_protocol::wire::messages::join_group::{
    JoinGroupRequest, JoinGroupResponse, JoinGroupResponseMember,
};
use vltava_protocol::wire::messages::metadata::{MetadataRequest, MetadataResponse};
use vltava_protocol::wire::messages::offset_commit::{OffsetCommitRequest, OffsetCommitResponse};
use vltava_protocol::wire::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchResponse};
use vltava_protocol::wire::messages::sync_group::{SyncGroupRequest, SyncGroupResponse};
use vltava_protocol::wire::records::BatchBuilder;

const VERSIONS: [(ApiKey, i16); 11] = [
    (ApiKey::Metadata, 10),
    (ApiKey::FindCoordinator, 3),
    (ApiKey::JoinGroup, 5),
    (ApiKey::SyncGroup, 3),
    (ApiKey::Heartbeat, 3),
    (ApiKey::ConsumerGroupHeartbeat, 1),
    (ApiKey::LeaveGroup, 3),
    (ApiKey::OffsetFetch, 7),
    (ApiKey::OffsetCommit, 7),
    (ApiKey::ListOffsets, 5),
    (ApiKey::Fetch, 12),
];
/// How many records each partition has.
const RECORDS: Offset = 3;

/// The state of the mock broker, and the requests that it has received.
#[derive(Default)]
struct State {
    /// Whether each partition of the topic `t` has a leader.
    led: Vec<bool>,
    /// Whether the topic is internal.
    is_internal: bool,
    /// Whether a Metadata request has allowed automatic topic creation.
    may_create: bool,
    /// The topic id that Metadata responses report. The real id is [`Uuid::ONE`].
    topic_id: Uuid,
    /// Whether the group has no coordinator.
    is_uncoordinated: bool,
    /// The errors in the responses to the next heartbeats, the last first.
    heartbeat_errors: Vec<ErrorCode>,
    is_silent: bool,
    joins: i32,
    heartbeats: u32,
    /// The generation of each commit, and the offset in the first partition that it names.
    commits: Vec<(i32, Offset)>,
    /// The latest committed offset and leader epoch of each partition.
    committed: BTreeMap<i32, (Offset, i32)>,
    /// Whether a transaction is about to commit offsets for the group.
    is_unstable: bool,
    /// The epoch of all leaders. All records are of epoch 0.
    leader_epoch: i32,
    /// The offset at which a leader of a later epoch has truncated its log.
    truncated_to: Option<Offset>,
    /// The partitions of the latest fetch, in order.
    fetched: Vec<i32>,
}

impl State {
    fn answer(&mut self, asked: &Asked) -> Option<Bytes> {
        if self.is_silent {
            return None;
        }
        match asked.key {
            ApiKey::Metadata => {
                self.may_create |= asked.read::<MetadataRequest>().allow_auto_topic_creation;
                asked.answer::<MetadataRequest>(&self.metadata(asked.port))
            }
            ApiKey::FindCoordinator => {
                let missing = ErrorCode::CoordinatorNotAvailable.code();
                asked.answer::<FindCoordinatorRequest>(&FindCoordinatorResponse {
                    error_code: if self.is_uncoordinated { missing } else { 0 },
                    host: "127.0.0.1".to_owned(),
                    port: asked.port,
                    node_id: 1,
                    ..Default::default()
                })
            }
            ApiKey::JoinGroup => {
                let metadata = asked.read::<JoinGroupRequest>().protocols[0].metadata.clone();
                let member_id = "m".to_owned();
                self.joins += 1;
                asked.answer::<JoinGroupRequest>(&JoinGroupResponse {
                    generation_id: self.joins,
                    protocol_name: Some("range".to_owned()),
                    leader: member_id.clone(),
                    member_id: member_id.clone(),
                    members: vec![JoinGroupResponseMember {
                        member_id,
                        metadata,
                        ..Default::default()
                    }],
                    ..Default::default()
                })
            }
            ApiKey::SyncGroup => {
                let assignments = asked.read::<SyncGroupRequest>().assignments;
                let assignment =
                    assignments.first().map(|mine| mine.assignment.clone()).unwrap_or_default();
                let answer = SyncGroupResponse { assignment, ..Default::default() };
                asked.answer::<SyncGroupRequest>(&answer)
            }
            ApiKey::Heartbeat => {
                self.heartbeats += 1;
                let error = self.heartbeat_errors.pop().unwrap_or(ErrorCode::None);
                let answer = HeartbeatResponse { error_code: error.code(), ..Default::default() };
                asked.answer::<HeartbeatRequest>(&answer)
            }
            ApiKey::ConsumerGroupHeartbeat => {
                self.heartbeats += 1;
                let answer = assigned(&asked.read());
                asked.answer::<ConsumerGroupHeartbeatRequest>(&answer)
            }
            ApiKey::OffsetFetch => {
                let waits = self.is_unstable && asked.read::<OffsetFetchRequest>().require_stable;
                let error_code = if waits { ErrorCode::UnstableOffsetCommit.code() } else { 0 };
                let answer = OffsetFetchResponse { error_code, ..Default::default() };
                asked.answer::<OffsetFetchRequest>(&answer)
            }
            ApiKey::OffsetCommit => {
                self.commit(&asked.read());
                asked.answer::<OffsetCommitRequest>(&OffsetCommitResponse::default())
            }
            // No record is newer than any requested timestamp.
            ApiKey::ListOffsets => {
                asked.answer_offsets(|_, time| Ok(if time >= 0 { -1 } else { 0 }))
            }
            ApiKey::Fetch => asked.answer::<FetchRequest>(&self.fetch(&asked.read())),
            _ => None,
        }
    }

    fn commit(&mut self, commit: &OffsetCommitRequest) {
        let partitions = &commit.topics[0].partitions;
        self.commits.push((commit.generation_id_or_member_epoch, partitions[0].committed_offset));
        for partition in partitions {
            let position = (partition.committed_offset, partition.committed_leader_epoch);
            self.committed.insert(partition.partition_index, position);
        }
    }

    fn fetch(&mut self, asked: &FetchRequest) -> FetchResponse {
        let partitions = &asked.topics[0].partitions;
        self.fetched = partitions.iter().map(|partition| partition.partition).collect();
        let mut answer = fetched(asked);
        for (asked, data) in partitions.iter().zip(&mut answer.responses[0].partitions) {
            if asked.current_leader_epoch != self.leader_epoch {
                data.error_code = ErrorCode::FencedLeaderEpoch.code();
                data.records = None;
            } else if let Some(end_offset) = self.truncated_to
                && asked.last_fetched_epoch == 0
                && asked.fetch_offset > end_offset
            {
                data.diverging_epoch.epoch = 0;
                data.diverging_epoch.end_offset = end_offset;
            }
        }
        answer
    }

    fn metadata(&self, port: i32) -> MetadataResponse {
        let leaders: Vec<_> = self.led.iter().map(|led| if *led { 1 } else { -1 }).collect();
        let mut metadata = testing::metadata(&[(1, port)], "t", &leaders);
        let topic = &mut metadata.topics[0];
        topic.topic_id = self.topic_id;
        topic.is_internal = self.is_internal;
        topic.partitions.iter_mut().for_each(|one| one.leader_epoch = self.leader_epoch);
        if self.led.is_empty() {
            topic.error_code = ErrorCode::UnknownTopicOrPartition.code();
        }
        metadata
    }
}

/// The mock's heartbeat response: a full heartbeat gets the assignment, as from a real coordinator.
fn assigned(asked: &ConsumerGroupHeartbeatRequest) -> ConsumerGroupHeartbeatResponse {
    let topic = TopicPartitions { topic_id: Uuid::ONE, partitions: vec![0], ..Default::default() };
    let assignment = Assignment { topic_partitions: vec![topic], ..Default::default() };
    ConsumerGroupHeartbeatResponse {
        member_epoch: 1,
        heartbeat_interval_ms: 10,
        assignment: asked.topic_partitions.is_some().then_some(assignment),
        ..Default::default()
    }
}

fn fetched(asked: &FetchRequest) -> FetchResponse {
    let responses = asked.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let mut batch = BatchBuilder::new().partition_leader_epoch(0);
            (0..RECORDS).for_each(|_| batch.append(1, None, Some(b"v")));
            let records = (partition.fetch_offset < RECORDS).then(|| batch.build());
            let partition_index = partition.partition;
            PartitionData { partition_index, records, ..Default::default() }
        });
        let topic = topic.topic.clone();
        let partitions = partitions.collect();
        FetchableTopicResponse { topic, partitions, ..Default::default() }
    });
    FetchResponse { responses: responses.collect(), ..Default::default() }
}

/// Starts a mock broker and a member of a classic group that reads `t`. `led` says which partitions have leaders.
async fn start(led: &[bool]) -> (Consumer, Arc<Mutex<State>>) {
    start_with(led, ("heartbeat.interval.ms", "10")).await
}

/// As `start`, with one more property.
async fn start_with(led: &[bool], property: (&str, &str)) -> (Consumer, Arc<Mutex<State>>) {
    start_reading(Subject::Topic("t".to_owned()), led, &[property]).await
}

/// As `start`, for other topics and with several properties.
async fn start_reading(
    subject: Subject,
    led: &[bool],
    more: &[(&str, &str)],
) -> (Consumer, Arc<Mutex<State>>) {
    let state = Arc::new(Mutex::new(State { led: led.to_vec(), ..State::default() }));
    let asked = Arc::clone(&state);
    let address = testing::serve(&VERSIONS, move |request| asked.lock().answer(request)).await;
    let properties = [
        ("bootstrap.servers", address.as_str()),
        ("group.id", "g"),
        ("auto.offset.reset", "earliest"),
        ("auto.commit.interval.ms", "10"),
        ("metadata.max.age.ms", "10"),
    ];
    let owned = |&(name, value): &(&str, &str)| (name.to_owned(), value.to_owned());
    let properties: Vec<_> = properties.iter().chain(more).map(owned).collect();
    let settings = Settings::new(subject, &properties);
    (Consumer::new(settings.expect("they make sense")), state)
}

fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let limit = Duration::from_secs(20);
    let outcome =
        runtime.expect("a runtime").block_on(async { tokio::time::timeout(limit, test).await });
    outcome.expect("what was waited for came");
}

async fn next(consumer: &mut Consumer) -> Chunk {
    loop {
        if let Some(chunk) = consumer.poll(None).await.expect("nothing is wrong") {
            return chunk;
        }
        while consumer.event().is_some() {}
    }
}

/// Polls the consumer until the mock broker's state meets the condition.
async fn poll_until(consumer: &mut Consumer, state: &Mutex<State>, met: impl Fn(&State) -> bool) {
    while !met(&state.lock()) {
        let end = Instant::now() + Duration::from_millis(5);
        consumer.poll(Some(end)).await.expect("nothing is wrong");
        while consumer.event().is_some() {}
    }
}

fn place(partition: i32) -> TopicPartition {
    TopicPartition::new("t", partition)
}

#[test]
fn a_member_stays_in_the_group_while_it_processes_records() {
    run(async {
        let (mut consumer, state) = start(&[true]).await;
        let chunk = next(&mut consumer).await;
        consumer.mark_consumed(&chunk, 2);
        let slow = async {
            let is_alive = |state: &State| state.heartbeats >= 3 && state.commits.contains(&(1, 2));
            while !is_alive(&state.lock()) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        consumer.run_while_heartbeating(slow).await;
        assert!(consumer.is_assigned(&chunk.partition).await.expect("nothing is wrong"));
        assert_eq!(state.lock().joins, 1);
    });
}

#[test]
fn a_coordinator_that_moves_is_found_again_without_a_rebalance() {
    run(async {
        let (mut consumer, state) = start(&[true]).await;
        next(&mut consumer).await;
        state.lock().heartbeat_errors =
            vec![ErrorCode::CoordinatorNotAvailable, ErrorCode::NotCoordinator];
        let beaten = state.lock().heartbeats;
        poll_until(&mut consumer, &state, |state| state.heartbeats > beaten + 3).await;
        assert_eq!(state.lock().joins, 1);
    });
}

#[test]
fn a_member_that_is_lost_commits_nothing() {
    run(async {
        // The auto-commit interval is so long that only the end of the membership could cause a commit.
        let more = [("heartbeat.interval.ms", "10"), ("auto.commit.interval.ms", "3600000")];
        let (mut consumer, state) =
            start_reading(Subject::Topic("t".to_owned()), &[true], &more).await;
        let chunk = next(&mut consumer).await;
        consumer.mark_consumed(&chunk, 2);
        state.lock().heartbeat_errors = vec![ErrorCode::UnknownMemberId];
        poll_until(&mut consumer, &state, |state| state.joins == 2).await;
        assert_eq!(state.lock().commits, []);
        // The consumer starts again at the group's committed offset.
        assert_eq!(next(&mut consumer).await.position, 0);
    });
}

#[test]
fn topics_and_partitions_may_appear_later() {
    run(async {
        let (mut consumer, state) = start(&[]).await;
        poll_until(&mut consumer, &state, |state| state.joins == 1).await;
        state.lock().led = vec![true];
        assert_eq!(next(&mut consumer).await.partition, place(0));
        state.lock().led = vec![true; 2];
        while next(&mut consumer).await.partition != place(1) {}
    });
}

#[test]
fn a_partition_without_a_leader_keeps_no_other_waiting() {
    run(async {
        let (mut consumer, state) = start(&[false, true]).await;
        let chunk = next(&mut consumer).await;
        assert_eq!(chunk.partition, place(1));
        consumer.mark_consumed(&chunk, RECORDS);
        assert!(consumer.event().is_none());
        state.lock().led = vec![true; 2];
        assert_eq!(next(&mut consumer).await.partition, place(0));
        assert_eq!(state.lock().joins, 1);
    });
}

#[test]
fn an_unreachable_cluster_does_not_delay_closing() {
    run(async {
        let (mut consumer, state) = start(&[true]).await;
        let chunk = next(&mut consumer).await;
        consumer.mark_consumed(&chunk, 2);
        while consumer.event().is_some() {}
        state.lock().is_silent = true;
        // From here on the clock advances whenever all tasks are idle.
        tokio::time::pause();
        let start = tokio::time::Instant::now();
        consumer.close().await;
        assert!(start.elapsed() <= CLOSE_WAIT + Duration::from_millis(10), "{:?}", start.elapsed());
        assert_eq!(consumer.event(), Some(Event::Revoked(vec![place(0)])));
        assert_eq!(consumer.consumed(), &BTreeMap::new());
    });
}

#[test]
fn a_topic_is_read_though_it_was_assigned_before_its_id_was_known() {
    run(async {
        let (mut consumer, state) = start_with(&[true], ("group.protocol", "consumer")).await;
        poll_until(&mut consumer, &state, |state| state.heartbeats > 0).await;
        state.lock().topic_id = Uuid::ONE;
        assert_eq!(next(&mut consumer).await.partition, place(0));
    });
}

#[test]
fn a_group_without_a_coordinator_does_not_delay_closing() {
    run(async {
        for protocol in ["classic", "consumer"] {
            let (mut consumer, state) = start_with(&[true], ("group.protocol", protocol)).await;
            state.lock().is_uncoordinated = true;
            let end = Instant::now() + Duration::from_millis(200);
            assert!(consumer.poll(Some(end)).await.expect("nothing is wrong").is_none());
        }
    });
}

#[test]
fn topics_are_created_only_if_that_is_allowed() {
    run(async {
        for allowed in [true, false] {
            let property = ("allow.auto.create.topics", if allowed { "true" } else { "False" });
            let (mut consumer, state) = start_with(&[], property).await;
            poll_until(&mut consumer, &state, |state| state.joins > 0).await;
            assert_eq!(state.lock().may_create, allowed);
        }
    });
}

#[test]
fn a_pattern_matches_internal_topics_only_if_that_is_wanted() {
    run(async {
        for excluded in ["true", "false"] {
            let property = ("exclude.internal.topics", excluded);
            let subject = Subject::Include(".*".to_owned());
            let (mut consumer, state) = start_reading(subject, &[true], &[property]).await;
            state.lock().is_internal = true;
            if excluded == "false" {
                assert_eq!(next(&mut consumer).await.partition, place(0));
                continue;
            }
            poll_until(&mut consumer, &state, |state| state.joins > 0).await;
            let end = Instant::now() + Duration::from_millis(100);
            assert!(consumer.poll(Some(end)).await.expect("nothing is wrong").is_none());
        }
    });
}

#[test]
fn a_reset_by_duration_without_newer_records_begins_at_the_end() {
    run(async {
        let (mut consumer, _) =
            start_with(&[true], ("auto.offset.reset", "by_duration:PT1S")).await;
        assert_eq!(next(&mut consumer).await.position, 0);
    });
}

#[test]
fn partitions_without_consumed_records_are_committed_where_they_began() {
    run(async {
        let (mut consumer, state) = start(&[true, true]).await;
        let chunk = next(&mut consumer).await;
        consumer.mark_consumed(&chunk, 2);
        // The mock broker does not answer LeaveGroup.
        consumer.commit().await.expect("nothing is wrong");
        assert_eq!(state.lock().committed, BTreeMap::from([(0, (2, 0)), (1, (0, -1))]));
    });
}

#[test]
fn reading_waits_for_pending_transactional_offsets() {
    run(async {
        let (mut consumer, state) = start(&[true]).await;
        state.lock().is_unstable = true;
        poll_until(&mut consumer, &state, |state| state.heartbeats >= 3).await;
        assert!(state.lock().fetched.is_empty());
        state.lock().is_unstable = false;
        assert_eq!(next(&mut consumer).await.partition, place(0));
    });
}

#[test]
fn reading_goes_on_where_a_new_leader_has_truncated_its_log() {
    run(async {
        let (mut consumer, state) = start(&[true]).await;
        assert_eq!(next(&mut consumer).await.position, 0);
        state.lock().leader_epoch = 1;
        state.lock().truncated_to = Some(1);
        assert_eq!(next(&mut consumer).await.position, 1);
    });
}

#[test]
fn the_partition_that_has_waited_longest_is_fetched_first() {
    run(async {
        let (mut consumer, state) = start(&[false, true]).await;
        assert_eq!(next(&mut consumer).await.partition, place(1));
        state.lock().led = vec![true; 2];
        assert_eq!(next(&mut consumer).await.partition, place(0));
        poll_until(&mut consumer, &state, |state| state.fetched == [1, 0]).await;
    });
}
