//! `vltava restore --from-tiered`: restores topics from their remote segments alone.
//!
//! No request of Kafka's protocol writes a record at a given offset. So the topics are created in the running cluster,
//! and their empty partitions are then filled on the disk of a stopped broker.
//!
//! `survey` reads the metadata of the remote segments, `plan` chooses among them, `fill` writes a log, and `proof`
//! checks it. `schemas` asks whether the cluster's registry fits the topics.
//!
//! Invariants:
//! * The bucket is never changed, nor is a partition that has ever had a record.
//! * A partition is filled as a whole, or stays empty.
//! * Each remote segment that is left out or truncated, and each range of missing offsets, is reported.

mod fill;
mod plan;
mod proof;
mod schemas;
mod survey;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::manifest::{Partition, Topic};
use super::masks;
use super::restore::create;
use crate::command::{self, FAILED, Failure, counted};
use crate::takeover::check::stored_metadata;
use fill::Target;
use survey::Survey;
use vltava_client::Cluster;
use vltava_client::offsets::{LATEST, list_offset};
use vltava_config::{Sources, master_key, parse_list};
use vltava_log::cache::Limits;
use vltava_log::encryption::MasterKeys;
use vltava_log::files::disk::Disk;
use vltava_log::manager::LogManager;
use vltava_log::names::Directory;
use vltava_metadata::masks::{ALL_BUT_KEYS, EXCEPT, MASKED_TAGS};
use vltava_metadata::own_settings::ENCRYPTION_KEY;
use vltava_objects::archive::{self, Archive, Dependencies, Settings};
use vltava_protocol::clock::Clock;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::Error;
use vltava_protocol::types::{PartitionId, TopicId, TopicPartition};
use vltava_tools::argparse::Parsed;
use vltava_tools::help::commands::copies::RESTORE_TIERED as PROGRAM;
use vltava_tools::tool::{self, IncludeList};
use vltava_tools::{complain, time};

/// The largest partition count that is accepted: a folder name in the bucket could claim any number.
const PARTITIONS_MAX: PartitionId = 100_000;
const KEYS_LOCATION: &str = "encryption.keys.location";

/// The partitions that have objects, by the names and ids of their topics.
type Topics = BTreeMap<String, BTreeMap<TopicId, BTreeSet<PartitionId>>>;
/// The partitions that have objects, with one topic id chosen for each name.
type Chosen = BTreeMap<String, (TopicId, BTreeSet<PartitionId>)>;

impl From<archive::Error> for Failure {
    fn from(error: archive::Error) -> Self {
        Self::new(error.to_string())
    }
}

fn failed(error: Error) -> Failure {
    Failure::new(error.to_string())
}

fn tell(line: String) {
    vltava_tools::say_line(&line);
}

/// Whether a command line of `vltava restore` asks for a restore from tiered storage.
pub(super) fn is_meant(args: &[String]) -> bool {
    args.iter().any(|arg| arg == "--from-tiered" || arg.starts_with("--from-tiered="))
}

/// Runs one step of the restore, depending on the options, and returns the exit code:
///
/// * `--list` shows what the remote segments have.
/// * `--verify` checks that the running cluster serves the restored records.
/// * `--bootstrap-server` without these creates the topics in the running cluster.
/// * With none of the three, the partitions are filled on the disk of the stopped node.
pub(super) fn run(args: &[String]) -> i32 {
    command::execute(&PROGRAM, args, async |parsed| {
        // With `--newest-bytes`, each partition gets only its newest segments that fit into that size.
        let newest_bytes = command::number(parsed, "newest-bytes")?.map(i64::unsigned_abs);
        let settings = settings_in(parsed.value("from-tiered").unwrap_or_default())?;
        let archive = open(&settings)?;
        let topics = topics_in(&archive, parsed).await?;
        if parsed.has("list") {
            list(&archive, &topics, newest_bytes).await?;
            return Ok(0);
        }

        // `is_whole` stays true while nothing is left out or missing, and decides the exit code.
        let (chosen, mut is_whole) = choose(topics, parsed.values("topic-id"))?;
        if parsed.has("verify") {
            is_whole &= verify(parsed, &archive, &chosen, newest_bytes).await?;
            return Ok(if is_whole { 0 } else { FAILED });
        }

        // The master key with which the restored records are to be encrypted, if any.
        let named_key = parsed.value("encryption-key");
        let key = key_for_records(named_key, &settings, archive.is_encrypted())?;
        if parsed.has("bootstrap-server") {
            let mut cluster = tool::cluster_of(parsed, parsed.value("command-config"))?;
            let tags = masked_tags(&mut cluster, &chosen, parsed.value("masked-tags")).await?;
            let mask = mask_settings(tags, parsed.value("masked-except"))?;
            if !parsed.has("trust-schemas") {
                schemas::check(&mut cluster, &Vec::from_iter(chosen.keys().map(String::as_str)))
                    .await?;
            }
            create_topics(&mut cluster, &chosen, named_key, mask).await?;
        } else {
            is_whole &= fill_node(&archive, &chosen, &settings, key, newest_bytes).await?;
        }
        Ok(if is_whole { 0 } else { FAILED })
    })
}

/// The settings as a node would read them, with its variables and its references to secrets.
fn settings_in(file: &str) -> Result<BTreeMap<String, String>, Failure> {
    let variables = std::env::vars_os().filter_map(|(name, value)| {
        let name = name.into_string().ok()?;
        let value = value.into_string().ok()?;
        Some((name, value))
    });
    let sources = Sources {
        file: Some(Path::new(file)),
        variables: variables.collect_map(),
        overrides: Vec::new(),
    };
    Ok(sources.settings().map_err(failed)?.0)
}

/// Returns the name of the master key for the restored records. `named` is `--encryption-key`.
///
/// The bucket does not record which topics had a key. So the operator must name it if the remote
/// segments are encrypted, since only then can an encrypted topic have been tiered.
fn key_for_records<'a>(
    named: Option<&'a str>,
    settings: &'a BTreeMap<String, String>,
    are_copies_encrypted: bool,
) -> Result<Option<&'a str>, Failure> {
    let default_key = settings.get("log.encryption.key").and_then(|text| master_key(text.trim()));
    let has_keys = settings.get(KEYS_LOCATION).is_some_and(|path| !path.trim().is_empty());
    match named.or(default_key) {
        Some(name) => Ok(master_key(name)),
        None if are_copies_encrypted && has_keys => Err(Failure::misread(
            "the topics may have been encrypted at rest: name their master key by --encryption-key, or none",
        )),
        None => Ok(None),
    }
}

fn master_keys(settings: &BTreeMap<String, String>) -> Result<MasterKeys, Failure> {
    let path = settings
        .get(KEYS_LOCATION)
        .ok_or_else(|| Failure::new(format!("the settings lack {KEYS_LOCATION}")))?;
    let keys = vltava_tools::key_file::open(path.trim(), || Ok(settings.clone()));
    Ok(MasterKeys::new(keys.map_err(Failure::new)?))
}

/// Opens the tiered storage that a node's `settings` describe.
fn open(settings: &BTreeMap<String, String>) -> Result<Archive, Failure> {
    let class = "remote.log.storage.manager.class.name";
    let class =
        settings.get(class).ok_or_else(|| Failure::new(format!("the settings lack {class}")))?;
    let prefix = settings
        .get("remote.log.storage.manager.impl.prefix")
        .map_or("rsm.config.", |prefix| prefix.trim());
    let storage_settings = settings
        .iter()
        .filter_map(|(key, value)| Some((key.strip_prefix(prefix)?.to_owned(), value.clone())));

    // Without master keys, each remote segment of an encrypted topic reports the key that it needs.
    let masters = master_keys(settings).unwrap_or_default();
    let settings =
        Settings::parse(class, prefix, &storage_settings.collect_map()).map_err(Failure::new)?;
    // Use no cache directory: the configured one may belong to a running node.
    let dependencies =
        Dependencies { files: Arc::new(Disk), cache_dir: None, clock: Clock::System, store: None };
    let archive = Archive::open(&settings, dependencies).map_err(Failure::new)?;
    archive.set_master_keys(masters);
    Ok(archive)
}

/// Lists the topics in the store that match `--topics`. Fails if there are none.
async fn topics_in(archive: &Archive, parsed: &Parsed) -> Result<Topics, Failure> {
    let wanted = IncludeList::new(parsed.value("topics").unwrap_or(".*"))?;
    let mut topics = Topics::new();
    for (name, id, partition) in archive.partitions().await? {
        if wanted.includes(&name)? && partition < PARTITIONS_MAX {
            topics.entry(name).or_default().entry(id).or_default().insert(partition);
        }
    }
    if topics.is_empty() {
        Err(Failure::new("the store has no remote segments of such topics under its key.prefix"))
    } else {
        Ok(topics)
    }
}

/// Chooses one topic id for each name. The store has several if a topic was deleted and created
/// again: then exactly one of them must be in `ids`, the values of `--topic-id`, or the name is left
/// out with a warning. The second result is `true` if no name is left out.
fn choose(topics: Topics, ids: &[String]) -> Result<(Chosen, bool), Failure> {
    for id in ids {
        let mut stored_ids = topics.values().flat_map(BTreeMap::keys);
        if !stored_ids.any(|stored| stored.to_string() == *id) {
            return Err(Failure::new(format!("the store has no such topic with the id {id}")));
        }
    }

    let mut chosen = Chosen::new();
    let mut is_whole = true;
    for (name, mut candidates) in topics {
        let all_ids = command::list(candidates.keys());
        if candidates.len() > 1 {
            candidates.retain(|id, _| ids.contains(&id.to_string()));
        }
        if candidates.len() == 1
            && let Some(only) = candidates.pop_first()
        {
            chosen.insert(name, only);
        } else {
            complain(&format!(
                "{name} is left out: the store has several topics of this name ({all_ids}). --list shows them, and \
                 --topic-id chooses one\n"
            ));
            is_whole = false;
        }
    }
    Ok((chosen, is_whole))
}

/// Prints for each partition which offsets a restore would bring back, and what it would leave out.
/// With `newest_bytes`, a restore takes only the newest segments that fit into that size.
async fn list(
    archive: &Archive,
    topics: &Topics,
    newest_bytes: Option<u64>,
) -> Result<(), Failure> {
    for (name, topics_of_that_name) in topics {
        for (id, partitions) in topics_of_that_name {
            tell(format!("{name}, with the id {id}:"));
            for partition in partitions {
                let topic_partition = TopicPartition::new(name.clone(), *partition);
                let survey = Survey::read(archive, &topic_partition, *id, newest_bytes).await?;
                let gaps = survey.gaps();
                let Survey { plan, mut notes, modified, .. } = survey;
                let parts = plan.parts();

                if let (Some(first), Some(last)) = (parts.first(), parts.last()) {
                    let from = first.offsets.start;
                    let to = last.offsets.end - 1;
                    let bytes = plan.bytes();
                    let time = time::iso(modified);
                    tell(format!(
                        "  {topic_partition}: offsets {from} to {to}, {bytes} bytes, last written {time}"
                    ));
                }
                notes.extend(gaps.iter().map(plan::missing));
                for note in notes {
                    tell(format!("  {topic_partition}: {note}"));
                }
            }
        }
    }
    Ok(())
}

/// Returns the `masked.tags` for the restored topics, or `None` if they get none. `named` is
/// `--masked-tags`.
///
/// That setting makes brokers hide the fields to which a topic's schemas give these tags. The bucket
/// does not record it, so the operator must name the tags, or `none`, if the schemas have any.
async fn masked_tags<'a>(
    cluster: &mut Cluster,
    chosen: &Chosen,
    named: Option<&'a str>,
) -> Result<Option<&'a str>, Failure> {
    if named.is_some() {
        return Ok(named.filter(|tags| *tags != "none"));
    }

    // The user has not said. Look for a reason to believe that the topics had masked fields.
    let why = match masks::registry(cluster).await {
        Ok(state) => state
            .tagged_subjects()
            .into_iter()
            .find(|subject| may_apply(subject, chosen))
            .map(|subject| format!("the subject '{subject}' has tags")),
        Err(error) => Some(format!("the schemas cannot be read ({error})")),
    };
    if let Some(why) = why {
        return Err(Failure::misread(format!(
            "the topics may have had masked fields, as {why}: name their tags by --masked-tags, or none"
        )));
    }
    tell("The bucket has no settings. If these topics had masked.tags, set that before the next step.".to_owned());
    Ok(None)
}

/// Returns the settings that mask the restored topics by `tags`. `approved` is `--masked-except`.
///
/// A topic may also have hidden its keys, its headers and fields without a tag. Nothing in the
/// bucket or in the schemas shows that, so the operator must say it.
fn mask_settings<'a>(
    tags: Option<&'a str>,
    approved: Option<&'a str>,
) -> Result<Vec<(&'static str, &'a str)>, Failure> {
    match (tags, approved) {
        (None, None | Some("all")) => Ok(Vec::new()),
        (None, Some(_)) => Err(Failure::misread("--masked-except needs tags in --masked-tags")),
        (Some(tags), Some("all")) => Ok(vec![(MASKED_TAGS, tags)]),
        (Some(tags), Some(approved)) => Ok(vec![(MASKED_TAGS, tags), (EXCEPT, approved)]),
        (Some(_), None) => Err(Failure::misread(format!(
            "the topics may have hidden more than their tagged fields: give --masked-except their {EXCEPT}, \
             '{ALL_BUT_KEYS}' if their keys were pseudonyms, or else all"
        ))),
    }
}

/// Whether the registry's `subject` may describe the records of a chosen topic.
fn may_apply(subject: &str, chosen: &Chosen) -> bool {
    let topic = subject.rsplit_once('-').map(|(topic, _)| topic);
    // A subject that is named after its record, not `TOPIC-key` or `TOPIC-value`, may be any topic's.
    topic.is_none_or(|topic| chosen.contains_key(topic))
}

/// Creates the topics with their master `key` and their `mask`, and has the brokers create their directories.
async fn create_topics(
    cluster: &mut Cluster,
    chosen: &Chosen,
    key: Option<&str>,
    mask: Vec<(&'static str, &str)>,
) -> Result<(), Failure> {
    // Turn retention off: the old settings are not in the bucket, and the defaults might delete the records.
    let configs = [("cleanup.policy", "delete"), ("retention.bytes", "-1"), ("retention.ms", "-1")]
        .into_iter()
        .chain(key.map(|name| ("encryption.key", name)))
        .chain(mask)
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect_map();

    let mut topics = Vec::new();
    for (name, (_, partitions)) in chosen {
        // The bucket shows only partitions with remote segments, so go by the highest number in it.
        let partition_count = partitions.last().map_or(1, |last| *last as usize + 1);
        topics.push(Topic {
            name: name.clone(),
            // A second replica would be empty, and if it became leader the filled one would be truncated.
            replication_factor: 1,
            configs: configs.clone(),
            partitions: vec![Partition::default(); partition_count],
            ..Topic::default()
        });
    }
    let replication_factor_override = None;
    create(cluster, &topics.iter().collect::<Vec<_>>(), replication_factor_override).await?;

    // Wait until each leader has opened its partition, and so has created the directory. A leader
    // that lists the end offset has done that.
    let mut brokers = BTreeSet::new();
    for topic in &topics {
        for partition in (0..).take(topic.partitions.len()) {
            let topic_partition = TopicPartition::new(topic.name.clone(), partition);
            let opened = cluster.retry(async |cluster| {
                let leader = cluster.find_leader(&topic_partition).await?;
                let read_uncommitted = 0;
                list_offset(cluster, &topic_partition, LATEST, read_uncommitted)
                    .await
                    .inspect_err(|_| cluster.forget_leader(&topic_partition))?;
                Ok(leader)
            });
            brokers.insert(opened.await?);
        }
        tell(format!(
            "{}: created with {}",
            topic.name,
            counted(topic.partitions.len(), "partition")
        ));
    }

    if !brokers.is_empty() {
        tell(format!(
            "Do not write to these topics yet. On each of the brokers {}: stop it, run this command without \
             --bootstrap-server, and start it again. Finally run it with --bootstrap-server and --verify.",
            command::list(brokers)
        ));
    }
    Ok(())
}

/// Fills the empty partitions of a stopped node. Returns `false` if offsets are missing, or if a
/// partition is left out.
///
/// The records are encrypted with the master key `key_name`, if there is one. With `newest_bytes`,
/// each partition gets only its newest remote segments that fit into that size.
async fn fill_node(
    archive: &Archive,
    chosen: &Chosen,
    settings: &BTreeMap<String, String>,
    key_name: Option<&str>,
    newest_bytes: Option<u64>,
) -> Result<bool, Failure> {
    let master_key = match key_name {
        Some(name) => Some((Arc::<str>::from(name), master_keys(settings)?)),
        None => None,
    };
    let filler = Filler { archive, master_key, newest_bytes };
    let dirs = log_dirs(settings)?;

    // The log manager locks the directories, so that no node starts meanwhile.
    let log_manager = LogManager::open(Arc::new(Disk), &dirs, Limits::default())
        .map_err(|error| Failure::new(format!("{error} The node must be stopped.")))?;

    // The metadata log is in the first log directory by default.
    let configured = settings.get("metadata.log.dir").map(|dir| PathBuf::from(dir.trim()));
    let metadata_dir = configured.or(dirs.into_iter().next()).unwrap_or_default();
    if key_name.is_none() {
        check_topics_have_no_key(&metadata_dir, chosen)?;
    }

    let mut partition_dirs = log_manager.discover().map_err(failed)?;
    partition_dirs.sort_by(|a, b| a.path.cmp(&b.path));
    let mut is_complete = true;
    let mut has_chosen_partition = false;
    for dir in partition_dirs {
        let Directory::Partition(partition) = dir.kind else { continue };
        let Some((id, partitions)) = chosen.get(&partition.topic) else { continue };
        if !partitions.contains(&partition.partition) {
            continue;
        }

        has_chosen_partition = true;
        is_complete &= filler.fill_partition(&dir.path, &partition, *id).await?;
    }

    // Finding no partition is fine only if they are all on other brokers.
    if !has_chosen_partition {
        check_topics_are_elsewhere(metadata_dir, chosen, settings)?;
    }
    Ok(is_complete)
}

/// Fails if the metadata log in `dir` shows a master key for one of the topics, which would get
/// unencrypted records.
fn check_topics_have_no_key(dir: &Path, chosen: &Chosen) -> Result<(), Failure> {
    let Ok(stored) = stored_metadata(dir) else { return Ok(()) };
    for name in chosen.keys() {
        let setting = stored.image.configs.topic(name).and_then(|all| all.get(ENCRYPTION_KEY));
        if let Some(key) = setting.and_then(|text| master_key(text)) {
            return Err(Failure::misread(format!(
                "{name} is encrypted: add --encryption-key {key}"
            )));
        }
    }
    Ok(())
}

/// Returns the node's log directories. Fails unless they all exist.
fn log_dirs(settings: &BTreeMap<String, String>) -> Result<Vec<PathBuf>, Failure> {
    let dirs = settings
        .get("log.dirs")
        .or_else(|| settings.get("log.dir"))
        .ok_or_else(|| Failure::new("the settings lack log.dirs"))?;
    let dirs: Vec<_> = parse_list(dirs).into_iter().map(PathBuf::from).collect();
    if let Some(missing) = dirs.iter().find(|dir| !dir.is_dir()) {
        return Err(Failure::new(format!("{} of log.dirs is not a directory", missing.display())));
    }
    Ok(dirs)
}

/// What [`fill_node`] needs for each partition.
struct Filler<'a> {
    archive: &'a Archive,
    /// The name of the master key for the restored records, and the set of keys that holds it.
    master_key: Option<(Arc<str>, MasterKeys)>,
    /// The most bytes to restore for each partition, from its newest remote segments.
    newest_bytes: Option<u64>,
}

impl Filler<'_> {
    /// Fills the partition in `dir` from the remote segments of the topic `source_id`. Only an empty
    /// partition of a new topic is filled, and any other is left as it is. Returns whether the
    /// partition then has all offsets of its remote segments.
    async fn fill_partition(
        &self,
        dir: &Path,
        partition: &TopicPartition,
        source_id: TopicId,
    ) -> Result<bool, Failure> {
        let report = |line: String| tell(format!("{partition}: {line}"));
        let target_or_refusal = Target::check(dir, partition, source_id)?;
        let survey = Survey::read(self.archive, partition, source_id, self.newest_bytes).await?;
        match target_or_refusal {
            Ok(mut target) => {
                target.master.clone_from(&self.master_key);
                target.fill(self.archive, survey, &report).await
            }
            Err(why) => {
                // An earlier run may have filled it, which counts as success.
                let is_filled = proof::is_filled(self.archive, &survey, dir).await?;
                let has = if is_filled { "has" } else { "lacks" };
                report(format!(
                    "left as it is: {why}. It {has} the records of its remote segments"
                ));
                if survey.lacks_offsets() {
                    report(proof::INCOMPLETE.to_owned());
                }
                Ok(is_filled && !survey.lacks_offsets())
            }
        }
    }
}

/// Checks a node on which no partition was found to restore. Fails unless its metadata log in `dir`
/// knows the topics, and assigns them to other brokers. Otherwise prints that there is nothing to do.
/// If the settings have no node id, the assignment is not checked.
fn check_topics_are_elsewhere(
    dir: PathBuf,
    chosen: &Chosen,
    settings: &BTreeMap<String, String>,
) -> Result<(), Failure> {
    let image = stored_metadata(&dir).map_err(failed)?.image;
    let configured_id = settings.get("node.id").or_else(|| settings.get("broker.id"));
    let node_id = configured_id.and_then(|id| id.trim().parse().ok());

    for name in chosen.keys() {
        let Some(topic) = image.topics.by_name(name) else {
            return Err(Failure::new(format!(
                "this node does not know the topic {name}: create it first, with --bootstrap-server, while the node \
                 runs"
            )));
        };

        let mut partitions = (0..).map_while(|index| topic.partition(index));
        if let Some(node_id) = node_id
            && partitions.any(|partition| partition.replicas.contains(&node_id))
        {
            return Err(Failure::new(format!(
                "this node has a partition of {name}, but not in log.dirs"
            )));
        }
    }
    tell("nothing to do: the partitions of these topics are on other brokers".to_owned());
    Ok(())
}

/// Prints for each partition whether the running cluster serves the records of its remote segments.
/// Returns `true` if all do. `newest_bytes` is the size limit with which they were restored.
async fn verify(
    parsed: &Parsed,
    archive: &Archive,
    chosen: &Chosen,
    newest_bytes: Option<u64>,
) -> Result<bool, Failure> {
    if !parsed.has("bootstrap-server") {
        return Err(Failure::misread("--verify needs --bootstrap-server"));
    }

    let mut cluster = tool::cluster_of(parsed, parsed.value("command-config"))?;
    let mut is_whole = true;
    for (name, (id, partitions)) in chosen {
        // This only loads the topic's partitions into the client, for `cluster.has`.
        let may_create = false;
        cluster.metadata(Some(std::slice::from_ref(name)), may_create).await?;
        for partition in partitions {
            let topic_partition = TopicPartition::new(name.clone(), *partition);
            let survey = Survey::read(archive, &topic_partition, *id, newest_bytes).await?;
            let problem = if cluster.has(&topic_partition) {
                proof::problem_in_cluster(&mut cluster, &topic_partition, archive, &survey).await?
            } else {
                Some("the cluster has no such partition".to_owned())
            };
            is_whole &= problem.is_none();
            tell(format!(
                "{topic_partition}: {}",
                problem.as_deref().unwrap_or("it serves the records of its remote segments")
            ));
        }
    }
    Ok(is_whole)
}
