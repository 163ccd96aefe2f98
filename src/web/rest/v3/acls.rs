//! ACLs: a search, new ones, and the deletion of those that a filter finds.

use serde::Deserialize;
use serde_json::{Value, json};

use super::links::Links;
use crate::rest::body_limits::BoundedList;
use crate::rest::call::{Answer, Call};
use crate::rest::failure::Failure;
use vltava_client::admin::acls::{self, Filter};
use vltava_protocol::acl::Acl;
use vltava_schemas::catalog::escaped;
use vltava_security::vocabulary::{self, Operation, PatternType, PermissionType, ResourceType};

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
struct NewAcl {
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
    data: BoundedList<NewAcl>,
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
fn codes(words: [&str; 4]) -> Result<[i8; 4], Failure> {
    vocabulary::codes(words)
        .map_err(|word| Failure::wrong(format!("{word} is not a valid value in an ACL.")))
}

/// Builds an ACL filter from the query. A missing parameter matches anything.
fn filter(call: &Call<'_>) -> Result<Filter, Failure> {
    let [resource, name, pattern, principal, host, operation, permission] =
        FIELDS.map(|name| call.parameter(name));
    let words =
        [&resource, &pattern, &operation, &permission].map(|word| word.as_deref().unwrap_or("ANY"));
    Ok(acls::filter(codes(words)?, [name, principal, host]))
}

fn acl_to_json(links: &Links, acl: &Acl) -> Value {
    let [resource, pattern, operation, permission] = acl.codes();
    let values = [
        ResourceType::from_code(resource).map_or("UNKNOWN", ResourceType::name),
        &acl.resource_name,
        PatternType::from_code(pattern).map_or("UNKNOWN", PatternType::name),
        &acl.principal,
        &acl.host,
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
    let links = Links::new(call);
    let matching = acls::describe(call.client().await?.cluster(), filter).await?;
    let acls = matching.iter().map(|acl| acl_to_json(&links, acl));
    links
        .list("KafkaAcl", format!("/acls?{}", call.query()).trim_end_matches('?'))
        .finish_with(acls)
}

async fn create(call: &Call<'_>, acls: Vec<NewAcl>) -> Result<Answer, Failure> {
    let acls = acls
        .into_iter()
        .map(|acl| {
            let codes =
                codes([&acl.resource_type, &acl.pattern_type, &acl.operation, &acl.permission])?;
            Ok(Acl::new(codes, [acl.resource_name, acl.principal, acl.host]))
        })
        .collect::<Result<Vec<_>, Failure>>()?;
    call.client().await?.cluster().call(&acls::create_request(acls)).await?;
    Ok(Answer::new(201, Vec::new()))
}

/// Deletes the ACLs that the query's filter matches, and answers with them.
async fn delete(call: &Call<'_>) -> Result<Answer, Failure> {
    // Refuse unknown or empty query parameters: ignoring them would widen the filter of the deletion.
    let query = call.query();
    let invalid_pair = query.split('&').filter(|pair| !pair.is_empty()).find(|pair| {
        !pair
            .split_once('=')
            .is_some_and(|(name, value)| FIELDS.contains(&name) && !value.is_empty())
    });
    if let Some(pair) = invalid_pair {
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

    let filters = vec![filter(call)?];
    let links = Links::new(call);
    let mut deleted = Vec::new();
    for acl in acls::delete(call.client().await?.cluster(), filters).await? {
        deleted.push(acl_to_json(&links, &acl?));
    }
    Ok(json!({"data": deleted}).into())
}
