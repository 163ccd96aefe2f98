//! Enlarges disks. The claim template of a StatefulSet cannot change, so the claims are patched one by one, and the
//! StatefulSet is deleted without its pods. The upgrade then creates it again.

use serde_json::{Value, json};

use super::api::{CLAIMS, SETS, name, text};
use super::{Job, ensure, until};
use crate::own::command::Failure;
use crate::say;

/// Asks for the planned size for each claim that is smaller. No claim gets smaller.
pub(super) async fn enlarge_claims(job: &Job) -> Result<(), Failure> {
    let claims = job.kubernetes.list(CLAIMS, &job.plan.selector).await?;
    for pool in &job.plan.pools {
        let wanted = bytes(&pool.size)?;
        for claim_name in pool.members().map(|(pod, _)| format!("data-{pod}")) {
            let Some(claim) = claims.iter().find(|claim| name(claim) == claim_name) else {
                continue;
            };
            if bytes(size(claim))? < wanted {
                let change = json!({"spec": {"resources": {"requests": {"storage": pool.size}}}});
                job.kubernetes.patch(CLAIMS, &claim_name, &change).await?;
                say(&format!("claim {claim_name} grows from {} to {}\n", size(claim), pool.size));
            }
        }
    }
    Ok(())
}

/// Deletes the StatefulSets whose claim template has another size than planned. Their pods keep running.
pub(super) async fn release_sets(job: &Job, sets: &[Value]) -> Result<(), Failure> {
    for pool in &job.plan.pools {
        let Some(set) = sets.iter().find(|set| name(set) == pool.name) else { continue };
        if bytes(size(&set["spec"]["volumeClaimTemplates"][0]))? == bytes(&pool.size)? {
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

fn size(claim: &Value) -> &str {
    text(&claim["spec"]["resources"]["requests"]["storage"])
}

/// The bytes of a quantity such as `10Gi`. Kubernetes rewrites quantities, so their texts cannot be compared.
pub(super) fn bytes(quantity: &str) -> Result<u128, Failure> {
    let digits = quantity.trim_end_matches(char::is_alphabetic);
    let unit = &quantity[digits.len()..];
    let factor = |base: u128, units: [&str; 6]| {
        units.into_iter().zip(0..).find(|(one, _)| *one == unit).map(|(_, power)| base.pow(power))
    };
    let binary = factor(1024, ["", "Ki", "Mi", "Gi", "Ti", "Pi"]);
    let decimal = factor(1000, ["", "k", "M", "G", "T", "P"]);
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let exact = || {
        let scaled = format!("{whole}{fraction}").parse::<u128>().ok()?;
        let divisor = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
        Some(scaled.checked_mul(binary.or(decimal)?)?.div_ceil(divisor))
    };
    exact().ok_or_else(|| Failure::new(format!("'{quantity}' is not a size such as 10Gi")))
}
