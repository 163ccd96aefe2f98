//! Makes the Secrets with passwords, and reads them. Never replaces a password that is in use, and never prints one.
//!
//! This runs in the Helm chart's Jobs around an upgrade. The *plan* is the state that the chart's
//! values ask for, and the *record* is what earlier Jobs have noted of their changes.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::api::{SECRETS, text};
use super::plan::{Members, User};
use super::{Job, ensure, pods, record};
use crate::command::Failure;
use vltava_tools::say;

/// Fails if a Secret is missing that the running nodes, their clients or the upgrade need. Checks
/// nothing if no node exists yet. `existing` has the nodes by the names of their pods.
pub(super) async fn check(job: &Job, existing: &Members) -> Result<(), Failure> {
    let Some(pod) = existing.keys().next() else { return Ok(()) };
    let kubectl = job.plan.kubectl();
    let in_use = job.record().passwords;

    // The Job would create a missing Secret with a new password. That is harmless only if nobody
    // uses the old one: neither the nodes among themselves (`NAME-nodes`), nor any client.
    for name in &job.plan.passwords {
        if job.kubernetes.get(SECRETS, name).await?.is_some() {
            continue;
        }
        let create = format!("{kubectl} create secret generic {name} --from-literal=password=");
        let is_secret_of_nodes = *name == format!("{}-nodes", job.plan.name);
        ensure(!is_secret_of_nodes, || {
            format!(
                "the Secret {name} is gone, and the nodes would shut out each pod with another password. Put it back \
                 with '{create}\"$({kubectl} exec {pod} -- printenv NODE_PASSWORD)\"', or {}",
                pods::how_to_stop(&job.plan, existing)
            )
        })?;
        ensure(!in_use.contains(name), || {
            format!(
                "the Secret {name} is gone, and another password would shut its clients out: {create}PASSWORD"
            )
        })?;
    }

    // `chart` is set if this chart is a dependency of another one. That one may make the remaining
    // Secrets in this very upgrade, so they cannot be required yet.
    if !job.plan.chart.is_empty() {
        return Ok(());
    }

    // The Secrets that people supply must exist, and have their keys.
    for (name, key) in &job.plan.secrets {
        let secret = job.kubernetes.get(SECRETS, name).await?.unwrap_or_default();
        ensure(secret["data"][key].is_string(), || {
            format!("there is no Secret {name} with the key {key}")
        })?;
    }
    for user in
        job.plan.users.iter().flatten().filter(|user| !job.plan.passwords.contains(&user.secret))
    {
        // A Secret that the Job has no right to read is not checked.
        if let Some(secret) = job.kubernetes.get_if_allowed(SECRETS, &user.secret).await? {
            password_in(&secret, user)?;
        }
    }
    Ok(())
}

/// Gives a random password to each Secret of the plan that does not exist, or is left from a deleted
/// user.
pub(super) async fn make(job: &Job) -> Result<(), Failure> {
    for name in &job.plan.passwords {
        let metadata = record::lasting_metadata(&job.plan, name);
        let present = job.kubernetes.get(SECRETS, name).await?;
        if let Some(secret) = &present {
            // A Secret that somebody has made by hand has the password that they want.
            let is_own = job.plan.has_release_labels(secret);
            if !is_own || !job.record().retired.contains(name) {
                // Earlier releases have made it without the annotations.
                if is_own && secret["metadata"]["annotations"].is_null() {
                    job.kubernetes.patch(SECRETS, name, &json!({"metadata": metadata})).await?;
                }
                continue;
            }
        }

        let mut random = [0_u8; 16];
        getrandom::fill(&mut random).map_err(|error| Failure::new(error.to_string()))?;
        let password = STANDARD.encode(format!("{:032x}", u128::from_be_bytes(random)));
        let secret = json!({"metadata": metadata, "data": {"password": password}});
        if present.is_some() {
            job.kubernetes.patch(SECRETS, name, &secret).await?;
        } else {
            job.kubernetes.create(SECRETS, &secret).await?;
        }
        say(&format!("Secret {name} has a new password\n"));
    }
    job.note(|record| record.retired.retain(|name| !job.plan.passwords.contains(name))).await
}

/// Reads the password of `user` from its Secret.
pub(super) async fn read(job: &Job, user: &User) -> Result<String, Failure> {
    password_in(&job.kubernetes.get(SECRETS, &user.secret).await?.unwrap_or_default(), user)
}

fn password_in(object: &Value, User { name, secret, key, .. }: &User) -> Result<String, Failure> {
    let bytes = STANDARD.decode(text(&object["data"][key])).unwrap_or_default();
    let password = String::from_utf8(bytes).unwrap_or_default();
    // A Secret that was made from a file often ends with a line end.
    let password = password.trim_end_matches(['\r', '\n']);
    ensure(!password.is_empty(), || {
        format!("user {name}: there is no Secret {secret} with a text in its key {key}")
    })?;
    Ok(password.to_owned())
}
