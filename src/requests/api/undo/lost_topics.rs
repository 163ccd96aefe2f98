//! The topics that were deleted a moment ago, and that `vltava undo` can bring back.
//!
//! A transaction that has written to such a topic cannot commit, so its batches get a final error
//! at once. librdkafka would retry them. If a topic with the same name and fewer partitions is
//! created meanwhile, it forgets the batches and never ends its commit.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::api::context::Call;
use vltava_metadata::changes::Changes;
use vltava_metadata::{Image, undo};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, PartitionId};

/// After this time a producer has learnt of the deletion.
const LOST_MS: Millis = 60_000;

/// For the name of each such topic, its number of partitions and the time of its deletion. The map
/// is bounded by the number of deletions that `vltava undo` keeps.
#[derive(Debug, Default)]
pub struct LostTopics(Mutex<HashMap<Arc<str>, (usize, Millis)>>);

impl LostTopics {
    /// Notes the deletions that have led to `image`.
    pub fn note(&self, image: &Image, changes: &Changes, now: Millis) {
        let deleted = changes.deleted_topics.values();
        let restorable =
            Vec::from_iter(deleted.filter(|topic| undo::deleted(image, topic.id).is_some()));
        if !restorable.is_empty() {
            let mut lost = self.0.lock();
            lost.retain(|_, (_, since)| now - *since < LOST_MS);
            lost.extend(
                restorable.iter().map(|topic| (topic.name.clone(), (topic.partitions.len(), now))),
            );
        }
    }
}

/// Returns the error for a transaction's batch whose partition does not exist: a final error if the
/// partition was deleted a moment ago. Clients with Produce version 11 or later need no such help.
pub(in crate::api) fn refusal(call: &Call, topic: &str, partition: PartitionId) -> ErrorCode {
    let now = call.context.clock.monotonic();
    let was_just_deleted = call.version < 11
        && call.context.lost_topics.0.lock().get(topic).is_some_and(|(count, since)| {
            usize::try_from(partition).is_ok_and(|index| index < *count) && now - since < LOST_MS
        });
    if was_just_deleted { ErrorCode::InvalidTxnState } else { ErrorCode::UnknownTopicOrPartition }
}
