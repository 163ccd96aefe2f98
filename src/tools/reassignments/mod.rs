//! Starts and lists the moves of replicas, for `reassign-partitions`, `drain`, `rebalance` and the Jobs of the chart.

pub mod throttle;

use std::collections::BTreeMap;

use crate::options::Exception;
use vltava_client::Cluster;
use vltava_client::admin::TIMEOUT_MS;
use vltava_client::admin::partitions::{self, Moving, Refused};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::types::{NodeId, TopicPartition};

/// The current or the proposed replicas of each partition.
pub type Assignment = BTreeMap<TopicPartition, Vec<NodeId>>;

/// All reassignments in progress.
pub async fn ongoing(cluster: &mut Cluster) -> Result<BTreeMap<TopicPartition, Moving>, Exception> {
    Ok(partitions::reassignments(cluster, TIMEOUT_MS).await?.into_iter().collect_map())
}

/// Requests new replicas for partitions. A target of `None` cancels that partition's reassignment.
pub async fn reassign(
    cluster: &mut Cluster,
    targets: Vec<(&TopicPartition, Option<Vec<NodeId>>)>,
    may_change_factor: bool,
) -> Result<Refused, Exception> {
    partitions::reassign(cluster, targets, may_change_factor, TIMEOUT_MS)
        .await
        .map_err(Exception::from)
}
