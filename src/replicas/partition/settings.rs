//! A topic's configuration as its partitions use it: for the log, and for checking the producers' records. Values only.
//!
//! The same settings have two types: [`LogConfig`] has all keys of a topic in Kafka's types, `LogSettings` those that
//! the log needs. The `log` module knows nothing about configurations.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Once};

use super::machine::Limits;
use crate::remote_log::SYSTEM_IS_OFF;
use vltava_config::{Compression, Config, LogConfig, TimestampType};
use vltava_log::settings::{LogSettings, TierSettings};
use vltava_metadata::own_settings::NO_MASTER_KEY;
use vltava_protocol::mirrors::state::Point;
use vltava_protocol::types::{Millis, PartitionId, REMOTE_LOG_TOPIC, is_internal_topic};
use vltava_protocol::wire::compression::{self, Codec};
use vltava_protocol::wire::records;

/// The settings of one replica.
#[derive(Clone, Debug)]
pub struct ReplicaSettings {
    /// The topic's configuration.
    pub config: Arc<LogConfig>,
    pub log: Arc<LogSettings>,
    pub replication: Limits,
    /// Whether the topic is mirrored from another cluster, so that it rejects all other writes.
    pub is_mirrored: bool,
    /// Whether producers are refused, because another cluster takes the topic's writes or is about to.
    pub is_fenced: bool,
    /// Whether a planned switch has brought the topic here, so that the producers of its mirrored records go on.
    pub is_switched: bool,
    /// After the stop of a mirror: where the mirrored records of each partition ended then.
    pub mirrored_ends: Option<Arc<BTreeMap<PartitionId, Point>>>,
}

impl ReplicaSettings {
    /// Whether a whole log may have offsets without records. Compaction leaves such offsets, and so
    /// does a mirror whose source has deleted records.
    pub(super) fn may_skip_offsets(&self) -> bool {
        self.log.compact || self.is_mirrored || self.mirrored_ends.is_some()
    }

    /// The settings of a topic on this node.
    pub(crate) fn new(config: Arc<LogConfig>, broker: &Config) -> Self {
        let log = Arc::new(log_settings(&config, broker));
        let replication = Limits {
            isr_min: usize::try_from(config.min_insync_replicas).unwrap_or(1),
            lag_max_ms: broker.replica_lag_time_max_ms(),
        };
        Self {
            config,
            log,
            replication,
            is_mirrored: false,
            is_fenced: false,
            is_switched: false,
            mirrored_ends: None,
        }
    }

    /// These settings with the master key that the topic had, if its setting is missing now; or without encryption, if
    /// the setting was explicitly deleted.
    pub(super) fn or_encrypted_with(self, former: Option<&str>) -> Self {
        if former.is_none() || self.log.encryption_key.is_some() || self.log.encryption_off {
            return self;
        }
        let encryption_key = former.filter(|name| *name != NO_MASTER_KEY).map(Arc::from);
        let encryption_off = former == Some(NO_MASTER_KEY);
        let log = LogSettings { encryption_key, encryption_off, ..(*self.log).clone() };
        Self { log: Arc::new(log), ..self }
    }

    /// These settings, adjusted for the topic `topic`: internal topics are never tiered.
    pub(super) fn for_topic(self, topic: &str) -> Self {
        let log = match topic {
            // Sync every record of this topic: local segments are deleted on the strength of them.
            REMOTE_LOG_TOPIC => LogSettings {
                tier: None,
                flush_messages: 1,
                syncs_sole_copy: false,
                ..(*self.log).clone()
            },
            _ if self.log.tier.is_some() && is_internal_topic(topic) => {
                LogSettings { tier: None, ..(*self.log).clone() }
            }
            _ => return self,
        };
        Self { log: Arc::new(log), ..self }
    }

    /// The options with which a producer's records for this partition are checked.
    pub fn check_options<'a>(
        &self,
        topic: &'a str,
        partition: PartitionId,
        now: Millis,
    ) -> records::Options<'a> {
        let config = &self.config;
        // The limits on unpacked sizes guard against decompression bombs. Unless the topic sets
        // `max.decompressed.message.bytes`, a record may unpack to a multiple of
        // `max.message.bytes`.
        let max_record_bytes = match config.max_decompressed_message_bytes {
            DECOMPRESSED_DEFAULT => scaled_bytes(config.max_message_bytes, RECORD_RATIO_MAX),
            chosen => scaled_bytes(chosen, 1),
        };
        // A batch must be able to hold the largest record, with room for its other content.
        let max_unpacked_bytes = scaled_bytes(config.max_message_bytes, BATCH_RATIO_MAX)
            .max(max_record_bytes.saturating_add(scaled_bytes(config.max_message_bytes, 1)));

        records::Options {
            compression: compression_target(config.compression),
            timestamp_type: match config.message_timestamp_type {
                TimestampType::CreateTime => records::TimestampType::CreateTime,
                TimestampType::LogAppendTime => records::TimestampType::LogAppendTime,
            },
            timestamp_before_max_ms: config.message_timestamp_before_max_ms,
            timestamp_after_max_ms: config.message_timestamp_after_max_ms,
            max_message_bytes: config.max_message_bytes,
            segment_bytes: config.segment_bytes,
            compacted: config.compact,
            depth: records::Depth::Records,
            max_unpacked_bytes,
            max_record_bytes,
            ..records::Options::new(topic, partition, now)
        }
    }
}

/// Resolves the settings of topics.
#[derive(Debug, Default)]
pub(crate) struct TopicSettings {
    /// The shared settings of topics without overrides (most topics), and the broker configuration they come from.
    plain: Option<(Arc<Config>, ReplicaSettings)>,
    /// The tiered topics that were reported on a node without tiered storage.
    without_tier: BTreeSet<String>,
}

impl TopicSettings {
    /// Reports a tiered topic on a node without tiered storage, once.
    pub(super) fn warn_of_missing_tier(&mut self, topic: &str) {
        if self.without_tier.insert(topic.to_owned()) {
            tracing::error!(topic, "{SYSTEM_IS_OFF}");
        }
    }

    /// The settings of a topic that sets `overrides`, on a node with the configuration `broker`.
    pub(crate) fn for_overrides(
        &mut self,
        broker: &Arc<Config>,
        overrides: Option<&BTreeMap<String, String>>,
    ) -> ReplicaSettings {
        if let Some(overrides) = overrides.filter(|overrides| !overrides.is_empty()) {
            return resolve(broker, overrides);
        }
        match &self.plain {
            Some((cached_broker, settings)) if Arc::ptr_eq(cached_broker, broker) => {
                settings.clone()
            }
            _ => {
                let settings = resolve(broker, &BTreeMap::new());
                self.plain = Some((broker.clone(), settings.clone()));
                settings
            }
        }
    }
}

/// Combines a topic's `overrides` with the broker's defaults.
fn resolve(broker: &Arc<Config>, overrides: &BTreeMap<String, String>) -> ReplicaSettings {
    if let Some(level) = ignored_lz4_level(overrides) {
        LZ4_WARNING.call_once(|| {
            tracing::warn!(level, "{LZ4_LEVEL} has no effect: lz4 has one level here, the fastest");
        });
    }
    ReplicaSettings::new(Arc::new(LogConfig::lenient(broker, overrides)), broker)
}

const LZ4_LEVEL: &str = "compression.lz4.level";
/// The default of the lz4 level setting.
const LZ4_LEVEL_DEFAULT: &str = "9";
/// One warning is enough, however many topics have a level.
static LZ4_WARNING: Once = Once::new();

/// The level that a topic sets for lz4, if it is not the default. The encoder has no levels. The node's own level is
/// reported at its start.
fn ignored_lz4_level(overrides: &BTreeMap<String, String>) -> Option<&String> {
    overrides.get(LZ4_LEVEL).filter(|level| level.trim() != LZ4_LEVEL_DEFAULT)
}

/// How many times `max.message.bytes` a compressed batch may unpack to. A higher ratio saves a producer little, and
/// would allow decompression bombs.
const BATCH_RATIO_MAX: usize = 64;
/// How many times `max.message.bytes` one record may unpack to; every consumer must hold it in memory.
const RECORD_RATIO_MAX: usize = 8;
/// The default of `max.decompressed.message.bytes`. Any other value takes the place of `RECORD_RATIO_MAX`.
const DECOMPRESSED_DEFAULT: i32 = i32::MAX - 8;

/// `bytes` times `ratio`, without overflow. A negative setting counts as 0.
fn scaled_bytes(bytes: i32, ratio: usize) -> usize {
    usize::try_from(bytes).unwrap_or(0).saturating_mul(ratio)
}

fn compression_target(compression: Compression) -> records::Target {
    let to = |codec, level| records::Target::To(compression::Compression { codec, level });
    match compression {
        Compression::Producer => records::Target::Producer,
        Compression::Uncompressed => to(Codec::None, None),
        Compression::Gzip(level) => to(Codec::Gzip, Some(level)),
        Compression::Snappy => to(Codec::Snappy, None),
        Compression::Lz4(level) => to(Codec::Lz4, Some(level)),
        Compression::Zstd(level) => to(Codec::Zstd, Some(level)),
    }
}

/// The value of a size setting. A negative one counts as 0.
fn unsigned(value: i32) -> u32 {
    u32::try_from(value).unwrap_or(0)
}

/// Extracts the settings that the log needs from a topic's configuration.
fn log_settings(config: &LogConfig, broker: &Config) -> LogSettings {
    let (local_retention_ms, local_retention_bytes) = config.local_retention();
    // Compacted topics are not uploaded. A tiered topic can become compacted through a broker's
    // default, and its remote segments stay readable then.
    let is_copying = !config.remote.copy_disable && !config.compact;
    let tier = TierSettings {
        is_copying,
        local_retention_ms,
        local_retention_bytes,
        keeps_last_batch: false,
    };

    LogSettings {
        segment_bytes: unsigned(config.segment_bytes),
        segment_ms: config.segment_ms,
        segment_jitter_ms: config.segment_jitter_ms,
        segment_index_bytes: unsigned(config.segment_index_bytes),
        index_interval_bytes: unsigned(config.index_interval_bytes),
        retention_ms: config.retention_ms,
        retention_bytes: config.retention_bytes,
        delete: config.delete,
        compact: config.compact,
        delete_retention_ms: config.delete_retention_ms,
        min_compaction_lag_ms: config.min_compaction_lag_ms,
        max_compaction_lag_ms: config.max_compaction_lag_ms,
        min_cleanable_dirty_ratio: config.min_cleanable_dirty_ratio,
        file_delete_delay_ms: config.file_delete_delay_ms,
        flush_messages: config.flush_messages,
        flush_ms: config.flush_ms,
        syncs_sole_copy: !config.is_flush_chosen,
        max_message_bytes: unsigned(config.max_message_bytes),
        preallocate: config.preallocate,
        log_append_time: config.message_timestamp_type == TimestampType::LogAppendTime,
        timestamp_after_max_ms: match config.message_timestamp_type {
            // The broker sets the timestamps, so none lies in the future.
            TimestampType::LogAppendTime => 0,
            _ => config.message_timestamp_after_max_ms,
        },
        producer_id_expiration_ms: i64::from(broker.producer_id_expiration_ms()),
        encryption_key: config.encryption_key.clone(),
        encryption_off: config.encryption_off,
        tier: config.remote.enable.then_some(tier),
        gives_up_remote: config.remote.delete_on_disable,
        diskless: config.diskless,
        // `PartitionManager::topic_settings` sets these, and `keeps_last_batch`, from the metadata.
        gaps_until: None,
        undo: None,
        restored: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_that_set_nothing_share_their_settings() {
        let broker = Arc::new(Config::combined([("log.segment.bytes", "2000000")]));
        let mut topics = TopicSettings::default();
        let one = topics.for_overrides(&broker, None);
        let other = topics.for_overrides(&broker, Some(&BTreeMap::new()));
        assert!(Arc::ptr_eq(&one.log, &other.log) && Arc::ptr_eq(&one.config, &other.config));
        assert_eq!(one.log.segment_bytes, 2_000_000);
        let overrides = BTreeMap::from([("segment.bytes".to_owned(), "3000000".to_owned())]);
        assert_eq!(topics.for_overrides(&broker, Some(&overrides)).log.segment_bytes, 3_000_000);
        let changed = Arc::new(Config::combined([("log.segment.bytes", "4000000")]));
        assert_eq!(topics.for_overrides(&changed, None).log.segment_bytes, 4_000_000);
    }

    #[test]
    fn a_chosen_flush_setting_replaces_the_syncs_of_a_sole_copy() {
        const NEVER: &str = "9223372036854775807";
        let syncs = |broker: &[(&str, &str)], topic: &[(&str, &str)]| {
            let broker = Arc::new(Config::combined(broker.iter().copied()));
            let own = topic.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
            resolve(&broker, &own.collect()).log.syncs_sole_copy
        };
        assert!(syncs(&[], &[]));
        assert!(syncs(&[], &[("flush.ms", "1000")]));
        assert!(!syncs(&[], &[("flush.messages", NEVER)]));
        assert!(!syncs(&[("log.flush.interval.messages", NEVER)], &[]));
    }

    #[test]
    fn a_former_master_key_counts_only_while_the_setting_is_missing() {
        let broker = Arc::new(Config::combined([("log.segment.bytes", "2000000")]));
        let key = |setting: Option<&str>| {
            let own = setting.map(|name| [("encryption.key".to_owned(), name.to_owned())].into());
            let settings = TopicSettings::default().for_overrides(&broker, own.as_ref());
            settings.or_encrypted_with(Some("old")).log.encryption_key.clone()
        };
        let keys = [None, Some("new"), Some("none"), Some("")].map(key);
        assert_eq!(keys, [Some("old".into()), Some("new".into()), None, None]);
    }

    #[test]
    fn a_deleted_setting_leaves_the_key_of_the_broker_or_plain_records() {
        let deleted = |broker: Config| {
            let settings = TopicSettings::default().for_overrides(&Arc::new(broker), None);
            let log = settings.or_encrypted_with(Some(NO_MASTER_KEY)).log;
            (log.encryption_key.clone(), log.encryption_off)
        };
        assert_eq!(deleted(Config::combined([])), (None, true));
        let keyed = [("encryption.keys.location", "/keys"), ("log.encryption.key", "all")];
        assert_eq!(deleted(Config::combined(keyed)), (Some(Arc::from("all")), false));
    }

    #[test]
    fn a_level_for_lz4_is_noticed_unless_it_is_the_default() {
        let overrides = |level: &str| BTreeMap::from([(LZ4_LEVEL.to_owned(), level.to_owned())]);
        assert_eq!(ignored_lz4_level(&BTreeMap::new()), None);
        assert_eq!(ignored_lz4_level(&overrides("9")), None);
        assert_eq!(ignored_lz4_level(&overrides("17")), Some(&"17".to_owned()));
    }
}
