//! `vltava rebalance`: plans which replicas move when brokers come, go or are loaded unevenly, and moves them.

use std::fmt::Write as _;

use super::brokers::report::{self, Cost};
use super::brokers::{interruptions, kept, look, moving, throttles};
use super::command::{self, FAILED, Failure, counted, list};
use super::units;
use vltava_client::Cluster;
use vltava_planner::factors;
use vltava_planner::layout::Layout;
use vltava_planner::{Goal, Plan};
use vltava_protocol::advice::Command;
use vltava_tools::argparse::Parsed;
use vltava_tools::help::commands::replicas::REBALANCE as TOOL;
use vltava_tools::{reassignments, say, tool};

/// The most partitions that the text lists.
const LISTED_MAX: usize = 20;
/// The reason why a replica of a partition with a leader cannot leave its broker.
pub(super) const NO_TAKER: &str = "every other broker that serves has a replica, lacks the space, or would put too many replicas into one rack \
     (see --ignore-racks)";

/// Runs the command and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    command::run(&TOOL, args, rebalance)
}

/// Plans the moves and prints them, and with `--execute` carries them out. `--cancel` and `--wait`
/// act on the moves that are under way. Returns the exit code.
async fn rebalance(parsed: &Parsed, cluster: &mut Cluster) -> Result<i32, Failure> {
    let onto = command::ids(parsed, "add")?;
    let off = command::ids(parsed, "remove")?;
    let goal = Goal { onto, off, ignores_racks: parsed.has("ignore-racks") };
    let rate = command::number(parsed, "throttle")?;
    if parsed.has("cancel") && (parsed.has("execute") || parsed.has("wait")) {
        return Err(Failure::misread("--cancel goes with neither --execute nor --wait"));
    }
    let raises_factor = parsed.has("replication-factor");
    if raises_factor != parsed.has("topic")
        || (raises_factor && (parsed.has("add") || parsed.has("remove")))
    {
        return Err(Failure::misread(
            "--topic and --replication-factor go together, without --add or --remove",
        ));
    }

    // Waiting for moves tolerates unreachable brokers for long, so first check within the usual timeout that one
    // answers.
    cluster.any().await?;
    if parsed.has("cancel") {
        return cancel_moves(cluster).await;
    }
    // `--wait` alone follows the moves that are under way, and then removes their throttles.
    if parsed.has("wait") && !parsed.has("execute") {
        if let Some(rate) = rate {
            let ongoing = reassignments::ongoing(cluster).await?;
            moving::throttle_ongoing(cluster, &ongoing, rate).await?;
        }
        moving::follow(cluster).await?;
        throttles::remove_leftovers(cluster).await?;
        say("no partition moves\n");
        return Ok(0);
    }

    // Fail if partitions are moving already, since two plans at once would both be wrong.
    moving::check_idle(cluster).await?;
    let layout = look::layout_with_sizes(cluster, &goal.off).await?;
    let plan = match command::number(parsed, "replication-factor")? {
        Some(factor) => with_more_replicas(&layout, parsed.values("topic"), factor)?,
        None => {
            check(&layout, &goal)?;
            if parsed.has("execute") && !parsed.has("accept-harm") {
                kept::check_not_needed(cluster, &layout, &goal.off).await?;
            }
            vltava_planner::plan(&layout, &goal)
        }
    };
    if parsed.has("json") {
        say(&format!("{}\n", report::json(&layout, &plan, rate)));
    } else if raises_factor && plan.targets.is_empty() {
        say("nothing to do: they have these replicas\n");
    } else {
        say(&text(&layout, &plan, rate));
    }

    // Stuck partitions are those that must leave a broker, and cannot.
    let code = if plan.stuck.is_empty() { 0 } else { FAILED };
    if plan.targets.is_empty() {
        return Ok(code);
    }
    if !parsed.has("execute") {
        if !parsed.has("json") {
            say("\nnothing has changed yet: --execute carries this out\n");
        }
        return Ok(code);
    }

    moving::carry_out(cluster, &layout, &plan.targets, rate).await?;
    // Have the preferred leaders of the changed partitions elected.
    moving::elect(cluster, &plan.targets.keys().cloned().collect()).await?;
    if !parsed.has("json") {
        say("\ndone\n");
    }
    Ok(code)
}

/// The plan that gives each partition of these topics `factor` replicas.
fn with_more_replicas(layout: &Layout, topics: &[String], factor: i64) -> Result<Plan, Failure> {
    let factor = usize::try_from(factor).unwrap_or(usize::MAX);
    for topic in topics {
        let partitions = layout.partitions.iter().filter(|(place, _)| place.topic == *topic);
        match partitions.map(|(_, partition)| partition.replicas.len()).min() {
            None => {
                let known = layout.partitions.keys().map(|place| &*place.topic);
                return Err(Failure::no_topic(topic, known));
            }
            Some(least) if least > factor => {
                let how = "'vltava reassign-partitions' takes replicas away";
                return Err(Failure::new(format!("{topic} has {least} replicas already: {how}")));
            }
            Some(_) => {}
        }
    }

    let factor_of = |name: &str| topics.iter().any(|topic| topic == name).then_some(factor);
    let targets = factors::raise_factors(layout, layout.brokers.keys().copied(), factor_of)
        .map_err(Failure::new)?;
    Ok(Plan { targets, stuck: Default::default() })
}

/// Runs `--cancel`, and returns the exit code. It is a failure if any partition keeps moving.
async fn cancel_moves(cluster: &mut Cluster) -> Result<i32, Failure> {
    let (count, still_moving) = moving::cancel(cluster).await?;
    say(&format!("cancelled the moves of {}\n", counted(count, "partition")));
    for partition in &still_moving {
        say(&format!("{partition} keeps moving: too few of its former replicas are in sync\n"));
    }
    Ok(if still_moving.is_empty() { 0 } else { FAILED })
}

/// Refuses requests that the planner cannot fulfil. `goal.onto` are the brokers of `--add`, and
/// `goal.off` those of `--remove`.
fn check(layout: &Layout, goal: &Goal) -> Result<(), Failure> {
    if let Some(id) = goal.onto.iter().find(|id| !layout.serves(**id)) {
        return Err(Failure::new(format!("broker {id} does not serve: it cannot get replicas")));
    }
    if let Some(id) = goal.onto.intersection(&goal.off).next() {
        return Err(Failure::misread(format!("broker {id} can be added or removed, not both")));
    }

    // A broker that is not registered may still have replicas.
    let unknown = goal
        .off
        .iter()
        .find(|id| !layout.brokers.contains_key(id) && layout.hosted(**id).next().is_none());
    if let Some(id) = unknown {
        return Err(Failure::new(format!("there is no broker {id}")));
    }

    // A rebalance of the whole cluster, with neither option, needs every broker to be running.
    let lost = layout.brokers.iter().find(|(id, broker)| !broker.serves && !goal.off.contains(id));
    match lost {
        Some((id, _)) if goal.onto.is_empty() && goal.off.is_empty() => Err(Failure::new(format!(
            "broker {id} does not serve: start it first, or move its replicas away with --remove {id}"
        ))),
        _ => Ok(()),
    }
}

/// Formats a figure before and after a plan.
fn change(before: String, after: String) -> String {
    if before == after { before } else { format!("{before} -> {after}") }
}

/// Formats the load of each broker before and after `plan`.
fn load_table(layout: &Layout, plan: &Plan) -> String {
    let mut rows = Vec::new();
    for (id, (before, after)) in report::loads(layout, &plan.targets) {
        rows.push(vec![
            id.to_string(),
            change(before.replicas.to_string(), after.replicas.to_string()),
            change(before.leaders.to_string(), after.leaders.to_string()),
            change(units::size(before.bytes), units::size(after.bytes)),
        ]);
    }
    tool::table(&["Broker", "Replicas", "Leaders", "Size"], &rows)
}

/// Formats a plan for a person: its cost, the load of each broker before and after, and the first
/// moves. `rate` is the throttle in bytes per second.
fn text(layout: &Layout, plan: &Plan, rate: Option<i64>) -> String {
    if plan.targets.is_empty() && plan.stuck.is_empty() {
        return "nothing to do: the load is even\n".to_owned();
    }

    let mut text = String::new();
    let cost = Cost::new(layout, &plan.targets);
    let changing = counted(plan.targets.len(), "partition");
    let moving = counted(cost.replicas, "replica");
    let bytes = units::size(cost.bytes);
    let time = match rate {
        Some(rate) => format!(", at least {}", units::span(cost.time_ms(rate))),
        None => String::new(),
    };
    let _ = writeln!(text, "to change: {changing}; to move: {moving}, {bytes}{time}\n");

    text.push_str(&load_table(layout, plan));
    text.push('\n');

    for (name, replicas) in plan.targets.iter().take(LISTED_MAX) {
        let before = layout.partitions.get(name).map(|partition| list(&partition.replicas));
        let _ = writeln!(text, "{name}: {} -> {}", before.unwrap_or_default(), list(replicas));
    }
    if plan.targets.len() > LISTED_MAX {
        let _ = writeln!(text, "and {} more: --json has all", plan.targets.len() - LISTED_MAX);
    }

    // Stuck partitions are those that must leave a broker, and cannot.
    for name in plan.stuck.iter().take(LISTED_MAX) {
        let partition = layout.partitions.get(name);
        let why = if partition.is_some_and(|partition| partition.leader.is_none()) {
            format!(
                "it has no leader to copy from: see '{}'",
                Command::new("vltava why leader").operand(name)
            )
        } else {
            NO_TAKER.to_owned()
        };
        let _ = writeln!(text, "{name} cannot leave: {why}");
    }
    text.push_str(&interruptions::text(layout, &plan.targets));
    text
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use vltava_client::{Settings, testing};

    #[tokio::test]
    async fn a_cluster_that_does_not_answer_is_reported_soon() {
        let (_socket, address) = testing::refusing();
        for task in ["--wait", "--cancel", "--json"] {
            let args = ["-b", address.as_str(), task].map(str::to_owned);
            let parsed = TOOL.parse(&args).expect("a command line");
            let mut cluster = Cluster::new(&address, Settings::default(), Duration::ZERO);
            let failure = rebalance(&parsed, &mut cluster).await.expect_err("no broker");
            assert_eq!(failure.code, command::UNANSWERED, "{task}: {failure:?}");
        }
    }

    #[tokio::test]
    async fn execute_goes_with_wait_but_not_with_cancel() {
        let (_socket, address) = testing::refusing();
        for (other, is_refused) in [("--wait", false), ("--cancel", true)] {
            let args = ["-b", address.as_str(), "--execute", other].map(str::to_owned);
            let parsed = TOOL.parse(&args).expect("a command line");
            let mut cluster = Cluster::new(&address, Settings::default(), Duration::ZERO);
            let failure = rebalance(&parsed, &mut cluster).await.expect_err("no broker");
            assert_eq!(failure.code != command::UNANSWERED, is_refused, "{other}: {failure:?}");
        }
    }

    #[test]
    fn plans_are_explained() {
        let mut layout = Layout::for_tests(&["", "", ""], &[&[1, 2], &[1, 2], &[2, 1]]);
        let goal = Goal { onto: [3].into(), ..Goal::default() };
        assert!(check(&layout, &goal).is_ok());
        let said = text(&layout, &vltava_planner::plan(&layout, &goal), Some(1_000_000));
        assert!(
            said.starts_with("to change: 2 partitions; to move: 2 replicas, 2.0 GB, at least "),
            "{said}"
        );
        assert!(said.contains("0 -> 2"), "{said}");
        layout.brokers.get_mut(&3).expect("there are three").serves = false;
        let why = |goal: &Goal| check(&layout, goal).expect_err("it cannot be").why;
        assert_eq!(why(&goal), "broker 3 does not serve: it cannot get replicas");
        assert!(why(&Goal::default()).ends_with("--remove 3"));
        assert_eq!(why(&Goal { off: [9].into(), ..Goal::default() }), "there is no broker 9");
    }

    #[test]
    fn partitions_that_cannot_leave_a_broker_are_named() {
        let mut layout = Layout::for_tests(&["", ""], &[&[1, 2]]);
        let said = |layout: &Layout| {
            let plan = vltava_planner::plan(layout, &Goal { off: [2].into(), ..Goal::default() });
            text(layout, &plan, None)
        };
        assert!(said(&layout).contains("t-0 cannot leave: every other broker"));
        layout.partitions.values_mut().for_each(|partition| partition.leader = None);
        assert!(said(&layout).contains("t-0 cannot leave: it has no leader"));
        assert!(text(&layout, &Plan::default(), None).starts_with("nothing to do"));
    }
}
