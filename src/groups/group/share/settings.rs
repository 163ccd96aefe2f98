//! The settings of share groups: those of the coordinator, and those of the share partitions.

use crate::config::Config;
use crate::config::parse_duration;
use crate::group::modern::settings::{Range, assignment_ms, idle_ms, int, own_int, range};
use crate::metadata::Image;
use crate::metadata::configs::ResourceType;
use crate::types::Millis;

/// Where a share group begins to read a partition (`share.auto.offset.reset`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    /// With the first record.
    Earliest,
    /// With the next record that is written.
    Latest,
    /// With the records of this last time, in milliseconds.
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

/// The limits for the settings of single groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Bounds {
    session_timeout_ms: Range,
    heartbeat_interval_ms: Range,
    assignment_interval_ms: Range,
    record_lock_duration_ms: Range,
    delivery_count_limit: Range,
    partition_max_record_locks: Range,
}

/// The settings of share groups (KIP-932).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareSettings {
    /// `share.session.timeout.ms`: without a heartbeat for this long a member is removed.
    pub session_timeout_ms: i32,
    /// `share.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: i32,
    /// `share.assignment.interval.ms`: the least time between two assignments.
    pub assignment_interval_ms: i32,
    /// Whether the group has its own heartbeat interval. That one is used whatever the number of members.
    is_heartbeat_interval_own: bool,
    /// Whether the group has its own assignment interval. That one is used whatever the number of members.
    is_assignment_interval_own: bool,
    /// `group.share.initialize.retry.interval.ms`: when the state of a partition is initialized again, if there was no
    /// result.
    pub initialize_retry_interval_ms: i32,
    /// `group.share.max.size`.
    pub size_max: usize,
    /// `share.record.lock.duration.ms`: how long a member holds a record that it has acquired.
    pub record_lock_duration_ms: i32,
    /// `share.delivery.count.limit`: how often a record is delivered at most.
    pub delivery_count_limit: i32,
    /// `share.partition.max.record.locks`: how many records of a partition are in flight at most.
    pub partition_max_record_locks: i32,
    /// `share.auto.offset.reset`.
    pub auto_offset_reset: OffsetReset,
    /// `share.isolation.level`: whether the group sees only records of committed transactions.
    pub is_read_committed: bool,
    /// `share.renew.acknowledge.enable`: whether members may extend the time for which they hold a record.
    pub may_renew: bool,
    bounds: Bounds,
}

impl ShareSettings {
    /// The settings in a node's configuration, for groups without their own.
    pub fn of(config: &Config) -> Self {
        let share = |name: &str, or| int(config, name, or);
        let range = |name: &str, or| range(config, "group.share", name, or);
        let (or, limits) = (Self::default(), Self::default().bounds);
        Self {
            session_timeout_ms: share("group.share.session.timeout.ms", or.session_timeout_ms),
            heartbeat_interval_ms: share(
                "group.share.heartbeat.interval.ms",
                or.heartbeat_interval_ms,
            ),
            assignment_interval_ms: share(
                "group.share.assignment.interval.ms",
                or.assignment_interval_ms,
            ),
            initialize_retry_interval_ms: share(
                "group.share.initialize.retry.interval.ms",
                or.initialize_retry_interval_ms,
            ),
            size_max: usize::try_from(share("group.share.max.size", 200)).unwrap_or(1),
            record_lock_duration_ms: share(
                "group.share.record.lock.duration.ms",
                or.record_lock_duration_ms,
            ),
            delivery_count_limit: share(
                "group.share.delivery.count.limit",
                or.delivery_count_limit,
            ),
            partition_max_record_locks: share(
                "group.share.partition.max.record.locks",
                or.partition_max_record_locks,
            ),
            bounds: Bounds {
                session_timeout_ms: range("session.timeout.ms", limits.session_timeout_ms),
                heartbeat_interval_ms: range("heartbeat.interval.ms", limits.heartbeat_interval_ms),
                assignment_interval_ms: range(
                    "assignment.interval.ms",
                    limits.assignment_interval_ms,
                ),
                record_lock_duration_ms: range(
                    "record.lock.duration.ms",
                    limits.record_lock_duration_ms,
                ),
                delivery_count_limit: range("delivery.count.limit", limits.delivery_count_limit),
                partition_max_record_locks: range(
                    "partition.max.record.locks",
                    limits.partition_max_record_locks,
                ),
            },
            ..or
        }
    }

    /// These settings with the group's own values, within the broker's limits.
    pub fn of_group(mut self, image: &Image, group_id: &str) -> Self {
        let Some(own) = image.configs.get(ResourceType::GROUP, group_id) else { return self };
        let bounds = self.bounds;
        let set = |into: &mut i32, name: &str, range| {
            if let Some(value) = own_int(own, name, range) {
                *into = value;
            }
        };
        set(&mut self.session_timeout_ms, "share.session.timeout.ms", bounds.session_timeout_ms);
        set(
            &mut self.heartbeat_interval_ms,
            "share.heartbeat.interval.ms",
            bounds.heartbeat_interval_ms,
        );
        set(
            &mut self.assignment_interval_ms,
            "share.assignment.interval.ms",
            bounds.assignment_interval_ms,
        );
        set(
            &mut self.record_lock_duration_ms,
            "share.record.lock.duration.ms",
            bounds.record_lock_duration_ms,
        );
        set(
            &mut self.delivery_count_limit,
            "share.delivery.count.limit",
            bounds.delivery_count_limit,
        );
        set(
            &mut self.partition_max_record_locks,
            "share.partition.max.record.locks",
            bounds.partition_max_record_locks,
        );
        self.is_heartbeat_interval_own = own.contains_key("share.heartbeat.interval.ms");
        self.is_assignment_interval_own = own.contains_key("share.assignment.interval.ms");
        let text = |name: &str| own.get(name).map(|text| text.trim());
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

    /// These settings for a node with `members` members, which changes the heartbeat interval.
    pub(super) fn for_node_members(mut self, members: usize) -> Self {
        if !self.is_heartbeat_interval_own {
            self.heartbeat_interval_ms = idle_ms(self.heartbeat_interval_ms, members);
        }
        self
    }

    /// The least time between two assignments.
    pub(super) fn assignment_interval_for(&self, members: usize) -> Millis {
        let configured_ms = Millis::from(self.assignment_interval_ms);
        if self.is_assignment_interval_own {
            configured_ms
        } else {
            assignment_ms(configured_ms, members)
        }
    }
}

impl Default for ShareSettings {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            session_timeout_ms: 45_000,
            heartbeat_interval_ms: 5_000,
            assignment_interval_ms: 1_000,
            is_heartbeat_interval_own: false,
            is_assignment_interval_own: false,
            initialize_retry_interval_ms: 30_000,
            size_max: 200,
            record_lock_duration_ms: 30_000,
            delivery_count_limit: 5,
            partition_max_record_locks: 2_000,
            auto_offset_reset: OffsetReset::Latest,
            is_read_committed: false,
            may_renew: true,
            bounds: Bounds {
                session_timeout_ms: (45_000, 60_000),
                heartbeat_interval_ms: (5_000, 15_000),
                assignment_interval_ms: (0, 15_000),
                record_lock_duration_ms: (15_000, 60_000),
                delivery_count_limit: (2, 10),
                partition_max_record_locks: (100, 4_000),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reset_is_a_place_or_a_time() {
        assert_eq!(OffsetReset::parse("earliest"), Some(OffsetReset::Earliest));
        assert_eq!(OffsetReset::parse("latest"), Some(OffsetReset::Latest));
        assert_eq!(OffsetReset::parse("by_duration:PT1M"), Some(OffsetReset::Since(60_000)));
        assert_eq!(OffsetReset::parse("by_duration:-PT1M"), None);
        assert_eq!(OffsetReset::parse("first"), None);
    }
}
