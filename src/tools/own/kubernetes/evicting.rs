//! Replaces outdated pods where their StatefulSets do not (`OnDelete`). Unlike a rolling update, it stops a node only
//! while the whole cluster is healthy, and by an eviction, which keeps to the disruption budgets.

use serde_json::{Value, json};

use super::api::{PODS, SETS, items, name, text};
use super::{Job, ensure, until};
use crate::own::command::Failure;
use crate::own::rolling::order::{self, Member};
use crate::own::rolling::waiting::Watcher;
use crate::say;
use vltava_client::Cluster;

/// Replaces the outdated pods that do not run. The cluster may need them to become healthy.
pub(super) async fn replace_stuck(job: &Job) -> Result<(), Failure> {
    for pod in outdated(job).await? {
        let mut containers = items(&pod["status"]["containerStatuses"]);
        if !containers.any(|container| container["state"]["running"].is_object()) {
            say(&format!("{} does not run, and is replaced\n", name(&pod)));
            job.kubernetes.delete(PODS, name(&pod), &only(&pod)).await?;
        }
    }
    Ok(())
}

/// Replaces all outdated pods, in the order of `vltava roll`.
pub(super) async fn replace_all(job: &Job, cluster: &mut Cluster) -> Result<(), Failure> {
    let members = job.plan.members();
    let mut watcher = Watcher { cluster, controllers: None, time_limit: job.timeout() };
    loop {
        let mut pods = outdated(job).await?;
        pods.retain(|pod| members.contains_key(name(pod)));
        let nodes = pods.iter().filter_map(|pod| members.get(name(pod))).map(|node| Member {
            id: node.id,
            host: String::new(),
            controller: None,
            votes: node.identity.controller,
        });
        let nodes: Vec<_> = nodes.collect();
        if nodes.is_empty() {
            return Ok(());
        }
        let active = watcher.await_healthy().await.map_err(Failure::new)?.active();
        let Some(next) = order::next(&nodes, active) else { return Ok(()) };
        let pod = &pods[next];
        say(&format!("{} restarts\n", name(pod)));
        job.kubernetes.evict(name(pod), &only(pod)).await?;
        until(job.timeout(), async || {
            let new = job.kubernetes.get(PODS, name(pod)).await?.unwrap_or_default();
            let is_ready = items(&new["status"]["conditions"])
                .any(|condition| condition["type"] == "Ready" && condition["status"] == "True");
            let is_new = new["metadata"]["uid"] != pod["metadata"]["uid"];
            ensure(is_new && is_ready, || format!("{} is not back", name(pod)))
        })
        .await?;
    }
}

/// The options that delete this pod, and no later one of its name.
fn only(pod: &Value) -> Value {
    json!({"preconditions": {"uid": pod["metadata"]["uid"]}})
}

/// The pods that were made from an earlier template than that of their StatefulSet.
async fn outdated(job: &Job) -> Result<Vec<Value>, Failure> {
    let sets = until(job.timeout(), async || {
        let sets = job.kubernetes.list(SETS, &job.plan.selector).await?;
        for set in &sets {
            let is_seen = set["status"]["observedGeneration"] == set["metadata"]["generation"];
            ensure(is_seen, || format!("StatefulSet {} has no current status", name(set)))?;
        }
        Ok(sets)
    })
    .await?;
    let mut pods = job.kubernetes.list(PODS, &job.plan.selector).await?;
    pods.retain(|pod| {
        let revision = text(&pod["metadata"]["labels"]["controller-revision-hash"]);
        sets.iter().all(|set| text(&set["status"]["updateRevision"]) != revision)
    });
    Ok(pods)
}
