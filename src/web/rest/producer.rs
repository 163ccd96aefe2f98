//! Writes the records of one call to a topic: with `acks=all`, in their order, and idempotently.
//!
//! Each partition has one batch in flight. A batch whose outcome is unknown is sent again with the same sequence
//! number. If the outcome stays unknown, the partition continues with another producer id. A refused record does not
//! fail the others.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::Duration;

use super::failure::{Failure, check};
use vltava_client::consumer::is_transient;
use vltava_client::partition::no_leader;
use vltava_client::partitioner::partition_of;
use vltava_client::{ClientError, Cluster, produce};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::random;
use vltava_protocol::types::{Millis, NodeId, Offset, PartitionId, TopicId, TopicPartition};
use vltava_protocol::wire::messages::init_producer_id::InitProducerIdRequest;
use vltava_protocol::wire::messages::produce::{
    BatchIndexAndErrorMessage, PartitionProduceResponse, ProduceRequest,
};
use vltava_protocol::wire::records::{BatchBuilder, RecordHeader};
use vltava_runtime::pause::Pause;

/// The last version of InitProducerId that every broker has without further settings.
const INIT_VERSION_MAX: i16 = 4;
/// The size at which a batch takes no more records.
const BATCH_BYTES: usize = 256 << 10;
/// How long a leader may wait for its followers, in ms, and how long batches are sent again.
const REPLICATION_MS: i32 = 10_000;
const RETRIES_MAX: Duration = Duration::from_secs(20);
/// How long a missing topic is waited for: the broker may be creating it.
const CREATION_MAX: Duration = Duration::from_secs(2);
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
    pub(super) offset: Offset,
    pub(super) timestamp: Millis,
}

/// A topic that the user may see.
pub(super) struct Target<'a> {
    name: &'a str,
    partitions: u32,
}

impl<'a> Target<'a> {
    /// Looks a topic up. As for any producer, the broker creates it if its settings and the user's rights allow that.
    pub(super) async fn find(cluster: &mut Cluster, name: &'a str) -> Result<Self, Failure> {
        let mut pause = Pause::until(CREATION_MAX);
        loop {
            let topics = cluster.metadata(Some(&[name.to_owned()]), true).await?.topics;
            let topic = topics.first().ok_or_else(|| Failure::missing("The topic"))?;
            let is_pending =
                ErrorCode::from_code(topic.error_code).is_some_and(ErrorCode::is_retriable);
            if !is_pending || !pause.again().await {
                check(topic.error_code, None)?;
                return Ok(Self {
                    name,
                    partitions: u32::try_from(topic.partitions.len()).unwrap_or(0).max(1),
                });
            }
        }
    }

    pub(super) fn check_partition(&self, partition: PartitionId) -> Result<PartitionId, Failure> {
        if u32::try_from(partition).is_ok_and(|partition| partition < self.partitions) {
            Ok(partition)
        } else {
            Err(Failure::new(
                40402,
                format!("The topic {} has no partition {partition}.", self.name),
            ))
        }
    }
}

/// A producer id, its epoch, and the sequence number of the next record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Sequence {
    id: i64,
    epoch: i16,
    next: i32,
}

/// The unwritten records of one partition, as indexes into the call's records.
#[derive(Debug, Default)]
struct Lane {
    batches: VecDeque<Vec<usize>>,
    sequence: Option<Sequence>,
    /// The error after which the first batch is retried. The batch may have been written despite it.
    doubt: Option<Failure>,
}

/// The outcome of each record; none while it is pending.
type Outcomes = Vec<Option<Result<Written, Failure>>>;
/// The answer for one partition.
type Response = Result<PartitionProduceResponse, ClientError>;

/// An idempotent producer. A dropped call leaves it consistent: the sequences of that call's partitions are dropped
/// with it.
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

    /// Writes the records, and returns the outcome of each.
    pub(super) async fn send(
        &mut self,
        cluster: &mut Cluster,
        target: &Target<'_>,
        records: &[Outgoing],
    ) -> Vec<Result<Written, Failure>> {
        let mut outcomes: Outcomes = vec![None; records.len()];
        let mut lanes = self.lanes(cluster, target, records, &mut outcomes);
        let mut fresh = self.fresh.take();
        let stop = write(cluster, target.name, records, (&mut lanes, &mut fresh), &mut outcomes)
            .await
            .err();
        for (partition, mut lane) in lanes {
            if let Some(stop) = &stop {
                lane.give_up(stop, &mut outcomes);
            }
            match lane.sequence {
                Some(sequence) => drop(
                    self.sequences.insert(TopicPartition::new(target.name, partition), sequence),
                ),
                None => fresh = None,
            }
        }
        self.fresh = fresh;
        if self.sequences.len() > SEQUENCES_MAX {
            *self = Self::new();
        }
        let unanswered = || Err(Failure::passing("The broker has not answered."));
        outcomes.into_iter().map(|outcome| outcome.unwrap_or_else(unanswered)).collect()
    }

    /// Puts the records into batches. Those without a key go to one partition, and to the next one in the next call.
    fn lanes(
        &mut self,
        cluster: &Cluster,
        target: &Target<'_>,
        records: &[Outgoing],
        outcomes: &mut Outcomes,
    ) -> BTreeMap<PartitionId, Lane> {
        self.turn = (self.turn + 1) % target.partitions;
        let turns = (0..target.partitions)
            .map(|step| ((self.turn + step) % target.partitions).cast_signed());
        let any =
            turns.into_iter().find(|one| cluster.leader(target.name, *one).is_some()).unwrap_or(0);
        let mut lanes = BTreeMap::<PartitionId, (Lane, usize)>::new();
        for (number, record) in records.iter().enumerate() {
            let by_key = || {
                record.key.as_ref().map(|key| partition_of(key, target.partitions).cast_signed())
            };
            let partition =
                match target.check_partition(record.partition.or_else(by_key).unwrap_or(any)) {
                    Ok(partition) => partition,
                    Err(failure) => {
                        outcomes[number] = Some(Err(failure));
                        continue;
                    }
                };
            let (lane, bytes) = lanes.entry(partition).or_insert_with(|| {
                let sequence = self.sequences.remove(&TopicPartition::new(target.name, partition));
                (Lane { sequence: sequence.or(self.fresh), ..Lane::default() }, 0)
            });
            *bytes += record.size();
            match lane.batches.back_mut().filter(|_| *bytes <= BATCH_BYTES) {
                Some(batch) => batch.push(number),
                None => {
                    lane.batches.push_back(vec![number]);
                    *bytes = record.size();
                }
            }
        }
        lanes.into_iter().map(|(partition, (lane, _))| (partition, lane)).collect_map()
    }
}

/// Sends batches to the leaders until none is left. After an error some may remain unsent.
async fn write(
    cluster: &mut Cluster,
    topic: &str,
    records: &[Outgoing],
    (lanes, fresh): (&mut BTreeMap<PartitionId, Lane>, &mut Option<Sequence>),
    outcomes: &mut Outcomes,
) -> Result<(), Failure> {
    let mut pause = Pause::until(RETRIES_MAX);
    while lanes.values().any(|lane| !lane.batches.is_empty()) {
        if lanes.values().any(|lane| lane.sequence.is_none()) {
            let new = new_sequence(cluster).await?;
            lanes.values_mut().for_each(|lane| lane.sequence = lane.sequence.or(Some(new)));
            *fresh = Some(new);
        }
        let mut setback = None;
        for (partition, response) in round(cluster, topic, records, lanes).await {
            let lane = lanes.get_mut(&partition);
            setback =
                lane.and_then(|lane| lane.take(partition, response, records, outcomes)).or(setback);
        }
        if let Some(setback) = setback {
            if !pause.again().await {
                return Err(setback);
            }
            cluster.metadata(Some(&[topic.to_owned()]), false).await?;
        }
    }
    Ok(())
}

async fn new_sequence(cluster: &mut Cluster) -> Result<Sequence, ClientError> {
    let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
    let asking = async |cluster: &mut Cluster| {
        let node = cluster.any().await?;
        let answer = node
            .send(&request, node.version_up_to::<InitProducerIdRequest>(INIT_VERSION_MAX)?)
            .await?;
        // Report a topic authorization error: only a user who may write to no topic gets no producer id.
        if answer.error_code == ErrorCode::ClusterAuthorizationFailed.code() {
            return Err(ClientError::Api(ErrorCode::TopicAuthorizationFailed.into()));
        }
        ClientError::check(answer.error_code, None)?;
        Ok(Sequence { id: answer.producer_id, epoch: answer.producer_epoch, next: 0 })
    };
    cluster.retry(asking).await
}

/// Sends the first pending batch of each partition to its leader, and returns a response for each.
async fn round(
    cluster: &mut Cluster,
    topic: &str,
    records: &[Outgoing],
    lanes: &BTreeMap<PartitionId, Lane>,
) -> Vec<(PartitionId, Response)> {
    let mut leaders = BTreeMap::<Option<NodeId>, Vec<_>>::new();
    for (&index, lane) in lanes {
        if let Some(batch) = lane.first_batch(records) {
            leaders.entry(cluster.leader(topic, index)).or_default().push((index, batch));
        }
    }
    let mut started = Vec::new();
    for (leader, data) in leaders {
        let partitions: Vec<_> = data.iter().map(|(index, _)| *index).collect();
        let request = produce::request((topic, TopicId::ZERO), data, REPLICATION_MS);
        let starting = async {
            let node = cluster.node(leader.ok_or_else(no_leader)?).await?;
            let version = node.version_up_to::<ProduceRequest>(produce::version_max(&request))?;
            let answer = node.start(&request, version)?;
            Ok::<_, ClientError>((node, answer))
        };
        started.push((partitions, starting.await));
    }
    let mut responses = Vec::new();
    for (partitions, started) in started {
        let answer = match started {
            Ok((_connection, answer)) => answer.wait().await,
            Err(error) => Err(error),
        };
        let (answer, why) = match answer {
            Ok(answer) => (answer.responses, "the response lacks the partition".to_owned()),
            Err(error) => (Vec::new(), error.to_string()),
        };
        let mut answers: HashMap<_, _> = answer
            .into_iter()
            .flat_map(|topic| topic.partition_responses)
            .map(|one| (one.index, one))
            .collect();
        let lost = || ClientError::api(ErrorCode::NetworkException.code(), Some(why.clone()));
        responses
            .extend(partitions.into_iter().map(|one| (one, answers.remove(&one).ok_or_else(lost))));
    }
    responses
}

impl Lane {
    fn first_batch(&self, records: &[Outgoing]) -> Option<bytes::Bytes> {
        let (numbers, Sequence { id, epoch, next }) = (self.batches.front()?, self.sequence?);
        let mut batch = BatchBuilder::new().producer(id, epoch, next);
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

    /// Handles the response to a partition's first batch. Returns the error if it needs a retry after a backoff.
    fn take(
        &mut self,
        partition: PartitionId,
        response: Response,
        records: &[Outgoing],
        outcomes: &mut Outcomes,
    ) -> Option<Failure> {
        let mut batch = self.batches.pop_front()?;
        let (error, culprits) = match response {
            Ok(answer) if answer.error_code == 0 => {
                for (offset, &number) in (answer.base_offset..).zip(&batch) {
                    let appended = Some(answer.log_append_time_ms).filter(|time| *time >= 0);
                    let timestamp = appended.unwrap_or(records[number].timestamp);
                    outcomes[number] = Some(Ok(Written { partition, offset, timestamp }));
                }
                let count = i32::try_from(batch.len()).unwrap_or(0);
                self.sequence = self
                    .sequence
                    .map(|one| Sequence { next: one.next.wrapping_add(count) & i32::MAX, ..one });
                self.doubt = None;
                return None;
            }
            Ok(answer) => {
                (ClientError::api(answer.error_code, answer.error_message), answer.record_errors)
            }
            Err(error) => (error, Vec::new()),
        };
        let code = error.code();
        let may_pass = is_transient(&error);
        let failure = Failure::from(error);
        // The batch may have been written, so its sequence number must not be reused: the next batch would be
        // acknowledged as a duplicate, and lost.
        let is_unclear = matches!(code, None | Some(ErrorCode::UnknownServerError));
        if may_pass || is_unclear || self.doubt.is_some() {
            self.batches.push_front(batch);
            self.doubt = Some(failure.clone());
            if !may_pass {
                self.give_up(&failure, outcomes);
            }
            return may_pass.then_some(failure);
        }
        match code {
            // The leader's state of this producer differs, as in a topic that was recreated.
            Some(ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId) => {
                self.batches.push_front(batch);
                self.sequence = None;
                return Some(failure);
            }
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

    /// Fails the records that the leader names, and sends the others again. If it names none, all fail.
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
                usize::try_from(culprit.batch_index).ok().and_then(|at| batch.get(at))
            {
                let own =
                    culprit.batch_index_error_message.map(|why| Failure::new(failure.code, why));
                outcomes[number] = Some(Err(own.unwrap_or_else(|| failure.clone())));
            }
        }
        batch.retain(|number| outcomes[*number].is_none());
        if batch.len() == count {
            batch.into_iter().for_each(|number| outcomes[number] = Some(Err(failure.clone())));
        } else if !batch.is_empty() {
            self.batches.push_front(batch);
        }
    }

    /// Fails all unwritten records of this partition.
    fn give_up(&mut self, failure: &Failure, outcomes: &mut Outcomes) {
        let mut doubt = self.doubt.take().map(|doubt| {
            Failure::new(
                doubt.code,
                format!("The record may or may not have been written: {}", doubt.message),
            )
        });
        self.sequence = self.sequence.filter(|_| doubt.is_none());
        for batch in self.batches.drain(..) {
            let failure = doubt.take().unwrap_or_else(|| failure.clone());
            batch.into_iter().for_each(|number| outcomes[number] = Some(Err(failure.clone())));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies these responses to a partition's batch of four records. The outcomes are offsets or error codes.
    fn after(responses: &[(ErrorCode, Option<i32>)]) -> (Lane, Vec<Option<Result<Offset, u32>>>) {
        let record = |_| Outgoing {
            partition: None,
            timestamp: 1,
            key: None,
            value: None,
            headers: Vec::new(),
        };
        let records: Vec<_> = (0..4).map(record).collect();
        let mut outcomes: Outcomes = vec![None; 4];
        let sequence = Some(Sequence { id: 9, epoch: 0, next: i32::MAX });
        let mut lane = Lane { batches: [vec![0, 1, 2, 3]].into(), sequence, doubt: None };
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
            lane.take(0, Ok(response), &records, &mut outcomes);
        }
        let short =
            |outcome: Result<Written, Failure>| outcome.map(|it| it.offset).map_err(|it| it.code);
        (lane, outcomes.into_iter().map(|outcome| outcome.map(short)).collect())
    }

    #[test]
    fn a_refused_record_fails_alone() {
        let (lane, outcomes) =
            after(&[(ErrorCode::InvalidRecord, Some(1)), (ErrorCode::None, None)]);
        assert_eq!(outcomes, [Ok(10), Err(40002), Ok(11), Ok(12)].map(Some));
        assert_eq!(lane.sequence.map(|one| one.next), Some(2), "sequence numbers wrap around");
        let (lane, outcomes) = after(&[(ErrorCode::MessageTooLarge, None); 3]);
        assert_eq!(
            (lane.batches, &outcomes[..2]),
            ([vec![1], vec![2, 3]].into(), &[Some(Err(413)), None][..])
        );
    }

    #[test]
    fn a_batch_that_may_have_been_written_never_gets_another_id() {
        let (lane, outcomes) = after(&[(ErrorCode::RequestTimedOut, None)]);
        assert_eq!((lane.sequence.map(|one| one.next), outcomes), (Some(i32::MAX), vec![None; 4]));
        let (lane, outcomes) =
            after(&[(ErrorCode::RequestTimedOut, None), (ErrorCode::UnknownProducerId, None)]);
        assert!(lane.batches.is_empty() && lane.sequence.is_none());
        assert!(outcomes.iter().all(|outcome| matches!(outcome, Some(Err(_)))));
        let (lane, _) = after(&[(ErrorCode::UnknownProducerId, None)]);
        assert_eq!((lane.batches.len(), lane.sequence), (1, None));
    }

    #[test]
    fn a_sequence_ends_with_an_error_of_unknown_kind() {
        let (lane, outcomes) = after(&[(ErrorCode::UnknownServerError, None)]);
        assert_eq!((lane.sequence, outcomes), (None, vec![Some(Err(50002)); 4]));
    }
}
