//! `vltava tenants`: what each tenant uses, beside its limits.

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
        let ids = cluster.node_ids().await?;
        let mut brokers = BTreeMap::new();
        for &id in &ids {
            match async { tenants::ask(&*cluster.node(id).await?).await }.await {
                Ok(all) => drop(brokers.insert(id, all)),
                Err(error) => complain(&format!("broker {id} is left out: {error}\n")),
            }
        }
        say(&if parsed.has("json") {
            format!("{}\n", json!({"brokers": brokers}))
        } else {
            text(&brokers)
        });
        Ok(if brokers.len() == ids.len() { 0 } else { FAILED })
    })
}

/// A row for each tenant, with the broker on which it has the most.
fn text(brokers: &BTreeMap<NodeId, Vec<Tenant>>) -> String {
    let mut all =
        Vec::from_iter(brokers.iter().flat_map(|(id, all)| all.iter().map(move |it| (id, it))));
    all.sort_by_key(|(_, it)| (&it.prefix, std::cmp::Reverse(it.bytes)));
    all.dedup_by_key(|(_, it)| it.prefix.clone());
    if all.is_empty() {
        return "No tenant that this user may see has limits.\n".to_owned();
    }
    let of = |used: String, limit: Option<String>| {
        limit.map_or(used.clone(), |limit| format!("{used} of {limit}"))
    };
    let rows = Vec::from_iter(all.into_iter().map(|(id, it)| {
        vec![
            it.prefix.clone(),
            of(it.partitions.to_string(), it.partitions_max.map(|it| it.to_string())),
            of(size(it.bytes), it.bytes_max.map(size)),
            id.to_string(),
            if it.is_full() { "refused" } else { "accepted" }.to_owned(),
        ]
    }));
    super::mirrors::report::columns(
        &["PREFIX", "PARTITIONS", "DISK", "FULLEST BROKER", "RECORDS"],
        &rows,
    )
}
