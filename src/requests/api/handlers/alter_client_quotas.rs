//! AlterClientQuotas (49), versions 0–1: sets and removes quotas (KIP-546).
//!
//! Errors of an entity: INVALID_REQUEST (an invalid type, key or value, or named twice). A broker applies a quota when
//! it has read its record.

use super::forwarded::ask_if_allowed;
use crate::api::context::Call;
use crate::api::permissions;
use vltava_protocol::error::ApiError;
use vltava_protocol::wire::messages::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, EntryDataResponse,
};

pub(crate) async fn handle(
    call: Call,
    request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    let answer = ask_if_allowed(&call, &permissions::ALTER_QUOTAS, &request, None).await;
    answer.unwrap_or_else(|error| refused(request, &error))
}

fn refused(request: AlterClientQuotasRequest, error: &ApiError) -> AlterClientQuotasResponse {
    let entries = request.entries.into_iter().map(|entry| EntryDataResponse {
        error_code: error.code.code(),
        error_message: Some(error.text().to_owned()),
        entity: entry.entity,
        ..Default::default()
    });
    AlterClientQuotasResponse { entries: entries.collect(), ..Default::default() }
}
