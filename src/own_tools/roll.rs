//! `vltava roll`: restarts the nodes of a cluster one after the other, and stops at the first problem.
//!
//! `--restart` is the template of a shell command that restarts one node. *Harm* is what would not
//! work while a node is stopped, such as a partition with a single replica.

use std::time::Instant;

use serde_json::json;

use super::brokers::look::{self, layout_of};
use super::command::{self, FAILED, Failure};
use super::rolling::order::{self, Member};
use super::rolling::report::{self, Harm, Outcome};
use super::rolling::waiting::Watcher;
use super::rolling::{self, shell};
use vltava_client::{Cluster, release};
use vltava_operations::health::{ClusterState, Level};
use vltava_protocol::types::NodeId;
use vltava_tools::argparse::Parsed;
use vltava_tools::help::commands::nodes::ROLL as TOOL;
use vltava_tools::{complain, say};

/// Runs the command and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    command::run(&TOOL, args, roll)
}

/// Checks the command and the cluster, and then restarts the nodes one by one. Returns the exit code.
async fn roll(parsed: &Parsed, cluster: &mut Cluster) -> Result<i32, Failure> {
    let time_limit = rolling::time_limit(parsed)?;
    // Refuse wrong ids before the cluster is asked.
    command::ids(parsed, "nodes")?;
    let template = parsed.value("restart").unwrap_or_default();
    if template.is_empty() && !parsed.has("dry-run") {
        return Err(Failure::misread(
            "--restart is missing: it names the command that restarts a node",
        ));
    }

    let state = look::before_stop(cluster).await?;
    if state.active().is_none() {
        // Refuse to roll: only the active controller can list the other controllers, so they would be skipped.
        return Err(Failure::new("no controller is active, and nothing was restarted"));
    }
    if let Some(id) = release::outdated_brokers(cluster).await?.first() {
        return Err(Failure::new(format!(
            "broker {id} runs a Vltava older than 0.5.0, and nothing was restarted: {}",
            release::ADVICE
        )));
    }
    let layout = layout_of(&state);
    let mut remaining = rolling::members(parsed, cluster, &layout).await?;
    // Fill in the template for every node now, so that a mistake shows before the first restart.
    for member in &remaining {
        order::command(template, member).map_err(Failure::misread)?;
    }
    let harm = Harm::assess(&state, &layout, &remaining);
    // A dry run only prints the plan.
    if parsed.has("dry-run") {
        return Ok(rehearse(parsed, &state, remaining, &harm));
    }

    let accepts_harm = parsed.has("accept-harm");
    harm.refuse_unless(accepts_harm)?;
    let mut watcher = Watcher { cluster, controllers: None, time_limit };
    let mut done = Vec::new();
    let result = restart_all(&mut watcher, template, accepts_harm, &mut remaining, &mut done).await;
    let outcome =
        Outcome { verb: "restarted", done: &done, left: &remaining, surprise: result.err() };
    Ok(outcome.print(parsed.has("json")))
}

/// For `--dry-run`: prints the order of the nodes, and whether a real roll would begin. Returns the
/// exit code.
fn rehearse(parsed: &Parsed, seen: &ClusterState, left: Vec<Member>, harm: &Harm) -> i32 {
    let refusal = |accepts_harm| {
        if let Err(failure) = harm.refuse_unless(accepts_harm) {
            return Some(failure.why);
        }
        if seen.level() != Level::Healthy {
            return Some(format!("the cluster is not healthy:\n{}", seen.text().trim_end()));
        }
        None
    };
    let verdict = refusal(parsed.has("accept-harm"));
    let (mut text, nodes) = report::plan(left, seen.active(), harm);
    text.extend(verdict.iter().map(|why| format!("a roll would not begin now: {why}\n")));
    let json = json!({"nodes": nodes, "refusal": verdict});
    say(&if parsed.has("json") { format!("{json}\n") } else { text });

    // Without a command, scripts ask for the list of outages, to decide on --accept-harm.
    let only_lists = !parsed.has("restart") && harm.unknown().is_none() && refusal(true).is_none();
    if verdict.is_none() || only_lists { 0 } else { FAILED }
}

/// Restarts the `remaining` nodes, and moves each to `done` once it is back. Stops at the first
/// problem, which is the error.
async fn restart_all(
    watcher: &mut Watcher<'_>,
    template: &str,
    accepts_harm: bool,
    remaining: &mut Vec<Member>,
    done: &mut Vec<NodeId>,
) -> Result<(), String> {
    loop {
        let state = watcher.await_healthy().await?;
        // The active controller goes last, and may have changed.
        let Some(index) = order::next(remaining, state.active()) else { return Ok(()) };
        let member = &remaining[index];

        // Assess the harm again before each restart, because a roll may last for hours, in which
        // topics are created and changed.
        let harm = Harm::assess(&state, &layout_of(&state), std::slice::from_ref(member));
        harm.refuse_unless(accepts_harm).map_err(|failure| failure.why)?;

        let Member { id, host, .. } = member;
        complain(&format!("node {id} ({host}) restarts\n"));
        let began = Instant::now();
        restart(watcher, member, &order::command(template, member)?).await?;
        let took = report::since(began);
        complain(&format!("node {id} is back after {took}, and everything is in sync\n"));
        done.push(*id);
        remaining.remove(index);
    }
}

/// Runs the command, and waits until the node is back and everything is in sync.
async fn restart(watcher: &mut Watcher<'_>, member: &Member, command: &str) -> Result<(), String> {
    let witness = watcher.witness(member).await;
    let end = Instant::now() + watcher.time_limit;
    shell::run(command, end).await?;
    witness.await_gone(end).await?;
    watcher.await_listening(member, witness.is_connected(), end).await?;
    watcher.await_back(member.id, end).await
}
