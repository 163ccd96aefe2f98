//! Replaces outdated pods where their StatefulSets do not (`OnDelete`). Unlike a rolling update, it stops a node only
//! while the whole cluster is healthy, and by an eviction, which keeps to the disruption budgets.
//!
//! This runs in the Helm chart's Jobs around an upgrade. The *plan* is the state that the chart's
//! values ask for, and the *record* is what earlier Jobs have noted of their changes.

use serde_json::Value;

use super::api::{PODS, SERVICES, exactly, name, text};
use super::plan::{Members, set_of};
use super::{Job, ensure, pods, until};
use crate::command::{Failure, list};
use crate::rolling::order::{self, Member};
use crate::rolling::waiting::Watcher;
use vltava_client::Cluster;
use vltava_tools::say;

/// Replaces the outdated pods that do not run. The cluster may need them to become healthy.
pub(super) async fn replace_stuck(job: &Job) -> Result<(), Failure> {
    let members = job.plan.members();
    let mut stuck = outdated(job).await?;
    stuck.retain(|pod| members.contains_key(name(pod)) && !pods::runs(pod));
    delete(job, &stuck).await
}

/// Deletes pods that do not work, and gives them some time to go: Helm's `--wait` gives up if it sees one.
pub(super) async fn delete(job: &Job, stuck: &[Value]) -> Result<(), Failure> {
    for pod in stuck {
        say(&format!("{} does not work, and is replaced\n", name(pod)));
        job.kubernetes.delete(PODS, name(pod), &exactly(pod)).await?;
    }
    job.try_for_a_while(async || {
        for pod in job.pods().await? {
            let is_old = stuck.iter().any(|old| exactly(old) == exactly(&pod));
            ensure(!is_old, || format!("{} still exists", name(&pod)))?;
        }
        Ok(())
    })
    .await;
    Ok(())
}

/// Waits until all pods have the planned settings. Each has the Job's whole time.
pub(super) async fn await_replaced(job: &Job) -> Result<(), Failure> {
    let mut left = outdated(job).await?.len();
    while left > 0 {
        left = until(job.timeout(), async || {
            let pods = outdated(job).await?;
            ensure(pods.len() < left, || {
                format!("not replaced yet: {}", list(pods.iter().map(name)))
            })?;
            Ok(pods.len())
        })
        .await?;
    }
    Ok(())
}

/// Gives an earlier upgrade some time to start or restart the controllers among `members`. Removing
/// a vote before that would be in vain, because a controller that starts takes its vote again.
pub(super) async fn await_steady(job: &Job, members: &Members) {
    job.try_for_a_while(async || {
        let sets = job.sets().await?;
        let pods = job.pods().await?;
        for (member, _) in members.iter().filter(|(_, member)| member.identity.controller) {
            let set = sets.iter().find(|set| name(set) == set_of(member));
            let is_steady = match pods.iter().find(|pod| name(pod) == member) {
                Some(pod) => is_steady(set, pod),
                // Its StatefulSet is about to create it.
                None => set.is_none(),
            };
            ensure(is_steady, || format!("{member} is about to start"))?;
        }
        Ok(())
    })
    .await;
}

/// Whether a pod is neither starting, nor about to be replaced by its StatefulSet `set`.
fn is_steady(set: Option<&Value>, pod: &Value) -> bool {
    let will_roll = set.is_some_and(|set| {
        set["spec"]["updateStrategy"]["type"] != "OnDelete" && !has_current_template(set, pod)
    });
    let has_crashed = pod["status"]["containerStatuses"][0]["restartCount"].as_u64() > Some(0);
    let is_starting = pod["spec"]["nodeName"].is_string() && !pods::is_ready(pod) && !has_crashed;
    !will_roll && !is_starting && pod["metadata"]["deletionTimestamp"].is_null()
}

/// Restarts the outdated pods one at a time, each when the cluster is healthy, in the order of
/// `vltava roll`. Returns when none is left.
pub(super) async fn replace_all(job: &Job, cluster: &mut Cluster) -> Result<(), Failure> {
    let members = job.plan.members();
    let mut watcher = Watcher { cluster, controllers: None, time_limit: job.timeout() };
    loop {
        // List the pods to replace anew in each round. Skip those that the plan has dropped.
        let mut pods = due(job).await?;
        pods.retain(|pod| members.contains_key(name(pod)));

        // `nodes` has the same order as `pods`. Choosing the next one needs no addresses.
        let nodes: Vec<_> = pods
            .iter()
            .filter_map(|pod| members.get(name(pod)))
            .map(|node| Member {
                id: node.id,
                host: String::new(),
                controller: None,
                votes: node.identity.controller,
            })
            .collect();
        if nodes.is_empty() {
            return Ok(());
        }

        let active_controller = watcher.await_healthy().await.map_err(Failure::new)?.active();
        let Some(index) = order::next(&nodes, active_controller) else { return Ok(()) };
        let pod = &pods[index];
        say(&format!("{} restarts\n", name(pod)));
        // The options evict exactly this pod, and not a later one of the same name.
        job.kubernetes.evict(name(pod), &exactly(pod)).await?;

        // The StatefulSet creates a pod of the same name, with another uid.
        until(job.timeout(), async || {
            let new = job.kubernetes.get(PODS, name(pod)).await?.unwrap_or_default();
            let is_new = new["metadata"]["uid"] != pod["metadata"]["uid"];
            ensure(is_new && pods::is_ready(&new), || format!("{} is not back", name(pod)))
        })
        .await?;
    }
}

/// Lists the pods that the Job must replace: outdated ones, unless their StatefulSets do that, and
/// those that are older than their Service, because they advertise the address of a former one.
async fn due(job: &Job) -> Result<Vec<Value>, Failure> {
    let outdated = outdated(job).await?;
    let mut due = if job.plan.evicts { outdated.clone() } else { Vec::new() };
    if job.plan.reads_services {
        for pod in job.pods().await? {
            if outdated.iter().any(|other| name(other) == name(&pod)) {
                continue;
            }
            let service = job.kubernetes.get(SERVICES, &format!("{}-external", name(&pod))).await?;
            if service.is_some_and(|service| created(&service) > created(&pod)) {
                due.push(pod);
            }
        }
    }
    Ok(due)
}

/// The creation time of an object, in a form that sorts by time.
fn created(object: &Value) -> &str {
    text(&object["metadata"]["creationTimestamp"])
}

/// Whether a pod was made from the present template of a StatefulSet.
fn has_current_template(set: &Value, pod: &Value) -> bool {
    set["status"]["updateRevision"] == pod["metadata"]["labels"]["controller-revision-hash"]
}

/// The pods that were made from an earlier template than that of their StatefulSet.
async fn outdated(job: &Job) -> Result<Vec<Value>, Failure> {
    let sets = until(job.timeout(), async || {
        let sets = job.sets().await?;
        for set in &sets {
            let is_seen = set["status"]["observedGeneration"] == set["metadata"]["generation"];
            ensure(is_seen, || format!("StatefulSet {} has no current status", name(set)))?;
        }
        Ok(sets)
    })
    .await?;
    let mut pods = job.pods().await?;
    pods.retain(|pod| !sets.iter().any(|set| has_current_template(set, pod)));
    Ok(pods)
}
