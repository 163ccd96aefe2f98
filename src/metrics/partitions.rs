//! Traffic by partition, for the self-healing balancer. Not exported as series: there may be very many partitions.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::TopicCounts;

/// The client traffic of one replica, in bytes. Everything counted here also counts for its topic.
#[derive(Debug)]
pub struct PartitionCounts {
    topic: Arc<TopicCounts>,
    bytes_in: AtomicU64,
    bytes_out: AtomicU64,
}

impl PartitionCounts {
    /// The counts of a new replica of this topic.
    pub const fn new(topic: Arc<TopicCounts>) -> Self {
        Self { topic, bytes_in: AtomicU64::new(0), bytes_out: AtomicU64::new(0) }
    }

    /// Counts the records that a produce request has written.
    pub fn records_in(&self, bytes: usize, records: i32) {
        self.bytes_in.fetch_add(bytes as u64, Ordering::Relaxed);
        self.topic.records_in(bytes, records);
    }

    /// Counts `bytes` that a mirror has fetched; followers replicate them like produced records.
    pub fn mirrored(&self, bytes: usize) {
        self.bytes_in.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Counts `bytes` of records in a fetch response.
    pub fn fetched(&self, bytes: usize) {
        if bytes > 0 {
            self.bytes_out.fetch_add(bytes as u64, Ordering::Relaxed);
        }
        self.topic.fetched(bytes);
    }

    /// The bytes received from producers, and those sent to consumers.
    pub fn bytes_in_and_out(&self) -> (u64, u64) {
        (self.bytes_in.load(Ordering::Relaxed), self.bytes_out.load(Ordering::Relaxed))
    }
}

/// Derefs to the topic's counters, for the events that are not counted by partition.
impl Deref for PartitionCounts {
    type Target = TopicCounts;

    fn deref(&self) -> &TopicCounts {
        &self.topic
    }
}
