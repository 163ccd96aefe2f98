//! Finds the replicas whose folders do not prove that an act has spared their partition.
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

/// The replicas that may lack a note from after `since`. Undo was off before `undo_from`. Waits for the disk.
pub(super) fn find(
    logs: &LogManager,
    image: &Image,
    replicas: &[Arc<Replica>],
    since: Millis,
    undo_from: Millis,
) -> Vec<Unnoted> {
    let mut factors = BTreeMap::new();
    let unnoted = |replica: &Arc<Replica>| {
        let name = &replica.name;
        let start = match replica.open_view() {
            Some(view) => Some(view.log_start_offset()),
            None => logs.offsets_at_rest(replica.log_dir(), name).log_start_offset,
        };
        let is_whole = start == Some(0) && !replica.is_offline() && replica.history().is_complete;
        if is_whole || undo::obstacle(image, &name.topic).is_some() {
            return None;
        }
        let topic = image.topics.by_id(replica.id.topic_id)?;
        let assigned = &topic.partition(name.partition)?.replicas;
        let replicas = assigned.iter().filter(|id| image.cluster.broker(**id).is_some()).count();
        let is_short = replicas < *factors.entry(topic.id).or_insert_with(|| factor(topic));
        let dir = logs.path_of(replica.log_dir(), name);
        let noted = dir.and_then(|dir| noted_from(&**logs.files(), &dir)).ok();
        let before = noted
            .filter(|_| !is_short && !replica.is_offline())
            .unwrap_or(Millis::MAX)
            .max(undo_from);
        let topic = name.topic.clone();
        (before > since).then_some(Unnoted { topic, partition: name.partition, before, replicas })
    };
    replicas.iter().filter_map(unnoted).collect()
}

/// The highest replication factor among the partitions of a topic.
fn factor(topic: &TopicImage) -> usize {
    let each = topic.partitions.iter();
    each.map(|(_, it)| it.replicas.len().saturating_sub(it.adding_replicas.len()))
        .max()
        .unwrap_or(0)
}
