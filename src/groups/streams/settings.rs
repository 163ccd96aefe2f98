//! The settings of streams groups: those of the broker (`group.streams.…`), and those of one group (`streams.…`) within
//! the broker's limits.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::kind::GroupKind;
use crate::modern::settings::{Bounded, CommonSettings, bounded};
use vltava_config::Config;
use vltava_metadata::Image;
use vltava_metadata::configs::ResourceType;
use vltava_protocol::types::list_items;

/// The settings of streams groups (KIP-1071).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamsSettings {
    pub(crate) common: CommonSettings,
    /// `streams.initial.rebalance.delay.ms`.
    pub(crate) initial_rebalance_delay_ms: Bounded,
    /// `streams.num.standby.replicas`.
    pub(crate) standby_replicas: Bounded,
    /// `streams.task.offset.interval.ms`.
    pub(crate) task_offset_interval_ms: Bounded,
    /// `streams.acceptable.recovery.lag`.
    pub(crate) acceptable_recovery_lag: Bounded<i64>,
    /// `streams.rack.aware.assignment.tags`.
    pub(crate) rack_aware_tags: Arc<[String]>,
}

impl StreamsSettings {
    /// Reads the `group.streams.*` settings. `bounded` stores a value with the lowest and the highest
    /// that a single group may set in its place.
    pub(crate) fn from_config(config: &Config) -> Self {
        let common = CommonSettings {
            session_timeout_ms: bounded(
                config.group_streams_session_timeout_ms(),
                config.group_streams_min_session_timeout_ms(),
                config.group_streams_max_session_timeout_ms(),
            ),
            heartbeat_interval_ms: bounded(
                config.group_streams_heartbeat_interval_ms(),
                config.group_streams_min_heartbeat_interval_ms(),
                config.group_streams_max_heartbeat_interval_ms(),
            ),
            assignment_interval_ms: bounded(
                config.group_streams_assignment_interval_ms(),
                config.group_streams_min_assignment_interval_ms(),
                config.group_streams_max_assignment_interval_ms(),
            ),
            size_max: usize::try_from(config.group_streams_max_size()).unwrap_or(1),
        };

        Self {
            common,
            initial_rebalance_delay_ms: bounded(
                config.group_streams_initial_rebalance_delay_ms(),
                0,
                i32::MAX,
            ),
            standby_replicas: bounded(
                config.group_streams_num_standby_replicas(),
                0,
                config.group_streams_max_standby_replicas(),
            ),
            task_offset_interval_ms: bounded(
                config.group_streams_task_offset_interval_ms(),
                config.group_streams_min_task_offset_interval_ms(),
                i32::MAX,
            ),
            acceptable_recovery_lag: bounded(
                config.group_streams_acceptable_recovery_lag(),
                0,
                i64::MAX,
            ),
            rack_aware_tags: tags(&config.group_streams_rack_aware_assignment_tags().join(",")),
        }
    }

    /// These settings with the group's own values, within the broker's limits.
    pub(super) fn with_group_overrides(&self, image: &Image, group_id: &str) -> Self {
        let mut settings = self.clone();
        let Some(overrides) = image.configs.get(ResourceType::GROUP, group_id) else {
            return settings;
        };
        settings.common = self.common.with_group_overrides(GroupKind::Streams, image, group_id);
        settings.initial_rebalance_delay_ms.read(overrides, "streams.initial.rebalance.delay.ms");
        settings.standby_replicas.read(overrides, "streams.num.standby.replicas");
        settings.task_offset_interval_ms.read(overrides, "streams.task.offset.interval.ms");
        settings.acceptable_recovery_lag.read(overrides, "streams.acceptable.recovery.lag");
        if let Some(list) = overrides.get("streams.rack.aware.assignment.tags") {
            settings.rack_aware_tags = tags(list);
        }
        settings
    }

    /// The settings that the assignor uses, as the group's record has them.
    pub(super) fn configs(&self) -> BTreeMap<String, String> {
        let mut configs = BTreeMap::new();
        configs.insert("num.standby.replicas".into(), self.standby_replicas.value.to_string());
        if !self.rack_aware_tags.is_empty() {
            configs.insert("rack.aware.assignment.tags".into(), self.rack_aware_tags.join(","));
        }
        configs
    }
}

fn tags(list: &str) -> Arc<[String]> {
    list_items(list).map(Into::into).collect()
}

impl Default for StreamsSettings {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            common: CommonSettings::default(),
            initial_rebalance_delay_ms: bounded(3_000, 0, i32::MAX),
            standby_replicas: bounded(0, 0, 2),
            task_offset_interval_ms: bounded(60_000, 15_000, i32::MAX),
            acceptable_recovery_lag: bounded(10_000, 0, i64::MAX),
            rack_aware_tags: Arc::default(),
        }
    }
}
