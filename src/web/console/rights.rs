//! ACLs, and users with SCRAM credentials.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use super::fault::Fault;
use super::service::Node;
use vltava_client::Cluster;
use vltava_client::admin::{acls, users};
use vltava_network::sasl::scram::Mechanism;
use vltava_protocol::acl;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::principal::{Principal, ROLE, user_name};
use vltava_security::presets::{self, PRESETS, Preset};
use vltava_security::vocabulary::{self, CLUSTER_NAME, ResourceType, WILDCARD};
use vltava_security::void::why_void;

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
        let texts = [&self.name, &self.principal, &self.host];
        parsed(words.map(String::as_str), texts.map(String::as_str))
    }
}

/// Builds an ACL. `words` are the resource type, the pattern type, the operation and the
/// permission. `texts` are the resource name, the principal and the host.
fn parsed(words: [&str; 4], texts: [&str; 3]) -> Result<acl::Acl, Fault> {
    let codes = vocabulary::codes(words)
        .map_err(|word| Fault::wrong(format!("{word:?} is not a valid value in an ACL")))?;
    Ok(acl::Acl::new(codes, texts.map(str::to_owned)))
}

fn acl_to_json(acl: &acl::Acl) -> Value {
    let [resource, pattern, operation, permission] = vocabulary::spelled(acl.codes());
    json!({
        "role": acl.bound_role().map(|name| format!("{ROLE}{name}")),
        "resourceType": resource,
        "patternType": pattern,
        "name": acl.resource_name,
        "principal": acl.principal,
        "host": acl.host,
        "operation": operation,
        "permission": permission,
        "void": why_void(acl),
    })
}

/// Lists the ACLs, and the presets from which a page can create more.
pub(super) async fn acls(cluster: &mut Cluster, node: &Node) -> Result<Value, Fault> {
    let acls = acls::all(cluster).await?.map(|acls| Value::from_iter(acls.iter().map(acl_to_json)));
    let has_groups = node.registry.context().config.load().authorizer_groups_enable();
    let presets = Value::from_iter(PRESETS.iter().map(preset_to_json));
    let has_policy = node.registry.context().policy.is_some();
    Ok(json!({"acls": acls, "policy": has_policy, "hasGroups": has_groups, "presets": presets}))
}

fn preset_to_json(preset: &Preset) -> Value {
    let grants = preset.grants.iter().map(|(kind, operations)| {
        let operations: Vec<_> = operations.iter().map(|operation| operation.spelled()).collect();
        json!({"resourceType": kind.spelled(), "operations": operations})
    });
    json!({"name": preset.name, "isForAll": preset.is_for_all, "grants": Value::from_iter(grants)})
}

/// A preset for a principal, with the name of a resource for some of its kinds, such as `Topic`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Grant {
    principal: String,
    preset: String,
    pattern_type: Option<String>,
    #[serde(default)]
    names: BTreeMap<String, String>,
}

/// Adds the ACLs of a preset, as `vltava acls --preset` does. A preset is a named set of operations
/// for each type of resource. It applies to the resources in `asked.names`, or, if it `is_for_all`,
/// to everything in the cluster.
pub(super) async fn grant_preset(cluster: &mut Cluster, asked: &Grant) -> Result<Value, Fault> {
    let preset = presets::find(&asked.preset).map_err(Fault::wrong)?;
    let wrong = |why: &str| Fault::wrong(format!("{} {why}.", preset.name));
    let is_granted = |named: &String| preset.grants.iter().any(|(kind, _)| kind.spelled() == named);
    // A preset for the whole cluster takes no names, and any other needs at least one.
    if preset.is_for_all != asked.names.is_empty() {
        return Err(wrong(if preset.is_for_all {
            "is for the whole cluster: name no resource"
        } else {
            "needs a topic, a group or a transactional id"
        }));
    }
    if let Some(kind) = asked.names.keys().find(|named| !is_granted(named)) {
        return Err(wrong(&format!("allows nothing on a {kind}")));
    }

    let mut new_acls = Vec::new();
    for (kind, operations) in preset.grants {
        let (pattern, name) = match (kind, asked.names.get(kind.spelled())) {
            // The user has named no resource of this type, so nothing is granted on it.
            (_, None) if !preset.is_for_all => continue,
            (ResourceType::Cluster, _) => (None, CLUSTER_NAME),
            (_, None) => (None, WILDCARD),
            (_, Some(name)) => (asked.pattern_type.as_deref(), name.as_str()),
        };
        for operation in *operations {
            let words =
                [kind.spelled(), pattern.unwrap_or("Literal"), operation.spelled(), "Allow"];
            // The words are the resource type, the pattern type, the operation and the permission.
            // The names are the resource, the principal and the host.
            new_acls.push(parsed(words, [name, asked.principal.as_str(), WILDCARD])?);
        }
    }
    create(cluster, new_acls).await
}

/// Adds ACLs, unless one of them can never match.
async fn create(cluster: &mut Cluster, new_acls: Vec<acl::Acl>) -> Result<Value, Fault> {
    if let Some(why) = new_acls.iter().find_map(why_void) {
        return Err(Fault::wrong(format!("This ACL can never match: {why}.")));
    }
    cluster.call(&acls::create_request(new_acls)).await?;
    Ok(json!({}))
}

pub(super) async fn create_acl(cluster: &mut Cluster, acl: &Acl) -> Result<Value, Fault> {
    create(cluster, vec![acl.parsed()?]).await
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
    /// Whether the user had a password when the dialog was opened.
    exists: Option<bool>,
}

fn mechanism(user: &User) -> Result<Mechanism, Fault> {
    Mechanism::from_name(&user.mechanism)
        .ok_or_else(|| Fault::wrong("The mechanism is SCRAM-SHA-256 or SCRAM-SHA-512."))
}

pub(super) async fn users(cluster: &mut Cluster) -> Result<Value, Fault> {
    let users = users::all(cluster).await?.into_iter().map(|(user, mechanisms)| {
        let names: Vec<_> = mechanisms.into_iter().map(Mechanism::name).collect();
        json!({"user": user, "mechanisms": names})
    });
    Ok(json!({"users": users.collect::<Vec<_>>()}))
}

/// The mechanisms for which `user` has a password.
async fn mechanisms_of(cluster: &mut Cluster, user: &str) -> Result<Vec<Mechanism>, Fault> {
    let present = users::all(cluster).await?.into_iter().find(|(name, _)| name == user);
    Ok(present.map(|(_, mechanisms)| mechanisms).unwrap_or_default())
}

/// Adds a user, or changes a user's password. The brokers get only its salted hash.
///
/// A user has one password for each mechanism. All are set, or the old password would stay valid.
pub(super) async fn set_user(cluster: &mut Cluster, asked: User) -> Result<Value, Fault> {
    if asked.password.is_empty() {
        return Err(Fault::wrong(ErrorCode::UnacceptableCredential.message()));
    }
    let chosen = mechanism(&asked)?;
    let user =
        if asked.exists == Some(true) { asked.user.as_str() } else { user_name(&asked.user) };
    let mut mechanisms = mechanisms_of(cluster, user).await?;
    match asked.exists {
        Some(false) if !mechanisms.is_empty() => {
            return Err(Fault::changed(format!("{user} exists: use Change password in its row.")));
        }
        Some(true) if !mechanisms.contains(&chosen) => {
            return Err(Fault::changed(format!("This password of {user} was deleted meanwhile.")));
        }
        _ => {}
    }
    if !mechanisms.contains(&chosen) {
        mechanisms.push(chosen);
    }

    // One request may change a user only once.
    for mechanism in mechanisms {
        let credential = (mechanism, asked.password.as_str(), ITERATIONS);
        users::alter(cluster, user, &[], &[credential]).await?;
    }
    Ok(json!({}))
}

/// Deletes a password. The `caller` keeps its own last one, so that an administrator is always left.
pub(super) async fn delete_user(
    cluster: &mut Cluster,
    asked: User,
    caller: &Principal,
) -> Result<Value, Fault> {
    let chosen = mechanism(&asked)?;
    let is_own = caller.as_str() == Principal::user(&asked.user).as_str();
    if is_own && mechanisms_of(cluster, &asked.user).await? == [chosen] {
        return Err(Fault::wrong(
            "This is your own last password, and perhaps no administrator would be left. Log in as \
             another administrator to delete it.",
        ));
    }

    users::alter(cluster, &asked.user, &[chosen], &[]).await?;
    Ok(json!({}))
}
