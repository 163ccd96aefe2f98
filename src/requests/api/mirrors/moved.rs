//! Redirects clients after a switch: a planned move of all topics and clients to another cluster,
//! the successor, which has mirrored this one over a link.
//!
//! Metadata and FindCoordinator get the other cluster's answers, as far as this cluster's ACLs
//! allow, with the addresses of its listener of the same name. All other requests get an error
//! after which a client sends one of these two. Vltava's own clients (nodes, links and tools) are
//! served here, so they never act on the other cluster by accident. `standby` refuses their changes.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::timeout;

use crate::api::answer::{Answer, Pending};
use crate::api::context::Call;
use crate::api::table::decode;
use crate::api::{Refusal, frame, injected, permissions};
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
/// For how long after its first refusal the connection of a client without a name stays open.
const METADATA_GRACE_MS: Millis = 1_000;
/// A client that has just started may ask for its coordinator several times within this time.
const SEARCH_MIN_MS: Millis = 1_500;
/// The longest pause within a search for a coordinator, and the time that a client gets to connect to the right one.
const SEARCH_PAUSE_MS: Millis = 30_000;

/// Returns the answer that leads the client to the other cluster, or `None` if the request is
/// served here. `software` is the name of the client's library, and `reader` has the request's
/// body.
pub(in crate::api) fn redirect_to_successor(
    call: &Call,
    software: &str,
    reader: &Reader,
) -> Result<Option<Pending>, Refusal> {
    let Some(switch) = switches::moved(&call.context.image.load()) else { return Ok(None) };

    // Some connections stay here: those of listeners that the operator has exempted, those on which
    // a broker acts for one of its HTTP clients, and those of Vltava's own nodes and tools.
    let is_kept_listener =
        switch.terms.kept_listeners.iter().any(|name| **name == *call.session.listener);
    if is_kept_listener
        || call.session.is_on_controller_listener()
        || call.session.is_on_behalf
        || identity::is_own(software)
    {
        return Ok(None);
    }

    // Relay the two requests that find brokers. For the others, choose the error after which a
    // client sends one of those two.
    let code = match call.api {
        ApiKey::Metadata => {
            let request = decode(call, reader.clone())?;
            return Ok(Some(answer_or_close(relay_metadata(call.copy(), switch.link, request))));
        }
        ApiKey::FindCoordinator => {
            let request = decode(call, reader.clone())?;
            return Ok(Some(answer_or_close(relay_find_coordinator(
                call.copy(),
                switch.link,
                request,
            ))));
        }
        // These are served here as usual.
        ApiKey::ApiVersions
        | ApiKey::SaslHandshake
        | ApiKey::SaslAuthenticate
        | ApiKey::GetTelemetrySubscriptions
        | ApiKey::PushTelemetry => return Ok(None),
        // Linked clusters give out different producer ids, so an id from here is valid there too.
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

    let answer = match call.api {
        ApiKey::OffsetForLeaderEpoch => refuse_epochs(call, decode(call, reader.clone())?),
        // This only borrows the code that builds error responses for the faults of tests.
        _ => injected::refuse_whole(call, reader, code)?,
    };
    let answer = match answer {
        Answer::Frame(outgoing) if should_close(call, software) => Answer::Last(outgoing),
        answer => answer,
    };
    Ok(Some(Box::pin(std::future::ready(answer))))
}

/// Whether the connection is closed behind a refusal. Most clients need that, because they keep a
/// connection when its node id gets another address.
fn should_close(call: &Call, software: &str) -> bool {
    // librdkafka reconnects by itself, and kcat would exit if its connection were closed.
    if is_librdkafka(software) {
        return false;
    }
    if !software.is_empty() {
        return true;
    }

    // KafkaJS, which does not name itself, asks for metadata on the connection of the refusal. If
    // that is closed, it writes to this cluster again, for ever. So it gets the time to ask.
    let now = call.context.clock.monotonic();
    let first_refusal_at = *call.session.first_refusal_at.get_or_init(|| now);
    now - first_refusal_at >= METADATA_GRACE_MS
}

/// Refuses each partition of an OffsetForLeaderEpoch request. If the connection were only closed,
/// librdkafka would begin each new connection with this request again.
fn refuse_epochs(call: &Call, request: OffsetForLeaderEpochRequest) -> Answer {
    let error_code = ErrorCode::NotLeaderOrFollower.code();
    let topics = request.topics.into_iter().map(|topic| {
        let refusals = topic.partitions.iter().map(|asked| EpochEndOffset {
            error_code,
            partition: asked.partition,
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

/// A client's run of FindCoordinator requests for the same key. See [`is_stuck`].
#[derive(Debug, Default)]
pub struct Search {
    key_hash: i32,
    /// A request before this time belongs to the same search.
    ends_at: Millis,
    /// The first request from this time on is refused.
    refused_from: Millis,
}

/// Whether a client must be told once that there is no coordinator for `key`.
///
/// librdkafka has a separate connection to its coordinator, and keeps that at the old address if the new coordinator
/// has the same node id. It then asks again after each refusal there, until an error makes it forget the address.
pub(in crate::api) fn is_stuck(call: &Call, key: &str) -> bool {
    let uses_librdkafka = call.session.software.get().is_some_and(|(name, _)| is_librdkafka(name));
    if !uses_librdkafka || switches::all(&call.context.image.load()).next().is_none() {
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

/// Waits for an answer that needs the other cluster. Closes the connection if there is none within
/// [`ANSWER_MAX`].
fn answer_or_close(answer: impl Future<Output = Option<Answer>> + 'static) -> Pending {
    Box::pin(
        async move { timeout(ANSWER_MAX, answer).await.ok().flatten().unwrap_or(Answer::Close) },
    )
}

/// The other cluster, as the caller reaches it.
struct Successor {
    /// The host and port of each broker, on the listener with the same name as the caller's.
    brokers: BTreeMap<NodeId, (String, u16)>,
    /// Whether it redirects its clients as well. The leader epochs of its mirrors must then not
    /// reach clients.
    has_moved: bool,
}

/// Sends `request` to the source cluster of `link`. Returns its response and its brokers'
/// addresses, or `None` if it does not answer or lacks the caller's listener.
async fn ask_successor<R: Request>(
    call: &Call,
    link: &str,
    request: &R,
) -> Option<(R::Response, Successor)> {
    if let Some(usage) = call.session.usage.get() {
        usage.note_redirection(call.context.clock.now());
    }
    let connection = call.context.mirrors.connect(&call.context, link).await?;
    let response = connection.ask(request).await.ok()?;
    let mut answer = questions::ask_at(&connection, &BrokersQuestion).await.ok()?;
    let brokers = answer.endpoints.remove(&*call.session.listener)?;
    Some((response, Successor { brokers, has_moved: answer.side.moved_to.is_some() }))
}

/// Answers a Metadata request with the other cluster's brokers and topics, without the topics that
/// this cluster's ACLs hide from the caller. Returns `None`, which closes the connection, if the
/// other cluster cannot be asked over `link`.
async fn relay_metadata(call: Call, link: String, request: MetadataRequest) -> Option<Answer> {
    // In version 0, an empty list asks for all topics.
    let topics = request.topics.filter(|topics| call.version > 0 || !topics.is_empty());
    let request =
        MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
    let (mut response, successor) = ask_successor(&call, &link, &request).await?;

    // The response has the addresses of the link's listener, and the client needs those of its own.
    response.brokers.retain_mut(|broker| {
        let Some((host, port)) = successor.brokers.get(&broker.node_id) else { return false };
        broker.host = host.clone();
        broker.port = i32::from(*port);
        true
    });

    let permission = if request.topics.is_some() {
        &permissions::METADATA
    } else {
        &permissions::METADATA_OF_ALL
    };
    let names = response.topics.iter().filter_map(|topic| topic.name.as_deref());
    let hidden = call.denied(permission, names).await;
    let is_hidden = |topic: &MetadataResponseTopic| {
        topic.name.as_ref().is_some_and(|name| hidden.contains(name))
    };
    // A hidden topic is left out for a client that asks for all topics or by id, which must not
    // learn its name. A client that has named it gets an error below.
    let asks_by_name =
        request.topics.is_some_and(|topics| topics.iter().all(|topic| topic.topic_id.is_zero()));
    response.topics.retain(|topic| asks_by_name || !is_hidden(topic));

    for topic in &mut response.topics {
        // The client gets a retriable error, and then asks the other cluster itself, in two cases.
        // The link's user may not see the topic. Or the other cluster redirects its clients too
        // (`has_moved`), and the leader epochs of its mirrors must not reach them.
        let is_hidden_from_link = topic.error_code == ErrorCode::TopicAuthorizationFailed.code();
        let code = if is_hidden(topic) {
            ErrorCode::TopicAuthorizationFailed
        } else if successor.has_moved || is_hidden_from_link {
            ErrorCode::LeaderNotAvailable
        } else {
            continue;
        };
        *topic = MetadataResponseTopic {
            error_code: code.code(),
            name: topic.name.take(),
            ..Default::default()
        };
    }
    Some(frame::<MetadataRequest>(call.head(), &response))
}

/// Answers a FindCoordinator request with the other cluster's coordinators, for the keys that this
/// cluster's ACLs allow. Returns `None`, which closes the connection, if the other cluster cannot
/// be asked, or if the keys are neither groups nor transactional ids.
async fn relay_find_coordinator(
    call: Call,
    link: String,
    request: FindCoordinatorRequest,
) -> Option<Answer> {
    let permission = match request.key_type {
        // Key type 0 is a consumer group, and 1 a transactional id.
        0 => &permissions::FIND_GROUP,
        1 => &permissions::FIND_TRANSACTION,
        _ => return None,
    };
    // Before version 4, a request has one key and its response one coordinator.
    let coordinator_keys =
        if call.version < 4 { vec![request.key] } else { request.coordinator_keys };
    let denied = call.denied(permission, coordinator_keys.iter().map(String::as_str)).await;

    let request = FindCoordinatorRequest {
        key_type: request.key_type,
        coordinator_keys,
        ..Default::default()
    };
    let (mut response, successor) = ask_successor(&call, &link, &request).await?;

    // Give each coordinator the address of the successor's listener. A client that still uses the
    // address of its old coordinator (`is_stuck`) needs an error first, to forget that address.
    for coordinator in &mut response.coordinators {
        let key = std::mem::take(&mut coordinator.key);
        let node_id = coordinator.node_id;
        let is_denied = denied.contains(&key);
        *coordinator = if let Some((host, port)) = successor.brokers.get(&node_id)
            && coordinator.error_code == 0
            && !is_denied
            && !is_stuck(&call, &key)
        {
            Coordinator {
                key,
                node_id,
                host: host.clone(),
                port: (*port).into(),
                ..Default::default()
            }
        } else {
            let code =
                if is_denied { permission.error } else { ErrorCode::CoordinatorNotAvailable };
            Coordinator {
                key,
                node_id: NONE,
                port: NONE,
                error_code: code.code(),
                ..Default::default()
            }
        };
    }

    if call.version < 4 {
        response = crate::api::handlers::find_coordinator::for_one(response.coordinators.pop()?);
    }
    Some(frame::<FindCoordinatorRequest>(call.head(), &response))
}
