//! Does to the release's objects in Kubernetes the things that Helm cannot do, or forgets.
//!
//! This runs in the Helm chart's Jobs around an upgrade. The *plan* is the state that the chart's
//! values ask for, and the *record* is what earlier Jobs have noted of their changes.

use serde_json::{Value, json};

use super::api::{BUDGETS, JOBS, PODS, SERVICES, SETS, items, name, text};
use super::plan::Members;
use super::{Job, ensure, pods, scaling, until};
use crate::command::Failure;
use vltava_client::Cluster;
use vltava_tools::say;

/// The label with the chart's `name`, which tells the clusters of one release apart.
const CLUSTER: &str = "vltava/cluster";

/// Fails if Kubernetes would refuse the change of a Service: if a planned node port belongs to
/// another Service, or if the class of a load balancer changes. Otherwise the upgrade would fail
/// halfway, after Helm has changed other objects.
pub(super) async fn check_services(job: &Job) -> Result<(), Failure> {
    // `external` are the planned Services that have a fixed node port or class.
    if job.plan.external.is_empty() {
        return Ok(());
    }
    // The empty selector lists all Services of the namespace.
    for service in job.kubernetes.list(SERVICES, "").await? {
        let spec = &service["spec"];
        let existing = name(&service);
        for (planned_name, wanted) in &job.plan.external {
            let is_same_service = planned_name == existing;
            let has_port = items(&spec["ports"]).any(|port| port["nodePort"] == wanted.node_port);
            ensure(is_same_service || !has_port, || {
                format!(
                    "{planned_name} would get the node port {}, which {existing} has: choose free ports",
                    wanted.node_port
                )
            })?;

            let changes_class = is_same_service
                && spec["type"] == "LoadBalancer"
                && !wanted.class.is_empty()
                && text(&spec["loadBalancerClass"]) != wanted.class;
            ensure(!changes_class, || {
                format!(
                    "the loadBalancerClass of {existing} cannot change: upgrade without external.enabled first"
                )
            })?;
        }
    }
    Ok(())
}

/// Ends the second Job of an earlier upgrade. It would work towards its own values, and remove the new nodes.
pub(super) async fn end_earlier_job(job: &Job) -> Result<(), Failure> {
    let earlier = format!("{}-finish", job.plan.name);
    until(job.timeout(), async || {
        if job.kubernetes.get(JOBS, &earlier).await?.is_none() {
            return Ok(());
        }
        job.kubernetes.delete(JOBS, &earlier, &json!({"propagationPolicy": "Foreground"})).await?;
        Err(Failure::new(format!("the Job {earlier} of an earlier upgrade still exists")))
    })
    .await
}

/// Labels the pods of an earlier chart, so that the new Services and budgets select them.
pub(super) async fn label_pods(job: &Job, pods: &[Value]) -> Result<(), Failure> {
    let members = job.plan.members();
    let change = json!({"metadata": {"labels": {CLUSTER: job.plan.name}}});
    for pod in pods.iter().filter(|pod| members.contains_key(name(pod))) {
        if pod["metadata"]["labels"][CLUSTER].is_null() {
            job.kubernetes.patch(PODS, name(pod), &change).await?;
        }
    }
    Ok(())
}

/// Deletes the objects that only a failed revision had. Helm overlooks them, because it compares new
/// values with the last revision that succeeded. Their nodes first hand over their replicas and votes.
pub(super) async fn remove_leftovers(job: &Job, cluster: &mut Cluster) -> Result<(), Failure> {
    // Find the StatefulSets and the pods that the plan does not have, and decommission their nodes.
    let members = job.plan.members();
    let mut sets = job.sets().await?;
    let mut pods = job.pods().await?;
    let planned_sets: Vec<_> = job.plan.pools.iter().map(|pool| pool.name.as_str()).collect();
    sets.retain(|set| !planned_sets.contains(&name(set)));
    // A pod has no owner if the upgrade that was to replace its StatefulSet has failed.
    pods.retain(|pod| {
        !members.contains_key(name(pod))
            && items(&pod["metadata"]["ownerReferences"]).next().is_none()
    });
    let leaving: Members = pods::members(&sets, &pods)?;
    if !leaving.is_empty() {
        scaling::check_decommission(job, cluster, &leaving).await?;
        scaling::decommission(job, cluster, &leaving).await?;
    }

    // Add the cluster's Services and disruption budgets that the plan does not have. A person's
    // copy of such an object has the same labels, so take only those that a template has made.
    let labels = job.plan.labels.iter().map(|(key, value)| format!("{key}={value},"));
    let selector = format!("{}{CLUSTER}={}", labels.collect::<String>(), job.plan.name);
    let mut leftovers = vec![(SETS, sets), (PODS, pods)];
    for (kind, wanted) in [(SERVICES, &job.plan.services), (BUDGETS, &job.plan.budgets)] {
        let mut objects = job.kubernetes.list(kind, &selector).await?;
        objects.retain(|object| is_from_template(object) && !wanted.contains(name(object)));
        leftovers.push((kind, objects));
    }

    let mut forbidden = Vec::new();
    for (kind, objects) in leftovers {
        for object in objects {
            let (_, plural) = kind;
            let named = format!("{plural}/{}", name(&object));
            if job.kubernetes.delete_if_allowed(kind, &object).await? {
                say(&format!("{named} is left from an earlier revision, and is deleted\n"))
            } else {
                forbidden.push(named)
            }
        }
    }
    ensure(forbidden.is_empty(), || {
        format!(
            "a failed revision has left objects whose names the Job's Role lacks. Their nodes have handed everything \
             over. Run this, and upgrade again: {} delete {}",
            job.plan.kubectl(),
            forbidden.join(" ")
        )
    })
}

/// Whether a template has made this object. A person's copy of one has its labels too, but another name.
fn is_from_template(object: &Value) -> bool {
    object["metadata"]["labels"]["vltava/object"] == name(object)
}
