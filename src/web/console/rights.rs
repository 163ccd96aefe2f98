//! ACLs, and users with SCRAM credentials.

use serde::Deserialize;
use serde_json::{Value, json};

use super::fault::Fault;
use vltava_client::Cluster;
use vltava_client::admin::{acls, users};
use vltava_network::sasl::scram::Mechanism;
use vltava_protocol::acl;
use vltava_protocol::error::ErrorCode;
use vltava_security::vocabulary;

/// The number of iterations for hashing a password.
const ITERATIONS: i32 = 8192;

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

impl Acl {
    fn parsed(&self) -> Result<acl::Acl, Fault> {
        let words = [&self.resource_type, &self.pattern_type, &self.operation, &self.permission];
        let unknown = |word| Fault::wrong(format!("{word:?} is not a valid value in an ACL"));
        let codes = vocabulary::codes(words.map(String::as_str)).map_err(unknown)?;
        Ok(acl::Acl::new(codes, [&self.name, &self.principal, &self.host].map(String::clone)))
    }
}

pub(super) async fn acls(cluster: &mut Cluster) -> Result<Value, Fault> {
    let shown = |acl: acl::Acl| {
        let [resource, pattern, operation, permission] = vocabulary::spelled(acl.codes());
        json!({
            "resourceType": resource,
            "patternType": pattern,
            "name": acl.resource_name,
            "principal": acl.principal,
            "host": acl.host,
            "operation": operation,
            "permission": permission,
        })
    };
    let acls = acls::all(cluster).await?.map(|all| Value::from_iter(all.into_iter().map(shown)));
    Ok(json!({"acls": acls}))
}

pub(super) async fn create_acl(cluster: &mut Cluster, acl: &Acl) -> Result<Value, Fault> {
    cluster.call(&acls::create_request([acl.parsed()?])).await?;
    Ok(json!({}))
}

pub(super) async fn delete_acl(cluster: &mut Cluster, acl: &Acl) -> Result<Value, Fault> {
    acls::delete(cluster, vec![acls::exactly(acl.parsed()?)]).await?;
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
    let users = users::all(cluster).await?.into_iter().map(|(user, mechanisms)| {
        let names: Vec<_> = mechanisms.into_iter().map(Mechanism::name).collect();
        json!({"user": user, "mechanisms": names})
    });
    Ok(json!({"users": users.collect::<Vec<_>>()}))
}

/// Adds a user, or gives one another password. The brokers get only its salted hash.
pub(super) async fn set_user(cluster: &mut Cluster, asked: User) -> Result<Value, Fault> {
    if asked.password.is_empty() {
        return Err(Fault::wrong(ErrorCode::UnacceptableCredential.message()));
    }
    let credential = (mechanism(&asked)?, asked.password.as_str(), ITERATIONS);
    users::alter(cluster, &asked.user, &[], &[credential]).await?;
    Ok(json!({}))
}

pub(super) async fn delete_user(cluster: &mut Cluster, asked: User) -> Result<Value, Fault> {
    users::alter(cluster, &asked.user, &[mechanism(&asked)?], &[]).await?;
    Ok(json!({}))
}
