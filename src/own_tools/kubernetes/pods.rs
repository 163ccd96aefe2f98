//! Compares the pods that exist with the plan, and refuses changes that would break the cluster. Pure.
//!
//! This runs in the Helm chart's Job before an upgrade. The *plan* is the state that the chart's
//! values ask for. A *pool* is the nodes of one StatefulSet, and a *member* is the node of one pod.

use std::collections::BTreeSet;

use serde_json::Value;

use super::api::{items, name, text};
use super::ensure;
use super::plan::{self, Identity, Members, Plan, Pool};
use super::survey::State;
use crate::command::Failure;

/// The annotation of a pod that has the [`Identity`] of its pool.
const IDENTITY: &str = "vltava/identity";

/// Lists the nodes that exist, from both `sets` and `pods`: a StatefulSet may lack a pod for a moment,
/// and pods may outlive their StatefulSet.
pub(super) fn members(sets: &[Value], pods: &[Value]) -> Result<Members, Failure> {
    let mut members = Members::new();
    for set in sets {
        let replicas = set["spec"]["replicas"].as_i64().and_then(|count| count.try_into().ok());
        let pool = Pool {
            name: name(set).to_owned(),
            replicas: replicas.unwrap_or(1),
            identity: read_identity(name(set), &set["spec"]["template"])?,
            ..Pool::default()
        };
        members.extend(pool.members());
    }

    // What a pod says of itself replaces what its StatefulSet says.
    for pod in pods {
        if let Some(index) = plan::index(name(pod)) {
            let identity = read_identity(name(pod), pod)?;
            members.insert(name(pod).to_owned(), identity.member(index));
        }
    }
    Ok(members)
}

/// Reads the roles and the first node id of a pool from the annotation of a pod, or of a template for
/// pods. `object_name` is for the error.
fn read_identity(object_name: &str, pod: &Value) -> Result<Identity, Failure> {
    let annotation = text(&pod["metadata"]["annotations"][IDENTITY]);
    serde_json::from_str(annotation).map_err(|error| {
        Failure::new(format!("{object_name}: the annotation {IDENTITY} is wrong: {error}"))
    })
}

fn count_controllers(members: &Members) -> usize {
    members.values().filter(|member| member.identity.controller).count()
}

/// Returns the `existing` nodes that the plan removes. Fails if the plan changes the security protocol
/// between nodes, changes a pod's roles or id, reuses an id, or removes all controllers at once.
pub(super) fn leaving(plan: &Plan, existing: &Members) -> Result<Members, String> {
    let wanted = plan.members();
    let mut leaving = Members::new();
    for (pod, member) in existing {
        let old = &member.identity.protocol;
        let mut protocols = plan.pools.iter().map(|pool| &pool.identity.protocol);
        if let Some(new) = protocols.find(|new| *new != old) {
            return Err(format!(
                "tls.enabled or auth.enabled has changed: nodes with {new} could not reach those with {old}. If you \
                 mean it, {}",
                how_to_stop(plan, existing)
            ));
        }

        let id = member.id;
        let planned_for_pod = wanted.get(pod);
        let planned_with_id = wanted.iter().find(|(_, other)| other.id == id);
        match (planned_for_pod, planned_with_id) {
            (Some(same), _) if same == member => {}
            (Some(_), _) => {
                return Err(format!(
                    "the roles and the firstId of the pool of {pod} cannot change: add a new pool, and then set the \
                     replicas of the old one to 0"
                ));
            }
            (None, Some((other, _))) => {
                return Err(format!(
                    "{other} would get the id {id}, which {pod} has: give its pool another firstId"
                ));
            }
            (None, None) => {
                leaving.insert(pod.clone(), member.clone());
            }
        }
    }

    let controllers = count_controllers(existing);
    if controllers > 0 && controllers == count_controllers(&leaving) {
        return Err("all controllers would leave, and the metadata with them: add the new ones first, and remove the \
                    old ones in a second upgrade"
            .to_owned());
    }
    Ok(leaving)
}

/// The advice for a change that running nodes cannot follow. A selector would reach other clusters of the release.
pub(super) fn how_to_stop(plan: &Plan, existing: &Members) -> String {
    let sets: BTreeSet<_> = existing.keys().map(|pod| plan::set_of(pod)).collect();
    format!(
        "stop all nodes first, which keeps their data: {} delete statefulset --cascade=foreground {}",
        plan.kubectl(),
        Vec::from_iter(sets).join(" ")
    )
}

/// Fails if the nodes of this chart have another name than planned. `sets` and `pods` are those of
/// the whole release, which may have other clusters too.
pub(super) fn check_name(plan: &Plan, sets: &[Value], pods: &[Value]) -> Result<(), Failure> {
    let templates = sets.iter().map(|set| (name(set), &set["spec"]["template"]));
    let named_pods = pods.iter().map(|pod| (name(pod), pod));
    let (own, others): (Vec<_>, Vec<_>) =
        templates.chain(named_pods).partition(|(name, pod)| plan.owns(name, pod));
    for (other, pod) in others {
        // The pods of an earlier chart do not say which dependency has made them.
        let chart = pod["metadata"]["annotations"]["vltava/chart"].as_str();
        ensure(!own.is_empty() || chart.is_some_and(|chart| chart != plan.chart), || {
            format!(
                "name cannot change: {other} would be removed, and {} would be an empty cluster",
                plan.name
            )
        })?;
    }
    Ok(())
}

pub(super) fn is_ready(pod: &Value) -> bool {
    items(&pod["status"]["conditions"])
        .any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

/// Whether the container runs, other than for a moment between two crashes.
pub(super) fn runs(pod: &Value) -> bool {
    items(&pod["status"]["containerStatuses"])
        .filter(|container| container["name"] == "vltava")
        .any(|container| {
            container["state"]["running"].is_object()
                && (container["started"] == true || container["restartCount"] == 0)
        })
}

/// Whether a pod is of no use as it is, and the upgrade has a new template for it. The Job must delete
/// such a pod, because both a rolling update and Helm's `--wait` would wait for it to get ready.
pub(super) fn is_stuck(plan: &Plan, existing: &Members, state: &State, pod: &Value) -> bool {
    let pod_name = name(pod);
    let pool =
        plan.pools.iter().find(|pool| pool.members().any(|(planned, _)| planned == pod_name));
    let Some(template) = pool.map(|pool| &pool.template) else { return false };
    let Some(member) = existing.get(pod_name) else { return false };

    // Each pod has an annotation that identifies the template from which it was made.
    let is_outdated = pod["metadata"]["annotations"]["vltava/template"] != *template;
    let is_useless = match state {
        // No cluster has formed yet. The node waits for the controllers that it has read at its start,
        // so it must also restart if they change. Here it does not matter whether the pod is ready.
        State::Unformed => {
            return is_outdated
                || plan::controllers(existing) != plan::controllers(&plan.members());
        }
        State::Running(layout) if member.identity.broker => !layout.serves(member.id),
        // A controller is of use only while it follows the active one.
        State::Running(layout) => layout.voters.get(&member.id) != Some(&true),
        State::Unknown => false,
    };
    // The pod is stuck if it is outdated, is not being deleted already, and is not ready, either
    // because its node is of no use to the cluster, or because its container does not run.
    is_outdated
        && pod["metadata"]["deletionTimestamp"].is_null()
        && !is_ready(pod)
        && (is_useless || !runs(pod))
}
