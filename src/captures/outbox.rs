//! Collects a session's records, and hands them to the `sender` in *parcels*.
//!
//! One parcel is being filled, one may wait, and one is being sent. That bounds the memory: when the
//! cluster is slow, the session waits here, and stops reading the database.

use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::events::envelope::Record;
use crate::postgres::Lsn;
use crate::sender::{Commit, Committed, Parcel, States};
use vltava_client::transactions::Batches;
use vltava_protocol::types::{Millis, PartitionId, Uuid};
use vltava_protocol::wire::compression::{Codec, Compression};
use vltava_protocol::wire::records::{self, BatchBuilder, RecordHeader};

/// The header with the `topic.prefix` of the capture, or of the connector, that has written a record.
pub(crate) const PREFIX_HEADER: &str = "__debezium.context.connectorLogicalName";
/// The size at which a parcel is full.
const PARCEL_BYTES: usize = 2 << 20;
/// The size of a batch, unless its topic allows less.
const BATCH_BYTES: usize = 512 << 10;
/// A generous estimate of a record's headers and lengths.
const RECORD_OVERHEAD: usize = 512;
/// How long a record waits for others. That limits the number of transactions.
const LINGER: Duration = Duration::from_millis(20);

/// Where a record goes.
pub(crate) struct Address<'a> {
    pub(crate) topic: &'a str,
    pub(crate) partition: PartitionId,
    /// The topic's `max.message.bytes`.
    pub(crate) batch_bytes_max: usize,
}

pub(crate) struct Outbox {
    batches: Batches,
    bytes: usize,
    records: u64,
    /// When the first record was added that the sender has not been told to commit.
    waiting_since: Option<Instant>,
    compression: Compression,
    /// The headers that Debezium gives to every record.
    headers: [(&'static str, String); 4],
    parcels: mpsc::Sender<Parcel>,
    /// The number of parcels so far.
    sent: u64,
    committed: watch::Receiver<Committed>,
}

impl Outbox {
    pub(crate) fn new(
        topic_prefix: &str,
        codec: Codec,
        parcels: mpsc::Sender<Parcel>,
        committed: watch::Receiver<Committed>,
    ) -> Self {
        let headers = [
            (PREFIX_HEADER, topic_prefix.to_owned()),
            ("__debezium.context.taskId", "0".to_owned()),
            ("__debezium.context.connectorName", "postgresql".to_owned()),
            ("__debezium.context.runId", run_id()),
        ];
        Self {
            batches: Batches::default(),
            bytes: 0,
            records: 0,
            waiting_since: None,
            compression: codec.into(),
            headers,
            parcels,
            sent: 0,
            committed,
        }
    }

    pub(crate) fn push(&mut self, address: &Address<'_>, record: &Record<'_>, timestamp: Millis) {
        let size = estimated_size(record);
        self.bytes += size;
        self.records += 1;
        self.waiting_since.get_or_insert_with(Instant::now);

        let common = self.headers.iter().map(|(name, value)| (*name, value.as_bytes()));
        let usual = record.header.into_iter().chain(common).map(|(name, it)| (name, Some(it)));
        let added = record.added_headers.iter();
        let all = usual.chain(added.map(|(name, value)| (*name, value.as_deref())));
        let headers =
            Vec::from_iter(all.map(|(name, value)| RecordHeader { key: name.as_bytes(), value }));

        let room = address.batch_bytes_max.min(BATCH_BYTES).saturating_sub(size);
        let batch =
            self.batches.with_room(address.topic, address.partition, room, self.compression);
        batch.append_with_headers(timestamp, record.key, record.value, headers.iter().copied());
    }

    /// About the size of a batch with only `record`. One that is within `bytes_max` may be smaller.
    pub(crate) fn size_alone(&self, record: &Record<'_>, bytes_max: usize) -> usize {
        let size = estimated_size(record);
        if size <= bytes_max {
            return size;
        }
        let mut batch = BatchBuilder::new().compression(self.compression);
        batch.append(0, record.key, record.value);
        batch.build().len() + size - length(record.key) - length(record.value)
    }

    /// The number of records that have not been handed to the sender yet.
    pub(crate) const fn unsent_records(&self) -> u64 {
        self.records
    }

    pub(crate) const fn is_full(&self) -> bool {
        self.bytes >= PARCEL_BYTES
    }

    /// When the records so far should be committed; `None` if there are none.
    pub(crate) fn due_at(&self) -> Option<Instant> {
        Some(self.waiting_since? + LINGER)
    }

    /// Hands the records to the sender, with the `states` and the position `lsn` after them.
    pub(crate) async fn send(&mut self, states: States, lsn: Lsn, commit: Commit) {
        self.sent += 1;
        self.bytes = 0;
        if commit == Commit::Now {
            self.waiting_since = None;
        }
        let batches = std::mem::take(&mut self.batches);
        let records = std::mem::take(&mut self.records);

        // If the sender has failed, the session is dropped with it.
        let _ = self
            .parcels
            .send(Parcel { number: self.sent, batches, records, states, lsn, commit })
            .await;
    }

    /// Waits until all parcels are committed. The last one must have asked for that.
    pub(crate) async fn settle(&mut self) {
        if self.committed.wait_for(|committed| committed.parcels >= self.sent).await.is_err() {
            // The sender has failed, and the session is about to be dropped.
            std::future::pending::<()>().await;
        }
    }

    /// Whether all records so far are committed.
    pub(crate) fn is_settled(&self) -> bool {
        self.waiting_since.is_none() && self.committed.borrow().parcels >= self.sent
    }

    /// Whether the sender has committed any record.
    pub(crate) fn has_delivered(&self) -> bool {
        self.committed.borrow().records > 0
    }
}

fn length(bytes: Option<&[u8]>) -> usize {
    bytes.map_or(0, <[u8]>::len)
}

/// The most bytes that `record` adds to a batch without compression.
fn estimated_size(record: &Record<'_>) -> usize {
    let own_header = record.header.map(|(_, value)| value);
    let added = record.added_headers.iter();
    let added_bytes: usize = added.map(|(name, value)| name.len() + length(value.as_deref())).sum();
    length(record.key) + length(record.value) + length(own_header) + added_bytes + RECORD_OVERHEAD
}

/// Whether a capture or a connector with another `topic_prefix` has written `record`. With
/// `RegexRouter`, several can share a topic.
pub(crate) fn is_foreign(record: &records::Record<'_>, topic_prefix: &str) -> bool {
    let mut headers = record.headers;
    let writer = headers.find(|header| header.key == PREFIX_HEADER.as_bytes());
    writer.is_some_and(|header| header.value != Some(topic_prefix.as_bytes()))
}

/// A random id in the usual form of a UUID.
fn run_id() -> String {
    let digits = vltava_protocol::encoding::hex(Uuid::random().as_bytes());
    [0..8, 8..12, 12..16, 16..20, 20..32].map(|range| &digits[range]).join("-")
}
