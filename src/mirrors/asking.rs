//! A fetcher's requests to its source broker, other than the fetches of its session.
//!
//! A fetcher copies partitions from one broker of another cluster, the *source*. A [`Job`] is one
//! such partition, and a [`Halt`] is a reason to interrupt the work on it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::checking::OFFSETS;
use crate::fetching::Job;
use crate::leading::Halt;
use crate::retention::Retention;
use vltava_client::admin::transactions::producers_request;
use vltava_client::partition::{NAMED_VERSION_MAX, Target};
use vltava_client::{ClientError, Connection, fetch, offsets};
use vltava_log::removals::Removals;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::tag;
use vltava_protocol::types::{Millis, Offset, TopicPartition};
use vltava_protocol::wire::messages::fetch::FetchRequest;
use vltava_protocol::wire::records::{Batch, split};

const WAIT_MS: i32 = 100;
const RESPONSE_BYTES_MAX: i32 = 16 << 20;
/// The most attempts to fetch one batch. A response is empty while the source loads the batch from remote storage.
const ATTEMPTS: usize = 10;

impl From<ClientError> for Halt {
    fn from(error: ClientError) -> Self {
        Self::Problem(error.to_string())
    }
}

/// Converts an error code from the source cluster into a problem.
pub(super) fn check(code: i16) -> Result<(), Halt> {
    match ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError) {
        ErrorCode::None => Ok(()),
        code => Err(Halt::Problem(format!("The source returned {}.", code.name()))),
    }
}

/// The problem to report when a response lacks the batch at `offset`.
pub(super) fn no_batch(offset: Offset) -> Halt {
    Halt::Problem(format!(
        "Waiting for the source's batch at offset {offset}, to compare the logs."
    ))
}

fn target(job: &Job) -> Target<'_> {
    Target::new(job.led.source_name(), job.led.replica.id.partition).in_epoch(job.source_epoch)
}

/// Asks the source for the offset at `time`, with ListOffsets.
pub(super) async fn offset(
    connection: &Connection,
    job: &Job,
    time: Millis,
) -> Result<Offset, Halt> {
    let response = connection.ask(&offsets::request([(target(job), time)])).await?;
    let answer = response
        .topics
        .first()
        .and_then(|topic| topic.partitions.first())
        .ok_or(ErrorCode::UnknownServerError)?;
    check(answer.error_code)?;
    if OFFSETS.contains(&answer.offset) {
        Ok(answer.offset)
    } else {
        Err(Halt::Problem(format!("The source returned the invalid offset {}.", answer.offset)))
    }
}

/// Asks up to which offset a command, such as `delete-records`, has deleted each partition's records.
/// Only a source that runs Vltava tells, and the other partitions are missing in the result.
pub(super) async fn ordered_starts(
    connection: &Connection,
    jobs: &[&Job],
) -> Result<BTreeMap<TopicPartition, Offset>, ClientError> {
    let mut starts = BTreeMap::new();
    if jobs.is_empty() {
        return Ok(starts);
    }

    let mut request = offsets::request(jobs.iter().map(|job| (target(job), offsets::EARLIEST)));
    // A leader gives the reasons for its log start only to a reader with a replica id.
    request.replica_id = 0;
    for topic in connection.ask(&request).await?.topics {
        for answer in &topic.partitions {
            if let Some(removals) =
                answer.unknown_tags.get(tag::REMOVALS).and_then(Removals::decode)
            {
                let partition = TopicPartition::new(topic.name.as_str(), answer.partition_index);
                starts.insert(partition, removals.ordered_start.min(removals.start));
            }
        }
    }
    Ok(starts)
}

/// The producers whose transaction has begun before `offset`, and is still open at the source.
/// `None` if the source cannot tell, as Kafka before 2.8.
pub(super) async fn open_since_before(
    connection: &Connection,
    job: &Job,
    offset: Offset,
) -> Result<Option<BTreeSet<i64>>, Halt> {
    let response = match connection.ask(&producers_request(&[job.source_partition()])).await {
        Err(ClientError::Unsupported(_)) => return Ok(None),
        response => response?,
    };
    let answer = response
        .topics
        .first()
        .and_then(|topic| topic.partitions.first())
        .ok_or(ErrorCode::UnknownServerError)?;
    check(answer.error_code)?;

    let producers = answer.active_producers.iter();
    let open =
        producers.filter(|producer| (0..offset).contains(&producer.current_txn_start_offset));
    Ok(Some(open.map(|producer| producer.producer_id).collect()))
}

/// The retention settings of a topic; none if the source does not report them.
pub(super) async fn retention(
    connection: &Connection,
    topic: &str,
) -> Result<Option<Retention>, Halt> {
    Ok(Retention::from_response(connection.ask(&Retention::describe_request(topic)).await?))
}

/// A batch to ask for.
pub(super) struct Wanted<'a> {
    pub(super) job: &'a Job,
    /// An offset within the batch.
    pub(super) offset: Offset,
    /// The expected size of the batch, in bytes.
    pub(super) size: usize,
}

/// Fetches one batch of each `wanted` partition. `on_answer` gets the index in `wanted`, with the
/// batch or the error code. It is not called for a partition for which the source returns nothing.
pub(super) async fn batches(
    connection: &Connection,
    wanted: &[Wanted<'_>],
    mut on_answer: impl FnMut(usize, Result<Batch<'_>, i16>),
) -> Result<(), ClientError> {
    // The index in `wanted` of each partition without an answer, by its topic and number.
    let mut unanswered = wanted
        .iter()
        .enumerate()
        .map(|(index, Wanted { job, .. })| {
            ((job.led.source_name().to_owned(), job.led.replica.id.partition), index)
        })
        .collect_map();

    // A response may leave partitions out because of its size limit, but it has at least one batch,
    // however large. So repeat the fetch for the remaining partitions while that makes progress.
    while !unanswered.is_empty() {
        let request = request(unanswered.values().map(|index: &usize| &wanted[*index]));
        let version = connection.version_up_to::<FetchRequest>(NAMED_VERSION_MAX)?;
        let response = connection.send(&request, version).await?;
        let unanswered_before = unanswered.len();
        ClientError::check(response.error_code, None)?;

        for topic in response.responses {
            for data in topic.partitions {
                let records = data.records.unwrap_or_default();
                // Only the first batch counts. Without an error or a batch, ask again.
                let answer = match (data.error_code, split(&records).next()) {
                    (0, None) => continue,
                    (0, Some(batch)) => batch
                        .and_then(|batch| batch.check_crc().map(|()| batch))
                        .map_err(|error| error.code().code()),
                    (code, _) => Err(code),
                };
                if let Some(index) = unanswered.remove(&(topic.topic.clone(), data.partition_index))
                {
                    on_answer(index, answer);
                }
            }
        }

        if unanswered.len() == unanswered_before {
            break;
        }
    }
    Ok(())
}

fn request<'a>(wanted: impl Iterator<Item = &'a Wanted<'a>>) -> FetchRequest {
    let partitions = wanted.map(|Wanted { job, offset, size }| {
        target(job).read_from(*offset, i32::try_from(*size).unwrap_or(i32::MAX))
    });
    let max_bytes = RESPONSE_BYTES_MAX;
    FetchRequest { max_wait_ms: WAIT_MS, min_bytes: 1, max_bytes, ..fetch::request(partitions) }
}

/// Fetches the first batch that ends at `offset` or later. An empty response is never taken for a gap.
pub(super) async fn batch(
    connection: &Connection,
    job: &Job,
    offset: Offset,
) -> Result<Bytes, Halt> {
    for _ in 0..ATTEMPTS {
        let mut answered = None;
        let on_answer = |_, answer: Result<Batch<'_>, i16>| {
            answered = Some(answer.map(|batch| Bytes::copy_from_slice(batch.bytes())));
        };
        batches(connection, &[Wanted { job, offset, size: 1 }], on_answer).await?;
        match answered {
            Some(Ok(bytes)) => return Ok(bytes),
            Some(Err(code)) => check(code)?,
            None => {}
        }
    }
    Err(no_batch(offset))
}

/// The first batch of `bytes`.
pub(super) fn first_batch(bytes: &[u8]) -> Option<Batch<'_>> {
    Batch::parse(bytes).ok().flatten()
}
