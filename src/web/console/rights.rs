//! ACLs, and users with SCRAM credentials.

use serde::Deserialize;
use serde_json::{Value, json};

use super::fault::{Fault, check};
use vltava_client::Cluster;
use vltava_network::sasl::scram::Mechanism;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::Uuid;
use vltava_protocol::wire::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion, ScramCredentialUpsertion,
};
use vltava_protocol::wire::messages::create_acls::{AclCreation, CreateAclsRequest};
use vltava_protocol::wire::messages::delete_acls::{DeleteAclsFilter, DeleteAclsRequest};
use vltava_protocol::wire::messages::describe_acls::DescribeAclsRequest;
use vltava_protocol::wire::messages::describe_user_scram_credentials::DescribeUserScramCredentialsRequest;
use vltava_security::vocabulary::{Operation, PatternType, PermissionType, ResourceType};

/// The number of iterations for hashing a password.
const ITERATIONS: u32 = 8192;

/// An ACL with Kafka's words, such as `Topic`, `Prefixed`, `Read` and `Allow`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Acl {
    resource_type: String,
    pattern_type: String,
    name: String,
    principal: String,
    host: String,
    operation: String,
    permission: String,
}

/// The protocol codes of an ACL's resource type, pattern type, operation and permission.
fn codes(acl: &Acl) -> Result<(i8, i8, i8, i8), Fault> {
    let unknown = |word: &str| Fault::wrong(format!("{word:?} is not a valid value in an ACL"));
    let resource = ResourceType::from_name(&acl.resource_type);
    let pattern = PatternType::from_name(&acl.pattern_type);
    let operation = Operation::from_name(&acl.operation);
    let permission = PermissionType::from_name(&acl.permission);
    Ok((
        resource.ok_or_else(|| unknown(&acl.resource_type))?.code(),
        pattern.ok_or_else(|| unknown(&acl.pattern_type))?.code(),
        operation.ok_or_else(|| unknown(&acl.operation))?.code(),
        permission.ok_or_else(|| unknown(&acl.permission))?.code(),
    ))
}

pub(super) async fn acls(cluster: &mut Cluster) -> Result<Value, Fault> {
    let request = DescribeAclsRequest {
        resource_type_filter: ResourceType::Any.code(),
        resource_name_filter: None,
        pattern_type_filter: PatternType::Any.code(),
        principal_filter: None,
        host_filter: None,
        operation: Operation::Any.code(),
        permission_type: PermissionType::Any.code(),
        ..Default::default()
    };
    let answer = cluster.ask(&request).await?;
    // Without an authorizer there are no ACLs, which is not an error.
    if answer.error_code == ErrorCode::SecurityDisabled.code() {
        return Ok(json!({"acls": null}));
    }
    check(answer.error_code, answer.error_message)?;
    let each = answer.resources.iter().flat_map(|resource| {
        resource.acls.iter().map(|acl| {
            json!({
                "resourceType": ResourceType::from_code(resource.resource_type).map(ResourceType::spelled),
                "patternType": PatternType::from_code(resource.pattern_type).map(PatternType::spelled),
                "name": resource.resource_name,
                "principal": acl.principal,
                "host": acl.host,
                "operation": Operation::from_code(acl.operation).map(Operation::spelled),
                "permission": PermissionType::from_code(acl.permission_type).map(PermissionType::spelled),
            })
        })
    });
    Ok(json!({"acls": each.collect::<Vec<_>>()}))
}

pub(super) async fn create_acl(cluster: &mut Cluster, acl: &Acl) -> Result<Value, Fault> {
    let (resource_type, resource_pattern_type, operation, permission_type) = codes(acl)?;
    let creation = AclCreation {
        resource_type,
        resource_name: acl.name.clone(),
        resource_pattern_type,
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation,
        permission_type,
        ..Default::default()
    };
    let request = CreateAclsRequest { creations: vec![creation], ..Default::default() };
    for result in cluster.ask(&request).await?.results {
        check(result.error_code, result.error_message)?;
    }
    Ok(json!({}))
}

pub(super) async fn delete_acl(cluster: &mut Cluster, acl: &Acl) -> Result<Value, Fault> {
    let (resource_type_filter, pattern_type_filter, operation, permission_type) = codes(acl)?;
    let filter = DeleteAclsFilter {
        resource_type_filter,
        resource_name_filter: Some(acl.name.clone()),
        pattern_type_filter,
        principal_filter: Some(acl.principal.clone()),
        host_filter: Some(acl.host.clone()),
        operation,
        permission_type,
        ..Default::default()
    };
    let request = DeleteAclsRequest { filters: vec![filter], ..Default::default() };
    for result in cluster.ask(&request).await?.filter_results {
        check(result.error_code, result.error_message)?;
    }
    Ok(json!({}))
}

#[derive(Deserialize)]
pub(super) struct User {
    user: String,
    mechanism: String,
    #[serde(default)]
    password: String,
}

fn mechanism(user: &User) -> Result<Mechanism, Fault> {
    let known = Mechanism::from_name(&user.mechanism);
    known.ok_or_else(|| Fault::wrong("The mechanism is SCRAM-SHA-256 or SCRAM-SHA-512."))
}

pub(super) async fn users(cluster: &mut Cluster) -> Result<Value, Fault> {
    let request = DescribeUserScramCredentialsRequest { users: None, ..Default::default() };
    let answer = cluster.ask(&request).await?;
    check(answer.error_code, answer.error_message)?;
    let users = answer.results.iter().map(|user| {
        let known = user.credential_infos.iter();
        let names = known.filter_map(|one| Mechanism::from_id(one.mechanism).map(Mechanism::name));
        json!({"user": user.user, "mechanisms": names.collect::<Vec<_>>()})
    });
    Ok(json!({"users": users.collect::<Vec<_>>()}))
}

async fn alter(
    cluster: &mut Cluster,
    request: &AlterUserScramCredentialsRequest,
) -> Result<Value, Fault> {
    for result in cluster.ask(request).await?.results {
        check(result.error_code, result.error_message)?;
    }
    Ok(json!({}))
}

/// Adds a user, or gives one another password. The brokers get only its salted hash.
pub(super) async fn set_user(cluster: &mut Cluster, asked: User) -> Result<Value, Fault> {
    if asked.password.is_empty() {
        return Err(Fault::wrong(ErrorCode::UnacceptableCredential.message()));
    }
    let (mechanism, salt) = (mechanism(&asked)?, Uuid::random().as_bytes().to_vec());
    let salted = mechanism.salted_password(&asked.password, &salt, ITERATIONS);
    let upsertion = ScramCredentialUpsertion {
        name: asked.user,
        mechanism: mechanism.id(),
        iterations: ITERATIONS.cast_signed(),
        salt: salt.into(),
        salted_password: salted.into(),
        ..Default::default()
    };
    let upsertions = vec![upsertion];
    alter(cluster, &AlterUserScramCredentialsRequest { upsertions, ..Default::default() }).await
}

pub(super) async fn delete_user(cluster: &mut Cluster, asked: User) -> Result<Value, Fault> {
    let mechanism = mechanism(&asked)?.id();
    let deletion = ScramCredentialDeletion { name: asked.user, mechanism, ..Default::default() };
    let deletions = vec![deletion];
    alter(cluster, &AlterUserScramCredentialsRequest { deletions, ..Default::default() }).await
}
