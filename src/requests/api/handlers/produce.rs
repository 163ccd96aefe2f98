//! Produce (0), versions 3–13.
//!
//! The batches are checked here (`produce_check`), and passed to their partitions before anything
//! is awaited. So the requests of one connection follow each other without waiting. Each partition
//! gets its own result.
//!
//! v5 adds the log start offset; v8 record errors (KIP-467); v10 the current leader (KIP-951); v13
//! topic ids (KIP-516).
//!
//! [`start`] does all that needs no waiting: for each partition [`admit`], the check of the batch,
//! and [`send`]. The future that it returns waits for the partitions' replies. If a request is too
//! large for one time slice, or a check has to wait, the remaining partitions are deferred, and the
//! future first starts those ([`start_deferred`]).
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
//! it is no mirror; its tenant has room       POLICY_VIOLATION, KAFKA_STORAGE_ERROR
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

use bytes::BytesMut;
use smallvec::SmallVec;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::Instant;

use super::produce_access::{self, Grants};
use super::produce_answer::ProduceAnswer;
use super::produce_check::{self, Check};
use super::produce_errors::{failure, fill_in_leaders, note_failure, rejection};
use super::produce_transaction::attach_verification;
use crate::api::answer::{Answer, Pending};
use crate::api::clients::Use;
use crate::api::context::{Call, Head};
use crate::api::refused_batches::{self, Sequence};
use crate::api::schemas::validation::SchemaLoader;
use crate::api::table::decode;
use crate::api::time_slice::TimeSlice;
use crate::api::undo::lost_topics;
use crate::api::{
    OWN_MEMORY_FROM, Refusal, additions, deadline, diskless, frame, framed, permissions,
};
use vltava_log::append::Appended;
use vltava_metadata::Image;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{
    METADATA_TOPIC, Millis, NONE, TopicIdPartition, Uuid, is_internal_topic,
};
use vltava_protocol::wire::codec::{EncodeError, Reader, Text};
use vltava_protocol::wire::messages::produce::{
    PartitionProduceData, PartitionProduceResponse, ProduceRequest, ProduceResponse,
    TopicProduceData, TopicProduceResponse,
};
use vltava_protocol::wire::records::{self, Rejected, Validated};
use vltava_quotas::Kind;
use vltava_replicas::partition::append::{Acks, Append, AppendResult};
use vltava_replicas::partition::replica::Replica;
use vltava_runtime::device::{CHECK_EVERY, Health};
use vltava_runtime::turns::pause_if_due;

/// How far the batch for one partition has come.
enum BatchState {
    /// Not passed on yet, because the time slice was over or the batch's check has to wait.
    Later(Box<Deferred>),
    /// Passed to the partition, which replies when the batch is written.
    Sent {
        index: i32,
        replica: Arc<Replica>,
        answer: oneshot::Receiver<AppendResult>,
        /// `None` if the producer is not idempotent.
        sequence: Option<Sequence>,
        /// Whether a gap before the batch may only mean that it has come before an earlier one.
        may_be_early: bool,
    },
    /// Written to the partition with this index.
    Appended(i32, Appended),
    /// The batch was rejected, by the handler or by the partition.
    Refused(Box<PartitionProduceResponse>),
}

/// A batch that is passed to its partition later.
struct Deferred {
    data: PartitionProduceData,
    /// The result of the permission checks for the request and the batch's topic.
    granted: Result<(), ErrorCode>,
    /// What the check of the batch waits for; `None` if it has not begun.
    check: Option<Check>,
}

/// A topic that the first time slice did not reach, and the policy server's decision about it, if
/// there is a server.
type DeferredTopic = (TopicProduceData, Option<Result<(), ErrorCode>>);

impl BatchState {
    /// If the batch was sent, waits for the partition's reply, and for other replicas at most until
    /// `deadline`. Returns whether the batch is written.
    ///
    /// `may_confirm_leadership` turns false when this node cannot confirm that it still leads a
    /// partition. That may take seconds, so it is not tried again for the other partitions of the
    /// request.
    async fn wait(&mut self, deadline: Instant, may_confirm_leadership: &mut bool) -> bool {
        if let Self::Sent { index, replica, answer, sequence, may_be_early } = self {
            let mut result = wait_for_reply(replica, answer, deadline, sequence.is_some()).await;

            let is_out_of_order =
                matches!(&result, Err(error) if error.code == ErrorCode::OutOfOrderSequenceNumber);
            if is_out_of_order && *may_be_early {
                // After a sequence error librdkafka numbers its unanswered batches anew, and so
                // doubles those that the log has. Like an unknown producer, it retries them first.
                result = Err(ErrorCode::UnknownProducerId.into());
            } else if is_out_of_order {
                // The error is fatal for the producer, and may be wrong if this node has been
                // replaced as the leader: it then lacks the batches that the new leader has accepted.
                *may_confirm_leadership = *may_confirm_leadership && replica.still_leads().await;
                if !*may_confirm_leadership {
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

/// Waits for the reply of a partition to an append.
///
/// If the partition's disk hangs, its actor cannot even refuse the batch. So the wait is
/// interrupted at intervals to look at the disk.
async fn wait_for_reply(
    replica: &Replica,
    answer: &mut oneshot::Receiver<AppendResult>,
    deadline: Instant,
    is_idempotent: bool,
) -> AppendResult {
    // A reply that is there already needs no timer.
    match answer.try_recv() {
        Ok(result) => return result,
        Err(TryRecvError::Closed) => return Err(ErrorCode::NotLeaderOrFollower.into()),
        Err(TryRecvError::Empty) => {}
    }

    loop {
        // A partition with a single replica has no follower to wait for, and gets no timeout: it
        // either responds in time, or waits for free disk space.
        let deadline = if replica.is_alone() { None } else { Some(deadline) };
        let next_check = Instant::now() + CHECK_EVERY;
        let wake_at = deadline.map_or(next_check, |deadline| deadline.min(next_check));
        if let Some(reply) = deadline::until(wake_at, &mut *answer).await {
            return reply.unwrap_or(Err(ErrorCode::NotLeaderOrFollower.into()));
        }

        // No reply yet. The disk is stalled if a write has waited for seconds while another disk
        // works, and hung if it has not responded for `log.dir.response.timeout.ms`.
        let device = replica.device();
        let is_hung = device.health() == Health::Hung;
        if is_hung && !replica.leads() {
            return Err(ErrorCode::NotLeaderOrFollower.into());
        }

        // The batch may still be written. An idempotent producer repeats it without harm, so it is
        // told as soon as the disk stalls. Any other producer waits until the disk counts as hung.
        let gives_up_on_disk = device.is_stalled() && (is_idempotent || is_hung);
        let is_past_deadline = deadline == Some(wake_at);
        if gives_up_on_disk || is_past_deadline {
            return Err(ErrorCode::RequestTimedOut.into());
        }
    }
}

/// The batches for one topic of the request.
struct TopicBatches {
    /// The topic name in the request; empty if the request names topics by id.
    name: Text,
    topic_id: Uuid,
    partitions: SmallVec<[BatchState; 1]>,
}

/// The parameters that apply to all partitions of the request.
#[derive(Clone, Copy)]
struct BatchContext<'a> {
    /// The number of replicas that must have the records: −1 all in-sync replicas, 1 the leader, 0 none.
    acks: i16,
    /// The transactional id, if a batch is in a transaction.
    transactional_id: Option<&'a Arc<str>>,
    /// The result of the checks so far, of the whole request and of the topic. An error applies to
    /// all their partitions.
    granted: Result<(), ErrorCode>,
    /// Whether this broker has caught up with the schema registry since the request came.
    has_latest_schemas: bool,
}

/// Starts a Produce request. Its batches are passed on before this returns, unless a policy server
/// must be asked first.
pub(crate) fn handle(call: Call, reader: Reader) -> Result<Pending, Refusal> {
    let bytes = reader.remaining();
    let request: ProduceRequest = decode(&call, reader)?;
    // Charged before the next request is read, so that requests in a row cannot all exceed the quota.
    let throttle_ms = call.charge(Kind::Produce, bytes as f64);

    if call.context.policy.is_some() {
        return Ok(produce_access::when_granted(
            call,
            request,
            move |call, request, grants: &Grants| {
                start(call, request, bytes, throttle_ms, Some(grants))
            },
        ));
    }
    Ok(start(call, request, bytes, throttle_ms, None))
}

/// Passes the batches to their partitions, and returns the future that waits for their replies and
/// builds the response.
///
/// `bytes` is the size of the request's body, and `throttle_ms` the throttle time for these bytes.
/// `grants` are the decisions of a policy server. Without them the ACLs decide, which never have to
/// wait.
fn start(
    call: Call,
    mut request: ProduceRequest,
    bytes: usize,
    throttle_ms: Millis,
    grants: Option<&Grants>,
) -> Pending {
    let image = call.context.image.load();
    let acks = request.acks;
    let timeout_ms = u64::try_from(request.timeout_ms).unwrap_or(0);
    let deadline = Instant::now() + Duration::from_millis(timeout_ms);

    // The checks that concern the whole request. Their error goes to every partition.
    let transactional_id: Option<Arc<str>> = request.transactional_id.as_deref().map(Into::into);
    let mut granted =
        produce_access::check_transaction(&call, transactional_id.as_deref(), &request, grants);
    if call.context.quotas.is_stopped(call.quota_client()) {
        // The quotas stop this client for now. It gets the error of a full disk, after which
        // producers retry.
        granted = granted.and(Err(ErrorCode::KafkaStorageError));
    }
    // The schema registry has not been asked for its latest schemas on behalf of this request yet.
    let batch_context = BatchContext {
        acks,
        transactional_id: transactional_id.as_ref(),
        granted,
        has_latest_schemas: false,
    };

    // All partitions get their batch before any reply is awaited. So they write at the same time, and the batches of
    // the next request come behind these in every inbox.
    let mut topics = SmallVec::<[TopicBatches; 1]>::new();
    // What is left when the time slice is over is deferred.
    let mut time_slice = TimeSlice::default();
    let mut deferred_topics = Vec::new();
    for (index, topic) in request.topic_data.iter_mut().enumerate() {
        let topic_grant = grants.map(|grants| grants.topics[index]);
        if time_slice.is_over() {
            deferred_topics.push((std::mem::take(topic), topic_grant));
        } else {
            topics.push(start_topic(
                &call,
                &image,
                batch_context,
                topic_grant,
                topic,
                &mut time_slice,
            ));
        }
    }
    detach_names_from_frame(&call, bytes, &mut topics);

    let has_deferred = time_slice.is_over();
    if has_deferred {
        // The connection's next request must not overtake the deferred batches.
        call.session.blocks_next_request.store(true, Ordering::Relaxed);
    }

    Box::pin(async move {
        if has_deferred {
            // The first `batch_context` borrowed from outside this future.
            let batch_context = BatchContext {
                acks,
                transactional_id: transactional_id.as_ref(),
                granted,
                has_latest_schemas: false,
            };
            add_deferred_topics(&call, batch_context, &mut topics, deferred_topics).await;
            start_deferred(&call, batch_context, &mut topics).await;
            call.session.blocks_next_request.store(false, Ordering::Relaxed);
        }

        let all_appended = wait_for_all(&call, &mut topics, deadline, has_deferred).await;
        if acks == 0 {
            // There is no response with `acks=0`. An error can only be reported by closing the connection.
            return if all_appended { Answer::Nothing } else { Answer::Close };
        }
        respond(&call, topics, all_appended, throttle_ms)
    })
}

/// Lets the request's frame of `bytes` be freed as soon as its batches are written or uploaded, if
/// it is large or has batches of a diskless topic. The topic names borrow from the frame, and would
/// keep it in memory, so they are copied.
fn detach_names_from_frame(call: &Call, bytes: usize, topics: &mut [TopicBatches]) {
    if bytes >= OWN_MEMORY_FROM || call.session.diskless_bytes.load(Ordering::Relaxed) > 0 {
        for topic in topics {
            topic.name = Text::from(topic.name.as_str());
        }
    }
}

/// Encodes the response. `throttle_ms` is the throttle time for the request's bytes.
fn respond(
    call: &Call,
    topics: SmallVec<[TopicBatches; 1]>,
    all_appended: bool,
    throttle_ms: Millis,
) -> Answer {
    // The client is throttled for its bytes or for its thread time, whichever takes longer.
    let throttle_ms = throttle_ms.max(call.charge_time());
    let throttle_time_ms = i32::try_from(throttle_ms).unwrap_or(i32::MAX);
    if all_appended {
        return encode_success(call.head(), &topics, throttle_time_ms);
    }

    let mut response = response_with_errors(topics, throttle_time_ms);
    fill_in_leaders(call, &mut response);
    frame::<ProduceRequest>(call.head(), &response)
}

/// Waits for the replies of all partitions, and returns whether every batch is written. A request
/// that `is_long` yields its thread at intervals.
async fn wait_for_all(
    call: &Call,
    topics: &mut [TopicBatches],
    deadline: Instant,
    is_long: bool,
) -> bool {
    let mut all_appended = true;
    // Before a sequence error is sent, `wait` confirms that this node still leads. That can take
    // seconds, so after one failure this flag keeps it from trying for the other partitions.
    let mut may_confirm_leadership = true;
    for TopicBatches { name, topic_id, partitions } in topics {
        for batch in partitions.iter_mut() {
            if is_long {
                pause_if_due().await;
            }
            // Read before the wait, which replaces the batch's state.
            let sequence =
                if let BatchState::Sent { sequence, .. } = batch { *sequence } else { None };
            all_appended &= batch.wait(deadline, &mut may_confirm_leadership).await;

            // Remember a refused batch, so that no later batch of the producer overtakes it. An
            // appended batch settles the producer's refusals up to its sequence number.
            match batch {
                BatchState::Refused(response) => {
                    note_failure(call, name.as_str(), *topic_id, sequence, response)
                }
                BatchState::Appended(index, _) => {
                    refused_batches::settle(call, (name.as_str(), *topic_id, *index), sequence)
                }
                BatchState::Later(_) | BatchState::Sent { .. } => {}
            }
        }
    }

    if is_long {
        pause_if_due().await;
    }
    all_appended
}

/// Checks the permission for one topic, and starts its batches until `time_slice` is over. The remaining
/// batches are deferred.
///
/// `policy_grant` is the policy server's decision about the topic. Without one, the ACLs are
/// checked here.
fn start_topic(
    call: &Call,
    image: &Image,
    mut batch_context: BatchContext<'_>,
    policy_grant: Option<Result<(), ErrorCode>>,
    topic: &mut TopicProduceData,
    time_slice: &mut TimeSlice,
) -> TopicBatches {
    let by_id = call.version >= 13;
    let (name, topic_id) = if by_id {
        (image.topics.name(topic.topic_id).map_or("", |name| name), topic.topic_id)
    } else {
        let name = topic.name.as_str();
        (name, image.topics.id(name).unwrap_or(Uuid::ZERO))
    };

    // An unknown id has no name to check. Its batches are refused later, because there is no
    // replica.
    let has_name = !name.is_empty() || !by_id;
    if let Some(policy_grant) = policy_grant {
        batch_context.granted = batch_context.granted.and(policy_grant);
    } else if has_name && !acls_allow_write(call, name, topic.partition_data.len()) {
        batch_context.granted = batch_context.granted.and(Err(permissions::PRODUCE.error));
    } else {
        // The ACLs allow the write. But whoever writes to the schema registry's topic could remove
        // masks, and so must be allowed to see all masked fields.
        batch_context.granted = batch_context.granted.and_then(|()| call.check_schemas_write(name));
    }

    let mut partitions: SmallVec<[BatchState; 1]> = SmallVec::new();
    for data in topic.partition_data.iter_mut() {
        partitions.push(if time_slice.ends() {
            BatchState::Later(Box::new(Deferred {
                data: std::mem::take(data),
                granted: batch_context.granted,
                check: None,
            }))
        } else {
            start_partition(call, name, topic_id, batch_context, data, None)
        });
        // Once a batch is deferred, all later ones are too, so that they keep their order.
        if matches!(partitions.last(), Some(BatchState::Later(_))) {
            time_slice.cut();
        }
    }
    TopicBatches { name: std::mem::take(&mut topic.name), topic_id, partitions }
}

/// Whether the ACLs let the caller write to `topic`, for which the request has so many `batches`. A
/// decision that is not known at once counts as a denial.
fn acls_allow_write(call: &Call, topic: &str, batches: usize) -> bool {
    call.may_with_references(&permissions::PRODUCE, topic, batches).known() == Some(true)
}

/// Checks the permissions for the topics that the first time slice did not reach, and appends them
/// to `topics` with all their batches deferred.
async fn add_deferred_topics(
    call: &Call,
    batch_context: BatchContext<'_>,
    topics: &mut SmallVec<[TopicBatches; 1]>,
    deferred_topics: Vec<DeferredTopic>,
) {
    // With a slice that is over, `start_topic` only checks the permission, and defers all batches.
    let mut spent_slice = TimeSlice::default();
    spent_slice.cut();
    for (mut topic, policy_grant) in deferred_topics {
        pause_if_due().await;
        // The name borrows from the request frame, and would keep it in memory.
        topic.name = Text::from(topic.name.as_str());
        let image = call.context.image.load();
        topics.push(start_topic(
            call,
            &image,
            batch_context,
            policy_grant,
            &mut topic,
            &mut spent_slice,
        ));
    }
}

/// Starts all deferred batches in the request's order, and yields the thread at intervals.
async fn start_deferred(call: &Call, batch_context: BatchContext<'_>, topics: &mut [TopicBatches]) {
    // The check of a batch may need schemas that this node has not loaded from the registry yet.
    let mut schema_loader = SchemaLoader::default();
    for TopicBatches { name, topic_id, partitions } in topics.iter_mut() {
        let image = call.context.image.load_full();
        let name = if call.version >= 13 {
            image.topics.name(*topic_id).map_or("", |name| name)
        } else {
            name.as_str()
        };
        for batch in partitions.iter_mut() {
            // A batch may be deferred several times: for a heavy check, and for each schema that is
            // missing.
            while let BatchState::Later(deferred) = batch {
                let check = resume_check(call, deferred, &mut schema_loader).await;
                let batch_context = BatchContext {
                    granted: deferred.granted,
                    has_latest_schemas: schema_loader.has_caught_up(),
                    ..batch_context
                };
                *batch = start_partition(
                    call,
                    name,
                    *topic_id,
                    batch_context,
                    &mut deferred.data,
                    check,
                );
                pause_if_due().await;
            }
        }
    }
}

/// Does what the check of a deferred batch waits for, and returns its new state; `None` if it must
/// begin again. If the schema registry cannot be read, that error goes into `deferred.granted`.
async fn resume_check(
    call: &Call,
    deferred: &mut Deferred,
    schema_loader: &mut SchemaLoader,
) -> Option<Check> {
    match deferred.check.take() {
        Some(Check::NeedsSchemas(lack)) => {
            let supplied = schema_loader.supply(&call.context, Some(lack)).await;
            deferred.granted = deferred.granted.and(supplied);
            None
        }
        Some(Check::Heavy(replica)) => {
            let records = deferred.data.records.clone().unwrap_or_default();
            Some(
                produce_check::on_other_thread(
                    call,
                    replica,
                    records,
                    schema_loader.has_caught_up(),
                )
                .await,
            )
        }
        other => other,
    }
}

/// Checks the batch in `data`, and passes it to its partition, defers it, or refuses it. `check` is
/// the result of the check of its records, if that was made elsewhere.
fn start_partition(
    call: &Call,
    name: &str,
    topic_id: Uuid,
    batch_context: BatchContext<'_>,
    data: &mut PartitionProduceData,
    check: Option<Check>,
) -> BatchState {
    match try_start_partition(call, name, topic_id, batch_context, data, check) {
        Ok(batch) => batch,
        Err((replica, rejected)) => {
            let place = (name, topic_id, data.index);
            refused_batches::note(call, place, Sequence::in_request(data), rejected.code);
            BatchState::Refused(Box::new(rejection(data.index, replica.as_deref(), rejected)))
        }
    }
}

/// Checks the batch of one partition, and passes it to the partition. `check` is the state of a
/// check that has begun earlier.
///
/// A batch whose check cannot end at once is returned as deferred. After an error the batch is
/// still in `data`. The error may come with the replica, from which the response takes the current
/// leader.
fn try_start_partition(
    call: &Call,
    name: &str,
    topic_id: Uuid,
    batch_context: BatchContext<'_>,
    data: &mut PartitionProduceData,
    check: Option<Check>,
) -> Result<BatchState, Refused> {
    let replica = admit(call, name, topic_id, batch_context, data)?;

    let context = &call.context;
    let records = data.records.clone().unwrap_or_default();
    let bytes = records.len();
    let check = check.unwrap_or_else(|| {
        produce_check::on_this_thread(context, &replica, records, batch_context.has_latest_schemas)
    });

    match check {
        Check::Done(Ok(checked)) => {
            let sent = send(call, replica, batch_context, checked)?;
            data.records = None;
            Ok(sent)
        }
        Check::Done(Err(rejected)) => {
            produce_check::count_refusal(context, &replica, bytes, &rejected);
            Err((None, rejected))
        }
        Check::NeedsSchemas(_) | Check::Heavy(_) => {
            // The check must wait for the schema registry, or is too much work for this thread.
            let deferred =
                Deferred { data: std::mem::take(data), granted: Ok(()), check: Some(check) };
            Ok(BatchState::Later(Box::new(deferred)))
        }
    }
}

/// Why a batch is refused, and the replica from which the response may take the current leader.
type Refused = (Option<Arc<Replica>>, Rejected);

fn refused(replica: Option<&Arc<Replica>>, code: ErrorCode) -> Refused {
    (replica.cloned(), produce_check::rejected(code))
}

/// Makes the cheap checks of a batch, which do not read its records, and returns the partition's
/// replica. The order of the checks decides which error a client gets: see the top of this file.
fn admit(
    call: &Call,
    name: &str,
    topic_id: Uuid,
    batch_context: BatchContext<'_>,
    data: &PartitionProduceData,
) -> Result<Arc<Replica>, Refused> {
    batch_context.granted.map_err(|code| refused(None, code))?;

    let id = TopicIdPartition { topic_id, partition: data.index };
    let replica = call.context.replica(&id).map_err(|code| match code {
        // The name is empty if the request has an id that this node does not know.
        ErrorCode::UnknownTopicOrPartition if name.is_empty() => {
            refused(None, if call.version >= 13 { ErrorCode::UnknownTopicId } else { code })
        }
        ErrorCode::UnknownTopicOrPartition if batch_context.transactional_id.is_some() => {
            // If the topic was deleted a moment ago, an older client gets a final error, so that it
            // gives up its transaction.
            refused(None, lost_topics::refusal(call, name, data.index))
        }
        code => refused(None, code),
    })?;

    // Is the request itself valid?
    let records = data.records.as_deref().unwrap_or_default();
    records::check_request(records, call.version).map_err(|rejected| (None, rejected))?;
    if !matches!(batch_context.acks, -1..=1) {
        return Err(refused(None, ErrorCode::InvalidRequiredAcks));
    }
    if is_internal_topic(name) || name == METADATA_TOPIC {
        return Err(refused(None, ErrorCode::InvalidTopicException));
    }

    // Does the partition take records now?
    replica.check_leader(NONE).map_err(|code| refused(Some(&replica), code))?;
    if let Some((code, message)) = additions::refusal_of_batch(call, &replica, records) {
        return Err((None, Rejected { message, ..produce_check::rejected(code) }));
    }
    if batch_context.acks == -1 && !replica.has_enough_in_sync() {
        return Err(refused(Some(&replica), ErrorCode::NotEnoughReplicas));
    }
    if replica.device().is_stalled() {
        return Err(refused(Some(&replica), ErrorCode::KafkaStorageError));
    }
    Ok(replica)
}

/// Passes a checked batch to its partition, and returns the state in which it awaits the reply.
fn send(
    call: &Call,
    replica: Arc<Replica>,
    batch_context: BatchContext<'_>,
    checked: Validated,
) -> Result<BatchState, Refused> {
    let bytes = checked.bytes.len();
    let count = checked.header.records_count;
    // The metrics count the records that the check has recompressed.
    if checked.is_converted {
        replica.traffic().converted(count);
    }

    let (reply, answer) = oneshot::channel();
    let mut append = Append::from_client(checked.bytes, reply);
    if batch_context.acks != -1 {
        append.acks = Acks::Leader;
    }

    let index = replica.id.partition;
    let sequence = Sequence::from_header(&checked.header);
    // With `acks=0` there is no response, and so no retry that the batch could overtake.
    append.may_overtake =
        batch_context.acks != 0 && may_follow_refused_batch(call, &replica, sequence);
    // Only among several replicas can another leader have had the batches before this one.
    let may_be_early =
        append.may_overtake && !checked.header.is_transactional() && !replica.is_alone();

    if let Some(id) = batch_context.transactional_id
        && checked.header.is_transactional()
    {
        attach_verification(call, id, &replica, &checked.header, &mut append);
    }

    let sent = if replica.is_diskless() {
        diskless::append(call, &replica, checked.header, append, bytes)
    } else {
        replica.append(append)
    };
    sent.map_err(|code| refused(Some(&replica), code))?;

    replica.traffic().records_in(bytes, count);
    call.note_use(replica.id.topic_id, Use::Writes);
    call.context.note_replica_use(&replica, Use::Writes);
    Ok(BatchState::Sent { index, replica, answer, sequence, may_be_early })
}

/// Whether an earlier batch of the same producer may have been refused, and may come again.
///
/// The batch with `sequence` must not be appended before that one. A log that does not know the
/// producer cannot see the gap in the sequence numbers, so it refuses the batch if this is true.
fn may_follow_refused_batch(call: &Call, replica: &Replica, sequence: Option<Sequence>) -> bool {
    // A deliberate bug, which the simulator must find.
    if vltava_runtime::faults::is_planted("disaster-batch-overtakes") {
        return false;
    }
    let partition = (replica.name.topic.as_str(), replica.id.topic_id, replica.id.partition);
    sequence.is_some_and(|batch| refused_batches::may_overtake(call, partition, batch))
}

/// Encodes the response if all batches were written. It has only offsets, and is written by hand
/// for speed.
fn encode_success(head: Head, topics: &[TopicBatches], throttle_time_ms: i32) -> Answer {
    framed::<ProduceRequest>(head, write_offsets(head, topics, throttle_time_ms))
}

fn write_offsets(
    head: Head,
    topics: &[TopicBatches],
    throttle_time_ms: i32,
) -> Result<BytesMut, EncodeError> {
    let mut answer = ProduceAnswer::begin(head, topics.len())?;
    for TopicBatches { name, topic_id, partitions } in topics {
        answer.topic(name, *topic_id, partitions.len())?;
        for batch in partitions {
            if let BatchState::Appended(index, appended) = batch {
                answer.partition(*index, appended);
            }
        }
        answer.end_topic();
    }
    Ok(answer.end(throttle_time_ms))
}

/// The response if a batch has failed.
fn response_with_errors(
    topics: SmallVec<[TopicBatches; 1]>,
    throttle_time_ms: i32,
) -> ProduceResponse {
    let responses = topics
        .into_iter()
        .map(|TopicBatches { name, topic_id, partitions }| TopicProduceResponse {
            name,
            topic_id,
            partition_responses: partitions.into_iter().map(partition_response).collect(),
            ..Default::default()
        })
        .collect();
    ProduceResponse { responses, throttle_time_ms, ..Default::default() }
}

fn partition_response(batch: BatchState) -> PartitionProduceResponse {
    match batch {
        BatchState::Appended(index, appended) => PartitionProduceResponse {
            index,
            base_offset: appended.base_offset,
            log_append_time_ms: appended.append_time,
            log_start_offset: appended.log_start_offset,
            ..Default::default()
        },
        BatchState::Refused(response) => *response,
        // The next two states do not occur once all partitions have replied.
        BatchState::Sent { index, replica, .. } => {
            failure(index, &replica, ErrorCode::NotLeaderOrFollower.into())
        }
        BatchState::Later(deferred) => rejection(
            deferred.data.index,
            None,
            produce_check::rejected(ErrorCode::NotLeaderOrFollower),
        ),
    }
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
            let mut started = BatchState::Sent {
                index,
                replica: replica.clone(),
                answer,
                sequence: None,
                may_be_early: false,
            };
            assert!(!started.wait(begun, &mut is_sure).await);
            let BatchState::Refused(response) = started else {
                panic!("the partition has refused it")
            };
            assert_eq!(response.error_code, ErrorCode::NotLeaderOrFollower.code());
        }
        assert!(begun.elapsed() < Duration::from_secs(5));
    }
}
