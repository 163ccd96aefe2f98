//! Gives the users of the plan their credentials and ACLs.
//!
//! A user or an ACL is deleted only if it is in the record and has left the plan, so those that somebody has made by
//! hand stay.
//!
//! This runs in the Helm chart's Jobs around an upgrade. The *plan* is the state that the chart's
//! values ask for, and the *record* is what earlier Jobs have noted of their changes.

use std::collections::BTreeSet;

use super::plan::User;
use super::record::Users;
use super::{Job, combine_failures, passwords};
use crate::command::Failure;
use crate::declared::ITERATIONS;
use vltava_client::Cluster;
use vltava_client::admin::{acls, users};
use vltava_network::sasl::scram::Mechanism;
use vltava_protocol::acl::Acl;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_security::void::why_void;
use vltava_tools::say;

/// Brings credentials and ACLs in line with the plan: adds the new ACLs, deletes the users and ACLs
/// that have left the plan, and sets each password.
pub(super) async fn apply(job: &Job, cluster: &mut Cluster) -> Result<(), Failure> {
    // Note which Secrets are in use. If one goes missing, a later Job then fails, instead of making
    // a new password that would shut the clients out.
    job.note(|record| {
        let in_use = job.plan.passwords.iter().cloned().collect();
        let former = std::mem::replace(&mut record.passwords, in_use);
        for name in record.users.keys() {
            let secret = format!("{}-user-{name}", job.plan.name);
            let stays = job.plan.users.iter().flatten().any(|user| user.name == *name);
            if !stays && former.contains(&secret) {
                record.retired.insert(secret);
            }
        }
    })
    .await?;
    // The plan has no list of users if the cluster has no authentication.
    let Some(users) = &job.plan.users else { return Ok(()) };
    let wanted: Users = users
        .iter()
        .map(|user| (user.name.clone(), user.acls.iter().cloned().collect()))
        .collect_map();
    let recorded = job.record().users;

    let wanted_acls = acls_of(&wanted)?;
    if let Some(why) = wanted_acls.difference(&acls_of(&recorded)?).find_map(why_void) {
        return Err(Failure::new(format!("a new ACL can never match: {why}")));
    }

    // Record the old and the new ACLs first, so that the next run knows of everything that this one
    // may have made before it failed.
    let mut old_and_new = recorded.clone();
    for (user, user_acls) in &wanted {
        old_and_new.entry(user.clone()).or_default().extend(user_acls.iter().cloned());
    }
    job.note(|record| record.users = old_and_new).await?;

    if !wanted_acls.is_empty() {
        let request = acls::create_request(wanted_acls.iter().cloned());
        cluster.retry(async |cluster| cluster.call(&request).await).await?;
    }

    for name in recorded.keys().filter(|name| !wanted.contains_key(*name)) {
        // Deleting a user means deleting its SCRAM credential, and adding none.
        let deleted = [Mechanism::Sha512];
        match cluster.retry(async |cluster| users::alter(cluster, name, &deleted, &[]).await).await
        {
            // A credential that is not found was deleted by an earlier attempt.
            Err(error) if error.code() != Some(ErrorCode::ResourceNotFound) => {
                return Err(error.into());
            }
            _ => say(&format!("user {name} is deleted\n")),
        }
    }

    let obsolete: Vec<_> =
        (&acls_of(&recorded)? - &wanted_acls).into_iter().map(acls::exactly).collect();
    if !obsolete.is_empty() {
        for deleted in
            cluster.retry(async |cluster| acls::delete(cluster, obsolete.clone()).await).await?
        {
            deleted?;
        }
    }
    job.note(|record| record.users = wanted).await?;

    // A password that cannot be set holds up no other.
    let mut outcomes = Vec::new();
    for user in users {
        outcomes.push(set_password(job, cluster, user).await);
    }
    combine_failures(outcomes)
}

async fn set_password(job: &Job, cluster: &mut Cluster, user: &User) -> Result<(), Failure> {
    let password = passwords::read(job, user).await?;
    let set = [(Mechanism::Sha512, password.as_str(), ITERATIONS)];
    cluster.retry(async |cluster| users::alter(cluster, &user.name, &[], &set).await).await?;
    say(&format!("user {} has the password in Secret {}\n", user.name, user.secret));
    Ok(())
}

/// The ACLs of all users.
fn acls_of(record: &Users) -> Result<BTreeSet<Acl>, Failure> {
    let mut acls = BTreeSet::new();
    for (user, rules) in record {
        for rule in rules {
            acls.insert(
                rule.acl(format!("User:{user}"))
                    .map_err(|why| Failure::new(format!("user {user}: {why}")))?,
            );
        }
    }
    Ok(acls)
}
