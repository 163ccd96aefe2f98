//! Makes a backup: reads committed offsets, then committed records up to where they ended at that time, then settings.
//!
//! A backup reuses the files of the previous one, and adds the new records. Compacted topics are
//! copied whole each time: an old file may have a value whose tombstone has been compacted away
//! since, and restoring that file would bring the value back.
//!
//! `Place` is the directory or bucket with the backups, and a [`Manifest`] describes one backup.
//! Brokers can *mask* fields of a topic's records, which hides them from a user who lacks the
//! permission for their *tag*. A backup refuses such incomplete records, unless told otherwise.

use super::copying::{PartitionBackup, masked_refusal};
use super::earlier;
use super::groups::GroupReader;
use super::leaders::is_led;
use super::limits;
use super::manifest::{Acl, FORMAT, File, Manifest, Quota, Topic};
use super::masks;
use super::place::Place;
use super::progress::Progress;
use super::schemas;
use crate::command::counted;
use vltava_client::admin::settings::{self, Scope, TOPIC};
use vltava_client::partition::no_leader;
use vltava_client::{ClientError, Cluster, admin};
use vltava_config::describe::ConfigSource;
use vltava_config::master_key;
use vltava_log::encryption::MasterKeys;
use vltava_metadata::masks::tags_in;
use vltava_metadata::own_settings::ENCRYPTION_KEY;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::{Millis, OFFSETS_TOPIC, TopicPartition, is_topic_of_nodes};
use vltava_protocol::wire::messages::metadata::MetadataResponseTopic;
use vltava_tools::options::Exception;
use vltava_tools::time;
use vltava_tools::tool::{IncludeList, exception_class};

/// The parameters of the backup to make.
pub(super) struct Order {
    pub(super) name: String,
    now: Millis,
    topics: IncludeList,
    /// Whether the user has selected the topics.
    is_chosen: bool,
    /// The master keys for the files of encrypted topics.
    keys: Option<MasterKeys>,
    /// Whether records may be saved without their masked fields.
    pub(super) allows_masked: bool,
    /// Whether an encrypted topic may be saved without the master keys.
    pub(super) allows_unencrypted: bool,
}

impl Order {
    pub(super) fn new(
        topics: Option<&str>,
        keys: Option<MasterKeys>,
        now: Millis,
    ) -> Result<Self, Exception> {
        let name = time::iso(now).replace([':', ','], "-");
        let topics = topics.unwrap_or(".*");
        Ok(Self {
            name,
            now,
            topics: IncludeList::new(topics)?,
            is_chosen: topics != ".*",
            keys,
            allows_masked: false,
            allows_unencrypted: false,
        })
    }
}

/// A backup that was made.
pub(super) struct Saved {
    pub(super) manifest: Manifest,
    /// The number of topics that cannot be read. For these the backup keeps the records of the previous one.
    unreadable_topics: usize,
    /// The number of failures to read a share group's offsets or a group's settings. These are kept likewise.
    unreadable_groups: usize,
    /// Why earlier backups still have unencrypted records of topics that are encrypted now.
    unencrypted: Option<Exception>,
}

impl Saved {
    /// Fails if any topic or group could not be read for the backup.
    pub(super) fn check(&self) -> Result<(), Exception> {
        if let Some(why) = &self.unencrypted {
            return Err(Exception::plain(format!(
                "the backup is made, but earlier ones cannot be encrypted: {}",
                why.message
            )));
        }
        match self.unreadable_topics {
            0 if self.unreadable_groups == 0 => Ok(()),
            0 => Err(Exception::plain("some groups cannot be read; all else is saved")),
            count => Err(Exception::plain(format!(
                "{} cannot be read; all else is saved",
                counted(count, "topic")
            ))),
        }
    }
}

/// Makes the backup that `order` describes. `tell` receives a line for each topic, and one for each
/// unusual event. Topics that cannot be read do not fail it, but are counted in the result.
pub(super) async fn save(
    cluster: &mut Cluster,
    place: &Place,
    order: &Order,
    tell: &mut dyn FnMut(String),
) -> Result<Saved, Exception> {
    let mut names = place.backups().await?;
    if names.contains(&order.name) {
        return Err(Exception::plain(format!(
            "there is a backup {} already: is the clock right?",
            order.name
        )));
    }

    // A backup is named after its time, and the names are sorted, so the last is the latest.
    let previous_name = names.pop();
    let previous = match &previous_name {
        Some(name) => place.find(name).await?.unwrap_or_default(),
        None => Manifest::default(),
    };

    // The progress file lists the files of an interrupted backup, so that they are not copied again.
    let progress = Progress::read(place, previous_name).await;
    let mut saver = Saver { cluster, place, order, previous, progress, tell, unreadable_topics: 0 };
    let saved = saver.save_all().await;
    if saved.is_err() {
        // Write the progress file for the next attempt.
        saver.progress.keep(place).await;
    }
    saved
}

/// Whether an error concerns only one topic's records, as after a lost disk. That may last for weeks, while the other
/// topics still need backups.
fn is_unreadable(thrown: &Exception) -> bool {
    let codes = [
        ErrorCode::LeaderNotAvailable,
        ErrorCode::ReplicaNotAvailable,
        ErrorCode::KafkaStorageError,
        ErrorCode::CorruptMessage,
        // The records come with masked fields, or would lose their encryption.
        ErrorCode::PolicyViolation,
    ];
    codes.into_iter().any(|code| thrown.class == exception_class(code))
}

/// Whether the cluster confirms that this user has the right to all masked tags of a topic.
async fn may_see_all(cluster: &mut Cluster, topic: &Topic) -> bool {
    admin::acls::may_see_tags(cluster, &topic.name, tags_in(&topic.configs)).await.unwrap_or(false)
}

/// The state of a running backup.
struct Saver<'a> {
    cluster: &'a mut Cluster,
    place: &'a Place,
    order: &'a Order,
    previous: Manifest,
    progress: Progress,
    tell: &'a mut dyn FnMut(String),
    /// The number of topics that cannot be read: see [`Saved`].
    unreadable_topics: usize,
}

impl Saver<'_> {
    /// Saves the offsets, the topics, the ACLs and the quotas, and then writes the manifest.
    async fn save_all(&mut self) -> Result<Saved, Exception> {
        let order = self.order;
        // Read the committed offsets first, so that the backup has all records below them.
        let reader = GroupReader {
            cluster: self.cluster,
            topics: &order.topics,
            is_chosen: order.is_chosen,
            previous: &self.previous,
        };
        let groups = Box::pin(reader.read()).await?;
        let unreadable_groups = groups.failures.len();
        for line in groups.failures {
            (self.tell)(line);
        }
        if let Some(error) = groups.offsets_error {
            self.unreadable_topics += 1;
            (self.tell)(format!("{OFFSETS_TOPIC} cannot be read: {error}"));
        }

        let metadata = admin::topics::metadata_with_hidden(self.cluster).await?;
        let mut topics = Vec::new();
        // The schemas come last, so that the backup has those of all its records.
        let mut listed: Vec<_> = metadata.topics.iter().collect();
        listed.sort_by_key(|topic| topic.name.as_deref() == Some(schemas::TOPIC));
        for topic in listed {
            let name = topic.name.as_deref().unwrap_or_default();
            // The records of the nodes' own topics mean nothing in another cluster.
            if !is_topic_of_nodes(name) && order.topics.includes(name)? {
                topics.extend(self.topic_or_previous(name, topic).await?);
            }
        }
        if topics.is_empty() && order.is_chosen && self.unreadable_topics == 0 {
            return Err(Exception::plain("--topics names no topic that this user may describe"));
        }

        let is_registry = |topic: &&MetadataResponseTopic| {
            topic.name.as_deref() == Some(schemas::TOPIC) && !admin::topics::is_hidden(topic)
        };
        if let Some(registry) = metadata.topics.iter().find(is_registry)
            && !order.topics.includes(schemas::TOPIC)?
        {
            topics.extend(Box::pin(self.implied_registry(registry)).await);
        }

        let unencrypted = Box::pin(self.encrypt_earlier_backups(&mut topics)).await.err();
        let is_encrypted = topics.iter().flat_map(Topic::files).any(|file| file.key.is_some());
        // The manifest lists the schemas that define the masks of these topics. Read them after the
        // records, so that the schema of every saved record is among them.
        let schemas = Box::pin(masks::fingerprints(self.cluster, &topics, self.tell)).await;
        let schemas = schemas.unwrap_or_else(|error| {
            (self.tell)(format!("the schemas of masked topics cannot be read, so a restore needs --trust-schemas: {error}"));
            None
        });
        let manifest = Manifest {
            // Use the newer format only where it is needed, so that earlier releases can read the rest.
            format: if is_encrypted { FORMAT } else { 1 },
            taken_at_ms: order.now,
            cluster_id: metadata.cluster_id,
            topics,
            groups: groups.committed,
            share_groups: groups.shared,
            group_configs: groups.configs,
            schemas,
            acls: acls(self.cluster).await?,
            quotas: quotas(self.cluster).await?,
        };
        self.place.add(&order.name, &manifest).await?;
        Ok(Saved {
            manifest,
            unreadable_topics: self.unreadable_topics,
            unreadable_groups,
            unencrypted,
        })
    }

    /// Saves the schema registry's topic although the user has not selected it: without the schemas,
    /// nobody could decode the other topics. Returns `None` if it is empty, or cannot be saved.
    async fn implied_registry(&mut self, registry: &MetadataResponseTopic) -> Option<Topic> {
        match self.save_topic(schemas::TOPIC, registry).await {
            Ok(saved) if saved.files().next().is_none() => None,
            Ok(saved) => Some(Topic { is_implied: true, ..saved }),
            Err(error) => {
                (self.tell)(format!("the schemas are not saved: {}", error.message));
                None
            }
        }
    }

    /// Encrypts what earlier backups have of those `topics` that were just saved encrypted, and
    /// marks them, so that the next backup need not look again.
    async fn encrypt_earlier_backups(&self, topics: &mut [Topic]) -> Result<(), Exception> {
        let Some(keys) = &self.order.keys else { return Ok(()) };
        let is_encrypted = |topic: &Topic| {
            topic.master_key().is_some() && topic.files().all(|file| file.key.is_some())
        };
        let was_all_encrypted = |topic: &Topic| {
            self.previous.topic(&topic.name, &topic.id).is_some_and(|old| old.is_all_encrypted)
        };

        let due: Vec<&Topic> = topics
            .iter()
            .filter(|topic| is_encrypted(topic) && !was_all_encrypted(topic))
            .collect();
        if !due.is_empty() {
            earlier::encrypt(self.place, &due, keys, &self.order.name).await?;
        }
        for topic in topics {
            topic.is_all_encrypted = is_encrypted(topic);
        }
        Ok(())
    }

    /// Saves a topic. If it cannot be read, returns the topic as the previous backup has it. Returns
    /// `None` if there is no such copy, or if the topic was deleted meanwhile.
    async fn topic_or_previous(
        &mut self,
        name: &str,
        topic: &MetadataResponseTopic,
    ) -> Result<Option<Topic>, Exception> {
        // The metadata also lists topics that exist, but that this user may not describe.
        if admin::topics::is_hidden(topic) {
            self.unreadable_topics += 1;
            (self.tell)(format!(
                "{name} cannot be read: this user lacks the permission Describe on it. --topics can leave it out"
            ));
            return Ok(self.previous.topics.iter().find(|old| old.name == name).cloned());
        }

        // After one unreadable topic, do not wait for leaders: each wait takes a minute, and there may be hundreds.
        let copied = if self.unreadable_topics > 0 && !is_led(self.cluster, name).await? {
            Err(no_leader().into())
        } else {
            self.save_topic(name, topic).await
        };

        // Look the topic up again, in case it was deleted or recreated during the copy.
        let may_create = false;
        let present = self
            .cluster
            .metadata(Some(&[name.to_owned()]), may_create)
            .await?
            .topics
            .pop()
            .filter(|present| present.error_code != ErrorCode::UnknownTopicOrPartition.code());
        let saved = match (copied, present) {
            // The topic was recreated. Requests use its name, so the files may mix records of the old and the new
            // topic.
            (_, Some(present)) if present.error_code == 0 && present.topic_id != topic.topic_id => {
                return Err(Exception::plain(format!(
                    "{name} was recreated during the backup: run it again"
                )));
            }
            (Ok(saved), _) => saved,
            (Err(_), None) => {
                (self.tell)(format!("{name} was deleted during the backup"));
                return Ok(None);
            }
            (Err(error), _) if is_unreadable(&error) => {
                self.unreadable_topics += 1;
                (self.tell)(format!("{name} cannot be read: {}", error.message));
                let old = self.previous.topic(name, &topic.topic_id.to_string());
                let Some(old) = old else { return Ok(None) };
                // The old records must not return without a key or a mask that is newer.
                let mut old = old.clone();
                if let Ok(present) = describe_topic(self.cluster, name, topic).await {
                    old.protect_like(&present);
                }
                old
            }
            (Err(error), _) => return Err(error),
        };

        let bytes: u64 = saved.files().map(|file| file.bytes).sum();
        (self.tell)(format!("{name}: {} partitions, {bytes} bytes", saved.partitions.len()));
        Ok(Some(saved))
    }

    /// Copies the settings and the records of a topic, and returns its entry for the manifest.
    /// Each partition reuses the files of earlier backups where it can.
    async fn save_topic(
        &mut self,
        name: &str,
        topic: &MetadataResponseTopic,
    ) -> Result<Topic, Exception> {
        let mut saved = describe_topic(self.cluster, name, topic).await?;
        let is_compacted = saved.is_compacted();
        let key_name = saved.master_key().map(str::to_owned);
        // The files are encrypted only if the topic is, and the user has given the master keys.
        let master_key = self.order.keys.as_ref().zip(key_name.as_deref());
        if key_name.is_some() && master_key.is_none() {
            self.check_may_save_unencrypted(&saved)?;
        }
        if self.previous.topics.iter().any(|old| old.name == name && old.id != saved.id) {
            (self.tell)(format!("{name} was recreated: only earlier backups have its old records"));
        }

        let masking = MaskedRecords::policy_for(self.cluster, self.order, &saved).await;

        // A compacted topic is copied whole. So is a topic without an id, since it could have been
        // recreated unnoticed.
        let may_reuse = !is_compacted && !topic.topic_id.is_zero();
        let previous_partitions =
            if may_reuse { self.previous.partitions(name, &saved.id) } else { &[] };
        for (index, partition) in (0..).take(topic.partitions.len()).enumerate() {
            let folder = format!("{}/{partition}", saved.id);
            if !may_reuse {
                self.progress.forget(&folder);
            }
            let previous = previous_partitions.get(index);
            // The files of an interrupted backup take precedence over those of the last complete one.
            let earlier_files =
                self.progress.files(&folder).or_else(|| Some(previous?.files.clone()));
            let file_key = master_key.map(|(_, key_name)| key_name);
            let reused_files = earlier_files
                .filter(|files| {
                    files.iter().all(|file| is_reusable(file, &saved, file_key, masking))
                })
                .unwrap_or_default();

            let backup = PartitionBackup {
                cluster: self.cluster,
                place: self.place,
                partition: &TopicPartition::new(name, partition),
                folder: &folder,
                backup_name: &self.order.name,
                progress: may_reuse.then_some(&mut self.progress),
                is_compacted,
                refuses_masked: masking == MaskedRecords::Refused,
                master_key,
                tell: self.tell,
            };
            let copied = backup.copy(reused_files, previous.map(|previous| previous.end)).await?;
            saved.partitions.push(copied);
        }

        if masking == MaskedRecords::AcceptedAsStored && saved.files().any(|file| file.is_masked) {
            // Masked records were accepted because the user could see all tags. Check that again,
            // since the permission or the tags may have changed during the copy.
            let current = describe_topic(self.cluster, name, topic).await?;
            if !may_see_all(self.cluster, &current).await {
                return Err(masked_refusal(name).into());
            }
            (self.tell)(format!("{name}: some records are marked as masked, and are saved so"));
        }
        Ok(saved)
    }

    /// Fails unless the user has allowed to save the encrypted `topic` unencrypted. Fails in any
    /// case if the previous backup has encrypted files of it.
    fn check_may_save_unencrypted(&self, topic: &Topic) -> Result<(), Exception> {
        let name = &topic.name;
        if !self.order.allows_unencrypted {
            let why = format!(
                "{name} is encrypted, and its backup would not be: give --encryption-keys, or add --allow-unencrypted"
            );
            return Err(ClientError::Api(ApiError::new(ErrorCode::PolicyViolation, why)).into());
        }
        let mut files = self.previous.topic(name, &topic.id).into_iter().flat_map(Topic::files);
        if files.any(|file| file.key.is_some()) {
            return Err(Exception::plain(format!(
                "the backups of {name} are encrypted: give --encryption-keys"
            )));
        }
        Ok(())
    }
}

/// What a backup does with a topic's records that are marked as masked.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MaskedRecords {
    /// The user allows them, or the topic masks nothing. In the latter case a producer has passed
    /// them on from elsewhere, and no permission would show more.
    Allowed,
    /// The user may see all of the topic's tags, so the broker hides nothing from this backup. Such
    /// a record was stored with its mark.
    AcceptedAsStored,
    /// The broker may have removed fields for this user, so the topic's backup fails.
    Refused,
}

impl MaskedRecords {
    /// Decides by the options, the masked tags of `topic`, and the user's permissions.
    async fn policy_for(cluster: &mut Cluster, order: &Order, topic: &Topic) -> Self {
        if order.allows_masked || tags_in(&topic.configs).next().is_none() {
            Self::Allowed
        } else if may_see_all(cluster, topic).await {
            Self::AcceptedAsStored
        } else {
            Self::Refused
        }
    }
}

/// Whether a backup of `topic` may keep an earlier backup's `file`. The file must be encrypted with
/// the master key `key_name`, or unencrypted if that is `None`, and must lack no records or fields.
fn is_reusable(file: &File, topic: &Topic, key_name: Option<&str>, masking: MaskedRecords) -> bool {
    let has_same_key = file.key.as_ref().map(|key| key.master.as_str()) == key_name;
    has_same_key
        && !topic.may_have_holes(file)
        && (masking == MaskedRecords::Allowed || !file.is_masked)
}

/// Describes a topic for the manifest, with its settings and without partitions.
async fn describe_topic(
    cluster: &mut Cluster,
    name: &str,
    topic: &MetadataResponseTopic,
) -> Result<Topic, ClientError> {
    ClientError::check(topic.error_code, None)?;
    let moving = admin::partitions::reassignments_in(cluster, std::slice::from_ref(topic)).await;
    let replica_count = admin::partitions::replication_factor(topic, &moving);
    let mut saved = Topic {
        name: name.to_owned(),
        id: topic.topic_id.to_string(),
        replication_factor: i16::try_from(replica_count.unwrap_or(1)).unwrap_or(i16::MAX),
        ..Topic::default()
    };

    let mut configs = settings::describe(cluster, TOPIC, name, Scope::All).await?;
    // An encryption key that is not the topic's own setting is returned only if the request names it.
    configs.extend(settings::describe(cluster, TOPIC, name, Scope::Keys(&[ENCRYPTION_KEY])).await?);
    for config in configs {
        let Some(value) = config.value else { continue };
        // Broker defaults can also make a topic compacted or encrypted.
        // Save those two settings as if they were the topic's own.
        let names_master_key = config.name == ENCRYPTION_KEY && master_key(&value).is_some();
        if config.config_source == ConfigSource::DynamicTopic.code()
            || config.name == "cleanup.policy"
            || names_master_key
        {
            saved.configs.insert(config.name, value);
        } else if limits::INHERITED.contains(&config.name.as_str()) {
            // The restore compares these defaults of the brokers with those of the new cluster.
            saved.inherited.insert(config.name, value);
        }
    }
    Ok(saved)
}

async fn acls(cluster: &mut Cluster) -> Result<Vec<Acl>, ClientError> {
    let acls = admin::acls::all(cluster).await?.into_iter().flatten().map(|acl| Acl {
        resource_type: acl.resource_type,
        resource_name: acl.resource_name,
        pattern_type: acl.pattern_type,
        principal: acl.principal,
        host: acl.host,
        operation: acl.operation,
        permission: acl.permission_type,
    });
    Ok(acls.collect())
}

async fn quotas(cluster: &mut Cluster) -> Result<Vec<Quota>, ClientError> {
    let mut quotas = Vec::new();
    for quota in admin::quotas::describe(cluster, &Default::default()).await? {
        let values = quota.values.into_iter().map(|(key, value)| (key, Some(value))).collect_map();
        quotas.push(Quota { entity: quota.entity, values });
    }
    Ok(quotas)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_topic_does_not_stop_the_others() {
        let lost = ClientError::Api(ErrorCode::LeaderNotAvailable.into());
        assert!(is_unreadable(&lost.into()));
        assert!(!is_unreadable(&Exception::plain("the disk of the backups is full")));
        assert!(!is_unreadable(&ClientError::Timeout("no node answers".to_owned()).into()));
    }
}
