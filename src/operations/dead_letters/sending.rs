//! Writes the records of chosen letters to the partitions that they came from, and notes for each
//! letter whether its record was written, refused, or perhaps written.

use std::collections::BTreeMap;

use super::letter::Chosen;
use super::report::Outcome;
use crate::records::writing::{self, Producer};
use vltava_client::idempotence::Unwritten;
use vltava_client::{ClientError, Cluster};
use vltava_protocol::types::{Millis, TopicPartition};
use vltava_protocol::wire::compression::Codec;

/// A batch with several records has at most this size, which is that of Kafka's producer.
const BATCH_BYTES_MAX: usize = 16 << 10;

/// Sends the records of one step.
pub(super) struct Sender {
    producer: Producer,
    /// How many records the producer has written to each partition.
    written: BTreeMap<TopicPartition, u64>,
}

impl Sender {
    pub(super) async fn new(cluster: &mut Cluster) -> Result<Self, ClientError> {
        Ok(Self { producer: Producer::new(cluster).await?, written: BTreeMap::new() })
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
        // A large original may have fitted into its topic only because it was compressed.
        let is_large = letters[0].content().bytes() > BATCH_BYTES_MAX;
        let codec = if is_large { Codec::Gzip } else { Codec::None };
        let written = self.written.get(&place).copied().unwrap_or(0);
        let records = letters.iter().map(|one| (now, one.content()));
        let batch = self.producer.batch(written, codec, records);

        let Err(Unwritten { error, may_be_written }) =
            writing::write(cluster, &place, &batch).await
        else {
            *self.written.entry(place).or_default() += letters.len() as u64;
            for one in letters {
                one.outcome = Outcome::Sent;
            }
            return Ok(());
        };

        let must_stop = may_be_written || error.is_retriable();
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
}

/// How many of the first `letters` go into one batch. That is at least one.
fn next_batch_len(letters: &[&mut Chosen]) -> usize {
    let place = &letters[0].letter.origin.place;
    let mut bytes = 0;
    for (index, one) in letters.iter().enumerate() {
        bytes += one.content().bytes();
        if index > 0 && (bytes > BATCH_BYTES_MAX || one.letter.origin.place != *place) {
            return index;
        }
    }
    letters.len()
}
