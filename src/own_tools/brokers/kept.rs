//! Refuses to prepare the removal of brokers that have the only copy of deleted records which
//! `vltava undo` could bring back. These stay on a broker's disks when its replicas leave.

use std::collections::BTreeSet;

use crate::command::Failure;
use vltava_client::Cluster;
use vltava_operations::undo::Survey;
use vltava_planner::layout::Layout;
use vltava_protocol::types::NodeId;

/// The most acts that the refusal lists.
const LISTED_MAX: usize = 20;

/// Fails if an undo needs one of the `leaving` brokers. Those that do not serve cannot be asked.
pub(crate) async fn check_not_needed(
    cluster: &mut Cluster,
    layout: &Layout,
    leaving: &BTreeSet<NodeId>,
) -> Result<(), Failure> {
    if !leaving.iter().any(|id| layout.serves(*id)) {
        return Ok(());
    }
    // Brokers of Kafka keep nothing, and the moves report a missing permission.
    let Ok(survey) = Survey::take(cluster, None).await else { return Ok(()) };
    let acts = survey.kept_only_by(leaving);
    if acts.is_empty() {
        return Ok(());
    }

    let listed = acts[..acts.len().min(LISTED_MAX)].join("\n  ");
    Err(Failure::new(format!(
        "no other broker keeps these deleted records, which `vltava undo` can bring back:\n  {listed}\n\
         Undo what was a mistake, or wait until the undo window ends. With --accept-harm the replicas \
         move now, and these records stay within reach only until you remove their broker"
    )))
}
