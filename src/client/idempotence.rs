//! What all idempotent writers share: the producer id, the sequence numbers, and the meaning of a
//! leader's answer.
//!
//! A batch whose outcome is unknown is only ever sent again as it is. Another batch with its
//! sequence number would be acknowledged as a duplicate, and lost.

use bytes::Bytes;

use crate::{ClientError, Cluster, produce};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Offset, TopicPartition};
use vltava_protocol::wire::messages::init_producer_id::InitProducerIdRequest;
use vltava_protocol::wire::records::BatchBuilder;

/// The id and the epoch of a producer. [`crate::transactions`] gets them for a transactional id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The producer id.
    pub id: i64,
    /// The producer epoch.
    pub epoch: i16,
}

impl Identity {
    /// Asks for a new producer id, without transactions. Retries until the deadline.
    pub async fn new(cluster: &mut Cluster) -> Result<Self, ClientError> {
        let request = InitProducerIdRequest {
            transactional_id: None,
            transaction_timeout_ms: i32::MAX,
            ..Default::default()
        };
        cluster
            .retry(async |cluster| {
                let answer = cluster.ask(&request).await?;
                ClientError::check(answer.error_code, None)?;
                Ok(Self { id: answer.producer_id, epoch: answer.producer_epoch })
            })
            .await
    }

    /// Numbers `batch` as the one that follows the `records_before` records which this identity has
    /// written to the batch's partition.
    pub fn stamp(self, batch: BatchBuilder, records_before: u64) -> BatchBuilder {
        // Sequence numbers wrap from 2³¹ − 1 to 0.
        batch.producer(self.id, self.epoch, (records_before % (1 << 31)) as i32)
    }
}

/// Interprets the `answer` to a numbered batch. `DUPLICATE_SEQUENCE_NUMBER` is a success without an
/// offset: the leader has the batch from an earlier attempt, and no longer remembers where.
pub fn stored_at(answer: Result<Offset, ClientError>) -> Result<Option<Offset>, ClientError> {
    match answer {
        Err(error) if error.code() == Some(ErrorCode::DuplicateSequenceNumber) => Ok(None),
        other => other.map(Some),
    }
}

/// Why a batch has no acknowledgement.
#[derive(Debug)]
pub struct Unwritten {
    /// The error of the last attempt.
    pub error: ClientError,
    /// Whether the batch can be in the log all the same.
    pub may_be_written: bool,
}

/// Writes a numbered batch, and sends it again until the deadline. Returns its offset as
/// [`stored_at`] does. The leader waits `timeout_ms` for its followers.
pub async fn write(
    cluster: &mut Cluster,
    partition: &TopicPartition,
    batch: &Bytes,
    timeout_ms: i32,
) -> Result<Option<Offset>, Unwritten> {
    let mut has_unclear_attempt = false;
    let written = cluster
        .at_leader(partition, async |_, leader| {
            let answer = produce::send(leader, partition.into(), batch.clone(), timeout_ms).await;
            has_unclear_attempt |= answer.as_ref().is_err_and(may_have_written);
            stored_at(answer)
        })
        .await;
    written.map_err(|error| {
        let may_be_written = has_unclear_attempt || may_have_written(&error);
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
            | ErrorCode::UnknownServerError
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{Settings, testing};
    use vltava_protocol::wire::api_key::ApiKey;
    use vltava_protocol::wire::messages::metadata::MetadataRequest;
    use vltava_protocol::wire::messages::produce::{
        PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceResponse,
    };

    /// Writes to a mock leader that answers with these codes. The error is `may_be_written`.
    async fn write_with(codes: &'static [ErrorCode]) -> Result<Option<Offset>, bool> {
        let mut codes = codes.iter();
        let address =
            testing::serve(&[(ApiKey::Metadata, 9), (ApiKey::Produce, 9)], move |asked| {
                if asked.key == ApiKey::Metadata {
                    let metadata = testing::metadata(&[(0, asked.port)], "t", &[0]);
                    return asked.answer::<MetadataRequest>(&metadata);
                }
                let answer = PartitionProduceResponse {
                    error_code: codes.next()?.code(),
                    ..Default::default()
                };
                let topic = TopicProduceResponse {
                    partition_responses: [answer].into_iter().collect(),
                    ..Default::default()
                };
                asked.answer::<ProduceRequest>(&ProduceResponse {
                    responses: [topic].into_iter().collect(),
                    ..Default::default()
                })
            });
        let cluster =
            &mut Cluster::new(&address.await, Settings::default(), Duration::from_secs(20));
        let written = write(cluster, &TopicPartition::new("t", 0), &Bytes::new(), 1).await;
        written.map_err(|unwritten| unwritten.may_be_written)
    }

    #[tokio::test]
    async fn a_duplicate_is_written_and_a_refusal_settles_only_its_own_attempt() {
        use ErrorCode::{DuplicateSequenceNumber, InvalidRecord, RequestTimedOut};
        assert_eq!(write_with(&[RequestTimedOut, DuplicateSequenceNumber]).await, Ok(None));
        assert_eq!(write_with(&[RequestTimedOut, InvalidRecord]).await, Err(true));
        assert_eq!(write_with(&[InvalidRecord]).await, Err(false));
    }
}
