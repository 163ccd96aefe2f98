//! `vltava drain`: prepares a broker to be stopped, or gives it back its leaderships and replicas.

use std::time::{Duration, Instant};

use serde_json::json;

use super::brokers::leading::{self, Handover};
use super::brokers::report::Cost;
use super::brokers::{look, moving, stopping};
use super::command::{self, FAILED, Failure, counted};
use super::rebalance::NO_TAKER;
use super::units;
use crate::argparse::Parsed;
use crate::help::commands::replicas::DRAIN as TOOL;
use crate::{complain, say};
use vltava_client::Cluster;
use vltava_planner::layout::Layout;
use vltava_planner::{Goal, Plan};
use vltava_protocol::types::NodeId;

/// The longest wait until all brokers know the new leaders.
const SPREAD_MAX: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(200);
/// The most lines printed about what stopping the broker would break. `--json` has all.
const LISTED_MAX: usize = 20;

/// Runs the command and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    command::run(&TOOL, args, drain)
}

async fn drain(parsed: &Parsed, cluster: &mut Cluster) -> Result<i32, Failure> {
    let [id] = parsed.arguments.as_slice() else {
        return Err(Failure::misread("name one broker by its id"));
    };
    let id = command::id(id)?;
    let rate = command::number(parsed, "throttle")?;
    let layout = look::layout_with_sizes(cluster, &[id].into()).await?;
    if !layout.brokers.contains_key(&id) {
        return Err(Failure::new(format!("broker {id} is not registered")));
    }
    let (undo, with_replicas) = (parsed.has("undo"), parsed.has("replicas"));
    if undo && !layout.serves(id) {
        return Err(Failure::new(format!("broker {id} does not serve: start it first")));
    }
    if parsed.has("dry-run") {
        let text = preview(&layout, id, parsed);
        match parsed.has("json") {
            true => say(&format!("{}\n", json!({"broker": id, "preview": text}))),
            false => say(&format!("{text}\n")),
        }
        return Ok(0);
    }
    moving::check_idle(cluster).await?;
    // A move may have ended since the layout was first read.
    let layout = look::layout_with_sizes(cluster, &[id].into()).await?;
    if !moving::cordon(cluster, id, !undo).await? && !undo {
        complain(&format!(
            "broker {id} could not be cordoned: new topics may still be placed on it\n"
        ));
    }
    if !undo {
        moving::hand_over(cluster, &layout, &leading::take_from(&layout, id)).await?;
    }
    let mut stuck = 0;
    if with_replicas {
        let layout = look::layout_with_sizes(cluster, &[id].into()).await?;
        let plan = replicas(&layout, id, parsed);
        stuck = plan.stuck.len();
        moving::carry_out(cluster, &layout, &plan.targets, rate).await?;
    }
    if undo {
        let layout = look::layout(cluster).await?;
        moving::hand_over(cluster, &layout, &leading::give_to(&layout, id)).await?;
    }
    conclude(cluster, id, parsed, stuck).await
}

/// The plan that moves replicas away from a broker, or back to it.
fn replicas(layout: &Layout, id: NodeId, parsed: &Parsed) -> Plan {
    let (only, ignores_racks) = ([id].into(), parsed.has("ignore-racks"));
    let goal = match parsed.has("undo") {
        true => Goal { onto: only, ..Goal::default() },
        false => Goal { off: only, ignores_racks, ..Goal::default() },
    };
    vltava_planner::plan(layout, &goal)
}

fn preview(layout: &Layout, id: NodeId, parsed: &Parsed) -> String {
    let undo = parsed.has("undo");
    let handover: Handover = match undo {
        true => leading::give_to(layout, id),
        false => leading::take_from(layout, id),
    };
    let count = counted(handover.elections.len(), "partition");
    let leads = if undo { "would be led by" } else { "would get another leader than" };
    let mut text = format!("{count} {leads} broker {id}");
    if parsed.has("replicas") {
        let cost = Cost::of(layout, &replicas(layout, id, parsed).targets);
        let (count, size) = (counted(cost.replicas, "replica"), units::size(cost.bytes));
        text.push_str(&format!(", and {count} would move ({size})"));
    }
    text
}

/// Waits until all brokers know the new leaders.
async fn settle(cluster: &mut Cluster, id: NodeId, undo: bool) -> Result<(), Failure> {
    let began = Instant::now();
    loop {
        let layout = look::layout(cluster).await?;
        let handover = match undo {
            true => leading::give_to(&layout, id),
            false => leading::take_from(&layout, id),
        };
        if handover.elections.is_empty() || began.elapsed() >= SPREAD_MAX {
            return Ok(());
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Prints the result, with the number of replicas that cannot leave. Returns the exit code.
async fn conclude(
    cluster: &mut Cluster,
    id: NodeId,
    parsed: &Parsed,
    stuck: usize,
) -> Result<i32, Failure> {
    let undo = parsed.has("undo");
    settle(cluster, id, undo).await?;
    let seen = look::before_stop(cluster).await?;
    let mut layout = look::layout_of(&seen);
    stopping::discount_failing(&seen, &mut layout);
    let (leads, replicas) = (layout.led(id), layout.hosted(id).count());
    let harm = stopping::harm(&seen, &layout, id);
    let is_safe = harm.is_empty() && leads == 0 && !seen.lacks_controller();
    // The broker may have got new replicas meanwhile: topics get created, and not every broker can be cordoned.
    let is_emptied = !parsed.has("replicas") || replicas == 0;
    let code = if undo || is_safe && is_emptied { 0 } else { FAILED };
    if parsed.has("json") {
        let harm: Vec<_> = harm.iter().map(ToString::to_string).collect();
        let result = json!({"broker": id, "leads": leads, "replicas": replicas, "safe": is_safe, "stuck": stuck, "harm": harm});
        say(&format!("{result}\n"));
        return Ok(code);
    }
    let (led, held) = (counted(leads, "partition"), counted(replicas, "replica"));
    say(&format!("broker {id} leads {led} and has {held}\n"));
    if undo {
        return Ok(code);
    }
    if stuck > 0 {
        let count = counted(stuck, "replica");
        say(&format!("{count} cannot leave: {NO_TAKER}, or the partition has no leader\n"));
    }
    if !is_emptied && stuck == 0 {
        say("it is not empty yet: run this command again\n");
    }
    if is_safe {
        say("it is safe to stop it; --undo gives its share back\n");
        return Ok(code);
    }
    say("it is not safe to stop it:\n");
    for one in harm.iter().take(LISTED_MAX) {
        say(&format!("  {one}\n"));
    }
    if harm.len() > LISTED_MAX {
        say(&format!("  and {} more: --json has all\n", harm.len() - LISTED_MAX));
    }
    if seen.lacks_controller() {
        say("  no controller is active\n");
    } else if harm.is_empty() {
        say("  it still leads partitions: run this command again\n");
    }
    Ok(FAILED)
}
