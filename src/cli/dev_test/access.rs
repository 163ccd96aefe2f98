//! The users of a test cluster, from `--user`.

use super::process::Node;
use super::{failed, refuse, topics, until};
use crate::cli::dev_advertised::CLIENTS;
use vltava_client::admin::users;
use vltava_config::Config;
use vltava_network::sasl::scram::Mechanism;
use vltava_protocol::error::Error;

const MECHANISMS: [Mechanism; 2] = [Mechanism::Sha256, Mechanism::Sha512];
/// The fewest iterations that SCRAM allows.
const ITERATIONS: i32 = 4096;

/// The defaults of a cluster with users.
pub(super) const LOGINS: [&str; 5] = [
    "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT",
    "sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512",
    "listener.name.plaintext.scram-sha-256.sasl.jaas.config=\
     org.apache.kafka.common.security.scram.ScramLoginModule required;",
    "listener.name.plaintext.scram-sha-512.sasl.jaas.config=\
     org.apache.kafka.common.security.scram.ScramLoginModule required;",
    "schema.registry.plaintext.passwords=true",
];

/// Refuses overrides with which nobody would log in by SCRAM.
pub(super) fn check_logins(config: &Config) -> Result<(), Error> {
    let mechanisms = config.listener_setting(CLIENTS, None, "sasl.enabled.mechanisms");
    let has_sasl = config.security_protocol(CLIENTS).is_some_and(|protocol| protocol.has_sasl());
    if has_sasl && mechanisms.is_some_and(|names| names.contains("SCRAM-")) {
        return Ok(());
    }
    refuse(format!("--user needs SASL and a SCRAM mechanism on the listener {CLIENTS}"))
}

/// Creates the user in `user`, which is `NAME=PASSWORD`, for both SCRAM mechanisms, and waits until
/// all nodes know the password.
pub(super) async fn create_user(nodes: &[Node], user: &str) -> Result<(), Error> {
    let parts =
        user.split_once('=').filter(|(name, secret)| !name.is_empty() && !secret.is_empty());
    let Some((name, password)) = parts else { return refuse("write: --user NAME=PASSWORD") };

    let first = topics::first_running(nodes)?;
    for mechanism in MECHANISMS {
        // A saved cluster may have the user already. No answer tells the saved password from the new
        // one, so delete the saved one first.
        if has_credential(first, name, mechanism).await? {
            users::alter(&mut first.client(), name, &[mechanism], &[]).await.map_err(failed)?;
            await_credential(nodes, name, mechanism, false).await?;
        }

        let credential = (mechanism, password, ITERATIONS);
        users::alter(&mut first.client(), name, &[], &[credential]).await.map_err(failed)?;
        await_credential(nodes, name, mechanism, true).await?;
    }
    Ok(())
}

/// Whether `node` knows a password of the user `name` for `mechanism`.
async fn has_credential(node: &Node, name: &str, mechanism: Mechanism) -> Result<bool, Error> {
    let users = users::all(&mut node.client()).await.map_err(failed)?;
    Ok(users.iter().any(|(user, mechanisms)| user == name && mechanisms.contains(&mechanism)))
}

/// Waits until every node has the credential, or if `is_wanted` is false, until none has it.
async fn await_credential(
    nodes: &[Node],
    name: &str,
    mechanism: Mechanism,
    is_wanted: bool,
) -> Result<(), Error> {
    for node in nodes {
        until(async || {
            let is_there = has_credential(node, name, mechanism).await?;
            Ok((is_there == is_wanted).then_some(()))
        })
        .await?;
    }
    Ok(())
}
