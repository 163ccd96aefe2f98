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
    let mut places = topics::partitions(&client.shared.site);
    places.extend(INTERNAL.map(|topic| TopicPartition::new(topic, 0)));
    while !client.is_over() {
        client.pause(PAUSE_MS).await;
        let node = 1 + client.random.below(NODES as usize) as NodeId;
        let disk = *client.random.one(&DISKS);
        let place = client.random.one(&places).clone();
        if ask(client.shared.clone(), node, disk, vec![place.clone()]).await {
            client.shared.event_log.note(format!("node {node} moves {place} to {disk}"));
            client.succeeded();
        }
    }
}

/// Asks a node to move replicas to `disk`. True if it agrees to any.
pub(crate) async fn ask(
    shared: Shared,
    node: NodeId,
    disk: &'static str,
    places: Vec<TopicPartition>,
) -> bool {
    let request = log_dirs::move_request(disk, &places);
    let Ok(connection) = shared.connect(node, TIME_LIMIT_MS).await else { return false };
    let Ok(answer) = connection.send(&request, 2).await else { return false };
    answer.results.iter().flat_map(|topic| &topic.partitions).any(|one| one.error_code == 0)
}
