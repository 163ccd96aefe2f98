//! Writes batches as an idempotent producer, so that a retry doubles nothing.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Content, explained};
use vltava_client::idempotence::{self, Identity, Unwritten};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::types::{Millis, TopicPartition};
use vltava_protocol::wire::compression::Codec;
use vltava_protocol::wire::records::{BatchBuilder, RecordHeader};

/// How long a leader waits for its followers.
pub(super) const WRITE_TIMEOUT_MS: i32 = 10_000;

/// An idempotent producer, as receipts store it. A partition takes each of its sequence numbers only
/// once, whoever sends it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Producer {
    pub(crate) id: i64,
    pub(crate) epoch: i16,
}

impl Producer {
    /// Asks the cluster for a producer id.
    pub(crate) async fn new(cluster: &mut Cluster) -> Result<Self, ClientError> {
        let created = Identity::new(cluster).await;
        let Identity { id, epoch } =
            created.map_err(|error| explained(error, "This user cannot write"))?;
        Ok(Self { id, epoch })
    }

    /// Encodes records, each with its timestamp, as a batch that follows `records_before` others.
    pub(crate) fn batch<'a>(
        self,
        records_before: u64,
        codec: Codec,
        records: impl Iterator<Item = (Millis, &'a Content)>,
    ) -> Bytes {
        let identity = Identity { id: self.id, epoch: self.epoch };
        let mut batch = identity.stamp(BatchBuilder::new().compression(codec), records_before);
        for (timestamp, Content { key, value, headers, .. }) in records {
            let headers =
                headers.iter().map(|(key, value)| RecordHeader { key, value: value.as_deref() });
            batch.append_with_headers(timestamp, key.as_deref(), value.as_deref(), headers);
        }
        batch.build()
    }
}

/// Writes a batch of a [`Producer`], and retries until the cluster's deadline.
pub(crate) async fn write(
    cluster: &mut Cluster,
    place: &TopicPartition,
    batch: &Bytes,
) -> Result<(), Unwritten> {
    let written = idempotence::write(cluster, place, batch, WRITE_TIMEOUT_MS).await;
    written.map(drop).map_err(|Unwritten { error, may_be_written }| {
        let error = explained(error, &format!("{place} has not taken the records"));
        Unwritten { error, may_be_written }
    })
}
