//! Asks the other nodes before a recovery, with this node's own TLS and SASL settings. Changes
//! nothing on them.

use std::collections::BTreeSet;
use std::io::ErrorKind::{ConnectionReset, UnexpectedEof};
use std::time::Duration;

use super::rivals::are_apart;
use super::{Plan, Survivor, refuse};
use crate::connections::{Routes, pool};
use crate::format::parse_voters;
use crate::parts::Environment;
use vltava_client::ClientError;
use vltava_client::membership::{self, Answer};
use vltava_config::Config;
use vltava_log::meta_properties::MetaProperties;
use vltava_protocol::error::Error;
use vltava_protocol::types::{NodeId, host_port};
use vltava_protocol::wire::api_key::ListenerKind;
use vltava_runtime::together::together;

/// The address of each controller that was asked, with its answer.
type Answers = Vec<(String, Result<Answer, ClientError>)>;

/// The addresses of the other controllers in the settings.
pub(super) fn other_controllers(config: &Config) -> BTreeSet<String> {
    &configured_controllers(config) - &own_addresses(config)
}

/// The addresses of this controller: those that it advertises, and its entry among the fixed
/// voters.
fn own_addresses(config: &Config) -> BTreeSet<String> {
    let advertised = config
        .advertised_controller_listeners()
        .map(|listener| host_port(&listener.host, listener.port));
    let as_voter = config
        .controller_quorum_voters()
        .iter()
        .filter(|voter| voter.id == config.node_id())
        .map(|voter| host_port(&voter.host, voter.port));
    advertised.chain(as_voter).collect()
}

/// The addresses of the fixed voters and of the bootstrap servers.
fn configured_controllers(config: &Config) -> BTreeSet<String> {
    let voters =
        config.controller_quorum_voters().iter().map(|voter| host_port(&voter.host, voter.port));
    let servers = config
        .controller_quorum_bootstrap_servers()
        .iter()
        .map(|(host, port)| host_port(host, *port));
    voters.chain(servers).collect()
}

/// Asks the controllers at `addresses` side by side which cluster they are in.
async fn ask(
    config: &Config,
    environment: &Environment,
    addresses: &BTreeSet<String>,
) -> Result<Answers, Error> {
    let pool = pool(config, &Routes::new(config, &environment.transport)?.controllers);
    let asked =
        addresses.iter().map(|address| membership::ask(&pool, address, ListenerKind::Controller));
    Ok(addresses.iter().cloned().zip(together(asked).await).collect())
}

/// Checks that the old quorum is gone: no controller that the settings or the copy name may have a
/// leader in the copy's cluster.
///
/// Returns the addresses of the other controllers that do not answer.
pub(super) async fn check_gone(
    config: &Config,
    environment: &Environment,
    source: &Survivor,
) -> Result<Vec<String>, Error> {
    let listener = config.controller_listener_name();
    let mut addresses: BTreeSet<_> = source
        .copy
        .voters
        .iter()
        .filter_map(|voter| voter.endpoint_for(&listener))
        .map(|endpoint| host_port(&endpoint.host, endpoint.port))
        .collect();
    // The old voters are those in the copy. It names none if they are fixed in the settings.
    let old_voters =
        if addresses.is_empty() { configured_controllers(config) } else { addresses.clone() };
    addresses.extend(configured_controllers(config));

    let answers = ask(config, environment, &addresses).await?;
    let mut silent = check_no_leader(&answers, &source.cluster_id)?;

    let running_voters = answers.iter().filter(|(address, answer)| {
        old_voters.contains(address)
            && answer.as_ref().is_ok_and(|answer| answer.cluster_id == source.cluster_id)
    });
    if running_voters.count() > old_voters.len() / 2 {
        // A majority runs, and may be in the middle of an election. Ask again when that must be
        // over.
        let wait_ms = i64::from(config.controller_quorum_fetch_timeout_ms())
            + 3 * i64::from(config.controller_quorum_election_timeout_ms());
        tokio::time::sleep(Duration::from_millis(wait_ms.unsigned_abs())).await;
        let answers = ask(config, environment, &addresses).await?;
        silent = check_no_leader(&answers, &source.cluster_id)?;
    }

    silent.retain(|address| !own_addresses(config).contains(address));
    Ok(silent)
}

/// Returns the brokers of the plan's image whose ports are closed or silent. The new voters are
/// left out: they are about to be started.
pub(super) async fn absent_brokers(
    config: &Config,
    environment: &Environment,
    plan: &Plan,
) -> Result<Vec<NodeId>, Error> {
    let fixed = config.controller_quorum_voters().iter().map(|voter| voter.id);
    let voters =
        BTreeSet::from_iter(fixed.chain(plan.voters.iter().flatten().map(|voter| voter.id)));
    let pool = pool(config, &Routes::new(config, &environment.transport)?.brokers);
    let listener = config.inter_broker_listener_name();

    let brokers = plan.image.cluster.brokers.values().filter(|broker| !voters.contains(&broker.id));
    let probes = brokers.map(async |broker| {
        let endpoint = broker.endpoint(&listener).or(broker.listeners.first())?;
        // A controller may lack the brokers' credentials, so a failed connection does not prove
        // that the broker is down. A refused login, or a connection that the broker closes or
        // resets, shows that it runs. A timeout, or any other loss of the connection, counts as
        // silence.
        let Err(error) = pool.connection(&host_port(&endpoint.host, endpoint.port)).await else {
            return None;
        };
        let is_silent = match error {
            ClientError::Disconnected(why) => {
                !matches!(why.kind(), UnexpectedEof | ConnectionReset)
            }
            other => matches!(other, ClientError::Timeout(_)),
        };
        is_silent.then_some(broker.id)
    });
    Ok(together(probes).await.into_iter().flatten().collect())
}

/// Refuses if a controller has a leader in the cluster `cluster_id`, or runs but does not tell.
/// Returns the addresses that do not answer.
fn check_no_leader(answers: &Answers, cluster_id: &str) -> Result<Vec<String>, Error> {
    let mut silent = Vec::new();
    for (address, answer) in answers {
        match answer {
            Ok(answer) if answer.cluster_id == cluster_id && answer.report.has_leader => {
                return refuse(format!(
                    "the controller at {address} is in a working quorum of this cluster, and there must never be two. If its \
                     metadata is wrong, stop all controllers first"
                ));
            }
            Ok(_) => {}
            Err(ClientError::Disconnected(_) | ClientError::Timeout(_)) => {
                silent.push(address.clone())
            }
            Err(error) => {
                return refuse(format!(
                    "{address} runs, and does not say whether it has a quorum: {error}. Stop it first"
                ));
            }
        }
    }
    Ok(silent)
}

/// Returns the id of the cluster that this node would rejoin, and a warning for the operator, which
/// may be empty.
///
/// Refuses unless another controller has a leader, because only then is this node's copy not the
/// last. Also refuses while this node is one of the voters.
pub(super) async fn find_leader(
    config: &Config,
    environment: &Environment,
) -> Result<(String, String), Error> {
    let answers = ask(config, environment, &other_controllers(config)).await?;
    let with_leader: Vec<_> = answers
        .into_iter()
        .filter_map(|(_, answer)| answer.ok())
        .filter(|answer| answer.report.has_leader)
        .collect();
    let Some(first) = with_leader.first() else {
        return refuse(
            "no other controller in the settings has a leader, so this node's metadata may be the last copy",
        );
    };
    if with_leader.iter().any(|other| other.cluster_id != first.cluster_id) {
        return refuse(
            "the controllers in the settings are in different clusters: stop the wrong ones first",
        );
    }

    let stored = MetaProperties::read(&*environment.files, &config.metadata_log_dir())?;
    let own_directory = stored.and_then(|stored| stored.directory_id);
    let voters = parse_voters(&first.report.voters).unwrap_or_default();
    if voters.iter().any(|voter| Some(voter.directory_id) == own_directory) {
        return refuse(
            "the quorum counts on this node's log. Take it from the voters first, with `vltava metadata-quorum remove-controller`",
        );
    }

    // Two leaders whose voters have no node in common belong to separate quorums.
    let has_separate_quorums =
        with_leader.iter().any(|other| are_apart(&first.report.voters, &other.report.voters));
    let warning = if has_separate_quorums {
        "Warning: the controllers in the settings are in different quorums, and this node will follow any. Stop the wrong ones before you start it.\n"
    } else {
        ""
    };
    Ok((first.cluster_id.clone(), warning.to_owned()))
}
