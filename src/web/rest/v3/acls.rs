//! ACLs: a search, new ones, and the deletion of those that a filter finds.

use serde::Deserialize;
use serde_json::{Value, json};

use super::links::Links;
use crate::rest::body_limits::Few;
use crate::rest::call::{Answer, Call};
use crate::rest::failure::{Failure, check};
use vltava_protocol::wire::messages::create_acls::{AclCreation, CreateAclsRequest};
use vltava_protocol::wire::messages::delete_acls::{DeleteAclsFilter, DeleteAclsRequest};
use vltava_protocol::wire::messages::describe_acls::DescribeAclsRequest;
use vltava_schemas::catalog::escaped;
use vltava_security::vocabulary::{Operation, PatternType, PermissionType, ResourceType};

/// The fields of an ACL, which are also the parameters of a filter.
const FIELDS: [&str; 7] = [
    "resource_type",
    "resource_name",
    "pattern_type",
    "principal",
    "host",
    "operation",
    "permission",
];

#[derive(Deserialize)]
struct Acl {
    resource_type: String,
    resource_name: String,
    pattern_type: String,
    principal: String,
    host: String,
    operation: String,
    permission: String,
}

#[derive(Deserialize)]
struct Batch {
    data: Few<Acl>,
}

pub(super) async fn route(call: &Call<'_>, name: &str) -> Result<Answer, Failure> {
    match (call.method(), name) {
        ("GET", "acls") => search(call).await,
        ("DELETE", "acls") => delete(call).await,
        ("POST", "acls") => create(call, vec![call.read()?]).await,
        ("POST", _) => create(call, call.read::<Batch>()?.data.0).await,
        _ => Err(Failure::no_route()),
    }
}

/// The protocol codes of a resource type, a pattern type, an operation and a permission.
fn codes([resource, pattern, operation, permission]: [&str; 4]) -> Result<[i8; 4], Failure> {
    let unknown = |word: &str| Failure::wrong(format!("{word} is not a valid value in an ACL."));
    Ok([
        ResourceType::from_name(resource).ok_or_else(|| unknown(resource))?.code(),
        PatternType::from_name(pattern).ok_or_else(|| unknown(pattern))?.code(),
        Operation::from_name(operation).ok_or_else(|| unknown(operation))?.code(),
        PermissionType::from_name(permission).ok_or_else(|| unknown(permission))?.code(),
    ])
}

fn filter(call: &Call<'_>) -> Result<DeleteAclsFilter, Failure> {
    let [resource, name, pattern, principal, host, operation, permission] =
        FIELDS.map(|name| call.parameter(name));
    let words =
        [&resource, &pattern, &operation, &permission].map(|word| word.as_deref().unwrap_or("ANY"));
    let [resource_type_filter, pattern_type_filter, operation, permission_type] = codes(words)?;
    Ok(DeleteAclsFilter {
        resource_type_filter,
        resource_name_filter: name,
        pattern_type_filter,
        principal_filter: principal,
        host_filter: host,
        operation,
        permission_type,
        ..Default::default()
    })
}

fn shown(
    links: &Links,
    [resource, pattern, operation, permission]: [i8; 4],
    [name, principal, host]: [&str; 3],
) -> Value {
    let values = [
        ResourceType::from_code(resource).map_or("UNKNOWN", ResourceType::name),
        name,
        PatternType::from_code(pattern).map_or("UNKNOWN", PatternType::name),
        principal,
        host,
        Operation::from_code(operation).map_or("UNKNOWN", Operation::name),
        PermissionType::from_code(permission).map_or("UNKNOWN", PermissionType::name),
    ];
    let query: Vec<_> = FIELDS
        .iter()
        .zip(values)
        .map(|(field, value)| format!("{field}={}", escaped(value)))
        .collect();
    links.unnamed(
        "KafkaAcl",
        &format!("/acls?{}", query.join("&")),
        FIELDS.into_iter().zip(values).collect(),
    )
}

async fn search(call: &Call<'_>) -> Result<Answer, Failure> {
    let filter = filter(call)?;
    let request = DescribeAclsRequest {
        resource_type_filter: filter.resource_type_filter,
        resource_name_filter: filter.resource_name_filter,
        pattern_type_filter: filter.pattern_type_filter,
        principal_filter: filter.principal_filter,
        host_filter: filter.host_filter,
        operation: filter.operation,
        permission_type: filter.permission_type,
        ..Default::default()
    };
    let (links, answer) = (&Links::new(call), call.client().await?.cluster().ask(&request).await?);
    check(answer.error_code, answer.error_message)?;
    let acls = answer.resources.iter().flat_map(|resource| {
        resource.acls.iter().map(|acl| {
            let codes =
                [resource.resource_type, resource.pattern_type, acl.operation, acl.permission_type];
            shown(links, codes, [&resource.resource_name, &acl.principal, &acl.host])
        })
    });
    links.list("KafkaAcl", format!("/acls?{}", call.query()).trim_end_matches('?')).with(acls)
}

async fn create(call: &Call<'_>, acls: Vec<Acl>) -> Result<Answer, Failure> {
    let creation = |acl: Acl| {
        let [resource_type, resource_pattern_type, operation, permission_type] =
            codes([&acl.resource_type, &acl.pattern_type, &acl.operation, &acl.permission])?;
        Ok(AclCreation {
            resource_type,
            resource_name: acl.resource_name,
            resource_pattern_type,
            principal: acl.principal,
            host: acl.host,
            operation,
            permission_type,
            ..Default::default()
        })
    };
    let creations = acls.into_iter().map(creation).collect::<Result<_, Failure>>()?;
    let request = CreateAclsRequest { creations, ..Default::default() };
    for result in call.client().await?.cluster().ask(&request).await?.results {
        check(result.error_code, result.error_message)?;
    }
    Ok(Answer::new(201, Vec::new()))
}

async fn delete(call: &Call<'_>) -> Result<Answer, Failure> {
    // A parameter that is misspelt or empty must not widen the filter.
    let query = call.query();
    let pairs = query.split('&').filter(|pair| !pair.is_empty());
    let is_known = |pair: &&str| {
        pair.split_once('=')
            .is_some_and(|(name, value)| FIELDS.contains(&name) && !value.is_empty())
    };
    if let Some(pair) = pairs.into_iter().find(|pair| !is_known(pair)) {
        return Err(Failure::wrong(format!("{pair} is not a valid parameter of an ACL filter.")));
    }
    if ["resource_type", "pattern_type", "operation", "permission"]
        .iter()
        .any(|name| call.parameter(name).is_none())
    {
        return Err(Failure::wrong(
            "A deletion needs resource_type, pattern_type, operation and permission. Each may be ANY.",
        ));
    }
    let request = DeleteAclsRequest { filters: vec![filter(call)?], ..Default::default() };
    let (links, mut deleted) = (Links::new(call), Vec::new());
    for result in call.client().await?.cluster().ask(&request).await?.filter_results {
        check(result.error_code, result.error_message)?;
        for acl in result.matching_acls {
            check(acl.error_code, acl.error_message)?;
            let codes = [acl.resource_type, acl.pattern_type, acl.operation, acl.permission_type];
            deleted.push(shown(&links, codes, [&acl.resource_name, &acl.principal, &acl.host]));
        }
    }
    Ok(json!({"data": deleted}).into())
}
