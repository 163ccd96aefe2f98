//! `vltava drain`: prepares a broker to be stopped, or gives it back its leaderships and replicas.

use std::time::{Duration, Instant};

use serde_json::json;

use super::brokers::leading::{self, Handover};
use super::brokers::report::Cost;
use super::brokers::{interruptions, kept, look, moving, stopping};
use super::command::{self, FAILED, Failure, counted};
use super::rebalance::NO_TAKER;
use super::units;
use vltava_client::Cluster;
use vltava_operations::health::ClusterState;
use vltava_planner::layout::Layout;
use vltava_planner::{Goal, Plan};
use vltava_protocol::types::NodeId;
use vltava_tools::argparse::Parsed;
use vltava_tools::help::commands::replicas::DRAIN as TOOL;
use vltava_tools::{complain, say};

/// The longest wait until all brokers know the new leaders.
const SPREAD_MAX: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(200);
/// The most lines printed about what stopping the broker would break. `--json` has all.
const LISTED_MAX: usize = 20;

/// Runs the command and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    command::run(&TOOL, args, drain)
}

/// Cordons a broker, so that it gets no new replicas, and moves its leaderships away, and with
/// `--replicas` its replicas too. With `--undo` it does the reverse. Then says whether the broker may
/// be stopped, and returns the exit code.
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
    let undo = parsed.has("undo");
    let with_replicas = parsed.has("replicas");
    if undo && !layout.serves(id) {
        return Err(Failure::new(format!("broker {id} does not serve: start it first")));
    }

    // Fail if partitions are moving already, since two plans at once would both be wrong.
    moving::check_idle(cluster).await?;
    // A move may have ended since the layout was first read.
    let mut layout = look::layout_with_sizes(cluster, &[id].into()).await?;
    // Plan with the cordon as it is about to be: it decides whether a chosen rack keeps its leaders
    // on this broker.
    if undo {
        layout.cordoned.remove(&id);
    } else {
        layout.cordoned.insert(id);
    }
    if with_replicas && !undo && !parsed.has("accept-harm") {
        kept::check_not_needed(cluster, &layout, &[id].into()).await?;
    }
    // A dry run prints the planned steps, and judges the layout that they would produce.
    if parsed.has("dry-run") {
        let state = look::before_stop(cluster).await?;
        let steps = preview(&layout, id, parsed);
        let (after, stuck) = simulate(layout, id, parsed);
        return Ok(Verdict::new(&state, after, id, parsed, stuck).report(parsed, Some(steps)));
    }

    let wants_cordon = !undo;
    let is_cordon_applied = moving::cordon(cluster, id, wants_cordon).await?;
    if wants_cordon && !is_cordon_applied {
        complain(&format!(
            "broker {id} could not be cordoned: new topics may still be placed on it\n"
        ));
        if layout.hosted(id).any(|(name, _)| layout.leader_rule(&name.topic).has_racks()) {
            complain("without a cordon, leader.racks may keep leaders on it until it stops\n");
        }
    }

    // Leaderships leave before the replicas, and return after them.
    if !undo {
        moving::hand_over(cluster, &layout, &leading::take_from(&layout, id)).await?;
    }
    // The number of replicas that no other broker can take.
    let mut stuck = 0;
    if with_replicas {
        let layout = look::layout_with_sizes(cluster, &[id].into()).await?;
        let plan = plan_replicas(&layout, id, parsed);
        stuck = plan.stuck.len();
        complain(&interruptions::text(&layout, &plan.targets));
        moving::carry_out(cluster, &layout, &plan.targets, rate).await?;
    }
    if undo {
        let layout = look::layout_again(cluster, &layout).await?;
        moving::hand_over(cluster, &layout, &leading::give_to(&layout, id)).await?;
    }

    await_new_leaders(cluster, &layout, id, undo).await?;
    let state = look::before_stop(cluster).await?;
    Ok(Verdict::new(&state, look::layout_of(&state), id, parsed, stuck).report(parsed, None))
}

/// The layout after the steps of a real drain, and the number of replicas that could not leave.
fn simulate(mut layout: Layout, id: NodeId, parsed: &Parsed) -> (Layout, usize) {
    let mut stuck = 0;

    if !parsed.has("undo") {
        let handover = leading::take_from(&layout, id);
        apply(&mut layout, handover);
    }
    if parsed.has("replicas") {
        let plan = plan_replicas(&layout, id, parsed);
        stuck = plan.stuck.len();
        apply(&mut layout, Handover { targets: plan.targets, ..Handover::default() });
    }
    if parsed.has("undo") {
        let handover = leading::give_to(&layout, id);
        apply(&mut layout, handover);
    }
    (layout, stuck)
}

/// Changes `layout` as the reassignments and elections of `handover` would. New replicas count as
/// in sync.
fn apply(layout: &mut Layout, mut handover: Handover) {
    for (place, partition) in &mut layout.partitions {
        if let Some(replicas) = handover.targets.remove(place) {
            partition.in_sync = replicas
                .iter()
                .copied()
                .filter(|id| partition.in_sync.contains(id) || !partition.replicas.contains(id))
                .collect();
            partition.replicas = replicas;
        }
        let has_left = partition.leader.is_some_and(|id| !partition.replicas.contains(&id));
        if has_left || handover.elections.contains(place) {
            partition.leader = partition.replicas.first().copied();
        }
    }
}

/// The plan that moves replicas away from a broker, or back to it.
fn plan_replicas(layout: &Layout, id: NodeId, parsed: &Parsed) -> Plan {
    let only = [id].into();
    let ignores_racks = parsed.has("ignore-racks");
    let goal = if parsed.has("undo") {
        Goal { onto: only, ..Goal::default() }
    } else {
        Goal { off: only, ignores_racks, ..Goal::default() }
    };
    vltava_planner::plan(layout, &goal)
}

/// Says how many leaderships and replicas a real drain would move.
fn preview(layout: &Layout, id: NodeId, parsed: &Parsed) -> String {
    let undo = parsed.has("undo");
    let handover: Handover =
        if undo { leading::give_to(layout, id) } else { leading::take_from(layout, id) };
    let count = counted(handover.elections.len(), "partition");
    let leads = if undo { "would be led by" } else { "would get another leader than" };
    let mut text = format!("{count} {leads} broker {id}");
    if parsed.has("replicas") {
        let targets = plan_replicas(layout, id, parsed).targets;
        let cost = Cost::new(layout, &targets);
        let count = counted(cost.replicas, "replica");
        let size = units::size(cost.bytes);
        text.push_str(&format!(", and {count} would move ({size})"));
        for line in interruptions::text(layout, &targets).lines() {
            text.push_str(&format!("\n{line}"));
        }
    }
    text
}

/// Waits until all brokers know the new leaders. `planned` is the layout on which they were chosen.
async fn await_new_leaders(
    cluster: &mut Cluster,
    planned: &Layout,
    id: NodeId,
    undo: bool,
) -> Result<(), Failure> {
    let began = Instant::now();
    loop {
        let layout = look::layout_again(cluster, planned).await?;
        let handover =
            if undo { leading::give_to(&layout, id) } else { leading::take_from(&layout, id) };
        if handover.elections.is_empty() || began.elapsed() >= SPREAD_MAX {
            return Ok(());
        }
        tokio::time::sleep(PAUSE).await;

        // Where racks are chosen, the election depends on the cordon. The controller learns of that
        // only from the broker's next heartbeat, so the first election may have come too early.
        let mut elections = handover.elections;
        elections.retain(|name| layout.leader_rule(&name.topic).has_racks());
        moving::elect(cluster, &elections).await?;
    }
}

/// What a broker still has after a drain, and whether it may be stopped.
struct Verdict {
    broker: NodeId,
    /// The number of partitions that the broker leads.
    leaderships: usize,
    replicas: usize,
    /// The number of replicas that cannot leave.
    stuck: usize,
    /// What would break while the broker is stopped.
    harm: Vec<stopping::Harm>,
    lacks_controller: bool,
    /// Whether `--replicas` was given, and the broker has replicas all the same. It may have got new
    /// ones meanwhile: topics get created, and not every broker can be cordoned.
    has_unwanted_replicas: bool,
}

impl Verdict {
    /// Judges `broker` by the cluster's `state` and `layout`. In a dry run, `layout` is the one that
    /// a real run would produce.
    fn new(
        state: &ClusterState,
        mut layout: Layout,
        broker: NodeId,
        parsed: &Parsed,
        stuck: usize,
    ) -> Self {
        // Nodes with a full or hanging disk, or with stale metadata, cannot stand in for this broker.
        stopping::discount_failing(state, &mut layout);
        let leaderships = layout.led(broker);
        let replicas = layout.hosted(broker).count();

        let mut harm = stopping::harm(state, &layout, broker);
        // `NoReturn` means that the node could not start again. That is no harm if the broker is
        // emptied for good, unless it is also a voter of the quorum.
        let is_leaving = parsed.has("replicas") && !layout.voters.contains_key(&broker);
        if is_leaving {
            harm.retain(|item| !matches!(item, stopping::Harm::NoReturn(..)));
        }

        Self {
            broker,
            leaderships,
            replicas,
            stuck,
            harm,
            lacks_controller: state.lacks_controller(),
            has_unwanted_replicas: parsed.has("replicas") && replicas > 0,
        }
    }

    fn is_safe_to_stop(&self) -> bool {
        self.harm.is_empty() && self.leaderships == 0 && !self.lacks_controller
    }

    /// Prints the verdict, and returns the exit code. `preview` has the steps of a dry run.
    fn report(&self, parsed: &Parsed, preview: Option<String>) -> i32 {
        let undo = parsed.has("undo");
        if parsed.has("json") {
            self.print_json(preview);
        } else {
            self.print_load(preview.as_deref());
            if !undo {
                let is_dry_run = preview.is_some();
                self.print_advice(is_dry_run);
            }
        }

        let is_drained = self.is_safe_to_stop() && !self.has_unwanted_replicas;
        if undo || is_drained { 0 } else { FAILED }
    }

    fn print_json(&self, preview: Option<String>) {
        let harm: Vec<_> = self.harm.iter().map(ToString::to_string).collect();
        let mut result = json!({
            "broker": self.broker,
            "leads": self.leaderships,
            "replicas": self.replicas,
            "safe": self.is_safe_to_stop(),
            "stuck": self.stuck,
            "harm": harm,
        });
        if let Some(text) = preview {
            result["preview"] = text.into();
        }
        say(&format!("{result}\n"));
    }

    /// Prints what the broker leads and has, or would after the steps in `preview`.
    fn print_load(&self, preview: Option<&str>) {
        let id = self.broker;
        let partitions = counted(self.leaderships, "partition");
        let replicas = counted(self.replicas, "replica");
        say(&match preview {
            Some(text) => format!("{text}\nthen it would lead {partitions} and have {replicas}\n"),
            None => format!("broker {id} leads {partitions} and has {replicas}\n"),
        });
    }

    /// Prints why the broker is not empty, if it should be, and whether it is safe to stop it.
    fn print_advice(&self, is_dry_run: bool) {
        if self.stuck > 0 {
            let count = counted(self.stuck, "replica");
            say(&format!("{count} cannot leave: {NO_TAKER}, or the partition has no leader\n"));
        } else if self.has_unwanted_replicas {
            say("it is not empty yet: run this command again\n");
        }

        if self.is_safe_to_stop() {
            say(if is_dry_run {
                "it would be safe to stop it\n"
            } else {
                "it is safe to stop it; --undo gives its share back\n"
            });
        } else {
            say(if is_dry_run {
                "it would not be safe to stop it:\n"
            } else {
                "it is not safe to stop it:\n"
            });
            self.print_dangers();
        }
    }

    /// Prints the reasons why it is not safe to stop the broker.
    fn print_dangers(&self) {
        for item in self.harm.iter().take(LISTED_MAX) {
            say(&format!("  {item}\n"));
        }
        if self.harm.len() > LISTED_MAX {
            say(&format!("  and {} more: --json has all\n", self.harm.len() - LISTED_MAX));
        }
        if self.lacks_controller {
            say("  no controller is active\n");
        } else if self.harm.is_empty() {
            say("  it still leads partitions: run this command again\n");
        }
    }
}
