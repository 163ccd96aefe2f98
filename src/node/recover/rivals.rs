//! Notices a second quorum of this cluster, as two recoveries make one. Neither has a reason to talk to the other, so
//! the active controller asks the controllers of its settings which voters they follow.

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

fn directories(voters: &str) -> BTreeSet<Uuid> {
    parse_voters(voters).unwrap_or_default().iter().map(|voter| voter.directory_id).collect()
}

/// Whether two lists of voters are known, and have none in common.
pub(super) fn are_apart(voters: &str, others: &str) -> bool {
    let [voters, others] = [voters, others].map(directories);
    !voters.is_empty() && !others.is_empty() && voters.is_disjoint(&others)
}

pub(crate) fn actor(parts: &Arc<NodeParts>, name: &str) -> Child {
    child(name, 16, &Handle::default(), parts.clone(), |parts, watch| Task::new(run(parts), watch))
}

async fn run(parts: Arc<NodeParts>) {
    let pool = pool(&parts.config, &parts.routes.controllers);
    let mut suspects = BTreeSet::new();
    let mut reported = None;
    loop {
        let leads = parts.quorum.leader_and_epoch().leader_id == Some(parts.config.node_id());
        let found = if leads { find(&parts, &pool).await } else { BTreeSet::new() };
        // A controller that catches up has old voters for a moment.
        let rivals = Vec::from_iter(found.intersection(&suspects).map(String::as_str)).join(", ");
        let problem = (!rivals.is_empty()).then(|| {
            format!("this cluster has another quorum, with the controllers at {rivals}. Hold no election: see \"Two histories\" in docs/recovery.md")
        });
        if let Some(text) = problem.as_ref()
            && problem != reported
        {
            tracing::error!("{text}");
        }
        parts.quorum.set_rivals(problem.clone());
        suspects = found;
        reported = problem;
        tokio::time::sleep(ASK_EVERY).await;
    }
}

async fn find(parts: &NodeParts, pool: &Pool) -> BTreeSet<String> {
    let own = BTreeSet::from_iter(parts.quorum.voters().iter().map(|voter| voter.key.directory_id));
    let is_rival = |Answer { cluster_id, report, .. }: Answer| {
        let others = directories(&report.voters);
        cluster_id == parts.context.cluster_id
            && report.has_leader
            && !others.is_empty()
            && others.is_disjoint(&own)
    };
    let asked = probe::others(&parts.config).into_iter().map(async |at| {
        membership::ask(pool, &at, ListenerKind::Controller).await.is_ok_and(is_rival).then_some(at)
    });
    together(asked).await.into_iter().flatten().collect()
}
