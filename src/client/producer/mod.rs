//! A producer to one topic: batching, several requests in flight, ordered retries, idempotence.
//!
//! One task drives it. [`Producer::send`] buffers a record, and waits only while the buffer is full. [`Producer::done`]
//! returns the outcome of each batch. `metadata` finds the partitions and their leaders, `partitioning` chooses among
//! them, and `sender` exchanges requests with the leaders.

mod batch;
mod metadata;
mod metrics;
mod partitioning;
mod sender;
mod settings;
mod transactions;

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use crate::idempotence::Identity;
use crate::{ClientError, Cluster, Connection};
use batch::{Pushed, Queue};
use metadata::CONNECT_TIMEOUT_INITIAL;
use metrics::Metrics;
pub use metrics::Value;
use sender::Completed;
pub use settings::{Partitioning, Settings};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::{Millis, NodeId, Offset, PartitionId};

/// The pause before each metadata refresh after a failure.
const RETRY: Duration = Duration::from_millis(100);
/// How long a partition may lack a leader before all partitions wait for new metadata.
const LEADERLESS: Duration = Duration::from_secs(1);
/// The bytes of records after which `send` checks for responses.
const BYTES_BETWEEN_CHECKS: usize = 64 << 10;

/// A record to send.
#[derive(Clone, Copy, Debug, Default)]
pub struct Record<'a> {
    pub timestamp: Millis,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    /// The names and values of the record's headers.
    pub headers: &'a [(&'a [u8], Option<&'a [u8]>)],
}

impl Record<'_> {
    /// The approximate size in a batch, in bytes.
    fn size(&self) -> usize {
        let length = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
        let headers = self.headers.iter().map(|(name, value)| name.len() + length(*value) + 4);
        20 + length(self.key) + length(self.value) + headers.sum::<usize>()
    }
}

/// The error of a record, a batch or a transaction. The texts are those of Kafka's producer.
#[derive(Clone, Debug)]
pub enum ProducerError {
    /// A request has failed, a time limit has passed, or a record is too large.
    Client(ClientError),
    /// The buffer has stayed full for `max.block.ms`.
    BufferFull(String),
    /// No topic can have this name.
    InvalidTopic {
        client_id: String,
        /// The invalid topic name.
        topic: String,
    },
    /// The coordinator rejects `transaction.timeout.ms`.
    TransactionTimeout(ClientError),
    /// A record came before [`Producer::init_transactions`]: a mistake of the caller.
    Uninitialised(String),
}

impl From<ClientError> for ProducerError {
    fn from(error: ClientError) -> Self {
        Self::Client(error)
    }
}

/// A batch that was sent or has failed.
pub struct Done<T> {
    /// When the outcome became known.
    pub at: Instant,
    /// The tags of the records, in order.
    pub tags: Vec<T>,
    /// The partition of the batch.
    pub partition: PartitionId,
    /// The offset of the first record; −1 if the broker does not send it.
    pub outcome: Result<Offset, ProducerError>,
}

/// A producer to one topic. Each record carries a tag `T`, which comes back with its outcome.
pub struct Producer<T> {
    settings: Settings,
    topic: String,
    cluster: Cluster,
    connections: BTreeMap<NodeId, Arc<Connection>>,
    /// The batches of each partition, by its index. Empty until the first record is sent.
    queues: Vec<Queue<T>>,
    /// The number of partitions in the latest metadata. There are more queues if the topic was recreated with fewer
    /// partitions.
    partitions: usize,
    /// The partition for records without a key, and the bytes that they have added to its batches.
    sticky: usize,
    sticky_bytes: usize,
    /// The time of the next periodic metadata refresh.
    next_refresh: Instant,
    /// The producer id and epoch. `None` without idempotence, and until they have been fetched.
    identity: Option<Identity>,
    /// One task for each Produce request that waits for its response.
    requests: JoinSet<Completed<T>>,
    /// The number of unanswered requests to each leader.
    in_flight: HashMap<NodeId, usize>,
    /// The size of all records without an outcome, which counts against `buffer.memory`.
    buffered_bytes: usize,
    /// The bytes of records since `send` last checked for responses.
    bytes_since_check: usize,
    /// Whether nothing may be sent before new metadata has come.
    stale: bool,
    /// The timeout for connecting to one leader. It grows each time it expires.
    connect_timeout: Duration,
    /// The time since which a batch waits because its partition has no leader.
    leaderless: Option<Instant>,
    /// The outcomes that the caller has not taken yet.
    done: VecDeque<Done<T>>,
    metrics: Metrics,
    /// Whether a transaction has records and was not ended.
    in_transaction: bool,
    /// The error that keeps the transaction from being committed.
    transaction_error: Option<ProducerError>,
}

impl<T: Send + 'static> Producer<T> {
    /// Creates a producer to `topic`, without connecting. `cluster` builds the cluster client from
    /// the connection settings and the time limit for retries.
    pub fn new(
        settings: Settings,
        topic: &str,
        cluster: impl FnOnce(crate::Settings, Duration) -> Cluster,
    ) -> Self {
        let metrics = Metrics::new();
        let connection_settings = crate::Settings {
            // Wait somewhat longer than the broker does, so that its own timeout error can arrive.
            request_timeout_ms: u64::try_from(settings.timeout_ms).unwrap_or(0).max(1500) + 1000,
            in_flight_max: settings.in_flight_max,
            traffic: Some(Arc::clone(&metrics.traffic)),
            ..settings.connection.clone()
        };
        let cluster = cluster(connection_settings, settings.max_block);

        Self {
            settings,
            topic: topic.to_owned(),
            cluster,
            connections: BTreeMap::new(),
            queues: Vec::new(),
            partitions: 0,
            sticky: 0,
            sticky_bytes: 0,
            next_refresh: Instant::now(),
            identity: None,
            requests: JoinSet::new(),
            in_flight: HashMap::new(),
            connect_timeout: CONNECT_TIMEOUT_INITIAL,
            buffered_bytes: 0,
            bytes_since_check: 0,
            stale: false,
            leaderless: None,
            done: VecDeque::new(),
            metrics,
            in_transaction: false,
            transaction_error: None,
        }
    }

    /// Adds a record to the batch of its partition, and sends the batch if it is full. `tag` comes back
    /// with the record's outcome, from [`Producer::done`].
    ///
    /// Waits while the buffer is full, for `max.block.ms` at most. An error means that this record was not
    /// taken.
    pub async fn send(&mut self, record: Record<'_>, tag: T) -> Result<(), ProducerError> {
        // Before the first record, the partitions and the producer id are not known yet.
        if self.queues.is_empty() {
            self.prepare().await?;
        } else if Instant::now() >= self.next_refresh {
            self.refresh_periodically().await;
        }

        let size = record.size();
        if size > self.settings.request_bytes_max {
            return Err(self.too_large(size));
        }
        let index = self.choose_partition(&record);
        // A transactional producer gets its id only from `init_transactions`, which must come
        // first.
        if self.identity.is_none() && self.settings.transactional_id.is_some() {
            return Err(self.uninitialised(index));
        }
        if self.buffered_bytes > self.settings.buffer_bytes {
            self.wait_for_room(size).await?;
        }

        // Each partition has a queue, so this always finds one.
        let Some(queue) = self.queues.get_mut(index) else { return Ok(()) };
        let Pushed { bytes, is_full } = queue.push(&record, size, tag, &self.settings);
        // Records without a key stay with one partition for a number of bytes (sticky partitioning).
        self.count_unkeyed(&record, bytes);
        self.buffered_bytes += size;
        self.bytes_since_check += size;
        if is_full {
            self.send_ready_batches();
        }

        // Responses must be handled even if the caller never has to wait.
        if self.bytes_since_check >= BYTES_BETWEEN_CHECKS {
            self.bytes_since_check = 0;
            self.take_responses().await;
        }
        Ok(())
    }

    /// Sends batches until the buffer is within its limit, for `max.block.ms` at most. `size` is
    /// that of the waiting record, for the error message.
    async fn wait_for_room(&mut self, size: usize) -> Result<(), ProducerError> {
        let start = Instant::now();
        let deadline = start + self.settings.max_block;
        while self.buffered_bytes > self.settings.buffer_bytes {
            if Instant::now() >= deadline {
                self.metrics.meters.exhausted.record(Instant::now(), 1.0);
                let waited = self.settings.max_block.as_millis();
                return Err(ProducerError::BufferFull(format!(
                    "The buffer had no room for {size} bytes within {waited} ms (max.block.ms)."
                )));
            }
            self.poll(Some(deadline)).await;
        }
        metrics::time(&mut self.metrics.meters.room_wait_ns, start);
        Ok(())
    }

    fn too_large(&self, size: usize) -> ProducerError {
        let max = self.settings.request_bytes_max;
        let why =
            format!("A record of {size} bytes is above the limit of {max} (max.request.size).");
        ClientError::Api(ApiError::new(ErrorCode::MessageTooLarge, why)).into()
    }

    /// The next batch that was sent or has failed, if there is one.
    pub fn done(&mut self) -> Option<Done<T>> {
        self.done.pop_front()
    }

    /// Sends all buffered records, and returns when each has its outcome: after `delivery.timeout.ms` at the latest.
    pub async fn flush(&mut self) {
        let start = Instant::now();
        self.queues.iter_mut().for_each(Queue::close);
        while !self.queues.iter().all(Queue::is_idle) {
            self.send_ready_batches();
            self.poll(None).await;
        }
        metrics::time(&mut self.metrics.meters.flush_ns, start);
    }

    /// Whether the next [`Producer::poll`] asks for metadata. A caller must not drop that future, or the refresh starts
    /// over.
    pub fn is_stale(&self) -> bool {
        self.stale || self.leaderless.is_some_and(|since| since.elapsed() >= LEADERLESS)
    }

    /// Sends the batches that are ready, and handles responses. Returns when a response has come,
    /// when a batch has lingered long enough or has expired, after a metadata refresh, or at
    /// `until`.
    pub async fn poll(&mut self, until: Option<Instant>) {
        let now = Instant::now();
        let linger = self.settings.linger;
        // Close the batches that have waited for `linger.ms`, and find when the next one will have.
        let next_linger_end =
            self.queues.iter_mut().filter_map(|queue| queue.close_due(now, linger)).min();

        // Batches that have passed `delivery.timeout.ms` fail. Return, so that the caller sees
        // their outcomes.
        let has_expired_batches = self.expire_batches();
        if has_expired_batches {
            return;
        }
        // The metadata is stale after an error, or if a batch has lacked a leader for too long.
        if self.is_stale() {
            self.refresh().await;
            self.take_responses().await;
            return;
        }

        self.send_ready_batches();
        let wake = next_linger_end.into_iter().chain(until).min();
        if wake.is_none() && self.requests.is_empty() {
            // Nothing is in flight and nothing lingers, so a wait would never end. Any batch that
            // is ready has no leader: have the next call refresh the metadata.
            self.stale = true;
            return;
        }

        // Wait for a response, or until the earliest deadline. If a batch has no leader, also wake
        // when it has waited so long that the metadata must be refreshed.
        let refresh_at = self.leaderless.map(|since| since + LEADERLESS);
        let wake = wake.into_iter().chain(refresh_at).min();
        let sleep = async {
            match wake {
                Some(wake) => tokio::time::sleep_until(wake.into()).await,
                None => std::future::pending().await,
            }
        };
        let completed = tokio::select! {
            Some(completed) = self.requests.join_next() => completed.ok(),
            () = sleep => None,
        };
        metrics::time(&mut self.metrics.meters.waits_ns, now);

        self.complete_request(completed);
        self.take_responses().await;
    }

    /// Takes the responses that have come, and sends the batches that are ready.
    async fn take_responses(&mut self) {
        tokio::task::yield_now().await;
        let start = Instant::now();
        while let Some(completed) = self.requests.try_join_next() {
            self.complete_request(completed.ok());
        }
        self.send_ready_batches();
        metrics::time(&mut self.metrics.meters.handling_ns, start);
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpSocket;

    use super::*;
    use crate::testing;

    /// A producer to a partition without a known leader, and the socket that refuses its connections.
    fn lonely(change: impl FnOnce(&mut Settings)) -> (Producer<()>, TcpSocket) {
        let (socket, address) = testing::refusing();
        let mut settings = Settings::for_tests();
        change(&mut settings);
        let mut producer = settings.producer(&address);
        producer.set_partitions(1);
        (producer, socket)
    }

    const RECORD: Record<'_> =
        Record { timestamp: 0, key: None, value: Some(b"value"), headers: &[] };

    #[tokio::test]
    async fn a_batch_that_cannot_be_sent_expires() {
        let timeout = Duration::from_millis(50);
        let (mut producer, _socket) = lonely(|settings| settings.delivery_timeout = timeout);
        producer.send(RECORD, ()).await.expect("room");
        let flushed = tokio::time::timeout(Duration::from_secs(20), producer.flush());
        flushed.await.expect("an end");
        let outcome = producer.done().expect("one batch").outcome;
        let Err(ProducerError::Client(ClientError::Timeout(why))) = outcome else {
            panic!("{outcome:?}")
        };
        assert!(why.starts_with("Expiring 1 record(s) for t-0:"), "{why}");
    }

    #[tokio::test]
    async fn a_buffer_that_stays_full_is_an_error() {
        let (mut producer, _socket) = lonely(|settings| {
            settings.buffer_bytes = 10;
            settings.max_block = Duration::from_millis(50);
        });
        producer.send(RECORD, ()).await.expect("room");
        let sent = tokio::time::timeout(Duration::from_secs(20), producer.send(RECORD, ()));
        assert!(matches!(sent.await.expect("an end"), Err(ProducerError::BufferFull(_))));
    }
}
