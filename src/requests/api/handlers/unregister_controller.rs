//! UnregisterController (94), version 0: removes the registration of a controller that will not return (KIP-1312).
//!
//! Without it the controller stays registered, and its supported feature levels block upgrades of the cluster.

use crate::api::context::Call;
use crate::api::forward;
use crate::api::permissions;
use vltava_protocol::error::ApiError;
use vltava_protocol::wire::messages::unregister_controller::{
    UnregisterControllerRequest, UnregisterControllerResponse,
};

pub(crate) async fn handle(
    call: Call,
    request: UnregisterControllerRequest,
) -> UnregisterControllerResponse {
    let answer = match call.check_whole(&permissions::UNREGISTER_CONTROLLER) {
        Ok(()) => forward::ask(&call, request, None).await.map_err(ApiError::from),
        Err(error) => Err(error),
    };
    answer.unwrap_or_else(|error| UnregisterControllerResponse {
        error_code: error.code.code(),
        error_message: Some(error.text().to_owned()),
        ..Default::default()
    })
}
