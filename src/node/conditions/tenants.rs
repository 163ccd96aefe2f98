//! Looks at the tenants' use of the disks, and warns of those that are near their limit.

use std::time::Duration;

use crate::parts::NodeParts;
use vltava_metrics::{Family, Sample};
use vltava_protocol::problems::{Code, Problem};
use vltava_protocol::tenants::Tenant;
use vltava_requests::api::tenants;

/// The interval between two looks. A tenant exceeds its limit by what it writes in about twice this time.
const PAUSE: Duration = Duration::from_millis(500);

pub(super) async fn watch(parts: &NodeParts) {
    let context = &parts.context;
    let mut had_problems = false;
    while parts.config.is_broker() {
        tenants::look(context).await;
        let found = Vec::from_iter(context.tenants.usage().iter().filter_map(problem));
        if std::mem::replace(&mut had_problems, !found.is_empty()) || had_problems {
            context.outlook.post("tenants", found);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn problem(tenant: &Tenant) -> Option<Problem> {
    tenant.bytes_max.filter(|limit| tenant.bytes >= limit / 10 * 9)?;
    let state = if tenant.is_full() {
        "has used up its disk space, and its records are refused"
    } else {
        "has used nine tenths of its disk space"
    };
    let text = format!("the tenant '{}' {state}: see `vltava tenants`", tenant.prefix);
    Some(Code::TenantFills.problem(text).of_topic(&tenant.prefix, format!("a tenant {state}")))
}

pub(super) fn families(parts: &NodeParts) -> [Family; 2] {
    let all = parts.context.tenants.usage();
    let family = |name, help, value: fn(&Tenant) -> Option<u64>| {
        let samples = all
            .iter()
            .filter_map(|it| Some(Sample::of("prefix", it.prefix.clone(), value(it)? as f64)));
        Family::gauges(name, help, samples)
    };
    [
        family("vltava_tenant_bytes", "The size of a tenant's replicas on this broker.", |it| {
            Some(it.bytes)
        }),
        family("vltava_tenant_bytes_max", "The limit of that size.", |it| it.bytes_max),
    ]
}
