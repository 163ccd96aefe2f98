//! The topics that were deleted a moment ago, and that `vltava undo` can bring back.
//!
//! A transaction that has written to one cannot commit, so its batches get a final error at once. librdkafka would
//! retry them, and if a namesake with fewer partitions appears meanwhile, it forgets them and never ends its commit.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::context::Call;
use vltava_metadata::changes::Changes;
use vltava_metadata::{Image, undo};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, PartitionId};

/// After this time a producer has learnt of the deletion.
const LOST_MS: Millis = 60_000;

/// For each name, the number of partitions and the time of the deletion. The limit for acts of undo bounds them.
#[derive(Debug, Default)]
pub struct LostTopics(Mutex<HashMap<Arc<str>, (usize, Millis)>>);

impl LostTopics {
    /// Notes the deletions that have led to `image`.
    pub fn note(&self, image: &Image, changes: &Changes, now: Millis) {
        let deleted = changes.deleted_topics.values();
        let kept = Vec::from_iter(deleted.filter(|it| undo::deleted(image, it.id).is_some()));
        if !kept.is_empty() {
            let mut all = self.0.lock();
            all.retain(|_, (_, since)| now - *since < LOST_MS);
            all.extend(kept.iter().map(|it| (it.name.clone(), (it.partitions.len(), now))));
        }
    }
}

/// The error for a transaction's batch whose partition does not exist. Newer clients than these need no help.
pub(super) fn refusal(call: &Call, topic: &str, partition: PartitionId) -> ErrorCode {
    let now = call.context.clock.monotonic();
    let had_it = |(count, since): &(usize, Millis)| {
        usize::try_from(partition).is_ok_and(|at| at < *count) && now - since < LOST_MS
    };
    match call.version < 11 && call.context.lost_topics.0.lock().get(topic).is_some_and(had_it) {
        true => ErrorCode::InvalidTxnState,
        false => ErrorCode::UnknownTopicOrPartition,
    }
}
