//! DeleteRecords (21), versions 0–2: moves the log start offset; −1 means up to the high watermark (KIP-107).
//!
//! The new start offset applies at once. A segment is deleted when all of its records are before it. The response comes
//! when all replicas on live nodes have stored the new start: one of them could be elected, and serve them again.
//! `low_watermark` is the least log start offset of these replicas. If another replica is away, the response also waits
//! until the controller has stored the new start for it.
//!
//! OFFSET_OUT_OF_RANGE: the offset exceeds the high watermark. POLICY_VIOLATION: the topic is compacted without a
//! deletion policy. INVALID_TOPIC_EXCEPTION: the topic is internal. REQUEST_TIMED_OUT: the leader has deleted the
//! records, but a follower may still have them after `timeout_ms`.
//!
//! Unlike in Kafka, every topic accepts the offset at which its log starts already, if that is above
//! 0. This is how an operator accepts that the oldest records are lost.
//!
//! Full followers hold the high watermark back, and the deletion itself lets it move again. So −1
//! then also covers the records that were uncommitted at the request, if they are committed soon.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::api::context::Call;
use crate::api::permissions;
use vltava_log::Log;
use vltava_metadata::topics::PartitionRegistration;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::events::Kind;
use vltava_protocol::types::{
    Millis, NONE, NodeId, Offset, PartitionId, TopicIdPartition, Uuid, is_internal_topic,
};
use vltava_protocol::wire::messages::delete_records::{
    DeleteRecordsPartitionResult, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopic,
    DeleteRecordsTopicResult,
};
use vltava_replicas::partition::fitness::has_placeholder;
use vltava_replicas::partition::replica::Replica;
use vltava_runtime::faults;

/// The pause between two checks whether full disks have room again.
const ROOM_PAUSE: Duration = Duration::from_millis(250);

/// How long a request for all records waits until those that full followers lack are committed.
const COMMIT_WAIT_MAX: Duration = Duration::from_secs(10);

/// How long a request waits for a fetch of a replica that yields, beyond the backoff of its fetcher.
const SILENCE_MAX_MS: Millis = 9_000;

/// A deletion in the log of a partition that this node leads.
struct Deleted {
    replica: Arc<Replica>,
    /// The offset before which the records are deleted.
    offset: Offset,
    /// The log's end, if all records were to be deleted, but followers that yield keep some of them
    /// uncommitted.
    stalled_end: Option<Offset>,
}

/// Checks all permissions, then deletes in all local logs, and then waits for the followers.
pub(crate) async fn handle(call: Call, request: DeleteRecordsRequest) -> DeleteRecordsResponse {
    let timeout_ms = u64::try_from(request.timeout_ms).unwrap_or(0);
    let timeout = Duration::from_millis(timeout_ms);
    let deadline = Instant::now() + timeout;
    let commit_deadline = Instant::now() + COMMIT_WAIT_MAX.min(timeout / 2);

    // All permissions are checked first. A check that gets no answer from a policy server ends the
    // request, which must not have deleted anything by then.
    let mut granted = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        granted.push(may_delete(&call, topic).await);
    }

    let mut deleted = Vec::with_capacity(request.topics.len());
    for (topic, granted) in request.topics.iter().zip(granted) {
        deleted.push(delete_in(&call, topic, granted).await);
    }

    // All leaders have deleted their records before this wait, so the followers of all partitions catch up in parallel.
    let mut response = DeleteRecordsResponse::default();
    for (topic, deleted) in request.topics.into_iter().zip(deleted) {
        let mut partitions = Vec::with_capacity(deleted.len());
        for (partition_index, deleted) in deleted {
            let result = match deleted {
                Ok(deleted) => finish(&call, &deleted, commit_deadline, deadline).await,
                Err(code) => Err(code),
            };
            partitions.push(DeleteRecordsPartitionResult {
                partition_index,
                low_watermark: *result.as_ref().unwrap_or(&-1),
                error_code: result.err().unwrap_or(ErrorCode::None).code(),
                ..Default::default()
            });
        }
        response.topics.push(DeleteRecordsTopicResult {
            name: topic.name,
            partitions,
            ..Default::default()
        });
    }
    response
}

async fn may_delete(call: &Call, topic: &DeleteRecordsTopic) -> bool {
    call.may_with_references(&permissions::DELETE_RECORDS, &topic.name, topic.partitions.len())
        .await
        && call.check_schemas_topic(&permissions::LIFT_TAG, &topic.name).await.is_ok()
}

/// Deletes records of one topic in this node's logs. `granted` is the result of the topic's
/// permission check.
async fn delete_in(
    call: &Call,
    topic: &DeleteRecordsTopic,
    granted: bool,
) -> Vec<(PartitionId, Result<Deleted, ErrorCode>)> {
    let topic_id = call.context.image().topics.id(&topic.name).unwrap_or(Uuid::ZERO);
    let mut deleted = Vec::with_capacity(topic.partitions.len());
    for wanted in &topic.partitions {
        let id = TopicIdPartition { topic_id, partition: wanted.partition_index };
        let result = if !granted {
            Err(permissions::DELETE_RECORDS.error)
        } else if is_internal_topic(&topic.name) && !confirms_start(call, id, wanted.offset).await {
            Err(ErrorCode::InvalidTopicException)
        } else {
            delete(call, id, wanted.offset).await
        };
        deleted.push((wanted.partition_index, result));
    }
    deleted
}

/// Whether `offset` is above 0, and is the start of this node's log of the partition. Such a request
/// deletes nothing here, so even a topic that refuses deletions accepts it.
async fn confirms_start(call: &Call, id: TopicIdPartition, offset: Offset) -> bool {
    let Ok(replica) = call.context.replica(&id) else { return false };
    offset > 0 && replica.view().await.is_ok_and(|view| view.log_start_offset() == offset)
}

/// Moves the start of a partition that this node leads to `offset`, and records that in the
/// history.
async fn delete(call: &Call, id: TopicIdPartition, offset: Offset) -> Result<Deleted, ErrorCode> {
    let replica = call.context.replica(&id)?;
    // The request has no leader epoch to compare, hence `NONE`.
    replica.check_leader(NONE)?;
    // A mirror or a topic that only compacts accepts nothing but the start that it has already.
    let refuses_deletions =
        replica.settings().is_mirrored || replica.settings().log.only_compacts();
    if refuses_deletions && !confirms_start(call, id, offset).await {
        return Err(ErrorCode::PolicyViolation);
    }

    let view = replica.view().await?;
    let start = view.log_start_offset();
    let had_missing_records = view.missing_start().is_some();
    let high_watermark = view.high_watermark();
    // An offset of -1 means all committed records.
    let deletes_all = offset == -1;
    let offset = if deletes_all { high_watermark } else { offset };
    let end = view.log_end_offset();
    // A follower with a full disk takes no records, which keeps the newest ones uncommitted. This
    // deletion gives it room, and `finish` then deletes those too.
    let is_stalled = deletes_all && offset < end && has_yielding_follower(call, id);
    if offset < 0 || offset > high_watermark {
        return Err(ErrorCode::OffsetOutOfRange);
    }

    let logs = call.context.logs.clone().ok_or(ErrorCode::NotLeaderOrFollower)?;
    let who = call.session.principal().to_string();
    let same_replica = replica.clone();
    // The time of the deletion, which is stored with the user's name.
    let now = call.context.partitions.deletions().stamp(&call.context.clock);
    let delete = move |log: &mut Log| {
        let deleted = log.delete_records_for(&who, offset, now);
        // The next checkpoint must have the new start offset.
        logs.note(same_replica.log_dir(), &same_replica.name, || log.offsets());
        deleted
    };
    // If `vltava undo` can restore the records, the deletion writes a note about them to the disk,
    // which must not block the partition's thread. Nor must the sync that stores an accepted loss.
    let may_block = replica.settings().log.undo.is_some() || had_missing_records;
    let deleted = if may_block {
        replica.with_log_blocking(delete).await?
    } else {
        replica.with_log(delete).await?
    };
    deleted.map_err(|error| error.code())?;
    // Followers that lack the same records learn from their next fetch that the loss is accepted.
    view.waiters().changed();
    // Report at once, so that the controller gets all partitions of the request together.
    replica.report_deletion(&call.context.partitions);

    // Kafka Streams empties its repartition topics all the time, which would flood the history.
    if offset > start && !replica.name.topic.ends_with("-repartition") {
        let text = format!("deleted the records from offset {start} to {}", offset - 1);
        call.record_change(
            Kind::Data.event(text).with_partition(&replica.name.topic, id.partition),
        );
    }
    Ok(Deleted { replica, offset, stalled_end: is_stalled.then_some(end) })
}

/// Whether a replica of the partition on a live node cannot serve, as on a full disk (`partition::fitness`).
fn has_yielding_follower(call: &Call, id: TopicIdPartition) -> bool {
    let image = call.context.image();
    let Some(partition) = image.topics.partition_by_id(id.topic_id, id.partition) else {
        return false;
    };
    let mut live = partition.replicas.iter().filter(|node| image.cluster.is_alive(**node));
    live.any(|node| has_placeholder(partition, *node))
}

/// Waits until no later leader would serve the deleted records, and returns the low watermark.
async fn finish(
    call: &Call,
    deleted: &Deleted,
    commit_deadline: Instant,
    deadline: Instant,
) -> Result<Offset, ErrorCode> {
    let low_watermark = finish_on_live_nodes(call, deleted, commit_deadline, deadline).await?;
    until_stored(call, &deleted.replica, low_watermark, commit_deadline, deadline).await?;
    Ok(low_watermark)
}

/// Waits until the followers have deleted the records, and returns the low watermark. If the
/// partition was stalled, also deletes the remaining records that are committed by `commit_deadline`.
async fn finish_on_live_nodes(
    call: &Call,
    deleted: &Deleted,
    commit_deadline: Instant,
    deadline: Instant,
) -> Result<Offset, ErrorCode> {
    let low_watermark = until_gone(call, deleted, deadline).await?;
    let Some(end) = deleted.stalled_end else { return Ok(low_watermark) };

    let replica = &deleted.replica;
    let view = replica.shared_view();
    while view.high_watermark() < end && replica.leads() && Instant::now() < commit_deadline {
        tokio::time::sleep(ROOM_PAUSE).await;
    }
    let committed_end = view.high_watermark().min(end);
    if committed_end <= deleted.offset {
        return Ok(low_watermark);
    }

    // The request has been carried out already, so a failure only leaves the low watermark as it is.
    let Ok(rest) = delete(call, replica.id, committed_end).await else { return Ok(low_watermark) };
    Ok(until_gone(call, &rest, deadline).await.unwrap_or(low_watermark))
}

/// Waits until no replica on a live node has the deleted records. Returns the first offset that one of them has.
async fn until_gone(
    call: &Call,
    Deleted { replica, offset, .. }: &Deleted,
    deadline: Instant,
) -> Result<Offset, ErrorCode> {
    let logs = call.context.logs.as_ref().ok_or(ErrorCode::NotLeaderOrFollower)?;
    // A full disk may have room for the new start only once the deleted segments are gone.
    while let Err(code) = replica.store_start(logs).await {
        if !logs.is_full(replica.log_dir()) || Instant::now() + ROOM_PAUSE > deadline {
            return Err(code);
        }
        tokio::time::sleep(ROOM_PAUSE).await;
    }

    let clock = &call.context.clock;
    let began = clock.monotonic();
    let silence_max_ms =
        SILENCE_MAX_MS + Millis::from(call.context.config.load().replica_fetch_backoff_ms());
    let is_alive = |node, last_fetch: Millis| {
        let is_silent = clock.monotonic() - last_fetch.max(began) > silence_max_ms;
        let image = call.context.image();
        let partition = image.topics.partition_by_id(replica.id.topic_id, replica.id.partition);
        image.cluster.is_alive(node)
            && partition.is_none_or(|partition| is_awaited(partition, node, is_silent))
    };
    replica.until_deleted(*offset, deadline, is_alive).await
}

/// Waits until the metadata has the deletion, if a replica that is away has missed it.
///
/// A controller that is down or full must not keep an operator from freeing a disk. So the request
/// succeeds without it at `short_deadline`, unless an ordinary election could choose that replica.
/// The leader goes on reporting the deletion.
async fn until_stored(
    call: &Call,
    replica: &Replica,
    offset: Offset,
    short_deadline: Instant,
    deadline: Instant,
) -> Result<(), ErrorCode> {
    let image = call.context.image();
    let partition = image.topics.partition_by_id(replica.id.topic_id, replica.id.partition);
    let table = &call.context.partitions;
    // A deliberate bug, which the simulator must find.
    if faults::is_planted("deletion-skips-eligible") {
        return Ok(());
    }
    if partition.is_some_and(|partition| !partition.elr.is_empty()) {
        return replica.until_deletion_stored(table, offset, deadline).await;
    }

    match replica.until_deletion_stored(table, offset, short_deadline).await {
        Err(ErrorCode::RequestTimedOut) => Ok(()),
        stored => stored,
    }
}

/// Whether the response waits for the replica on the live `node`.
///
/// A replica that yields (`partition::fitness`) may not fetch at all. It is left out if it cannot
/// be elected before it has rejoined the in-sync set, for which it must delete the records. It
/// also counts as down if it `is_silent`, as one without its key is: it would never answer.
fn is_awaited(partition: &PartitionRegistration, node: NodeId, is_silent: bool) -> bool {
    // A deliberate bug, which the simulator must find.
    if faults::is_planted("deletion-skips-eligible") && !partition.is_in_sync(node) {
        return false;
    }
    let may_be_elected = partition.is_complete(node) || partition.last_known_elr.contains(&node);
    (may_be_elected && !is_silent) || !has_placeholder(partition, node)
}
