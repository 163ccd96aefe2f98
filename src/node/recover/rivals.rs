//! Notices a second quorum of this cluster, which two separate recoveries would create. Neither
//! quorum has a reason to talk to the other, so the active controller asks the controllers of its
//! settings which voters they follow.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::probe;
use crate::connections::pool;
use crate::format::parse_voters;
use crate::parts::NodeParts;
use crate::wiring::child;
use vltava_client::Pool;
use vltava_client::membership::{self, Answer};
use vltava_protocol::types::Uuid;
use vltava_protocol::wire::api_key::ListenerKind;
use vltava_runtime::supervision::{Child, Handle, Task};
use vltava_runtime::together::together;

const ASK_EVERY: Duration = Duration::from_secs(3);

/// The directory ids in a list of voters. It is empty if the list cannot be parsed.
fn directories(voters: &str) -> BTreeSet<Uuid> {
    parse_voters(voters).unwrap_or_default().iter().map(|voter| voter.directory_id).collect()
}

/// Whether two lists of voters are known, and have none in common.
pub(super) fn are_apart(voters: &str, others: &str) -> bool {
    let voters = directories(voters);
    let others = directories(others);
    !voters.is_empty() && !others.is_empty() && voters.is_disjoint(&others)
}

pub(crate) fn actor(parts: &Arc<NodeParts>, name: &str) -> Child {
    child(name, 16, &Handle::default(), parts.clone(), |parts, watch| Task::new(run(parts), watch))
}

/// Searches for rivals again and again while this node is the active controller, and reports them
/// to the log and to the quorum. A rival is a controller in a second quorum of the same cluster.
async fn run(parts: Arc<NodeParts>) {
    let pool = pool(&parts.config, &parts.routes.controllers);
    let mut earlier_suspects = BTreeSet::new();
    let mut reported = None;
    loop {
        let leads = parts.quorum.leader_and_epoch().leader_id == Some(parts.config.node_id());
        let suspects = if leads { find_suspects(&parts, &pool).await } else { BTreeSet::new() };
        // A controller that catches up has old voters for a moment, so a rival must be found twice
        // in a row.
        let rivals =
            Vec::from_iter(suspects.intersection(&earlier_suspects).map(String::as_str)).join(", ");

        let problem = (!rivals.is_empty()).then(|| {
            format!("this cluster has another quorum, with the controllers at {rivals}. Hold no election: see \"Two histories\" in docs/recovery.md")
        });
        if let Some(text) = problem.as_ref()
            && problem != reported
        {
            tracing::error!("{text}");
        }
        parts.quorum.set_rival_quorum_problem(problem.clone());

        earlier_suspects = suspects;
        reported = problem;
        tokio::time::sleep(ASK_EVERY).await;
    }
}

/// Returns the addresses of the controllers that have a leader in this cluster, but share no voter
/// with this node's quorum.
async fn find_suspects(parts: &NodeParts, pool: &Pool) -> BTreeSet<String> {
    let our_voters =
        BTreeSet::from_iter(parts.quorum.voters().iter().map(|voter| voter.key.directory_id));
    let asked = probe::other_controllers(&parts.config).into_iter().map(async |address| {
        let Answer { cluster_id, report, .. } =
            membership::ask(pool, &address, ListenerKind::Controller).await.ok()?;
        let their_voters = directories(&report.voters);
        let is_suspect = cluster_id == parts.context.cluster_id
            && report.has_leader
            && !their_voters.is_empty()
            && their_voters.is_disjoint(&our_voters);
        is_suspect.then_some(address)
    });
    together(asked).await.into_iter().flatten().collect()
}
