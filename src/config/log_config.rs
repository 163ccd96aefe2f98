//! A topic's settings, resolved: the topic's own, else the broker's synonyms, else the default.
//!
//! Validates and resolves; applies nothing.
//!
//! A value comes from the first of: the topic's own setting; the broker's key of the same meaning, dynamic settings
//! included, of which there may be several (hours, minutes and milliseconds: the finest that is set); the default. A
//! partition gets a new `LogConfig` whenever the topic's or the broker's settings change.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::dynamic::{Settings, changed_values, refuse_new};
use crate::keys::{self, Fallback, TOPIC, TopicSynonym, Unit, topic_synonyms};
use crate::server::Config;
use crate::tiered::RemoteConfig;
use crate::value::{self, Value};
use vltava_protocol::collect::CollectMap;

/// The error message for an encrypted topic on a broker without master keys.
pub const NO_MASTER_KEYS: &str = "encryption.key names a master key, and this broker has none: encryption.keys.location is not set";

/// The codec that a leader stores batches with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    /// Keeps the producer's codec.
    Producer,
    /// Stores batches uncompressed.
    Uncompressed,
    /// gzip at a level; -1 is the codec's own choice.
    Gzip(i32),
    Snappy,
    /// LZ4 at a level.
    Lz4(i32),
    /// Zstandard at a level.
    Zstd(i32),
}

/// The clock that sets a record's timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimestampType {
    /// The producer sets the timestamp.
    CreateTime,
    /// The leader sets the timestamp when it appends the record.
    LogAppendTime,
}

/// The rule that gives the subject of a record's schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameStrategy {
    /// The subject is named after the topic.
    Topic,
    /// The subject is named after the record type.
    Record,
    /// The subject is named after the topic and the record type.
    TopicRecord,
}

/// A topic's settings. Names, units and meanings are those of Kafka's topic configuration.
#[derive(Clone, Debug, PartialEq)]
pub struct LogConfig {
    /// The largest size of a segment, in bytes.
    pub segment_bytes: i32,
    /// The greatest age of the active segment.
    pub segment_ms: i64,
    /// How much earlier a segment may roll, at random.
    pub segment_jitter_ms: i64,
    /// The largest size of an index, in bytes.
    pub segment_index_bytes: i32,
    /// Bytes of log between two index entries.
    pub index_interval_bytes: i32,
    /// fsync after so many messages.
    pub flush_messages: i64,
    /// Whether the operator has chosen `flush_messages`, for the topic or for the broker.
    pub is_flush_chosen: bool,
    /// fsync after so long.
    pub flush_ms: i64,
    /// How many bytes to keep; -1 for all.
    pub retention_bytes: i64,
    /// How long to keep records; -1 for ever.
    pub retention_ms: i64,
    /// The largest batch, in bytes.
    pub max_message_bytes: i32,
    /// The largest record of a compressed batch, in bytes after decompression.
    pub max_decompressed_message_bytes: i32,
    /// How long a deleted segment's file stays.
    pub file_delete_delay_ms: i64,
    /// How long a tombstone stays after compaction.
    pub delete_retention_ms: i64,
    /// The shortest time before a record may be compacted.
    pub min_compaction_lag_ms: i64,
    /// The longest time before a record must be compacted.
    pub max_compaction_lag_ms: i64,
    /// The share of dirty log from which compaction begins.
    pub min_cleanable_dirty_ratio: f64,
    /// `cleanup.policy` has `compact`.
    pub compact: bool,
    /// `cleanup.policy` has `delete`.
    pub delete: bool,
    /// Whether a replica outside the ISR may lead, at the price of records.
    pub unclean_leader_election_enable: bool,
    /// How many replicas must have a record before acks=all is answered.
    pub min_insync_replicas: i32,
    /// The codec of stored batches.
    pub compression: Compression,
    /// Whether segments are preallocated.
    pub preallocate: bool,
    /// Whether records carry the producer's timestamp or the leader's append time.
    pub message_timestamp_type: TimestampType,
    /// How far a timestamp may lie in the past.
    pub message_timestamp_before_max_ms: i64,
    /// How far a timestamp may lie in the future.
    pub message_timestamp_after_max_ms: i64,
    /// `partition:broker` pairs whose leaders are throttled, or `*`.
    pub leader_replication_throttled_replicas: Vec<String>,
    /// `partition:broker` pairs whose followers are throttled, or `*`.
    pub follower_replication_throttled_replicas: Vec<String>,
    /// The settings for tiered storage.
    pub remote: RemoteConfig,
    /// Whether the records are in shared objects.
    pub diskless: bool,
    /// Whether share groups may use the topic as their dead-letter queue.
    pub takes_dead_letters: bool,
    /// The name of the master key for new segments; none if the setting names none.
    pub encryption_key: Option<Arc<str>>,
    /// Whether `encryption.key` explicitly turns encryption off, rather than just being absent.
    pub encryption_off: bool,
    /// The rule for the subjects of keys, if their schema ids are validated.
    pub key_schemas: Option<NameStrategy>,
    /// The rule for the subjects of values, if their schema ids are validated.
    pub value_schemas: Option<NameStrategy>,
}

impl LogConfig {
    /// Resolves and checks the settings of a new topic with these overrides on this broker.
    pub(crate) fn new(broker: &Config, overrides: &Settings) -> Result<Self, String> {
        Self::after_change(broker, &Settings::new(), overrides)
    }

    /// Resolves the settings of a topic whose overrides change from `before` to `after`, and refuses
    /// the mistakes that this change makes. A mistake that the topic already has, for example from
    /// a later default of the brokers, does not stand in the way of other changes.
    pub(super) fn after_change(
        broker: &Config,
        before: &Settings,
        after: &Settings,
    ) -> Result<Self, String> {
        validate_topic_values(&changed_values(before, after))?;
        let config = Self::lenient(broker, after);
        refuse_new(&Self::lenient(broker, before).conflicts(broker), config.conflicts(broker))?;
        Ok(config)
    }

    /// The rules that the settings break together, or with those of `broker`, in Kafka's order.
    fn conflicts(&self, broker: &Config) -> Vec<String> {
        let mut conflicts = Vec::new();
        let min = self.min_compaction_lag_ms;
        let max = self.max_compaction_lag_ms;
        if min > max {
            conflicts.push(format!(
                "conflict topic config setting min.compaction.lag.ms ({min}) > max.compaction.lag.ms ({max})"
            ));
        }
        if self.encryption_key.is_some()
            && broker.is_broker()
            && broker.encryption_keys_location().is_empty()
        {
            conflicts.push(NO_MASTER_KEYS.to_owned());
        }
        conflicts.extend(self.tiered_conflicts(broker));
        conflicts.extend(self.diskless_conflicts(broker));
        conflicts
    }

    /// Resolves the settings of a topic, and ignores invalid overrides, as a broker must do with stored
    /// ones. An invalid override that affects retention is replaced by "keep everything": the default
    /// might delete records that the topic was meant to keep.
    pub fn lenient(broker: &Config, overrides: &BTreeMap<String, String>) -> Self {
        let mut usable = BTreeMap::new();
        for (name, text) in overrides {
            let Some(key) = keys::find(TOPIC, name) else { continue };
            if value::parse(key, text).is_ok() {
                usable.insert(name.clone(), text.clone());
            } else if let Some(safe) = keeping_all(name) {
                usable.insert(name.clone(), safe);
            }
        }

        let is_emptied = overrides.get("encryption.key").is_some_and(|name| name.trim().is_empty());
        let config = Self::from_values(&resolve(broker, &usable)).unwrap_or_default();
        let is_flush_chosen =
            usable.contains_key("flush.messages") || broker.is_set("log.flush.interval.messages");
        Self { encryption_off: config.encryption_off || is_emptied, is_flush_chosen, ..config }
    }

    /// Builds the settings from the resolved value of each key. Fails if a value has the wrong type.
    fn from_values(values: &BTreeMap<&'static str, Value>) -> Result<Self, String> {
        let read = Reader(values);
        let cleanup = read.list("cleanup.policy");
        Ok(Self {
            // `internal.segment.bytes` lets tests go below the usual minimum size.
            segment_bytes: match read.int("internal.segment.bytes") {
                Ok(bytes) if bytes > 0 => bytes,
                _ => read.int("segment.bytes")?,
            },
            segment_ms: read.long("segment.ms")?,
            segment_jitter_ms: read.long("segment.jitter.ms")?,
            segment_index_bytes: read.int("segment.index.bytes")?,
            index_interval_bytes: read.int("index.interval.bytes")?,
            flush_messages: read.long("flush.messages")?,
            is_flush_chosen: false,
            flush_ms: read.long("flush.ms")?,

            // Retention, limits and compaction.
            retention_bytes: read.long("retention.bytes")?,
            retention_ms: read.long("retention.ms")?,
            max_message_bytes: read.int("max.message.bytes")?,
            max_decompressed_message_bytes: read.int("max.decompressed.message.bytes")?,
            file_delete_delay_ms: read.long("file.delete.delay.ms")?,
            delete_retention_ms: read.long("delete.retention.ms")?,
            min_compaction_lag_ms: read.long("min.compaction.lag.ms")?,
            max_compaction_lag_ms: read.long("max.compaction.lag.ms")?,
            min_cleanable_dirty_ratio: read.double("min.cleanable.dirty.ratio")?,
            compact: cleanup.iter().any(|policy| policy == "compact"),
            delete: cleanup.iter().any(|policy| policy == "delete"),

            // Replication and the form of records.
            unclean_leader_election_enable: read.boolean("unclean.leader.election.enable"),
            min_insync_replicas: read.int("min.insync.replicas")?,
            compression: read.compression()?,
            preallocate: read.boolean("preallocate"),
            message_timestamp_type: match read.text("message.timestamp.type") {
                "LogAppendTime" => TimestampType::LogAppendTime,
                _ => TimestampType::CreateTime,
            },
            message_timestamp_before_max_ms: read.long("message.timestamp.before.max.ms")?,
            message_timestamp_after_max_ms: read.long("message.timestamp.after.max.ms")?,
            leader_replication_throttled_replicas: read
                .list("leader.replication.throttled.replicas")
                .to_vec(),
            follower_replication_throttled_replicas: read
                .list("follower.replication.throttled.replicas")
                .to_vec(),

            // Tiered storage.
            remote: RemoteConfig {
                enable: read.boolean("remote.storage.enable"),
                copy_disable: read.boolean("remote.log.copy.disable"),
                delete_on_disable: read.boolean("remote.log.delete.on.disable"),
                local_retention_ms: read.long("local.retention.ms")?,
                local_retention_bytes: read.long("local.retention.bytes")?,
                copy_lag_ms: read.long("remote.copy.lag.ms")?,
                copy_lag_bytes: read.long("remote.copy.lag.bytes")?,
            },

            // Diskless topics, dead letters, encryption and schemas.
            diskless: read.boolean("diskless.enable"),
            takes_dead_letters: read.boolean("errors.deadletterqueue.group.enable"),
            // `encryption.key=none` names no key, like an empty value, but explicitly turns
            // encryption off.
            encryption_key: master_key(read.text("encryption.key")).map(Arc::from),
            encryption_off: read.text("encryption.key") == "none",
            key_schemas: read.schemas("key"),
            value_schemas: read.schemas("value"),
        })
    }

    /// The maximum age of the active segment. Compaction may lower it, since it only cleans closed segments.
    #[cfg(test)]
    pub(crate) fn max_segment_ms(&self) -> i64 {
        if self.compact {
            self.segment_ms.min(self.max_compaction_lag_ms.max(1))
        } else {
            self.segment_ms
        }
    }
}

impl Default for LogConfig {
    /// A topic configuration with every setting at its built-in default.
    fn default() -> Self {
        let values = TOPIC.iter().filter_map(|key| match key.default {
            Fallback::Value(text) => value::parse(key, text).ok().map(|value| (key.name, value)),
            _ => None,
        });
        Self::from_values(&values.collect_map())
            .expect("every default of the table is of its own type")
    }
}

/// The value of the setting `name` that keeps all records; none if the setting never deletes any.
fn keeping_all(name: &str) -> Option<String> {
    match name {
        "cleanup.policy" => Some(String::new()),
        "retention.ms" | "retention.bytes" => Some("-1".to_owned()),
        "delete.retention.ms" | "min.compaction.lag.ms" => Some(i64::MAX.to_string()),
        _ => None,
    }
}

/// The master key that a setting names, if any. `none` means no key, because Kafka's tools cannot override the broker's
/// value with an empty one.
pub fn master_key(text: &str) -> Option<&str> {
    if matches!(text, "" | "none") { None } else { Some(text) }
}

/// Reads a topic's resolved values by name. Their types are those in the table of topic keys.
struct Reader<'a>(&'a BTreeMap<&'static str, Value>);

impl Reader<'_> {
    fn long(&self, name: &str) -> Result<i64, String> {
        self.0.get(name).and_then(Value::as_i64).ok_or_else(|| format!("{name} is not a number"))
    }

    fn int(&self, name: &str) -> Result<i32, String> {
        i32::try_from(self.long(name)?).map_err(|_| format!("{name} does not fit in 32 bits"))
    }

    fn double(&self, name: &str) -> Result<f64, String> {
        match self.0.get(name) {
            Some(Value::Double(value)) => Ok(*value),
            _ => Err(format!("{name} is not a number")),
        }
    }

    fn boolean(&self, name: &str) -> bool {
        matches!(self.0.get(name), Some(Value::Boolean(true)))
    }

    fn text(&self, name: &str) -> &str {
        match self.0.get(name) {
            Some(Value::Text(text)) => text,
            _ => "",
        }
    }

    fn list(&self, name: &str) -> &[String] {
        match self.0.get(name) {
            Some(Value::List(entries)) => entries,
            _ => &[],
        }
    }

    /// The subject name strategy for keys or values, if validation is on. Confluent's and Redpanda's setting names both
    /// work.
    fn schemas(&self, side: &str) -> Option<NameStrategy> {
        let is_on = self.boolean(&format!("confluent.{side}.schema.validation"))
            || self.boolean(&format!("redpanda.{side}.schema.id.validation"));
        if !is_on {
            return None;
        }

        for vendor in ["confluent", "redpanda"] {
            let class = self.text(&format!("{vendor}.{side}.subject.name.strategy"));
            match class.rsplit('.').next() {
                Some("RecordNameStrategy") => return Some(NameStrategy::Record),
                Some("TopicRecordNameStrategy") => return Some(NameStrategy::TopicRecord),
                _ => {}
            }
        }
        Some(NameStrategy::Topic)
    }

    fn compression(&self) -> Result<Compression, String> {
        Ok(match self.text("compression.type") {
            "uncompressed" => Compression::Uncompressed,
            "gzip" => Compression::Gzip(self.int("compression.gzip.level")?),
            "snappy" => Compression::Snappy,
            "lz4" => Compression::Lz4(self.int("compression.lz4.level")?),
            "zstd" => Compression::Zstd(self.int("compression.zstd.level")?),
            _ => Compression::Producer,
        })
    }
}

/// Every topic key with its value; keys without one are left out. Overrides must be valid.
pub(super) fn resolve(
    broker: &Config,
    overrides: &BTreeMap<String, String>,
) -> BTreeMap<&'static str, Value> {
    let mut values = BTreeMap::new();
    for key in TOPIC {
        let overridden = overrides.get(key.name).and_then(|text| value::parse(key, text).ok());
        let default = || match key.default {
            Fallback::Value(text) => value::parse(key, text).ok(),
            _ => None,
        };
        if let Some(value) =
            overridden.or_else(|| from_broker(broker, topic_synonyms(key.name))).or_else(default)
        {
            values.insert(key.name, value);
        }
    }
    values
}

/// Returns the value of the first of a topic key's `synonyms` that the broker has, in the unit of the
/// topic's key. All negative retention times mean for ever, and become -1.
fn from_broker(broker: &Config, synonyms: &[TopicSynonym]) -> Option<Value> {
    let value = synonyms.iter().find_map(|synonym| {
        let value = broker.value(synonym.name)?;
        Some(match (synonym.unit, value.as_i64()) {
            (Unit::Minutes, Some(minutes)) => Value::Long(minutes.saturating_mul(60_000)),
            (Unit::Hours, Some(hours)) => Value::Long(hours.saturating_mul(3_600_000)),
            _ => value.clone(),
        })
    })?;

    match value {
        Value::Long(ms)
            if ms < -1 && synonyms.iter().any(|synonym| synonym.name == "log.retention.ms") =>
        {
            Some(Value::Long(-1))
        }
        value => Some(value),
    }
}

/// Checks a topic's settings as far as that is possible without a broker.
pub fn validate_topic_values(overrides: &BTreeMap<String, String>) -> Result<(), String> {
    if let Some(unknown) = overrides.keys().find(|name| keys::find(TOPIC, name).is_none()) {
        // A broker's setting, such as `log.retention.hours`, is a common guess.
        let guess =
            unknown.trim_start_matches("log.").replace("hours", "ms").replace("minutes", "ms");
        let meant = vltava_protocol::text::did_you_mean(&guess, TOPIC.iter().map(|key| key.name));
        let stop = if meant.is_empty() { "" } else { "." };
        return Err(format!("Unknown topic config name: {unknown}{stop}{meant}"));
    }

    for (name, text) in overrides {
        if let Some(key) = keys::find(TOPIC, name) {
            value::parse(key, text)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broker(settings: &[(&str, &str)]) -> Config {
        Config::combined(settings.iter().copied())
    }

    fn topic(settings: &[(&str, &str)], overrides: &[(&str, &str)]) -> Result<LogConfig, String> {
        let overrides = overrides
            .iter()
            .map(|(name, text)| ((*name).to_string(), (*text).to_string()))
            .collect();
        LogConfig::new(&broker(settings), &overrides)
    }

    #[test]
    fn nothing_set_means_the_defaults() {
        assert_eq!(topic(&[], &[]), Ok(LogConfig::default()));
        let config = LogConfig::default();
        assert_eq!(
            (config.segment_bytes, config.retention_ms, config.segment_ms),
            (1 << 30, 604_800_000, 604_800_000)
        );
        assert_eq!(
            (config.compact, config.delete, config.compression),
            (false, true, Compression::Producer)
        );
    }

    #[test]
    fn the_topic_wins_over_the_broker_and_the_finer_unit_over_the_coarser() {
        let retention = |settings: &[(&str, &str)], overrides: &[(&str, &str)]| {
            topic(settings, overrides).expect("settings").retention_ms
        };
        assert_eq!(retention(&[("log.retention.hours", "2")], &[]), 7_200_000);
        assert_eq!(
            retention(&[("log.retention.hours", "2"), ("log.retention.minutes", "5")], &[]),
            300_000
        );
        assert_eq!(retention(&[("log.retention.hours", "2"), ("log.retention.ms", "7")], &[]), 7);
        assert_eq!(retention(&[("log.retention.ms", "7")], &[("retention.ms", "-1")]), -1);
        assert_eq!(retention(&[("log.retention.hours", "-5")], &[]), -1);
        let flush = topic(&[("log.flush.scheduler.interval.ms", "9")], &[]).expect("settings");
        assert_eq!(flush.flush_ms, 9);
    }

    #[test]
    fn both_policies_and_a_codec_with_its_level() {
        let config = topic(
            &[("compression.zstd.level", "7")],
            &[
                ("cleanup.policy", "compact,delete"),
                ("compression.type", "zstd"),
                ("max.compaction.lag.ms", "50"),
            ],
        )
        .expect("settings");
        assert!(config.compact && config.delete);
        assert_eq!((config.compression, config.max_segment_ms()), (Compression::Zstd(7), 50));
    }

    #[test]
    fn a_topic_is_encrypted_by_its_own_key_by_that_of_the_broker_or_not_at_all() {
        let broker = [("encryption.keys.location", "/keys"), ("log.encryption.key", "all")];
        let key = |overrides: &[(&str, &str)]| {
            topic(&broker, overrides).expect("settings").encryption_key
        };
        assert_eq!(key(&[]).as_deref(), Some("all"));
        assert_eq!(key(&[("encryption.key", "own")]).as_deref(), Some("own"));
        assert_eq!(key(&[("encryption.key", "none")]), None);
    }

    #[test]
    fn schema_ids_are_validated_under_the_names_of_both_vendors() {
        let class = "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy";
        let overrides = [
            ("redpanda.key.schema.id.validation", "true"),
            ("confluent.value.schema.validation", "true"),
            ("redpanda.value.subject.name.strategy", class),
        ];
        let config = topic(&[], &overrides).expect("settings");
        assert_eq!(config.key_schemas, Some(NameStrategy::Topic));
        assert_eq!(config.value_schemas, Some(NameStrategy::TopicRecord));
        assert_eq!(topic(&[], &overrides[2..]).expect("settings").value_schemas, None);
    }

    #[test]
    fn refusals() {
        for (overrides, says) in [
            (&[("no.such", "1")][..], "Unknown topic config name: no.such"),
            (
                &[("retention.ms", "x")],
                "Invalid value x for configuration retention.ms: Not a number of type LONG",
            ),
            (&[("encryption.key", "k")], NO_MASTER_KEYS),
            (
                &[("min.compaction.lag.ms", "10"), ("max.compaction.lag.ms", "5")],
                "conflict topic config setting min.compaction.lag.ms (10) > max.compaction.lag.ms (5)",
            ),
        ] {
            assert_eq!(topic(&[], overrides), Err(says.to_string()));
        }
    }

    #[test]
    fn a_stored_setting_that_is_invalid_deletes_nothing() {
        let overrides =
            [("no.such", "1"), ("retention.ms", "x"), ("cleanup.policy", "x"), ("segment.ms", "5")];
        let overrides = overrides
            .iter()
            .map(|(name, text)| ((*name).to_string(), (*text).to_string()))
            .collect();
        let config = LogConfig::lenient(&broker(&[]), &overrides);
        assert_eq!((config.segment_ms, config.retention_ms), (5, -1));
        assert!(!config.delete && !config.compact);
    }
}
