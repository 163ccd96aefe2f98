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
        let mut found = find(&call, request.key_type, key, &mut topic).await;
        // As in Kafka, there is a message only if the whole request was refused.
        let whole = found.error_code == permissions::FIND_SHARE.error.code();
        if is_known(request.key_type) && !whole {
            found.error_message = Some(String::new());
        }
        response.coordinators.push(found);
    }
    response
}

const fn is_known(key_type: i8) -> bool {
    matches!(key_type, GROUP | TRANSACTION | SHARE)
}

/// The response for one key, in the format before version 4.
pub(in crate::api) fn for_one(found: Coordinator) -> FindCoordinatorResponse {
    FindCoordinatorResponse {
        error_code: found.error_code,
        error_message: found.error_message,
        node_id: found.node_id,
        host: found.host,
        port: found.port,
        ..FindCoordinatorResponse::default()
    }
}

/// The internal topic for the keys of a request, if it exists; an outer `None` before the first key. All keys of a
/// request are of one type, so the topic is created at most once.
type Topic = Option<Option<Arc<TopicImage>>>;

async fn find(call: &Call, key_type: i8, key: String, topic: &mut Topic) -> Coordinator {
    let name = match key_type {
        GROUP => {
            if let Err(code) = call.check(&permissions::FIND_GROUP, &key).await {
                return nobody(key, code);
            }
            OFFSETS_TOPIC
        }
        TRANSACTION => {
            if let Err(code) = call.check(&permissions::FIND_TRANSACTION, &key).await {
                return nobody(key, code);
            }
            TRANSACTION_TOPIC
        }
        SHARE if call.version >= 6 && !call.may_cluster(&permissions::FIND_SHARE).await => {
            return nobody(key, permissions::FIND_SHARE.error);
        }
        SHARE if call.version >= 6 && key.parse::<SharePartition>().is_ok() => SHARE_TOPIC,
        _ => return nobody(key, ErrorCode::InvalidRequest),
    };
    if topic.is_none() {
        *topic = Some(ensure_topic(call, name).await);
    }
    let Some(topic) = topic.as_ref().and_then(Option::as_ref) else {
        return nobody(key, ErrorCode::CoordinatorNotAvailable);
    };
    let image = call.context.image();
    let partition = partition_for(&key, topic.partitions.len());
    let leader = topic.partition(partition).and_then(PartitionRegistration::leader);
    let leader =
        leader.and_then(|leader| image.cluster.alive_brokers().find(|broker| broker.id == leader));
    let found = leader.and_then(|leader| Some((leader, leader.endpoint(&call.session.listener)?)));
    let Some((leader, endpoint)) = found.filter(|_| !moved::is_stuck(call, &key)) else {
        return nobody(key, ErrorCode::CoordinatorNotAvailable);
    };
    Coordinator {
        key,
        node_id: leader.id,
        host: endpoint.host.clone(),
        port: i32::from(endpoint.port),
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

fn nobody(key: String, code: ErrorCode) -> Coordinator {
    Coordinator {
        key,
        node_id: NONE,
        port: NONE,
        error_code: code.code(),
        error_message: Some(code.message().into()),
        ..Coordinator::default()
    }
}
