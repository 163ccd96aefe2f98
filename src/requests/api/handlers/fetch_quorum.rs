//! Fetch (1) on controller listeners: brokers and controllers replicate the metadata log (KIP-595).
//!
//! The only partition here is that of `__cluster_metadata`. Uncommitted records are included, because the fetcher knows
//! the high watermark.
//!
//! Instead of records the response can have the point where the logs diverge (the fetcher truncates its log and fetches
//! again), or a snapshot to fetch, if the log begins after the requested offset. Errors of the whole request are
//! INCONSISTENT_CLUSTER_ID, INVALID_REQUEST, and BROKER_NOT_AVAILABLE while the node starts. Errors of the partition,
//! which come with the current leader, are FENCED_LEADER_EPOCH, UNKNOWN_LEADER_EPOCH and NOT_LEADER_OR_FOLLOWER. There
//! are no fetch sessions. A node with another history of the metadata counts as one of another cluster.

use bytes::Bytes;

use super::fetch_answer::refuse_each_partition;
use crate::api::context::Call;
use crate::api::permissions;
use crate::api::quorum::{check_cluster, check_sender, leader, leader_endpoint};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{METADATA_TOPIC, Millis, Uuid};
use vltava_protocol::wire::messages::fetch::{
    EpochEndOffset, FetchPartition, FetchRequest, FetchResponse, FetchTopic,
    FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint, PartitionData, SnapshotId,
};
use vltava_raft::handle::{FetchOutcome, LogAnswer, LogQuery};
use vltava_raft::machine::shape::OffsetAndEpoch;
use vltava_raft::voters::ReplicaKey;

/// The largest response in bytes, whatever the request says.
const BYTES_MAX: usize = 8 << 20;

/// Checks the sender and the request, fetches from the metadata log, and adds the current leader to
/// the response.
pub(crate) async fn handle(call: Call, request: FetchRequest) -> FetchResponse {
    if let Err(code) = check_sender(&call, &permissions::FETCH_METADATA).await {
        // Before version 13 the error is repeated for each partition.
        let responses =
            if call.version < 13 { refuse_each_partition(&request, code) } else { Vec::new() };
        return FetchResponse { responses, ..refused(code) };
    }

    let quorum = &call.context.quorum;
    let tags = &request.unknown_tags;
    // Version 15 has moved the fetcher's id into `replica_state`. The unused field is -1.
    let fetcher = request.replica_state.replica_id.max(request.replica_id);
    if let Err(code) = check_cluster(&call.context, request.cluster_id.as_deref()) {
        quorum.note_other_cluster(tags, fetcher);
        return refused(code);
    }

    // The tagged fields carry the fetcher's lineage: which leader wrote which offsets of its log.
    // If that contradicts this node's history, the fetcher is refused, and gets the whole lineage.
    if let Err(code) = quorum.admit(tags, Some(fetcher)) {
        let is_whole = true;
        return FetchResponse { unknown_tags: quorum.lineage_for(tags, is_whole), ..refused(code) };
    }

    // The request must name exactly one partition: that of the metadata log.
    let [topic] = &request.topics[..] else { return refused(ErrorCode::InvalidRequest) };
    let [partition] = &topic.partitions[..] else { return refused(ErrorCode::InvalidRequest) };
    // From version 13 on topics are named by id, and the metadata log has the fixed id 1.
    let names_metadata_log = if call.version >= 13 {
        topic.topic_id == Uuid::ONE
    } else {
        topic.topic == METADATA_TOPIC
    };
    if !names_metadata_log || partition.partition != 0 {
        return refused(ErrorCode::InvalidRequest);
    }

    let is_invalid = partition.fetch_offset < 0
        || partition.last_fetched_epoch < 0
        || partition.current_leader_epoch < 0
        || request.max_wait_ms < 0;
    let data = if is_invalid {
        let log_start_offset =
            call.context.quorum.view().map_or(-1, |view| view.log_start_offset());
        let error_code = ErrorCode::InvalidRequest.code();
        let records = Some(Bytes::new());
        PartitionData {
            error_code,
            high_watermark: -1,
            log_start_offset,
            records,
            ..Default::default()
        }
    } else {
        let query = log_query(&call, &request, partition);
        // Remember the fetcher's connection, so that its closing can be noticed.
        if let Some(replica) = query.replica {
            call.context.quorum.presence().heard(replica.id, &call.session.alive);
        }
        partition_data(call.context.quorum.fetch(query).await)
    };

    // A fetcher that must load a snapshot needs the whole lineage of the log.
    let needs_snapshot = data.snapshot_id.end_offset >= 0;
    let unknown_tags = quorum.lineage_for(tags, needs_snapshot);
    FetchResponse { unknown_tags, ..answer(&call, topic, data) }
}

/// The response to a request that fails as a whole.
fn refused(code: ErrorCode) -> FetchResponse {
    FetchResponse { error_code: code.code(), ..Default::default() }
}

fn log_query(call: &Call, request: &FetchRequest, partition: &FetchPartition) -> LogQuery {
    let id = if call.version >= 15 { request.replica_state.replica_id } else { request.replica_id };
    LogQuery {
        replica: (id >= 0).then_some(ReplicaKey::new(id, partition.replica_directory_id)),
        epoch: partition.current_leader_epoch,
        position: OffsetAndEpoch::new(partition.fetch_offset, partition.last_fetched_epoch),
        high_watermark: partition.high_watermark,
        max_bytes: usize::try_from(request.max_bytes).unwrap_or(0).min(BYTES_MAX),
        max_wait_ms: Millis::from(request.max_wait_ms),
    }
}

/// Converts the quorum's answer: records, the point of divergence, a snapshot to fetch, or an
/// error.
fn partition_data(answer: LogAnswer) -> PartitionData {
    let mut data = PartitionData {
        high_watermark: answer.high_watermark,
        log_start_offset: answer.log_start,
        records: Some(Bytes::new()),
        ..Default::default()
    };

    match answer.outcome {
        Ok(FetchOutcome::Records(records)) => match records.to_vec() {
            Ok(bytes) => data.records = Some(bytes.into()),
            Err(error) => {
                tracing::error!(%error, "cannot read the metadata log");
                data.error_code = ErrorCode::KafkaStorageError.code();
            }
        },
        Ok(FetchOutcome::Diverging(end)) => {
            data.diverging_epoch =
                EpochEndOffset { epoch: end.epoch, end_offset: end.offset, ..Default::default() };
        }
        Ok(FetchOutcome::Snapshot(id)) => {
            data.snapshot_id =
                SnapshotId { epoch: id.epoch, end_offset: id.offset, ..Default::default() };
        }
        Err(code) => {
            data.error_code = code.code();
            data.high_watermark = -1;
        }
    }
    data
}

/// Builds the response around `data`, with the current leader as far as the version has fields for
/// it.
fn answer(call: &Call, topic: &FetchTopic, mut data: PartitionData) -> FetchResponse {
    let (leader_id, leader_epoch) = leader(call);
    if call.version >= 12 {
        data.current_leader = LeaderIdAndEpoch { leader_id, leader_epoch, ..Default::default() };
    } else {
        // Versions before 12 lack the diverging epoch and snapshot id: such fetchers get no records, and retry.
        data.diverging_epoch = EpochEndOffset::default();
        data.snapshot_id = SnapshotId::default();
    }

    let mut node_endpoints = Vec::new();
    if let Some((node_id, host, port)) = leader_endpoint(call)
        && call.version >= 16
    {
        node_endpoints =
            vec![NodeEndpoint { node_id, host, port: port.into(), ..Default::default() }];
    }
    FetchResponse {
        responses: vec![FetchableTopicResponse {
            topic: topic.topic.clone(),
            topic_id: topic.topic_id,
            partitions: vec![data],
            ..Default::default()
        }],
        node_endpoints,
        ..Default::default()
    }
}
