//! Decides which settings of a mirrored topic change. Pure.
//!
//! Effective values count, whatever their origin: Kafka calls a `retention.ms` that comes from `log.retention.hours` a
//! default. The settings that delete records are always set on the topic, so that no default of this cluster, or of one
//! of its brokers, applies to it.
//!
//! `theirs` are the settings at the *source*, the cluster from which the topic is copied, and `ours`
//! those here. A topic with *masks* hides the fields that its schemas mark with its *masked tags*.

use std::collections::BTreeMap;

use vltava_config::describe::{ConfigSource, describe_topic};
use vltava_config::keys::{self, Mark};
use vltava_config::{Config, validate_topic_values};
use vltava_metadata::configs::ConfigMap;
use vltava_metadata::masks::{self, EXCEPT, KEY_TAG, KEY_TYPE, MASKED_TAGS, PSEUDONYM_TAGS};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::mirrors::link::{Filter, Link, REMOTE_STORAGE, TIERED, remote_kind};
use vltava_protocol::mirrors::vendors::kafka_value;
use vltava_protocol::types::list_items;

/// The settings that decide which records are retained.
pub(super) const RETAINING: [&str; 6] = [
    "cleanup.policy",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];
/// The settings that decide how much of a tiered topic stays on the brokers' disks.
pub(super) const LOCAL_RETENTION: [&str; 2] = ["local.retention.bytes", "local.retention.ms"];
const TIMESTAMP_LIMITS: [&str; 2] =
    ["message.timestamp.after.max.ms", "message.timestamp.before.max.ms"];
/// Kafka's single limit for past and future timestamps before 4.0.
pub(super) const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";

/// A setting of a topic at the source.
#[derive(Clone, Debug)]
pub(crate) struct Setting {
    /// The value in force.
    pub(crate) value: String,
    /// The setting's `config_source` in DescribeConfigs.
    pub(super) origin: i8,
}

impl Setting {
    /// Whether the setting is set on the topic, and so the same on all brokers.
    pub(super) const fn is_own(&self) -> bool {
        self.origin == ConfigSource::DynamicTopic.code()
    }
}

/// The settings of a topic at the source.
pub(crate) type Theirs = BTreeMap<String, Setting>;
/// The settings to set, or without a value to delete.
pub(crate) type Changes = Vec<(String, Option<String>)>;

/// How far a topic's settings follow its source's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Extent {
    /// All of the source topic's settings are applied to the mirrored topic.
    All,
    /// All of the source's settings are applied, except where the topic would retain less than now.
    NoLoss,
    /// Only those of the source's settings are applied with which the topic retains more.
    KeepMore,
}

/// The value of a [`RETAINING`] setting that retains everything that either of the two values retains.
pub(super) fn widest(key: &str, one: &str, other: &str) -> String {
    if key == "cleanup.policy" {
        // Each policy removes records, so keep only those that both values have.
        let shared: Vec<_> = list_items(one)
            .filter(|policy| list_items(other).any(|listed| listed == *policy))
            .collect();
        return shared.join(",");
    }

    // A negative number means no limit.
    let limit = |text: &str| text.trim().parse::<u64>().unwrap_or(u64::MAX);
    let wider = if limit(other) > limit(one) { other } else { one };
    wider.to_owned()
}

/// Converts the topic settings of older Kafka releases, and of other vendors, to Kafka's current form.
pub(super) fn modernize(theirs: &mut Theirs) {
    if let Some(difference) = theirs.remove(TIMESTAMP_DIFFERENCE) {
        for key in TIMESTAMP_LIMITS {
            if theirs.get(key).is_none_or(|setting| setting.value == i64::MAX.to_string()) {
                theirs.insert(key.to_owned(), difference.clone());
            }
        }
    }
    for (key, setting) in theirs {
        setting.value = kafka_value(key, &setting.value);
    }
}

/// `tiered` or `diskless` for a topic whose records are in object storage at the source.
pub(crate) fn storage_kind(theirs: &Theirs) -> Option<&'static str> {
    remote_kind(|key| theirs.get(key).map(|setting| setting.value.as_str()))
}

/// The reason why this cluster cannot take a value.
fn refusal(key: &str, value: &str) -> Option<String> {
    validate_topic_values(&[(key.to_owned(), value.to_owned())].into()).err()
}

/// The rules by which one link syncs topic settings.
pub(crate) struct Rules {
    defaults: ConfigMap,
    filter: Filter,
    has_authorizer: bool,
    /// Whether the link tiers the mirrors of tiered topics, and this cluster can.
    tiers: bool,
    /// The settings that the link gives its new topics.
    from_link: Changes,
}

impl Rules {
    pub(crate) fn new(config: &Config, link: &Link) -> Self {
        let entries = describe_topic(config, &ConfigMap::new()).into_iter();
        let defaults = entries.filter_map(|entry| Some((entry.name, entry.value?))).collect_map();
        Self {
            defaults,
            filter: link.filter("topic.properties"),
            has_authorizer: config.has_authorizer(),
            tiers: link.is_on(TIERED) && config.remote_log_storage_system_enable(),
            from_link: link
                .topic_settings()
                .map(|(key, value)| (key.to_owned(), Some(value.to_owned())))
                .collect(),
        }
    }

    /// Whether the topic has masked tags at the source, and gets them here.
    pub(crate) fn copies_masks(&self, theirs: &Theirs) -> bool {
        let mut copied = self.copied(theirs);
        copied
            .any(|(key, setting)| key == MASKED_TAGS && list_items(&setting.value).next().is_some())
    }

    /// Whether the topic is tiered at the source, and becomes tiered here. Other vendors can tier a
    /// compacted topic, but Kafka cannot.
    pub(crate) fn copies_tiering(&self, theirs: &Theirs) -> bool {
        let is_compacted =
            theirs.get("cleanup.policy").is_some_and(|setting| setting.value.contains("compact"));
        self.tiers
            && storage_kind(theirs) == Some("tiered")
            && !is_compacted
            && self.filter.matches(REMOTE_STORAGE)
    }

    /// The changes that make a topic tiered like its source. Tiering is never turned off, because
    /// that deletes the remote segments.
    fn tiering(&self, theirs: &Theirs, ours: Option<&ConfigMap>) -> Changes {
        let our_value = |key: &str| ours.and_then(|ours| ours.get(key));
        let mut changes = Changes::new();
        if our_value(REMOTE_STORAGE).is_none_or(|value| !value.trim().eq_ignore_ascii_case("true"))
        {
            changes.push((REMOTE_STORAGE.to_owned(), Some("true".to_owned())));
        }

        for key in LOCAL_RETENTION {
            let Some(setting) = theirs.get(key) else { continue };
            // A local limit must not exceed the total one, so it follows only if that one does.
            let total_key = key.trim_start_matches("local.");
            let is_copied = self.filter.matches(key) && self.filter.matches(total_key);
            let present = our_value(key).or(self.defaults.get(key));
            if is_copied
                && present != Some(&setting.value)
                && refusal(key, &setting.value).is_none()
            {
                changes.push((key.to_owned(), Some(setting.value.clone())));
            }
        }
        changes
    }

    /// The source's settings that mirrors copy, and that the link does not exclude.
    fn copied<'a>(&self, theirs: &'a Theirs) -> impl Iterator<Item = (&'a String, &'a Setting)> {
        let is_known = |key: &str| keys::is_marked(keys::TOPIC, key, Mark::Mirrored);
        theirs.iter().filter(move |(key, _)| is_known(key) && self.filter.matches(key))
    }

    /// The first of the source's topic settings that this cluster refuses. The other settings are still synced.
    pub(crate) fn refused(&self, theirs: &Theirs) -> Option<String> {
        if self.copies_masks(theirs) && !self.has_authorizer {
            return Some(format!("{MASKED_TAGS} needs an authorizer"));
        }
        self.copied(theirs).find_map(|(key, setting)| refusal(key, &setting.value))
    }

    /// The changes that bring a topic with the settings `ours` into line with the source's. A
    /// setting that the source does not report stays, and so does one whose value this cluster
    /// refuses.
    ///
    /// `extent` says how far the topic follows: in `All` settings, in all but those with which it
    /// would retain less than now (`NoLoss`), or only in those with which it retains more
    /// (`KeepMore`).
    pub(crate) fn changes(
        &self,
        theirs: &Theirs,
        ours: Option<&ConfigMap>,
        extent: Extent,
    ) -> Changes {
        let mut changes = Changes::new();
        for (key, setting) in self.copied(theirs) {
            let value = &setting.value;
            let our_value = ours.and_then(|ours| ours.get(key));
            // Masked tags are only ever added, so that the sync never uncovers a field.
            if key == MASKED_TAGS {
                if let Some(tags) = with_more_tags(our_value.map_or("", String::as_str), value)
                    && self.has_authorizer
                {
                    changes.push((key.clone(), Some(tags)));
                }
                continue;
            }

            // Retention settings are always set on the topic. Others are left unset if both
            // clusters get the same value from a default. `None` unsets the setting.
            let default = self.defaults.get(key);
            let is_retention_setting = RETAINING.contains(&key.as_str());
            let new_value = match (is_retention_setting, extent) {
                // Only a deliberate bug, which the simulator must find, takes this arm.
                _ if is_taken_for_unset(setting) => None,
                (true, Extent::All) => Some(value.clone()),
                // `widest` picks the one of two values that retains more records.
                (true, _) => Some(widest(key, our_value.or(default).unwrap_or(value), value)),
                (false, Extent::KeepMore) => continue,
                (false, _) if !setting.is_own() && default == Some(value) => None,
                (false, _) => Some(value.clone()),
            };
            if new_value.as_ref() != our_value && refusal(key, value).is_none() {
                changes.push((key.clone(), new_value));
            }
        }

        // Uploaded records cannot be truncated, so tiering waits until the logs are known to agree.
        if self.copies_tiering(theirs) && extent == Extent::All {
            changes.extend(self.tiering(theirs, ours));
        }
        if self.copies_masks(theirs) && self.has_authorizer {
            // The exceptions, pseudonyms and key tags that refine the masks.
            changes.extend(mask_details(theirs, ours.unwrap_or(&ConfigMap::new())));
        }
        // Copy the subject name strategies only while the topic has no masks here. Afterwards that
        // change needs the right to the topic's tags, and a refusal would hold up all other
        // changes.
        if self.copies_masks(theirs)
            && ours.is_none_or(|ours| masks::tags_in(ours).next().is_none())
        {
            changes.extend(self.strategies(theirs, ours));
        }
        changes
    }

    /// The changes that copy the source's subject name strategies, where the topic has none of its
    /// own. A mask finds its schemas by these strategies.
    pub(crate) fn strategies(&self, theirs: &Theirs, ours: Option<&ConfigMap>) -> Changes {
        theirs
            .iter()
            .filter(|(key, setting)| {
                key.ends_with(".subject.name.strategy")
                    && setting.is_own()
                    && self.filter.matches(key)
                    && ours.is_none_or(|ours| !ours.contains_key(*key))
                    && refusal(key, &setting.value).is_none()
            })
            .map(|(key, setting)| (key.clone(), Some(setting.value.clone())))
            .collect()
    }

    /// The settings with which a mirrored topic is created. Even the retention settings that the link
    /// does not sync start with values that retain all of the source's records.
    pub(crate) fn initial_settings(&self, theirs: &Theirs) -> Changes {
        let mut settings = self.changes(theirs, None, Extent::All);
        for key in RETAINING {
            let reported = theirs.get(key).filter(|setting| refusal(key, &setting.value).is_none());
            let Some(default) = self.defaults.get(key) else { continue };
            let value = match reported {
                // `changes` has copied this setting already.
                Some(_) if self.filter.matches(key) => continue,
                Some(reported) => widest(key, default, &reported.value),
                // The source's limit is not known, so set none.
                None if key.starts_with("retention.") => "-1".to_owned(),
                None => continue,
            };
            if value != *default {
                settings.push((key.to_owned(), Some(value)));
            }
        }

        // The settings that the link gives its topics win, except that a compacted topic cannot be
        // tiered.
        let is_compacted =
            theirs.get("cleanup.policy").is_some_and(|setting| setting.value.contains("compact"))
                && self.filter.matches("cleanup.policy");
        let from_link =
            self.from_link.iter().filter(|(key, _)| !is_compacted || key != REMOTE_STORAGE);
        settings.retain(|(key, _)| self.from_link.iter().all(|(link_key, _)| link_key != key));
        settings.extend(from_link.cloned());
        settings
    }
}

/// The value of a setting at the source, unless it is empty.
fn non_empty<'a>(theirs: &'a Theirs, key: &str) -> Option<&'a str> {
    theirs.get(key).map(|setting| setting.value.as_str()).filter(|value| !value.trim().is_empty())
}

/// The changes to the settings that refine a topic's masks, so that it hides at least as much as
/// its source: the exceptions from masking, the tags whose fields are replaced by pseudonyms, and
/// the tag and type of the record key. The secret of the pseudonyms is left to the operator.
fn mask_details(theirs: &Theirs, ours: &ConfigMap) -> Changes {
    let mut changes = Changes::new();

    if let Some(their_exceptions) = non_empty(theirs, EXCEPT)
        && let Some(exceptions) =
            with_fewer_exceptions(&masks::listed(ours, EXCEPT), their_exceptions)
    {
        changes.push((EXCEPT.to_owned(), Some(exceptions)));
    }

    if let Some(their_tags) = non_empty(theirs, PSEUDONYM_TAGS)
        && let Some(tags) =
            with_more_tags(&masks::listed(ours, PSEUDONYM_TAGS).join(","), their_tags)
    {
        changes.push((PSEUDONYM_TAGS.to_owned(), Some(tags)));
    }

    if let Some(key_tag) = non_empty(theirs, KEY_TAG)
        && masks::listed(ours, KEY_TAG).is_empty()
    {
        changes.push((KEY_TAG.to_owned(), Some(key_tag.to_owned())));
        if let Some(key_type) = non_empty(theirs, KEY_TYPE) {
            changes.push((KEY_TYPE.to_owned(), Some(key_type.to_owned())));
        }
    }
    changes
}

/// The new value of a topic's exceptions from masking, if it must change: those that both clusters
/// list, or the source's if there is no list here.
fn with_fewer_exceptions(ours: &[&str], theirs: &str) -> Option<String> {
    let shared: Vec<_> = ours
        .iter()
        .copied()
        .filter(|exception| list_items(theirs).any(|listed| listed == *exception))
        .collect();
    match ours {
        [] => Some(theirs.to_owned()),
        ["none"] => None,
        _ if shared.is_empty() => Some("none".to_owned()),
        _ if shared == ours => None,
        _ => Some(shared.join(",")),
    }
}

/// The masked tags of both clusters, if the source has some that are missing here. A sync never uncovers a field.
fn with_more_tags(ours: &str, theirs: &str) -> Option<String> {
    let added = list_items(theirs).filter(|tag| list_items(ours).all(|listed| listed != *tag));
    added.clone().next()?;
    Some(list_items(ours).chain(added).collect::<Vec<_>>().join(","))
}

/// Whether a deliberate bug, which the simulator must find, treats the source's default as unset.
fn is_taken_for_unset(setting: &Setting) -> bool {
    vltava_runtime::faults::is_planted("mirror-default-is-unset")
        && setting.origin == ConfigSource::Default.code()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MONTH: &str = "2592000000";

    /// Source settings that are all reported as defaults.
    fn theirs(all: &[(&str, &str)]) -> Theirs {
        let origin = ConfigSource::Default.code();
        let one = |(key, value): &(&str, &str)| {
            ((*key).to_owned(), Setting { value: (*value).to_owned(), origin })
        };
        let mut theirs = all.iter().map(one).collect();
        modernize(&mut theirs);
        theirs
    }

    fn rules(excluded: &str) -> Rules {
        let settings = [("mirror.topic.properties.exclude".to_owned(), excluded.to_owned())].into();
        Rules::new(
            &Config::combined([("log.dirs", "/data")]),
            &Link { settings, ..Link::default() },
        )
    }

    fn text(changes: Changes) -> String {
        let one = |(key, value): (String, Option<String>)| match value {
            Some(value) => format!("{key}={value}"),
            None => format!("-{key}"),
        };
        changes.into_iter().map(one).collect::<Vec<_>>().join(" ")
    }

    fn changes(source: &[(&str, &str)], ours: &[(&str, &str)], extent: Extent) -> String {
        let ours = ours.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        text(rules("segment.ms").changes(&theirs(source), Some(&ours.collect()), extent))
    }

    #[test]
    fn the_defaults_of_the_source_count() {
        let month = [("retention.ms", MONTH)];
        assert_eq!(changes(&month, &[], Extent::All), "retention.ms=2592000000");
        assert_eq!(changes(&month, &month, Extent::All), "");
        let source = [("retention.bytes", "-1"), ("max.message.bytes", "9"), ("segment.ms", "5")];
        assert_eq!(changes(&source, &[], Extent::All), "max.message.bytes=9 retention.bytes=-1");
        let source = [("compression.type", "producer"), ("remote.storage.enable", "true")];
        let ours = [("compression.type", "zstd"), ("retention.ms", "-1")];
        assert_eq!(changes(&source, &ours, Extent::All), "-compression.type");

        vltava_runtime::faults::plant_here(Some("mirror-default-is-unset"));
        let mistaken = changes(&month, &month, Extent::All);
        vltava_runtime::faults::plant_here(None);
        assert!(mistaken == "-retention.ms" || !cfg!(debug_assertions));
    }

    #[test]
    fn a_topic_that_must_not_lose_records_never_retains_less() {
        let source =
            [("cleanup.policy", "compact"), ("max.message.bytes", "9"), ("retention.ms", "1")];
        let ours = [("retention.ms", "-1")];
        assert_eq!(changes(&source, &ours, Extent::NoLoss), "cleanup.policy= max.message.bytes=9");
        let ours = [("cleanup.policy", "compact,delete"), ("retention.ms", "0")];
        let wider = "cleanup.policy=compact retention.ms=1";
        assert_eq!(changes(&source, &ours, Extent::KeepMore), wider);
    }

    #[test]
    fn the_values_of_an_older_kafka_do_not_block_other_settings() {
        let source = [("retention.ms", "-5"), ("segment.bytes", "14"), (TIMESTAMP_DIFFERENCE, "7")];
        let taken = "message.timestamp.after.max.ms=7 message.timestamp.before.max.ms=7";
        assert_eq!(changes(&source, &[], Extent::All), format!("{taken} retention.ms=-1"));
        assert!(rules("").refused(&theirs(&source)).unwrap().contains("segment.bytes"));
    }

    #[test]
    fn a_tiered_topic_is_tiered_here_on_request_and_stays_so() {
        let tiering = Rules { tiers: true, ..rules("") };
        let tiered = theirs(&[(REMOTE_STORAGE, "true"), ("local.retention.ms", "5")]);
        let both = "remote.storage.enable=true local.retention.ms=5";
        assert_eq!(text(tiering.changes(&tiered, None, Extent::All)), both);
        assert_eq!(text(tiering.changes(&tiered, None, Extent::NoLoss)), "");
        assert_eq!(text(rules("").changes(&tiered, None, Extent::All)), "");

        let ours = [(REMOTE_STORAGE.to_owned(), "true".to_owned())].into_iter().collect();
        let no_longer = theirs(&[(REMOTE_STORAGE, "false")]);
        assert_eq!(text(tiering.changes(&no_longer, Some(&ours), Extent::All)), "");
        let compacted = theirs(&[("redpanda.remote.write", "true"), ("cleanup.policy", "compact")]);
        assert!(!tiering.copies_tiering(&compacted));
    }

    #[test]
    fn a_new_topic_keeps_all_that_its_source_may_keep() {
        let first =
            |source: &[(&str, &str)]| text(rules("retention.*").initial_settings(&theirs(source)));
        assert_eq!(first(&[("retention.ms", MONTH)]), "retention.ms=2592000000");
        assert_eq!(first(&[("retention.ms", "1")]), "");
        assert_eq!(first(&[]), "retention.ms=-1");
    }
}
