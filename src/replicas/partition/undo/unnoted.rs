//! `vltava undo` finds deleted records by the *notes* that brokers write beside them. This file
//! finds the replicas that may have lost a note. Records of their partitions may have been deleted
//! although no folder shows it.
//!
//! Only the leader notes a DeleteRecords. If its disk is lost, the only signs are a new replica, or one too few.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::partition::replica::Replica;
use vltava_log::manager::LogManager;
use vltava_log::undo::noted_from;
use vltava_metadata::topics::TopicImage;
use vltava_metadata::{Image, undo};
use vltava_protocol::types::Millis;
use vltava_protocol::undo::Unnoted;

/// In place of the time from which a replica's notes are complete: any of them may be missing.
const NEVER: Millis = Millis::MAX;

/// Returns those of `replicas` whose notes do not cover the whole undo window, which begins at
/// `window_start`. No notes were written before undo was `switched_on_at`. Waits for the disk.
pub(super) fn find(
    logs: &LogManager,
    image: &Image,
    replicas: &[Arc<Replica>],
    window_start: Millis,
    switched_on_at: Millis,
) -> Vec<Unnoted> {
    let mut factor_by_topic = BTreeMap::new();
    let mut unnoted = Vec::new();
    for replica in replicas {
        let name = &replica.name;
        let start = match replica.open_view() {
            Some(view) => Some(view.log_start_offset()),
            None => logs.offsets_at_rest(replica.log_dir(), name).log_start_offset,
        };
        // A log that has all committed records and starts at 0 proves that nothing was deleted.
        let is_whole = start == Some(0) && !replica.is_offline() && replica.history().is_complete;
        // A topic for which undo is impossible has no notes anyway.
        if is_whole || undo::obstacle(image, &name.topic).is_some() {
            continue;
        }

        let Some(topic) = image.topics.by_id(replica.id.topic_id) else { continue };
        let Some(partition) = topic.partition(name.partition) else { continue };
        // A partition with fewer replicas than others of its topic may have lost the one with the
        // note.
        let registered =
            partition.replicas.iter().filter(|id| image.cluster.broker(**id).is_some()).count();
        let lacks_replica = registered
            < *factor_by_topic.entry(topic.id).or_insert_with(|| replication_factor(topic));

        // Find the time from which this replica's notes are complete.
        let noted =
            logs.path_of(replica.log_dir(), name).and_then(|dir| noted_from(&**logs.files(), &dir));
        let complete_from = match noted {
            Ok(time) if !lacks_replica && !replica.is_offline() => time.max(switched_on_at),
            _ => NEVER,
        };
        if complete_from > window_start {
            let topic = name.topic.clone();
            unnoted.push(Unnoted {
                topic,
                partition: name.partition,
                before: complete_from,
                replicas: registered,
            });
        }
    }
    unnoted
}

/// The highest replication factor among the partitions of a topic.
fn replication_factor(topic: &TopicImage) -> usize {
    topic
        .partitions
        .iter()
        .map(|(_, partition)| {
            partition.replicas.len().saturating_sub(partition.adding_replicas.len())
        })
        .max()
        .unwrap_or(0)
}
