//! PushTelemetry (72), version 0: a client pushes its metrics (KIP-714). Offered only if telemetry is enabled.
//!
//! UNKNOWN_SUBSCRIPTION_ID: the subscriptions have changed, and the client fetches them again. TELEMETRY_TOO_LARGE,
//! UNSUPPORTED_COMPRESSION_TYPE, INVALID_RECORD, THROTTLING_QUOTA_EXCEEDED. INVALID_REQUEST: the client has already
//! sent its last push.

use super::get_telemetry_subscriptions::client;
use crate::api::context::Call;
use vltava_observers::telemetry::Push;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::Uuid;
use vltava_protocol::wire::messages::push_telemetry::{
    PushTelemetryRequest, PushTelemetryResponse,
};

pub(crate) async fn handle(
    call: Call,
    request: PushTelemetryRequest,
) -> Result<PushTelemetryResponse, ErrorCode> {
    let instance = request.client_instance_id;
    let telemetry = call.context.telemetry.as_ref().ok_or(ErrorCode::UnsupportedVersion)?;
    if [Uuid::ZERO, Uuid::ONE].contains(&instance) {
        return Err(ErrorCode::InvalidRequest);
    }

    let push = Push {
        instance,
        subscription_id: request.subscription_id,
        terminating: request.terminating,
        compression: request.compression_type,
        metrics: request.metrics,
    };
    let image = call.context.image();
    let now = call.context.clock.monotonic();
    telemetry.push(&image.configs, &client(&call, instance), &push, now)?;
    Ok(PushTelemetryResponse::default())
}
