//! Events of groups: commits and deletions of offsets, completed generations.

use crate::Family;
use crate::meter::Meter;
use vltava_protocol::types::Millis;

/// The counts of all groups together.
#[derive(Debug, Default)]
pub struct GroupMetrics {
    /// Offsets committed.
    pub commits: Meter,
    /// Offsets that have expired.
    pub expirations: Meter,
    /// Offsets that were deleted, by a client or with their topic or group.
    pub deletions: Meter,
    /// Generations of classic groups whose members have their assignments.
    pub completed_rebalances: Meter,
    /// New assignments of groups of the consumer protocol (KIP-848).
    pub consumer_rebalances: Meter,
    /// New assignments of share groups (KIP-932).
    pub share_rebalances: Meter,
    /// New assignments of streams groups (KIP-1071).
    pub streams_rebalances: Meter,
}

impl GroupMetrics {
    /// The group coordinator's series at the time `now`.
    pub(super) fn families(&self, now: Millis) -> Vec<Family> {
        let rows = [
            ("offset_commit", "Offsets committed.", &self.commits),
            ("offset_expiration", "Offsets that have expired.", &self.expirations),
            ("offset_deletion", "Offsets that were deleted.", &self.deletions),
            (
                "group_completed_rebalance",
                "Rebalances of classic groups.",
                &self.completed_rebalances,
            ),
            (
                "consumer_group_rebalance",
                "Rebalances of groups of the consumer protocol.",
                &self.consumer_rebalances,
            ),
            ("share_group_rebalance", "Rebalances of share groups.", &self.share_rebalances),
            ("streams_group_rebalance", "Rebalances of streams groups.", &self.streams_rebalances),
        ];

        rows.into_iter()
            .flat_map(|(name, help, meter)| {
                meter.families(&format!("kafka_server_group_coordinator_metrics_{name}"), help, now)
            })
            .collect()
    }
}
