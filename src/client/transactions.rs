//! Transactions of version 2 and later (KIP-890): brokers add the partitions that they are written to,
//! and each end brings a new epoch.
//!
//! [`Identity::begin`] and [`Identity::end`] are the requests to the coordinator, which
//! [`crate::producer`] uses too. A [`Writer`] writes [`Batches`] to any number of topics, for a caller
//! that collects its records by itself.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use crate::cluster::CoordinatorKind;
use crate::consumer::is_transient;
use crate::idempotence::{Identity, stored_at};
use crate::{ClientError, Cluster, produce};
use vltava_protocol::types::{PartitionId, TopicPartition};
use vltava_protocol::wire::compression::Compression;
use vltava_protocol::wire::messages::api_versions::ApiVersionsRequest;
use vltava_protocol::wire::messages::end_txn::EndTxnRequest;
use vltava_protocol::wire::messages::init_producer_id::InitProducerIdRequest;
use vltava_protocol::wire::records::BatchBuilder;

const COORDINATOR: CoordinatorKind = CoordinatorKind::Transaction;
const FEATURE: &str = "transaction.version";
const LEVEL: i16 = 2;
/// How long a leader waits for its followers.
const TIMEOUT_MS: i32 = 20_000;

impl Identity {
    /// Asks for an identity. That fences the earlier producer with this `transactional_id`, and
    /// returns only when its last transaction is committed or aborted.
    pub async fn begin(
        cluster: &mut Cluster,
        transactional_id: &str,
        transaction_timeout_ms: i32,
    ) -> Result<Self, ClientError> {
        require_transaction_version(cluster).await?;

        let request = InitProducerIdRequest {
            transactional_id: Some(transactional_id.to_owned()),
            transaction_timeout_ms,
            ..Default::default()
        };
        let response = cluster
            .ask_coordinator(COORDINATOR, transactional_id, &request, |it| it.error_code)
            .await?;
        Ok(Self { id: response.producer_id, epoch: response.producer_epoch })
    }

    /// Commits or aborts the open transaction. Returns the identity for the next one, in which the
    /// sequences start at 0 again.
    pub async fn end(
        self,
        cluster: &mut Cluster,
        transactional_id: &str,
        committed: bool,
    ) -> Result<Self, ClientError> {
        let request = EndTxnRequest {
            transactional_id: transactional_id.to_owned(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            committed,
            ..Default::default()
        };
        let response = cluster
            .ask_coordinator(COORDINATOR, transactional_id, &request, |it| it.error_code)
            .await?;
        Ok(Self { id: response.producer_id, epoch: response.producer_epoch })
    }
}

/// Fails unless the cluster has enabled transaction version 2 or later.
async fn require_transaction_version(cluster: &mut Cluster) -> Result<(), ClientError> {
    let request = ApiVersionsRequest {
        client_software_name: "vltava".to_owned(),
        client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
        ..Default::default()
    };

    let response = cluster.ask(&request).await?;
    let level = response.finalized_features.iter().find(|feature| feature.name == FEATURE);
    if level.is_some_and(|level| level.max_version_level >= LEVEL) {
        return Ok(());
    }
    Err(ClientError::Unsupported(format!(
        "This tool needs {FEATURE} {LEVEL} or later for transactions. Upgrade that feature of the \
         cluster."
    )))
}

/// The batches that are to be written, in their order for each partition.
#[derive(Default)]
pub struct Batches {
    by_topic: BTreeMap<String, BTreeMap<PartitionId, VecDeque<BatchBuilder>>>,
}

impl Batches {
    /// Returns the last batch of a partition if it has at most `size_max` bytes, and else a new one.
    /// The caller must add a record to it.
    pub fn with_room(
        &mut self,
        topic: &str,
        partition: PartitionId,
        size_max: usize,
        compression: Compression,
    ) -> &mut BatchBuilder {
        // `entry` would copy the name for each record.
        if !self.by_topic.contains_key(topic) {
            self.by_topic.insert(topic.to_owned(), BTreeMap::new());
        }
        let partitions = self.by_topic.get_mut(topic).expect("the topic was just added");
        let queue = partitions.entry(partition).or_default();

        if queue.back().is_none_or(|last| last.uncompressed_size() > size_max) {
            queue.push_back(BatchBuilder::new().compression(compression));
        }
        queue.back_mut().expect("the queue has a batch by now")
    }

    fn take_first(&mut self) -> Vec<(TopicPartition, BatchBuilder)> {
        let mut first = Vec::new();
        for (topic, partitions) in &mut self.by_topic {
            for (partition, queue) in partitions {
                let batch = queue.pop_front();
                first.extend(batch.map(|batch| (TopicPartition::new(topic, *partition), batch)));
            }
        }
        first
    }
}

/// Writes to several topics in transactions. After an error it must be dropped, and the next writer
/// with its transactional id aborts what it has left open.
pub struct Writer {
    cluster: Cluster,
    transactional_id: String,
    identity: Identity,
    /// How many records the open transaction has written to each partition.
    written: BTreeMap<TopicPartition, u64>,
}

impl Writer {
    /// Begins to write as `transactional_id`: see [`Identity::begin`].
    pub async fn begin(
        mut cluster: Cluster,
        transactional_id: String,
        transaction_timeout_ms: i32,
    ) -> Result<Self, ClientError> {
        let identity =
            Identity::begin(&mut cluster, &transactional_id, transaction_timeout_ms).await?;
        Ok(Self { cluster, transactional_id, identity, written: BTreeMap::new() })
    }

    /// Adds `batches` to the open transaction, or to a new one. Returns when all are acknowledged.
    pub async fn write(&mut self, mut batches: Batches) -> Result<(), ClientError> {
        // A partition has only one batch under way, so a retry cannot change their order.
        loop {
            let mut unsent = BTreeMap::new();
            for (partition, batch) in batches.take_first() {
                let written = self.written.entry(partition.clone()).or_default();
                let batch = self.identity.stamp(batch, *written);
                *written += batch.len() as u64;
                unsent.insert(partition, batch.transactional(true).build());
            }
            if unsent.is_empty() {
                return Ok(());
            }

            let id = &self.transactional_id;
            // A leader that hangs is replaced in the end, and the sequences make a repetition harmless.
            self.cluster
                .retry_if(is_transient, async |cluster| send(cluster, id, &mut unsent).await)
                .await?;
        }
    }

    /// Commits the open transaction, if there is one.
    pub async fn commit(&mut self) -> Result<(), ClientError> {
        if !self.written.is_empty() {
            self.identity =
                self.identity.end(&mut self.cluster, &self.transactional_id, true).await?;
            self.written.clear();
        }
        Ok(())
    }
}

/// Sends the `unsent` batches to their leaders once, and removes those that are acknowledged. Fails
/// if any is left.
async fn send(
    cluster: &mut Cluster,
    transactional_id: &str,
    unsent: &mut BTreeMap<TopicPartition, Bytes>,
) -> Result<(), ClientError> {
    for partition in unsent.keys() {
        cluster.find_leader(partition).await.map_err(|error| naming(partition, error))?;
    }

    let mut errors = Vec::new();
    let answers =
        produce::send_to_leaders(cluster, unsent, Some(transactional_id), TIMEOUT_MS).await;
    for (partition, answer) in answers {
        match stored_at(answer.and_then(|answer| produce::base_offset(&answer))) {
            Ok(_) => drop(unsent.remove(&partition)),
            Err(error) => {
                cluster.forget_leader(&partition);
                errors.push(naming(&partition, error));
            }
        }
    }
    // An error that no retry mends must not hide behind one that a retry does.
    errors.into_iter().min_by_key(is_transient).map_or(Ok(()), Err)
}

/// Adds the name of its partition to a broker's error.
fn naming(partition: &TopicPartition, error: ClientError) -> ClientError {
    match error.code() {
        Some(code) => ClientError::api(code.code(), Some(format!("{partition}: {error}"))),
        None => error,
    }
}
