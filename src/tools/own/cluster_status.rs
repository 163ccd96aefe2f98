//! `vltava cluster status`: whether a cluster is healthy, for people and for scripts. Asks the brokers; `health`
//! judges.

mod health;

use std::io::IsTerminal as _;
use std::time::Duration;

use crate::argparse::Parsed;
use crate::help::commands::cluster::CLUSTER_STATUS as TOOL;
use crate::{complain, say, tool};
use health::lacks_replicas;
pub(crate) use health::{Level, Seen};
use vltava_client::{ClientError, Cluster, admin, problems};
use vltava_protocol::wire::messages::describe_quorum::PartitionDataResponse;
use vltava_protocol::wire::messages::metadata::MetadataResponseTopic;

/// The exit codes when nothing is known of the cluster, and for a command line that is not understood.
const UNKNOWN: i32 = 3;
/// The pause between two reports with `--watch`.
const WATCH_PAUSE: Duration = Duration::from_secs(2);
/// The time that brokers have to answer.
const BROKER_TIMEOUT: Duration = Duration::from_secs(10);
/// The time that the active controller has to answer a broker.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(5);
/// The time that running nodes have to catch up with the active controller. They fetch at least twice a second.
const CATCH_UP_MAX: Duration = Duration::from_secs(3);
/// The interval between checks whether the nodes have caught up with the active controller.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(100);

/// Prints the state of a cluster, and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    match TOOL.parse(args) {
        Ok(parsed) => tool::run(watch(&parsed)),
        Err(stop) => stop.report(UNKNOWN),
    }
}

async fn watch(parsed: &Parsed) -> i32 {
    let mut cluster = match tool::cluster_of(parsed, parsed.value("command-config")) {
        Ok(cluster) => cluster.within(BROKER_TIMEOUT),
        Err(thrown) => {
            complain(&format!("vltava cluster status: {}\n", thrown.message));
            return UNKNOWN;
        }
    };
    let clears = parsed.has("watch") && !parsed.has("json") && std::io::stdout().is_terminal();
    loop {
        let code = report(&mut cluster, parsed.has("json"), clears).await;
        if !parsed.has("watch") {
            return code;
        }
        tokio::time::sleep(WATCH_PAUSE).await;
    }
}

async fn report(cluster: &mut Cluster, json: bool, clears: bool) -> i32 {
    let looked = tokio::time::timeout(BROKER_TIMEOUT * 3, examine(cluster)).await;
    let late = || ClientError::Timeout("the brokers do not answer in time".to_owned());
    match looked.unwrap_or_else(|_| Err(late())) {
        Ok(seen) => {
            // Move the cursor home, and clear to the end of the screen.
            let start = if clears { "\x1b[H\x1b[J" } else { "" };
            let (mut value, mut text) = (seen.json(), seen.text());
            let mirrors = mirror_problems(cluster, &seen).await;
            text.extend(mirrors.iter().map(|line| format!("mirror        {line}\n")));
            if !mirrors.is_empty() {
                value["mirrors"] = mirrors.into();
            }
            say(&match json {
                true => format!("{value}\n"),
                false => format!("{start}{text}"),
            });
            seen.verdict() as i32
        }
        Err(error) => {
            complain(&format!("vltava cluster status: {error}\n"));
            UNKNOWN
        }
    }
}

/// The mirrored topics that have failed or lag. They do not affect the exit code: the cause is often the other cluster.
async fn mirror_problems(cluster: &mut Cluster, seen: &Seen) -> Vec<String> {
    // Without an active controller, skip the mirror requests: they would queue behind the unanswered DescribeQuorum.
    if seen.quorum.is_none() {
        return Vec::new();
    }
    let asked = tokio::time::timeout(CATCH_UP_MAX, super::mirrors::problems(cluster));
    asked.await.unwrap_or_default()
}

/// Asks for everything that the report needs, and makes sure that each node works now.
pub(crate) async fn examine(cluster: &mut Cluster) -> Result<Seen, ClientError> {
    // Ask for the brokers' problems first: later requests may queue behind one that needs the active controller.
    let problems = problems::with_services(cluster, Vec::new()).await?;
    let mut seen = Seen { problems, ..look(cluster).await? };
    if let Some(quorum) = &seen.quorum {
        seen.problems.extend(problems::reported(quorum.leader_id, &quorum.unknown_tags));
    }
    await_catching_up(cluster, &mut seen).await;
    Ok(seen)
}

/// Finds the nodes that do not catch up with the metadata from now on. A node that has just died, or whose disk accepts
/// no more metadata, looks healthy for some seconds.
async fn await_catching_up(cluster: &mut Cluster, seen: &mut Seen) {
    let Some(since) = seen.controller_time() else { return };
    let end = tokio::time::Instant::now() + CATCH_UP_MAX;
    loop {
        seen.stale = seen.not_caught_up(since);
        let are_known = seen.stale.is_subset(&seen.silent_voters());
        if are_known || tokio::time::Instant::now() >= end {
            return;
        }
        tokio::time::sleep(CATCH_UP_PAUSE).await;
        seen.quorum = quorum(cluster).await;
    }
}

/// Asks for the metadata of the cluster.
pub(crate) async fn look(cluster: &mut Cluster) -> Result<Seen, ClientError> {
    let described = match cluster.describe(false, true).await {
        // Kafka 3.9 does not name fenced brokers.
        Err(ClientError::Unsupported(_)) => cluster.describe(false, false).await?,
        described => described?,
    };
    let mut seen = Seen {
        cluster_id: described.cluster_id,
        brokers: described.brokers,
        topics: cluster.metadata(None, false).await?.topics,
        ..Seen::default()
    };
    read_min_isr(cluster, &mut seen).await?;
    // Describe the quorum late: without an active controller, its response blocks later ones on the connection.
    seen.quorum = quorum(cluster).await;
    let lacks = |topic: &MetadataResponseTopic| topic.partitions.iter().any(lacks_replicas);
    if seen.quorum.is_some() && seen.topics.iter().any(lacks) {
        read_reassignments(cluster, &mut seen).await?;
    }
    Ok(seen)
}

/// The metadata quorum; none if no active controller answers.
async fn quorum(cluster: &mut Cluster) -> Option<PartitionDataResponse> {
    let found = tokio::time::timeout(CONTROLLER_TIMEOUT, admin::quorum::describe(cluster)).await;
    found.ok()?.ok().filter(|quorum| quorum.leader_id >= 0)
}

async fn read_min_isr(cluster: &mut Cluster, seen: &mut Seen) -> Result<(), ClientError> {
    const KEY: &str = "min.insync.replicas";
    let names = seen.topics.iter().map(|topic| topic.name.as_deref().unwrap_or_default());
    for (topic, values) in admin::settings::of_topics(cluster, names, &[KEY]).await? {
        seen.min_isr.extend(values.get(KEY).and_then(|value| Some((topic, value.parse().ok()?))));
    }
    Ok(())
}

async fn read_reassignments(cluster: &mut Cluster, seen: &mut Seen) -> Result<(), ClientError> {
    let ongoing = match admin::partitions::reassignments(cluster, admin::TIMEOUT_MS).await {
        // The report leaves out reassignments if the user may not list them.
        Err(ClientError::Api(_)) => Vec::new(),
        ongoing => ongoing?,
    };
    seen.adding.extend(ongoing.into_iter().map(|(at, it)| ((at.topic, at.partition), it.adding)));
    Ok(())
}
