//! The values of `vltava undo`, which are stored and sent as JSON. `operations::undo` explains how they work together.
//!
//! An [`DestructiveChange`] is a destructive change that passes the controller, and is stored in the metadata. A
//! [`UndoManifest`] lies on a broker's disk, beside the deleted records that it describes.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::acl::Acl;
use crate::extensions::tag;
use crate::types::{LeaderEpoch, Millis, NodeId, Offset, PartitionId, TopicId, Uuid};
use crate::wire::codec::UnknownTags;

/// The setting that says for how long acts can be undone.
pub const WINDOW: &str = "undo.window.ms";
/// The setting with the [`Order`]s.
pub const ORDERS: &str = "undo.purge.orders";

/// A destructive change of the metadata, or the undoing of one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DestructiveChange {
    /// The controller's time.
    pub time: Millis,
    /// The principal that has asked for it.
    pub who: String,
    pub change: Change,
    /// The id of the act that this one takes back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undoes: Option<String>,
    /// For a deleted topic: the related state that may change before the topic is restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<Account>,
}

/// The part of an [`DestructiveChange`] that can be read even if its change is of a later release.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Dated {
    /// The controller's time.
    pub time: Millis,
}

/// The state outside of a topic that was related to it when it was deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// The ACLs that applied to it.
    pub acls: Vec<Acl>,
    /// Where the notes on its groups' offsets are: each broker and log directory that led
    /// partitions of `__consumer_offsets`, with those partitions.
    pub coordinators: Vec<(NodeId, Uuid, Vec<PartitionId>)>,
}

/// The content of an [`DestructiveChange`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// This topic was deleted.
    Topic(Topic),
    /// A retention or a cleanup policy was changed.
    Limits(Limits),
    /// These ACLs were removed.
    Acls(Vec<Acl>),
    /// The topic of this name was created from kept records.
    Restored(String, Source),
}

/// The properties of a topic that are needed to restore it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topic {
    pub name: String,
    pub id: TopicId,
    /// The number of its partitions.
    pub partitions: usize,
    /// The number of replicas of a partition.
    pub factor: usize,
    /// Its own settings.
    pub settings: BTreeMap<String, String>,
    /// Its kind, such as `tiered`, if topics of that kind cannot be restored.
    pub obstacle: Option<Obstacle>,
}

/// The kinds of topics of which nothing is kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Obstacle {
    /// A coordinator writes it.
    Internal,
    /// It has `diskless.enable`.
    Diskless,
    /// It has `remote.storage.enable`.
    Tiered,
    /// A mirror writes it.
    Mirrored,
    /// A kind that a later release has named.
    #[serde(untagged)]
    Other(String),
}

impl Obstacle {
    /// Whether the object store may have records of such a topic.
    pub const fn may_be_remote(&self) -> bool {
        match self {
            Self::Internal | Self::Mirrored => false,
            Self::Diskless | Self::Tiered | Self::Other(_) => true,
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// Changed settings that may delete more records than before.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// The protocol's number for a topic or a broker.
    pub resource_type: i8,
    /// The name of the topic, or the id of the broker; empty for all brokers.
    pub resource: String,
    /// The earlier and the new value of each setting.
    pub values: BTreeMap<String, (Option<String>, Option<String>)>,
}

/// The kept records with which a new topic begins.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    /// The name of the topic that had them.
    pub topic: String,
    pub topic_id: TopicId,
    /// The time from which on the topic has lost the records, or `None` if it was deleted.
    pub since: Option<Millis>,
    /// The first leader epoch of the restored partitions, above those of the records.
    pub epoch: LeaderEpoch,
    /// For each restored partition, an offset that its kept records reach; 0 without any.
    #[serde(default)]
    pub ends: Vec<Offset>,
    /// The producers whose transactions are open in the kept logs, and were committed. All others are aborted.
    #[serde(default)]
    pub committed: Vec<i64>,
    /// If another topic has the name, it is deleted in the same step, and its records return under this name.
    pub namesake_as: Option<String>,
    /// The id of that topic, if there was one. The controller fills it in.
    pub namesake: Option<TopicId>,
    /// How often the sender has seen these records restored. Of two commands at once, the controller refuses one.
    pub times_restored: Option<usize>,
    /// Whether the controller shall answer with its warnings, as POLICY_VIOLATION with a line for each.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub asks_warnings: bool,
}

/// The reason for a commit of offsets in the name of a group that may have members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restoring {
    /// The deleted topic whose offsets they are.
    pub topic_id: TopicId,
    /// Whether the topic is only about to return. The coordinator commits them at that moment.
    pub is_ahead: bool,
}

impl Source {
    /// The longest text of a source. It must fit into a setting, with its act.
    pub const BYTES_MAX: usize = 24_000;

    /// Whether the topic had this partition when it was restored. One that was added later has no
    /// kept records, and counts its leader epochs from 0.
    pub fn covers(&self, partition: PartitionId) -> bool {
        usize::try_from(partition).is_ok_and(|index| index < self.ends.len())
    }

    /// The offset that the kept records of a partition reach.
    pub fn end(&self, partition: PartitionId) -> Offset {
        let Ok(index) = usize::try_from(partition) else { return 0 };
        self.ends.get(index).copied().unwrap_or(0)
    }
}

/// The description of a folder in which a broker keeps deleted data, so that it can be restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndoManifest {
    /// The name of the topic.
    pub topic: String,
    pub partition: PartitionId,
    /// The time of the loss.
    pub since: Millis,
    /// The log start offset before the loss.
    pub start: Offset,
    /// The offset after the last lost record.
    pub end: Offset,
    /// The reason for the loss.
    pub cause: Cause,
    /// If the disk has needed room: segments that begin below this offset were given up. In a note of a coordinator:
    /// notes from before this time are missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_from: Option<i64>,
}

/// The reason why a folder is kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// The topic was deleted. The folder is the whole log.
    Topic(Whole),
    /// The [`Change::Limits`] with this key in the metadata.
    Limits(String),
    /// This principal has sent DeleteRecords.
    Records(String),
    /// Groups have lost offsets. The folder has no records.
    Offsets(Vec<LostOffsets>),
    /// Transactions had not ended when one of their topics was deleted. The folder has no records.
    Transactions(Vec<Outcome>),
}

/// The end of a transaction whose marker has perhaps not reached a deleted topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// The deleted topic.
    pub topic_id: TopicId,
    pub producer_id: i64,
    /// Whether it was committed.
    pub is_committed: bool,
}

/// The state of the log of a deleted topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Whole {
    pub topic_id: TopicId,
    /// The replica's high watermark.
    pub high_watermark: Offset,
    /// All records below this offset are synced.
    pub recovery_point: Offset,
    /// The leader epoch of the last record; none until the log is synced, and its end is certain.
    pub epoch: Option<LeaderEpoch>,
    /// Whether the replica had all committed records.
    pub is_complete: bool,
    /// The topic's `file.delete.delay.ms`.
    pub delay_ms: Millis,
    /// The producers whose transactions have no marker in the log.
    #[serde(default)]
    pub open: Vec<i64>,
}

/// The offsets that a group has lost at one time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostOffsets {
    pub group: String,
    /// The reason.
    pub how: How,
    /// The principal that has asked for it; empty if none has.
    pub who: String,
    pub positions: Vec<Position>,
    /// The id of the act that the change takes back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undoes: Option<String>,
}

/// The reason why offsets are lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum How {
    /// A tool has replaced them.
    Reset,
    /// They were deleted, perhaps with their group.
    Deleted,
    /// Their retention has ended.
    Expired,
    /// Their topic was deleted.
    WithTopic,
}

impl How {
    /// The words after "offsets were".
    pub const fn words(self) -> &'static str {
        match self {
            Self::Reset => "reset",
            Self::Deleted => "deleted",
            Self::Expired => "removed as expired",
            Self::WithTopic => "deleted with their topic",
        }
    }
}

/// A committed offset that was lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The name of the topic.
    pub topic: String,
    /// Its id; zero if the commit had none.
    pub topic_id: TopicId,
    pub partition: PartitionId,
    pub offset: Offset,
    /// The leader epoch of the commit.
    pub leader_epoch: LeaderEpoch,
    /// The metadata of the commit.
    pub metadata: String,
    /// The offset that has replaced it.
    pub after: Option<Offset>,
}

/// A folder of deleted data on a broker, as the broker reports it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndoFolder {
    pub note: UndoManifest,
    /// The present leader epoch of the partition; for a deleted topic that of the last record.
    pub epoch: Option<LeaderEpoch>,
    /// Whether the replica has all committed records.
    pub is_complete: bool,
    /// The replicas of the partition; none for a deleted topic.
    pub replicas: Vec<NodeId>,
    /// The number of offsets before the note's start that the act has taken too, and that are no longer kept.
    #[serde(default)]
    pub given_up: Offset,
    /// The offset after the last record that the act has taken, if the kept ones end before it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub taken_to: Option<Offset>,
}

/// A replica whose folders do not prove what earlier acts have taken from its partition. It may be new on its disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unnoted {
    /// The name of the topic.
    pub topic: String,
    pub partition: PartitionId,
    /// The notes of acts before this time may be missing.
    pub before: Millis,
    /// The number of the partition's replicas on registered brokers.
    pub replicas: usize,
}

/// A broker's answer to the question what can be undone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holdings {
    /// The broker's time.
    pub now: Millis,
    /// Its [`WINDOW`].
    pub window_ms: Millis,
    /// Its [`ORDERS`].
    pub orders: Vec<String>,
    /// The offset of its metadata.
    pub offset: Offset,
    /// Whether it is still putting something into its folders.
    #[serde(default)]
    pub is_keeping: bool,
    /// The partitions of `__consumer_offsets` that it does not lead, and so has not asked.
    #[serde(default)]
    pub unasked: Vec<PartitionId>,
    /// The acts in its metadata, by their keys.
    pub acts: BTreeMap<String, DestructiveChange>,
    /// Its folders.
    pub held: Vec<UndoFolder>,
    /// The ends of transactions that its coordinators have noted, each with the time.
    #[serde(default)]
    pub outcomes: Vec<(Millis, Outcome)>,
    /// The time before which some notes of its coordinators are missing.
    pub notes_from: Option<Millis>,
    /// The existing topics that have folders, or that the question names.
    pub topics: Vec<Topic>,
    /// The log directories that could not be read.
    pub unread: Vec<String>,
    /// The folders whose notes it cannot decode, and the keys of such acts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreadable: Vec<String>,
    /// Its replicas that may lack notes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unnoted: Vec<Unnoted>,
    /// If the question names a topic: the places that have deleted records of it.
    pub traces: Vec<String>,
    /// If the question names a topic: the topic id, the partition and the log start offset of each
    /// of its replicas.
    pub starts: Vec<(TopicId, PartitionId, Offset)>,
    /// If the question names a topic: the reason why the object store may have its records.
    pub in_store: Option<String>,
    /// If the question names a topic: the reason why an Iceberg table may have its records.
    pub in_table: Option<String>,
}

/// The order to erase everything that was deleted from topics of one name, up to a time. It is
/// written `NAME@TIME`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Order<'a> {
    /// The name of the topics.
    pub topic: &'a str,
    /// The time up to which deleted data is erased.
    pub time: Millis,
}

impl<'a> Order<'a> {
    /// Reads an entry of [`ORDERS`].
    pub fn parse(text: &'a str) -> Option<Self> {
        let (topic, time) = text.split_once('@')?;
        Some(Self { topic, time: time.parse().ok()? })
    }
}

/// The id of the act that a request takes back, if its tagged fields say so.
pub fn undoes(tags: &UnknownTags) -> Option<String> {
    const ID_BYTES_MAX: usize = 64;
    let id = tags.get(tag::UNDOES).filter(|id| id.len() <= ID_BYTES_MAX)?;
    Some(String::from_utf8_lossy(id).into_owned())
}

impl Serialize for Uuid {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Uuid {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(|_| D::Error::custom("not a uuid"))
    }
}
