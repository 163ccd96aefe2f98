//! Checks the tenants' use of the disks, and warns of tenants that are near their limit.

use std::time::Duration;

use crate::parts::NodeParts;
use vltava_metrics::{Family, Sample};
use vltava_protocol::problems::{Code, Problem};
use vltava_protocol::tenants::Tenant;
use vltava_requests::api::tenants;

/// The pause between two checks. A tenant exceeds its limit by what it writes in about twice this
/// time.
const PAUSE: Duration = Duration::from_millis(500);

/// Enforces the tenants' limits again and again, and publishes the warnings. Returns at once on a
/// node that is not a broker.
pub(super) async fn watch(parts: &NodeParts) {
    let context = &parts.context;
    let mut had_problems = false;
    while parts.config.is_broker() {
        tenants::enforce_limits(context).await;

        let problems: Vec<_> = context.tenants.usage().iter().filter_map(check_usage).collect();
        let has_problems = !problems.is_empty();
        // An empty list is published only to withdraw earlier warnings.
        if had_problems || has_problems {
            context.health_checks.post("tenants", problems);
        }
        had_problems = has_problems;

        tokio::time::sleep(PAUSE).await;
    }
}

/// Returns a problem if `tenant` has a limit, and has used nine tenths of it or more.
fn check_usage(tenant: &Tenant) -> Option<Problem> {
    let limit = tenant.bytes_max?;
    if tenant.bytes < limit / 10 * 9 {
        return None;
    }

    let state = if tenant.is_full() {
        "has used up its disk space, and its records are refused"
    } else {
        "has used nine tenths of its disk space"
    };
    let text = format!("the tenant '{}' {state}: see `vltava tenants`", tenant.prefix);
    Some(Code::TenantFills.problem(text).with_topic(&tenant.prefix, format!("a tenant {state}")))
}

/// The metrics of each tenant's size on this broker, and of its limit.
pub(super) fn families(parts: &NodeParts) -> [Family; 2] {
    let tenants = parts.context.tenants.usage();
    let family = |name, help, value: fn(&Tenant) -> Option<u64>| {
        let samples = tenants.iter().filter_map(|tenant| {
            Some(Sample::labelled("prefix", tenant.prefix.clone(), value(tenant)? as f64))
        });
        Family::gauges(name, help, samples)
    };
    [
        family(
            "vltava_tenant_bytes",
            "The size of a tenant's replicas on this broker.",
            |tenant| Some(tenant.bytes),
        ),
        family("vltava_tenant_bytes_max", "The limit of that size.", |tenant| tenant.bytes_max),
    ]
}
