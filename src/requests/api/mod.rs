//! One file for each Kafka API, and one table of them all.
//!
//! A handler checks permissions, translates the request, asks the owner of the state, and translates the reply. It
//! keeps no state of its own. The connection passes a frame to [`dispatch`] and gets an answer that may not be ready
//! yet.
//!
//! # The path of a request
//!
//! ```text
//! net::connection   a frame without its length; the frames of a connection are started in order
//!      │
//!   dispatch        finds the row of the table, checks the version, decodes the header      ─► Refusal: closed
//!      │
//!   Row::serve      decodes the body, and calls the handler with a Call (client, node's parts)  ─► Refusal: closed
//!      │
//!   handler         checks permissions, then the request, then asks the owner of the state:
//!      │              the image        Metadata, FindCoordinator, most Describe… and List…
//!      │              a view           Fetch, ListOffsets, OffsetForLeaderEpoch: without a message to an actor
//!      │              a partition      Produce, DeleteRecords, WriteTxnMarkers
//!      │              a shard          groups and transactions, by the hash of their id
//!      │              the quorum       Vote, Fetch of the metadata log, DescribeQuorum
//!      │              the controller   changes of the cluster, through `forward`
//!   Pending         polled by the connection until it is ready; `Measured` measures the time
//!      │
//!   Answer          a frame, nothing (acks=0), or the end of the connection
//! ```
//!
//! # Reading order
//!
//! Start with [`table`] and [`context`], then [`answer`]. Every handler uses [`permissions`] with [`authorize`], and
//! `throttle`. `produce` and `fetch` (with `fetch_session`, `fetch_read` and `fetch_answer`) are the hot paths. The
//! other handlers follow three patterns: `metadata` is answered from the image, `join_group` by a shard, and
//! `create_topics` by the controller through `forward`. The transaction APIs share [`transactions`] and `verification`.
//! With `coordinating`, a coordinator makes sure that it still leads its partition.
//!
//! # Invariants
//!
//! - Handlers run on the connection's thread, beside thousands of others, and never block. Work that may wait for a
//!   disk goes to the blocking pool. Requests whose work grows with the cluster run on other threads ([`long`]).
//! - Permissions are checked first, so that a refusal does not reveal whether the resource exists.
//! - A permission check that gets no answer from a [`policy`] never returns, and the connection is closed.
//! - The image may change at every `await`. Values that must be consistent come from one load.
//! - Each resource that a request names gets its own result or error, because clients wait for each.
//! - No input can cause a panic. Bytes that are not a request end the connection, as in Kafka. A request that makes no
//!   sense gets an error.
//! - Error codes are Kafka's, because clients decide by them: retry, refresh the metadata first, or give up.
//!
//! # Other files
//!
//! * `handlers/`: a file for each API, such as `handlers/list_offsets.rs`; those that only pass a request to the
//!   controller share `handlers/forwarded.rs`.
//! * `handlers/fetch_rounds.rs` waits for `min_bytes`.
//! * `handlers/fetch_follower.rs` records followers' positions; `handlers/fetch_stream.rs`: streams.
//! * `handlers/share_read.rs` serves share fetches.
//! * `handlers/fetch_nearby.rs` sends consumers to a follower in their rack.
//! * `authentication/mod.rs`: logins and re-authentication.
//! * `producer_ids.rs` hands out producer ids.
//! * `injected/`: the faults of `dev --test`.
//! * `additions.rs` has the places where a handler meets several of the features that Kafka lacks.
//! * `masks/` masks fields for readers without the right.
//! * `mirrors/` redirects clients after a planned switch to another cluster.
//! * `undo/`, `diskless/`, `tenants.rs`, `tables.rs` and `captures.rs` have the parts of those features.
//! * `auto_create.rs` creates topics on demand.
//! * `questions.rs` has the questions that our tools and nodes ask a broker, each with its permission.
//! * `clients.rs` counts what each client costs.

pub mod answer;
pub mod authentication;
pub mod authorize;
pub mod captures;
pub mod context;
mod handlers;
pub(crate) mod measured;
pub mod outlook;
pub mod problems;
mod table;
mod table_orders;
pub mod tables;
pub mod tenants;
pub mod topic_usage;
pub mod unread;

mod additions;
pub mod auto_create;
pub mod clients;
mod config_changes;
mod coordinating;
mod deadline;
pub mod decision;
mod dedup;
mod diskless;
mod events;
mod events_of_topic;
pub mod fetch_session;
pub mod forward;
pub mod injected;
mod isolation;
mod latest_offsets;
pub mod long;
pub mod masks;
mod mirrors;
pub mod node_topics;
mod outdated;
pub mod permissions;
pub mod policy;
pub mod producer_ids;
mod questions;
mod quorum;
pub mod refusals;
pub(crate) mod refused_batches;
mod response_memory;
mod rope;
pub mod schemas;
mod share_access;
pub(crate) mod share_end;
pub(crate) mod share_session;
mod software;
pub(crate) mod throttle;
mod time_slice;
mod topic_defaults;
mod topic_rules;
pub mod transactions;
pub(crate) mod undo;
pub(crate) mod verification;

pub use handlers::metadata_of_all::SharedMetadata;
use mirrors::{moved, standby};

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::{Bytes, BytesMut};
use tokio::time::Instant;

use answer::{Answer, Outgoing};
use context::{Call, Context, ContextRef, Head, Session};
use measured::Measured;
use throttle::Meter;
use vltava_metrics::ApiSlot;
use vltava_protocol::wire::api_key::{ApiKey, ListenerKind};
use vltava_protocol::wire::codec::{DecodeError, EncodeError, Reader, Writer};
use vltava_protocol::wire::header::{RequestHeader, ResponseHeader};
use vltava_protocol::wire::message::{Message, Request};
use vltava_quotas::Kind;

/// The reason why a frame cannot be answered. The connection is closed, as in Kafka.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    /// The API is unknown, or not served on this listener, or not in this version.
    #[error("API {api_key} version {version} is not supported on this listener")]
    Unsupported {
        /// The API key in the frame.
        api_key: i16,
        /// The version in the frame.
        version: i16,
    },
    /// The bytes cannot be decoded as this request.
    #[error("malformed request: {0}")]
    Malformed(#[from] DecodeError),
    /// The request decodes, but its values are invalid. The text is Kafka's.
    #[error("{0}")]
    Nonsense(&'static str),
    /// The node has no cluster yet. To the other nodes it must look as if it were down.
    #[error("this node is not formatted yet")]
    NotFormatted,
}

/// The memory limit for the elements of a request's arrays: a million of the largest. Records do not count.
const ARRAYS_BYTES_MAX: usize = 64 << 20;

/// Returns the memory limit for the arrays of the request in `frame`.
///
/// The limit grows in proportion to a `socket.request.max.bytes` above its default of 100 MiB.
fn arrays_bytes_max(context: &Context, frame: &[u8]) -> usize {
    // A small frame cannot reach the limit, so it is spared the look at the configuration.
    if frame.len() <= ARRAYS_BYTES_MAX >> 8 {
        return ARRAYS_BYTES_MAX;
    }
    let request_bytes_max = context.config.load().socket_request_max_bytes();
    ARRAYS_BYTES_MAX.max(usize::try_from(request_bytes_max).unwrap_or(0) / 100 * 64)
}

/// Checks that the connection's login allows the API `key`, and that the node can serve it.
///
/// A node that is not formatted yet serves only the APIs that are needed to ask for its state.
fn admit(context: &Context, session: &Session, key: ApiKey, now: Instant) -> Result<(), Refusal> {
    use ApiKey::{ApiVersions, DescribeCluster, SaslAuthenticate, SaslHandshake};
    if !session.authentication.admits(key, now) {
        return Err(Refusal::Nonsense(
            "a request before authentication, or after the session has expired",
        ));
    }
    if context.cluster_id.is_empty()
        && !matches!(key, ApiVersions | SaslHandshake | SaslAuthenticate | DescribeCluster)
    {
        return Err(Refusal::NotFormatted);
    }
    Ok(())
}

/// Whether the frame that begins with these bytes may be started before earlier requests are answered.
///
/// Produce is pipelined. Its effects are ordered by the partitions' inboxes, not by the responses, and a producer
/// with five requests in flight would otherwise wait for one disk write after the other. So is a stream of fetches.
pub(crate) fn is_pipelined(session: &Session, frame: &[u8]) -> bool {
    let is_api = |key: ApiKey| frame.starts_with(&(key as i16).to_be_bytes());
    is_api(ApiKey::Produce) || (is_api(ApiKey::Fetch) && session.stream.is_on())
}

/// A Produce request with a body of this size frees its memory when its batches are written, and so holds none while it
/// waits for followers.
const OWN_MEMORY_FROM: usize = 32 << 10;

/// Whether `frame` is a Produce request whose body certainly has [`OWN_MEMORY_FROM`] bytes.
pub(crate) fn is_large_produce(frame: &[u8]) -> bool {
    frame.len() >= 2 * OWN_MEMORY_FROM && frame.starts_with(&(ApiKey::Produce as i16).to_be_bytes())
}

const LONG_POLLS: [ApiKey; 4] =
    [ApiKey::Fetch, ApiKey::JoinGroup, ApiKey::SyncGroup, ApiKey::ShareFetch];

/// Whether the request may wait for long: for records, or for other members of a group. Its frame is then released
/// while it waits, and the handler keeps copies of the parts it needs.
pub(crate) fn is_long_poll(session: &Session, frame: &[u8]) -> bool {
    session.kind == ListenerKind::Broker
        && LONG_POLLS.iter().any(|key| frame.starts_with(&(*key as i16).to_be_bytes()))
}

/// Returns the row of the API table that serves the request in `frame`, and the request's version.
fn find_row(
    context: &Context,
    session: &Session,
    frame: &[u8],
) -> Result<(&'static table::Row, i16), Refusal> {
    // All header versions begin with these four bytes, and they determine the version of the header.
    let Some(&[k0, k1, v0, v1]) = frame.first_chunk::<4>() else {
        return Err(Refusal::Malformed(DecodeError::Truncated));
    };
    let api_key = i16::from_be_bytes([k0, k1]);
    let version = i16::from_be_bytes([v0, v1]);

    let row = ApiKey::from_code(api_key)
        .and_then(|key| table::find(key, session.kind))
        .or_else(|| schemas::envelope::row(context, session, api_key))
        .ok_or(Refusal::Unsupported { api_key, version })?;
    Ok((row, version))
}

/// Decodes the header of the request in `frame`, which arrived at `began`, and starts its handler.
///
/// The connection polls the result until the answer is ready.
///
/// # Errors
/// The frame cannot be answered, and the connection must be closed.
pub fn dispatch(
    context: &ContextRef,
    session: &Arc<Session>,
    frame: Bytes,
    began: Instant,
) -> Result<Measured, Refusal> {
    // After a SaslHandshake of version 0, the login's messages come without a Kafka header.
    if session.authentication.expects_message() {
        return handlers::sasl::handle_bare_message(context, session, frame, began);
    }

    let (row, version) = find_row(context, session, &frame)?;
    // The connection's login must allow this API, and the node must be able to serve it.
    admit(context, session, row.key, began)?;
    let header_version = request_header_version(row.key, version)?;

    // Limit the memory that the request's arrays may take when they are decoded.
    let arrays_bytes_max = arrays_bytes_max(context, &frame);
    let mut reader = Reader::within(frame, arrays_bytes_max);
    let (correlation_id, client_id) =
        RequestHeader::open(&mut reader, header_version, |client_id: &[u8]| {
            session.intern_client_id(client_id)
        })?;
    #[cfg(debug_assertions)]
    // A point at which tests of debug builds can inject a fault.
    vltava_runtime::faults::pass("request", client_id.as_deref().unwrap_or_default());

    // The meter measures the request's time on this thread, from now until it is stopped. Reading
    // the clock is costly, so there is a meter only if there is a quota on request time.
    let mut meter = context.quotas.enabled(Kind::Request).then(Arc::<Meter>::default);
    #[cfg(feature = "otel")]
    let trace = vltava_observers::traces::begin(|| vltava_observers::traces::Asked {
        api: row.key.name(),
        version,
        client_id: client_id.clone(),
        principal: session.authentication.principal().clone(),
        peer: session.peer.ip(),
    });

    // With a policy server, a permission check sets this flag if it gets no answer.
    let undecided_flag = if context.policy.is_some() { Some(Arc::default()) } else { None };
    let call = Call {
        api: row.key,
        context: context.share(),
        session: session.clone(),
        version,
        correlation_id,
        client_id,
        meter: meter.clone(),
        is_undecided: undecided_flag.clone(),
    };
    // This sets `session.usage`, the client's counters, at the first request after the login.
    context.clients.register_connection(session, row.key);

    // The request is answered in one of three ways. Its client may be sent to another broker or
    // cluster. A long request, whose work grows with the cluster, runs on another thread. All
    // others go to their handler here, through the faults that a test may have injected.
    let redirection = redirect(&call, &reader)?;
    let long_work =
        if context.long.is_on() { long::classify(row.key, version, &reader) } else { None };
    let answer = if let Some(answer) = redirection {
        answer
    } else if let Some(client) = session.usage.get()
        && let Some(work) = long_work
    {
        // The thread for long requests measures its own time.
        if let Some(meter) = meter.take() {
            meter.leave();
        }
        context.long.start(Arc::clone(client), work, row, call, reader)
    } else {
        injected::serve(row, call, reader)?
    };

    let metrics_slot = metrics_slot(session, row.key);
    context.metrics.requests.request(metrics_slot, version);
    if let Some(meter) = &meter {
        meter.leave();
    }
    let measured =
        Measured::new(answer, metrics_slot, began, meter).close_if_undecided(undecided_flag);
    #[cfg(feature = "otel")]
    let measured = measured.traced(trace);
    Ok(measured)
}

/// Returns the version of the header of a request, or refuses an unsupported `version` of the API.
fn request_header_version(key: ApiKey, version: i16) -> Result<i16, Refusal> {
    if key.versions().contains(&version) {
        return Ok(key.request_header_version(version));
    }
    // ApiVersions is answered in any version, or a newer client could not connect. Its header may be newer than version
    // 1, but begins in the same way, and the rest is not read.
    if key == ApiKey::ApiVersions {
        return Ok(1);
    }
    Err(Refusal::Unsupported { api_key: key.code(), version })
}

/// Returns the place in the metrics where a request counts whose handler has started.
fn metrics_slot(session: &Session, key: ApiKey) -> ApiSlot {
    // The fetches of followers and of consumers count separately. On a controller listener only
    // nodes fetch. On a broker listener, the fetch handler has recorded who the sender is.
    let by_follower =
        session.is_on_controller_listener() || session.by_follower.load(Ordering::Relaxed);
    ApiSlot::new(key.code(), key.name(), by_follower)
}

/// Returns the answer for a client that should ask another cluster or another broker, or `None` if
/// the request is served here.
fn redirect(call: &Call, reader: &Reader) -> Result<Option<answer::Pending>, Refusal> {
    if standby::is_behind_last_round(call) {
        return Ok(Some(Box::pin(std::future::ready(Answer::Close))));
    }

    let software = call.session.software.get().map(|(name, _)| name.as_str());
    let answer = moved::redirect_to_successor(call, software.unwrap_or_default(), reader)?;
    if answer.is_some() {
        return Ok(answer);
    }
    if call.api == ApiKey::Metadata {
        return Ok(outdated::send_away(call, software));
    }

    let refusal = standby::refuse_change(call, software.unwrap_or_default(), reader)?;
    Ok(refusal.map(|answer| -> answer::Pending { Box::pin(std::future::ready(answer)) }))
}

/// Encodes a response as a frame, with its length in front.
pub(crate) fn frame<R: Request>(head: Head, response: &R::Response) -> Answer {
    framed::<R>(head, encode::<R>(head, response))
}

/// Turns an encoded response to an `R` into an answer. If encoding has failed, the answer closes
/// the connection.
pub(crate) fn framed<R: Request>(
    head: Head,
    written: Result<impl Into<Outgoing>, EncodeError>,
) -> Answer {
    match written {
        Ok(outgoing) => Answer::Frame(outgoing.into()),
        Err(error) => {
            // The response does not fit its own version. That is a bug here, and the client must not wait for it.
            tracing::error!(api = R::NAME, version = head.version, %error, "response cannot be encoded");
            Answer::Close
        }
    }
}

fn encode<R: Request>(head: Head, response: &R::Response) -> Result<Outgoing, EncodeError> {
    let mut writer = begin_frame::<R>(head)?;
    response.encode(&mut writer, head.version)?;
    let errors = writer.take_errors();
    Ok(Outgoing { errors, ..Outgoing::from(end_frame(writer.into_buffer(), 0)) })
}

/// Begins a frame: room for the length, and the response header.
pub(crate) fn begin_frame<R: Request>(head: Head) -> Result<Writer, EncodeError> {
    begin_frame_with_room::<R>(head, 256)
}

fn begin_frame_with_room<R: Request>(head: Head, bytes: usize) -> Result<Writer, EncodeError> {
    let mut writer = Writer::with_capacity(bytes);
    writer.put(&[0; 4]);
    let header = ResponseHeader { correlation_id: head.correlation_id, ..Default::default() };
    header.encode(&mut writer, R::KEY.response_header_version(head.version))?;
    Ok(writer)
}

/// Writes the length of `frame`, plus `more_bytes` that follow in other pieces, in front.
pub(crate) fn end_frame(mut frame: BytesMut, more_bytes: usize) -> BytesMut {
    let length = (frame.len() - 4 + more_bytes) as u32;
    frame[..4].copy_from_slice(&length.to_be_bytes());
    frame
}
