//! A member of the share group. It accepts most records, releases or rejects some, and always releases a few poison
//! records. Sometimes it acknowledges after its lock has expired, or not at all.
//!
//! Once it has an assignment it fetches from all partitions of the group, so that the members
//! compete for records. It tells [`crate::deliveries`] what it gets and acknowledges, which checks
//! the rules of delivery.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::{Client, LEDGER, records, topics};
use crate::deliveries::Fetch;
use vltava_client::cluster::CoordinatorKind;
use vltava_client::{ClientError, Connection};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NodeId, Offset, TopicPartition, Uuid};
use vltava_protocol::wire::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use vltava_protocol::wire::messages::share_acknowledge::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch, ShareAcknowledgeRequest,
};
use vltava_protocol::wire::messages::share_fetch::{
    FetchPartition, FetchTopic, ForgottenTopic, PartitionData, ShareFetchRequest,
};
use vltava_protocol::wire::messages::share_group_heartbeat::ShareGroupHeartbeatRequest;

/// The name of the share group.
pub(super) const GROUP: &str = "workers";
/// `group.share.record.lock.duration.ms`.
pub(crate) const LOCK_MS: u64 = 3_000;
/// The pause between two fetches, in milliseconds, and the pause while the remaining records are drained at the end.
const PAUSE_MS: usize = 800;
const LAST_PAUSE_MS: usize = 50;
/// The time between two heartbeats.
const HEARTBEAT: Duration = Duration::from_secs(4);
/// The records at the multiples of this offset are always released.
const POISON: Offset = 53;
/// The version of ShareFetch and ShareAcknowledge.
const VERSION: i16 = 2;

/// The types of acknowledgements.
const GAP: i8 = 0;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;

struct Worker {
    client: Client,
    tps: Vec<TopicPartition>,
    member_epoch: i32,
    is_assigned: bool,
    /// The epoch of the next request to each node with which it has a session.
    sessions: BTreeMap<NodeId, i32>,
}

/// Works until the group has nothing left to do at the end of the run.
pub(super) async fn run(client: Client) {
    let tps = topics::shared_partitions(&client.shared.site);
    let sessions = BTreeMap::new();
    let mut worker = Worker { client, tps, member_epoch: 0, is_assigned: false, sessions };
    let mut next_heartbeat = Instant::now();
    while !worker.client.shared.is_drained.get() {
        let is_hurried = worker.client.is_over();
        worker.client.pause_up_to(if is_hurried { LAST_PAUSE_MS } else { PAUSE_MS }).await;
        if !worker.is_assigned || Instant::now() >= next_heartbeat {
            // After an error the next loop iteration tries again.
            let _ = worker.heartbeat().await;
            next_heartbeat = Instant::now() + HEARTBEAT;
        }

        let tp = worker.client.random.choose(&worker.tps).clone();
        if worker.is_assigned && worker.work(&tp).await.is_ok() {
            worker.client.succeeded();
        } else {
            worker.client.cluster.forget_leader(&tp);
        }
    }
}

impl Worker {
    /// Joins the share group or stays in it. Then asks for the group's start offsets, before which
    /// all records are done, and passes them to the checker.
    async fn heartbeat(&mut self) -> Result<(), ClientError> {
        let topics = self.tps.iter().map(|tp| tp.topic.clone());
        let request = ShareGroupHeartbeatRequest {
            group_id: GROUP.to_owned(),
            member_id: self.client.name.to_owned(),
            member_epoch: self.member_epoch,
            // Resending the subscription makes the coordinator repeat an assignment whose response was lost.
            subscribed_topic_names: (!self.is_assigned).then(|| topics.collect()),
            ..Default::default()
        };
        let answer =
            self.client.ask_coordinator(CoordinatorKind::Group, GROUP, &request, 1).await?;
        if let Err(error) = ClientError::check(answer.error_code, None) {
            // The coordinator no longer knows this member, so it joins anew.
            if !error.is_retriable() {
                self.member_epoch = 0;
                self.is_assigned = false;
            }
            return Err(error);
        }
        self.member_epoch = answer.member_epoch;
        self.is_assigned |=
            answer.assignment.is_some_and(|assignment| !assignment.topic_partitions.is_empty());

        let group = DescribeShareGroupOffsetsRequestGroup {
            group_id: GROUP.to_owned(),
            topics: None,
            ..Default::default()
        };
        let request =
            DescribeShareGroupOffsetsRequest { groups: vec![group], ..Default::default() };
        let answer =
            self.client.ask_coordinator(CoordinatorKind::Group, GROUP, &request, 1).await?;
        let mut deliveries = self.client.shared.deliveries.borrow_mut();
        for topic in answer.groups.iter().flat_map(|group| &group.topics) {
            for partition in topic.partitions.iter().filter(|partition| partition.error_code == 0) {
                let tp = TopicPartition::new(&*topic.topic_name, partition.partition_index);
                deliveries.note_start(&tp, partition.start_offset);
            }
        }
        Ok(())
    }

    /// Fetches records of one partition, and acknowledges them.
    async fn work(&mut self, tp: &TopicPartition) -> Result<(), ClientError> {
        let node = self.client.cluster.find_leader(tp).await?;
        let connection = self.client.cluster.node(node).await?;
        // Note when this fetch is sent, so that the checker can order it against acknowledgements.
        let fetch = self.client.shared.deliveries.borrow_mut().begin(tp, node);
        let Some(partition) = self.fetch(&connection, &fetch).await? else { return Ok(()) };
        let batches = self.process(&fetch, &partition);
        if batches.is_empty() {
            return Ok(());
        }

        // Rarely the member never acknowledges, or only after its locks have expired.
        match self.client.random.below(60) {
            0 | 1 => return Ok(()),
            2 => tokio::time::sleep(Duration::from_millis(LOCK_MS + 100)).await,
            _ => self.client.pause_up_to(100).await,
        }
        let result = self.acknowledge(&connection, &fetch, &batches).await;
        // This error says that the member had lost its locks, so nothing has taken effect.
        if api_error_code(&result) == Some(ErrorCode::InvalidRecordState) {
            return result;
        }

        let mut deliveries = self.client.shared.deliveries.borrow_mut();
        // An acknowledgement may have taken effect even without a good response, so the record may
        // be done. But only a confirmed acceptance forbids another delivery.
        for batch in &batches {
            for (offset, kind) in (batch.first_offset..).zip(&batch.acknowledge_types) {
                if [ACCEPT, REJECT].contains(kind) {
                    deliveries.finish(tp, offset);
                }
                if *kind == ACCEPT && result.is_ok() {
                    deliveries.confirm(&fetch, offset);
                }
            }
        }
        result
    }

    fn topic_id(&self, tp: &TopicPartition) -> Uuid {
        self.client.cluster.topic_id(&tp.topic).unwrap_or(Uuid::ZERO)
    }

    /// Sends a ShareFetch for the partition of `fetch`, and returns that partition's part of the
    /// response; `None` if the response has no such part.
    async fn fetch(
        &mut self,
        connection: &Connection,
        fetch: &Fetch,
    ) -> Result<Option<PartitionData>, ClientError> {
        // `sessions` has the next epoch of the share session with each node. The entry is put back
        // only after a good response; otherwise the next fetch has epoch 0, and opens a new
        // session.
        let epoch = self.sessions.remove(&fetch.node).unwrap_or(0);
        // An existing session must forget the partitions of earlier fetches. Each topic has only
        // the partition 0.
        let has_session = epoch > 0;
        let others = self.tps.iter().filter(|other| has_session && **other != fetch.tp);
        let forgotten = others.map(|other| ForgottenTopic {
            topic_id: self.topic_id(other),
            partitions: vec![0],
            ..Default::default()
        });
        let topic = FetchTopic {
            topic_id: self.topic_id(&fetch.tp),
            partitions: vec![FetchPartition::default()],
            ..Default::default()
        };
        let request = ShareFetchRequest {
            group_id: Some(GROUP.to_owned()),
            member_id: Some(self.client.name.to_owned()),
            share_session_epoch: epoch,
            topics: vec![topic],
            forgotten_topics_data: forgotten.collect(),
            max_wait_ms: 200,
            min_bytes: 1,
            max_records: *self.client.random.choose(&[3, 20, 200]),
            batch_size: 10,
            share_acquire_mode: self.client.random.below(2) as i8,
            ..Default::default()
        };

        let answer = connection.send(&request, VERSION).await;
        // A fetch without a response, or with a storage error, may have acquired records all the
        // same. The checker counts it as a possible delivery.
        let mut deliveries = self.client.shared.deliveries.borrow_mut();
        let mut answer = answer.inspect_err(|_| deliveries.miss(fetch))?;
        ClientError::check(answer.error_code, None)?;
        self.sessions.insert(fetch.node, epoch + 1);
        let partition = answer.responses.pop().and_then(|mut topic| topic.partitions.pop());
        let result = ClientError::check(
            partition.as_ref().map_or(0, |partition| partition.error_code),
            None,
        );
        if api_error_code(&result) == Some(ErrorCode::KafkaStorageError) {
            deliveries.miss(fetch);
        }
        result.map(|()| partition)
    }

    /// Passes the records that the member has acquired to the checkers, and draws how it
    /// acknowledges each. Returns the acknowledgements.
    fn process(&mut self, fetch: &Fetch, partition: &PartitionData) -> Vec<AcknowledgementBatch> {
        let Client { name, random, shared, .. } = &mut self.client;
        let tp = &fetch.tp;
        // The broker itself must leave out aborted records, so none are filtered here.
        let aborted_transactions = Vec::new();
        let values = match records::parse(&partition.records, aborted_transactions, 0) {
            Ok((values, _)) => BTreeMap::from_iter(values),
            Err(error) => {
                shared
                    .event_log
                    .report_violation(format!("{name} gets damaged records of {tp}: {error}"));
                return Vec::new();
            }
        };

        let mut batches = Vec::new();
        for range in &partition.acquired_records {
            let mut acknowledge_types = Vec::new();
            for offset in range.first_offset..=range.last_offset {
                // An acquired offset without a record was a marker, or was aborted or compacted.
                let Some(value) = values.get(&offset) else {
                    acknowledge_types.push(GAP);
                    continue;
                };
                match &*tp.topic {
                    LEDGER => shared.ledger.borrow_mut().check_record(name, offset, value),
                    _ => shared.known.borrow_mut().learn_committed(tp, offset, value, "delivered"),
                }
                shared.deliveries.borrow_mut().deliver(fetch, offset, range.delivery_count);

                acknowledge_types.push(match random.below(40) {
                    // A poison record is always released, so that it reaches the delivery limit.
                    _ if offset % POISON == 0 => RELEASE,
                    0 | 1 => RELEASE,
                    2 => REJECT,
                    _ => ACCEPT,
                });
            }
            batches.push(AcknowledgementBatch {
                first_offset: range.first_offset,
                last_offset: range.last_offset,
                acknowledge_types,
                ..Default::default()
            });
        }
        batches
    }

    /// Sends a ShareAcknowledge for the partition of `fetch`, within the session with its node.
    async fn acknowledge(
        &mut self,
        connection: &Connection,
        fetch: &Fetch,
        batches: &[AcknowledgementBatch],
    ) -> Result<(), ClientError> {
        // `sessions` has the next epoch of the share session with each node. The entry is put back
        // only after a good response; otherwise the next fetch opens a new session.
        let epoch = self.sessions.remove(&fetch.node).unwrap_or(0);
        let partition = AcknowledgePartition {
            acknowledgement_batches: batches.to_vec(),
            ..Default::default()
        };
        let topic = AcknowledgeTopic {
            topic_id: self.topic_id(&fetch.tp),
            partitions: vec![partition],
            ..Default::default()
        };
        let request = ShareAcknowledgeRequest {
            group_id: Some(GROUP.to_owned()),
            member_id: Some(self.client.name.to_owned()),
            share_session_epoch: epoch,
            topics: vec![topic],
            ..Default::default()
        };

        let answer = connection.send(&request, VERSION).await?;
        ClientError::check(answer.error_code, None)?;
        self.sessions.insert(fetch.node, epoch + 1);
        ClientError::check(answer.responses[0].partitions[0].error_code, None)
    }
}

/// The error with which a node has answered.
fn api_error_code(result: &Result<(), ClientError>) -> Option<ErrorCode> {
    match result {
        Err(ClientError::Api(error)) => Some(error.code),
        _ => None,
    }
}
