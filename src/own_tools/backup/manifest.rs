//! The manifest of one backup: its contents, and the files that hold them. It is JSON, for people and other programs
//! too.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use vltava_config::master_key;
use vltava_metadata::masks::tags_in;
use vltava_metadata::own_settings::ENCRYPTION_KEY;
use vltava_protocol::types::{LeaderEpoch, Millis, Offset, PartitionId, TopicPartition};
use vltava_protocol::wire::records::checksum;
use vltava_tools::options::Exception;

/// The latest version of the manifest format, which has encrypted files. A backup without any has version 1.
pub(super) const FORMAT: u32 = 2;

/// The offsets of each group.
pub(super) type Groups = BTreeMap<String, Vec<Position>>;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Manifest {
    /// The manifest's format version: see [`FORMAT`].
    pub(super) format: u32,
    /// The time at which the backup began.
    pub(super) taken_at_ms: Millis,
    pub(super) cluster_id: Option<String>,
    pub(super) topics: Vec<Topic>,
    /// The committed offsets of consumer groups and streams groups.
    pub(super) groups: Groups,
    /// The start offsets of share groups.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) share_groups: Groups,
    /// The groups' own settings, without defaults.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) group_configs: BTreeMap<String, BTreeMap<String, String>>,
    pub(super) acls: Vec<Acl>,
    pub(super) quotas: Vec<Quota>,
    /// The schemas that define the masks of topics. `None` if no topic is masked, or if the schemas
    /// could not be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) schemas: Option<vltava_registry::Fingerprints>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Topic {
    pub(super) name: String,
    /// The topic id, which distinguishes it from an earlier topic with the same name.
    pub(super) id: String,
    pub(super) replication_factor: i16,
    /// The topic's own settings, without defaults.
    pub(super) configs: BTreeMap<String, String>,
    /// The broker defaults that determined which records the topic retained.
    #[serde(default)]
    pub(super) inherited: BTreeMap<String, String>,
    /// The partitions, by index.
    pub(super) partitions: Vec<Partition>,
    /// Whether this backup and all earlier ones have only encrypted files of the topic.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_all_encrypted: bool,
    /// Whether this is the schema registry's topic, which was saved although `--topics` left it out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_implied: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Partition {
    /// The log start offset.
    pub(super) start: Offset,
    /// The end of the committed records.
    pub(super) end: Offset,
    /// The partition's backup files, in offset order. The first may begin before `start`.
    pub(super) files: Vec<File>,
}

/// A file of record batches, in the form of Kafka's log segments.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct File {
    pub(super) name: String,
    /// The end of the file's offset range, which is where the next file begins.
    pub(super) until: Offset,
    /// The offset of the file's last record, and the epoch of the leader that wrote it.
    pub(super) last: Offset,
    pub(super) epoch: LeaderEpoch,
    /// A checksum of the last record; none in backups of earlier releases.
    pub(super) last_crc: Option<u32>,
    pub(super) bytes: u64,
    /// The CRC-32C of the whole file.
    pub(super) crc: u32,
    /// The data key; none if the file is not encrypted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) key: Option<FileKey>,
    /// Whether records lack masked fields.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_masked: bool,
}

/// The data key of a file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct FileKey {
    /// The name of the master key that wraps the data key.
    pub(super) master: String,
    /// The wrapped key, in base64.
    pub(super) wrapped: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Position {
    pub(super) topic: String,
    pub(super) partition: PartitionId,
    pub(super) offset: Offset,
    pub(super) metadata: String,
}

/// An ACL. Its enumerations are numbered as in Kafka's protocol.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Acl {
    pub(super) resource_type: i8,
    pub(super) resource_name: String,
    pub(super) pattern_type: i8,
    pub(super) principal: String,
    pub(super) host: String,
    pub(super) operation: i8,
    pub(super) permission: i8,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Quota {
    /// Pairs of entity type and name; no name means the type's default entity.
    pub(super) entity: Vec<(String, Option<String>)>,
    /// The quotas by name. None is an infinite quota, for which JSON has no number. Kafka 4.4 refuses those, earlier
    /// releases did not.
    pub(super) values: BTreeMap<String, Option<f64>>,
}

impl Manifest {
    /// The total size of the backup files, in bytes.
    pub(super) fn size(&self) -> u64 {
        self.topics.iter().flat_map(Topic::files).map(|file| file.bytes).sum()
    }

    /// Gives the topics the master keys and masks that they have got by the time of a `later` backup.
    pub(super) fn protect_like(&mut self, later: &Self) {
        for topic in &mut self.topics {
            let Some(later_topic) = later.topic(&topic.name, &topic.id) else { continue };
            if topic.protect_like(later_topic) {
                // The tags are on the fields only in the later schemas.
                self.schemas.clone_from(&later.schemas);
            }
        }
    }

    pub(super) fn topic(&self, name: &str, id: &str) -> Option<&Topic> {
        self.topics.iter().find(|topic| topic.name == name && topic.id == id)
    }

    /// The partitions of the topic with this name and id, if a later backup can reuse their files. Those of a compacted
    /// topic may hold records that have been compacted away since.
    pub(super) fn partitions(&self, name: &str, id: &str) -> &[Partition] {
        let topic = self.topic(name, id).filter(|topic| !topic.is_compacted());
        topic.map_or(&[], |topic| &topic.partitions)
    }
}

impl Position {
    pub(super) fn topic_partition(&self) -> TopicPartition {
        TopicPartition::new(&self.topic, self.partition)
    }
}

impl File {
    /// Fails unless the file has these `bytes`.
    pub(super) fn check(&self, bytes: &[u8]) -> Result<(), Exception> {
        if bytes.len() as u64 != self.bytes || checksum(bytes) != self.crc {
            return Err(Exception::plain(format!(
                "{} is damaged: its checksum is wrong",
                self.name
            )));
        }
        Ok(())
    }
}

impl Topic {
    /// Takes the master key and the mask of the same topic at a `later` time, as far as it has
    /// gained them. Returns whether it has gained a masked tag.
    pub(super) fn protect_like(&mut self, later: &Self) -> bool {
        if let Some(key) = later.master_key()
            && self.master_key().is_none()
        {
            self.configs.insert(ENCRYPTION_KEY.to_owned(), key.to_owned());
        }

        let has_new_tag =
            tags_in(&later.configs).any(|tag| !tags_in(&self.configs).any(|own| own == tag));
        if has_new_tag {
            let is_of_mask =
                |key: &str| key.starts_with("masked.") || key.starts_with("pseudonym.");
            self.configs.retain(|key, _| !is_of_mask(key));
            self.configs
                .extend(later.configs.clone().into_iter().filter(|(key, _)| is_of_mask(key)));
        }
        has_new_tag
    }

    /// The backup files of all the topic's partitions.
    pub(super) fn files(&self) -> impl Iterator<Item = &File> {
        self.partitions.iter().flat_map(|partition| &partition.files)
    }

    /// The name of the topic's master key, if the topic is encrypted.
    pub(super) fn master_key(&self) -> Option<&str> {
        self.configs.get(ENCRYPTION_KEY).and_then(|name| master_key(name))
    }

    /// Whether a file may claim records that it lacks: backups of earlier releases can miss records of a diskless topic
    /// whose store was slow.
    pub(super) fn may_have_holes(&self, file: &File) -> bool {
        let diskless = self.configs.get("diskless.enable");
        file.last_crc.is_none() && diskless.is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Whether the topic is compacted, so that records vanish from the middle of its partitions.
    pub(super) fn is_compacted(&self) -> bool {
        self.configs.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_backup_gets_the_protections_that_were_added_since() {
        let with = |configs: &[(&str, &str)]| {
            let configs = configs.iter().map(|(key, value)| (key.to_string(), value.to_string()));
            let topic = Topic { configs: configs.collect(), ..Topic::default() };
            Manifest { topics: vec![topic], ..Manifest::default() }
        };
        let protections = [("encryption.key", "cards-1"), ("masked.tags", "PII")];
        let mut earlier = with(&[]);
        earlier.protect_like(&with(&[protections[0], protections[1], ("retention.ms", "1")]));
        assert_eq!(earlier, with(&protections));
        earlier.protect_like(&with(&[]));
        assert_eq!(earlier, with(&protections));
    }

    #[test]
    fn an_infinite_quota_does_not_break_a_backup() {
        let values = [("request_percentage".to_owned(), Some(f64::INFINITY))].into();
        let saved = serde_json::to_string(&Quota { values, ..Quota::default() }).expect("a text");
        let read: Quota = serde_json::from_str(&saved).expect("it can be read again");
        assert_eq!(read.values.get("request_percentage"), Some(&None));
    }
}
