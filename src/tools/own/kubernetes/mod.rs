//! `vltava kubernetes`: the work that the templates of the Helm chart in `config/helm` cannot do.
//!
//! `node` starts the node of a pod. The Jobs before and after an upgrade read a `plan`, and compare it with the
//! `pods` that exist. `disks`, `scaling`, `evicting`, `users` and `topics` each bring one thing in line with it.
//!
//! Each step can be repeated after a failure. None deletes a topic or a volume.

mod api;
mod disks;
mod evicting;
mod node;
mod plan;
mod pods;
mod scaling;
#[cfg(test)]
mod tests;
mod topics;
mod users;

use std::time::{Duration, Instant};

use super::command::{self, Failure};
use crate::argparse::Parsed;
use crate::help::commands::nodes::KUBERNETES as TOOL;
use crate::{complain, tool};
use api::Kubernetes;
use plan::Plan;
use vltava_client::Cluster;

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(500);
/// How long a request to the cluster is retried.
const REQUEST_MAX: Duration = Duration::from_secs(30);

/// Runs the command and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    command::execute(&TOOL, args, async |parsed| {
        let step = async {
            match parsed.arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
                ["node"] => node::start(parsed).await,
                ["prepare"] => prepare(&Job::new(parsed)?).await,
                ["finish"] => finish(&Job::new(parsed)?).await,
                _ => Err(Failure::misread("name one step: node, prepare or finish")),
            }
        };
        // The first process of a container ignores the signals that it does not handle.
        tokio::select! {
            outcome = Box::pin(step) => outcome.map(|()| 0),
            code = tool::interrupted() => Ok(code),
        }
    })
}

/// Everything that the steps of a Job work with.
struct Job {
    plan: Plan,
    kubernetes: Kubernetes,
    command_config: Option<String>,
}

impl Job {
    fn new(parsed: &Parsed) -> Result<Self, Failure> {
        let path = parsed.value("plan").ok_or_else(|| Failure::misread("--plan is missing"))?;
        let unread = |why: String| Failure::new(format!("{path}: {why}"));
        let bytes = std::fs::read(path).map_err(|error| unread(error.to_string()))?;
        let plan = serde_json::from_slice(&bytes).map_err(|error| unread(error.to_string()))?;
        let command_config = parsed.value("command-config").map(str::to_owned);
        Ok(Self { plan, kubernetes: Kubernetes::of_pod()?, command_config })
    }

    /// A client of the nodes at `servers`. It is made late: before an installation its files do not exist.
    fn client(&self, servers: &str) -> Result<Cluster, Failure> {
        let properties = self.command_config.as_deref().map(tool::properties_of).transpose()?;
        Ok(tool::cluster(servers, &properties.unwrap_or_default(), "helm")?.within(REQUEST_MAX))
    }

    /// The longest wait for one thing.
    fn timeout(&self) -> Duration {
        Duration::from_secs(self.plan.timeout_seconds.into())
    }
}

/// The steps before an upgrade. They need the cluster only if nodes leave, so an upgrade can repair a broken one.
async fn prepare(job: &Job) -> Result<(), Failure> {
    job.plan.check_settings().map_err(Failure::new)?;
    let sets = job.kubernetes.list(api::SETS, &job.plan.selector).await?;
    let pods = job.kubernetes.list(api::PODS, &job.plan.selector).await?;
    let leaving = pods::leaving(&job.plan, &pods::members(&sets, &pods)?).map_err(Failure::new)?;
    users::make_passwords(job).await?;
    disks::enlarge_claims(job).await?;
    if !leaving.is_empty() {
        scaling::release(job, &mut job.client(&job.plan.brokers)?, &leaving).await?;
    }
    disks::release_sets(job, &sets).await
}

/// The steps after an upgrade.
async fn finish(job: &Job) -> Result<(), Failure> {
    let cluster = &mut job.client(&job.plan.brokers)?;
    if job.plan.evicts {
        evicting::replace_stuck(job).await?;
    }
    scaling::await_members(job, cluster).await?;
    scaling::unregister_departed(job, cluster).await?;
    if job.plan.evicts {
        evicting::replace_all(job, cluster).await?;
    }
    users::apply(job, cluster).await?;
    topics::apply_default(job, cluster).await?;
    topics::apply(job, cluster).await?;
    scaling::fill_new_brokers(job, cluster).await
}

/// Repeats `attempt` until it succeeds, and prints each new reason why it does not. Returns the last one after `limit`.
async fn until<T>(
    limit: Duration,
    mut attempt: impl AsyncFnMut() -> Result<T, Failure>,
) -> Result<T, Failure> {
    let (began, mut printed) = (Instant::now(), String::new());
    loop {
        match attempt().await {
            Err(failure) if began.elapsed() < limit => {
                if failure.why != printed {
                    complain(&format!("waiting: {}\n", failure.why));
                    printed = failure.why;
                }
                tokio::time::sleep(PAUSE).await;
            }
            outcome => return outcome,
        }
    }
}

/// Fails with `why` unless the condition holds.
fn ensure(condition: bool, why: impl FnOnce() -> String) -> Result<(), Failure> {
    if condition { Ok(()) } else { Err(Failure::new(why())) }
}
