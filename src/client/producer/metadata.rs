//! Finds the topic's partitions, their leaders and a producer id. Retries for as long as `max.block.ms` allows, and
//! then fails with Kafka's message.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tokio::time::timeout;

use super::batch::Queue;
use super::{Producer, ProducerError, RETRY, metrics};
use crate::ClientError;
use crate::idempotence::Identity;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::random;
use vltava_runtime::pause::Pause;

/// The first timeout for connecting to one leader. It doubles each time it expires.
pub(super) const CONNECT_TIMEOUT_INITIAL: Duration = Duration::from_secs(1);
/// The longest timeout for connecting to one leader.
const CONNECT_TIMEOUT_MAX: Duration = Duration::from_secs(10);

impl<T: Send + 'static> Producer<T> {
    /// Prepares for the first record: finds the topic, gets a producer id if one is needed,
    /// connects to the leaders, and picks a random partition for records without a key.
    pub(super) async fn prepare(&mut self) -> Result<(), ProducerError> {
        let start = Instant::now();
        let count = self.wait_for_topic().await?;
        metrics::time(&mut self.metrics.meters.metadata_wait_ns, start);
        self.metrics.metadata_at = Instant::now();

        if self.settings.idempotent && self.settings.transactional_id.is_none() {
            self.identity = Some(Identity::new(&mut self.cluster).await?);
        }

        self.connect(count).await;
        self.set_partitions(count);
        self.sticky = u128::from_le_bytes(random::entropy()) as usize % count;
        self.switch_partition();
        Ok(())
    }

    /// Sets the number of partitions, which is not 0.
    pub(super) fn set_partitions(&mut self, count: usize) {
        let existing = self.queues.len();
        self.queues.extend((0..).take(count).skip(existing).map(Queue::new));
        self.partitions = count;
        self.schedule_refresh();
    }

    fn schedule_refresh(&mut self) {
        self.next_refresh = Instant::now() + self.settings.metadata_max_age.max(RETRY);
    }

    /// Asks for new metadata after `metadata.max.age.ms`. Partitions may have been added, and keys must then go to
    /// the same ones as those of other producers.
    pub(super) async fn refresh_periodically(&mut self) {
        // After an error the old metadata stays in use until the next refresh, or until a batch fails because of it.
        let _ =
            timeout(CONNECT_TIMEOUT_MAX.min(self.settings.max_block), self.ask_metadata()).await;
        self.schedule_refresh();
    }

    /// Fetches the topic's metadata, and connects to its leaders again.
    async fn ask_metadata(&mut self) -> Result<(), ClientError> {
        let response =
            self.cluster.metadata(Some(std::slice::from_ref(&self.topic)), false).await?;
        if let Some(count @ 1..) = response.topics.first().map(|topic| topic.partitions.len()) {
            self.set_partitions(count);
        }
        self.connect(self.queues.len()).await;

        self.stale = false;
        self.leaderless = None;
        self.metrics.metadata_at = Instant::now();

        if self.sticky >= self.partitions || self.reachable_leader(self.sticky).is_none() {
            self.switch_partition();
        }
        Ok(())
    }

    /// Asks for the topic's metadata, which may create the topic, until it has partitions. Returns
    /// their number, which is not 0.
    async fn wait_for_topic(&mut self) -> Result<usize, ProducerError> {
        let topic = self.topic.clone();
        let mut pause = Pause::until(self.cluster.deadline());
        loop {
            let may_create_topic = true;
            let result =
                self.cluster.metadata(Some(std::slice::from_ref(&topic)), may_create_topic).await;
            let response = match result {
                Err(ClientError::Timeout(_)) => return Err(self.missing_topic()),
                other => other?,
            };

            let code = response.topics.first().map_or(0, |topic| topic.error_code);
            let count = response.topics.first().map_or(0, |topic| topic.partitions.len());
            match ErrorCode::from_code(code) {
                Some(ErrorCode::None) if count > 0 => return Ok(count),
                Some(ErrorCode::InvalidTopicException) => {
                    let client_id = self.settings.connection.client_id.clone();
                    return Err(ProducerError::InvalidTopic { client_id, topic });
                }
                Some(code) if code.is_error() && !code.is_retriable() => {
                    return Err(ClientError::Api(code.into()).into());
                }
                // The topic is missing, or is still being created.
                _ => {}
            }

            if !pause.again().await {
                return Err(self.missing_topic());
            }
        }
    }

    fn missing_topic(&self) -> ProducerError {
        let topic = &self.topic;
        let waited = self.settings.max_block.as_millis();
        let why = format!("Topic {topic} not present in metadata after {waited} ms.");
        ClientError::Timeout(why).into()
    }

    /// Connects to the leaders of all partitions. The partitions of a leader that cannot be reached wait as if they had
    /// no leader. The others do not wait for them.
    async fn connect(&mut self, partitions: usize) {
        self.connections.clear();
        let leaders: BTreeSet<_> = (0..partitions).filter_map(|index| self.leader(index)).collect();
        for leader in leaders {
            match timeout(self.connect_timeout, self.cluster.node(leader)).await {
                Ok(Ok(connection)) => {
                    self.connections.insert(leader, connection);
                }
                Ok(Err(error)) => {
                    tracing::warn!(leader, %error, "cannot connect to a partition leader")
                }
                Err(_) => {
                    tracing::warn!(leader, "timed out connecting to a partition leader");
                    self.connect_timeout = (self.connect_timeout * 2).min(CONNECT_TIMEOUT_MAX);
                }
            }
        }
    }

    /// Asks for new metadata, until the oldest batch reaches its delivery timeout.
    pub(super) async fn refresh(&mut self) {
        tokio::time::sleep(RETRY).await;
        let oldest = self.queues.iter().filter_map(Queue::waits_since).min();
        let waited = oldest.map(|since| since.elapsed()).unwrap_or_default();
        let time_left = self.settings.delivery_timeout.saturating_sub(waited);
        // After an error the metadata stays marked as stale, and the next poll asks again.
        let _ = timeout(time_left, self.ask_metadata()).await;
    }
}
