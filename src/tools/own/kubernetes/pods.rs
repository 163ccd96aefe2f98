//! Compares the pods that exist with the plan, and refuses changes that would break the cluster. Pure.

use serde_json::Value;

use super::api::{name, text};
use super::plan::{self, Identity, Members, Plan, Pool};
use crate::own::command::Failure;

/// The annotation of a pod that has the [`Identity`] of its pool.
const IDENTITY: &str = "vltava/identity";

/// The nodes that exist. A StatefulSet may lack a pod for a moment, and pods may outlive their StatefulSet.
pub(super) fn members(sets: &[Value], pods: &[Value]) -> Result<Members, Failure> {
    let identity = |object: &Value, pod: &Value| {
        let annotation = text(&pod["metadata"]["annotations"][IDENTITY]);
        serde_json::from_str::<Identity>(annotation).map_err(|error| {
            Failure::new(format!("{}: the annotation {IDENTITY} is wrong: {error}", name(object)))
        })
    };
    let mut members = Members::new();
    for set in sets {
        let replicas = set["spec"]["replicas"].as_i64().and_then(|count| count.try_into().ok());
        let pool = Pool {
            name: name(set).to_owned(),
            replicas: replicas.unwrap_or(1),
            size: String::new(),
            identity: identity(set, &set["spec"]["template"])?,
        };
        members.extend(pool.members());
    }
    for pod in pods {
        if let Some(index) = plan::index(name(pod)) {
            members.insert(name(pod).to_owned(), identity(pod, pod)?.member(index));
        }
    }
    Ok(members)
}

/// The nodes that the plan removes. The error says why the cluster cannot change to the plan.
pub(super) fn leaving(plan: &Plan, existing: &Members) -> Result<Members, String> {
    let (wanted, mut leaving) = (plan.members(), Members::new());
    for (pod, member) in existing {
        let old = &member.identity.protocol;
        let mut protocols = plan.pools.iter().map(|pool| &pool.identity.protocol);
        if let Some(new) = protocols.find(|new| *new != old) {
            return Err(format!(
                "tls.enabled or auth.enabled has changed: nodes with {new} could not reach those with {old}. If you \
                 mean it, stop all nodes first, which keeps their data: kubectl delete statefulset \
                 --cascade=foreground -l {}",
                plan.selector
            ));
        }
        let id = member.id;
        match (wanted.get(pod), wanted.iter().find(|(_, other)| other.id == id)) {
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
            (None, None) => drop(leaving.insert(pod.clone(), member.clone())),
        }
    }
    let controllers = |all: &Members| all.values().filter(|one| one.identity.controller).count();
    if controllers(existing) > 0 && controllers(existing) == controllers(&leaving) {
        return Err("all controllers would leave, and the metadata with them: add the new ones first, and remove the \
                    old ones in a second upgrade"
            .to_owned());
    }
    Ok(leaving)
}
