//! `cluster-mirrors --switch` and `--unfence`. `plan` checks a new switch, and `operations::switch` runs it.

mod plan;

use std::time::{Duration, Instant};

use serde_json::json;

use super::{PAUSE, chosen, complain, print, report};
use crate::command::{self, FAILED, Failure};
use crate::takeover::check::report::{Level, some};
use vltava_client::mirrors::{self, questions};
use vltava_client::{ClientError, Cluster};
use vltava_operations::switch::{self, Failed, Order, Sides, Standing, Switcher};
use vltava_protocol::mirrors::link::Link;
use vltava_protocol::mirrors::state::Phase;
use vltava_protocol::mirrors::switch::{Stage, Switch};
use vltava_tools::argparse::Parsed;

/// Half of the time after which Java's producer gives up a commit.
const TIMEOUT_SECONDS: u64 = 30;
/// The longest wait for the first fetch of the reversed mirrors.
const REVERSAL_MAX: Duration = Duration::from_secs(30);

const DRY: &str = "Nothing has changed. Add --execute to do it.\n";
const NO_FENCE: &str = "the source runs Apache Kafka, or Vltava up to 0.3.0, so it cannot be fenced and sends no \
    client on. Instead stop its producers and consumers, run --stop, and start them with this cluster's address \
    (docs/mirrors.md)";

fn tell(line: &str) {
    complain(&format!("{line}\n"));
}

/// Prints the outcome of a command that has no plan.
fn end(parsed: &Parsed, state: &str, text: &str) -> Result<i32, Failure> {
    print(parsed, &json!({"state": state}), text);
    Ok(0)
}

pub(super) async fn switch(
    parsed: &Parsed,
    cluster: &mut Cluster,
    name: &str,
) -> Result<i32, Failure> {
    let link = super::link(cluster, name).await?;
    let mut source = super::source(parsed, &link)?;
    let theirs = questions::side(&mut source).await.map_err(|error| match error {
        ClientError::Unsupported(_) => Failure::new(NO_FENCE),
        error => crate::link::at_source(error),
    })?;
    let sides = Sides { source: theirs, destination: questions::side(cluster).await? };
    let mut topics = chosen(parsed, mirrors::stored(cluster, None).await?)?;
    if sides.source.id == sides.destination.id
        || topics.iter().any(|it| it.mirror.source_cluster != sides.source.id)
    {
        let id = &sides.source.id;
        return Err(Failure::new(format!(
            "the cluster {id} is not the source of '{name}', or has this cluster's id"
        )));
    }
    topics.retain(|one| one.mirror.phase != Phase::Stopped);
    let mut topics = Vec::from_iter(topics.into_iter().map(|one| one.topic));
    topics.sort_unstable();
    let (known, is_decided) = match sides.standing() {
        Standing::Opposed => {
            return Err(Failure::new(
                "a switch in the other direction is under way: finish it first",
            ));
        }
        _ if parsed.has("cancel") => return cancel(parsed, [&mut source, cluster], &sides).await,
        Standing::Cancelled(_) => {
            return Err(Failure::new("the last switch is only half taken back: add --cancel"));
        }
        Standing::Idle(_)
            if topics.is_empty()
                && sides.of_destination().is_some_and(|it| it.stage == Stage::Serving) =>
        {
            return end(
                parsed,
                "switched",
                "The switch is finished: this cluster takes the writes.\n",
            );
        }
        Standing::Idle(serial) => {
            return begin(parsed, [&mut source, cluster], (&sides, &link), (serial, topics)).await;
        }
        Standing::Undecided(known) => (known, false),
        Standing::Decided(known) => (known, true),
    };
    if known.link != name || (!is_decided && known.terms.topics != switch::checksum_of(&topics)) {
        return Err(Failure::new(
            "a switch of other topics is under way: repeat its command, or add --cancel",
        ));
    }
    resume(parsed, [&mut source, cluster], &sides, (known, topics)).await
}

async fn resume(
    parsed: &Parsed,
    [source, cluster]: [&mut Cluster; 2],
    sides: &Sides,
    (known, topics): (Switch, Vec<String>),
) -> Result<i32, Failure> {
    if !parsed.has("execute") {
        let back = match known.stage {
            Stage::Awaiting => "--cancel --execute takes it back",
            _ => "It cannot be taken back any more",
        };
        let text = format!("A switch is under way. --execute finishes it. {back}.\n");
        return end(parsed, "unfinished", &text);
    }
    let reverse_link = match sides.of_source().filter(|it| it.serial == known.serial) {
        Some(theirs) => theirs.link.clone(),
        None => plan::await_reverse_link(source, sides).await?,
    };
    let order =
        Order { serial: known.serial, link: known.link, reverse_link, topics, terms: known.terms };
    execute(parsed, [source, cluster], &order).await
}

async fn begin(
    parsed: &Parsed,
    [source, cluster]: [&mut Cluster; 2],
    (sides, link): (&Sides, &Link),
    wanted: (i64, Vec<String>),
) -> Result<i32, Failure> {
    let plan = Box::pin(plan::make(parsed, [source, cluster], (sides, link), wanted)).await?;
    let is_refused = plan.report.findings.of(Level::Obstacle).next().is_some();
    if is_refused || !parsed.has("execute") {
        let last = if is_refused { "Nothing has changed.\n" } else { DRY };
        print(
            parsed,
            &json!({"state": "planned", "plan": plan.report.json()}),
            &(plan.report.text() + last),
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
    execute(parsed, [source, cluster], &plan.order).await
}

async fn execute(
    parsed: &Parsed,
    [source, cluster]: [&mut Cluster; 2],
    order: &Order,
) -> Result<i32, Failure> {
    let seconds = command::number(parsed, "timeout")?.map_or(TIMEOUT_SECONDS, i64::unsigned_abs);
    let mut switcher = Switcher::new(source, cluster, &tell);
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
    let refused = switcher.refused_for;
    await_reversal(source, &order.reverse_link).await;
    let pause =
        refused.map(|time| format!(" Writes were refused for {:.1} s.", time.as_secs_f64()));
    let json = json!({
        "state": "switched",
        "refused_ms": refused.map(|it| it.as_millis() as u64),
        "reverse_mirror": order.reverse_link,
    });
    print(parsed, &json, &format!("Switched.{}\n", pause.unwrap_or_default()));
    Ok(0)
}

/// Waits until the old source is a standby that works, and warns if it is not.
async fn await_reversal(source: &mut Cluster, link: &str) {
    let began = Instant::now();
    loop {
        let why = match mirrors::describe(source, None).await {
            Ok(all) => {
                let own = all
                    .iter()
                    .filter(|it| it.mirror.link == link && it.mirror.phase == Phase::Mirroring);
                let mut each =
                    own.flat_map(|it| it.partitions.iter().map(|status| (&it.topic, status)));
                let Some((topic, status)) =
                    each.find(|(_, it)| it.lag().is_none() || it.problem.is_some())
                else {
                    return;
                };
                format!(
                    "{topic}-{}: {}",
                    status.partition,
                    report::problem(status).unwrap_or("It has fetched nothing.")
                )
            }
            Err(error) => error.to_string(),
        };
        if began.elapsed() >= REVERSAL_MAX {
            return tell(&format!("warning: the reversed mirror does not copy yet: {why}"));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn cancel(
    parsed: &Parsed,
    [source, cluster]: [&mut Cluster; 2],
    sides: &Sides,
) -> Result<i32, Failure> {
    let late = || {
        Failure::new(
            "this cluster has taken over: finish the switch without --cancel, and then switch back",
        )
    };
    let serial = match sides.of_destination().map(|it| (it.stage, it.serial)) {
        Some((Stage::Awaiting | Stage::Cancelled, serial)) => serial,
        Some((Stage::Opening | Stage::Serving, _)) => return Err(late()),
        _ => return end(parsed, "idle", "No switch is under way.\n"),
    };
    if !parsed.has("execute") {
        return end(parsed, "unfinished", &format!("The switch can be taken back.\n{DRY}"));
    }
    if Box::pin(Switcher::new(source, cluster, &tell).cancel(serial)).await.map_err(Failure::new)? {
        end(parsed, "cancelled", "The switch is taken back: the source takes writes as before.\n")
    } else {
        Err(late())
    }
}

pub(super) async fn unfence(parsed: &Parsed, cluster: &mut Cluster) -> Result<i32, Failure> {
    let side = questions::side(cluster).await?;
    let fenced =
        some(side.topics.iter().filter(|(_, it)| it.fence.is_some()).map(|(name, _)| name));
    let mut text = String::new();
    text.extend(
        (!fenced.is_empty()).then(|| format!("These topics take writes again: {fenced}.\n")),
    );
    text.extend(
        side.moved_to
            .map(|link| format!("Clients are no longer sent on to the source of '{link}'.\n")),
    );
    let open = side.switches.iter().filter(|(_, it)| it.stage.is_under_way());
    text.extend(open.map(|(peer, _)| format!("The switch with the cluster {peer} is given up.\n")));
    if text.is_empty() {
        return end(parsed, "idle", "Nothing is fenced, and no client is sent on.\n");
    }
    if !parsed.has("execute") {
        let warning = "The other cluster is not asked. If it takes writes too, the two will have different records.";
        return end(parsed, "planned", &format!("{text}{warning}\n{DRY}"));
    }
    switch::unfence(cluster).await?;
    end(parsed, "unfenced", &text)
}
