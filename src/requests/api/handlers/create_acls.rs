//! CreateAcls (30), versions 1–3: creates access control entries (KIP-140, KIP-290).
//!
//! SECURITY_DISABLED: there is no authorizer. An existing entry is no error. The controller validates each entry, and
//! brokers apply it when they have read its record.

use crate::api::answer::Pending;
use crate::api::context::Call;
use crate::api::table::{decode, run};
use crate::api::{Refusal, forward, permissions};
use vltava_metadata::support;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::principal::is_group_or_role;
use vltava_protocol::wire::codec::Reader;
use vltava_protocol::wire::messages::create_acls::{
    AclCreation, AclCreationResult, CreateAclsRequest, CreateAclsResponse,
};
use vltava_security::groups;
use vltava_security::vocabulary::{Operation, PatternType, PermissionType, ResourceType};

/// Starts the request. An undefined code for a type or an operation ends the connection.
pub(crate) fn handle(call: Call, reader: Reader) -> Result<Pending, Refusal> {
    let request: CreateAclsRequest = decode(&call, reader)?;
    let has_unknown_code = |acl: &AclCreation| {
        [acl.resource_type, acl.resource_pattern_type, acl.operation, acl.permission_type]
            .contains(&0)
    };
    if request.creations.iter().any(has_unknown_code) {
        return Err(Refusal::Nonsense("CreatableAcls contain unknown elements"));
    }
    Ok(run(call, request, create))
}

async fn create(call: Call, request: CreateAclsRequest) -> CreateAclsResponse {
    if let Err(error) = call.check_cluster_with_message(&permissions::CREATE_ACLS).await {
        return refused(&request, error.code, Some(error.text()));
    }
    if let Err(why) = call.check_has_acls("No Authorizer is configured.") {
        return refused(&request, ErrorCode::SecurityDisabled, Some(why));
    }
    if request.creations.iter().any(has_filter_only_value) {
        // Kafka cannot represent such an entry, and refuses the whole request.
        return refused(&request, ErrorCode::UnknownServerError, None);
    }
    if let Some(error) = check_group_denials(&call, &request) {
        return refused(&request, error.code, Some(error.text()));
    }

    match forward::ask(&call, request.clone(), None).await {
        Ok(response) => response,
        Err(code) => refused(&request, code, Some(code.message())),
    }
}

/// Returns an error if the request denies something to a group or a role, and the active controller
/// does not know groups. A controller that knows them checks the other nodes itself.
fn check_group_denials(call: &Call, request: &CreateAclsRequest) -> Option<ApiError> {
    let context = &call.context;
    let denies_group = request.creations.iter().any(|acl| {
        acl.permission_type == PermissionType::Deny.code() && is_group_or_role(&acl.principal)
    });
    if !context.config.load().authorizer_groups_enable() || !denies_group {
        return None;
    }

    let Some(leader) = context.quorum.leader_and_epoch().leader_id else {
        return Some(ApiError::new(ErrorCode::NotController, "There is no active controller."));
    };
    let knows_groups = support::GROUPS.is_on_controller(&context.image(), leader);
    if leader == context.node_id || knows_groups {
        return None;
    }
    Some(groups::ignored_denial(&format!("controller {leader}")))
}

/// Whether the entry uses a wildcard value that is only valid in filters.
fn has_filter_only_value(acl: &AclCreation) -> bool {
    acl.resource_type == ResourceType::Any.code()
        || acl.resource_pattern_type == PatternType::Any.code()
        || acl.resource_pattern_type == PatternType::Match.code()
        || acl.operation == Operation::Any.code()
        || acl.permission_type == PermissionType::Any.code()
}

fn refused(
    request: &CreateAclsRequest,
    code: ErrorCode,
    message: Option<&str>,
) -> CreateAclsResponse {
    let result = AclCreationResult {
        error_code: code.code(),
        error_message: message.map(str::to_owned),
        ..Default::default()
    };
    CreateAclsResponse { results: vec![result; request.creations.len()], ..Default::default() }
}
