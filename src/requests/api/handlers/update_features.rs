//! UpdateFeatures (57), versions 0-2: changes the levels of features (KIP-584, KIP-778).
//!
//! All features change or none. v2 has only a top-level result (KIP-1022).
//!
//! `metadata.version` and the other features apply to the whole cluster, and rise only as far as every node supports.

use crate::api::context::Call;
use crate::api::forward;
use crate::api::permissions;
use vltava_protocol::error::ApiError;
use vltava_protocol::wire::messages::update_features::{
    UpdateFeaturesRequest, UpdateFeaturesResponse,
};

pub(crate) async fn handle(call: Call, request: UpdateFeaturesRequest) -> UpdateFeaturesResponse {
    let timeout_ms = Some(request.timeout_ms);
    let answer = match call.check_whole(&permissions::UPDATE_FEATURES) {
        Ok(()) => forward::ask(&call, request, timeout_ms).await.map_err(ApiError::from),
        Err(error) => Err(error),
    };
    answer.unwrap_or_else(|error| UpdateFeaturesResponse {
        error_code: error.code.code(),
        error_message: Some(error.text().to_owned()),
        ..Default::default()
    })
}
