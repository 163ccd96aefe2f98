//! `vltava kubernetes`: the work that the templates of the Helm chart in `config/helm` cannot do.
//!
//! `node` starts the node of a pod. The Jobs before and after an upgrade read a `plan`, which the
//! chart renders from its values, and the `record`, in which earlier Jobs have noted their changes.
//! To *decommission* a node is to move its replicas and its vote away. Read `prepare` and `finish`
//! below first: each other file checks one thing, or brings it in line with the plan.
//!
//! * A Job may end at any moment, and the next one may have other values. So a change is recorded before it is made.
//! * The first Job makes all of its checks before its first change. Neither fails for a thing that cannot shrink.
//! * No step deletes a topic or a volume, or touches another cluster of the same release.

mod api;
mod configs;
pub(super) mod disks;
mod evicting;
mod factors;
mod moves;
mod node;
mod objects;

mod passwords;
mod plan;
mod pods;
mod record;
mod scaling;
mod survey;
#[cfg(test)]
mod tests;
mod topics;
mod users;

use std::cell::RefCell;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::command::{self, Failure};
use api::Kubernetes;
use plan::{Members, Plan};
use record::Record;
use survey::{Found, State};
use vltava_client::admin::quorum;
use vltava_client::{Cluster, release};
use vltava_tools::argparse::Parsed;
use vltava_tools::help::commands::nodes::KUBERNETES as TOOL;
use vltava_tools::{complain, tool};

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(500);
/// How long a request to the cluster is retried.
const REQUEST_MAX: Duration = Duration::from_secs(30);
/// The longest wait for something that may never happen.
const PATIENCE_MAX: Duration = Duration::from_secs(60);

/// Runs the command and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    command::execute(&TOOL, args, async |parsed| {
        let step = async {
            match parsed.arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
                ["node"] => node::start(parsed).await,
                ["prepare"] => Box::pin(prepare(&Job::new(parsed)?)).await,
                ["finish"] => Box::pin(finish(&Job::new(parsed)?)).await,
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
    record: RefCell<Record>,
}

impl Job {
    fn new(parsed: &Parsed) -> Result<Self, Failure> {
        let path = parsed.value("plan").ok_or_else(|| Failure::misread("--plan is missing"))?;
        let unread = |why: String| Failure::new(format!("{path}: {why}"));
        let bytes = vltava_tools::user_file::read(path)?;
        let plan = serde_json::from_slice(&bytes).map_err(|error| unread(error.to_string()))?;
        let command_config = parsed.value("command-config").map(str::to_owned);
        let kubernetes = Kubernetes::for_pod()?;
        let plan = Plan { namespace: kubernetes.namespace.clone(), ..plan };
        Ok(Self { plan, kubernetes, command_config, record: RefCell::default() })
    }

    /// Loads the record of earlier Jobs.
    async fn read_record(&self) -> Result<(), Failure> {
        self.record.replace(Record::read(&self.kubernetes, &self.plan).await?);
        Ok(())
    }

    fn record(&self) -> Record {
        self.record.borrow().clone()
    }

    /// Changes the record, and stores it.
    async fn note(&self, change: impl FnOnce(&mut Record)) -> Result<(), Failure> {
        let mut record = self.record();
        change(&mut record);
        if record != self.record() {
            record.write(&self.kubernetes, &self.plan).await?;
        }
        self.record.replace(record);
        Ok(())
    }

    /// The StatefulSets of this cluster.
    async fn sets(&self) -> Result<Vec<Value>, Failure> {
        let mut sets = self.kubernetes.list(api::SETS, &self.plan.selector).await?;
        sets.retain(|set| self.plan.owns(api::name(set), &set["spec"]["template"]));
        Ok(sets)
    }

    /// The pods of this cluster's nodes.
    async fn pods(&self) -> Result<Vec<Value>, Failure> {
        let mut pods = self.kubernetes.list(api::PODS, &self.plan.selector).await?;
        pods.retain(|pod| self.plan.owns(api::name(pod), pod));
        Ok(pods)
    }

    fn properties(&self) -> Result<Vec<(String, String)>, Failure> {
        Ok(self
            .command_config
            .as_deref()
            .map(tool::read_properties)
            .transpose()?
            .unwrap_or_default())
    }

    /// Creates a client of the nodes at `servers`. That is done only when one is needed, because
    /// before an installation the files that it reads do not exist.
    fn client(&self, servers: &str) -> Result<Cluster, Failure> {
        Ok(tool::cluster(servers, &self.properties()?, "helm")?.within(REQUEST_MAX))
    }

    fn controllers(&self) -> Result<Cluster, Failure> {
        Ok(self.client(&self.plan.controllers)?.for_controllers())
    }

    /// The longest wait for one thing.
    fn timeout(&self) -> Duration {
        Duration::from_secs(self.plan.timeout_seconds.into())
    }

    fn patience(&self) -> Duration {
        self.timeout().min(PATIENCE_MAX)
    }

    /// Retries `attempt` for a while, and gives up silently. It is for things that the Job can do
    /// without.
    async fn try_for_a_while(&self, attempt: impl AsyncFnMut() -> Result<(), Failure>) {
        drop(until(self.patience(), attempt).await);
    }
}

/// The Job before an upgrade: checks that the cluster can follow the plan, and then empties the nodes
/// that leave, grows disks and removes pods that are stuck.
///
/// It needs a working cluster only if nodes leave, so that an upgrade can repair a broken one.
async fn prepare(job: &Job) -> Result<(), Failure> {
    let upgrade = check_upgrade(job).await?;
    make_ready_for_upgrade(job, upgrade).await
}

/// What the checks before an upgrade have found.
struct CheckedUpgrade {
    /// The objects that exist in Kubernetes.
    found: Found,
    /// The existing nodes that the plan does not have.
    leaving: Members,
    state: State,
    /// Whether nodes leave that may have replicas or a vote to hand over.
    must_decommission: bool,
    /// A client of the cluster, if it runs.
    running_cluster: Option<Cluster>,
}

/// Fails if the cluster cannot follow the plan. Changes nothing.
async fn check_upgrade(job: &Job) -> Result<CheckedUpgrade, Failure> {
    let plan = &job.plan;
    configs::check(plan).map_err(Failure::new)?;
    job.read_record().await?;
    let found = Found::read(job).await?;
    let leaving = pods::leaving(plan, &found.members).map_err(Failure::new)?;
    disks::check(plan, &found, &job.record())?;
    passwords::check(job, &found.members).await?;
    objects::check_services(job).await?;

    // The topics can be checked against the cluster only if it runs.
    let state = survey::state(job, &found, &leaving).await?;
    let mut running_cluster =
        if matches!(state, State::Running(_)) { Some(job.client(&plan.brokers)?) } else { None };
    if let Some(cluster) = &mut running_cluster
        && let Some(id) = release::outdated_brokers(cluster).await.unwrap_or_default().first()
    {
        let text = format!(
            "broker {id} runs a Vltava older than 0.5.0: upgrade to the chart of 0.5.0 first"
        );
        return Err(Failure::new(text));
    }
    topics::check(job, running_cluster.as_mut()).await?;

    // Nodes that have never formed a cluster have nothing to hand over.
    let is_unformed = matches!(state, State::Unformed);
    let must_decommission = !leaving.is_empty() && !is_unformed;
    if must_decommission {
        scaling::check_decommission(job, &mut job.client(&plan.brokers)?, &leaving).await?;
    }

    let is_dry_run = true;
    disks::enlarge_claims(job, &found, is_dry_run).await?;
    Ok(CheckedUpgrade { found, leaving, state, must_decommission, running_cluster })
}

/// Makes the changes that must come before Helm's own: creates Secrets, grows disks, empties the
/// nodes that leave, and deletes the pods that would hold up the upgrade.
async fn make_ready_for_upgrade(job: &Job, upgrade: CheckedUpgrade) -> Result<(), Failure> {
    let plan = &job.plan;
    let CheckedUpgrade { found, leaving, mut state, must_decommission, running_cluster } = upgrade;

    // The second Job of an earlier upgrade may still run, and would work towards its own values.
    objects::end_earlier_job(job).await?;
    // That Job may have written the record until it ended.
    job.read_record().await?;
    job.note(|record| {
        record_charts_min_in_sync(job, record, &found.members, running_cluster.is_some());
        // Note which node has written, or will write, each volume.
        for (pod, member) in found.members.clone().into_iter().chain(plan.members()) {
            record.departed.remove(&pod);
            record.volumes.insert(pod, member);
        }
    })
    .await?;

    // Create the missing Secrets, each with a random password.
    passwords::make(job).await?;
    let is_dry_run = false;
    disks::enlarge_claims(job, &found, is_dry_run).await?;
    if must_decommission {
        scaling::decommission(job, &mut job.client(&plan.brokers)?, &leaving).await?;
        state = survey::state(job, &found, &leaving).await?;
    }

    // Label the pods of an earlier chart, so that the new Services and budgets select them.
    let all_pods = job.pods().await?;
    objects::label_pods(job, &all_pods).await?;

    // Delete the pods that a rolling update would never replace, because they never get ready.
    // First delete, without their pods, the StatefulSets that would recreate such a pod as it was,
    // or whose claim template has another size than planned. The upgrade creates them again.
    let stuck_pods: Vec<_> = all_pods
        .into_iter()
        .filter(|pod| pods::is_stuck(plan, &found.members, &state, pod))
        .collect();
    disks::release_sets(job, &found.sets, &stuck_pods).await?;
    evicting::delete(job, &stuck_pods).await
}

/// Records which value of the cluster's `min.insync.replicas` may come from the chart. A later step
/// replaces such a value, but keeps one that a person has set.
fn record_charts_min_in_sync(job: &Job, record: &mut Record, existing: &Members, is_running: bool) {
    let broker_count = plan::brokers(existing).len();
    // Each Job records the volumes, so a record without any is new.
    let is_new_record = record.volumes.is_empty();
    if is_new_record && broker_count > 0 {
        record.min_in_sync.insert(configs::usual_min_in_sync(broker_count));
    } else if !is_running {
        // A cluster takes the value from the nodes' files at its first start.
        record.min_in_sync.extend(topics::planned_min_in_sync(job));
    }
}

/// The Job after an upgrade: applies users and topics, waits for the new nodes, removes the old ones,
/// and moves replicas. A user or a topic that fails holds up nothing else.
async fn finish(job: &Job) -> Result<(), Failure> {
    job.read_record().await?;
    let cluster = &mut job.client(&job.plan.brokers)?;
    // With `evicts`, the StatefulSets leave it to this Job to replace outdated pods. Begin with those
    // that do not run, since the cluster may need them to become healthy.
    if job.plan.evicts {
        evicting::replace_stuck(job).await?;
    }
    // Wait until a controller is active.
    until(job.timeout(), async || Ok(quorum::describe(cluster).await?)).await?;

    // Users and topics come first: a rollback of a retention or of an ACL cannot wait for pods and
    // moves. Topics and partitions are not created before all brokers are there. So if any is
    // missing, this attempt fails on purpose, and the second one creates it.
    let users = users::apply(job, cluster).await;
    let may_create = false;
    let topics = topics::apply(job, cluster, may_create).await;
    let mut outcomes = UsersAndTopics { users, topics };

    let nodes_outcome = Box::pin(settle_cluster(job, cluster, &mut outcomes)).await;
    combine_failures([nodes_outcome, outcomes.users, outcomes.topics])
}

/// The outcomes of the latest attempts to apply the plan's users and topics.
struct UsersAndTopics {
    users: Result<(), Failure>,
    topics: Result<(), Failure>,
}

impl UsersAndTopics {
    /// Applies again what has failed, and this time creates the missing topics and partitions. Fails
    /// only if the outdated pods are not replaced in time.
    async fn retry_failed(&mut self, job: &Job, cluster: &mut Cluster) -> Result<(), Failure> {
        if self.users.is_err() {
            self.users = users::apply(job, cluster).await;
        }
        if self.topics.is_err() {
            // A topic may need the new settings of the nodes, and takes its defaults from them.
            evicting::await_replaced(job).await?;
            let may_create = true;
            self.topics = topics::apply(job, cluster, may_create).await;
        }
        Ok(())
    }
}

/// Brings the nodes and then the replicas in line with the plan. In between, when all nodes are
/// there, the users and topics that have failed get their second attempt.
async fn settle_cluster(
    job: &Job,
    cluster: &mut Cluster,
    outcomes: &mut UsersAndTopics,
) -> Result<(), Failure> {
    // The default `min.insync.replicas` may fall at once, but rise only after the moves.
    let may_rise = false;
    topics::apply_default(job, cluster, may_rise).await?;

    // Wait for the planned nodes to join. Then delete the objects that a failed revision has left,
    // and unregister the nodes that the plan has dropped.
    scaling::await_members(job, cluster).await?;
    objects::remove_leftovers(job, cluster).await?;
    scaling::unregister_departed(job, cluster).await?;
    let leaving_brokers = plan::Ids::new();
    moves::take_over(job, cluster, &leaving_brokers).await?;
    // Restart the outdated pods, and record the nearly empty brokers, which are filled below.
    evicting::replace_all(job, cluster).await?;
    scaling::note_new_brokers(job, cluster).await?;

    outcomes.retry_failed(job, cluster).await?;

    // Give the topics their replication factors, and the new brokers their share of replicas.
    combine_failures([
        factors::apply(job, cluster).await,
        scaling::fill_new_brokers(job, cluster).await,
    ])?;
    let may_rise = true;
    topics::apply_default(job, cluster, may_rise).await
}

/// Repeats `attempt` until it succeeds, and prints each new reason why it does not. After `limit` it
/// returns the last failure.
async fn until<T>(
    limit: Duration,
    mut attempt: impl AsyncFnMut() -> Result<T, Failure>,
) -> Result<T, Failure> {
    let began = Instant::now();
    let mut printed = String::new();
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

/// Fails with the reasons of all steps that have failed.
fn combine_failures(
    outcomes: impl IntoIterator<Item = Result<(), Failure>>,
) -> Result<(), Failure> {
    let reasons: Vec<_> =
        outcomes.into_iter().filter_map(|outcome| Some(outcome.err()?.why)).collect();
    ensure(reasons.is_empty(), || reasons.join("\n"))
}

/// Fails with `why` unless the condition holds.
fn ensure(condition: bool, why: impl FnOnce() -> String) -> Result<(), Failure> {
    if condition { Ok(()) } else { Err(Failure::new(why())) }
}
