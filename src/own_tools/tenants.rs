//! `vltava tenants`: what each tenant uses, beside its limits. A tenant is a prefix of topic names with
//! limits on partitions, and on disk space per broker.

use std::collections::BTreeMap;

use serde_json::json;

use super::command::{self, FAILED};
use super::units::size;
use vltava_client::tenants;
use vltava_protocol::tenants::Tenant;
use vltava_protocol::types::NodeId;
use vltava_tools::help::commands::platform::TENANTS as TOOL;
use vltava_tools::{complain, say};

/// Runs the command and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    command::run(&TOOL, args, async |parsed, cluster| {
        let mut brokers = BTreeMap::new();
        let mut unknown = BTreeMap::new();
        for broker in cluster.registered().await?.brokers {
            let id = broker.broker_id;
            if broker.is_fenced {
                unknown.insert(id, "it is down".to_owned());
                continue;
            }
            match async { tenants::ask(&*cluster.node(id).await?).await }.await {
                Ok(tenants) => {
                    brokers.insert(id, tenants);
                }
                Err(error) => {
                    unknown.insert(id, error.to_string());
                }
            }
        }

        say(&if parsed.has("json") {
            format!("{}\n", json!({"brokers": brokers, "unknownBrokers": unknown}))
        } else {
            text(&brokers)
        });
        for (id, why) in &unknown {
            complain(&format!("broker {id} is left out: {why}\n"));
        }
        Ok(if unknown.is_empty() { 0 } else { FAILED })
    })
}

fn with_limit(used: String, limit: Option<String>) -> String {
    match limit {
        Some(limit) => format!("{used} of {limit}"),
        None => used,
    }
}

/// Formats a row for each tenant, with its figures from the broker on which it uses the most disk.
fn text(brokers: &BTreeMap<NodeId, Vec<Tenant>>) -> String {
    let mut fullest = Vec::new();
    for (id, tenants) in brokers {
        fullest.extend(tenants.iter().map(|tenant| (id, tenant)));
    }
    // Keep each tenant's entry with the most bytes.
    fullest.sort_by_key(|(_, tenant)| (&tenant.prefix, std::cmp::Reverse(tenant.bytes)));
    fullest.dedup_by_key(|(_, tenant)| tenant.prefix.clone());
    if fullest.is_empty() {
        return "No tenant that this user may see has limits.\n".to_owned();
    }

    let rows = Vec::from_iter(fullest.into_iter().map(|(id, tenant)| {
        vec![
            tenant.prefix.clone(),
            with_limit(
                tenant.partitions.to_string(),
                tenant.partitions_max.map(|limit| limit.to_string()),
            ),
            with_limit(size(tenant.bytes), tenant.bytes_max.map(size)),
            id.to_string(),
            if tenant.is_full() { "refused" } else { "accepted" }.to_owned(),
        ]
    }));
    super::mirrors::report::columns(
        &["PREFIX", "PARTITIONS", "DISK", "FULLEST BROKER", "RECORDS"],
        &rows,
    )
}
