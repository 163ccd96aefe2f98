//! Enlarges disks, and refuses a plan that does not fit those that exist.
//!
//! The claim template of a StatefulSet cannot change, so the claims are patched one by one, and the StatefulSet is
//! deleted without its pods. The upgrade then creates it again.
//!
//! This runs in the Helm chart's Jobs around an upgrade. The *plan* is the state that the chart's
//! values ask for, and the *record* is what earlier Jobs have noted of their changes.

use serde_json::{Value, json};

use super::api::{CLAIMS, SETS, name, text};
use super::plan::{self, Plan};
use super::record::Record;
use super::survey::Found;
use super::{Job, ensure, until};
use crate::command::{Failure, list};
use vltava_tools::say;

/// Fails if the plan does not fit the volumes that exist, which is so in three cases:
///
/// 1. It changes the storage class of a pool, which is the nodes of one StatefulSet.
/// 2. It starts a pod on an old volume that another node has written.
/// 3. All nodes are stopped, and it would leave a volume with data unused.
///
/// `found` has the objects that exist in Kubernetes. A *member* is the node of one pod.
pub(super) fn check(plan: &Plan, found: &Found, record: &Record) -> Result<(), Failure> {
    check_storage_classes(plan, found)?;
    check_volume_owners(plan, found, record)?;
    if found.members.is_empty() {
        check_all_data_is_used(plan, found, record)?;
    }
    Ok(())
}

/// Fails if the plan changes the storage class of an existing StatefulSet.
fn check_storage_classes(plan: &Plan, found: &Found) -> Result<(), Failure> {
    for pool in &plan.pools {
        let Some(set) = found.sets.iter().find(|set| name(set) == pool.name) else { continue };
        // The class in the StatefulSet's claim template.
        let class = text(&template(set)["spec"]["storageClassName"]);
        ensure(pool.class == class, || {
            format!(
                "the storage.className of {} cannot change: add a new pool, and then set the replicas of the old one \
                 to 0. {}",
                pool.name,
                plan.how_to_begin_again()
            )
        })?;
    }
    Ok(())
}

/// Fails unless each pod that starts again on an old volume is the node that has written it.
fn check_volume_owners(plan: &Plan, found: &Found, record: &Record) -> Result<(), Failure> {
    let planned = plan.members();
    for (pod, new) in
        planned.iter().filter(|(pod, _)| !found.members.contains_key(*pod) && found.has_volume(pod))
    {
        let Some(old) = record.volumes.get(pod) else { continue };
        let is_same_node = old.id == new.id;
        let has_same_roles = old.identity.broker == new.identity.broker
            && old.identity.controller == new.identity.controller;
        // A node that has left the cluster may come back with other roles.
        ensure(is_same_node && (has_same_roles || record.departed.contains(pod)), || {
            format!(
                "the claim data-{pod} belongs to node {}: its pool must keep its roles and its firstId",
                old.id
            )
        })?;
    }
    Ok(())
}

/// Fails if the plan has no pod for a volume with data. While no node exists, nothing could move
/// that data to another volume.
fn check_all_data_is_used(plan: &Plan, found: &Found, record: &Record) -> Result<(), Failure> {
    let planned = plan.members();
    let mut unused = Vec::new();
    for claim in &found.claims {
        let pod = name(claim).strip_prefix("data-").unwrap_or_default();
        // Without a record of the volumes, every claim of this cluster may have data.
        let has_data = if record.volumes.is_empty() {
            plan.has_release_labels(claim) && plan.owns(pod, claim)
        } else {
            record.volumes.contains_key(pod) && !record.departed.contains(pod)
        };
        if has_data && !planned.contains_key(pod) && found.has_volume(pod) {
            unused.push(name(claim));
        }
    }
    ensure(unused.is_empty(), || {
        format!(
            "no pod would use the claims {}, and nothing can move off stopped nodes: start with the former pools, and \
             shrink them afterwards. Delete the claims only if their nodes have left the cluster, or it has never run",
            list(&unused)
        )
    })
}

/// Requests the planned size for each PersistentVolumeClaim that is smaller. No claim gets smaller.
/// With `is_dry_run`, Kubernetes only says whether it would accept that.
pub(super) async fn enlarge_claims(
    job: &Job,
    found: &Found,
    is_dry_run: bool,
) -> Result<(), Failure> {
    for pool in &job.plan.pools {
        let change = json!({"spec": {"resources": {"requests": {"storage": pool.size}}}});
        for claim in pool.members().filter_map(|(pod, _)| found.claim(&pod)) {
            if bytes(size(claim))? >= bytes(&pool.size)? {
                continue;
            }
            if is_dry_run {
                job.kubernetes
                    .patch(CLAIMS, &format!("{}?dryRun=All", name(claim)), &change)
                    .await?;
            } else {
                job.kubernetes.patch(CLAIMS, name(claim), &change).await?;
                say(&format!(
                    "claim {} grows from {} to {}\n",
                    name(claim),
                    size(claim),
                    pool.size
                ));
            }
        }
    }
    Ok(())
}

/// Deletes the StatefulSets whose claim template has another size than planned, or that would make a `stuck` pod again
/// as it was. Their pods keep running.
pub(super) async fn release_sets(
    job: &Job,
    sets: &[Value],
    stuck: &[Value],
) -> Result<(), Failure> {
    for pool in &job.plan.pools {
        let Some(set) = sets.iter().find(|set| name(set) == pool.name) else { continue };
        let has_stuck = stuck.iter().any(|pod| plan::set_of(name(pod)) == pool.name);
        if !has_stuck && bytes(size(template(set)))? == bytes(&pool.size)? {
            continue;
        }

        job.kubernetes.delete(SETS, &pool.name, &json!({"propagationPolicy": "Orphan"})).await?;
        until(job.timeout(), async || {
            let is_gone = job.kubernetes.get(SETS, &pool.name).await?.is_none();
            ensure(is_gone, || format!("StatefulSet {} still exists", pool.name))
        })
        .await?;
        say(&format!("StatefulSet {} is replaced, and its pods keep running\n", pool.name));
    }
    Ok(())
}

fn template(set: &Value) -> &Value {
    &set["spec"]["volumeClaimTemplates"][0]
}

fn size(claim: &Value) -> &str {
    text(&claim["spec"]["resources"]["requests"]["storage"])
}

/// The bytes of a quantity such as `10Gi`. Kubernetes rewrites quantities, so their texts cannot be compared.
pub(crate) fn bytes(quantity: &str) -> Result<u128, Failure> {
    let digits = quantity.trim_end_matches(char::is_alphabetic);
    let unit = &quantity[digits.len()..];
    let binary = unit_factor(unit, 1024, ["", "Ki", "Mi", "Gi", "Ti", "Pi"]);
    let decimal = unit_factor(unit, 1000, ["", "k", "M", "G", "T", "P"]);

    binary
        .or(decimal)
        .and_then(|factor| multiply(digits, factor))
        .ok_or_else(|| Failure::new(format!("'{quantity}' is not a size such as 10Gi")))
}

/// The factor of `unit`, if it is one of `units`, which stand for the powers of `base` from 0 on.
fn unit_factor(unit: &str, base: u128, units: [&str; 6]) -> Option<u128> {
    let (_, power) = units.into_iter().zip(0..).find(|(suffix, _)| *suffix == unit)?;
    Some(base.pow(power))
}

/// Multiplies the decimal number `digits`, which may have a fraction, by `factor`, and rounds up.
fn multiply(digits: &str, factor: u128) -> Option<u128> {
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let scaled = format!("{whole}{fraction}").parse::<u128>().ok()?;
    let divisor = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    Some(scaled.checked_mul(factor)?.div_ceil(divisor))
}
