//! Writes batches as an idempotent producer, so that a retry doubles nothing.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Content, explained};
use vltava_client::{ClientError, Cluster, produce};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, Offset, TopicPartition};
use vltava_protocol::wire::compression::Codec;
use vltava_protocol::wire::records::{BatchBuilder, RecordHeader};

/// How long a leader waits for its followers.
const WRITE_TIMEOUT_MS: i32 = 10_000;

/// An idempotent producer. A partition takes each of its sequence numbers only once, whoever sends it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Producer {
    pub(crate) id: i64,
    pub(crate) epoch: i16,
}

impl Producer {
    /// Asks the cluster for a producer id.
    pub(crate) async fn new(cluster: &mut Cluster) -> Result<Self, ClientError> {
        let created = produce::new_producer_id(cluster).await;
        let (id, epoch) = created.map_err(|error| explained(error, "This user cannot write"))?;
        Ok(Self { id, epoch })
    }

    /// Encodes records, each with its timestamp, as a batch that begins at `sequence`.
    pub(crate) fn batch<'a>(
        self,
        sequence: i32,
        codec: Codec,
        records: impl Iterator<Item = (Millis, &'a Content)>,
    ) -> Bytes {
        let mut batch =
            BatchBuilder::new().compression(codec).producer(self.id, self.epoch, sequence);
        for (timestamp, Content { key, value, headers, .. }) in records {
            let headers =
                headers.iter().map(|(key, value)| RecordHeader { key, value: value.as_deref() });
            batch.append_with_headers(timestamp, key.as_deref(), value.as_deref(), headers);
        }
        batch.build()
    }
}

/// Why a batch has no acknowledgement.
pub(crate) struct Unwritten {
    pub(crate) error: ClientError,
    /// Whether the batch can be in the log all the same.
    pub(crate) may_be_written: bool,
}

/// Writes a batch of a [`Producer`], and retries until the cluster's deadline.
pub(crate) async fn write(
    cluster: &mut Cluster,
    place: &TopicPartition,
    batch: &Bytes,
) -> Result<Offset, Unwritten> {
    let mut may_be_written = false;
    let written = cluster
        .retry(async |cluster| {
            let written = write_once(cluster, place, batch).await;
            may_be_written |= written.as_ref().is_err_and(may_have_written);
            written
        })
        .await;
    written.map_err(|error| {
        let error = explained(error, &format!("{place} has not taken the records"));
        Unwritten { error, may_be_written }
    })
}

/// Whether a batch can be in the log although its request has ended with `error`.
fn may_have_written(error: &ClientError) -> bool {
    let Some(code) = error.code() else { return true };
    matches!(
        code,
        ErrorCode::RequestTimedOut
            | ErrorCode::NotEnoughReplicasAfterAppend
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::KafkaStorageError
            | ErrorCode::NetworkException
            | ErrorCode::DuplicateSequenceNumber
            | ErrorCode::UnknownServerError
    )
}

/// Makes one attempt to write `batch`, and returns its offset.
pub(super) async fn write_once(
    cluster: &mut Cluster,
    place: &TopicPartition,
    batch: &Bytes,
) -> Result<Offset, ClientError> {
    let leader_id = cluster.find_leader(place).await?;
    let written = async {
        let leader = cluster.node(leader_id).await?;
        produce::send(&*leader, place.into(), batch.clone(), WRITE_TIMEOUT_MS).await
    };
    written.await.inspect_err(|_| cluster.forget_leader(place))
}
