//! Writes the records of one call to a topic: with `acks=all`, in their order, and idempotently.
//!
//! Each partition has one batch in flight. A batch whose outcome is unknown is sent again with the same sequence
//! number. If the outcome stays unknown, the partition continues with another producer id. A refused record does not
//! fail the others.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::Duration;

use super::failure::Failure;
use super::targets::Target;
use vltava_client::consumer::is_transient;
use vltava_client::idempotence::{Identity, stored_at};
use vltava_client::partitioner::partition_of;
use vltava_client::{ClientError, Cluster, produce};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::random;
use vltava_protocol::types::{Millis, Offset, PartitionId, TopicPartition};
use vltava_protocol::wire::messages::produce::{
    BatchIndexAndErrorMessage, PartitionProduceResponse,
};
use vltava_protocol::wire::records::{BatchBuilder, RecordHeader};
use vltava_runtime::pause::Pause;

/// The size at which a batch takes no more records.
const BATCH_BYTES: usize = 256 << 10;
/// How long a leader may wait for its followers, in ms.
const REPLICATION_MS: i32 = 10_000;
/// How long batches are sent again after errors.
const RETRIES_MAX: Duration = Duration::from_secs(20);
/// How many partitions a producer remembers.
const SEQUENCES_MAX: usize = 10_000;

/// A record to write.
pub(super) struct Outgoing {
    pub(super) partition: Option<PartitionId>,
    pub(super) timestamp: Millis,
    pub(super) key: Option<Vec<u8>>,
    pub(super) value: Option<Vec<u8>>,
    pub(super) headers: Vec<(String, Option<Vec<u8>>)>,
}

impl Outgoing {
    /// Estimates the record's size in a batch, in bytes.
    fn size(&self) -> usize {
        let size = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len);
        let headers = self.headers.iter().map(|(name, value)| name.len() + size(value));
        16 + size(&self.key) + size(&self.value) + headers.sum::<usize>()
    }
}

/// The position of a written record in its topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Written {
    pub(super) partition: PartitionId,
    /// −1 if the leader had the record already, and has not told where.
    pub(super) offset: Offset,
    pub(super) timestamp: Millis,
}

/// A producer id with its epoch, and how many records it has written to a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Sequence {
    identity: Identity,
    written: u64,
}

/// The unwritten records of one partition, as indexes into the call's records.
#[derive(Debug, Default)]
struct PartitionQueue {
    batches: VecDeque<Vec<usize>>,
    /// `None` if the partition needs a new producer id.
    sequence: Option<Sequence>,
    /// The error after which the first batch is retried. The batch may have been written despite it.
    unresolved_error: Option<Failure>,
}

/// The outcome of each record; none while it is pending.
type Outcomes = Vec<Option<Result<Written, Failure>>>;
/// The answer for one partition.
type Response = Result<PartitionProduceResponse, ClientError>;

/// An idempotent producer. A call takes the sequences of its partitions out of it, and puts them
/// back at its end. So a call that is dropped halfway leaves no sequence behind that may be stale.
pub(super) struct Producer {
    /// The latest producer id, with the sequence number 0. Only partitions in `sequences` have used it.
    fresh: Option<Sequence>,
    sequences: HashMap<TopicPartition, Sequence>,
    /// Chooses the partition for records without a key.
    turn: u32,
}

impl Producer {
    pub(super) fn new() -> Self {
        Self {
            fresh: None,
            sequences: HashMap::new(),
            turn: partition_of(&random::entropy(), u32::MAX),
        }
    }

    /// Writes the records, and returns the outcome of each, in the same order.
    pub(super) async fn send(
        &mut self,
        cluster: &mut Cluster,
        target: &Target<'_>,
        records: &[Outgoing],
    ) -> Vec<Result<Written, Failure>> {
        let mut outcomes: Outcomes = vec![None; records.len()];
        let mut queues = self.queue_records(cluster, target, records, &mut outcomes);
        // A partition that has not been written to starts with `fresh`. `stop` is the error that
        // has ended the writing early, if any.
        let mut fresh = self.fresh.take();
        let stop = write(cluster, target.name, records, &mut queues, &mut fresh, &mut outcomes)
            .await
            .err();

        // Fail what is still unsent, and remember each partition's sequence for the next call.
        for (partition, mut queue) in queues {
            if let Some(stop) = &stop {
                queue.give_up(stop, &mut outcomes);
            }
            match queue.sequence {
                Some(sequence) => {
                    self.sequences.insert(TopicPartition::new(target.name, partition), sequence);
                }
                // This partition has given up its producer id, which may be the one in `fresh`. It
                // must not start again with that id at the number 0, so the next call gets a new
                // id.
                None => fresh = None,
            }
        }
        self.fresh = fresh;

        // Bound the memory: starting over only costs a new producer id.
        if self.sequences.len() > SEQUENCES_MAX {
            *self = Self::new();
        }

        let unanswered = || Err(Failure::transient("The broker has not answered."));
        outcomes.into_iter().map(|outcome| outcome.unwrap_or_else(unanswered)).collect()
    }

    /// Chooses each record's partition, and puts the records into batches. A record for a partition
    /// that does not exist gets its failure in `outcomes`.
    ///
    /// Records without a key all go to one partition that has a leader, and in the next call to the
    /// next one.
    fn queue_records(
        &mut self,
        cluster: &Cluster,
        target: &Target<'_>,
        records: &[Outgoing],
        outcomes: &mut Outcomes,
    ) -> BTreeMap<PartitionId, PartitionQueue> {
        self.turn = (self.turn + 1) % target.partitions;
        let keyless_partition = (0..target.partitions)
            .map(|step| ((self.turn + step) % target.partitions).cast_signed())
            .find(|partition| cluster.leader(target.name, *partition).is_some())
            .unwrap_or(0);

        // Each queue comes with the size of its last batch.
        let mut queues = BTreeMap::<PartitionId, (PartitionQueue, usize)>::new();
        for (number, record) in records.iter().enumerate() {
            let partition = match (record.partition, &record.key) {
                (Some(partition), _) => partition,
                (None, Some(key)) => partition_of(key, target.partitions).cast_signed(),
                (None, None) => keyless_partition,
            };
            if let Err(failure) = target.check_partition(partition) {
                outcomes[number] = Some(Err(failure));
                continue;
            }

            let (queue, bytes) = queues.entry(partition).or_insert_with(|| {
                let earlier = self.sequences.remove(&TopicPartition::new(target.name, partition));
                let queue = PartitionQueue {
                    sequence: earlier.or(self.fresh),
                    ..PartitionQueue::default()
                };
                (queue, 0)
            });
            *bytes += record.size();
            match queue.batches.back_mut() {
                Some(batch) if *bytes <= BATCH_BYTES => batch.push(number),
                _ => {
                    queue.batches.push_back(vec![number]);
                    *bytes = record.size();
                }
            }
        }
        queues.into_iter().map(|(partition, (queue, _))| (partition, queue)).collect_map()
    }
}

/// Sends batches to the leaders until none is left. After an error some may remain unsent. If a
/// new producer id is needed, it is also stored in `fresh`, for partitions that later calls begin.
async fn write(
    cluster: &mut Cluster,
    topic: &str,
    records: &[Outgoing],
    queues: &mut BTreeMap<PartitionId, PartitionQueue>,
    fresh: &mut Option<Sequence>,
    outcomes: &mut Outcomes,
) -> Result<(), Failure> {
    let mut pause = Pause::until(RETRIES_MAX);
    while queues.values().any(|queue| !queue.batches.is_empty()) {
        // A partition without a sequence needs a new producer id.
        if queues.values().any(|queue| queue.sequence.is_none()) {
            let new = new_sequence(cluster).await?;
            for queue in queues.values_mut() {
                queue.sequence.get_or_insert(new);
            }
            *fresh = Some(new);
        }

        let mut retriable_error = None;
        for (partition, response) in send_round(cluster, topic, records, queues).await {
            if let Some(queue) = queues.get_mut(&partition)
                && let Some(error) = queue.handle_response(partition, response, records, outcomes)
            {
                retriable_error = Some(error);
            }
        }

        // The leader may have changed, so refresh the metadata before the retry.
        if let Some(error) = retriable_error {
            // Wait for the backoff, and give up if the time for retries is over.
            if !pause.again().await {
                return Err(error);
            }
            cluster.metadata(Some(&[topic.to_owned()]), false).await?;
        }
    }
    Ok(())
}

/// Gets a new producer id from any broker.
async fn new_sequence(cluster: &mut Cluster) -> Result<Sequence, ClientError> {
    match Identity::new(cluster).await {
        // Report a topic authorization error: only a user who may write to no topic gets no producer id.
        Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
            Err(ClientError::Api(ErrorCode::TopicAuthorizationFailed.into()))
        }
        identity => Ok(Sequence { identity: identity?, written: 0 }),
    }
}

/// Sends the first pending batch of each partition to its leader, and returns a response for each.
async fn send_round(
    cluster: &mut Cluster,
    topic: &str,
    records: &[Outgoing],
    queues: &BTreeMap<PartitionId, PartitionQueue>,
) -> Vec<(PartitionId, Response)> {
    let mut batches = BTreeMap::new();
    for (&index, queue) in queues {
        if let Some(batch) = queue.first_batch(records) {
            batches.insert(TopicPartition::new(topic, index), batch);
        }
    }

    // A partition without a response gets a network error, after which its batch is sent again.
    let unanswered = |error: ClientError| {
        ClientError::api(ErrorCode::NetworkException.code(), Some(error.to_string()))
    };
    let answers = produce::send_to_leaders(cluster, &batches, None, REPLICATION_MS).await;
    answers
        .into_iter()
        .map(|(place, answer)| (place.partition, answer.map_err(unanswered)))
        .collect()
}

impl PartitionQueue {
    /// Encodes the first pending batch. Returns `None` without a batch or a producer id.
    fn first_batch(&self, records: &[Outgoing]) -> Option<bytes::Bytes> {
        let numbers = self.batches.front()?;
        let Sequence { identity, written } = self.sequence?;
        let mut batch = identity.stamp(BatchBuilder::new(), written);
        for record in numbers.iter().map(|number| &records[*number]) {
            let headers = record.headers.iter().map(|(name, value)| RecordHeader {
                key: name.as_bytes(),
                value: value.as_deref(),
            });
            batch.append_with_headers(
                record.timestamp,
                record.key.as_deref(),
                record.value.as_deref(),
                headers,
            );
        }
        Some(batch.build())
    }

    /// Handles the response to a partition's first batch: stores the outcomes of its records, or
    /// puts it back for another attempt. Returns the error if that attempt must wait for a backoff.
    fn handle_response(
        &mut self,
        partition: PartitionId,
        response: Response,
        records: &[Outgoing],
        outcomes: &mut Outcomes,
    ) -> Option<Failure> {
        let mut batch = self.batches.pop_front()?;
        let (error, culprits) = match response {
            Ok(answer) => match stored_at(produce::base_offset(&answer)) {
                Ok(base_offset) => {
                    self.acknowledge(&batch, partition, base_offset, &answer, records, outcomes);
                    return None;
                }
                Err(error) => (error, answer.record_errors),
            },
            Err(error) => (error, Vec::new()),
        };

        let code = error.code();
        let is_retriable = is_transient(&error);
        let failure = Failure::from(error);

        // After these errors, and after any error that follows one of them (`unresolved_error`),
        // the batch may have been written. It can only be sent again as it is, or be given up with
        // its producer id: another batch with its sequence number would be acknowledged as a
        // duplicate, and lost.
        let is_unclear = matches!(code, None | Some(ErrorCode::UnknownServerError));
        if is_retriable || is_unclear || self.unresolved_error.is_some() {
            self.batches.push_front(batch);
            self.unresolved_error = Some(failure.clone());
            if !is_retriable {
                self.give_up(&failure, outcomes);
            }
            return is_retriable.then_some(failure);
        }

        match code {
            // The leader's state of this producer differs, as in a topic that was recreated.
            // Clearing the sequence makes `write` send the batch again under a new producer id.
            Some(ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId) => {
                self.batches.push_front(batch);
                self.sequence = None;
                return Some(failure);
            }
            // Try again in halves, until only the records that are too large on their own fail.
            Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge) if batch.len() > 1 => {
                self.batches.push_front(batch.split_off(batch.len() / 2));
                self.batches.push_front(batch);
                return None;
            }
            _ => {}
        }
        self.refuse(batch, culprits, &failure, outcomes);
        None
    }

    /// Stores the offsets of a batch that was written, and advances the sequence number.
    fn acknowledge(
        &mut self,
        batch: &[usize],
        partition: PartitionId,
        base_offset: Option<Offset>,
        answer: &PartitionProduceResponse,
        records: &[Outgoing],
        outcomes: &mut Outcomes,
    ) {
        for (index, &number) in (0..).zip(batch) {
            let offset = base_offset.map_or(-1, |base_offset| base_offset + index);
            let has_append_time = answer.log_append_time_ms >= 0;
            let timestamp =
                if has_append_time { answer.log_append_time_ms } else { records[number].timestamp };
            outcomes[number] = Some(Ok(Written { partition, offset, timestamp }));
        }

        if let Some(sequence) = &mut self.sequence {
            sequence.written += batch.len() as u64;
        }
        self.unresolved_error = None;
    }

    /// Handles a `batch`, a list of indexes into `outcomes`, that the leader has refused. Fails the
    /// records that the leader names as `culprits`, and sends the others again. If it names none,
    /// all fail.
    fn refuse(
        &mut self,
        mut batch: Vec<usize>,
        culprits: Vec<BatchIndexAndErrorMessage>,
        failure: &Failure,
        outcomes: &mut Outcomes,
    ) {
        let count = batch.len();
        for culprit in culprits {
            if let Some(&number) =
                usize::try_from(culprit.batch_index).ok().and_then(|index| batch.get(index))
            {
                let specific =
                    culprit.batch_index_error_message.map(|why| Failure::new(failure.code, why));
                let failure = specific.unwrap_or_else(|| failure.clone());
                outcomes[number] = Some(Err(failure));
            }
        }

        batch.retain(|number| outcomes[*number].is_none());
        if batch.len() == count {
            for number in batch {
                outcomes[number] = Some(Err(failure.clone()));
            }
        } else if !batch.is_empty() {
            self.batches.push_front(batch);
        }
    }

    /// Fails all unwritten records of this partition. If the first batch may have been written, its
    /// records are told so, and the partition gives up its producer id.
    fn give_up(&mut self, failure: &Failure, outcomes: &mut Outcomes) {
        let mut unresolved_error = self.unresolved_error.take().map(|unresolved_error| {
            Failure::new(
                unresolved_error.code,
                format!(
                    "The record may or may not have been written: {}",
                    unresolved_error.message
                ),
            )
        });
        if unresolved_error.is_some() {
            self.sequence = None;
        }

        for batch in self.batches.drain(..) {
            let failure = unresolved_error.take().unwrap_or_else(|| failure.clone());
            for number in batch {
                outcomes[number] = Some(Err(failure.clone()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::wire::records::BatchHeader;

    /// Applies these responses to a partition's batch of four records. The outcomes are offsets or error codes.
    fn after(
        responses: &[(ErrorCode, Option<i32>)],
    ) -> (PartitionQueue, Vec<Option<Result<Offset, u32>>>) {
        let record = |_| Outgoing {
            partition: None,
            timestamp: 1,
            key: None,
            value: None,
            headers: Vec::new(),
        };
        let records: Vec<_> = (0..4).map(record).collect();
        let mut outcomes: Outcomes = vec![None; 4];
        let identity = Identity { id: 9, epoch: 0 };
        let sequence = Some(Sequence { identity, written: i32::MAX as u64 });
        let mut queue =
            PartitionQueue { batches: [vec![0, 1, 2, 3]].into(), sequence, unresolved_error: None };
        for (code, culprit) in responses {
            let culprits = culprit
                .map(|batch_index| BatchIndexAndErrorMessage { batch_index, ..Default::default() });
            let error_code = code.code();
            let record_errors = culprits.into_iter().collect();
            let response = PartitionProduceResponse {
                error_code,
                record_errors,
                base_offset: 10,
                ..Default::default()
            };
            queue.handle_response(0, Ok(response), &records, &mut outcomes);
        }
        let short =
            |outcome: Result<Written, Failure>| outcome.map(|it| it.offset).map_err(|it| it.code);
        (queue, outcomes.into_iter().map(|outcome| outcome.map(short)).collect())
    }

    /// The sequence number that the partition's next batch gets.
    fn next_sequence(queue: &PartitionQueue) -> Option<i32> {
        let Sequence { identity, written } = queue.sequence?;
        let mut batch = identity.stamp(BatchBuilder::new(), written);
        batch.append(1, None, None);
        Some(BatchHeader::parse(&batch.build()).ok()??.base_sequence)
    }

    #[test]
    fn a_duplicate_is_written_without_an_offset() {
        let (queue, outcomes) = after(&[(ErrorCode::DuplicateSequenceNumber, None)]);
        assert_eq!((next_sequence(&queue), outcomes), (Some(3), vec![Some(Ok(-1)); 4]));
    }

    #[test]
    fn a_refused_record_fails_alone() {
        let (queue, outcomes) =
            after(&[(ErrorCode::InvalidRecord, Some(1)), (ErrorCode::None, None)]);
        assert_eq!(outcomes, [Ok(10), Err(40002), Ok(11), Ok(12)].map(Some));
        assert_eq!(next_sequence(&queue), Some(2), "sequence numbers wrap around");
        let (queue, outcomes) = after(&[(ErrorCode::MessageTooLarge, None); 3]);
        assert_eq!(
            (queue.batches, &outcomes[..2]),
            ([vec![1], vec![2, 3]].into(), &[Some(Err(413)), None][..])
        );
    }

    #[test]
    fn a_batch_that_may_have_been_written_never_gets_another_id() {
        let (queue, outcomes) = after(&[(ErrorCode::RequestTimedOut, None)]);
        assert_eq!((next_sequence(&queue), outcomes), (Some(i32::MAX), vec![None; 4]));
        let (queue, outcomes) =
            after(&[(ErrorCode::RequestTimedOut, None), (ErrorCode::UnknownProducerId, None)]);
        assert!(queue.batches.is_empty() && queue.sequence.is_none());
        assert!(outcomes.iter().all(|outcome| matches!(outcome, Some(Err(_)))));
        let (queue, _) = after(&[(ErrorCode::UnknownProducerId, None)]);
        assert_eq!((queue.batches.len(), queue.sequence), (1, None));
    }

    #[test]
    fn a_sequence_ends_with_an_error_of_unknown_kind() {
        let (queue, outcomes) = after(&[(ErrorCode::UnknownServerError, None)]);
        assert_eq!((queue.sequence, outcomes), (None, vec![Some(Err(50002)); 4]));
    }
}
