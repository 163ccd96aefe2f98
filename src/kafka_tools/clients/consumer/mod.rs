//! The tools' consumer: [`vltava_client::consumer`] with Kafka's properties and Java's exceptions.

pub(crate) mod settings;
#[cfg(test)]
mod tests;

use std::ops::{Deref, DerefMut};
use std::time::{Duration, Instant};

use settings::Settings;
use vltava_client::consumer::{self, Chunk, ConsumerError};
use vltava_protocol::types::TopicPartition;
use vltava_tools::options::Exception;

/// A consumer that takes Kafka's properties and fails with Java's exceptions.
pub(crate) struct Consumer {
    inner: consumer::Consumer,
}

impl Deref for Consumer {
    type Target = consumer::Consumer;

    fn deref(&self) -> &Self::Target {
        &self.inner
    }
}

impl DerefMut for Consumer {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.inner
    }
}

impl Consumer {
    pub(crate) fn new(settings: Settings) -> Self {
        let Settings { config, reading, purpose } = settings;
        let connection = config.connection("consumer-1");
        let cluster = config.cluster(connection, Duration::ZERO).with_purpose(purpose);
        Self { inner: consumer::Consumer::new(reading, cluster) }
    }

    /// Waits until `end` for the next chunk of records. Returns `None` on timeout, or when the
    /// assignment has changed.
    pub(crate) async fn poll(&mut self, end: Option<Instant>) -> Result<Option<Chunk>, Exception> {
        self.inner.poll(end.map(Into::into)).await.map_err(|error| self.to_exception(error))
    }

    /// Does all that a poll does, except fetching.
    pub(crate) async fn maintain(&mut self) -> Result<(), Exception> {
        self.inner.maintain().await.map(drop).map_err(|error| self.to_exception(error))
    }

    /// Whether the partition `place` is still assigned, so that its remaining fetched records may be consumed.
    pub(crate) async fn is_assigned(&mut self, place: &TopicPartition) -> Result<bool, Exception> {
        self.inner.is_assigned(place).await.map_err(|error| self.to_exception(error))
    }

    /// Commits the consumed offsets, with retries until the deadline.
    pub(crate) async fn commit(&mut self) -> Result<(), Exception> {
        self.inner.commit().await.map_err(|error| self.to_exception(error))
    }

    /// Converts `error` to the exception that Kafka's consumer would throw.
    fn to_exception(&self, error: ConsumerError) -> Exception {
        let message = error.to_string();
        let class = match error {
            ConsumerError::Client(error) => return error.into(),
            ConsumerError::InvalidTopic(topic) => return Exception::invalid_topic(&topic),
            ConsumerError::Pattern(_) => {
                return Exception::plain(message);
            }
            ConsumerError::OutOfRange(_) => "OffsetOutOfRangeException",
            ConsumerError::Truncated(_) => "LogTruncationException",
            ConsumerError::NoOffset(_) => "NoOffsetForPartitionException",
        };
        Exception::new(&format!("org.apache.kafka.clients.consumer.{class}"), message)
    }
}
