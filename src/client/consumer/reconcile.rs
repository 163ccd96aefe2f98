//! Applies a new assignment. Partitions that the consumer keeps are not interrupted.

use std::collections::BTreeSet;

use tokio::task::JoinSet;

use super::{Consumer, Event};
use vltava_protocol::types::TopicPartition;

impl Consumer {
    /// Revokes the partitions that are not in `places`, and starts reading the new ones.
    pub(super) async fn reconcile(&mut self, places: Vec<TopicPartition>) {
        let wanted: BTreeSet<_> = places.into_iter().collect();
        let gone: Vec<_> =
            self.positions.keys().filter(|place| !wanted.contains(place)).cloned().collect();
        if !gone.is_empty() {
            self.revoke_partitions(gone).await;
        }
        let new: Vec<_> =
            wanted.into_iter().filter(|place| !self.positions.contains_key(place)).collect();
        if !new.is_empty() {
            self.begin(&new);
            self.events.push_back(Event::Assigned(new));
        }
    }

    async fn revoke_partitions(&mut self, gone: Vec<TopicPartition>) {
        self.commit_before_revoking().await;
        // Abort fetches in flight: a revoked partition may be assigned again at a different offset.
        self.fetches.abort_all();
        self.fetches = JoinSet::new();
        self.fetching.clear();
        self.buffer.retain(|chunk| !gone.contains(&chunk.place));
        self.buffered_bytes = self.buffer.iter().map(|chunk| chunk.size()).sum();
        for place in &gone {
            self.positions.remove(place);
            self.consumed.remove(place);
            self.served.remove(place);
        }
        self.events.push_back(Event::Revoked(gone));
    }
}
