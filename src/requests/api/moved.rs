//! Sends clients on after a switch has moved all topics to another cluster.
//!
//! Metadata and FindCoordinator get the other cluster's answers, with the addresses of its listener of the same name,
//! as far as this cluster's ACLs allow. All other requests get the error after which a client asks these two. Vltava's
//! own clients (nodes, links and tools) are served as ever, so they never act on the other cluster unawares.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::timeout;

use super::answer::{Answer, Pending};
use super::context::Call;
use super::table::decode;
use super::{Refusal, frame, injected, permissions};
use vltava_client::identity;
use vltava_client::mirrors::questions;
use vltava_metadata::switches;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::java::partition_for;
use vltava_protocol::mirrors::questions::BrokersQuestion;
use vltava_protocol::types::{Millis, NONE, NodeId};
use vltava_protocol::wire::api_key::ApiKey;
use vltava_protocol::wire::codec::Reader;
use vltava_protocol::wire::message::Request;
use vltava_protocol::wire::messages::find_coordinator::{Coordinator, FindCoordinatorRequest};
use vltava_protocol::wire::messages::init_producer_id::InitProducerIdRequest;
use vltava_protocol::wire::messages::metadata::{MetadataRequest, MetadataResponseTopic};
use vltava_protocol::wire::messages::offset_for_leader_epoch::{
    EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
    OffsetForLeaderTopicResult,
};

/// The longest wait for the other cluster. After it the connection is closed, and the client tries again.
const ANSWER_MAX: Duration = Duration::from_secs(10);
/// A client that has just started may ask for its coordinator several times within this time.
const SEARCH_MIN_MS: Millis = 1_500;
/// The longest pause within a search for a coordinator, and the time that a client gets to connect to the right one.
const SEARCH_PAUSE_MS: Millis = 30_000;

/// The answer for a client that is sent on; none if the request is served here.
pub(super) fn send_on(
    call: &Call,
    software: &str,
    reader: &Reader,
) -> Result<Option<Pending>, Refusal> {
    let Some(switch) = switches::moved(&call.context.image.load()) else { return Ok(None) };
    let is_kept = switch.terms.kept_listeners.iter().any(|name| **name == *call.session.listener);
    if is_kept
        || call.session.is_controllers()
        || call.session.is_on_behalf
        || identity::is_own(software)
    {
        return Ok(None);
    }
    let code = match call.api {
        ApiKey::Metadata => {
            return Ok(Some(relay(metadata(
                call.copy(),
                switch.link,
                decode(call, reader.clone())?,
            ))));
        }
        ApiKey::FindCoordinator => {
            return Ok(Some(relay(coordinators(
                call.copy(),
                switch.link,
                decode(call, reader.clone())?,
            ))));
        }
        ApiKey::ApiVersions
        | ApiKey::SaslHandshake
        | ApiKey::SaslAuthenticate
        | ApiKey::GetTelemetrySubscriptions
        | ApiKey::PushTelemetry => return Ok(None),
        // The ids of linked clusters differ, so this one's hold in the other too.
        ApiKey::InitProducerId
            if decode::<InitProducerIdRequest>(call, reader.clone())?
                .transactional_id
                .is_none() =>
        {
            return Ok(None);
        }
        ApiKey::Produce
        | ApiKey::Fetch
        | ApiKey::ListOffsets
        | ApiKey::ShareFetch
        | ApiKey::ShareAcknowledge => ErrorCode::NotLeaderOrFollower,
        ApiKey::CreateTopics => ErrorCode::NotController,
        _ => ErrorCode::NotCoordinator,
    };
    // Most clients keep a connection when its node id gets another address. librdkafka does not, and kcat would end.
    let answer = match call.api {
        ApiKey::OffsetForLeaderEpoch => refuse_epochs(call, decode(call, reader.clone())?),
        _ => injected::refuse_whole(call, reader, code)?,
    };
    let answer = match answer {
        Answer::Frame(outgoing) if !is_librdkafka(software) => Answer::Last(outgoing),
        answer => answer,
    };
    Ok(Some(Box::pin(std::future::ready(answer))))
}

/// If the connection were only closed, librdkafka would begin each new one with this request again.
fn refuse_epochs(call: &Call, request: OffsetForLeaderEpochRequest) -> Answer {
    let error_code = ErrorCode::NotLeaderOrFollower.code();
    let topics = request.topics.into_iter().map(|topic| {
        let refusals = topic.partitions.iter().map(|it| EpochEndOffset {
            error_code,
            partition: it.partition,
            ..Default::default()
        });
        OffsetForLeaderTopicResult {
            topic: topic.topic,
            partitions: refusals.collect(),
            ..Default::default()
        }
    });
    let response = OffsetForLeaderEpochResponse { topics: topics.collect(), ..Default::default() };
    frame::<OffsetForLeaderEpochRequest>(call.head(), &response)
}

fn is_librdkafka(software: &str) -> bool {
    software.contains("rdkafka") || software.starts_with("confluent-kafka")
}

/// A client's repeated questions for one coordinator.
#[derive(Debug, Default)]
pub struct Search {
    key_hash: i32,
    /// A question before this time belongs to the same search.
    ends_at: Millis,
    refused_from: Millis,
}

/// Whether a client must be told once that there is no coordinator for `key`.
///
/// librdkafka has a separate connection to its coordinator, and keeps that at the old address if the new coordinator
/// has the same node id. It then asks again after each refusal there, until an error makes it forget the address.
pub(super) fn is_stuck(call: &Call, key: &str) -> bool {
    if !call.session.software.get().is_some_and(|(name, _)| is_librdkafka(name))
        || switches::all(&call.context.image.load()).next().is_none()
    {
        return false;
    }
    let now = call.context.clock.monotonic();
    let mut search = call.session.search.lock();
    let key_hash = partition_for(key, i32::MAX as usize);
    if search.key_hash != key_hash || now >= search.ends_at {
        search.key_hash = key_hash;
        search.refused_from = now + SEARCH_MIN_MS;
    }
    search.ends_at = now + SEARCH_PAUSE_MS;
    let is_stuck = now >= search.refused_from;
    if is_stuck {
        search.refused_from = now + SEARCH_PAUSE_MS;
    }
    is_stuck
}

fn relay(asking: impl Future<Output = Option<Answer>> + 'static) -> Pending {
    Box::pin(
        async move { timeout(ANSWER_MAX, asking).await.ok().flatten().unwrap_or(Answer::Close) },
    )
}

/// The other cluster, as the caller reaches it.
struct Successor {
    brokers: BTreeMap<NodeId, (String, u16)>,
    /// Whether it sends its clients on as well. The epochs of its mirrors must then not reach them.
    has_moved: bool,
}

async fn ask<R: Request>(call: &Call, link: &str, request: &R) -> Option<(R::Response, Successor)> {
    call.session.usage.get().inspect(|usage| usage.sent_on(call.context.clock.now()));
    let connection = call.context.mirrors.connect(&call.context, link).await?;
    let response = connection.ask(request).await.ok()?;
    let mut answer = questions::ask_at(&connection, &BrokersQuestion).await.ok()?;
    let brokers = answer.endpoints.remove(&*call.session.listener)?;
    Some((response, Successor { brokers, has_moved: answer.side.moved_to.is_some() }))
}

async fn metadata(call: Call, link: String, request: MetadataRequest) -> Option<Answer> {
    let topics = request.topics.filter(|topics| call.version > 0 || !topics.is_empty());
    let request =
        MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
    let (mut response, other) = ask(&call, &link, &request).await?;
    response.brokers.retain_mut(|broker| {
        let address = other.brokers.get(&broker.node_id);
        address
            .map(|(host, port)| (broker.host, broker.port) = (host.clone(), i32::from(*port)))
            .is_some()
    });
    let permission = if request.topics.is_some() {
        &permissions::METADATA
    } else {
        &permissions::METADATA_OF_ALL
    };
    let hidden =
        call.denied(permission, response.topics.iter().filter_map(|it| it.name.as_deref())).await;
    let is_hidden =
        |topic: &MetadataResponseTopic| topic.name.as_ref().is_some_and(|it| hidden.contains(it));
    // A client that names topics by id must not learn their names.
    let has_names = request.topics.is_some_and(|all| all.iter().all(|it| it.topic_id.is_zero()));
    response.topics.retain(|topic| has_names || !is_hidden(topic));
    for topic in &mut response.topics {
        let code = match is_hidden(topic) {
            true => ErrorCode::TopicAuthorizationFailed,
            // If the link's user may not see the topic, the client asks the other cluster itself.
            false
                if other.has_moved
                    || topic.error_code == ErrorCode::TopicAuthorizationFailed.code() =>
            {
                ErrorCode::LeaderNotAvailable
            }
            false => continue,
        };
        *topic = MetadataResponseTopic {
            error_code: code.code(),
            name: topic.name.take(),
            ..Default::default()
        };
    }
    Some(frame::<MetadataRequest>(call.head(), &response))
}

async fn coordinators(call: Call, link: String, request: FindCoordinatorRequest) -> Option<Answer> {
    let permission = [&permissions::FIND_GROUP, &permissions::FIND_TRANSACTION];
    let permission = *permission.get(usize::try_from(request.key_type).ok()?)?;
    let coordinator_keys =
        if call.version < 4 { vec![request.key] } else { request.coordinator_keys };
    let denied = call.denied(permission, coordinator_keys.iter().map(String::as_str)).await;
    let request = FindCoordinatorRequest {
        key_type: request.key_type,
        coordinator_keys,
        ..Default::default()
    };
    let (mut response, other) = ask(&call, &link, &request).await?;
    for one in &mut response.coordinators {
        let key = std::mem::take(&mut one.key);
        let node_id = one.node_id;
        let code = if denied.contains(&key) {
            permission.error
        } else {
            ErrorCode::CoordinatorNotAvailable
        };
        *one = match other
            .brokers
            .get(&node_id)
            .filter(|_| one.error_code == 0 && !denied.contains(&key) && !is_stuck(&call, &key))
        {
            Some((host, port)) => Coordinator {
                key,
                node_id,
                host: host.clone(),
                port: (*port).into(),
                ..Default::default()
            },
            None => Coordinator {
                key,
                node_id: NONE,
                port: NONE,
                error_code: code.code(),
                ..Default::default()
            },
        };
    }
    if call.version < 4 {
        response = super::handlers::find_coordinator::for_one(response.coordinators.pop()?);
    }
    Some(frame::<FindCoordinatorRequest>(call.head(), &response))
}
