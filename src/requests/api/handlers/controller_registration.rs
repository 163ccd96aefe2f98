//! ControllerRegistration (70), version 0: a controller reports its endpoints and features (KIP-919).

use crate::api::context::Call;
use crate::api::forward;
use crate::api::permissions;
use vltava_protocol::wire::messages::controller_registration::{
    ControllerRegistrationRequest, ControllerRegistrationResponse,
};

pub(crate) async fn handle(
    call: Call,
    request: ControllerRegistrationRequest,
) -> ControllerRegistrationResponse {
    let answer = match call.check_cluster(&permissions::CONTROLLER_REGISTRATION) {
        Ok(()) => forward::ask(&call, request, None).await,
        Err(code) => Err(code),
    };
    answer.unwrap_or_else(|code| ControllerRegistrationResponse {
        error_code: code.code(),
        error_message: Some(code.message().to_owned()),
        ..Default::default()
    })
}
