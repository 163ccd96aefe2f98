//! UnregisterBroker (64), version 0: removes the registration of a broker that will not return (KIP-631).
//!
//! Without it the broker stays registered, and counts as fenced.

use crate::api::context::Call;
use crate::api::forward;
use crate::api::permissions;
use vltava_protocol::error::ApiError;
use vltava_protocol::wire::messages::unregister_broker::{
    UnregisterBrokerRequest, UnregisterBrokerResponse,
};

pub(crate) async fn handle(
    call: Call,
    request: UnregisterBrokerRequest,
) -> UnregisterBrokerResponse {
    let answer = match call.check_whole(&permissions::UNREGISTER_BROKER) {
        Ok(()) => forward::ask(&call, request, None).await.map_err(ApiError::from),
        Err(error) => Err(error),
    };
    answer.unwrap_or_else(|error| UnregisterBrokerResponse {
        error_code: error.code.code(),
        error_message: Some(error.text().to_owned()),
        ..Default::default()
    })
}
