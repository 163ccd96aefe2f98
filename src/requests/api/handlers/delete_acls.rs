//! DeleteAcls (31), versions 1–3: deletes the access control entries that match filters (KIP-140, KIP-290).
//!
//! The response lists the deleted entries for each filter. SECURITY_DISABLED: there is no authorizer.

use crate::api::answer::Pending;
use crate::api::context::Call;
use crate::api::table::{decode, run};
use crate::api::{Refusal, forward, permissions};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::codec::Reader;
use vltava_protocol::wire::messages::delete_acls::{
    DeleteAclsFilter, DeleteAclsFilterResult, DeleteAclsRequest, DeleteAclsResponse,
};

/// Starts the request. An undefined code for a type or an operation ends the connection.
pub(crate) fn handle(call: Call, reader: Reader) -> Result<Pending, Refusal> {
    let request: DeleteAclsRequest = decode(&call, reader)?;
    let has_unknown_code = |filter: &DeleteAclsFilter| {
        [
            filter.resource_type_filter,
            filter.pattern_type_filter,
            filter.operation,
            filter.permission_type,
        ]
        .contains(&0)
    };
    if request.filters.iter().any(has_unknown_code) {
        return Err(Refusal::Nonsense("Filters contain UNKNOWN elements"));
    }
    Ok(run(call, request, delete))
}

async fn delete(call: Call, request: DeleteAclsRequest) -> DeleteAclsResponse {
    if let Err(error) = call.check_cluster_with_message(&permissions::DELETE_ACLS).await {
        return refused(&request, error.code, error.text());
    }
    if let Err(why) = call.check_has_acls("No Authorizer is configured.") {
        return refused(&request, ErrorCode::SecurityDisabled, why);
    }
    match forward::ask(&call, request.clone(), None).await {
        Ok(response) => response,
        Err(code) => refused(&request, code, code.message()),
    }
}

fn refused(request: &DeleteAclsRequest, code: ErrorCode, message: &str) -> DeleteAclsResponse {
    let result = DeleteAclsFilterResult {
        error_code: code.code(),
        error_message: Some(message.to_owned()),
        ..Default::default()
    };
    DeleteAclsResponse { filter_results: vec![result; request.filters.len()], ..Default::default() }
}
