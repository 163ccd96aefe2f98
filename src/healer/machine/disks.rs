//! The fullest disk of each broker, as it will be when the moves have ended.

use std::collections::BTreeMap;

use crate::settings::Settings;
use crate::view::View;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::types::{NodeId, TopicPartition};

/// A disk takes replicas only up to this many percent below the usage limit, and a disk above the limit is drained to
/// that same level. So no move makes another one necessary.
const MARGIN_PERCENT: u64 = 5;

/// One disk. All sizes are in bytes.
#[derive(Debug)]
struct Disk {
    /// Zero if the size is unknown.
    total: u64,
    used: u64,
    /// What moves will still copy to the disk.
    coming: u64,
    /// What moves will remove from the disk.
    leaving: u64,
}

impl Disk {
    const fn exceeds(&self, bytes: u64, percent: u64) -> bool {
        self.total > 0 && bytes > self.total.saturating_mul(percent) / 100
    }
}

/// The projected usage of each broker's fullest disk. A disk of unknown size counts as having room.
#[derive(Debug)]
pub(super) struct Disks {
    disks: BTreeMap<NodeId, Disk>,
    /// The usage limit, in percent.
    limit: u64,
}

impl Disks {
    /// The disks as their brokers have reported them.
    pub(super) fn new(view: &View, settings: &Settings) -> Self {
        let disks = view.loads.iter().map(|(id, load)| {
            (*id, Disk { total: load.total, used: load.used, coming: 0, leaving: 0 })
        });
        Self { disks: disks.collect_map(), limit: settings.disk_percent }
    }

    /// Updates the projected disk usage for a replica move.
    pub(super) fn add(
        &mut self,
        view: &View,
        topic_partition: &TopicPartition,
        from: NodeId,
        to: NodeId,
    ) {
        if let Some(disk) = self.disks.get_mut(&from) {
            disk.leaving += view.bytes(topic_partition);
        }
        if let Some(disk) = self.disks.get_mut(&to) {
            disk.coming += view.lacking(topic_partition, to);
        }
    }

    /// Whether the broker's fullest disk is above the usage limit now.
    pub(super) fn is_full(&self, id: NodeId) -> bool {
        self.disks.get(&id).is_some_and(|disk| disk.exceeds(disk.used, self.limit))
    }

    /// Whether the broker's fullest disk stays above the usage limit after the moves.
    pub(super) fn stays_full(&self, id: NodeId) -> bool {
        self.stays_above(id, self.limit)
    }

    /// Whether a broker's disk that was above the usage limit needs more replicas moved off it.
    pub(super) fn needs_relief(&self, id: NodeId) -> bool {
        self.stays_above(id, self.limit.saturating_sub(MARGIN_PERCENT))
    }

    /// Whether replicas are moving off the disk, so that its reported usage may still change.
    pub(super) fn is_settling(&self, id: NodeId) -> bool {
        self.disks.get(&id).is_some_and(|disk| disk.leaving > 0)
    }

    fn stays_above(&self, id: NodeId, percent: u64) -> bool {
        let disk = self.disks.get(&id);
        disk.is_some_and(|disk| disk.exceeds(disk.used.saturating_sub(disk.leaving), percent))
    }

    /// Whether the disk can take `bytes` more. Replicas that are leaving free no room yet: they may stay for a while.
    pub(super) fn has_room(&self, id: NodeId, bytes: u64) -> bool {
        let percent = self.limit.saturating_sub(MARGIN_PERCENT);
        let disk = self.disks.get(&id);
        disk.is_none_or(|disk| !disk.exceeds(disk.used + disk.coming + bytes, percent))
    }
}
