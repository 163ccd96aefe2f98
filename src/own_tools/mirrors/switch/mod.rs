//! `cluster-mirrors --switch` and `--unfence`. `plan` checks a new switch, and `operations::switch` runs it.
//!
//! A *switch* moves the writes from a source cluster to the destination that mirrors it over a *link*.
//! It *fences* the source's topics, so that they refuse writes, waits for the last records, lets the
//! destination take writes, and creates a *reverse link* over which the source mirrors the destination.
//! It can be taken back until the destination has *decided* to take over. Without `--execute` a command
//! only says what it would do.

mod clients;
#[cfg(test)]
mod inventory;
mod leftovers;
mod plan;
mod reversal;
mod settings;

use std::time::{Duration, Instant};

use serde_json::json;

use super::{PAUSE, chosen, complain, print, report};
use crate::command::{self, FAILED, Failure};
use crate::takeover::check::report::{Level, list_some};
use vltava_client::mirrors::{self, questions};
use vltava_client::{ClientError, Cluster};
use vltava_operations::switch::{self, Failed, Order, Sides, SwitchStatus, Switcher};
use vltava_protocol::mirrors::link::Link;
use vltava_protocol::mirrors::state::{Described, Phase};
use vltava_protocol::mirrors::switch::{Stage, Switch};
use vltava_tools::argparse::Parsed;

/// The default of `--timeout`: half of the time after which Java's producer gives up a commit.
const TIMEOUT_SECONDS: u64 = 30;
/// The longest wait for the first fetch of the reversed mirrors.
const REVERSAL_MAX: Duration = Duration::from_secs(30);

const DRY_RUN_NOTICE: &str = "Nothing has changed. Add --execute to do it.\n";
const SOURCE_CANNOT_FENCE: &str = "the source runs Apache Kafka, or Vltava up to 0.3.0, so it cannot be fenced and sends no \
    client on. Instead stop its producers and consumers, run --stop, and start them with this cluster's address \
    (docs/join/mirrors.md)";

fn tell(line: &str) {
    complain(&format!("{line}\n"));
}

/// Prints the outcome of a command that has no plan.
fn print_outcome(parsed: &Parsed, state: &str, text: &str) -> Result<i32, Failure> {
    print(parsed, &json!({"state": state}), text);
    Ok(0)
}

/// Runs `--switch` for the link `link_name`. Depending on how far the two clusters are, it begins a
/// new switch, resumes one, or cancels it.
pub(super) async fn switch(
    parsed: &Parsed,
    destination: &mut Cluster,
    link_name: &str,
) -> Result<i32, Failure> {
    let link = super::link(destination, link_name).await?;
    let mut source = super::source_for_moving_clients(parsed, &link)?;
    let sides = read_sides(&mut source, destination).await?;
    let selected = chosen(parsed, mirrors::stored(destination, None).await?)?;
    check_source_identity(&sides, &selected, link_name)?;
    let topics = topics_to_move(selected);

    let status = sides.status();
    if parsed.has("cancel") && status != SwitchStatus::Opposed {
        return cancel(parsed, &mut source, destination, &sides).await;
    }

    match status {
        SwitchStatus::Opposed => {
            Err(Failure::new("a switch in the other direction is under way: finish it first"))
        }
        // The destination has cancelled, but the source has not confirmed that.
        SwitchStatus::Cancelled(_) => {
            Err(Failure::new("the last switch is only half taken back: add --cancel"))
        }
        SwitchStatus::Idle(next_serial) => {
            let has_switched =
                sides.at_destination().is_some_and(|switch| switch.stage == Stage::Serving);
            if has_switched && topics.is_empty() {
                let text = "The switch is finished: this cluster takes the writes.\n";
                return print_outcome(parsed, "switched", text);
            }
            begin(parsed, &mut source, destination, &sides, &link, next_serial, topics).await
        }
        SwitchStatus::Undecided(current)
            if current.link == link_name && has_same_topics(&current, &topics) =>
        {
            resume(parsed, &mut source, destination, &sides, current, topics).await
        }
        // After the decision the topics are not compared, since their mirrors may have stopped.
        SwitchStatus::Decided(current) if current.link == link_name => {
            resume(parsed, &mut source, destination, &sides, current, topics).await
        }
        SwitchStatus::Undecided(_) | SwitchStatus::Decided(_) => Err(Failure::new(
            "a switch of other topics is under way: repeat its command, or add --cancel",
        )),
    }
}

/// Asks both clusters for their ids, their topics, and their records of switches.
async fn read_sides(source: &mut Cluster, destination: &mut Cluster) -> Result<Sides, Failure> {
    let source_side = questions::side(source).await.map_err(|error| match error {
        ClientError::Unsupported(_) => Failure::new(SOURCE_CANNOT_FENCE),
        error => crate::link::at_source(error),
    })?;
    Ok(Sides { source: source_side, destination: questions::side(destination).await? })
}

/// Fails unless the cluster at the source's address is the one from which `mirrors` were copied.
fn check_source_identity(
    sides: &Sides,
    mirrors: &[Described],
    link_name: &str,
) -> Result<(), Failure> {
    let id = &sides.source.id;
    if *id == sides.destination.id {
        return Err(Failure::new(format!(
            "the cluster {id} has this cluster's id, and so cannot be the source of '{link_name}': \
             check the source's address"
        )));
    }
    if mirrors.iter().any(|described| described.mirror.source_cluster != *id) {
        return Err(Failure::new(format!(
            "the cluster {id} is not the source of '{link_name}': its topics were mirrored from \
             another cluster. Check the source's address"
        )));
    }
    Ok(())
}

/// The sorted names of the `mirrors` that have not stopped.
fn topics_to_move(mut mirrors: Vec<Described>) -> Vec<String> {
    mirrors.retain(|described| described.mirror.phase != Phase::Stopped);
    let mut topics = Vec::from_iter(mirrors.into_iter().map(|described| described.topic));
    topics.sort_unstable();
    topics
}

/// Whether the switch `current` moves exactly the sorted `topics`. It stores only their checksum.
fn has_same_topics(current: &Switch, topics: &[String]) -> bool {
    current.terms.topics == switch::checksum_of(topics)
}

/// Finishes the switch `current` that an earlier command has begun, or without `--execute` describes it.
async fn resume(
    parsed: &Parsed,
    source: &mut Cluster,
    destination: &mut Cluster,
    sides: &Sides,
    current: Switch,
    topics: Vec<String>,
) -> Result<i32, Failure> {
    if !parsed.has("execute") {
        let taking_back = match current.stage {
            Stage::Awaiting => "--cancel --execute takes it back",
            _ => "It cannot be taken back any more",
        };
        let text = format!("A switch is under way. --execute finishes it. {taking_back}.\n");
        return print_outcome(parsed, "unfinished", &text);
    }

    // The source stores the name of the reverse link as soon as it takes part in the switch.
    let reverse_link = match sides.at_source().filter(|switch| switch.serial == current.serial) {
        Some(at_source) => at_source.link.clone(),
        None => plan::await_reverse_link(source, sides).await?,
    };
    let order = Order {
        serial: current.serial,
        link: current.link,
        reverse_link,
        topics,
        terms: current.terms,
    };
    execute(parsed, source, destination, &order).await
}

/// Plans a new switch and prints the plan. With `--execute`, and if there is no obstacle, creates the
/// reverse link if it is missing, and runs the switch.
async fn begin(
    parsed: &Parsed,
    source: &mut Cluster,
    destination: &mut Cluster,
    sides: &Sides,
    link: &Link,
    serial: i64,
    topics: Vec<String>,
) -> Result<i32, Failure> {
    let plan =
        Box::pin(plan::make(parsed, source, destination, sides, link, serial, topics)).await?;
    let is_refused = plan.report.findings.with_level(Level::Obstacle).next().is_some();
    if is_refused || !parsed.has("execute") {
        let closing_line = if is_refused { "Nothing has changed.\n" } else { DRY_RUN_NOTICE };
        print(
            parsed,
            &json!({"state": "planned", "plan": plan.report.json()}),
            &(plan.report.text() + closing_line),
        );
        return Ok(if is_refused { FAILED } else { 0 });
    }

    if !parsed.has("json") {
        super::say(&plan.report.text());
    }
    if let Some(new) = &plan.new_link {
        mirrors::create(source, new).await?;
        plan::await_reverse_link(source, sides).await?;
    }
    execute(parsed, source, destination, &plan.order).await
}

/// Runs the switch that `order` describes, waits until the source mirrors the destination `cluster`,
/// and prints for how long writes were refused.
async fn execute(
    parsed: &Parsed,
    source: &mut Cluster,
    destination: &mut Cluster,
    order: &Order,
) -> Result<i32, Failure> {
    let seconds = command::number(parsed, "timeout")?.map_or(TIMEOUT_SECONDS, i64::unsigned_abs);
    let mut switcher = Switcher::new(source, destination, &tell);
    // The cap keeps a huge `--timeout` from overflowing when it is added to the present time.
    let patience = Duration::from_secs(seconds.min(u32::MAX.into()));
    Box::pin(switcher.run(order, patience)).await.map_err(|failed| match failed {
        Failed::TakenBack(why) => Failure::new(format!(
            "the switch is taken back, and the source takes writes as before. {why}"
        )),
        Failed::Unfinished(why) => Failure::new(format!(
            "the switch is not finished, and writes may be refused. {why}\n\
             Run this command again, or with --cancel"
        )),
    })?;

    let refused_for = switcher.refused_for;
    await_reversal(source, &order.reverse_link).await;
    let pause_text =
        refused_for.map(|time| format!(" Writes were refused for {:.1} s.", time.as_secs_f64()));
    let json = json!({
        "state": "switched",
        "refused_ms": refused_for.map(|time| time.as_millis() as u64),
        "reverse_mirror": order.reverse_link,
    });
    print(parsed, &json, &format!("Switched.{}\n", pause_text.unwrap_or_default()));
    Ok(0)
}

/// Waits until the old source is a standby that works, and warns if it is not.
async fn await_reversal(source: &mut Cluster, link: &str) {
    let began = Instant::now();
    loop {
        let why = match mirrors::describe(source, None).await {
            Ok(topics) => match reversal_problem(&topics, link) {
                Some(why) => why,
                None => return,
            },
            Err(error) => error.to_string(),
        };
        if began.elapsed() >= REVERSAL_MAX {
            return tell(&format!("warning: the reversed mirror does not copy yet: {why}"));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Describes the first partition that `link` should mirror, but does not copy yet.
fn reversal_problem(topics: &[Described], link: &str) -> Option<String> {
    for Described { topic, mirror, partitions } in topics {
        if mirror.link != link || mirror.phase != Phase::Mirroring {
            continue;
        }
        if let Some(status) =
            partitions.iter().find(|status| status.lag().is_none() || status.problem.is_some())
        {
            let why = report::problem(status).unwrap_or("It has fetched nothing.");
            return Some(format!("{topic}-{}: {why}", status.partition));
        }
    }
    None
}

/// Takes the switch back, unless the destination has decided to take over.
async fn cancel(
    parsed: &Parsed,
    source: &mut Cluster,
    destination: &mut Cluster,
    sides: &Sides,
) -> Result<i32, Failure> {
    // The destination's stage decides what can be done. `Cancelled` is cancelled again, in case the
    // source has not lifted its fences yet. From `Opening` on, the destination has decided.
    let serial = match sides.at_destination().map(|switch| (switch.stage, switch.serial)) {
        Some((Stage::Awaiting | Stage::Cancelled, serial)) => serial,
        Some((Stage::Opening | Stage::Serving, _)) => return Err(too_late()),
        _ => return print_outcome(parsed, "idle", "No switch is under way.\n"),
    };

    if !parsed.has("execute") {
        return print_outcome(
            parsed,
            "unfinished",
            &format!("The switch can be taken back.\n{DRY_RUN_NOTICE}"),
        );
    }

    let mut switcher = Switcher::new(source, destination, &tell);
    let is_cancelled = Box::pin(switcher.cancel(serial)).await.map_err(Failure::new)?;
    if is_cancelled {
        print_outcome(
            parsed,
            "cancelled",
            "The switch is taken back: the source takes writes as before.\n",
        )
    } else {
        Err(too_late())
    }
}

fn too_late() -> Failure {
    Failure::new(
        "this cluster has taken over: finish the switch without --cancel, and then switch back",
    )
}

/// Runs `--unfence`, the way out when the other cluster of a switch is gone: lets fenced topics take
/// writes, stops redirecting clients, and gives up unfinished switches. Without `--execute` it only
/// prints which of these apply.
pub(super) async fn unfence(parsed: &Parsed, cluster: &mut Cluster) -> Result<i32, Failure> {
    let side = questions::side(cluster).await?;
    let fenced = list_some(
        side.topics.iter().filter(|(_, topic)| topic.fence.is_some()).map(|(name, _)| name),
    );
    let mut text = String::new();
    if !fenced.is_empty() {
        text += &format!("These topics take writes again: {fenced}.\n");
    }
    if let Some(link) = side.moved_to {
        text += &format!("Clients are no longer sent on to the source of '{link}'.\n");
    }
    let unfinished = side.switches.iter().filter(|(_, switch)| switch.stage.is_under_way());
    text.extend(
        unfinished.map(|(peer, _)| format!("The switch with the cluster {peer} is given up.\n")),
    );

    if text.is_empty() {
        return print_outcome(parsed, "idle", "Nothing is fenced, and no client is sent on.\n");
    }
    if !parsed.has("execute") {
        let warning = "The other cluster is not asked. If it takes writes too, the two will have different records.";
        return print_outcome(parsed, "planned", &format!("{text}{warning}\n{DRY_RUN_NOTICE}"));
    }
    switch::unfence(cluster).await?;
    print_outcome(parsed, "unfenced", &text)
}
