//! `vltava undo` finds deleted records by the *notes* that brokers write beside them. This file
//! finds the replicas that may have lost a note, so that a missing folder does not prove that no
//! records of their partition were deleted.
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

/// Returns those of `replicas` that may lack a note from after `since`, each with the time before
/// which its notes may be missing. Undo was off before `undo_from`. Waits for the disk.
pub(super) fn find(
    logs: &LogManager,
    image: &Image,
    replicas: &[Arc<Replica>],
    since: Millis,
    undo_from: Millis,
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

        // The time before which notes may be missing. `Millis::MAX` means that any may be.
        let noted =
            logs.path_of(replica.log_dir(), name).and_then(|dir| noted_from(&**logs.files(), &dir));
        let before = match noted {
            Ok(time) if !lacks_replica && !replica.is_offline() => time.max(undo_from),
            _ => Millis::MAX,
        };
        if before > since {
            let topic = name.topic.clone();
            unnoted.push(Unnoted {
                topic,
                partition: name.partition,
                before,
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
