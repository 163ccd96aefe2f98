//! The settings of a producer.

use std::time::Duration;

use vltava_protocol::wire::compression::Compression;

/// How records are spread over the partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Partitioning {
    /// By the hash of the key; without a key as `Sticky`.
    ByKey,
    /// One partition gets all records until it has received `batch.size` bytes.
    Sticky,
    /// Each record goes to the next partition.
    RoundRobin,
}

/// The settings of a producer. The caller has checked them against each other.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The settings of connections. The producer sets their timeout, limit of requests and counters.
    pub connection: crate::Settings,
    /// `acks`, with −1 for all.
    pub acks: i16,
    /// `enable.idempotence`.
    pub idempotent: bool,
    /// `compression.type`, with its level.
    pub compression: Compression,
    /// `retries`.
    pub retries: u64,
    /// `linger.ms`.
    pub linger: Duration,
    /// `batch.size`.
    pub batch_bytes: usize,
    /// `buffer.memory`.
    pub buffer_bytes: usize,
    /// `max.request.size`.
    pub request_bytes_max: usize,
    /// `max.in.flight.requests.per.connection`.
    pub in_flight_max: usize,
    /// `max.block.ms`.
    pub max_block: Duration,
    /// `delivery.timeout.ms`.
    pub delivery_timeout: Duration,
    /// `request.timeout.ms`.
    pub timeout_ms: i32,
    /// `metadata.max.age.ms`.
    pub metadata_max_age: Duration,
    /// `partitioner.class` and `partitioner.ignore.keys`.
    pub partitioning: Partitioning,
    /// `transactional.id`. If it is set, all records are sent in transactions.
    pub transactional_id: Option<String>,
    /// `transaction.timeout.ms`.
    pub transaction_timeout_ms: i32,
    /// Whether a record is sent at once instead of waiting for others.
    pub send_now: bool,
}

#[cfg(test)]
impl Settings {
    /// Kafka's defaults, but without idempotence and retries.
    pub(super) fn for_tests() -> Self {
        Self {
            connection: crate::Settings::default(),
            acks: -1,
            idempotent: false,
            compression: Compression::default(),
            retries: 0,
            linger: Duration::from_millis(5),
            batch_bytes: 16 << 10,
            buffer_bytes: 32 << 20,
            request_bytes_max: 1 << 20,
            in_flight_max: 5,
            max_block: Duration::from_secs(60),
            delivery_timeout: Duration::from_secs(120),
            timeout_ms: 30_000,
            metadata_max_age: Duration::from_secs(300),
            partitioning: Partitioning::ByKey,
            transactional_id: None,
            transaction_timeout_ms: 60_000,
            send_now: false,
        }
    }

    /// A producer to the topic `t` of the node at `address`.
    pub(super) fn producer(self, address: &str) -> super::Producer<()> {
        super::Producer::new(self, "t", |settings, deadline| {
            crate::Cluster::new(address, settings, deadline)
        })
    }
}
