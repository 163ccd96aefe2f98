//! The parts that `roll` and `takeover` share: both take the nodes of a cluster down one after the other.
//!
//! `order` lists the nodes and picks the next one, `shell` runs the operator's commands, and `waiting` watches a node
//! go and come back. `report` prints what the operator sees.
//!
//! A node counts as back only when the active controller has heard of its new process and everything is in sync.

pub(super) mod order;
pub(super) mod report;
pub(super) mod shell;
pub(super) mod waiting;

use std::collections::BTreeMap;
use std::time::Duration;

use super::command::{self, Failure};
use order::Member;
use vltava_client::admin::quorum;
use vltava_client::{ClientError, Cluster};
use vltava_planner::layout::Layout;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::types::{NodeId, host_port};
use vltava_protocol::wire::messages::describe_quorum::Node;
use vltava_tools::argparse::Parsed;

/// The default of `--timeout`.
const TIMEOUT_S: i64 = 600;

/// The time limit for each node's restart, from `--timeout`.
pub(super) fn time_limit(parsed: &Parsed) -> Result<Duration, Failure> {
    let seconds = command::number(parsed, "timeout")?.unwrap_or(TIMEOUT_S);
    // Clamp the value: a larger one could overflow an `Instant`.
    Ok(Duration::from_secs(u64::from(u32::try_from(seconds).unwrap_or(u32::MAX))))
}

/// The nodes that `--nodes` names, or all.
pub(super) async fn members(
    parsed: &Parsed,
    cluster: &mut Cluster,
    layout: &Layout,
) -> Result<Vec<Member>, Failure> {
    let wanted = command::ids(parsed, "nodes")?;
    let known = if layout.voters.is_empty() {
        // Skip listing the controllers: without an active controller, the request would hang.
        BTreeMap::new()
    } else {
        controllers(cluster).await?
    };
    let mut members = order::members(layout, &known);
    if let Some(id) = wanted.iter().find(|id| members.iter().all(|member| member.id != **id)) {
        return Err(Failure::new(format!("there is no node {id}")));
    }
    members.retain(|member| wanted.is_empty() || wanted.contains(&member.id));
    Ok(members)
}

/// The host and the address of each controller.
async fn controllers(
    cluster: &mut Cluster,
) -> Result<BTreeMap<NodeId, (String, String)>, ClientError> {
    let nodes = cluster.ask(&quorum::request()).await?.nodes.into_iter();
    let endpoint = |node: Node| {
        let listener = node.listeners.into_iter().next()?;
        let address = host_port(&listener.host, listener.port);
        Some((node.node_id, (listener.host, address)))
    };
    Ok(nodes.filter_map(endpoint).collect_map())
}
