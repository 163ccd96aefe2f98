//! Writes the notes of coordinators to the disk for `vltava undo`, one at a time.

use std::sync::{Arc, Weak};

use tokio::sync::Semaphore;

use crate::parts::NodeParts;
use vltava_metadata::{Image, undo};
use vltava_protocol::java::partition_for;
use vltava_protocol::types::{Millis, TopicPartition};
use vltava_protocol::undo::Cause;
use vltava_replicas::partition::undo::keep_note;
use vltava_runtime::task;

/// The most notes that wait for the disk.
const WAITING_MAX: usize = 16_384;

/// Takes notes for the coordinators of an internal topic, each with a key of its shard. The result lives while the
/// note waits.
pub(super) fn keeper(
    parts: &NodeParts,
    topic: &'static str,
) -> impl Fn(&str, Cause) -> Weak<()> + use<> {
    let logs = parts.logs.clone();
    let table = parts.table.clone();
    let clock = parts.clock.clone();
    let config = parts.current.clone();
    let image = parts.image.clone();
    let waiting = Arc::new(Semaphore::new(WAITING_MAX));
    let turn = Arc::new(Semaphore::new(1));
    move |key, cause| {
        if config.load().undo_window_ms() == 0 {
            return Weak::new();
        }
        let partitions = image.load().topics.by_name(topic).map_or(1, |it| it.partitions.len());
        let replica = table.find(&TopicPartition::new(topic, partition_for(key, partitions)));
        let now = table.deletions().stamp(&clock);
        let Some((replica, place)) = replica.zip(waiting.clone().try_acquire_owned().ok()) else {
            table.miss_note(after_deletions(&image.load(), now));
            tracing::warn!(topic, "a note for undo cannot be kept: too many wait for the disk");
            return Weak::new();
        };
        let guards = (Arc::new(()), place, table.keeping());
        let waits = Arc::downgrade(&guards.0);
        let logs = logs.clone();
        let table = table.clone();
        let turn = turn.clone();
        let image = image.clone();
        task::spawn(async move {
            let _guards = (guards, turn.acquire().await);
            let device = replica.device().clone();
            let missing = table.notes_from();
            let kept = device.run(move || keep_note(&logs, &replica, cause, now, missing)).await;
            if let Err(error) = kept.unwrap_or_else(|code| Err(std::io::Error::other(code.name())))
            {
                table.miss_note(after_deletions(&image.load(), now));
                tracing::warn!(topic, %error, "a note for undo cannot be kept");
            }
        });
        waits
    }
}

/// Plans compare the time of a missing note with that of a deletion, and the controller's clock may be ahead.
fn after_deletions(image: &Image, now: Millis) -> Millis {
    undo::acts(image, "topic").map(|(_, act)| act.time).fold(now, Millis::max)
}
