//! `vltava export`, `plan` and `apply`: a cluster's topics, users, ACLs, quotas, rules and links as files.
//!
//! ```text
//! files ─► format ─► wanted ─┐
//! the cluster ─► present ────┼─► steps ─► changing: first as a rehearsal, then for real
//! its topic ─► record ───────┘
//! ```
//!
//! `model` has their common values, and `exporting` the way back to a file. The Helm chart shares `overrides`, the ACLs
//! of `model`, and the reading of topics.
//!
//! * Nothing changes before all files are read, all secrets are found, and the cluster has accepted the rehearsal.
//! * A change is recorded before it is made, and only what is recorded is ever removed. No topic is.
//! * A mirror starts only into a topic that does not exist. No step stops, resumes or truncates one.

mod changing;
mod exporting;
mod format;
pub(super) mod model;
pub(super) mod overrides;
pub(super) mod present;
mod record;
mod steps;
#[cfg(test)]
mod tests;
mod wanted;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use self::present::Present;
use self::record::Record;
use self::steps::{Plan, Step};
use self::wanted::Wanted;
use super::command::{self, Failure};
use super::mirrors::say;
use vltava_client::Cluster;
use vltava_protocol::types::APPLIED_TOPIC;
use vltava_tools::argparse::Parsed;
use vltava_tools::help::commands::platform::{APPLY, EXPORT, PLAN};

pub(crate) type Settings = BTreeMap<String, String>;

/// The iterations of a new SCRAM credential.
pub(super) const ITERATIONS: i32 = 8192;
/// The exit code for a cluster that differs from the files.
const DIFFERS: i32 = 4;
/// The longest wait until a broker shows a change.
const SPREAD_MAX: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(200);
/// A mirror or a topic gets some of its settings only in the round after its creation.
const ROUNDS_MAX: usize = 3;

/// Runs `vltava export` and returns the exit code.
pub(crate) fn export(args: &[String]) -> i32 {
    command::run(&EXPORT, args, async |_, cluster| {
        vltava_tools::say(&exporting::text(&Present::read(cluster, None).await?)?);
        Ok(0)
    })
}

/// Runs `vltava plan` and returns the exit code.
pub(crate) fn plan(args: &[String]) -> i32 {
    command::run(&PLAN, args, async |parsed, cluster| {
        let (wanted, _, plan) = prepare(parsed, cluster, false).await?;
        say(&plan.text());
        changing::rehearse(cluster, &wanted, &plan).await?;
        let is_equal = plan.steps.is_empty() && plan.unmet.is_empty() && plan.extra.is_empty();
        say(if is_equal {
            "The cluster is as the files declare.\n"
        } else {
            "Nothing has changed.\n"
        });
        Ok(if is_equal { 0 } else { DIFFERS })
    })
}

/// Runs `vltava apply` and returns the exit code.
pub(crate) fn apply(args: &[String]) -> i32 {
    command::run(&APPLY, args, async |parsed, cluster| {
        let (wanted, mut record, mut plan) = prepare(parsed, cluster, true).await?;
        say(&plan.text());
        for round in 0..ROUNDS_MAX {
            let untouched = |it: Failure| match round {
                0 => Failure { why: format!("{}\nNothing has changed.", it.why), ..it },
                _ => it,
            };
            check_consent(parsed, &plan).map_err(untouched)?;
            changing::rehearse(cluster, &wanted, &plan).await.map_err(untouched)?;
            record.write(cluster, &plan.during).await?;
            changing::carry_out(cluster, &wanted, &plan, round == 0).await?;
            plan = await_brokers(cluster, &wanted, &record, &plan.steps).await?;
            if plan.steps.is_empty() {
                record.write(cluster, &plan.after).await?;
                say("All brokers show the result.\n");
                return Ok(if plan.unmet.is_empty() { 0 } else { DIFFERS });
            }
            say(&plan.text());
        }
        Err(Failure::new("somebody else changes the same things meanwhile"))
    })
}

async fn prepare(
    parsed: &Parsed,
    cluster: &mut Cluster,
    needs_secrets: bool,
) -> Result<(Wanted, Record, Plan), Failure> {
    let wanted = Wanted::read(&parsed.arguments, needs_secrets).map_err(Failure::misread)?;
    let record =
        Record::read(cluster, parsed.value("state-topic").unwrap_or(APPLIED_TOPIC), &wanted.owner)
            .await?;
    let plan = look(cluster, &wanted, &record).await?;
    Ok((wanted, record, plan))
}

async fn look(cluster: &mut Cluster, wanted: &Wanted, record: &Record) -> Result<Plan, Failure> {
    let named = wanted.places.keys().chain(record.own.keys()).collect();
    let present = cluster.retry(async |cluster| Present::read(cluster, Some(&named)).await).await?;
    Plan::new(wanted, &present, record).map_err(Failure::new)
}

fn check_consent(parsed: &Parsed, plan: &Plan) -> Result<(), Failure> {
    let lacking = plan.steps.iter().flat_map(|step| &step.needs).filter(|flag| !parsed.has(flag));
    match BTreeSet::from_iter(lacking.map(|flag| format!("--{flag}"))) {
        flags if flags.is_empty() => Ok(()),
        flags => Err(Failure::new(format!("these changes need {}.", command::list(flags)))),
    }
}

/// Waits until no broker lacks one of the steps that are `done`. Returns what is left to do then.
async fn await_brokers(
    cluster: &mut Cluster,
    wanted: &Wanted,
    record: &Record,
    done: &[Step],
) -> Result<Plan, Failure> {
    let done = BTreeSet::from_iter(done.iter().map(|step| (&step.item, &step.action)));
    let began = Instant::now();
    let mut shown = BTreeSet::new();
    loop {
        // A broker may leave the cluster meanwhile.
        let ids = cluster.node_ids().await?;
        let waiting = cluster.nodes().find(|it| ids.contains(&it.id) && !shown.contains(&it.id));
        let Some((id, address)) = waiting.map(|it| (it.id, it.address())) else {
            return look(cluster, wanted, record).await;
        };
        cluster.ask_only(Some(address));
        let seen = look(cluster, wanted, record).await.and_then(|plan| {
            let lacking = plan.steps.iter().find(|step| done.contains(&(&step.item, &step.action)));
            lacking.map_or(Ok(()), |step| Err(Failure::new(step.to_string())))
        });
        cluster.ask_only(None);
        match seen {
            Ok(()) => drop(shown.insert(id)),
            Err(_) if began.elapsed() < SPREAD_MAX => tokio::time::sleep(PAUSE).await,
            Err(it) => {
                return Err(Failure::new(format!(
                    "broker {id} does not show the result: {}",
                    it.why
                )));
            }
        }
    }
}
