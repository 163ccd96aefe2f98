//! Produce (0), versions 3–13.
//!
//! The batches are checked here (`produce_check`), and passed to their partitions before the request is
//! answered. So requests of one connection follow each other without waiting. Each partition gets its own result. v5
//! log start offset; v8 record errors (KIP-467); v10 the current leader (KIP-951); v13 topic ids (KIP-516).
//!
//! Better than Kafka on purpose: null records are refused with `INVALID_RECORD` instead of silence, and a leader
//! confirms that it still leads before it refuses a sequence number, because that error is fatal for a producer.
//!
//! The checks, in order, with the error of each. A partition gets the first that fails:
//!
//! ```text
//! who writes in a transaction may do so      TRANSACTIONAL_ID_AUTHORIZATION_FAILED
//! all its batches are one producer's         INVALID_PRODUCER_ID_MAPPING
//! the topic may be written to                TOPIC_AUTHORIZATION_FAILED
//! its replica is on this node                UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER
//! one batch, of format 2; zstd since v7      INVALID_RECORD, UNSUPPORTED_COMPRESSION_TYPE
//! acks are −1, 0 or 1                        INVALID_REQUIRED_ACKS
//! the topic is not the cluster's own         INVALID_TOPIC_EXCEPTION
//! this node leads                            NOT_LEADER_OR_FOLLOWER, KAFKA_STORAGE_ERROR
//! enough replicas are in sync (acks −1)      NOT_ENOUGH_REPLICAS
//! the batch and its records                  CORRUPT_MESSAGE, INVALID_RECORD, INVALID_TIMESTAMP, MESSAGE_TOO_LARGE …
//! their schema ids, if the topic asks        INVALID_RECORD; REQUEST_TIMED_OUT while the registry cannot be read
//! the partition takes it now                 REQUEST_TIMED_OUT, NOT_LEADER_OR_FOLLOWER; KAFKA_STORAGE_ERROR if stalled
//! the store takes it, if it is diskless      KAFKA_STORAGE_ERROR, POLICY_VIOLATION
//! its producer's state, in the partition     OUT_OF_ORDER_SEQUENCE_NUMBER, INVALID_PRODUCER_EPOCH, INVALID_TXN_STATE …
//! it overtakes no batch (`refused_batches`)  NOT_ENOUGH_REPLICAS
//! ```
//!
//! A duplicate batch (same producer, epoch and sequence numbers) is no error: the response has its offset. With
//! `acks=all` the response waits for all in-sync replicas: after the request's `timeout.ms` the error is
//! REQUEST_TIMED_OUT, and NOT_ENOUGH_REPLICAS_AFTER_APPEND if too few are left in sync. With `acks=0` there is no
//! response, and an error closes the connection.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use smallvec::SmallVec;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::Instant;

use super::produce_access::{self, Grants};
use super::produce_answer::ProduceAnswer;
use super::produce_check::{self, Check};
use super::produce_errors::{failure, note_failure, rejection, tell_leaders};
use crate::api::answer::{Answer, Pending};
use crate::api::clients::Use;
use crate::api::context::{Call, Head};
use crate::api::lost_topics;
use crate::api::refused_batches::{self, Sequence};
use crate::api::schemas::validation::Supplier;
use crate::api::table::decode;
use crate::api::time_slice::TimeSlice;
use crate::api::verification::{Supports, add_or_verify_with_retries};
use crate::api::{OWN_MEMORY_FROM, Refusal, deadline, frame, framed, permissions};
use vltava_log::append::Appended;
use vltava_log::producers::{Beginning, VerificationGuard};
use vltava_metadata::Image;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{
    METADATA_TOPIC, Millis, NONE, TopicIdPartition, Uuid, is_internal_topic,
};
use vltava_protocol::wire::codec::{Reader, Text};
use vltava_protocol::wire::messages::produce::{
    PartitionProduceData, PartitionProduceResponse, ProduceRequest, ProduceResponse,
    TopicProduceData, TopicProduceResponse,
};
use vltava_protocol::wire::records::{self, BatchHeader, Rejected, Validated};
use vltava_quotas::Kind;
use vltava_replicas::partition::append::{Acks, Append, AppendResult, Transactional, Verified};
use vltava_replicas::partition::replica::Replica;
use vltava_runtime::device::{CHECK_EVERY, Health};
use vltava_runtime::turns::pause_if_due;

/// The state of one partition's part of the request.
enum Started {
    /// Not started yet, because the time slice was over or its check has to wait. Includes the outcome of the topic's
    /// permission check.
    Later(Box<(PartitionProduceData, Result<(), ErrorCode>, Option<Check>)>),
    /// Passed to the partition, which replies when the batch is written.
    Sent {
        index: i32,
        replica: Arc<Replica>,
        answer: oneshot::Receiver<AppendResult>,
        sequence: Option<Sequence>,
    },
    Appended(i32, Appended),
    /// The batch was rejected, by the handler or by the partition.
    Refused(Box<PartitionProduceResponse>),
}

impl Started {
    /// Waits for the partition's reply, and for other replicas at most until `deadline`. True if the batch is written.
    ///
    /// `is_sure` turns false when this node cannot make sure that it still leads a partition. That may take seconds, so
    /// it is not tried again for the other partitions of the request.
    async fn wait(&mut self, deadline: Instant, is_sure: &mut bool) -> bool {
        if let Self::Sent { index, replica, answer, sequence } = self {
            let mut result = reply(replica, answer, deadline, sequence.is_some()).await;
            if let Err(error) = &result
                && error.code == ErrorCode::OutOfOrderSequenceNumber
            {
                *is_sure = *is_sure && replica.still_leads().await;
                if !*is_sure {
                    // A replaced leader lacks the batches that the new leader has accepted, so its sequence error may
                    // be wrong.
                    result = Err(ErrorCode::NotLeaderOrFollower.into());
                }
            }
            *self = match result {
                Ok(appended) => Self::Appended(*index, appended),
                Err(error) => Self::Refused(Box::new(failure(*index, replica, error))),
            };
        }
        matches!(self, Self::Appended(..))
    }
}

/// Waits for the reply of a partition. Its disk may hang, and then the actor cannot even refuse.
async fn reply(
    replica: &Replica,
    answer: &mut oneshot::Receiver<AppendResult>,
    deadline: Instant,
    is_idempotent: bool,
) -> AppendResult {
    match answer.try_recv() {
        Ok(result) => return result,
        Err(TryRecvError::Closed) => return Err(ErrorCode::NotLeaderOrFollower.into()),
        Err(TryRecvError::Empty) => {}
    }
    loop {
        // No timeout for a partition with a single replica: it either responds in time, or waits for free disk space.
        let deadline = Some(deadline).filter(|_| !replica.is_alone());
        let next = Instant::now() + CHECK_EVERY;
        if let Some(answered) =
            deadline::until(deadline.map_or(next, |at| at.min(next)), &mut *answer).await
        {
            return answered.unwrap_or(Err(ErrorCode::NotLeaderOrFollower.into()));
        }
        let device = replica.device();
        let is_hung = replica.device().health() == Health::Hung;
        if is_hung && !replica.leads() {
            return Err(ErrorCode::NotLeaderOrFollower.into());
        }
        // The batch may still be written. An idempotent producer repeats it without harm.
        if (device.is_stalled() && (is_idempotent || is_hung))
            || deadline.is_some_and(|at| at <= next)
        {
            return Err(ErrorCode::RequestTimedOut.into());
        }
    }
}

struct StartedTopic {
    /// The topic name in the request; none if the request names topics by id.
    name: Text,
    topic_id: Uuid,
    partitions: SmallVec<[Started; 1]>,
}

/// The parameters that apply to all partitions of the request.
#[derive(Clone, Copy)]
struct Terms<'a> {
    /// The number of replicas that must have the records: −1 all in-sync replicas, 1 the leader, 0 none.
    acks: i16,
    /// The transactional id, if a batch is in a transaction.
    transactional_id: Option<&'a Arc<str>>,
    /// The result of the checks on the whole request; an error applies to all partitions.
    granted: Result<(), ErrorCode>,
    /// Whether this broker has caught up with the schema registry since the request came.
    has_latest_schemas: bool,
}

pub(crate) fn handle(call: Call, reader: Reader) -> Result<Pending, Refusal> {
    let bytes = reader.remaining();
    let request: ProduceRequest = decode(&call, reader)?;
    // Charged before the next request is read, so that requests in a row cannot all exceed the quota.
    let throttle_ms = call.charge(Kind::Produce, bytes as f64);
    if call.context.policy.is_some() {
        let then = move |call, request, grants: &Grants| {
            start(call, request, (bytes, throttle_ms), Some(grants))
        };
        return Ok(produce_access::when_granted(call, request, then));
    }
    Ok(start(call, request, (bytes, throttle_ms), None))
}

/// Passes the batches to their partitions. Without `grants` the ACLs decide, which never have to wait.
fn start(
    call: Call,
    mut request: ProduceRequest,
    (bytes, throttle_ms): (usize, Millis),
    grants: Option<&Grants>,
) -> Pending {
    let image = call.context.image.load();
    let acks = request.acks;
    let timeout_ms = u64::try_from(request.timeout_ms).unwrap_or(0);
    let deadline = Instant::now() + Duration::from_millis(timeout_ms);
    let id: Option<Arc<str>> = request.transactional_id.as_deref().map(Into::into);
    let mut granted = produce_access::check_transaction(&call, id.as_deref(), &request, grants);
    if call.context.quotas.is_stopped(call.quota_client()) {
        // As for a full disk: producers retry.
        granted = granted.and(Err(ErrorCode::KafkaStorageError));
    }
    let terms = Terms { acks, transactional_id: id.as_ref(), granted, has_latest_schemas: false };
    // All partitions get their batch before any reply is awaited. So they write at the same time, and the batches of
    // the next request come behind these in every inbox.
    let mut topics = SmallVec::<[StartedTopic; 1]>::new();
    let mut slice = TimeSlice::default();
    let mut late = Vec::new();
    for (at, topic) in request.topic_data.iter_mut().enumerate() {
        let granted = grants.map(|grants| grants.topics[at]);
        if slice.is_over() {
            late.push((std::mem::take(topic), granted))
        } else {
            topics.push(start_topic(&call, &image, terms, granted, topic, &mut slice))
        }
    }
    if bytes >= OWN_MEMORY_FROM || call.session.collected.load(Ordering::Relaxed) > 0 {
        // The topic names borrow from the request frame, and would keep it in memory after the write or the upload.
        for topic in topics.iter_mut() {
            topic.name = Text::from(topic.name.as_str());
        }
    }
    let is_long = slice.is_over();
    if is_long {
        // The next request must not overtake this one.
        call.session.is_long.store(true, Ordering::Relaxed);
    }
    Box::pin(async move {
        if is_long {
            let transactional_id = id.as_ref();
            let terms = Terms { acks, transactional_id, granted, has_latest_schemas: false };
            start_late(&call, terms, &mut topics, late).await;
            call.session.is_long.store(false, Ordering::Relaxed);
        }
        let all_appended = wait_for_all(&call, &mut topics, deadline, is_long).await;
        if acks == 0 {
            // There is no response with `acks=0`. An error can only be reported by closing the connection.
            return if all_appended { Answer::Nothing } else { Answer::Close };
        }
        let throttle_ms = throttle_ms.max(call.charge_time());
        let throttle_time_ms = i32::try_from(throttle_ms).unwrap_or(i32::MAX);
        if all_appended {
            success(call.head(), &topics, throttle_time_ms)
        } else {
            let mut response = response(topics, throttle_time_ms);
            tell_leaders(&call, &mut response);
            frame::<ProduceRequest>(call.head(), &response)
        }
    })
}

/// Waits for the replies of all partitions. True if every batch is written.
async fn wait_for_all(
    call: &Call,
    topics: &mut [StartedTopic],
    deadline: Instant,
    is_long: bool,
) -> bool {
    let mut all_appended = true;
    let mut is_sure = true;
    for StartedTopic { name, topic_id, partitions } in topics {
        for started in partitions.iter_mut() {
            if is_long {
                pause_if_due().await;
            }
            let sent = if let Started::Sent { sequence, .. } = started { *sequence } else { None };
            all_appended &= started.wait(deadline, &mut is_sure).await;
            if let Started::Refused(response) = started {
                note_failure(call, (name.as_str(), *topic_id), sent, response);
            } else if let Started::Appended(index, _) = started {
                refused_batches::settle(call, (name.as_str(), *topic_id, *index), sent);
            }
        }
    }
    if is_long {
        pause_if_due().await;
    }
    all_appended
}

fn start_topic(
    call: &Call,
    image: &Image,
    mut terms: Terms<'_>,
    granted: Option<Result<(), ErrorCode>>,
    topic: &mut TopicProduceData,
    slice: &mut TimeSlice,
) -> StartedTopic {
    let by_id = call.version >= 13;
    let (name, topic_id) = if by_id {
        (image.topics.name(topic.topic_id).map_or("", |name| name), topic.topic_id)
    } else {
        let name = topic.name.as_str();
        (name, image.topics.id(name).unwrap_or(Uuid::ZERO))
    };
    let named = !name.is_empty() || !by_id;
    if let Some(granted) = granted {
        terms.granted = terms.granted.and(granted);
    } else if named
        && call.may_all(&permissions::PRODUCE, name, topic.partition_data.len()).known()
            != Some(true)
    {
        terms.granted = terms.granted.and(Err(permissions::PRODUCE.error));
    } else {
        terms.granted = terms.granted.and_then(|()| call.check_schemas_write(name));
    }
    let mut partitions: SmallVec<[Started; 1]> = SmallVec::new();
    for data in topic.partition_data.iter_mut() {
        partitions.push(if slice.ends() {
            Started::Later(Box::new((std::mem::take(data), terms.granted, None)))
        } else {
            start_partition(call, name, topic_id, terms, data, None)
        });
        if matches!(partitions.last(), Some(Started::Later(_))) {
            slice.cut();
        }
    }
    StartedTopic { name: std::mem::take(&mut topic.name), topic_id, partitions }
}

/// Starts the appends of the partitions that did not fit into the first time slice, one slice after the other.
async fn start_late(
    call: &Call,
    terms: Terms<'_>,
    topics: &mut SmallVec<[StartedTopic; 1]>,
    late: Vec<(TopicProduceData, Option<Result<(), ErrorCode>>)>,
) {
    let mut over = TimeSlice::default();
    over.cut();
    for (mut topic, granted) in late {
        pause_if_due().await;
        // The name borrows from the request frame.
        topic.name = Text::from(topic.name.as_str());
        topics.push(start_topic(
            call,
            &call.context.image.load(),
            terms,
            granted,
            &mut topic,
            &mut over,
        ));
    }
    let mut supplier = Supplier::default();
    for StartedTopic { name, topic_id, partitions } in topics.iter_mut() {
        let image = call.context.image.load_full();
        let name = if call.version >= 13 {
            image.topics.name(*topic_id).map_or("", |name| name)
        } else {
            name.as_str()
        };
        for started in partitions.iter_mut() {
            while let Started::Later(later) = started {
                let (data, granted, check) = &mut **later;
                let (supplied, check) = match check.take() {
                    Some(Check::Lacks(lack)) => {
                        (supplier.supply(&call.context, Some(lack)).await, None)
                    }
                    Some(Check::Heavy(replica)) => {
                        let records = data.records.clone().unwrap_or_default();
                        let is_latest = supplier.has_caught_up();
                        (
                            Ok(()),
                            Some(produce_check::aside(call, replica, records, is_latest).await),
                        )
                    }
                    other => (Ok(()), other),
                };
                let granted = granted.and(supplied);
                let has_latest_schemas = supplier.has_caught_up();
                let terms = Terms { granted, has_latest_schemas, ..terms };
                *started = start_partition(call, name, *topic_id, terms, data, check);
                pause_if_due().await;
            }
        }
    }
}

fn start_partition(
    call: &Call,
    name: &str,
    topic_id: Uuid,
    terms: Terms<'_>,
    data: &mut PartitionProduceData,
    check: Option<Check>,
) -> Started {
    let started = admit(call, name, topic_id, terms, data).and_then(|replica| {
        let context = &call.context;
        let records = data.records.clone().unwrap_or_default();
        let bytes = records.len();
        match check.unwrap_or_else(|| {
            produce_check::here(context, &replica, records, terms.has_latest_schemas)
        }) {
            Check::Done(Ok(checked)) => {
                send(call, replica, terms, checked).inspect(|_| data.records = None)
            }
            Check::Done(Err(rejected)) => {
                produce_check::count_refusal(context, &replica, bytes, &rejected);
                Err((None, rejected))
            }
            open => Ok(Started::Later(Box::new((std::mem::take(data), Ok(()), Some(open))))),
        }
    });
    started.unwrap_or_else(|(replica, rejected)| {
        let place = (name, topic_id, data.index);
        refused_batches::note(call, place, Sequence::in_request(data), rejected.code);
        Started::Refused(Box::new(rejection(data.index, replica.as_deref(), rejected)))
    })
}

type Refused = (Option<Arc<Replica>>, Rejected);

fn refused(replica: Option<&Arc<Replica>>, code: ErrorCode) -> Refused {
    (replica.cloned(), produce_check::rejected(code))
}

/// Runs all produce checks except record validation, and returns the partition's replica.
fn admit(
    call: &Call,
    name: &str,
    topic_id: Uuid,
    terms: Terms<'_>,
    data: &PartitionProduceData,
) -> Result<Arc<Replica>, Refused> {
    terms.granted.map_err(|code| refused(None, code))?;
    let unknown = if call.version >= 13 {
        ErrorCode::UnknownTopicId
    } else {
        ErrorCode::UnknownTopicOrPartition
    };
    let id = TopicIdPartition { topic_id, partition: data.index };
    let replica = call.context.replica(&id).map_err(|code| match code {
        ErrorCode::UnknownTopicOrPartition if name.is_empty() => refused(None, unknown),
        ErrorCode::UnknownTopicOrPartition if terms.transactional_id.is_some() => {
            refused(None, lost_topics::refusal(call, name, data.index))
        }
        code => refused(None, code),
    })?;
    let records = data.records.as_deref().unwrap_or_default();
    records::check_request(records, call.version).map_err(|rejected| (None, rejected))?;
    if !matches!(terms.acks, -1..=1) {
        return Err(refused(None, ErrorCode::InvalidRequiredAcks));
    }
    if is_internal_topic(name) || name == METADATA_TOPIC {
        return Err(refused(None, ErrorCode::InvalidTopicException));
    }
    replica.check_leader(NONE).map_err(|code| refused(Some(&replica), code))?;
    if replica.settings().is_mirrored && !vltava_runtime::faults::is_planted("mirror-takes-writes")
    {
        let (_, rejected) = refused(None, ErrorCode::PolicyViolation);
        let message = vltava_replicas::partition::append::MIRRORED.to_owned();
        return Err((None, Rejected { message, ..rejected }));
    }
    if let Some(message) = call.context.tenants.refusal(&replica, records) {
        let (_, rejected) = refused(None, ErrorCode::KafkaStorageError);
        return Err((None, Rejected { message, ..rejected }));
    }
    if terms.acks == -1 && !replica.has_enough_in_sync() {
        return Err(refused(Some(&replica), ErrorCode::NotEnoughReplicas));
    }
    if replica.device().is_stalled() {
        return Err(refused(Some(&replica), ErrorCode::KafkaStorageError));
    }
    Ok(replica)
}

/// Passes a checked batch to its partition.
fn send(
    call: &Call,
    replica: Arc<Replica>,
    terms: Terms<'_>,
    checked: Validated,
) -> Result<Started, Refused> {
    let bytes = checked.bytes.len();
    let count = checked.header.records_count;
    if checked.is_converted {
        replica.traffic().converted(count);
    }
    let (reply, answer) = oneshot::channel();
    let mut append = Append::from_client(checked.bytes, reply);
    if terms.acks != -1 {
        append.acks = Acks::Leader;
    }
    let index = replica.id.partition;
    let sequence = Sequence::of(&checked.header);
    let place = (replica.name.topic.as_str(), replica.id.topic_id, index);
    // Without a response there is no retry.
    append.may_overtake = terms.acks != 0
        && !vltava_runtime::faults::is_planted("disaster-batch-overtakes")
        && sequence.is_some_and(|batch| refused_batches::may_overtake(call, place, batch));
    if let Some(id) = terms.transactional_id
        && checked.header.is_transactional()
    {
        verify(call, id, &replica, &checked.header, &mut append);
    }
    let sent = match replica.is_diskless().then(|| call.context.partitions.diskless()) {
        None => replica.append(append),
        Some(Some(diskless)) => {
            replica.append_by_reference(diskless, checked.header, append).inspect(|()| {
                call.session.collected.fetch_add(bytes, Ordering::Relaxed);
            })
        }
        Some(None) => Err(ErrorCode::KafkaStorageError),
    };
    sent.map_err(|code| refused(Some(&replica), code))?;
    replica.traffic().records_in(bytes, count);
    call.uses(replica.id.topic_id, Use::Writes);
    Ok(Started::Sent { index, replica, answer, sequence })
}

/// Builds the callback with which the partition verifies a new transaction with its coordinator (KIP-890).
fn verify(
    call: &Call,
    id: &Arc<str>,
    replica: &Replica,
    header: &BatchHeader,
    append: &mut Append,
) {
    let supports = Supports::in_produce(call.version);
    let enabled = call.context.config.load().transaction_partition_verification_enable();
    if !enabled {
        append.verification_guard = VerificationGuard::Waived;
    }
    if !header.has_producer_id() || (!enabled && !supports.add_partition()) {
        return;
    }
    let beginning = Beginning {
        producer_id: header.producer_id,
        producer_epoch: header.producer_epoch,
        base_sequence: header.base_sequence,
        supports_epoch_bump: supports.add_partition(),
    };
    let context = call.context.clone();
    let id = id.clone();
    let name = (replica.name.clone(), replica.id.topic_id);
    let verify = Box::new(move |ended_by| -> Verified {
        Box::pin(async move {
            add_or_verify_with_retries(&context, &id, &beginning, name, supports, ended_by).await
        })
    });
    append.transaction = Some(Box::new(Transactional { beginning, verify }));
}

/// The response if all partitions were written: only offsets.
fn success(head: Head, topics: &[StartedTopic], throttle_time_ms: i32) -> Answer {
    let encode = || {
        let mut answer = ProduceAnswer::begin(head, topics.len())?;
        for StartedTopic { name, topic_id, partitions } in topics.iter() {
            answer.topic(name, *topic_id, partitions.len())?;
            for partition in partitions.iter() {
                if let Started::Appended(index, appended) = partition {
                    answer.partition(*index, appended);
                }
            }
            answer.end_topic();
        }
        Ok(answer.end(throttle_time_ms))
    };
    framed::<ProduceRequest>(head, encode())
}

/// The response if a partition has failed.
fn response(topics: SmallVec<[StartedTopic; 1]>, throttle_time_ms: i32) -> ProduceResponse {
    let partition = |started| match started {
        Started::Appended(index, appended) => PartitionProduceResponse {
            index,
            base_offset: appended.base_offset,
            log_append_time_ms: appended.append_time,
            log_start_offset: appended.log_start_offset,
            ..Default::default()
        },
        Started::Refused(response) => *response,
        // `Sent` does not occur once all partitions have replied.
        Started::Sent { index, replica, .. } => {
            failure(index, &replica, ErrorCode::NotLeaderOrFollower.into())
        }
        Started::Later(later) => {
            let (_, rejected) = refused(None, ErrorCode::NotLeaderOrFollower);
            rejection(later.0.index, None, rejected)
        }
    };
    let topic = |StartedTopic { name, topic_id, partitions }| TopicProduceResponse {
        name,
        topic_id,
        partition_responses: partitions.into_iter().map(partition).collect(),
        ..Default::default()
    };
    let responses = topics.into_iter().map(topic).collect();
    ProduceResponse { responses, throttle_time_ms, ..Default::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_replicas::partition::testing::{lead_with_follower, replica};

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_for_unresponsive_followers_only_once() {
        let replica = replica();
        lead_with_follower(&replica, 3);
        let begun = Instant::now();
        let mut is_sure = true;
        for index in 0..5 {
            let (reply, answer) = oneshot::channel();
            reply.send(Err(ErrorCode::OutOfOrderSequenceNumber.into())).unwrap();
            let mut started =
                Started::Sent { index, replica: replica.clone(), answer, sequence: None };
            assert!(!started.wait(begun, &mut is_sure).await);
            let Started::Refused(response) = started else {
                panic!("the partition has refused it")
            };
            assert_eq!(response.error_code, ErrorCode::NotLeaderOrFollower.code());
        }
        assert!(begun.elapsed() < Duration::from_secs(5));
    }
}
