//! Asks the controllers before a recovery, with the node's own TLS and SASL settings. Changes nothing on them.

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

type Answers = Vec<(String, Result<Answer, ClientError>)>;

/// The other controllers of the settings.
pub(super) fn others(config: &Config) -> BTreeSet<String> {
    &configured(config) - &own(config)
}

fn own(config: &Config) -> BTreeSet<String> {
    let as_voter =
        config.controller_quorum_voters().iter().filter(|one| one.id == config.node_id());
    let advertised =
        config.advertised_controller_listeners().map(|own| host_port(&own.host, own.port));
    advertised.chain(as_voter.map(|one| host_port(&one.host, one.port))).collect()
}

fn configured(config: &Config) -> BTreeSet<String> {
    let voters = config.controller_quorum_voters().iter().map(|one| host_port(&one.host, one.port));
    let servers = config.controller_quorum_bootstrap_servers().iter();
    voters.chain(servers.map(|(host, port)| host_port(host, *port))).collect()
}

async fn ask(
    config: &Config,
    environment: &Environment,
    addresses: &BTreeSet<String>,
) -> Result<Answers, Error> {
    let pool = pool(config, &Routes::new(config, &environment.transport)?.controllers);
    let asked = addresses.iter().map(|at| membership::ask(&pool, at, ListenerKind::Controller));
    Ok(addresses.iter().cloned().zip(together(asked).await).collect())
}

/// Refuses if a controller of the settings or of the copy has a leader in the copy's cluster. Returns those that do not
/// answer.
pub(super) async fn check_gone(
    config: &Config,
    environment: &Environment,
    source: &Survivor,
) -> Result<Vec<String>, Error> {
    let listener = config.controller_listener_name();
    let stored = source.copy.voters.iter().filter_map(|voter| voter.at(&listener));
    let mut addresses: BTreeSet<_> = stored.map(|at| host_port(&at.host, at.port)).collect();
    let voters = if addresses.is_empty() { configured(config) } else { addresses.clone() };
    addresses.extend(configured(config));
    let answers = ask(config, environment, &addresses).await?;
    let of_others = |mut silent: Vec<String>| {
        silent.retain(|at| !own(config).contains(at));
        silent
    };
    let silent = of_others(judge(&answers, &source.cluster_id)?);
    let running = answers.iter().filter(|(at, answer)| {
        voters.contains(at) && answer.as_ref().is_ok_and(|one| one.cluster_id == source.cluster_id)
    });
    if running.count() <= voters.len() / 2 {
        return Ok(silent);
    }
    // A majority runs, and may be in the middle of an election.
    let wait_ms = i64::from(config.controller_quorum_fetch_timeout_ms())
        + 3 * i64::from(config.controller_quorum_election_timeout_ms());
    tokio::time::sleep(Duration::from_millis(wait_ms.unsigned_abs())).await;
    judge(&ask(config, environment, &addresses).await?, &source.cluster_id).map(of_others)
}

/// The brokers whose ports are closed or silent. The new voters are left out: they are about to be started.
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
    let asked = brokers.map(async |broker| {
        let at = broker.endpoint(&listener).or(broker.listeners.first())?;
        // A controller may lack the brokers' credentials. A refusal shows that the broker runs.
        let error = pool.connection(&host_port(&at.host, at.port)).await.err()?;
        let is_silent = match error {
            ClientError::Disconnected(why) => {
                !matches!(why.kind(), UnexpectedEof | ConnectionReset)
            }
            other => matches!(other, ClientError::Timeout(_)),
        };
        is_silent.then_some(broker.id)
    });
    Ok(together(asked).await.into_iter().flatten().collect())
}

fn judge(answers: &Answers, cluster_id: &str) -> Result<Vec<String>, Error> {
    let mut silent = Vec::new();
    for (at, answer) in answers {
        match answer {
            Ok(answer) if answer.cluster_id == cluster_id && answer.report.has_leader => {
                return refuse(format!(
                    "the controller at {at} is in a working quorum of this cluster, and there must never be two. If its \
                     metadata is wrong, stop all controllers first"
                ));
            }
            Ok(_) => {}
            Err(ClientError::Disconnected(_) | ClientError::Timeout(_)) => silent.push(at.clone()),
            Err(error) => {
                return refuse(format!(
                    "{at} runs, and does not say whether it has a quorum: {error}. Stop it first"
                ));
            }
        }
    }
    Ok(silent)
}

/// The id of the cluster that this node would rejoin, and a warning or nothing. Refuses unless another controller has a
/// leader: then this node's copy is not the last.
pub(super) async fn find_leader(
    config: &Config,
    environment: &Environment,
) -> Result<(String, String), Error> {
    let answers = ask(config, environment, &others(config)).await?;
    let led: Vec<_> = answers
        .into_iter()
        .filter_map(|(_, answer)| answer.ok())
        .filter(|answer| answer.report.has_leader)
        .collect();
    let Some(first) = led.first() else {
        return refuse(
            "no other controller in the settings has a leader, so this node's metadata may be the last copy",
        );
    };
    if led.iter().any(|other| other.cluster_id != first.cluster_id) {
        return refuse(
            "the controllers in the settings are in different clusters: stop the wrong ones first",
        );
    }
    let stored = MetaProperties::read(&*environment.files, &config.metadata_log_dir())?;
    let own = stored.and_then(|stored| stored.directory_id);
    let voters = parse_voters(&first.report.voters).unwrap_or_default();
    if voters.iter().any(|voter| Some(voter.directory_id) == own) {
        return refuse(
            "the quorum counts on this node's log. Take it from the voters first, with `vltava metadata-quorum remove-controller`",
        );
    }
    let warning = if led.iter().any(|other| are_apart(&first.report.voters, &other.report.voters)) {
        "Warning: the controllers in the settings are in different quorums, and this node will follow any. Stop the wrong ones before you start it.\n"
    } else {
        ""
    };
    Ok((first.cluster_id.clone(), warning.to_owned()))
}
