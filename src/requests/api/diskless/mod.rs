//! What requests do for diskless topics, whose records are in an object store. `fetch` reads them.
//! None is created while any broker could not serve it: a broker of Kafka, of an older Vltava, or
//! without an object store.

pub(super) mod fetch;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::timeout;

use super::context::Call;
use super::handlers::create_topics::refused_topic;
use vltava_client::identity;
use vltava_config::{DISKLESS_ENABLE, is_true};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::wire::api_key::ListenerKind;
use vltava_protocol::wire::messages::create_topics::{
    CreatableTopic, CreatableTopicResult, CreateTopicsRequest,
};
use vltava_protocol::wire::records::BatchHeader;
use vltava_replicas::partition::append::Append;
use vltava_replicas::partition::replica::Replica;
use vltava_runtime::together::together;

/// How long a broker may take to say which software it runs.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// Adds a produced batch of `bytes` to the next object that is uploaded.
pub(super) fn append(
    call: &Call,
    replica: &Arc<Replica>,
    header: BatchHeader,
    append: Append,
    bytes: usize,
) -> Result<(), ErrorCode> {
    // This broker may have no object store.
    let diskless = call.context.partitions.diskless().ok_or(ErrorCode::KafkaStorageError)?;
    replica.append_by_reference(diskless, header, append)?;
    // These bytes now count towards the diskless buffer instead of the request memory.
    call.session.diskless_bytes.fetch_add(bytes, Ordering::Relaxed);
    Ok(())
}

fn is_diskless(topic: &CreatableTopic) -> bool {
    topic.configs.iter().any(|setting| {
        setting.name == DISKLESS_ENABLE && setting.value.as_deref().is_some_and(is_true)
    })
}

/// Removes the diskless topics from a request unless all brokers can serve them, and gives their results.
pub(super) async fn refuse_diskless(
    call: &Call,
    request: &mut CreateTopicsRequest,
) -> Vec<CreatableTopicResult> {
    if !request.topics.iter().any(is_diskless) {
        return Vec::new();
    }
    let Some((code, why)) = find_obstacle(call).await else { return Vec::new() };
    let why =
        format!("A diskless topic needs Vltava with an object store on all brokers, and {why}.");
    let refused = request.topics.extract_if(.., |topic| is_diskless(topic));
    refused.map(|topic| refused_topic(topic.name, ApiError::new(code, &why))).collect()
}

/// Whether a Vltava broker has forwarded the request, and so has already checked the brokers.
fn was_checked_by_vltava_broker(call: &Call) -> bool {
    // The session of a forwarded request has the software of the forwarding broker. That is
    // accepted unless it has named itself as something other than Vltava.
    call.session.is_forwarded()
        && call.session.software.get().is_none_or(|(name, _)| identity::is_own(name))
}

/// Returns the error and the reason for the first broker that is not known to serve diskless
/// topics. A broker that is down counts too, because it may come back as Kafka.
async fn find_obstacle(call: &Call) -> Option<(ErrorCode, String)> {
    if call.session.kind == ListenerKind::Controller {
        // A controller cannot reach the brokers.
        if was_checked_by_vltava_broker(call) {
            return None;
        }
        let why = "only a Vltava broker can check that: send the request to one";
        return Some((ErrorCode::InvalidConfig, why.to_owned()));
    }

    let context = &call.context;
    let image = call.context.image();
    if context.partitions.diskless().is_none() {
        let why = format!("broker {} lacks remote.log.storage.system.enable=true", context.node_id);
        return Some((ErrorCode::InvalidConfig, why));
    }

    // Ask all other brokers at once.
    let others = image.cluster.brokers.keys().copied().filter(|node| *node != context.node_id);
    let questions = others.map(async |node| {
        let asking = async {
            let connection = context.brokers.connection(node).await?;
            identity::serves_diskless(&connection).await.map_err(ErrorCode::from)
        };
        match timeout(ANSWER_MAX, asking).await {
            Ok(Ok(true)) => None,
            Ok(Ok(false)) => Some((
                ErrorCode::InvalidConfig,
                format!(
                    "broker {node} runs Apache Kafka or an older Vltava, or has no object store"
                ),
            )),
            _ => Some((ErrorCode::BrokerNotAvailable, format!("broker {node} does not answer"))),
        }
    });
    together(questions).await.into_iter().flatten().next()
}
