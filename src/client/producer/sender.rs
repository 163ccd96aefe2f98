//! Sends batches, handles the responses, and decides which batches are sent again.
//!
//! The batches of a partition are sent in order. An idempotent producer keeps that order: the batches after a refused
//! one are refused as out of order, and are sent again after it or, if it has failed permanently, in a new epoch.

use std::collections::BTreeMap;
use std::time::Instant;

use super::batch::Batch;
use super::settings::Settings;
use super::{Done, Producer, ProducerError};
use crate::connection::Answer;
use crate::idempotence::stored_at;
use crate::{ClientError, produce};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NodeId, Offset, PartitionId};
use vltava_protocol::wire::messages::produce::{ProduceRequest, ProduceResponse};

/// A request with its response or error.
pub(super) struct Completed<T> {
    node: NodeId,
    /// The time when the request was sent.
    sent: Instant,
    batches: Vec<Batch<T>>,
    /// `Ok(None)` means that a request with `acks=0` was written, which gets no response.
    outcome: Result<Option<ProduceResponse>, ClientError>,
}

/// What a queued Produce request still waits for.
enum Pending<W> {
    /// The broker's response.
    Response(Answer<ProduceRequest>),
    /// With `acks=0`, only the future `W`, which completes when the request is written.
    Write(W),
}

impl<T: Send + 'static> Producer<T> {
    /// Sends the batches that are ready, as far as the limit of requests in flight allows. A
    /// request holds one batch of each partition. Marks the metadata as stale if a connection has
    /// closed.
    pub(super) fn send_ready_batches(&mut self) {
        // Nothing is sent until new metadata has named the leaders.
        if self.stale {
            return;
        }

        // Each round sends at most one request to each leader.
        loop {
            // For each leader: the indexes of the partitions in its request, and their total bytes.
            let mut chosen: BTreeMap<NodeId, (Vec<usize>, usize)> = BTreeMap::new();
            for (index, queue) in self.queues.iter().enumerate() {
                if !queue.is_ready() {
                    continue;
                }
                let Some(leader) = self.reachable_leader(index) else {
                    // Note since when a batch lacks a leader. `poll` refreshes the metadata if that
                    // lasts.
                    self.leaderless.get_or_insert_with(Instant::now);
                    continue;
                };
                // Sending without a connection would only cost the batch an attempt. Marking the
                // metadata as stale makes `poll` refresh it and connect again.
                if !self.connections.get(&leader).is_some_and(|connection| connection.is_open()) {
                    self.stale = true;
                    return;
                }

                // The first batch of a request is taken even if it is too large.
                let in_flight = self.in_flight.get(&leader).copied().unwrap_or(0);
                let (indexes, bytes) = chosen.entry(leader).or_default();
                let fits = *bytes + queue.next_size() <= self.settings.request_bytes_max;
                if in_flight < self.settings.in_flight_max && (fits || indexes.is_empty()) {
                    indexes.push(index);
                    *bytes += queue.next_size();
                }
            }

            chosen.retain(|_, (indexes, _)| !indexes.is_empty());
            if chosen.is_empty() {
                return;
            }
            for (leader, (indexes, _)) in chosen {
                self.send_request(leader, &indexes);
            }
        }
    }

    /// The leader of a partition, if it has one.
    pub(super) fn leader(&self, index: usize) -> Option<NodeId> {
        self.cluster.leader(&self.topic, PartitionId::try_from(index).unwrap_or(0))
    }

    /// The leader of a partition, if the last attempt to connect to it succeeded.
    pub(super) fn reachable_leader(&self, index: usize) -> Option<NodeId> {
        self.leader(index).filter(|leader| self.connections.contains_key(leader))
    }

    /// Sends the next batch of each of these partitions in one request.
    fn send_request(&mut self, leader: NodeId, indexes: &[usize]) {
        let transactional_id = self.settings.transactional_id.clone();
        // With transaction version 2, the first write opens the transaction.
        self.in_transaction |= transactional_id.is_some();

        let mut batches = Vec::new();
        let mut data = Vec::new();
        for &index in indexes {
            let taken = self
                .queues
                .get_mut(index)
                .and_then(|queue| queue.take(self.identity, transactional_id.is_some()));
            let Some((batch, bytes)) = taken else { continue };
            self.metrics.meters.record_batch(&batch, bytes.len());
            data.push((batch.partition, bytes));
            batches.push(batch);
        }

        let topic = (&*self.topic, self.cluster.topic_id(&self.topic).unwrap_or_default());
        let acks = self.settings.acks;
        let request = produce::request(topic, data, self.settings.timeout_ms);
        let request = ProduceRequest { transactional_id, acks, ..request };
        // A batch has one of the caller's tags for each record.
        let records: usize = batches.iter().map(|batch| batch.tags.len()).sum();
        self.metrics.meters.records_per_request.record(Instant::now(), records as f64);
        *self.in_flight.entry(leader).or_default() += 1;

        // Queue the request here and not in the task, so that requests keep their order.
        let connection =
            self.connections.get(&leader).filter(|connection| connection.is_open()).cloned();
        let started = connection.map(|connection| {
            let version =
                connection.version_up_to::<ProduceRequest>(produce::version_max(&request))?;
            if acks == 0 {
                connection.start_without_response(&request, version).map(Pending::Write)
            } else {
                connection.start(&request, version).map(Pending::Response)
            }
        });

        let sent = Instant::now();
        self.requests.spawn(async move {
            let outcome = match started {
                // There was no open connection to the leader.
                None => Err(ClientError::Api(ErrorCode::NetworkException.into())),
                Some(Err(error)) => Err(error),
                Some(Ok(Pending::Response(answer))) => answer.wait().await.map(Some),
                Some(Ok(Pending::Write(written))) => written.await.map(|()| None),
            };
            Completed { node: leader, sent, batches, outcome }
        });
    }

    /// Handles the outcome of a request for each of its batches. Does nothing for `None`.
    pub(super) fn complete_request(&mut self, completed: Option<Completed<T>>) {
        let Some(completed) = completed else { return };
        if let Some(count) = self.in_flight.get_mut(&completed.node) {
            *count = count.saturating_sub(1);
        }
        if let Ok(Some(response)) = &completed.outcome {
            self.metrics.meters.record_response(
                completed.node,
                completed.sent,
                response.throttle_time_ms,
            );
        }

        for batch in completed.batches {
            let outcome = match &completed.outcome {
                Ok(None) => Ok(-1),
                Ok(Some(response)) => base_offset(response, batch.partition),
                Err(error) => Err(batch_error(error)),
            };
            self.complete_batch(batch, outcome);
        }
    }

    /// Handles the `outcome` of one attempt to send a batch: the offset of its first record, or an error.
    /// A batch that may be retried is queued again. If it was too large and has several records,
    /// each with one entry in `tags`, it is split in two. Otherwise the outcome is final, and goes
    /// to the caller.
    fn complete_batch(&mut self, mut batch: Batch<T>, outcome: Result<Offset, ClientError>) {
        let Some(queue) = self.queues.get_mut(usize::try_from(batch.partition).unwrap_or(0)) else {
            return;
        };
        let code = outcome.as_ref().err().and_then(ClientError::code);
        match &outcome {
            Ok(_) => queue.last_refusal = None,
            // A batch is out of order only because an earlier one was refused, which tells more.
            Err(_) if code == Some(ErrorCode::OutOfOrderSequenceNumber) => {}
            Err(error) => queue.last_refusal = Some(error.to_string()),
        }
        // Nothing is sent again once the transaction has failed, or after `delivery.timeout.ms`.
        let may_resend = self.transaction_error.is_none()
            && batch.opened.elapsed() <= self.settings.delivery_timeout;

        let outcome = match outcome {
            Err(_)
                if may_resend
                    && code == Some(ErrorCode::MessageTooLarge)
                    && batch.tags.len() > 1 =>
            {
                self.metrics.meters.splits.record(Instant::now(), 1.0);
                queue.return_batch(batch.split());
                return;
            }
            Err(error) if may_resend && self.settings.may_retry(&batch, &error) => {
                // An out-of-order batch was refused only because of an earlier one, so the attempt does
                // not count. Any other error may mean a new leader, so set `stale`, which holds
                // back all sending until the metadata is refreshed. A transactional producer does
                // so in both cases.
                batch.out_of_order = code == Some(ErrorCode::OutOfOrderSequenceNumber);
                if batch.out_of_order {
                    batch.attempts -= 1;
                }
                if !batch.out_of_order || self.settings.transactional_id.is_some() {
                    self.stale = true;
                }
                self.metrics.meters.retries.record(Instant::now(), batch.tags.len() as f64);
                queue.return_batch([batch]);
                return;
            }
            other => {
                // Refresh metadata after a retriable error, so that the next batch does not fail the same way.
                self.stale |= other.as_ref().is_err_and(|error| error.is_retriable());
                other.map_err(ProducerError::from)
            }
        };

        queue.completed();
        self.finish(batch, outcome);
    }

    /// Frees a batch's space in the buffer, and queues its final outcome for the caller. A failure
    /// also keeps the transaction from being committed.
    fn finish(&mut self, batch: Batch<T>, outcome: Result<Offset, ProducerError>) {
        let Batch { partition, tags, weight, .. } = batch;
        self.buffered_bytes = self.buffered_bytes.saturating_sub(weight);
        if let Err(error) = &outcome {
            self.metrics.meters.failures.record(Instant::now(), tags.len() as f64);
            if self.settings.transactional_id.is_some() {
                self.transaction_error.get_or_insert_with(|| error.clone());
            }
        }
        self.done.push_back(Done { at: Instant::now(), tags, partition, outcome });
    }

    /// Fails the batches that are older than `delivery.timeout.ms` and not in flight. Returns whether there were any.
    pub(super) fn expire_batches(&mut self) -> bool {
        let Some(time) = Instant::now().checked_sub(self.settings.delivery_timeout) else {
            return false;
        };

        let expired: Vec<_> = self.queues.iter_mut().flat_map(|queue| queue.expire(time)).collect();
        let any_expired = !expired.is_empty();
        for batch in expired {
            let mut why = format!(
                "Expiring {} record(s) for {}-{}: no broker has acknowledged them in {} ms.",
                batch.tags.len(),
                self.topic,
                batch.partition,
                batch.opened.elapsed().as_millis()
            );
            let queue = self.queues.get(usize::try_from(batch.partition).unwrap_or(0));
            if let Some(refusal) = queue.and_then(|queue| queue.last_refusal.as_ref()) {
                why.push_str(&format!(" The last attempt failed: {refusal}"));
            }
            self.finish(batch, Err(ClientError::Timeout(why).into()));
        }
        any_expired
    }
}

impl Settings {
    /// Whether a batch may be sent again after `error`. A batch that is out of order follows another that is sent
    /// again.
    fn may_retry<T>(&self, batch: &Batch<T>, error: &ClientError) -> bool {
        let tries_left = batch.attempts <= self.retries;
        (error.is_retriable() && tries_left)
            || (self.idempotent && error.code() == Some(ErrorCode::OutOfOrderSequenceNumber))
    }
}

/// The error of a request, as that of a batch in it. A timeout becomes retriable.
fn batch_error(error: &ClientError) -> ClientError {
    match error {
        ClientError::Timeout(_) => ClientError::Api(ErrorCode::RequestTimedOut.into()),
        ClientError::Disconnected(_) => ClientError::Api(ErrorCode::NetworkException.into()),
        other => other.clone(),
    }
}

/// Returns the offset that `response` gives to the batch of `partition`, or the batch's error. The
/// offset of a duplicate is −1.
fn base_offset(response: &ProduceResponse, partition: PartitionId) -> Result<Offset, ClientError> {
    let result = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partition_responses)
        .find(|result| result.index == partition)
        .ok_or(ClientError::Protocol("the response has no result for the batch".to_owned()))?;

    // The error of a single record is more precise than that of its batch.
    let message = result
        .record_errors
        .first()
        .and_then(|error| error.batch_index_error_message.clone())
        .or_else(|| result.error_message.clone());
    let answer = ClientError::check(result.error_code, message).map(|()| result.base_offset);
    Ok(stored_at(answer)?.unwrap_or(-1))
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::sync::Arc;
    use std::time::Duration;

    use bytes::Bytes;
    use parking_lot::Mutex;
    use tokio::net::TcpSocket;

    use super::super::Record;
    use super::*;
    use crate::testing::{self, Asked};
    use vltava_protocol::wire::api_key::ApiKey;
    use vltava_protocol::wire::messages::metadata::MetadataRequest;
    use vltava_protocol::wire::messages::produce::{
        PartitionProduceResponse, TopicProduceResponse,
    };

    /// A mock broker with id 1, and the metadata of the topic `t`.
    #[derive(Default)]
    struct Node {
        /// The leader of each partition. Node 2 refuses connections.
        leaders: Vec<NodeId>,
        refusing: Option<(TcpSocket, String)>,
        /// The error codes for the next batches. For `None` the node closes the connection. Later batches succeed.
        fates: VecDeque<Option<ErrorCode>>,
        /// The number of requests for metadata, and of batches.
        asked: (u32, u32),
    }

    impl Node {
        fn answer(&mut self, asked: &Asked) -> Option<Bytes> {
            if asked.key == ApiKey::Metadata {
                self.asked.0 += 1;
                let refusing = self.refusing.as_ref().map_or(0, |(_, at)| testing::port(at));
                let brokers = [(1, asked.port), (2, refusing)];
                return asked.answer::<MetadataRequest>(&testing::metadata(
                    &brokers,
                    "t",
                    &self.leaders,
                ));
            }
            self.asked.1 += 1;
            let Some(code) = self.fates.pop_front().unwrap_or(Some(ErrorCode::None)) else {
                return Some(Bytes::new());
            };
            let request: ProduceRequest = asked.read();
            let responses = request
                .topic_data
                .iter()
                .map(|topic| {
                    let taken =
                        topic.partition_data.iter().map(|partition| PartitionProduceResponse {
                            index: partition.index,
                            error_code: code.code(),
                            ..Default::default()
                        });
                    let partition_responses = taken.collect();
                    TopicProduceResponse { partition_responses, ..Default::default() }
                })
                .collect();
            asked.answer::<ProduceRequest>(&ProduceResponse { responses, ..Default::default() })
        }
    }

    /// A producer to `t` without retries, and its node.
    async fn start(node: Node) -> (Producer<()>, Arc<Mutex<Node>>) {
        let node = Arc::new(Mutex::new(node));
        let asked = Arc::clone(&node);
        let versions = [(ApiKey::Metadata, 9), (ApiKey::Produce, 9)];
        let address = testing::serve(&versions, move |it| asked.lock().answer(it)).await;
        node.lock().refusing = Some(testing::refusing());
        (Settings::for_tests().producer(&address), node)
    }

    /// Sends a record, and waits for its outcome: the partition, and the text of the error if there is one.
    async fn send(producer: &mut Producer<()>, key: Option<&[u8]>) -> (PartitionId, String) {
        producer.send(Record { key, ..Record::default() }, ()).await.expect("it is taken in");
        producer.flush().await;
        let done = producer.done().expect("it is known what became of it");
        match done.outcome {
            Ok(_) => (done.partition, String::new()),
            Err(ProducerError::Client(error)) => (done.partition, error.to_string()),
            Err(other) => panic!("{other:?}"),
        }
    }

    fn run(test: impl Future<Output = ()>) {
        let limited = async { tokio::time::timeout(Duration::from_secs(20), test).await };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime").block_on(limited).expect("what was waited for came");
    }

    #[test]
    fn without_retries_only_records_in_flight_are_lost() {
        run(async {
            let fates = [None, Some(ErrorCode::NotLeaderOrFollower)].into();
            let node = Node { leaders: vec![1], fates, ..Node::default() };
            let (mut producer, node) = start(node).await;
            for is_lost in [true, true, false, false] {
                assert_eq!(!send(&mut producer, None).await.1.is_empty(), is_lost);
            }
            assert_eq!(node.lock().asked, (3, 4));
        });
    }

    #[test]
    fn a_connection_that_was_closed_costs_no_record() {
        run(async {
            let node = Node { leaders: vec![1], fates: [None].into(), ..Node::default() };
            let (mut producer, node) = start(node).await;
            producer.settings.acks = 0;
            assert_eq!(send(&mut producer, None).await, (0, String::new()));
            while producer.connections.values().any(|known| known.is_open()) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            assert_eq!(send(&mut producer, None).await, (0, String::new()));
            while node.lock().asked != (2, 2) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        });
    }

    #[test]
    fn a_leader_that_cannot_be_reached_keeps_only_its_own_records_waiting() {
        run(async {
            let node = Node { leaders: vec![2, 1], ..Node::default() };
            let (mut producer, _) = start(node).await;
            for _ in 0..10 {
                assert_eq!(send(&mut producer, None).await, (1, String::new()));
            }
            producer.settings.delivery_timeout = Duration::from_millis(50);
            // This key belongs to the first partition.
            let (partition, why) = send(&mut producer, Some(b"21")).await;
            assert!(partition == 0 && why.starts_with("Expiring 1 record(s) for t-0:"), "{why}");
        });
    }

    #[test]
    fn records_without_keys_change_the_partition_after_the_bytes_of_a_batch() {
        run(async {
            for send_now in [false, true] {
                let node = Node { leaders: vec![1; 3], ..Node::default() };
                // A batch of one empty record has 68 bytes.
                let (mut producer, _) = start(node).await;
                producer.settings.batch_bytes = 200;
                producer.settings.send_now = send_now;
                let mut partitions = Vec::new();
                for _ in 0..9 {
                    partitions.push(send(&mut producer, None).await.0);
                }
                let runs: Vec<_> = partitions.chunk_by(PartialEq::eq).map(<[_]>::len).collect();
                assert_eq!(runs, [3, 3, 3], "{partitions:?}");
            }
        });
    }

    #[test]
    fn keys_go_to_partitions_that_were_added() {
        run(async {
            let node = Node { leaders: vec![1], ..Node::default() };
            let (mut producer, node) = start(node).await;
            producer.settings.metadata_max_age = Duration::ZERO;
            assert_eq!(send(&mut producer, Some(b"abc")).await, (0, String::new()));
            node.lock().leaders = vec![1; 2];
            while send(&mut producer, Some(b"abc")).await.0 != 1 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        });
    }
}
