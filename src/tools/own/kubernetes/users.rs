//! Makes passwords, and gives the users of the plan their credentials and ACLs.
//!
//! A ConfigMap records what was applied. A user or an ACL is deleted only if it is in that record and has left the
//! plan, so those that somebody has made by hand stay. Passwords are never printed.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use super::api::{CONFIG_MAPS, SECRETS, text};
use super::plan::{Rule, User};
use super::{Job, ensure};
use crate::own::command::Failure;
use crate::say;
use vltava_client::Cluster;
use vltava_client::admin::{acls, users};
use vltava_network::sasl::scram::Mechanism;
use vltava_protocol::acl::Acl;
use vltava_protocol::error::ErrorCode;
use vltava_security::vocabulary::{Operation, PatternType, PermissionType, ResourceType};

/// Users with their ACLs.
pub(super) type Record = BTreeMap<String, BTreeSet<Rule>>;

const RECORD_KEY: &str = "users.json";
const ITERATIONS: i32 = 8192;

/// Makes each Secret of the plan that does not exist, with a random password.
pub(super) async fn make_passwords(job: &Job) -> Result<(), Failure> {
    for name in &job.plan.passwords {
        if job.kubernetes.get(SECRETS, name).await?.is_some() {
            continue;
        }
        let mut random = [0_u8; 16];
        getrandom::fill(&mut random).map_err(|error| Failure::new(error.to_string()))?;
        let password = format!("{:032x}", u128::from_be_bytes(random));
        let metadata = json!({"name": name, "labels": job.plan.labels});
        let secret = json!({"metadata": metadata, "stringData": {"password": password}});
        job.kubernetes.create(SECRETS, &secret).await?;
        say(&format!("Secret {name} has a new password\n"));
    }
    Ok(())
}

/// Brings credentials and ACLs in line with the plan.
pub(super) async fn apply(job: &Job, cluster: &mut Cluster) -> Result<(), Failure> {
    let Some(users) = &job.plan.users else { return Ok(()) };
    let with_rules = |user: &User| (user.name.clone(), user.acls.iter().cloned().collect());
    let (wanted, applied): (Record, _) = (users.iter().map(with_rules).collect(), read(job).await?);
    // Recorded first, so that the next run knows of all that this one may have made before it failed.
    let mut both = applied.clone();
    for (user, rules) in &wanted {
        both.entry(user.clone()).or_default().extend(rules.iter().cloned());
    }
    write(job, &both).await?;
    let new = acls_of(&wanted)?;
    if !new.is_empty() {
        let request = acls::create_request(new.iter().cloned());
        cluster.retry(async |cluster| cluster.call(&request).await).await?;
    }
    for name in applied.keys().filter(|name| !wanted.contains_key(*name)) {
        let deleted = [Mechanism::Sha512];
        match cluster.retry(async |cluster| users::alter(cluster, name, &deleted, &[]).await).await
        {
            Err(error) if error.code() != Some(ErrorCode::ResourceNotFound) => {
                return Err(error.into());
            }
            _ => say(&format!("user {name} is deleted\n")),
        }
    }
    let old: Vec<_> = (&acls_of(&applied)? - &new).into_iter().map(acls::exactly).collect();
    if !old.is_empty() {
        for deleted in
            cluster.retry(async |cluster| acls::delete(cluster, old.clone()).await).await?
        {
            deleted?;
        }
    }
    write(job, &wanted).await?;
    for user in users {
        let password = password(job, user).await?;
        let set = [(Mechanism::Sha512, password.as_str(), ITERATIONS)];
        cluster.retry(async |cluster| users::alter(cluster, &user.name, &[], &set).await).await?;
        say(&format!("user {} has the password in Secret {}\n", user.name, user.secret));
    }
    Ok(())
}

async fn password(job: &Job, User { name, secret, key, .. }: &User) -> Result<String, Failure> {
    let found = job.kubernetes.get(SECRETS, secret).await?.unwrap_or_default();
    let bytes = STANDARD.decode(text(&found["data"][key])).unwrap_or_default();
    let password = String::from_utf8(bytes).unwrap_or_default();
    // A Secret that was made from a file often ends with a line end.
    let password = password.trim_end_matches(['\r', '\n']);
    ensure(!password.is_empty(), || {
        format!("user {name}: there is no Secret {secret} with a text in its key {key}")
    })?;
    Ok(password.to_owned())
}

/// The ACLs of all users.
pub(super) fn acls_of(record: &Record) -> Result<BTreeSet<Acl>, Failure> {
    let acl = |user: &str, rule: &Rule| {
        let codes = [
            ResourceType::from_name(&rule.resource)?.code(),
            PatternType::from_name(&rule.pattern)?.code(),
            Operation::from_name(&rule.operation)?.code(),
            PermissionType::from_name(&rule.permission)?.code(),
        ];
        Some(Acl::new(codes, [rule.name.clone(), format!("User:{user}"), rule.host.clone()]))
    };
    let rules = record.iter().flat_map(|(user, rules)| rules.iter().map(move |rule| (user, rule)));
    let wrong = |user: &str, rule: &Rule| Failure::new(format!("user {user}: {rule:?} is no ACL"));
    rules.map(|(user, rule)| acl(user, rule).ok_or_else(|| wrong(user, rule))).collect()
}

fn record_name(job: &Job) -> String {
    format!("{}-applied", job.plan.name)
}

/// The record. It is made if it does not exist.
async fn read(job: &Job) -> Result<Record, Failure> {
    let name = record_name(job);
    let Some(found) = job.kubernetes.get(CONFIG_MAPS, &name).await? else {
        let metadata = json!({"name": name, "labels": job.plan.labels});
        let empty = json!({"metadata": metadata, "data": {RECORD_KEY: "{}"}});
        return job.kubernetes.create(CONFIG_MAPS, &empty).await.map(|()| Record::new());
    };
    serde_json::from_str(text(&found["data"][RECORD_KEY]))
        .map_err(|error| Failure::new(format!("ConfigMap {name}: {RECORD_KEY}: {error}")))
}

async fn write(job: &Job, record: &Record) -> Result<(), Failure> {
    let change = json!({"data": {RECORD_KEY: json!(record).to_string()}});
    job.kubernetes.patch(CONFIG_MAPS, &record_name(job), &change).await
}
