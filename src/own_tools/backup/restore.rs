//! Restores a backup: creates its topics, writes their records in order, then commits the groups' offsets.
//!
//! A record may get another offset than it had: a topic begins at 0 again, and gaps that transactions, compaction or
//! retention had left are closed. [`Moved`] knows the new offset for each old one, which the groups need.
//!
//! `Place` is the directory or bucket with the backups, and a [`Manifest`] describes one backup. A
//! *guard* is a topic setting that could make the topic refuse old records, and so is set after them.

use std::collections::BTreeMap;

use super::acls::{check as check_acls, restored as restored_acl};
use super::limits::{self, Changes, Limits, is_guard};
use super::manifest::{self, Manifest, Position, Topic};
use super::place::Place;
use super::writing::{Moved, TIMEOUT_MS, Writer};
use super::{encrypted, group_settings, masks, schemas, share_groups};
use vltava_client::admin::quotas::{self, Quota};
use vltava_client::admin::{self, acls};
use vltava_client::offsets::{self, Committer, Positions};
use vltava_client::{ClientError, Cluster};
use vltava_log::encryption::MasterKeys;
use vltava_metadata::tables;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, NONE, TopicPartition};
use vltava_protocol::wire::messages::create_topics::CreatableTopic;
use vltava_tools::options::Exception;
use vltava_tools::tool::IncludeList;

/// The most metadata records, ACLs or quotas that one request creates. Kafka's limit is 10,000.
const RECORDS_MAX: usize = 5_000;
const RIGHTS_MAX: usize = 1_000;
/// Settings that topics of Kafka 3 may have. Kafka 4 does without them, and refuses a topic that names one.
const REMOVED: [&str; 3] = [
    "message.downconversion.enable",
    "message.format.version",
    "message.timestamp.difference.max.ms",
];
/// The quota in place of an infinite one. Without a quota of its own, the client would get the default one.
const UNLIMITED: f64 = 1e9;
/// The least `segment.bytes` of Kafka 4. Topics of Kafka 3 may have less.
const SEGMENT_BYTES_MIN: i64 = 1 << 20;

/// The parts of a backup to restore.
pub(super) struct Wanted {
    /// The topics to restore; none for all topics, with ACLs and quotas.
    pub(super) topics: Option<IncludeList>,
    /// The replication factor of every topic; none keeps that of the backup.
    pub(super) replication_factor: Option<i16>,
    /// Whether the topics may return without the ACLs that have protected them.
    pub(super) ignores_acls: bool,
    /// Whether retention stays as it was, even if it deletes restored records at once.
    pub(super) keeps_retention: bool,
    /// Whether masked topics are restored without a proof that the registry has their schemas.
    pub(super) trusts_schemas: bool,
    /// The master keys for encrypted files.
    pub(super) keys: Option<MasterKeys>,
    /// The time at which the restore begins.
    pub(super) now: Millis,
}

/// Restores the selected topics of `manifest`, the offsets and settings of their groups and, in a restore of
/// everything, the ACLs and quotas. `tell` receives an output line for each topic and group.
///
/// A failure of a group's offsets or of the settings that a topic gets after its
/// records, such as its guards, does not stop the restore, but is reported at the end.
pub(super) async fn restore(
    cluster: &mut Cluster,
    place: &Place,
    manifest: &Manifest,
    wanted: &Wanted,
    mut tell: impl FnMut(String),
) -> Result<(), Exception> {
    let mut topics = choose(manifest, wanted)?;
    let is_whole = wanted.topics.is_none();
    // Schemas that nobody has asked for return only into a cluster that has none.
    if is_whole
        && topics.iter().any(|topic| topic.is_implied)
        && Box::pin(schemas::has_records(cluster)).await?
    {
        topics.retain(|topic| !topic.is_implied);
    }
    // Restore nothing if fields that a topic hides from some readers would become visible.
    Box::pin(masks::check(cluster, place, manifest, &topics, wanted)).await?;
    Box::pin(masks::check_other_schemas(cluster, place, manifest, &topics, wanted)).await?;
    if !wanted.ignores_acls {
        Box::pin(check_acls(cluster, manifest, &topics, is_whole)).await?;
    }
    // Create the topics. Only the schema registry's topic may exist already, if it is empty.
    create_missing(cluster, &topics, wanted.replication_factor).await?;
    // Create the ACLs before the records that they protect.
    if is_whole && !wanted.ignores_acls {
        create_acls(cluster, manifest).await.map_err(with_advice_to_delete)?;
    }

    let mut new_offsets = BTreeMap::new();
    let mut failed_topics = 0;
    for topic in topics {
        let filled =
            restore_records(cluster, place, topic, wanted, &mut new_offsets, &mut tell).await;
        // A failure to write records ends the restore.
        let final_settings = filled.map_err(with_advice_to_delete)?;
        if let Err(error) = limits::alter(cluster, &topic.name, &final_settings).await {
            tell(format!(
                "{}: {} cannot be set: {error}",
                topic.name,
                limits::text(&final_settings)
            ));
            failed_topics += 1;
        }
    }

    let failed_settings =
        Box::pin(restore_group_settings(cluster, manifest, is_whole, &new_offsets, &mut tell))
            .await;
    let failed_groups = Box::pin(restore_offsets(cluster, manifest, &new_offsets, &mut tell)).await;

    if is_whole {
        set_quotas(cluster, manifest).await?;
    }

    let failures = [
        (failed_groups, "groups have no committed offsets"),
        (failed_settings, "groups lack settings"),
        (failed_topics, "topics lack settings"),
    ];
    let lacks: Vec<_> = failures
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, words)| format!("{count} {words}"))
        .collect();
    if lacks.is_empty() {
        Ok(())
    } else {
        Err(Exception::plain(format!("{}; everything else is restored", lacks.join(", "))))
    }
}

/// Returns the wanted topics in the order in which to restore them. Fails if `--topics` matches
/// none, or if the key to one of their files is missing.
fn choose<'a>(manifest: &'a Manifest, wanted: &Wanted) -> Result<Vec<&'a Topic>, Exception> {
    let mut topics = Vec::new();
    for topic in &manifest.topics {
        if wanted.topics.as_ref().map_or(Ok(true), |list| list.includes(&topic.name))? {
            for file in topic.files() {
                encrypted::key_of(file, wanted.keys.as_ref())?;
            }
            topics.push(topic);
        }
    }

    // The schemas say which fields are masked, so they must be complete before the first record can be read.
    topics.sort_by_key(|topic| (!schemas::is_registry_topic(topic), masks::is_masked(topic)));
    if topics.is_empty() && wanted.topics.is_some() {
        Err(Exception::plain("--topics names no topic of the backup"))
    } else {
        Ok(topics)
    }
}

/// Writes the records of a topic, checks them, and adds each partition's mapping from old to new
/// offsets to `moved`. Returns the setting changes that must be applied afterwards.
async fn restore_records(
    cluster: &mut Cluster,
    place: &Place,
    topic: &Topic,
    wanted: &Wanted,
    moved: &mut BTreeMap<TopicPartition, Moved>,
    tell: &mut impl FnMut(String),
) -> Result<Changes, Exception> {
    let name = &topic.name;
    // Read the new topic's settings from the leader of its first partition, and work out which of
    // them must change so that the topic neither refuses nor deletes the old records.
    let first_partition = TopicPartition::new(name, 0);
    let present =
        limits::present(cluster, &first_partition, &Changes::new()).await.map_err(|error| {
            Exception::plain(format!("the settings of {name} cannot be read: {error}"))
        })?;
    let limits = Limits::new(topic, present, wanted.keeps_retention);
    let mut writer = Writer { cluster, place, topic, wanted, limits };

    let mut records = 0;
    writer.apply_limits().await?;
    for (partition, saved) in (0..).zip(&topic.partitions) {
        let topic_partition = TopicPartition::new(name, partition);
        let written = writer.write(&topic_partition, saved).await?;
        // The new offsets start at 0 and have no gaps, so the next offset is the number of records.
        records += written.next;
        // Warn of gaps in files that an earlier release may have written incompletely.
        report_possible_holes(topic, saved, &topic_partition, tell);
        moved.insert(topic_partition, written);
    }

    // Check again at the end: retention or an election may have taken records in the meantime.
    for partition in (0..).take(topic.partitions.len()) {
        let topic_partition = TopicPartition::new(name, partition);
        let end = moved.get(&topic_partition).map_or(0, |written| written.next);
        writer.check_offsets(&topic_partition, end).await?;
    }

    tell(format!("{name}: {} partitions, {records} records", topic.partitions.len()));
    if topic.files().any(|file| file.is_masked) {
        tell(format!("{name}: records of the backup lack fields that were masked"));
    }
    // This setting would also write the topic's records to an Iceberg table.
    if tables::mode_in(&topic.configs).is_some() {
        tell(format!("{name}: {} is not restored; set it to begin a new table", tables::MODE));
    }
    // Tell the user of each retention limit that had to be raised.
    for note in writer.limits.notes() {
        tell(note);
    }
    Ok(writer.limits.afterwards)
}

/// Reports the gaps at the ends of files that an earlier release may have written incompletely. Such
/// a gap proves no loss, because markers and aborted records leave gaps too.
fn report_possible_holes(
    topic: &Topic,
    saved: &manifest::Partition,
    partition: &TopicPartition,
    tell: &mut impl FnMut(String),
) {
    for (index, file) in saved.files.iter().enumerate() {
        if !topic.may_have_holes(file) {
            continue;
        }
        let is_last = index + 1 == saved.files.len();
        let first = file.last + 1;
        let end = if is_last { saved.end } else { file.until };
        if first + 1 < end {
            tell(format!(
                "{partition}: an earlier release has made this backup, and may have left out offsets {first} to {}",
                end - 1
            ));
        }
    }
}

/// Creates the topics as [`create`] does, but reuses the schema registry's topic if it exists and is empty.
async fn create_missing(
    cluster: &mut Cluster,
    topics: &[&Topic],
    replication_factor: Option<i16>,
) -> Result<(), Exception> {
    let mut missing = topics.to_vec();
    if let Some(index) = topics.iter().position(|topic| schemas::is_registry_topic(topic))
        && schemas::is_empty(cluster).await?
    {
        // Set the compact policy: with an auto-created topic's defaults, retention would delete the schemas.
        let policy = [(schemas::POLICY.0.to_owned(), Some(schemas::POLICY.1.to_owned()))];
        limits::alter(cluster, schemas::TOPIC, &policy.into()).await?;
        missing.remove(index);
    }
    create(cluster, &missing, replication_factor).await
}

/// Creates the topics without their [guards](is_guard). Creates none if the cluster would refuse one,
/// for example because it exists. `replication_factor` overrides that of the backup.
pub(super) async fn create(
    cluster: &mut Cluster,
    topics: &[&Topic],
    replication_factor: Option<i16>,
) -> Result<(), Exception> {
    // The first pass only validates the topics, with all their settings, before any is created.
    for validate_only in [true, false] {
        for topics in split_into_requests(topics) {
            let new_topics = topics.iter().map(|topic| {
                let mut new_topic = creatable(topic, replication_factor);
                new_topic.configs.retain(|config| validate_only || !is_guard(&config.name));
                new_topic
            });
            let mut request = admin::topics::create_request(new_topics.collect(), TIMEOUT_MS);
            request.validate_only = validate_only;
            for topic in cluster.ask(&request).await?.topics {
                let created = ClientError::check(topic.error_code, topic.error_message)
                    .map_err(|error| not_created(&topic.name, &error, &topics));
                // The second pass may have created other topics before this one failed.
                if validate_only { created? } else { created.map_err(with_advice_to_delete)? }
            }
        }
    }
    Ok(())
}

/// The error for the topic `name`, which is one of `topics`, and which the cluster refuses.
fn not_created(name: &str, error: &ClientError, topics: &[&Topic]) -> Exception {
    let is_masked = topics.iter().any(|topic| topic.name == name && masks::is_masked(topic));
    // The backup's own ACLs on the cluster cannot come first: they may lock out this user, or the nodes.
    let next = if is_masked && error.code() == Some(ErrorCode::InvalidConfig) {
        "\nThe backup's ACLs are restored after its topics. If the masks need an ACL on the cluster, run vltava \
         acls --add --cluster to give All to this user and then to the nodes, and restore again."
    } else {
        ""
    };
    Exception::plain(format!("{name} cannot be created: {error}{next}"))
}

/// Splits the topics into requests: a controller refuses one that generates too many metadata records.
fn split_into_requests<'a>(topics: &[&'a Topic]) -> Vec<Vec<&'a Topic>> {
    let mut requests: Vec<Vec<&Topic>> = Vec::new();
    let mut records = 0;
    for topic in topics.iter().copied() {
        let topic_records = 1 + topic.configs.len() + topic.partitions.len();
        records += topic_records;
        if records <= RECORDS_MAX
            && let Some(last) = requests.last_mut()
        {
            last.push(topic);
        } else {
            requests.push(vec![topic]);
            records = topic_records;
        }
    }
    requests
}

/// Describes a saved topic for CreateTopics, with its settings adapted to the new cluster.
fn creatable(topic: &Topic, replication_factor: Option<i16>) -> CreatableTopic {
    let factor = replication_factor.unwrap_or(topic.replication_factor);

    // Leave out the settings that Kafka 4 refuses, and those for an Iceberg table: a table would copy
    // the records out of the cluster once more, which a trial restore must not do.
    let left_out = [&REMOVED[..], &[tables::MODE, tables::UNMASKED_TAGS]].concat();
    let settings = topic
        .configs
        .iter()
        .filter(|(name, _)| !left_out.contains(&name.as_str()))
        .map(|(name, value)| (name.clone(), adapt_setting(name, value, factor)));
    let partitions = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    admin::topics::new(&topic.name, partitions, factor, settings)
}

/// Returns the value that a saved setting gets in a new topic with this replication `factor`.
fn adapt_setting(name: &str, value: &str, factor: i16) -> String {
    let number = value.parse::<i64>().ok();
    match name {
        // A topic with fewer replicas than this setting could not be written to.
        "min.insync.replicas" if number > Some(i64::from(factor)) => factor.to_string(),
        "segment.bytes" if number.is_some_and(|bytes| bytes < SEGMENT_BYTES_MIN) => {
            SEGMENT_BYTES_MIN.to_string()
        }
        _ => value.to_owned(),
    }
}

/// The error of a restore that ends before all records are restored.
fn with_advice_to_delete(thrown: Exception) -> Exception {
    let message = format!(
        "{}\nThe topics of the backup are not complete. Delete those that were created before you restore it again.",
        thrown.message
    );
    Exception { message, ..thrown }
}

/// Restores the settings of the groups that read a restored partition, or of all if the restore
/// `is_whole`. Returns the number of groups for which that fails.
async fn restore_group_settings(
    cluster: &mut Cluster,
    manifest: &Manifest,
    is_whole: bool,
    moved: &BTreeMap<TopicPartition, Moved>,
    tell: &mut impl FnMut(String),
) -> usize {
    let mut failed = 0;
    for (group, saved) in &manifest.group_configs {
        let positions = manifest.groups.get(group).or_else(|| manifest.share_groups.get(group));
        let is_restored = |position: &Position| moved.contains_key(&position.topic_partition());
        if !is_whole && !positions.into_iter().flatten().any(is_restored) {
            continue;
        }
        match group_settings::restore(cluster, group, saved).await {
            Ok(true) => tell(format!("{group}: settings")),
            Ok(false) => tell(format!("{group}: keeps the settings that it has in this cluster")),
            Err(error) => {
                tell(format!("{group}: its settings cannot be set: {error}"));
                failed += 1;
            }
        }
    }
    failed
}

/// Restores the offsets of all groups. Returns the number of groups for which that fails.
async fn restore_offsets(
    cluster: &mut Cluster,
    manifest: &Manifest,
    moved: &BTreeMap<TopicPartition, Moved>,
    tell: &mut impl FnMut(String),
) -> usize {
    let mut failed = 0;
    let mut report = |group: &str, outcome: Result<bool, ClientError>| match outcome {
        Ok(true) => tell(format!("{group}: committed offsets")),
        // The group has no offset in a restored partition.
        Ok(false) => {}
        // The group may have members already. Continue with the other groups.
        Err(error) => {
            tell(format!("{group}: its offsets cannot be committed: {error}"));
            failed += 1;
        }
    };
    for (group, positions) in &manifest.groups {
        report(group, commit(cluster, group, positions, moved).await);
    }
    for (group, positions) in &manifest.share_groups {
        report(group, share_groups::restore(cluster, group, positions, moved).await);
    }
    failed
}

/// Commits a consumer group's saved `positions`, translated by `moved` to the restored offsets, and
/// reads them back. Returns `false` if the group has no offset in any restored partition.
async fn commit(
    cluster: &mut Cluster,
    group: &str,
    positions: &[Position],
    moved: &BTreeMap<TopicPartition, Moved>,
) -> Result<bool, ClientError> {
    let mut to_commit = Positions::new();
    let mut metadata = BTreeMap::new();
    for position in positions {
        let partition = position.topic_partition();
        if let Some(moved) = moved.get(&partition) {
            // The old leader epoch means nothing in the new topic, so commit none.
            to_commit.insert(partition.clone(), (moved.find(position.offset), NONE));
            metadata.insert(partition, position.metadata.clone());
        }
    }
    if to_commit.is_empty() {
        return Ok(false);
    }

    // The default committer has no member id and no generation, as is usual for a tool.
    offsets::commit_with_metadata(cluster, group, &Committer::default(), &to_commit, &metadata)
        .await?;

    let partitions: Vec<_> = to_commit.keys().cloned().collect();
    let committed = offsets::committed(cluster, group, Some(&partitions)).await?;
    match to_commit.iter().find(|(partition, (offset, _))| {
        committed.get(*partition).is_none_or(|commit| commit.offset != *offset)
    }) {
        Some((partition, _)) => Err(ClientError::Protocol(format!(
            "the offset read back for {partition} differs from the committed one"
        ))),
        None => Ok(true),
    }
}

async fn create_acls(cluster: &mut Cluster, manifest: &Manifest) -> Result<(), Exception> {
    for batch in manifest.acls.chunks(RIGHTS_MAX) {
        match cluster.call(&acls::create_request(batch.iter().map(restored_acl))).await {
            Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => {
                return Err(Exception::plain(
                    "the backup has ACLs, and the cluster has no authorizer that uses them: add --without-acls",
                ));
            }
            created => created?,
        };
    }
    Ok(())
}

fn restored_quota(saved: &manifest::Quota) -> Quota {
    let values = saved.values.iter().map(|(key, value)| (key.clone(), value.unwrap_or(UNLIMITED)));
    Quota { entity: saved.entity.clone(), values: values.collect() }
}

async fn set_quotas(cluster: &mut Cluster, manifest: &Manifest) -> Result<(), Exception> {
    for batch in manifest.quotas.chunks(RIGHTS_MAX) {
        cluster.call(&quotas::alter_request(batch.iter().map(restored_quota))).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::manifest::Partition;
    use super::*;

    fn topic(partitions: usize) -> Topic {
        Topic {
            replication_factor: 3,
            configs: [("min.insync.replicas".to_owned(), "2".to_owned())].into(),
            partitions: vec![Partition::default(); partitions],
            ..Topic::default()
        }
    }

    #[test]
    fn many_topics_take_several_requests() {
        let all = [topic(2_000), topic(2_000), topic(2_000), topic(9_000), topic(1)];
        let requests = split_into_requests(&all.iter().collect::<Vec<_>>());
        assert_eq!(requests.iter().map(Vec::len).collect::<Vec<_>>(), [2, 1, 1, 1]);
        assert!(split_into_requests(&[]).is_empty());
    }

    #[test]
    fn a_topic_with_fewer_replicas_can_be_written_to() {
        let least = |factor| creatable(&topic(1), factor).configs.remove(0).value;
        assert_eq!(least(None).as_deref(), Some("2"));
        assert_eq!(least(Some(2)).as_deref(), Some("2"));
        assert_eq!(least(Some(1)).as_deref(), Some("1"));
    }

    #[test]
    fn refused_masks_come_with_advice() {
        let advises = |code: ErrorCode, topic: &Topic| {
            let error = ClientError::api(code.code(), None);
            not_created(&topic.name, &error, &[topic]).message.contains("acls --add --cluster")
        };
        let mut masked = topic(1);
        masked.configs.insert("masked.tags".to_owned(), "PII".to_owned());
        assert!(advises(ErrorCode::InvalidConfig, &masked));
        assert!(!advises(ErrorCode::TopicAlreadyExists, &masked));
        assert!(!advises(ErrorCode::InvalidConfig, &topic(1)));
    }

    #[test]
    fn topics_of_kafka_3_can_be_created() {
        let mut old = topic(1);
        for (name, value) in [("message.format.version", "2.8-IV0"), ("segment.bytes", "100000")] {
            old.configs.insert(name.to_owned(), value.to_owned());
        }
        let configs = creatable(&old, None).configs;
        let told = |at: usize| (configs[at].name.as_str(), configs[at].value.as_deref());
        assert_eq!(configs.len(), 2);
        assert_eq!(told(0), ("min.insync.replicas", Some("2")));
        assert_eq!(told(1), ("segment.bytes", Some("1048576")));
    }
}
