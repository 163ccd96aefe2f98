//! FindCoordinator (10), versions 0-6: finds the coordinator of a group, a transactional id, or a share partition.
//!
//! v1 adds transactions; v4 several keys at once (KIP-699); v6 share partitions (KIP-932), by keys like
//! `group:topic id:partition`. The coordinator's internal topic is created with the first request.
//!
//! The coordinator is the leader of the partition of the internal topic that the key's hash selects.
//! The hash is Java's `String.hashCode`, because Kafka may have written the records.
//! COORDINATOR_NOT_AVAILABLE: the topic does not exist yet, or its partition has no leader; the client retries.
//! INVALID_REQUEST: an unknown key type. GROUP_AUTHORIZATION_FAILED, TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
//! CLUSTER_AUTHORIZATION_FAILED.

use std::sync::Arc;

use crate::api::context::Call;
use crate::api::{auto_create, dedup, moved, permissions};
use vltava_metadata::topics::{PartitionRegistration, TopicImage};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::java::partition_for;
use vltava_protocol::types::{NONE, OFFSETS_TOPIC, SHARE_TOPIC, TRANSACTION_TOPIC};
use vltava_protocol::wire::messages::find_coordinator::{
    Coordinator, FindCoordinatorRequest, FindCoordinatorResponse,
};
use vltava_runtime::turns::pause_if_due;
use vltava_share::coordinator::state::SharePartition;

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;

pub(crate) async fn handle(call: Call, request: FindCoordinatorRequest) -> FindCoordinatorResponse {
    let mut topic = None;
    if call.version < 4 {
        return for_one(find(&call, request.key_type, request.key, &mut topic).await);
    }

    let mut response = FindCoordinatorResponse::default();
    let mut keys = request.coordinator_keys;
    dedup::keep_first(&mut keys, String::clone);
    for key in keys {
        // Yields to other tasks: there may be many keys, and usually no look-up has to wait.
        pause_if_due().await;
        let mut coordinator = find(&call, request.key_type, key, &mut topic).await;
        // As in Kafka, there is a message only if the whole request was refused.
        let is_whole_request_denied =
            coordinator.error_code == permissions::FIND_SHARE.error.code();
        if is_known(request.key_type) && !is_whole_request_denied {
            coordinator.error_message = Some(String::new());
        }
        response.coordinators.push(coordinator);
    }
    response
}

const fn is_known(key_type: i8) -> bool {
    matches!(key_type, GROUP | TRANSACTION | SHARE)
}

/// The response for one key, in the format before version 4.
pub(in crate::api) fn for_one(coordinator: Coordinator) -> FindCoordinatorResponse {
    FindCoordinatorResponse {
        error_code: coordinator.error_code,
        error_message: coordinator.error_message,
        node_id: coordinator.node_id,
        host: coordinator.host,
        port: coordinator.port,
        ..FindCoordinatorResponse::default()
    }
}

/// The internal topic for the keys of a request, if it exists; an outer `None` before the first key. All keys of a
/// request are of one type, so the topic is created at most once.
type Topic = Option<Option<Arc<TopicImage>>>;

/// Checks the caller's permission for `key`, and returns the internal topic that decides its
/// coordinator.
async fn check_key(call: &Call, key_type: i8, key: &str) -> Result<&'static str, ErrorCode> {
    match key_type {
        GROUP => {
            call.check(&permissions::FIND_GROUP, key).await?;
            Ok(OFFSETS_TOPIC)
        }
        TRANSACTION => {
            call.check(&permissions::FIND_TRANSACTION, key).await?;
            Ok(TRANSACTION_TOPIC)
        }
        SHARE if call.version >= 6 => {
            call.check_cluster(&permissions::FIND_SHARE).await?;
            key.parse::<SharePartition>().map_err(|_| ErrorCode::InvalidRequest)?;
            Ok(SHARE_TOPIC)
        }
        _ => Err(ErrorCode::InvalidRequest),
    }
}

/// Finds the coordinator of one key. `topic` caches the coordinators' internal topic for the
/// request's other keys: `None` until it is looked up, and `Some(None)` if it is not available.
async fn find(call: &Call, key_type: i8, key: String, topic: &mut Topic) -> Coordinator {
    let name = match check_key(call, key_type, &key).await {
        Ok(name) => name,
        Err(code) => return refused(key, code),
    };
    if topic.is_none() {
        *topic = Some(ensure_topic(call, name).await);
    }
    let Some(Some(topic)) = topic else {
        return refused(key, ErrorCode::CoordinatorNotAvailable);
    };

    let image = call.context.image();
    let partition = partition_for(&key, topic.partitions.len());
    let reachable_leader = topic
        .partition(partition)
        .and_then(PartitionRegistration::leader)
        .and_then(|leader| image.cluster.alive_brokers().find(|broker| broker.id == leader))
        .and_then(|leader| Some((leader, leader.endpoint(&call.session.listener)?)));
    let Some((leader, endpoint)) = reachable_leader else {
        return refused(key, ErrorCode::CoordinatorNotAvailable);
    };

    // After a switchover between clusters, librdkafka needs one error to forget the address of its
    // old coordinator.
    if moved::is_stuck(call, &key) {
        return refused(key, ErrorCode::CoordinatorNotAvailable);
    }

    Coordinator {
        key,
        node_id: leader.id,
        host: endpoint.host.clone(),
        port: i32::from(endpoint.port),
        // Even without an error the message is set: to the code's name, "NONE".
        error_message: Some(ErrorCode::None.name().into()),
        ..Coordinator::default()
    }
}

/// The internal topic of a coordinator. It is created if it does not exist.
pub(in crate::api) async fn ensure_topic(call: &Call, name: &str) -> Option<Arc<TopicImage>> {
    if call.context.image().topics.by_name(name).is_none() {
        auto_create::create_internal(&call.context, name).await;
    }
    call.context.image().topics.by_name(name).cloned()
}

fn refused(key: String, code: ErrorCode) -> Coordinator {
    Coordinator {
        key,
        node_id: NONE,
        port: NONE,
        error_code: code.code(),
        error_message: Some(code.message().into()),
        ..Coordinator::default()
    }
}
