//! The settings for groups.
//!
//! The settings are copied into each decision, so a change applies from the next request, to existing members too.

use crate::consumer::assign::Assignor;
use crate::kind::GroupKind;
use crate::modern::settings::{CommonSettings, bounded};
use crate::share::settings::ShareSettings;
use crate::streams::settings::StreamsSettings;
use vltava_config::Config;
use vltava_metadata::Image;
use vltava_protocol::types::Millis;
use vltava_protocol::wire::compression::Codec;

/// The directions in which groups may migrate (`group.consumer.migration.policy`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MigrationPolicy {
    /// From classic to consumer.
    pub may_upgrade: bool,
    /// From consumer to classic.
    pub may_downgrade: bool,
}

impl MigrationPolicy {
    /// Whether groups keep their protocol. Classic members cannot join a consumer group then.
    pub(super) const fn is_disabled(self) -> bool {
        !self.may_upgrade && !self.may_downgrade
    }
}

/// The settings for consumer groups (KIP-848).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConsumerSettings {
    pub(crate) common: CommonSettings,
    /// `group.consumer.regex.refresh.interval.ms`.
    pub regex_refresh_interval_ms: Millis,
    /// `group.consumer.migration.policy`.
    pub migration: MigrationPolicy,
    /// `group.consumer.assignors`, the default first.
    pub assignors: [Option<Assignor>; 2],
}

impl ConsumerSettings {
    /// Reads the `group.consumer.*` settings.
    fn from_config(config: &Config) -> Self {
        let policy = config.group_consumer_migration_policy().to_lowercase();

        // There are only two assignors. An array keeps these settings `Copy`.
        let mut assignors = [None; 2];
        let names = config.group_consumer_assignors();
        let enabled = names.iter().filter_map(|name| Assignor::find(name));
        for (slot, assignor) in assignors.iter_mut().zip(enabled) {
            *slot = Some(assignor);
        }

        // Each `bounded` setting has the broker's value, and the limits within which a group may
        // override it.
        let common = CommonSettings {
            session_timeout_ms: bounded(
                config.group_consumer_session_timeout_ms(),
                config.group_consumer_min_session_timeout_ms(),
                config.group_consumer_max_session_timeout_ms(),
            ),
            heartbeat_interval_ms: bounded(
                config.group_consumer_heartbeat_interval_ms(),
                config.group_consumer_min_heartbeat_interval_ms(),
                config.group_consumer_max_heartbeat_interval_ms(),
            ),
            assignment_interval_ms: bounded(
                config.group_consumer_assignment_interval_ms(),
                config.group_consumer_min_assignment_interval_ms(),
                config.group_consumer_max_assignment_interval_ms(),
            ),
            size_max: usize::try_from(config.group_consumer_max_size()).unwrap_or(1),
        };

        Self {
            common,
            regex_refresh_interval_ms: Millis::from(
                config.group_consumer_regex_refresh_interval_ms(),
            ),
            migration: MigrationPolicy {
                may_upgrade: matches!(policy.as_str(), "bidirectional" | "upgrade"),
                may_downgrade: matches!(policy.as_str(), "bidirectional" | "downgrade"),
            },
            assignors,
        }
    }

    /// These settings with the group's overrides, within the broker's limits.
    pub(super) fn with_group_overrides(self, image: &Image, group_id: &str) -> Self {
        Self {
            common: self.common.with_group_overrides(GroupKind::Consumer, image, group_id),
            ..self
        }
    }

    /// The names of the enabled assignors.
    pub(super) fn assignor_names(&self) -> Vec<&'static str> {
        self.assignors.iter().flatten().map(|assignor| assignor.name()).collect()
    }

    /// The default assignor.
    pub(super) fn assignor(&self) -> Assignor {
        self.assignors[0].unwrap_or(Assignor::Uniform)
    }
}

impl Default for ConsumerSettings {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            common: CommonSettings::default(),
            regex_refresh_interval_ms: 600_000,
            migration: MigrationPolicy { may_upgrade: true, may_downgrade: true },
            assignors: [Some(Assignor::Uniform), Some(Assignor::Range)],
        }
    }
}

/// The broker's settings for groups and their offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupSettings {
    /// `group.max.size`: how many members a classic group may have.
    pub max_size: usize,
    /// `group.initial.rebalance.delay.ms`: how long a group that was empty waits for more members.
    pub initial_rebalance_delay_ms: Millis,
    /// The longest wait of a new member in JoinGroup: five minutes. Kafka has no setting for it.
    pub new_member_join_timeout_ms: Millis,
    /// `group.min.session.timeout.ms`.
    pub session_timeout_ms_min: i32,
    /// `group.max.session.timeout.ms`.
    pub session_timeout_ms_max: i32,
    /// `offset.metadata.max.bytes`: the longest metadata of a committed offset, in UTF-16 units as Kafka counts them.
    pub offset_metadata_len_max: usize,
    /// `offsets.retention.minutes`: how long offsets outlive their group.
    pub offsets_retention_ms: Millis,
    /// `offsets.retention.check.interval.ms`.
    pub retention_check_interval_ms: Millis,
    /// `message.max.bytes`: the largest batch, if the offsets topic has no limit of its own.
    pub batch_bytes_max: usize,
    /// `offsets.topic.compression.codec`.
    pub codec: Codec,
    pub consumer: ConsumerSettings,
    pub share: ShareSettings,
    pub streams: StreamsSettings,
}

impl GroupSettings {
    /// The settings in a node's configuration.
    pub fn from_config(config: &Config) -> Self {
        Self {
            max_size: usize::try_from(config.group_max_size()).unwrap_or(1),
            initial_rebalance_delay_ms: Millis::from(config.group_initial_rebalance_delay_ms()),
            session_timeout_ms_min: config.group_min_session_timeout_ms(),
            session_timeout_ms_max: config.group_max_session_timeout_ms(),
            offset_metadata_len_max: usize::try_from(config.offset_metadata_max_bytes())
                .unwrap_or(0),
            offsets_retention_ms: Millis::from(config.offsets_retention_minutes()) * 60_000,
            retention_check_interval_ms: config.offsets_retention_check_interval_ms(),
            batch_bytes_max: usize::try_from(config.message_max_bytes()).unwrap_or(0),
            codec: u8::try_from(config.offsets_topic_compression_codec())
                .ok()
                .and_then(Codec::from_id)
                .unwrap_or_default(),
            consumer: ConsumerSettings::from_config(config),
            share: ShareSettings::from_config(config),
            streams: StreamsSettings::from_config(config),
            ..Self::default()
        }
    }
}

impl Default for GroupSettings {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            max_size: i32::MAX as usize,
            initial_rebalance_delay_ms: 3_000,
            new_member_join_timeout_ms: 5 * 60 * 1_000,
            session_timeout_ms_min: 6_000,
            session_timeout_ms_max: 30 * 60 * 1_000,
            offset_metadata_len_max: 4_096,
            offsets_retention_ms: 7 * 24 * 60 * 60 * 1_000,
            retention_check_interval_ms: 10 * 60 * 1_000,
            batch_bytes_max: 1_048_588,
            codec: Codec::None,
            consumer: ConsumerSettings::default(),
            share: ShareSettings::default(),
            streams: StreamsSettings::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_match_the_table_of_settings() {
        assert_eq!(GroupSettings::from_config(&Config::combined([])), GroupSettings::default());
    }
}
