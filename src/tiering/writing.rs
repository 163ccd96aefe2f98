//! Writes records to `__remote_log_metadata`, and waits until this broker has read them back.
//!
//! A request without an answer is repeated, so a record may be there twice, or arrive late. Neither changes a catalog,
//! Kafka's included, except that a deleted segment may come back as a started one, which is deleted again.

use bytes::Bytes;
use tokio::time::{sleep, timeout};

use crate::{Tiering, duration};
use vltava_client::partition::Target;
use vltava_client::produce;
use vltava_protocol::backoff::Backoff;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Offset, PartitionId, REMOTE_LOG_TOPIC, TopicIdPartition};
use vltava_protocol::wire::records::BatchBuilder;
use vltava_protocol::wire::stored::remote_log::RemoteLogRecord;
use vltava_replicas::coordinator_runtime::peers::Peer;
use vltava_replicas::remote_log::{RemoteSegment, RemoteSegmentState};

/// How long the leader waits for its followers, in ms.
const REPLICATION_MS: i32 = 10_000;
/// The backoff before a request is retried.
const BACKOFF: Backoff = Backoff::new(100, 5_000);

impl Tiering {
    /// Writes the metadata record that marks an upload as started.
    pub(super) async fn announce(
        &self,
        partition: (&str, TopicIdPartition),
        copy: &RemoteSegment,
    ) -> Result<(), String> {
        assert!(
            copy.state == RemoteSegmentState::Started,
            "a broker of Kafka would stop reading the topic"
        );
        let record =
            RemoteLogRecord::RemoteLogSegmentMetadata(copy.record(partition, self.node.node_id));
        self.write(partition.1, &[record]).await
    }

    /// Writes a later state of remote segments, all in one batch.
    pub(super) async fn mark<'a>(
        &self,
        partition: (&str, TopicIdPartition),
        copies: impl IntoIterator<Item = &'a RemoteSegment>,
        state: RemoteSegmentState,
    ) -> Result<(), String> {
        let node_id = self.node.node_id;
        let now = self.tier().clock.now();
        let records: Vec<_> = copies
            .into_iter()
            .map(|copy| copy.update(partition, state, node_id, now))
            .map(RemoteLogRecord::RemoteLogSegmentMetadataUpdate)
            .collect();
        if records.is_empty() {
            return Ok(());
        }
        self.write(partition.1, &records).await
    }

    /// Writes the metadata `records` of the partition `id` as one batch, and waits until this
    /// broker has read them back. Retriable errors are retried until the timeout. After an error
    /// the records may or may not be there.
    async fn write(&self, id: TopicIdPartition, records: &[RemoteLogRecord]) -> Result<(), String> {
        // The partition of `__remote_log_metadata` that has the records of `id`.
        let number = self.tier().metadata_partition(&id);
        let mut batch = BatchBuilder::new();
        for record in records {
            // The record in its version 0 is the value, and there is no key.
            let value = record.encode(0).map_err(|error| error.to_string())?;
            batch.append(self.tier().clock.now(), None, Some(&value));
        }
        let batch = batch.build();

        // If the time runs out, the last retriable error is the one to report.
        let mut last_error = ErrorCode::RequestTimedOut;
        let writing = async {
            let mut backoff = BACKOFF;
            let base_offset = loop {
                match self.produce(number, batch.clone()).await {
                    Ok(base_offset) => break base_offset,
                    Err(code) if code.is_retriable() || code == ErrorCode::BrokerNotAvailable => {
                        last_error = code
                    }
                    Err(code) => return Err(code),
                }
                sleep(backoff.next_delay()).await;
            };
            let last_offset = base_offset + records.len() as Offset - 1;
            self.tier().until_read(number, last_offset).await;
            Ok(())
        };

        let written =
            timeout(duration(self.node.settings.wait_ms), writing).await.unwrap_or(Err(last_error));
        written.map_err(|code| format!("{REMOTE_LOG_TOPIC}-{number} cannot be written: {code}"))
    }

    /// Sends a batch to the leader of the metadata partition `number`, and returns its base offset.
    async fn produce(&self, number: PartitionId, batch: Bytes) -> Result<Offset, ErrorCode> {
        let topic = self
            .node
            .image
            .load()
            .topics
            .by_name(REMOTE_LOG_TOPIC)
            .cloned()
            .ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let leader = topic.partition(number).and_then(|partition| partition.leader());
        let leader = Peer(&self.node.writers, leader.ok_or(ErrorCode::LeaderNotAvailable)?);
        let target = Target::new(REMOTE_LOG_TOPIC, number).with_id(topic.id);
        Ok(produce::send(&leader, target, batch, REPLICATION_MS).await?)
    }
}
