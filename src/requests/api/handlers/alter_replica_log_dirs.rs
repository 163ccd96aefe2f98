//! AlterReplicaLogDirs (34), versions 1-2: moves replicas between the log directories of this broker (KIP-113).
//!
//! The response is sent when copying has begun. A move to the replica's current directory cancels a move.
//!
//! The partition is served from its old directory until the copy has caught up and replaces it. REPLICA_NOT_AVAILABLE:
//! the replica is not on this broker. UNKNOWN_TOPIC_OR_PARTITION: there is no such partition. After both, the replica
//! is created in that directory if it comes before a restart. LOG_DIR_NOT_FOUND: the path is not in `log.dirs`.
//! KAFKA_STORAGE_ERROR: the directory is offline. INVALID_REPLICA_ASSIGNMENT: it is cordoned (KIP-1066).
//! INVALID_TOPIC_EXCEPTION: the topic's name is too long for the directory of the copy.

use std::collections::BTreeMap;
use std::path::PathBuf;

use crate::api::context::Call;
use crate::api::permissions;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::events::Kind;
use vltava_protocol::types::TopicPartition;
use vltava_protocol::wire::messages::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse,
};
use vltava_replicas::partition::mover_actor::AlterLogDir;

/// Starts the moves one after the other. Without the permission, each partition gets that error.
pub(crate) async fn handle(
    call: Call,
    request: AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    let denial = call.check_cluster_with_message(&permissions::ALTER_REPLICA_LOG_DIRS).await.err();

    // If a partition is named twice, the last directory counts.
    let mut topics: BTreeMap<&str, BTreeMap<i32, &AlterReplicaLogDir>> = BTreeMap::new();
    for dir in &request.dirs {
        for topic in &dir.topics {
            let moves = topic.partitions.iter().map(|partition| (*partition, dir));
            topics.entry(&topic.name).or_default().extend(moves);
        }
    }

    let mut response = AlterReplicaLogDirsResponse::default();
    for (topic, moves) in topics {
        let mut partitions = Vec::new();
        for (partition_index, dir) in moves {
            let code = match &denial {
                Some(error) => error.code,
                None => alter(&call, dir, topic, partition_index).await,
            };
            partitions.push(AlterReplicaLogDirPartitionResult {
                partition_index,
                error_code: code.code(),
                ..Default::default()
            });
        }
        response.results.push(AlterReplicaLogDirTopicResult {
            topic_name: topic.to_owned(),
            partitions,
            ..Default::default()
        });
    }
    response
}

/// Asks the mover to put a replica into `dir`, and records the change in the history.
async fn alter(call: &Call, dir: &AlterReplicaLogDir, topic: &str, partition: i32) -> ErrorCode {
    let name = TopicPartition::new(topic, partition);
    let wanted = AlterLogDir { name, path: PathBuf::from(&dir.path) };
    let exists = || call.context.image().topics.partition(topic, partition).is_some();
    match call.context.mover.ask(wanted).await {
        Ok(Ok(())) => {
            let id = call.context.node_id;
            let text = format!("asked broker {id} to keep its replica in {}", dir.path);
            call.record_change(
                Kind::Reassignment.event(text).with_partition(topic, partition).with_node(id),
            );
            ErrorCode::None
        }
        // Tools take REPLICA_NOT_AVAILABLE to mean that the replica is about to be created, and would wait for it.
        Ok(Err(ErrorCode::ReplicaNotAvailable)) if !exists() => ErrorCode::UnknownTopicOrPartition,
        Ok(Err(code)) => code,
        Err(_) => ErrorCode::ReplicaNotAvailable,
    }
}
