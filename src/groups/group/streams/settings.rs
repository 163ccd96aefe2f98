//! The settings of streams groups: those of the broker (`group.streams.…`), and those of one group (`streams.…`) within
//! the broker's limits.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::config::Config;
use crate::metadata::Image;
use crate::metadata::configs::ResourceType;
use crate::types::Millis;

/// A number with the limits for the values of single groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Bounded {
    value: i64,
    min: i64,
    max: i64,
}

const fn bounded(value: i64, min: i64, max: i64) -> Bounded {
    Bounded { value, min, max }
}

/// The broker's settings for streams groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamsSettings {
    session_timeout_ms: Bounded,
    heartbeat_interval_ms: Bounded,
    assignment_interval_ms: Bounded,
    initial_rebalance_delay_ms: Bounded,
    standby_replicas: Bounded,
    task_offset_interval_ms: Bounded,
    acceptable_recovery_lag: Bounded,
    rack_aware_tags: Arc<str>,
    size_max: usize,
}

/// The settings of one streams group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GroupSettings {
    /// `streams.session.timeout.ms`.
    pub(crate) session_timeout_ms: Millis,
    /// `streams.heartbeat.interval.ms`.
    pub(crate) heartbeat_interval_ms: i32,
    /// `streams.assignment.interval.ms`.
    pub(crate) assignment_interval_ms: Millis,
    /// `streams.initial.rebalance.delay.ms`.
    pub(crate) initial_rebalance_delay_ms: Millis,
    /// `streams.num.standby.replicas`.
    pub(crate) standby_replicas: usize,
    /// `streams.task.offset.interval.ms`.
    pub(crate) task_offset_interval_ms: i32,
    /// `streams.acceptable.recovery.lag`.
    pub(crate) acceptable_recovery_lag: i64,
    /// `streams.rack.aware.assignment.tags`.
    pub(crate) rack_aware_tags: Vec<String>,
    /// `group.streams.max.size`.
    pub(crate) size_max: usize,
}

impl StreamsSettings {
    pub(in crate::group) fn of(config: &Config) -> Self {
        let default = Self::default();
        let number = |name: &str, or: i64| {
            let value = config.value(&format!("group.streams.{name}"));
            value.and_then(|value| value.as_i64()).unwrap_or(or)
        };
        let within = |name: &str, or: Bounded| {
            let limit = |which: &str, or| number(&format!("{which}.{name}"), or);
            bounded(number(name, or.value), limit("min", or.min), limit("max", or.max))
        };
        let standby_replicas = bounded(
            number("num.standby.replicas", default.standby_replicas.value),
            default.standby_replicas.min,
            number("max.standby.replicas", default.standby_replicas.max),
        );
        let tags = config.get("group.streams.rack.aware.assignment.tags");
        Self {
            session_timeout_ms: within("session.timeout.ms", default.session_timeout_ms),
            heartbeat_interval_ms: within("heartbeat.interval.ms", default.heartbeat_interval_ms),
            assignment_interval_ms: within(
                "assignment.interval.ms",
                default.assignment_interval_ms,
            ),
            initial_rebalance_delay_ms: within(
                "initial.rebalance.delay.ms",
                default.initial_rebalance_delay_ms,
            ),
            standby_replicas,
            task_offset_interval_ms: within(
                "task.offset.interval.ms",
                default.task_offset_interval_ms,
            ),
            acceptable_recovery_lag: within(
                "acceptable.recovery.lag",
                default.acceptable_recovery_lag,
            ),
            rack_aware_tags: tags.unwrap_or_default().into(),
            size_max: usize::try_from(number("max.size", i64::from(i32::MAX))).unwrap_or(1),
        }
    }

    /// The settings of a group: its own values within the broker's limits, else the broker's.
    pub(in crate::group) fn of_group(&self, image: &Image, group_id: &str) -> GroupSettings {
        let own = image.configs.get(ResourceType::GROUP, group_id);
        let own = |name: &str| own?.get(format!("streams.{name}").as_str());
        let value = |name: &str, broker: Bounded| {
            let own = own(name).and_then(|text| text.trim().parse::<i64>().ok());
            own.map_or(broker.value, |value| value.min(broker.max).max(broker.min))
        };
        let int = |name: &str, broker| i32::try_from(value(name, broker)).unwrap_or(i32::MAX);
        let tags = own("rack.aware.assignment.tags").map(|text| text.as_ref());
        let tags: &str = tags.unwrap_or(&self.rack_aware_tags);
        let tags = tags.split(',').map(str::trim).filter(|tag| !tag.is_empty());
        GroupSettings {
            session_timeout_ms: value("session.timeout.ms", self.session_timeout_ms),
            heartbeat_interval_ms: int("heartbeat.interval.ms", self.heartbeat_interval_ms),
            assignment_interval_ms: value("assignment.interval.ms", self.assignment_interval_ms),
            initial_rebalance_delay_ms: value(
                "initial.rebalance.delay.ms",
                self.initial_rebalance_delay_ms,
            ),
            standby_replicas: usize::try_from(value("num.standby.replicas", self.standby_replicas))
                .unwrap_or(0),
            task_offset_interval_ms: int("task.offset.interval.ms", self.task_offset_interval_ms),
            acceptable_recovery_lag: value("acceptable.recovery.lag", self.acceptable_recovery_lag),
            rack_aware_tags: tags.map(Into::into).collect(),
            size_max: self.size_max,
        }
    }
}

impl GroupSettings {
    /// The settings that the assignor uses, as the group's record has them.
    pub(super) fn configs(&self) -> BTreeMap<String, String> {
        let mut configs = BTreeMap::new();
        configs.insert("num.standby.replicas".into(), self.standby_replicas.to_string());
        if !self.rack_aware_tags.is_empty() {
            configs.insert("rack.aware.assignment.tags".into(), self.rack_aware_tags.join(","));
        }
        configs
    }
}

impl Default for StreamsSettings {
    /// Kafka's defaults.
    fn default() -> Self {
        const ANY: i64 = i64::MAX;
        Self {
            session_timeout_ms: bounded(45_000, 45_000, 60_000),
            heartbeat_interval_ms: bounded(5_000, 5_000, 15_000),
            assignment_interval_ms: bounded(1_000, 0, 15_000),
            initial_rebalance_delay_ms: bounded(3_000, 0, ANY),
            standby_replicas: bounded(0, 0, 2),
            task_offset_interval_ms: bounded(60_000, 15_000, ANY),
            acceptable_recovery_lag: bounded(10_000, 0, ANY),
            rack_aware_tags: "".into(),
            size_max: i32::MAX as usize,
        }
    }
}

#[cfg(test)]
impl StreamsSettings {
    /// Other values for tests.
    pub(in crate::group) fn set_standbys(&mut self, replicas: usize) {
        self.standby_replicas.value = replicas as i64;
    }

    pub(in crate::group) fn set_delay(&mut self, delay_ms: Millis) {
        self.initial_rebalance_delay_ms.value = delay_ms;
    }
}
