//! Writes the coordinators' notes for `vltava undo` to the disk, one at a time.
//!
//! `vltava undo` restores what was deleted. A note is a small file in which a coordinator saves
//! what that needs, such as the offsets of a group in a deleted topic.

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

/// Returns the function with which the coordinator of the internal `topic` has a note written.
///
/// The function takes a key, such as a group's id, which selects the partition with which the note
/// is kept. It returns at once. The reference that it returns can be upgraded for as long as the
/// note waits for the disk.
pub(super) fn writer(
    parts: &NodeParts,
    topic: &'static str,
) -> impl Fn(&str, Cause) -> Weak<()> + use<> {
    let logs = parts.logs.clone();
    let table = parts.table.clone();
    let clock = parts.clock.clone();
    let config = parts.current.clone();
    let image = parts.image.clone();
    // `queue` limits how many notes wait, and `turn` lets only one be written at a time.
    let queue = Arc::new(Semaphore::new(WAITING_MAX));
    let turn = Arc::new(Semaphore::new(1));

    move |key, cause| {
        // `vltava undo` is switched off.
        if config.load().undo_window_ms() == 0 {
            return Weak::new();
        }

        // The note is stored beside the log of the key's partition. If it cannot be queued, the
        // time is recorded, so that `vltava undo` knows that a note is missing.
        let partitions =
            image.load().topics.by_name(topic).map_or(1, |topic| topic.partitions.len());
        let replica = table.find(&TopicPartition::new(topic, partition_for(key, partitions)));
        let now = table.deletions().stamp(&clock);
        let place_in_queue = queue.clone().try_acquire_owned().ok();
        let Some((replica, place_in_queue)) = replica.zip(place_in_queue) else {
            // This time is compared with those of deletions, which come from the controller's
            // clock. That clock may be ahead, so the time is raised to that of the latest deletion.
            table.miss_note(after_deletions(&image.load(), now));
            tracing::warn!(topic, "a note for undo cannot be kept: too many wait for the disk");
            return Weak::new();
        };

        // The caller's weak reference ends when the task below drops `pending`. The token from
        // `keeping` shows that background work for `vltava undo` is under way.
        let pending = Arc::new(());
        let weak_pending = Arc::downgrade(&pending);
        let guards = (pending, place_in_queue, table.keeping());
        let logs = logs.clone();
        let table = table.clone();
        let turn = turn.clone();
        let image = image.clone();
        task::spawn(async move {
            // All of these are held until the note is written.
            let _guards = (guards, turn.acquire().await);
            let device = replica.device().clone();
            // If this process has missed an earlier note, its notes are complete only from then on.
            let complete_from = table.notes_from();
            let written = device
                .run(move || keep_note(&logs, &replica, cause, now, complete_from))
                .await
                .unwrap_or_else(|code| Err(std::io::Error::other(code.name())));
            if let Err(error) = written {
                table.miss_note(after_deletions(&image.load(), now));
                tracing::warn!(topic, %error, "a note for undo cannot be kept");
            }
        });
        weak_pending
    }
}

/// Returns `now`, or the time of the latest deletion of a topic if that is later.
///
/// Plans compare the time of a missing note with that of a deletion, and the controller's clock may be ahead.
fn after_deletions(image: &Image, now: Millis) -> Millis {
    undo::acts(image, "topic").map(|(_, act)| act.time).fold(now, Millis::max)
}
