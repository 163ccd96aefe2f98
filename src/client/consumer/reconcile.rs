//! Applies a new assignment. Partitions that the consumer keeps are not interrupted.

use std::collections::BTreeSet;

use tokio::task::JoinSet;

use super::{Consumer, Event};
use vltava_protocol::types::TopicPartition;

impl Consumer {
    /// Revokes the partitions that are not in `assignment`, and starts reading the new ones.
    pub(super) async fn reconcile(&mut self, assignment: Vec<TopicPartition>) {
        let assignment: BTreeSet<_> = assignment.into_iter().collect();
        let revoked: Vec<_> = self
            .positions
            .keys()
            .filter(|partition| !assignment.contains(partition))
            .cloned()
            .collect();
        if !revoked.is_empty() {
            self.revoke_partitions(revoked).await;
        }

        let added: Vec<_> = assignment
            .into_iter()
            .filter(|partition| !self.positions.contains_key(partition))
            .collect();
        if !added.is_empty() {
            self.add_partitions(&added);
            self.events.push_back(Event::Assigned(added));
        }
    }

    /// Stops reading the `revoked` partitions, and drops their buffered records and positions.
    async fn revoke_partitions(&mut self, revoked: Vec<TopicPartition>) {
        self.commit_before_revoking().await;

        // Abort fetches in flight: a revoked partition may be assigned again at a different offset.
        self.fetches.abort_all();
        self.fetches = JoinSet::new();
        self.fetching.clear();

        self.buffer.retain(|chunk| !revoked.contains(&chunk.partition));
        self.buffered_bytes = self.buffer.iter().map(|chunk| chunk.size()).sum();
        for partition in &revoked {
            self.positions.remove(partition);
            self.consumed.remove(partition);
            self.last_records_at.remove(partition);
        }
        self.events.push_back(Event::Revoked(revoked));
    }
}
