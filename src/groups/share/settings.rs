//! The settings of share groups: those of the coordinator, and those of the share partitions.

use crate::kind::GroupKind;
use crate::modern::settings::{Bounded, CommonSettings, bounded};
use vltava_config::{Config, parse_duration};
use vltava_metadata::Image;
use vltava_metadata::configs::ResourceType;
use vltava_protocol::types::Millis;

/// Where a share group begins to read a partition (`share.auto.offset.reset`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    /// Starts at the first record.
    Earliest,
    /// Starts at the next record that is written.
    Latest,
    /// Starts at the first record that is at most this old, in milliseconds.
    Since(Millis),
}

impl OffsetReset {
    fn parse(text: &str) -> Option<Self> {
        match text {
            "earliest" => Some(Self::Earliest),
            "latest" => Some(Self::Latest),
            other => other.strip_prefix("by_duration:").and_then(parse_duration).map(Self::Since),
        }
    }
}

/// The settings of share groups (KIP-932).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareSettings {
    pub(crate) common: CommonSettings,
    /// `group.share.initialize.retry.interval.ms`: when the state of a partition is initialized again, if there was no
    /// result.
    pub initialize_retry_interval_ms: i32,
    /// `share.record.lock.duration.ms`: how long a member holds a record that it has acquired.
    pub record_lock_duration_ms: Bounded,
    /// `share.delivery.count.limit`: how often a record is delivered at most.
    pub delivery_count_limit: Bounded,
    /// `share.partition.max.record.locks`: how many records of a partition are in flight at most.
    pub partition_max_record_locks: Bounded,
    /// `share.auto.offset.reset`.
    pub auto_offset_reset: OffsetReset,
    /// `share.isolation.level`: whether the group sees only records of committed transactions.
    pub is_read_committed: bool,
    /// `share.renew.acknowledge.enable`: whether members may extend the time for which they hold a record.
    pub may_renew: bool,
}

impl ShareSettings {
    /// The settings in a node's configuration, for groups without their own. `bounded` stores a
    /// value with the lowest and the highest that a single group may set in its place.
    pub fn from_config(config: &Config) -> Self {
        let common = CommonSettings {
            session_timeout_ms: bounded(
                config.group_share_session_timeout_ms(),
                config.group_share_min_session_timeout_ms(),
                config.group_share_max_session_timeout_ms(),
            ),
            heartbeat_interval_ms: bounded(
                config.group_share_heartbeat_interval_ms(),
                config.group_share_min_heartbeat_interval_ms(),
                config.group_share_max_heartbeat_interval_ms(),
            ),
            assignment_interval_ms: bounded(
                config.group_share_assignment_interval_ms(),
                config.group_share_min_assignment_interval_ms(),
                config.group_share_max_assignment_interval_ms(),
            ),
            size_max: usize::try_from(config.group_share_max_size()).unwrap_or(1),
        };

        Self {
            common,
            initialize_retry_interval_ms: config.group_share_initialize_retry_interval_ms(),
            record_lock_duration_ms: bounded(
                config.group_share_record_lock_duration_ms(),
                config.group_share_min_record_lock_duration_ms(),
                config.group_share_max_record_lock_duration_ms(),
            ),
            delivery_count_limit: bounded(
                config.group_share_delivery_count_limit(),
                config.group_share_min_delivery_count_limit(),
                config.group_share_max_delivery_count_limit(),
            ),
            partition_max_record_locks: bounded(
                config.group_share_partition_max_record_locks(),
                config.group_share_min_partition_max_record_locks(),
                config.group_share_max_partition_max_record_locks(),
            ),
            // The remaining settings have no broker-wide form, and can be set only for a group.
            ..Self::default()
        }
    }

    /// These settings with the group's own values, within the broker's limits.
    pub fn with_group_overrides(mut self, image: &Image, group_id: &str) -> Self {
        let Some(overrides) = image.configs.get(ResourceType::GROUP, group_id) else { return self };
        self.common = self.common.with_group_overrides(GroupKind::Share, image, group_id);
        self.record_lock_duration_ms.read(overrides, "share.record.lock.duration.ms");
        self.delivery_count_limit.read(overrides, "share.delivery.count.limit");
        self.partition_max_record_locks.read(overrides, "share.partition.max.record.locks");

        let text = |name: &str| overrides.get(name).map(|text| text.trim());
        let reset = text("share.auto.offset.reset").and_then(OffsetReset::parse);
        self.auto_offset_reset = reset.unwrap_or(self.auto_offset_reset);
        if let Some(level) = text("share.isolation.level") {
            self.is_read_committed = level == "read_committed";
        }
        if let Some(may_renew) = text("share.renew.acknowledge.enable") {
            self.may_renew = may_renew.eq_ignore_ascii_case("true");
        }
        self
    }
}

impl Default for ShareSettings {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            common: CommonSettings { size_max: 200, ..CommonSettings::default() },
            initialize_retry_interval_ms: 30_000,
            record_lock_duration_ms: bounded(30_000, 15_000, 60_000),
            delivery_count_limit: bounded(5, 2, 10),
            partition_max_record_locks: bounded(2_000, 100, 4_000),
            auto_offset_reset: OffsetReset::Latest,
            is_read_committed: false,
            may_renew: true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offset_reset_strategies_are_parsed() {
        assert_eq!(OffsetReset::parse("earliest"), Some(OffsetReset::Earliest));
        assert_eq!(OffsetReset::parse("latest"), Some(OffsetReset::Latest));
        assert_eq!(OffsetReset::parse("by_duration:PT1M"), Some(OffsetReset::Since(60_000)));
        assert_eq!(OffsetReset::parse("by_duration:-PT1M"), None);
        assert_eq!(OffsetReset::parse("first"), None);
    }
}
