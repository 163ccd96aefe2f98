//! Says what a list lacks. A broker that is down is not asked, so nothing else would show that.

use vltava_client::Cluster;
use vltava_protocol::text::counted;
use vltava_protocol::types::{OFFSETS_TOPIC, TRANSACTION_TOPIC};
use vltava_protocol::wire::messages::list_groups::ListedGroup;
use vltava_tools::output::{may_remark, note_soft_failure, warn};

/// All groups of all types that have a coordinator, sorted by name. Warns if others may be missing.
pub(crate) async fn every_group(
    cluster: &mut Cluster,
) -> Result<Vec<ListedGroup>, vltava_client::ClientError> {
    let groups = vltava_client::admin::groups::every_group(cluster).await?;
    warn_without_coordinators(cluster, OFFSETS_TOPIC, "Groups").await;
    Ok(groups)
}

/// Warns if a list of transactions may lack some.
pub(crate) async fn check_transactions(cluster: &mut Cluster) {
    warn_without_coordinators(cluster, TRANSACTION_TOPIC, "Transactions").await;
}

/// Warns of the brokers that are down, and that an answer about all brokers therefore lacks.
pub(crate) async fn check_brokers(cluster: &mut Cluster) {
    if !may_remark() {
        return;
    }
    let Ok(registered) = cluster.registered().await else { return };
    for broker in registered.brokers.iter().filter(|broker| broker.is_fenced) {
        warn(&format!("Broker {} is left out: it is down.", broker.broker_id));
    }
}

/// Warns, and lets the tool fail, if a partition of the coordinators' `topic` has no leader. A user
/// who may not describe that topic cannot be told.
async fn warn_without_coordinators(cluster: &mut Cluster, topic: &str, what: &str) {
    if !may_remark() {
        return;
    }
    let Ok(answer) = cluster.metadata(Some(&[topic.to_owned()]), false).await else { return };
    let partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
    let leaderless = partitions.filter(|partition| partition.leader_id < 0).count();
    if leaderless > 0 {
        warn(&format!(
            "{what} may be missing, since {topic} has {} without a leader. 'vltava cluster status' tells why.",
            counted(leaderless, "partition")
        ));
        note_soft_failure();
    }
}
