//! ApiVersions (18), versions 0–5.
//!
//! Lists the APIs of this listener, and the features of the cluster (KIP-584). An unknown version gets
//! `UNSUPPORTED_VERSION` in the format of version 0, so that the client can retry (KIP-511).
//!
//! This is the first request of nearly every connection, and the only one that clients of any age must understand. It
//! needs no permission, because clients send it before they authenticate. INVALID_REQUEST: the software name is not
//! valid as a metric label. REBOOTSTRAP_REQUIRED: the client names another node, or one of another cluster (v5,
//! KIP-1242). A stale address or a proxy has misrouted the client, and it starts again from its bootstrap servers.
//! ILLEGAL_SASL_STATE: a login is under way, and the connection ends.
//!
//! The versions of an API do not depend on `metadata.version`, as on a broker's listener in Kafka.

use crate::api::answer::{Answer, Pending};
use crate::api::context::{Call, Head};
use crate::api::quorum::has_dynamic_voters;
use crate::api::table::{decode, served};
use crate::api::{Refusal, frame, outdated, permissions};
use vltava_client::{identity, survey};
use vltava_config::safety;
use vltava_metadata::{features, switches};
use vltava_network::dependency;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::tag;
use vltava_protocol::json;
use vltava_protocol::types::NONE;
use vltava_protocol::wire::api_key::{ApiKey, ListenerKind};
use vltava_protocol::wire::codec::{Reader, UnknownTags};
use vltava_protocol::wire::messages::api_versions::{
    ApiVersion, ApiVersionsRequest, ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey,
};

/// The longest software name and version that a connection stores, in bytes.
const SOFTWARE_BYTES_MAX: usize = 512;
/// The longest message about the history, in bytes. It has room for the inventory of 100,000 runs
/// of nodes.
const EXCHANGE_BYTES_MAX: usize = 4 << 20;

/// Answers an ApiVersions request. Vltava's nodes and tools add questions of their own to it, as
/// tagged fields.
pub(crate) fn handle(call: Call, reader: Reader) -> Result<Pending, Refusal> {
    let is_supported = ApiKey::ApiVersions.versions().contains(&call.version);
    let authentication = &call.session.authentication;

    // In the middle of a login the request is refused, and the connection closed. The exception is
    // a re-authentication while the old session is still valid (`is_open`).
    if authentication.is_running() && !authentication.is_open(tokio::time::Instant::now()) {
        let error_code = ErrorCode::IllegalSaslState.code();
        let response = ApiVersionsResponse { error_code, ..Default::default() };
        let head = Head { version: if is_supported { call.version } else { 0 }, ..call.head() };
        let answer = super::sasl::then_close(frame::<ApiVersionsRequest>(head, &response));
        return Ok(Box::pin(std::future::ready(answer)));
    }

    // A client that is newer than this node is told in version 0 which versions it can use.
    if !is_supported {
        let response = ApiVersionsResponse {
            error_code: ErrorCode::UnsupportedVersion.code(),
            api_keys: vec![api_version(ApiKey::ApiVersions)],
            ..Default::default()
        };
        return Ok(answer_at_once(Head { version: 0, ..call.head() }, &response));
    }

    let request: ApiVersionsRequest = decode(&call, reader)?;
    if let Err(code) = check(&call, &request) {
        let response = ApiVersionsResponse { error_code: code.code(), ..Default::default() };
        return Ok(answer_at_once(call.head(), &response));
    }
    // If this broker's metadata disk hangs, the connection may be closed, so that the client asks
    // another broker.
    if let Some(end) = outdated::send_away(&call, Some(&request.client_software_name)) {
        return Ok(end);
    }

    let mut response = response(&call);
    // Tell a Vltava client that this node is Vltava too, and whether it has an object store for
    // diskless topics.
    let has_store = call.context.partitions.tier().is_some();
    identity::attach(&mut response.unknown_tags, &request.client_software_name, has_store);
    // Other nodes compare their clocks and safety settings with this node's ("the survey"). They
    // get these only if the connection has logged in, or needs no login.
    if request.unknown_tags.get(tag::SURVEY).is_some()
        && call.session.authentication.is_open(tokio::time::Instant::now())
    {
        attach_survey(&call, &mut response);
    }

    if request.unknown_tags.get(tag::ONLY_LOOKS).is_some() {
        call.session.software.note_only_looks();
    }
    let name = request.client_software_name;
    let version = request.client_software_version;
    if name.len() + version.len() <= SOFTWARE_BYTES_MAX {
        // The software of the client is remembered for the connection, unless its name is too long.
        note_software(&call, name, version);
    }

    let tags = request.unknown_tags;
    // Nodes also ask a controller about refused credentials, and for the cluster's history.
    let has_node_question = tags.get(tag::REFUSALS).is_some() || tags.get(tag::EVENTS).is_some();
    if has_node_question && call.session.is_on_controller_listener() {
        return Ok(Box::pin(answer_node(call, tags, response)));
    }
    Ok(answer_at_once(call.head(), &response))
}

fn answer_at_once(head: Head, response: &ApiVersionsResponse) -> Pending {
    Box::pin(std::future::ready(frame::<ApiVersionsRequest>(head, response)))
}

/// Adds this node's time to `response`, and on a controller listener the safety settings of its
/// file.
fn attach_survey(call: &Call, response: &mut ApiVersionsResponse) {
    let settings = if call.session.is_on_controller_listener() {
        safety::in_file(&call.context.config.load())
    } else {
        Default::default()
    };
    survey::Answer { now: call.context.clock.now(), settings }.attach(&mut response.unknown_tags);
}

/// Answers a question about refused credentials or about the history, if its sender may act as a broker.
async fn answer_node(call: Call, tags: UnknownTags, mut response: ApiVersionsResponse) -> Answer {
    let is_node = call.session.authentication.is_open(tokio::time::Instant::now())
        && call.check_cluster(&permissions::BROKER_HEARTBEAT).await.is_ok();

    if let Some(question) = tags.get(tag::REFUSALS)
        && is_node
    {
        let answer = dependency::answer_node(&String::from_utf8_lossy(question));
        response.unknown_tags.push(tag::REFUSALS, answer.as_bytes());
    }

    if let Some(theirs) = tags.get(tag::EVENTS) {
        let is_acceptable = is_node && theirs.len() <= EXCHANGE_BYTES_MAX;
        let theirs = if is_acceptable { json::decode(theirs).ok() } else { None };
        match theirs.and_then(|theirs| call.context.history.answer(&theirs)) {
            Some(ours) => response.unknown_tags.push(tag::EVENTS, json::encode(&ours).as_bytes()),
            // Without an error the sender would take this node for one of Kafka.
            None => response.error_code = ErrorCode::InvalidRequest.code(),
        }
    }
    frame::<ApiVersionsRequest>(call.head(), &response)
}

/// Validates the client's software name and version, and checks that it has reached the node that it wants.
fn check(call: &Call, request: &ApiVersionsRequest) -> Result<(), ErrorCode> {
    let software = [&request.client_software_name, &request.client_software_version];
    if call.version >= 3 && !software.iter().all(|name| is_software_name(name)) {
        return Err(ErrorCode::InvalidRequest);
    }

    let context = &call.context;
    match &request.cluster_id {
        // The cluster id and the node id must be given together, or not at all.
        Some(_) if request.node_id == NONE => Err(ErrorCode::InvalidRequest),
        None if request.node_id != NONE => Err(ErrorCode::InvalidRequest),
        Some(cluster_id) if call.session.kind == ListenerKind::Broker => {
            // A switch moves the clients of another cluster to this one, which mirrors it. A Java
            // client that was redirected in this way still names the old cluster, and is accepted.
            // If it were told to bootstrap again on the connection to its group's coordinator, it
            // would wait there for minutes.
            let was_redirected = || {
                !identity::is_own(&request.client_software_name)
                    && switches::with(&context.image(), cluster_id).is_some()
            };
            let is_here = request.node_id == context.node_id
                && (*cluster_id == context.cluster_id || was_redirected());
            if is_here { Ok(()) } else { Err(ErrorCode::RebootstrapRequired) }
        }
        // A controller that tries a voter's address must learn if another node answers there.
        Some(cluster_id) if identity::is_own(&request.client_software_name) => {
            let is_here = request.node_id == context.node_id && *cluster_id == context.cluster_id;
            if is_here { Ok(()) } else { Err(ErrorCode::RebootstrapRequired) }
        }
        _ => Ok(()),
    }
}

/// Keeps the software's name and version with the connection, and counts it in the metrics.
fn note_software(call: &Call, name: String, version: String) {
    let session = &call.session;
    if session.software.note(name, version)
        && let Some((name, version)) = session.software.get()
    {
        let mark = call.context.metrics.software.count(&session.listener, name, version);
        *session.software_mark.lock() = mark;
    }
}

/// Kafka's pattern for software names: letters and digits, with dashes and dots inside.
fn is_software_name(name: &str) -> bool {
    let inner = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '.';
    let outer = |c: Option<char>| c.is_some_and(|c| c.is_ascii_alphanumeric());
    name.chars().all(inner) && outer(name.chars().next()) && outer(name.chars().last())
}

fn api_version(key: ApiKey) -> ApiVersion {
    let offered = key.offered_versions();
    let min_version = *offered.start();
    let max_version = *offered.end();
    ApiVersion { api_key: key.code(), min_version, max_version, ..Default::default() }
}

/// The APIs of this listener. Telemetry is included only if it is enabled.
fn offered(call: &Call) -> impl Iterator<Item = ApiKey> {
    let has_telemetry = call.context.telemetry.is_some();
    let telemetry_apis = [ApiKey::GetTelemetrySubscriptions, ApiKey::PushTelemetry];
    served(call.session.kind).filter(move |key| has_telemetry || !telemetry_apis.contains(key))
}

/// The response with this listener's APIs, the features that this node supports, and their levels
/// in the cluster.
fn response(call: &Call) -> ApiVersionsResponse {
    let image = call.context.image();
    let mut response = ApiVersionsResponse {
        api_keys: offered(call).map(api_version).collect(),
        finalized_features_epoch: image.provenance.offset,
        ..Default::default()
    };

    for (name, range) in features::supported() {
        // Before version 4 clients do not accept a minimum of 0 (KIP-1022).
        if call.version < 4 && range.min == 0 {
            continue;
        }
        response.supported_features.push(SupportedFeatureKey {
            name: name.to_owned(),
            min_version: range.min,
            max_version: range.max,
            ..Default::default()
        });
    }

    // `kraft.version` has no feature record. Its level follows from whether the voters are dynamic.
    let kraft = has_dynamic_voters(call).then_some((features::KRAFT_VERSION, 1));
    let finalized = image.features.iter().filter(|(_, level)| *level > 0).chain(kraft);
    for (name, level) in finalized {
        response.finalized_features.push(FinalizedFeatureKey {
            name: name.to_owned(),
            max_version_level: level,
            min_version_level: level,
            ..Default::default()
        });
    }
    response
}
