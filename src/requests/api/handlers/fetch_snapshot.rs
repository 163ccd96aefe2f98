//! FetchSnapshot (59), versions 0-1: sends a part of a snapshot of the metadata log to a replica that is too far behind
//! (KIP-630). v1 names the fetcher's directory (KIP-853). Only on controller listeners.
//!
//! A chunk can begin and end at any byte: the fetcher writes the chunks to a file, and reads it when it has all `size`
//! bytes. SNAPSHOT_NOT_FOUND: there is a newer snapshot, and the fetcher starts again. POSITION_OUT_OF_RANGE,
//! INVALID_REQUEST, FENCED_LEADER_EPOCH and others as for a fetch.

use crate::api::context::Call;
use crate::api::permissions;
use crate::api::quorum::{check_cluster, check_sender, leader, leader_endpoint};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::METADATA_TOPIC;
use vltava_protocol::wire::messages::fetch_snapshot::{
    FetchSnapshotRequest, FetchSnapshotResponse, LeaderIdAndEpoch, NodeEndpoint, PartitionSnapshot,
    PartitionSnapshotResponse, TopicSnapshotResponse,
};
use vltava_raft::handle::{SnapshotPart, SnapshotQuery};
use vltava_raft::machine::shape::OffsetAndEpoch;
use vltava_raft::voters::ReplicaKey;

/// Checks the sender and the request, and returns the requested part of the snapshot with the
/// current leader.
pub(crate) async fn handle(call: Call, request: FetchSnapshotRequest) -> FetchSnapshotResponse {
    if let Err(code) = check_sender(&call, &permissions::FETCH_SNAPSHOT).await {
        return refused(code);
    }
    if let Err(code) = check_cluster(&call.context, request.cluster_id.as_deref()) {
        return refused(code);
    }

    // The request must name exactly one partition: that of the metadata log.
    let [topic] = &request.topics[..] else { return refused(ErrorCode::InvalidRequest) };
    let [partition] = &topic.partitions[..] else { return refused(ErrorCode::InvalidRequest) };
    if topic.name != METADATA_TOPIC || partition.partition != 0 {
        let unknown = partition_response(partition, Err(ErrorCode::UnknownTopicOrPartition));
        return answer(&call, &topic.name, unknown);
    }

    let part = match u64::try_from(partition.position) {
        Err(_) => Err(ErrorCode::PositionOutOfRange),
        Ok(position) => {
            let snapshot_id = &partition.snapshot_id;
            // A fetcher that is no replica has a negative id.
            let fetcher = ReplicaKey::new(request.replica_id, partition.replica_directory_id);
            let query = SnapshotQuery {
                replica: (request.replica_id >= 0).then_some(fetcher),
                epoch: partition.current_leader_epoch,
                snapshot: OffsetAndEpoch::new(snapshot_id.end_offset, snapshot_id.epoch),
                position,
                max_bytes: usize::try_from(request.max_bytes).unwrap_or(0),
            };
            call.context.quorum.fetch_snapshot(query).await
        }
    };

    let (leader_id, leader_epoch) = leader(&call);
    let current_leader = LeaderIdAndEpoch { leader_id, leader_epoch, ..Default::default() };
    let part = PartitionSnapshotResponse { current_leader, ..partition_response(partition, part) };
    answer(&call, METADATA_TOPIC, part)
}

/// The response to a request that fails as a whole.
fn refused(code: ErrorCode) -> FetchSnapshotResponse {
    FetchSnapshotResponse { error_code: code.code(), ..Default::default() }
}

fn partition_response(
    asked: &PartitionSnapshot,
    part: Result<SnapshotPart, ErrorCode>,
) -> PartitionSnapshotResponse {
    let base = PartitionSnapshotResponse {
        index: asked.partition,
        snapshot_id: asked.snapshot_id.clone(),
        ..Default::default()
    };
    match part {
        Err(code) => PartitionSnapshotResponse { error_code: code.code(), ..base },
        Ok(part) => PartitionSnapshotResponse {
            size: i64::try_from(part.size).unwrap_or(i64::MAX),
            position: asked.position,
            unaligned_records: part.bytes,
            ..base
        },
    }
}

fn answer(call: &Call, topic: &str, part: PartitionSnapshotResponse) -> FetchSnapshotResponse {
    let node = |(node_id, host, port)| NodeEndpoint { node_id, host, port, ..Default::default() };
    let endpoint = if call.version >= 1 { leader_endpoint(call) } else { None };
    FetchSnapshotResponse {
        topics: vec![TopicSnapshotResponse {
            name: topic.to_owned(),
            partitions: vec![part],
            ..Default::default()
        }],
        node_endpoints: endpoint.map(node).into_iter().collect(),
        ..Default::default()
    }
}
