//! BrokerRegistration (62), versions 0-4: registers a broker that has started (KIP-631). Only on controller listeners.
//!
//! The response has the broker's epoch, which is the offset of its record. It distinguishes this run of the broker from
//! earlier ones. DUPLICATE_BROKER_REGISTRATION: another broker with this id is alive, so the sender waits for the end
//! of its session. INCONSISTENT_CLUSTER_ID, UNSUPPORTED_VERSION (it lacks a feature of the cluster): the sender gives
//! up.

use crate::api::context::Call;
use crate::api::forward;
use crate::api::permissions;
use vltava_protocol::wire::messages::broker_registration::{
    BrokerRegistrationRequest, BrokerRegistrationResponse,
};

pub(crate) async fn handle(
    call: Call,
    request: BrokerRegistrationRequest,
) -> BrokerRegistrationResponse {
    let answer = match call.check_cluster(&permissions::BROKER_REGISTRATION) {
        Ok(()) => forward::ask(&call, request, None).await,
        Err(code) => Err(code),
    };
    answer.unwrap_or_else(|code| BrokerRegistrationResponse {
        error_code: code.code(),
        ..Default::default()
    })
}
