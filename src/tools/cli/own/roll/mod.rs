//! `vltava roll`: restarts the nodes of a cluster one after the other, and stops at the first surprise.

mod order;
mod restart;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use serde_json::json;

use super::brokers::layout::Layout;
use super::brokers::{look, stopping};
use super::command::{self, FAILED, Failure, list};
use super::units;
use crate::cli::argparse::{Parsed, Program};
use crate::cli::kafka::metadata_quorum;
use crate::cli::{complain, say};
use crate::client::{ClientError, Cluster};
use crate::types::{NodeId, host_port};
use crate::wire::messages::describe_quorum::Node;
use order::Member;

const TOOL: Program =
    Program { name: "vltava roll", help: include_str!("../../usage/roll.txt"), commands: &[] };
/// The default of `--timeout`.
const TIMEOUT_S: i64 = 600;
/// The most lines about harm for each node.
const LISTED_MAX: usize = 5;

/// Runs the command and returns the exit code.
pub(in crate::cli) fn run(args: &[String]) -> i32 {
    command::run(&TOOL, args, roll)
}

async fn roll(parsed: &Parsed, cluster: &mut Cluster) -> Result<i32, Failure> {
    let seconds = command::number(parsed, "timeout")?.unwrap_or(TIMEOUT_S);
    let patience = Duration::from_secs(u64::try_from(seconds).unwrap_or(0));
    let wanted = command::ids(parsed, "nodes")?;
    let template = parsed.value("restart").unwrap_or_default();
    if template.is_empty() && !parsed.has("dry-run") {
        return Err(Failure::misread(
            "--restart is missing: it names the command that restarts a node",
        ));
    }
    let layout = look::layout(cluster).await?;
    let mut left = order::members(&layout, &controllers(cluster).await?);
    if let Some(id) = wanted.iter().find(|id| left.iter().all(|member| member.id != **id)) {
        return Err(Failure::new(format!("there is no node {id}")));
    }
    left.retain(|member| wanted.is_empty() || wanted.contains(&member.id));
    // Every command is checked before the first restart.
    for member in &left {
        order::command(template, member).map_err(Failure::misread)?;
    }
    let harm = harm(&layout, &left);
    if parsed.has("dry-run") {
        let active = active(cluster).await;
        print_plan(left, active, &harm, parsed.has("json"));
        return Ok(0);
    }
    if !harm.is_empty() && !parsed.has("accept-harm") {
        let ids = list(harm.keys());
        return Err(Failure::new(format!(
            "something does not work while these nodes are down: {ids}. --dry-run says what, --accept-harm goes on"
        )));
    }
    let mut done = Vec::new();
    let outcome = restart_all(cluster, template, &mut left, &mut done, patience).await;
    Ok(conclude(outcome, &left, &done, parsed.has("json")))
}

/// The host and the address of each controller.
async fn controllers(
    cluster: &mut Cluster,
) -> Result<BTreeMap<NodeId, (String, String)>, ClientError> {
    let nodes = cluster.ask(&metadata_quorum::request()).await?.nodes.into_iter();
    let endpoint = |node: Node| {
        let listener = node.listeners.into_iter().next()?;
        let address = host_port(&listener.host, listener.port);
        Some((node.node_id, (listener.host, address)))
    };
    Ok(nodes.filter_map(endpoint).collect())
}

async fn active(cluster: &mut Cluster) -> Option<NodeId> {
    let answer = cluster.ask(&metadata_quorum::request()).await.ok()?;
    let partition = answer.topics.first()?.partitions.first()?;
    Some(partition.leader_id).filter(|id| *id >= 0)
}

/// The harm that the restart of each node does even if everything is in sync.
fn harm(layout: &Layout, members: &[Member]) -> BTreeMap<NodeId, Vec<String>> {
    let of = |member: &Member| {
        let harm = stopping::harm(layout, member.id);
        let harm: Vec<_> = harm.iter().map(ToString::to_string).collect();
        (!harm.is_empty()).then_some((member.id, harm))
    };
    members.iter().filter_map(of).collect()
}

fn print_plan(
    mut left: Vec<Member>,
    active: Option<NodeId>,
    harm: &BTreeMap<NodeId, Vec<String>>,
    as_json: bool,
) {
    let mut nodes = Vec::new();
    while let Some(index) = order::next(&left, active) {
        let Member { id, host, votes, .. } = left.remove(index);
        let found = harm.get(&id).map(Vec::as_slice).unwrap_or_default();
        if as_json {
            nodes.push(json!({"id": id, "host": host, "controller": votes, "harm": found}));
            continue;
        }
        let role = match (votes, active == Some(id)) {
            (_, true) => " (active controller)",
            (true, _) => " (controller)",
            _ => "",
        };
        say(&format!("{id}  {host}{role}\n"));
        for line in found.iter().take(LISTED_MAX) {
            say(&format!("    {line}\n"));
        }
        if found.len() > LISTED_MAX {
            say(&format!("    and {} more: --json has all\n", found.len() - LISTED_MAX));
        }
    }
    if as_json {
        say(&format!("{}\n", json!({"nodes": nodes})));
    }
}

/// Restarts the nodes that are `left`. The error is the surprise at which it stops.
async fn restart_all(
    cluster: &mut Cluster,
    template: &str,
    left: &mut Vec<Member>,
    done: &mut Vec<NodeId>,
    patience: Duration,
) -> Result<(), String> {
    loop {
        let seen = restart::await_well(cluster, patience).await?;
        let active = seen.quorum.as_ref().map(|quorum| quorum.leader_id);
        let Some(index) = order::next(left, active) else { return Ok(()) };
        let member = &left[index];
        let Member { id, host, .. } = member;
        complain(&format!("node {id} ({host}) restarts\n"));
        let began = Instant::now();
        let command = order::command(template, member)?;
        restart::restart(cluster, member, &command, patience).await?;
        let took = i64::try_from(began.elapsed().as_millis()).unwrap_or(i64::MAX);
        complain(&format!(
            "node {id} is back after {}, and everything is in sync\n",
            units::span(took)
        ));
        done.push(*id);
        left.remove(index);
    }
}

/// Prints the result. Returns the exit code.
fn conclude(outcome: Result<(), String>, left: &[Member], done: &[NodeId], as_json: bool) -> i32 {
    let ids: BTreeSet<_> = left.iter().map(|member| member.id).collect();
    let code = if outcome.is_ok() { 0 } else { FAILED };
    if as_json {
        say(&format!("{}\n", json!({"restarted": done, "left": ids, "surprise": outcome.err()})));
        return code;
    }
    say(&format!("restarted: {}\n", if done.is_empty() { "none".to_owned() } else { list(done) }));
    if let Err(why) = outcome {
        let nodes: Vec<_> = ids.iter().map(ToString::to_string).collect();
        say(&format!(
            "stopped: {}\nwhen this is mended, go on with the same command and --nodes {}\n",
            why.trim_end(),
            nodes.join(",")
        ));
    }
    code
}
