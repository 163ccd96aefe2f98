//! The group coordinator.

use std::sync::Arc;

use tokio::sync::Semaphore;

use super::shards::{self, live_settings};
use crate::parts::NodeParts;
use vltava_groups::losses::Keep;
use vltava_groups::machine::GroupMachine;
use vltava_groups::member_count::MemberCount;
use vltava_groups::settings::GroupSettings;
use vltava_protocol::java::partition_for;
use vltava_protocol::types::{OFFSETS_TOPIC, TopicPartition, Uuid};
use vltava_replicas::partition::undo::keep_offsets;
use vltava_runtime::supervision::Child;
use vltava_runtime::task;

/// The most notes on lost offsets that wait for the disk.
const NOTES_WAITING_MAX: usize = 1_024;

pub(crate) fn manager(parts: &Arc<NodeParts>, name: &str) -> Child {
    let settings = live_settings(&parts.current, GroupSettings::of);
    let (metrics, member_count) = (parts.context.metrics.groups.clone(), MemberCount::default());
    let place = (OFFSETS_TOPIC, &parts.context.groups);
    let keep = keeper(parts);
    shards::manager(parts, (name, &parts.features.groups), place, move |image| {
        let randomness = Box::new(|| *Uuid::random().as_bytes());
        GroupMachine::new(settings(), image.clone(), randomness)
            .with_live_settings(settings.clone())
            .with_metrics(metrics.clone())
            .with_keeper(keep.clone())
            .with_member_count(member_count.for_another_shard())
    })
}

/// Writes lost offsets to the disk for `vltava undo`, one note at a time.
fn keeper(parts: &NodeParts) -> Keep {
    let (logs, table, clock) = (parts.logs.clone(), parts.table.clone(), parts.clock.clone());
    let (config, image) = (parts.current.clone(), parts.image.clone());
    let (waiting, turn) =
        (Arc::new(Semaphore::new(NOTES_WAITING_MAX)), Arc::new(Semaphore::new(1)));
    Arc::new(move |lost| {
        let partitions =
            image.load().topics.by_name(OFFSETS_TOPIC).map_or(1, |it| it.partitions.len());
        let first = lost.first().filter(|_| config.load().undo_window_ms() > 0);
        let at = first.map(|first| {
            TopicPartition::new(OFFSETS_TOPIC, partition_for(&first.group, partitions))
        });
        let Some(replica) = at.and_then(|at| table.find(&at)) else { return };
        let (logs, turn, now) = (logs.clone(), turn.clone(), table.deletions().stamp(&clock));
        let Ok(place) = waiting.clone().try_acquire_owned() else {
            return tracing::warn!(
                "lost offsets cannot be kept for undo: too many wait for the disk"
            );
        };
        let guards = (place, table.keeping());
        task::spawn(async move {
            let (_guards, device) = ((guards, turn.acquire().await), replica.device().clone());
            if let Ok(Err(error)) =
                device.run(move || keep_offsets(&logs, &replica, lost, now)).await
            {
                tracing::warn!(%error, "lost offsets cannot be kept for undo");
            }
        });
    })
}
