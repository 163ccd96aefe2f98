//! `vltava export`, `plan` and `apply`: a cluster's topics, users, ACLs, quotas, rules, links and captures as files.
//!
//! ```text
//! files ─► format ─► wanted ─────────┐
//! the cluster ─► present, passwords ─┼─► steps ─► changing: first as a rehearsal, then for real
//! state_topic ─► record ─────────────┘
//! ```
//!
//! `model` has their common types, and `exporting` turns a cluster back into a file. `limits` checks
//! what the cluster cannot rehearse, and `turns` keeps two runs from working at once. The Helm chart
//! shares `overrides`, the ACLs of `model`, and the reading of topics. The "record" says what the
//! files of each *owner*, such as a team, have declared.
//!
//! * Nothing changes before all files are read, all secrets are found, and the cluster has accepted the rehearsal.
//! * A change is recorded before it is made, and only what is recorded is ever removed. A topic is
//!   never removed.
//! * No output shows the value of a reference to a variable or a file (`references`).
//! * Each change is a step of the plan, and the plan names each removal that it leaves out.
//! * No step changes or removes what another owner declares, or locks the run's own user out (`lockout`).
//! * A mirror starts only into a topic that does not exist. No step stops, resumes or truncates one.

mod changing;
mod exporting;
mod format;
mod interruptions;
mod limits;
mod lockout;
mod mistyped;
pub(super) mod model;
pub(super) mod overrides;
mod passwords;
pub(super) mod present;
mod record;
mod references;
mod setting;
mod state_topic;
mod steps;
#[cfg(test)]
mod tests;
mod turns;
mod wanted;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use self::changing::Rehearsal;
use self::passwords::Comparison;
use self::present::Present;
use self::record::Record;
use self::state_topic::StateTopic;
use self::steps::{Action, Plan};
use self::wanted::{Secrets, Wanted};
use super::command::{self, Failure};
use super::mirrors::say;
use vltava_client::Cluster;
use vltava_protocol::types::APPLIED_TOPIC;
use vltava_tools::argparse::Parsed;
use vltava_tools::help::commands::platform::{APPLY, EXPORT, PLAN};

pub(crate) type Settings = BTreeMap<String, String>;

/// The iterations of a new SCRAM credential.
pub(super) const ITERATIONS: i32 = 8192;
/// The name of the config resource that has the settings of all brokers.
const ALL_BROKERS: &str = "";
/// The exit code for a cluster that differs from the files.
const DIFFERS: i32 = 4;
/// The longest wait until a broker shows a change.
const BROKER_WAIT_MAX: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(200);
/// The most rounds of `apply`. A mirror or a topic gets some of its settings only in the round after
/// its creation.
const ROUNDS_MAX: usize = 3;

/// Runs `vltava export` and returns the exit code.
pub(crate) fn export(args: &[String]) -> i32 {
    command::run(&EXPORT, args, async |_, cluster| {
        let text = exporting::to_yaml(&Present::read(cluster, None).await?)?;
        vltava_tools::output::say_all(&text)
            .map_err(|error| Failure::new(format!("the output is cut off: {error}")))?;
        Ok(0)
    })
}

/// Runs `vltava plan` and returns the exit code.
pub(crate) fn plan(args: &[String]) -> i32 {
    command::run(&PLAN, args, async |parsed, cluster| {
        let wanted =
            Wanted::read(&parsed.arguments, Secrets::Optional).map_err(Failure::misread)?;
        let topic = state_topic_name(parsed);
        let record = if StateTopic::new(topic).exists(cluster).await? {
            Record::read(cluster, topic, &wanted.owner).await?
        } else {
            Record::empty(&wanted.owner)
        };

        let run = Run::begin(parsed, cluster, &wanted, record).await?;
        let denied_count = run.rehearse(cluster).await?.denials.len();
        if denied_count > 0 {
            say(&format!(
                "Not rehearsed, because this user may not make them: {}. The cluster may still \
                 refuse them.\n",
                command::counted(denied_count, "change")
            ));
        }

        if run.plan.has_differences() {
            say("Nothing has changed.\n");
            return Ok(DIFFERS);
        }
        say("The cluster is as the files declare.\n");
        Ok(0)
    })
}

/// Runs `vltava apply`, which changes the cluster to match the files, and returns the exit code.
pub(crate) fn apply(args: &[String]) -> i32 {
    command::run(&APPLY, args, async |parsed, cluster| {
        let wanted =
            Wanted::read(&parsed.arguments, Secrets::Required).map_err(Failure::misread)?;
        let exit_code = apply_in_turn(parsed, cluster, &wanted).await?;
        say("All brokers show the result.\n");
        if exit_code == DIFFERS {
            vltava_tools::complain(
                "The files ask for more than was done: see the lines that begin with !.\n",
            );
        }
        Ok(exit_code)
    })
}

fn state_topic_name(parsed: &Parsed) -> &str {
    parsed.value("state-topic").unwrap_or(APPLIED_TOPIC)
}

/// Waits until no other run of `apply` is at work, changes the cluster, and returns the exit code.
async fn apply_in_turn(
    parsed: &Parsed,
    cluster: &mut Cluster,
    wanted: &Wanted,
) -> Result<i32, Failure> {
    let topic = StateTopic::new(state_topic_name(parsed));

    // Runs take turns through the state topic. A cluster's first run creates that topic only when its
    // plan is approved, so that a refused run leaves nothing behind.
    let mut first_run = None;
    if !topic.exists(cluster).await? {
        if wanted.places.is_empty() {
            return Ok(0);
        }
        let record = Record::empty(&wanted.owner);
        first_run = Some(Run::begin_approved(parsed, cluster, wanted, record).await?);
        topic.create(cluster).await?;
    }

    let second_client = cluster.twin();
    let work = async {
        let record = Record::read(cluster, topic.name(), &wanted.owner).await?;
        // Only now that the records have been read is the topic known not to be an application's.
        topic.end_retention(cluster).await?;
        let run = match first_run {
            // No other run has come in between, so the approved plan still holds.
            Some(run) if record.is_empty() => run,
            _ => Run::begin_approved(parsed, cluster, wanted, record).await?,
        };
        run.carry_out(cluster).await
    };
    turns::in_turn(second_client, topic.name(), &wanted.owner, Box::pin(work)).await
}

/// One run of `plan` or `apply`, with its latest plan and what that plan is based on.
struct Run<'a> {
    parsed: &'a Parsed,
    wanted: &'a Wanted,
    record: Record,
    present: Present,
    plan: Plan,
}

impl<'a> Run<'a> {
    /// Reads the cluster, and makes and prints the first plan.
    async fn begin(
        parsed: &'a Parsed,
        cluster: &mut Cluster,
        wanted: &'a Wanted,
        mut record: Record,
    ) -> Result<Self, Failure> {
        record.take_from(parsed.values("take-from"), wanted);
        let present = read_present(cluster, wanted, &record).await?;
        let secrets = passwords::compare_all(cluster, wanted, &present).await;

        let plan = Plan::new(wanted, &present, &secrets, &record).map_err(Failure::new)?;
        say(&plan.text());
        Ok(Self { parsed, wanted, record, present, plan })
    }

    /// Like [`Self::begin`], but fails unless the plan may be carried out.
    async fn begin_approved(
        parsed: &'a Parsed,
        cluster: &mut Cluster,
        wanted: &'a Wanted,
        record: Record,
    ) -> Result<Self, Failure> {
        let run = Self::begin(parsed, cluster, wanted, record).await?;
        if let Err(mut failure) = run.approve(cluster).await {
            failure.why.push_str("\nNothing has changed.");
            return Err(failure);
        }
        Ok(run)
    }

    /// Fails unless the command line has the options that the steps need, such as `--prune`, and the
    /// cluster accepts a rehearsal of the steps.
    async fn approve(&self, cluster: &mut Cluster) -> Result<(), Failure> {
        let options = self.plan.lacking_options(|flag| self.parsed.has(flag));
        if !options.is_empty() {
            return Err(Failure::new(format!("these changes need {}.", command::list(options))));
        }

        // Vltava's brokers guard the default state topic themselves.
        let topic = state_topic_name(self.parsed);
        let is_guarded = self.present.is_vltava && topic == APPLIED_TOPIC;
        if !is_guarded && self.plan.steps.iter().any(|step| step.action == Action::Remove) {
            StateTopic::new(topic).check_writers(cluster).await?;
        }
        changing::fail_if_any(&self.rehearse(cluster).await?.denials)
    }

    /// Checks the steps without carrying them out. Fails if one of them would be refused for another
    /// reason than the user's permissions.
    async fn rehearse(&self, cluster: &mut Cluster) -> Result<Rehearsal, Failure> {
        let rehearsal = changing::rehearse(cluster, self.wanted, &self.plan).await?;
        limits::check(self.wanted, &self.present, &self.plan, &rehearsal.new_topics)
            .map_err(Failure::new)?;
        Ok(rehearsal)
    }

    /// Carries out the approved plan, and further plans until no step is left. Returns the exit code.
    async fn carry_out(mut self, cluster: &mut Cluster) -> Result<i32, Failure> {
        let topic = state_topic_name(self.parsed);
        for _ in 0..ROUNDS_MAX {
            // Record the changes first, so that a later run knows of them even if this one is killed.
            self.record.write(cluster, topic, &self.plan.during).await?;
            changing::carry_out(cluster, self.wanted, &self.plan).await?;

            (self.present, self.plan) = self.await_brokers(cluster).await?;
            if self.plan.steps.is_empty() {
                self.record.write(cluster, topic, &self.plan.after).await?;
                return Ok(self.exit_code());
            }
            say(&self.plan.text());
            self.approve(cluster).await?;
        }
        Err(Failure::new(
            "the cluster still differs from the files after several rounds: somebody else may \
             be changing the same things. Run the command again",
        ))
    }

    /// The exit code of `apply` when no step is left: [`DIFFERS`] if the files ask for more.
    fn exit_code(&self) -> i32 {
        // A file with nothing but an owner, and without `--prune`, asks for no removal. It only
        // leaves the owner's items to their other owners.
        let asks_for_removals = !self.wanted.entries.is_empty() || self.parsed.has("prune");
        let lacks_removals = asks_for_removals && !self.plan.left_to_others.is_empty();
        if lacks_removals || !self.plan.unmet.is_empty() { DIFFERS } else { 0 }
    }

    /// Reads the cluster after the steps, and plans what is left to do.
    async fn plan_again(&self, cluster: &mut Cluster) -> Result<(Present, Plan), Failure> {
        let present = read_present(cluster, self.wanted, &self.record).await?;
        // The steps have sent each secret that was not known to be in the cluster.
        let secrets =
            self.wanted.secrets.keys().map(|item| (item.clone(), Comparison::Same)).collect();
        let plan =
            Plan::new(self.wanted, &present, &secrets, &self.record).map_err(Failure::new)?;
        Ok((present, plan))
    }

    /// Waits until every broker shows the plan's steps, which have been carried out. Returns what the
    /// last of them shows, and the plan of what is left to do.
    async fn await_brokers(&self, cluster: &mut Cluster) -> Result<(Present, Plan), Failure> {
        let began = Instant::now();
        let mut confirmed = BTreeSet::new();
        let mut last_shown = None;
        loop {
            // Refresh the list of brokers, since one may have left, and find one that has not
            // confirmed yet.
            cluster.node_ids().await?;
            let unconfirmed = cluster.nodes().find(|node| !confirmed.contains(&node.id));
            let Some((id, address)) = unconfirmed.map(|node| (node.id, node.address())) else {
                return match last_shown {
                    Some(shown) => Ok(shown),
                    None => self.plan_again(cluster).await,
                };
            };

            match self.check_broker(cluster, &address).await {
                Ok(shown) => {
                    last_shown = Some(shown);
                    confirmed.insert(id);
                }
                // The broker lags, or cannot be reached. Both may pass.
                Err(_) if began.elapsed() < BROKER_WAIT_MAX => tokio::time::sleep(PAUSE).await,
                Err(Failure { why, .. }) => {
                    return Err(Failure::new(format!(
                        "broker {id} does not show the result: {why}"
                    )));
                }
            }
        }
    }

    /// Fails, and names a step, if the broker at `address` does not show all of the plan's steps yet.
    /// Otherwise returns the result of [`Self::plan_again`] there.
    async fn check_broker(
        &self,
        cluster: &mut Cluster,
        address: &str,
    ) -> Result<(Present, Plan), Failure> {
        // Plan again by what this broker says. If a step comes up again, the broker has not seen it.
        cluster.ask_only(Some(address.to_owned()));
        let planned = self.plan_again(cluster).await;
        cluster.ask_only(None);
        let (present, next_plan) = planned?;
        let done =
            BTreeSet::from_iter(self.plan.steps.iter().map(|step| (&step.item, &step.action)));
        let repeated =
            next_plan.steps.iter().find(|step| done.contains(&(&step.item, &step.action)));
        if let Some(step) = repeated {
            return Err(Failure::new(step.to_string()));
        }

        // Only a login shows a changed password. A broker learns the changes in their order, so the
        // last password stands for all.
        let last_change =
            self.plan.steps.iter().rfind(|step| step.action == Action::ChangePassword);
        if let Some(step) = last_change {
            let comparison = passwords::compare(cluster, address, self.wanted, &step.item).await;
            if comparison == Some(Comparison::Different) {
                return Err(Failure::new(step.to_string()));
            }
        }
        Ok((present, next_plan))
    }
}

/// Reads from the cluster what the files or the owner's notes name.
async fn read_present(
    cluster: &mut Cluster,
    wanted: &Wanted,
    record: &Record,
) -> Result<Present, Failure> {
    let named = wanted.places.keys().chain(record.own.keys()).collect();
    Ok(cluster.retry(async |cluster| Present::read(cluster, Some(&named)).await).await?)
}
