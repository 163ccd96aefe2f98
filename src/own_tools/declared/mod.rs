//! `vltava export`, `plan` and `apply`: a cluster's topics, users, ACLs, quotas, rules and links as files.
//!
//! ```text
//! files ─► format ─► wanted ─┐
//! the cluster ─► present ────┼─► steps ─► changing: first as a rehearsal, then for real
//! its topic ─► record ───────┘
//! ```
//!
//! `model` has their common types, and `exporting` turns a cluster back into a file. The Helm chart
//! shares `overrides`, the ACLs of `model`, and the reading of topics. The "record" is a compacted
//! topic in which `apply` notes what it has created.
//!
//! * Nothing changes before all files are read, all secrets are found, and the cluster has accepted the rehearsal.
//! * A change is recorded before it is made, and only what is recorded is ever removed. A topic is
//!   never removed.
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
/// The most rounds of `apply`. A mirror or a topic gets some of its settings only in the round after
/// its creation.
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

/// Runs `vltava apply`, which changes the cluster to match the files, and returns the exit code.
///
/// Each round has the cluster validate the plan's steps, carries them out, and plans again, until no
/// step is left.
pub(crate) fn apply(args: &[String]) -> i32 {
    command::run(&APPLY, args, async |parsed, cluster| {
        let needs_secrets = true;
        let (wanted, mut record, mut plan) = prepare(parsed, cluster, needs_secrets).await?;
        say(&plan.text());
        for round in 0..ROUNDS_MAX {
            let is_first_round = round == 0;
            // Check that the user has given the options that the steps need, such as `--prune`.
            // Then have the cluster validate the steps without carrying them out.
            let checked = match check_consent(parsed, &plan) {
                Ok(()) => changing::rehearse(cluster, &wanted, &plan).await,
                refused => refused,
            };
            if let Err(mut failure) = checked {
                if is_first_round {
                    failure.why.push_str("\nNothing has changed.");
                }
                return Err(failure);
            }

            // Record the changes first, so that a later run knows of them even if this one is
            // killed. `plan.during` is the record for that time, and `plan.after` the final one.
            record.write(cluster, &plan.during).await?;
            // A cluster does not show its secrets, so they cannot be compared with the files.
            // Instead all of them are sent once in each run, in the first round.
            changing::carry_out(cluster, &wanted, &plan, is_first_round).await?;

            // Wait until all brokers show these steps, and plan what is left.
            plan = await_brokers(cluster, &wanted, &record, &plan.steps).await?;
            if plan.steps.is_empty() {
                record.write(cluster, &plan.after).await?;
                say("All brokers show the result.\n");
                // `unmet` lists what the files ask for, but no step can do.
                return Ok(if plan.unmet.is_empty() { 0 } else { DIFFERS });
            }
            say(&plan.text());
        }
        Err(Failure::new(
            "the cluster still differs from the files after several rounds: somebody else may \
             be changing the same things. Run the command again",
        ))
    })
}

/// Reads the files and the record of earlier runs, and makes the first plan.
async fn prepare(
    parsed: &Parsed,
    cluster: &mut Cluster,
    needs_secrets: bool,
) -> Result<(Wanted, Record, Plan), Failure> {
    let wanted = Wanted::read(&parsed.arguments, needs_secrets).map_err(Failure::misread)?;
    let record =
        Record::read(cluster, parsed.value("state-topic").unwrap_or(APPLIED_TOPIC), &wanted.owner)
            .await?;
    let plan = make_plan(cluster, &wanted, &record).await?;
    Ok((wanted, record, plan))
}

/// Reads from the cluster what the files or the record name, and plans the steps.
async fn make_plan(
    cluster: &mut Cluster,
    wanted: &Wanted,
    record: &Record,
) -> Result<Plan, Failure> {
    let named = wanted.places.keys().chain(record.own.keys()).collect();
    let present = cluster.retry(async |cluster| Present::read(cluster, Some(&named)).await).await?;
    Plan::new(wanted, &present, record).map_err(Failure::new)
}

/// Fails if a step needs an option, such as `--prune`, that the command line lacks.
fn check_consent(parsed: &Parsed, plan: &Plan) -> Result<(), Failure> {
    let lacking = plan.steps.iter().flat_map(|step| &step.needs).filter(|flag| !parsed.has(flag));
    let flags = BTreeSet::from_iter(lacking.map(|flag| format!("--{flag}")));
    if flags.is_empty() {
        return Ok(());
    }
    Err(Failure::new(format!("these changes need {}.", command::list(flags))))
}

/// Waits until every broker shows the steps that are `done`, by planning against each broker in turn.
/// Returns the plan for what is left to do.
async fn await_brokers(
    cluster: &mut Cluster,
    wanted: &Wanted,
    record: &Record,
    done: &[Step],
) -> Result<Plan, Failure> {
    let done = BTreeSet::from_iter(done.iter().map(|step| (&step.item, &step.action)));
    let began = Instant::now();
    let mut confirmed = BTreeSet::new();
    loop {
        // Find a broker that has not confirmed yet. List them anew, since one may leave meanwhile.
        let ids = cluster.node_ids().await?;
        let unconfirmed =
            cluster.nodes().find(|node| ids.contains(&node.id) && !confirmed.contains(&node.id));
        let Some((id, address)) = unconfirmed.map(|node| (node.id, node.address())) else {
            return make_plan(cluster, wanted, record).await;
        };

        // Plan again, with the client's requests directed to this broker. If that plan repeats a
        // step that is done, the broker has not seen the step yet.
        cluster.ask_only(Some(address));
        let outcome = make_plan(cluster, wanted, record).await.and_then(|plan| {
            match plan.steps.iter().find(|step| done.contains(&(&step.item, &step.action))) {
                Some(lacking) => Err(Failure::new(lacking.to_string())),
                None => Ok(()),
            }
        });
        cluster.ask_only(None);

        match outcome {
            Ok(()) => {
                confirmed.insert(id);
            }
            Err(_) if began.elapsed() < SPREAD_MAX => tokio::time::sleep(PAUSE).await,
            Err(failure) => {
                return Err(Failure::new(format!(
                    "broker {id} does not show the result: {}",
                    failure.why
                )));
            }
        }
    }
}
