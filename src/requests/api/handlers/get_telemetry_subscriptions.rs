//! GetTelemetrySubscriptions (71), version 0: tells a client which metrics to push (KIP-714). Offered only if telemetry
//! is enabled.
//!
//! A client without an instance id gets one. UNSUPPORTED_VERSION: telemetry is disabled. THROTTLING_QUOTA_EXCEEDED: the
//! client asks more often than it should push.

use crate::api::context::Call;
use vltava_observers::telemetry::Client;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::Uuid;
use vltava_protocol::wire::compression::Codec;
use vltava_protocol::wire::messages::get_telemetry_subscriptions::{
    GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse,
};

/// The accepted compression types, best first.
const CODECS: [Codec; 4] = [Codec::Zstd, Codec::Lz4, Codec::Gzip, Codec::Snappy];

pub(crate) async fn handle(
    call: Call,
    request: GetTelemetrySubscriptionsRequest,
) -> Result<GetTelemetrySubscriptionsResponse, ErrorCode> {
    let instance = match request.client_instance_id {
        Uuid::ZERO => Uuid::random(),
        id => id,
    };
    let telemetry = call.context.telemetry.as_ref().ok_or(ErrorCode::UnsupportedVersion)?;
    let image = call.context.image();
    let now = call.context.clock.monotonic();
    let subscription = telemetry.subscribe(&image.configs, &client(&call, instance), now)?;

    Ok(GetTelemetrySubscriptionsResponse {
        client_instance_id: instance,
        subscription_id: subscription.id,
        accepted_compression_types: CODECS.map(|codec| (codec as u8).cast_signed()).to_vec(),
        push_interval_ms: subscription.interval_ms,
        telemetry_max_bytes: call.context.config.load().telemetry_max_bytes(),
        delta_temporality: true,
        requested_metrics: subscription.metrics,
        ..Default::default()
    })
}

/// The client's attributes that metrics subscriptions are matched against.
pub(in crate::api) fn client(call: &Call, instance: Uuid) -> Client<'_> {
    let software = call.session.software.get();
    Client {
        instance,
        client_id: call.client_id.as_deref().unwrap_or_default(),
        software: software.map_or(("", ""), |(name, version)| (name, version)),
        host: &call.session.host,
        peer: call.session.peer,
    }
}
