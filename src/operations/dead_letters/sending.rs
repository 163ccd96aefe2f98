//! Writes the records of chosen letters to the partitions that they came from, and notes for each
//! letter whether its record was written, refused, or perhaps written.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::explained;
use super::letter::Chosen;
use super::report::Outcome;
use vltava_client::{ClientError, Cluster, produce};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, Offset, TopicPartition};
use vltava_protocol::wire::compression::Codec;
use vltava_protocol::wire::records::{BatchBuilder, RecordHeader};

/// A batch with several records has at most this size, which is that of Kafka's producer.
const BATCH_BYTES_MAX: usize = 16 << 10;
/// An upper bound for the lengths, offset and time of a record.
const RECORD_OVERHEAD_BYTES: usize = 32;
/// How long a leader waits for its followers.
const WRITE_TIMEOUT_MS: i32 = 10_000;

/// An idempotent producer, so that a retry does not double a batch.
pub(super) struct Producer {
    id: i64,
    epoch: i16,
    /// The sequence number of the next record in each partition.
    sequences: BTreeMap<TopicPartition, i32>,
}

impl Producer {
    /// Asks the cluster for a producer id.
    pub(super) async fn new(cluster: &mut Cluster) -> Result<Self, ClientError> {
        let created = produce::new_producer_id(cluster).await;
        let (id, epoch) = created.map_err(|error| explained(error, "This user cannot write"))?;
        Ok(Self { id, epoch, sequences: BTreeMap::new() })
    }

    /// Sends the records of `letters`, in their order within each partition, and sets their
    /// outcomes. Goes on after a refusal, but stops at a failure that may concern all batches. The
    /// remaining letters then stay `Ready`.
    pub(super) async fn send(
        &mut self,
        cluster: &mut Cluster,
        letters: &mut [&mut Chosen],
        now: Millis,
    ) -> Result<(), ClientError> {
        letters.sort_by(|a, b| a.letter.origin.cmp(&b.letter.origin));
        let mut rest = letters;
        while !rest.is_empty() {
            let (batch, later) = rest.split_at_mut(next_batch_len(rest));
            self.send_batch(cluster, batch, now).await?;
            rest = later;
        }
        Ok(())
    }

    /// Sends the records of `letters`, which all belong to one partition, as one batch.
    async fn send_batch(
        &mut self,
        cluster: &mut Cluster,
        letters: &mut [&mut Chosen],
        now: Millis,
    ) -> Result<(), ClientError> {
        let place = letters[0].letter.origin.place.clone();
        let batch = self.build_batch(&place, letters, now);

        let mut may_be_written = false;
        let written = cluster
            .retry(async |cluster| {
                let written = write_once(cluster, &place, &batch).await;
                may_be_written |= written.as_ref().is_err_and(may_have_written);
                written
            })
            .await;

        let Err(error) = written else {
            *self.sequences.entry(place).or_default() += letters.len() as i32;
            for one in letters {
                one.outcome = Outcome::Sent;
            }
            return Ok(());
        };

        let must_stop = may_be_written || error.is_retriable();
        let error = explained(error, &format!("{place} has not taken the records"));
        for one in letters {
            if may_be_written {
                one.outcome = Outcome::Uncertain;
            } else {
                one.outcome = Outcome::Refused;
                one.refusal = Some(error.to_string());
            }
        }
        if must_stop { Err(error) } else { Ok(()) }
    }

    /// Encodes the records of `letters` as the next batch for `place`, with the time `now`.
    fn build_batch(&self, place: &TopicPartition, letters: &[&mut Chosen], now: Millis) -> Bytes {
        // A large original may have fitted into its topic only because it was compressed.
        let is_large = record_bytes(letters[0]) > BATCH_BYTES_MAX;
        let codec = if is_large { Codec::Gzip } else { Codec::None };
        let sequence = self.sequences.get(place).copied().unwrap_or(0);

        let mut batch =
            BatchBuilder::new().compression(codec).producer(self.id, self.epoch, sequence);
        for content in letters.iter().map(|one| one.content()) {
            let headers = content
                .headers
                .iter()
                .map(|(name, value)| RecordHeader { key: name, value: value.as_deref() });
            batch.append_with_headers(
                now,
                content.key.as_deref(),
                content.value.as_deref(),
                headers,
            );
        }
        batch.build()
    }
}

/// How many of the first `letters` go into one batch. That is at least one.
fn next_batch_len(letters: &[&mut Chosen]) -> usize {
    let place = &letters[0].letter.origin.place;
    let mut bytes = 0;
    for (index, one) in letters.iter().enumerate() {
        bytes += record_bytes(one);
        if index > 0 && (bytes > BATCH_BYTES_MAX || one.letter.origin.place != *place) {
            return index;
        }
    }
    letters.len()
}

/// About how many bytes the record of a letter takes in a batch.
fn record_bytes(chosen: &Chosen) -> usize {
    RECORD_OVERHEAD_BYTES + chosen.content().parts().map(Bytes::len).sum::<usize>()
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
