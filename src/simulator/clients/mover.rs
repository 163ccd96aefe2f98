//! An operator who moves replicas between the log directories of their nodes.

use super::{Client, Shared, TIME_LIMIT_MS, topics};
use crate::home::{DISKS, NODES};
use vltava_client::admin::log_dirs;
use vltava_protocol::types::{NodeId, TopicPartition};

/// The pause between two moves, in milliseconds.
const PAUSE_MS: usize = 3_000;
/// The topics of the coordinators, with one partition each.
const INTERNAL: [&str; 3] = ["__consumer_offsets", "__transaction_state", "__share_group_state"];

/// Moves replicas between log directories until the run is over. Some are in the target directory already, or are
/// moving elsewhere.
pub(super) async fn run(mut client: Client) {
    let mut tps = topics::partitions(&client.shared.site);
    tps.extend(INTERNAL.map(|topic| TopicPartition::new(topic, 0)));
    while !client.is_over() {
        client.pause_up_to(PAUSE_MS).await;
        let node = 1 + client.random.below(NODES as usize) as NodeId;
        let disk = *client.random.choose(&DISKS);
        let tp = client.random.choose(&tps).clone();
        if ask(client.shared.clone(), node, disk, vec![tp.clone()]).await {
            client.shared.event_log.note(format!("node {node} moves {tp} to {disk}"));
            client.succeeded();
        }
    }
}

/// Asks a node to move the replicas of `tps` to `disk`. Returns whether it agrees to any move.
pub(crate) async fn ask(
    shared: Shared,
    node: NodeId,
    disk: &'static str,
    tps: Vec<TopicPartition>,
) -> bool {
    let request = log_dirs::move_request(disk, &tps);
    let Ok(connection) = shared.connect(node, TIME_LIMIT_MS).await else { return false };
    let Ok(answer) = connection.send(&request, 2).await else { return false };
    answer
        .results
        .iter()
        .flat_map(|topic| &topic.partitions)
        .any(|partition| partition.error_code == 0)
}
