//! DescribeAcls (29), versions 1–3: lists the access control entries that match a filter, from this node's metadata
//! (KIP-140, KIP-290).
//!
//! SECURITY_DISABLED: there is no authorizer. All entries are in one response.

use std::collections::BTreeMap;

use crate::api::answer::Pending;
use crate::api::context::Call;
use crate::api::table::{decode, run};
use crate::api::{Refusal, permissions};
use vltava_metadata::acls::AclsImage;
use vltava_protocol::acl::Acl;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::codec::Reader;
use vltava_protocol::wire::messages::describe_acls::{
    AclDescription, DescribeAclsRequest, DescribeAclsResource, DescribeAclsResponse,
};
use vltava_security::filter::AclFilter;
use vltava_security::vocabulary::{Operation, PatternType, PermissionType, ResourceType};

/// Starts the request. An undefined code for a type or an operation ends the connection.
pub(crate) fn handle(call: Call, reader: Reader) -> Result<Pending, Refusal> {
    let request: DescribeAclsRequest = decode(&call, reader)?;
    let codes = [
        request.resource_type_filter,
        request.pattern_type_filter,
        request.operation,
        request.permission_type,
    ];
    if codes.contains(&0) {
        return Err(Refusal::Nonsense("DescribeAclsRequest contains UNKNOWN elements"));
    }
    Ok(run(call, request, describe))
}

async fn describe(call: Call, request: DescribeAclsRequest) -> DescribeAclsResponse {
    if let Err(error) = call.check_cluster_with_message(&permissions::DESCRIBE_ACLS).await {
        return refused(error.code, error.text());
    }
    if let Err(why) = call.check_has_acls("No Authorizer is configured on the broker") {
        return refused(ErrorCode::SecurityDisabled, why);
    }
    // There are no entries for unknown types and operations.
    let resources = filter(request).map(|filter| matching(&call.context.image().acls, &filter));
    DescribeAclsResponse { resources: resources.unwrap_or_default(), ..Default::default() }
}

fn refused(code: ErrorCode, message: &str) -> DescribeAclsResponse {
    DescribeAclsResponse {
        error_code: code.code(),
        error_message: Some(message.to_owned()),
        ..Default::default()
    }
}

/// The filter of a request, or `None` if it has an unknown type or operation.
fn filter(request: DescribeAclsRequest) -> Option<AclFilter> {
    Some(AclFilter {
        resource_type: ResourceType::from_code(request.resource_type_filter)?,
        name: request.resource_name_filter,
        pattern_type: PatternType::from_code(request.pattern_type_filter)?,
        principal: request.principal_filter,
        host: request.host_filter,
        operation: Operation::from_code(request.operation)?,
        permission_type: PermissionType::from_code(request.permission_type)?,
    })
}

/// The entries that match `filter`, grouped by resource and sorted.
fn matching(acls: &AclsImage, filter: &AclFilter) -> Vec<DescribeAclsResource> {
    let mut by_resource: BTreeMap<(i8, &str, i8), Vec<&Acl>> = BTreeMap::new();
    for acl in filter.find(acls).into_values() {
        let resource = (acl.resource_type, acl.resource_name.as_str(), acl.pattern_type);
        by_resource.entry(resource).or_default().push(acl);
    }

    let mut resources = Vec::with_capacity(by_resource.len());
    for ((resource_type, name, pattern_type), mut acls) in by_resource {
        acls.sort_unstable();
        let acls = acls.into_iter().map(|acl| AclDescription {
            principal: acl.principal.clone(),
            host: acl.host.clone(),
            operation: acl.operation,
            permission_type: acl.permission_type,
            ..Default::default()
        });
        resources.push(DescribeAclsResource {
            resource_type,
            resource_name: name.to_owned(),
            pattern_type,
            acls: acls.collect(),
            ..Default::default()
        });
    }
    resources
}
