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
    let mechanisms = config.of_listener(CLIENTS, None, "sasl.enabled.mechanisms");
    let has_sasl = config.security_protocol(CLIENTS).is_some_and(|it| it.has_sasl());
    if has_sasl && mechanisms.is_some_and(|names| names.contains("SCRAM-")) {
        return Ok(());
    }
    refuse(format!("--user needs SASL and a SCRAM mechanism on the listener {CLIENTS}"))
}

/// Gives a user its password for both mechanisms, and waits until all nodes know that.
pub(super) async fn create_user(nodes: &[Node], user: &str) -> Result<(), Error> {
    let parts =
        user.split_once('=').filter(|(name, secret)| !name.is_empty() && !secret.is_empty());
    let Some((name, password)) = parts else { return refuse("write: --user NAME=PASSWORD") };
    let first = topics::first(nodes)?;
    for mechanism in MECHANISMS {
        let knows = async |node: &Node| {
            let all = users::all(&mut node.client()).await.map_err(failed)?;
            Ok::<_, Error>(all.iter().any(|(user, has)| user == name && has.contains(&mechanism)))
        };
        let change = async |deleted: &[Mechanism], set: &[(Mechanism, &str, i32)]| {
            users::alter(&mut first.client(), name, deleted, set).await.map_err(failed)?;
            for node in nodes {
                until(async || Ok((knows(node).await? == deleted.is_empty()).then_some(())))
                    .await?;
            }
            Ok::<_, Error>(())
        };
        // No answer tells a saved password from the new one, so the saved one goes first.
        if knows(first).await? {
            change(&[mechanism], &[]).await?;
        }
        change(&[], &[(mechanism, password, ITERATIONS)]).await?;
    }
    Ok(())
}
