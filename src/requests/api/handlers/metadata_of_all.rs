//! Metadata for all topics. When a leader moves, every consumer with a pattern asks at once, so the response is built
//! once and shared by all who may see the same topics.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::metadata;
use crate::api::answer::{Outgoing, Part, Pending};
use crate::api::context::Call;
use crate::api::table::{decode, run};
use crate::api::throttle::TimeCharge;
use crate::api::{Refusal, begin_frame, end_frame, framed, permissions};
use vltava_metadata::Image;
use vltava_protocol::extensions::tag;
use vltava_protocol::wire::codec::{EncodeError, ErrorCounts, Reader, Writer};
use vltava_protocol::wire::message::Message;
use vltava_protocol::wire::messages::metadata::{MetadataRequest, MetadataResponse};

/// The first version whose response begins with the throttle time.
const THROTTLE_SINCE: i16 = 3;
/// So many responses are kept, since clients differ in their versions and permissions.
const KEPT_MAX: usize = 3;

/// Everything that a response depends on: the key under which it is shared.
struct CacheKey {
    image: Arc<Image>,
    listener: Arc<str>,
    version: i16,
    /// Whether the client may see each topic, in the order of names. Empty without an authorizer.
    visible: Vec<bool>,
}

impl CacheKey {
    fn has_same_image(&self, other: &Self) -> bool {
        self.image.topics.is_same(&other.image.topics)
            && self.image.cluster.brokers.ptr_eq(&other.image.cluster.brokers)
    }

    fn matches(&self, other: &Self) -> bool {
        self.has_same_image(other)
            && self.listener == other.listener
            && self.version == other.version
            && self.visible == other.visible
    }
}

/// An encoded response without its throttle time, and its errors.
type Body = (Bytes, ErrorCounts);

/// The latest responses.
#[derive(Default)]
pub struct SharedMetadata(Mutex<Vec<(CacheKey, Body)>>);

/// Whether the request with this `body` asks for all topics: it has null for them, or in version 0
/// an empty list.
pub(in crate::api) fn asks_for_all_topics(version: i16, body: &Reader) -> bool {
    if MetadataRequest::is_flexible(version) {
        body.clone().uvarint().is_ok_and(|count| count == 0)
    } else {
        body.clone().i32().is_ok_and(|count| count < 0 || (count == 0 && version == 0))
    }
}

/// Starts a Metadata request: with the shared response if it asks for all topics and nothing else.
pub(crate) fn serve(call: Call, reader: Reader) -> Result<Pending, Refusal> {
    let request: MetadataRequest = decode(&call, reader)?;
    let is_plain = request.topics.is_none()
        && !request.include_topic_authorized_operations
        && !request.include_cluster_authorized_operations
        && request.unknown_tags.get(tag::HIDDEN_TOPICS).is_none();
    if !is_plain {
        return Ok(run(call, request, metadata::handle));
    }
    Ok(Box::pin(async move { framed::<MetadataRequest>(call.head(), respond(&call).await) }))
}

/// Answers a request for all topics. Clients that may see the same topics share one encoded body,
/// and each gets its own header and throttle time in front of it.
async fn respond(call: &Call) -> Result<Outgoing, EncodeError> {
    let image = call.context.image();
    let permission = &permissions::METADATA_OF_ALL;
    // For each topic, whether the caller may see it. Empty if there is no authorizer.
    let mut visible = Vec::new();
    if call.has_authorizer() {
        call.prefetch_decisions(permission, image.topics.iter().map(|topic| (&*topic.name, 1)))
            .await;
        for topic in image.topics.iter() {
            visible.push(call.may(permission, &topic.name).await);
        }
    }

    let listener = call.session.listener.clone();
    let (body, errors) = body(call, CacheKey { image, listener, version: call.version, visible })?;

    // The quota writes its throttle time into a response, so an empty one stands in for the body.
    let mut throttled = MetadataResponse::default();
    if let Some(charge) = TimeCharge::new::<MetadataRequest>(call) {
        charge.apply(&mut throttled);
    }
    let mut head = begin_frame::<MetadataRequest>(call.head())?;
    if call.version >= THROTTLE_SINCE {
        head.i32(throttled.throttle_time_ms);
    }
    let head = end_frame(head.into_buffer(), body.len());
    Ok(Outgoing { head, tail: vec![Part::Shared(body)], errors })
}

/// Returns the encoded response for `cache_key`, which is all that the response depends on, from the
/// cache. Builds it if it is not there. The body lacks the throttle time, and comes with the counts
/// of its error codes.
fn body(call: &Call, cache_key: CacheKey) -> Result<Body, EncodeError> {
    // Other callers wait for the lock meanwhile, instead of building the same body.
    let mut kept = call.context.shared_metadata.0.lock();
    if let Some((_, body)) = kept.iter().find(|(known, _)| known.matches(&cache_key)) {
        return Ok(body.clone());
    }

    // Make room: drop the bodies for other metadata images, and then the oldest bodies.
    kept.retain(|(cached, _)| cached.has_same_image(&cache_key));
    let surplus = kept.len().saturating_sub(KEPT_MAX - 1);
    kept.drain(..surplus);

    let image = &cache_key.image;
    let topics = image
        .topics
        .iter()
        .enumerate()
        .filter(|(index, _)| cache_key.visible.get(*index).is_none_or(|is_visible| *is_visible))
        .map(|(_, topic)| metadata::describe(call, image, topic))
        .collect();
    let mut writer = Writer::with_capacity(256);
    metadata::response(call, image, topics).encode(&mut writer, call.version)?;
    let errors = writer.take_errors();
    // Cut off the throttle time, which is the first field and differs between clients.
    let start = if call.version >= THROTTLE_SINCE { size_of::<i32>() } else { 0 };
    let body = (writer.into_buffer().freeze().slice(start..), errors);
    kept.push((cache_key, body.clone()));
    Ok(body)
}
