//! `vltava takeover`: puts Vltava in the place of Apache Kafka on the nodes of a running cluster, or Kafka in Vltava's.
//!
//! `check` examines one node beforehand. This file looks at the cluster, `plan` decides, and `replacing` runs the
//! operator's `commands`. `ends` checks after each node that no partition has lost records.
//!
//! The command keeps no state and changes no metadata: each run asks the nodes which program they run. So it can be
//! interrupted at any moment, and continue or go back from there. It stops no node while another one is unhealthy,
//! unless the operator forces the way back.

pub(crate) mod check;
mod commands;
mod ends;
mod plan;
mod replacing;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde_json::json;

use super::brokers::look::{self, layout_of};
use super::command::{self, FAILED, Failure, list};
use super::rolling::order::{self, Member};
use super::rolling::report::{self, Harm, Outcome};
use super::rolling::waiting::Watcher;
use super::rolling::{self, shell};
use commands::Commands;
use plan::{Plan, Software, Survey};
use replacing::Takeover;
use vltava_client::Cluster;
use vltava_client::admin::log_dirs;
use vltava_metadata::support;
use vltava_operations::health::ClusterState;
use vltava_tools::argparse::Parsed;
use vltava_tools::help::commands::nodes::TAKEOVER as TOOL;
use vltava_tools::{complain, say, tool};

/// The timeout for finding the cluster's obstacles. Without a quorum some requests hang.
const OBSTACLES_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the command and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    match args.split_first() {
        Some((word, rest)) if word == "check" => check::run(rest),
        _ => command::run(&TOOL, args, take_over),
    }
}

/// Finds out which program each node runs, checks for obstacles and for harm (what would not work while
/// a node is stopped), and then replaces the nodes one by one. With `--dry-run` it only prints the
/// plan. Returns the exit code.
async fn take_over(parsed: &Parsed, cluster: &mut Cluster) -> Result<i32, Failure> {
    let target = if parsed.has("back") { Software::Kafka } else { Software::Vltava };
    let commands = Commands::parse(parsed, target)?;
    let time_limit = rolling::time_limit(parsed)?;
    // Refuse wrong ids before the cluster is asked.
    command::ids(parsed, "nodes")?;
    // An optional client with the settings for reaching the controllers directly.
    let controllers = parsed
        .value("controller-config")
        .map(|file| tool::cluster_of(parsed, Some(file)))
        .transpose()
        .map_err(|thrown| Failure::misread(Failure::from(thrown).why))?;

    let state = look::before_stop(cluster).await?;
    // Going back to Kafka must also work without a quorum.
    if state.active().is_none() && target == Software::Vltava {
        return Err(Failure::new("no controller is active, and nothing was stopped"));
    }
    let layout = layout_of(&state);
    let mut remaining = rolling::members(parsed, cluster, &layout).await?;
    let mut watcher = Watcher { cluster, controllers, time_limit };
    // Ask each node which program it runs.
    let survey = survey(&mut watcher, &state, &remaining, parsed).await;
    let plan = survey.plan(target).map_err(Failure::new)?;
    // The nodes in `plan.kept` run the target program already.
    remaining.retain(|member| !plan.kept.contains(&member.id));
    // Check that the operator's commands can be filled in for each of these nodes.
    commands.check_for(&remaining)?;

    let obstacles = obstacles(&mut watcher, &commands, &remaining, target).await?;
    // Assess the harm as if the unhealthy nodes had recovered, or stopping any other node would look
    // harmful. The other nodes are stopped only after that recovery anyway. Nodes that are down are
    // not assessed, since starting them can only help.
    let harm =
        Harm::assess(&state, &layout.with_recovered(&survey.unhealthy), &plan.running(&remaining));

    if parsed.has("dry-run") {
        let (text, nodes) = report::plan(remaining, state.active(), &harm);
        let json = json!({"nodes": nodes, "kept": plan.kept, "obstacles": obstacles});
        say(&if parsed.has("json") {
            format!("{json}\n")
        } else {
            text + &kept_line(&plan, target) + &obstacle_lines(&obstacles)
        });
        harm.refuse_unless(survey.accepts_harm)?;
        return Ok(if obstacles.is_empty() || parsed.has("accept-obstacles") { 0 } else { FAILED });
    }

    complain(&obstacle_lines(&obstacles));
    if !obstacles.is_empty() && !parsed.has("accept-obstacles") {
        return Err(Failure::new("nothing was stopped. --accept-obstacles continues anyway"));
    }
    let accepts_harm = survey.accepts_harm;
    harm.refuse_unless(accepts_harm)?;
    complain(&kept_line(&plan, target));

    let mut takeover =
        Takeover { watcher, commands, target, accepts_harm, remaining, done: Vec::new() };
    let surprise = takeover.run(&plan).await.err();
    let Takeover { done, remaining, .. } = &takeover;
    Ok(Outcome { verb: "replaced", done, left: remaining, surprise }.print(parsed.has("json")))
}

/// Asks each node for its program.
async fn survey(
    watcher: &mut Watcher<'_>,
    state: &ClusterState,
    members: &[Member],
    parsed: &Parsed,
) -> Survey {
    let mut software = BTreeMap::new();
    for member in members {
        let runs = match watcher.connect(member).await {
            Some(connection) => replacing::software_at(&connection).await,
            None => None,
        };
        software.insert(member.id, runs);
    }
    Survey {
        software,
        unhealthy: state.unhealthy_nodes(),
        has_quorum: state.active().is_some(),
        is_named: parsed.has("nodes"),
        accepts_harm: parsed.has("accept-harm"),
    }
}

/// The obstacles that the cluster shows, and the nodes that fail the operator's check.
async fn obstacles(
    watcher: &mut Watcher<'_>,
    commands: &Commands,
    remaining: &[Member],
    target: Software,
) -> Result<Vec<String>, Failure> {
    let mut obstacles = Vec::new();
    if !remaining.is_empty() {
        let asking = check::obstacles_of_cluster(watcher.cluster, target == Software::Kafka);
        obstacles = match tokio::time::timeout(OBSTACLES_TIMEOUT, asking).await {
            Ok(found) => found?,
            Err(_) => vec!["the cluster does not describe itself in time".to_owned()],
        };
    }

    if target == Software::Kafka {
        obstacles.extend(obstacles_in_files(watcher.cluster, remaining).await);
    }
    if !remaining.is_empty() {
        obstacles.extend(commands.lacking_check(target));
    }

    let Some(template) = &commands.check else { return Ok(obstacles) };
    for member in remaining {
        let command = order::command(template, member).map_err(Failure::misread)?;
        if let Err(why) = shell::run(&command, Instant::now() + watcher.time_limit).await {
            obstacles.push(format!("node {} fails its check: {why}", member.id));
        }
    }
    Ok(obstacles)
}

/// Has the brokers among `remaining` examine their files for segments that Kafka cannot read. No
/// setting shows these, because a topic keeps them when its encryption ends.
async fn obstacles_in_files(cluster: &mut Cluster, remaining: &[Member]) -> Vec<String> {
    let brokers = remaining.iter().filter(|member| member.controller.is_none());
    let brokers = Vec::from_iter(brokers.map(|member| member.id));

    let mut obstacles = Vec::new();
    for (id, answer) in log_dirs::encrypted_topics(cluster, &brokers).await {
        // The files of a broker that does not answer are left to the command of `--check`.
        if let Ok(topics) = answer
            && !topics.is_empty()
        {
            obstacles.push(format!(
                "node {id}: Kafka cannot read the encrypted segments of {topics}. Next: {}",
                support::ENCRYPTION.remedy
            ));
        }
    }
    obstacles
}

fn kept_line(plan: &Plan, target: Software) -> String {
    if plan.kept.is_empty() {
        String::new()
    } else {
        format!("{target} runs already on: {}\n", list(&plan.kept))
    }
}

fn obstacle_lines(obstacles: &[String]) -> String {
    obstacles.iter().map(|obstacle| format!("obstacle: {obstacle}\n")).collect()
}
