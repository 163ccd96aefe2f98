//! The settings by which a restored topic would delete, refuse or change its old records, and how a restore prevents
//! that. [`Limits`] decides; the functions after it read and change settings.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use super::manifest::Topic;
use vltava_client::admin::settings::{self, Scope, TOPIC};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::advice::Command;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::{Millis, TopicPartition};

const RETENTION_MS: &str = "retention.ms";
const RETENTION_BYTES: &str = "retention.bytes";
const MESSAGE_BYTES: &str = "max.message.bytes";
const TIMESTAMPS: &str = "message.timestamp.type";
const BEFORE_MAX: &str = "message.timestamp.before.max.ms";
const AFTER_MAX: &str = "message.timestamp.after.max.ms";

/// Settings that a backup records even if they are the brokers' defaults: another cluster's defaults may retain less.
pub(super) const INHERITED: [&str; 6] = [
    "delete.retention.ms",
    MESSAGE_BYTES,
    TIMESTAMPS,
    "min.compaction.lag.ms",
    RETENTION_BYTES,
    RETENTION_MS,
];
/// How long restored records are kept if they are older than their topic's retention.
const GRACE_MS: Millis = 24 * 60 * 60 * 1000;

/// New values of settings by name. `None` means the cluster's default.
pub(super) type Changes = BTreeMap<String, Option<String>>;

/// Whether this setting could make a topic refuse its restored records. Such settings are set after the restore.
pub(super) fn is_guard(name: &str) -> bool {
    use vltava_config::keys;
    keys::is_marked(keys::TOPIC, name, keys::Mark::Guard)
}

/// Decides which settings of one topic must change during its restore, and when.
pub(super) struct Limits<'a> {
    topic: &'a Topic,
    /// Whether retention stays as it was, even if it deletes restored records at once.
    keeps_retention: bool,
    /// The current values of the restored topic's settings.
    present: BTreeMap<String, String>,
    /// The setting changes to apply before more records are restored.
    due: Changes,
    /// The setting changes to apply after the last record is restored.
    pub(super) afterwards: Changes,
    /// The former values of the limits of retention that were raised.
    raised: BTreeMap<&'static str, String>,
}

impl<'a> Limits<'a> {
    /// Decides which settings must change before the first record of `topic` is restored, and which
    /// after the last. The former are collected in `due`, and the latter in `afterwards`.
    ///
    /// `present` are the current settings of the newly created topic. It was created without its
    /// *guards*, the settings that could make it refuse records, so these are set afterwards. With
    /// `keeps_retention`, no retention limit is raised, even if it deletes restored records at once.
    pub(super) fn new(
        topic: &'a Topic,
        present: BTreeMap<String, String>,
        keeps_retention: bool,
    ) -> Self {
        let mut afterwards = Changes::new();
        for (name, value) in topic.configs.iter().filter(|(name, _)| is_guard(name)) {
            afterwards.insert(name.clone(), Some(value.clone()));
        }
        let mut limits = Self {
            topic,
            keeps_retention,
            present,
            due: Changes::new(),
            afterwards,
            raised: BTreeMap::new(),
        };

        // `inherited` has the values that the topic took from its old cluster's defaults. Set them on
        // the topic where this cluster's default is a lower limit, or another type of timestamp.
        // A limit of -1 counts as the highest.
        for (name, value) in &topic.inherited {
            let Some(current) = limits.present.get(name) else { continue };
            let is_other_timestamp_type = name == TIMESTAMPS && current != value;
            if is_other_timestamp_type || parse_limit(current) < parse_limit(value) {
                limits.set(name, value.clone());
            }
        }

        // With `LogAppendTime`, the leader would overwrite all timestamps with the time of the restore.
        if limits.present.get(TIMESTAMPS).is_some_and(|clock| clock != "CreateTime") {
            limits.override_during_restore(TIMESTAMPS, "CreateTime".to_owned());
        }

        // Raise `retention.bytes` if the largest partition would not fit into it.
        let sizes = topic
            .partitions
            .iter()
            .map(|partition| partition.files.iter().map(|file| file.bytes).sum());
        let largest: u64 = sizes.max().unwrap_or(0);
        // The backup's size is known in advance, so the limit needs no room beyond it.
        let margin = 0;
        limits.raise_retention(RETENTION_BYTES, i64::try_from(largest).unwrap_or(i64::MAX), margin);
        limits
    }

    /// Relaxes the limits so that records with these timestamps are accepted and retained.
    pub(super) fn admit(&mut self, times: &RangeInclusive<Millis>, now: Millis) {
        let age = now.saturating_sub(*times.start());
        let lead = times.end().saturating_sub(now);
        self.raise_retention(RETENTION_MS, age, GRACE_MS);
        // Add a margin to the allowed timestamp age: the records get older during the restore.
        for (name, distance) in [(BEFORE_MAX, age.saturating_add(GRACE_MS)), (AFTER_MAX, lead)] {
            if self.is_below(name, distance) {
                self.override_during_restore(name, i64::MAX.to_string());
            }
        }
    }

    /// Suspends compaction, because a compacted topic refuses records without a key. It has them if
    /// it was not always compacted.
    pub(super) fn admit_keyless(&mut self) {
        let Some(policy) = self.present.get("cleanup.policy") else { return };
        if policy.contains("compact") {
            let rest = if policy.contains("delete") { "delete" } else { "" };
            self.override_during_restore("cleanup.policy", rest.to_owned());
        }
    }

    /// Takes the setting changes that must be applied before more records are restored.
    pub(super) fn take_due(&mut self) -> Changes {
        std::mem::take(&mut self.due)
    }

    /// The value of `max.message.bytes`, if it is known.
    pub(super) fn message_bytes(&self) -> Option<usize> {
        self.present.get(MESSAGE_BYTES)?.parse().ok()
    }

    /// A line for each retention limit that was raised.
    pub(super) fn notes(&self) -> impl Iterator<Item = String> {
        self.raised.iter().map(|(name, former)| {
            let topic = &self.topic.name;
            let value = self.present.get(*name).map_or("", |value| value);
            let command = Command::new("vltava configs --alter")
                .option("--topic", topic)
                .option("--add-config", format!("{name}={former}"));
            format!(
                "{topic}: {name} is {value} now, because {former} would delete restored records at once. To set it \
                 back: {}",
                vltava_tools::profiles::on_this_cluster(command)
            )
        })
    }

    fn is_below(&self, name: &str, needed: i64) -> bool {
        self.present
            .get(name)
            .and_then(|value| parse_limit(value))
            .is_some_and(|limit| limit < needed)
    }

    fn set(&mut self, name: &str, value: String) {
        self.present.insert(name.to_owned(), value.clone());
        self.due.insert(name.to_owned(), Some(value));
    }

    /// Overrides a topic setting until all records are restored.
    fn override_during_restore(&mut self, name: &str, value: String) {
        let saved = self.topic.configs.get(name).cloned();
        let wanted = self.due.get(name).cloned().unwrap_or(saved);
        self.afterwards.entry(name.to_owned()).or_insert(wanted);
        self.set(name, value);
    }

    /// If the retention limit `name` is below `needed`, raises it to `needed + margin`, unless the
    /// topic deletes nothing or the user wants its retention kept.
    fn raise_retention(&mut self, name: &'static str, needed: i64, margin: i64) {
        let deletes =
            self.present.get("cleanup.policy").is_none_or(|policy| policy.contains("delete"));
        if deletes && !self.keeps_retention && self.is_below(name, needed) {
            let former = self.present.get(name).cloned().unwrap_or_default();
            self.raised.entry(name).or_insert(former);
            self.set(name, needed.saturating_add(margin).to_string());
        }
    }
}

/// Parses a limit. A negative one means unlimited.
fn parse_limit(text: &str) -> Option<i64> {
    text.parse().ok().map(|limit: i64| if limit < 0 { i64::MAX } else { limit })
}

/// Reads a topic's settings from a partition's leader. Waits until the leader has the values in
/// `awaited`.
pub(super) async fn present(
    cluster: &mut Cluster,
    partition: &TopicPartition,
    awaited: &Changes,
) -> Result<BTreeMap<String, String>, ClientError> {
    let values = cluster.at_leader(partition, async |_, leader| {
        let request = settings::describe_request(TOPIC, [&partition.topic], Scope::All);
        let configs = settings::described(leader.ask(&request).await?)?;
        let values = configs
            .into_iter()
            .filter_map(|config| Some((config.name, config.value?)))
            .collect_map();
        match awaited.iter().find(|(name, value)| values.get(*name) != value.as_ref()) {
            None => Ok(values),
            Some((name, _)) => {
                let why = format!("the leader of {partition} has not received the new {name}");
                Err(ClientError::Api(ApiError::new(ErrorCode::ReplicaNotAvailable, why)))
            }
        }
    });
    values.await
}

/// Changes a topic's settings, and waits until the leaders of all its partitions have the new values.
pub(super) async fn apply(
    cluster: &mut Cluster,
    topic: &Topic,
    changes: &Changes,
) -> Result<(), ClientError> {
    if changes.is_empty() {
        return Ok(());
    }
    alter(cluster, &topic.name, changes).await?;

    let mut asked = BTreeSet::new();
    for partition in (0..).take(topic.partitions.len()) {
        if cluster.leader(&topic.name, partition).is_none_or(|leader| asked.insert(leader)) {
            present(cluster, &TopicPartition::new(topic.name.clone(), partition), changes).await?;
        }
    }
    Ok(())
}

pub(super) async fn alter(
    cluster: &mut Cluster,
    topic: &str,
    changes: &Changes,
) -> Result<(), ClientError> {
    if changes.is_empty() {
        return Ok(());
    }
    let change = settings::change(TOPIC, topic, changes.clone());
    cluster.retry(async |cluster| settings::alter(cluster, change.clone()).await).await
}

/// Formats setting changes as a person would type them.
pub(super) fn text(changes: &Changes) -> String {
    changes
        .iter()
        .map(|(name, value)| format!("{name}={}", value.as_deref().unwrap_or("(default)")))
        .collect::<Vec<_>>()
        .join(",")
}

#[cfg(test)]
mod tests {
    use super::super::manifest::{File, Partition};
    use super::*;

    fn settings(text: &str) -> BTreeMap<String, String> {
        let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    /// The setting changes before and after restoring 500 bytes with timestamps 0 to 2000, at the time 1000.
    fn changes(own: &str, inherited: &str, defaults: &str, keeps: bool) -> (String, String) {
        let files = vec![File { bytes: 500, ..File::default() }];
        let topic = Topic {
            configs: settings(own),
            inherited: settings(inherited),
            partitions: vec![Partition { files, ..Partition::default() }],
            ..Topic::default()
        };
        let mut present = settings(defaults);
        present.extend(settings(own).into_iter().filter(|(name, _)| !is_guard(name)));
        let mut limits = Limits::new(&topic, present, keeps);
        limits.admit(&(0..=2000), 1000);
        (text(&limits.take_due()), text(&limits.afterwards))
    }

    #[test]
    fn defaults_that_retain_less_are_overridden() {
        let due = |inherited, defaults| changes("", inherited, defaults, false).0;
        assert_eq!(due("retention.ms=9000", "retention.ms=5000"), "retention.ms=9000");
        assert_eq!(due("retention.bytes=-1", "retention.bytes=900"), "retention.bytes=-1");
        assert_eq!(due("retention.ms=5000", "retention.ms=-1"), "");
        assert_eq!(due("retention.ms=5000", "retention.ms=5000"), "");
    }

    #[test]
    fn retention_is_raised_for_the_restored_records() {
        let own = "retention.ms=999 retention.bytes=499";
        assert_eq!(changes(own, "", "", false).0, "retention.bytes=500,retention.ms=86401000");
        assert_eq!(changes("", "", "retention.ms=999", false).0, "retention.ms=86401000");
        assert_eq!(changes(own, "", "", true).0, "");
        assert_eq!(changes(own, "", "cleanup.policy=compact", false).0, "");
    }

    #[test]
    fn records_keep_their_timestamps() {
        let [create, append] =
            ["CreateTime", "LogAppendTime"].map(|it| format!("{TIMESTAMPS}={it}"));
        let lifted = |afterwards: &str| (create.clone(), afterwards.to_owned());
        assert_eq!(changes(&append, "", &create, false), lifted(&append));
        assert_eq!(changes("", &append, &create, false), lifted(&append));
        assert_eq!(changes("", &create, &append, false), lifted(""));
        assert_eq!(changes("", "", &append, false), lifted(&format!("{TIMESTAMPS}=(default)")));
    }

    #[test]
    fn settings_that_refuse_old_records_are_set_after_them() {
        let own = format!("confluent.value.schema.validation=true {BEFORE_MAX}=5");
        assert_eq!(changes(&own, "", "", false), (String::new(), own.replace(' ', ",")));
        for limit in [BEFORE_MAX, AFTER_MAX] {
            let expected = (format!("{limit}={}", i64::MAX), format!("{limit}=(default)"));
            assert_eq!(changes("", "", &format!("{limit}=999"), false), expected);
        }
    }
}
