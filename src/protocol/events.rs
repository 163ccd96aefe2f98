//! The events of a cluster's history, and the messages that carry them. `observers::history` describes their life.
//!
//! An event's text names no topic and no group. These names are in fields, so that similar events
//! can be merged, and so that each reader gets only the names that it may see. The text of a
//! condition is the exception: it has the same readers as the status of the cluster.

mod recorder;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

pub use recorder::Recorder;

use crate::text::{OnOneLine, counted};
use crate::types::{Millis, NodeId, PartitionId};

/// The most topics that an event names, the most partitions of each, and the most members.
const TOPICS_MAX: usize = 100;
const PARTITIONS_MAX: usize = 50;
const MEMBERS_MAX: usize = 5;
/// The most names that the sentence for an event lists. The others are only counted.
const LISTED_MAX: usize = 3;

/// Something that has happened in a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Event {
    /// When it began, by the clock of `node`.
    pub time: Millis,
    /// The node that has recorded it.
    pub node: NodeId,
    /// A random number for that node's process.
    pub run: u64,
    /// Its place among the events of that process, from 1.
    pub number: u64,
    /// What it is about.
    pub kind: Kind,
    /// What has happened, and why. If there are `members` or a `user`, these begin the sentence.
    pub text: String,
    /// The user who has asked for it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// The nodes that it concerns.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub brokers: BTreeSet<NodeId>,
    /// The group that it concerns.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub group: String,
    /// The members of that group, each as its client id and host.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<String>,
    /// The topics that it concerns, with their partitions unless it concerns them as a whole.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub topics: BTreeMap<String, BTreeSet<PartitionId>>,
    /// The number of further partitions or members that it concerns, but has no room to name.
    pub more: usize,
    /// The setting or quota that has changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub change: Option<Change>,
    /// Whether its group is stored encrypted, so that no node may write its names to a disk.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_private: bool,
}

/// A changed value. Both values of a secret are [`HIDDEN`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Change {
    /// The name of the setting.
    pub name: String,
    /// The previous value, or `None` if the setting was not set.
    pub old: Option<String>,
    /// The new value, or `None` if the setting is removed.
    pub new: Option<String>,
}

/// Stands in for a secret.
pub const HIDDEN: &str = "(hidden)";

/// The kinds of events. `vltava events --json` prints them, so their names must stay.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// A topic was created or deleted, or got more partitions.
    Topic,
    /// A setting or a quota was changed.
    Setting,
    /// An ACL, a user or a delegation token was changed.
    Access,
    /// Records, offsets or a group were deleted, offsets were reset, or a transaction was aborted.
    Data,
    /// Features, voters or registered nodes were changed.
    Cluster,
    /// Replicas were moved.
    Reassignment,
    /// A node started or stopped, or a broker was fenced or unfenced.
    Node,
    /// Another controller became active.
    Controller,
    /// Partitions got another leader, or lost theirs.
    Leader,
    /// A replica left the in-sync replicas.
    OutOfSync,
    /// A replica is in sync again.
    InSync,
    /// A condition of [`crate::problems`] began or ended.
    Condition,
    /// A group rebalanced.
    Rebalance,
    /// The history lacks events.
    #[default]
    Gap,
    /// A kind of a later release.
    #[serde(untagged)]
    Other(String),
}

/// The classes of events. The history limits the size of each class separately, so that a group
/// that rebalances often cannot displace what an administrator has done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// What users have asked for.
    Changes,
    /// What the cluster has decided or found.
    Decisions,
    /// Rebalances, and the offsets of groups.
    Groups,
}

impl Class {
    /// All classes, in the order of their numbers.
    pub const ALL: [Self; 3] = [Self::Changes, Self::Decisions, Self::Groups];

    /// Describes the events of this class, as the subject of a sentence.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Changes => "changes by users",
            Self::Decisions => "events of nodes and partitions",
            Self::Groups => "events of groups",
        }
    }
}

impl Kind {
    pub fn event(self, text: impl Into<String>) -> Event {
        Event { kind: self, text: text.into(), ..Event::default() }
    }
}

impl Event {
    /// Adds the user.
    pub fn by(self, user: &impl ToString) -> Self {
        Self { user: user.to_string(), ..self }
    }

    /// Adds a node that it concerns.
    pub fn with_node(mut self, id: NodeId) -> Self {
        self.brokers.insert(id);
        self
    }

    /// Adds the group that it concerns.
    pub fn with_group(self, group: &str) -> Self {
        Self { group: group.to_owned(), ..self }
    }

    /// Adds a topic that it concerns as a whole.
    pub fn with_topic(mut self, topic: &str) -> Self {
        self.topics.entry(topic.to_owned()).or_default();
        self
    }

    /// Adds a partition to the event. If the event has no room for its name, it is only counted.
    pub fn add_partition(&mut self, topic: &str, partition: PartitionId) {
        let has_room_for_topic = self.topics.len() < TOPICS_MAX;
        match self.topics.get_mut(topic) {
            Some(partitions) if partitions.len() < PARTITIONS_MAX => {
                partitions.insert(partition);
            }
            None if has_room_for_topic => {
                self.topics.insert(topic.to_owned(), [partition].into());
            }
            _ => self.more += 1,
        }
    }

    /// Returns the event's unique id.
    pub fn id(&self) -> String {
        format!("{:016x}-{}", self.run, self.number)
    }

    /// Returns the class in which the history keeps this event.
    pub fn class(&self) -> Class {
        match self.kind {
            Kind::Rebalance | Kind::Data if !self.group.is_empty() => Class::Groups,
            _ if self.user.is_empty() => Class::Decisions,
            _ => Class::Changes,
        }
    }

    /// Whether it may concern topics that it does not name.
    pub fn lacks_topics(&self) -> bool {
        self.more > 0 && self.topics.len() >= TOPICS_MAX
    }

    /// Forgets the number of unnamed partitions. A topic whose list of partitions is full may own
    /// some of them, so it is then named as a whole.
    pub fn forget_unnamed(&mut self) {
        if std::mem::take(&mut self.more) == 0 {
            return;
        }
        for partitions in self.topics.values_mut() {
            if partitions.len() >= PARTITIONS_MAX {
                partitions.clear();
            }
        }
    }

    /// Adds a partition that it concerns.
    pub fn with_partition(mut self, topic: &str, partition: PartitionId) -> Self {
        self.add_partition(topic, partition);
        self
    }

    /// Whether both events say the same, though perhaps about different partitions or members.
    pub fn is_like(&self, other: &Self) -> bool {
        self.text == other.text
            && (&self.kind, &self.user, &self.group) == (&other.kind, &other.user, &other.group)
    }

    /// Merges `other` into this event, if it says the same about different partitions or members.
    /// Returns whether the events were merged.
    ///
    /// Both must have the same text, kind, user and group, and each must name some topic or member.
    /// If they share a partition or a member, the same thing has happened twice, and they stay two
    /// events.
    pub fn absorb(&mut self, other: &Self) -> bool {
        let can_merge = self.is_like(other)
            && self.has_names()
            && other.has_names()
            && self.can_take_topics_of(other)
            && other.members.iter().all(|member| !self.members.contains(member));
        if !can_merge {
            return false;
        }

        for (topic, partitions) in &other.topics {
            // A topic may be named without any partition.
            if partitions.is_empty() {
                self.topics.entry(topic.clone()).or_default();
            }
            for partition in partitions {
                self.add_partition(topic, *partition);
            }
        }

        self.members.extend_from_slice(&other.members);
        // Members beyond the limit are not named, but only counted in `more`.
        self.more += other.more + self.members.len().saturating_sub(MEMBERS_MAX);
        self.members.truncate(MEMBERS_MAX);
        self.brokers.extend(&other.brokers);
        true
    }

    /// Whether the event names any topic or member.
    fn has_names(&self) -> bool {
        !self.topics.is_empty() || !self.members.is_empty()
    }

    /// Whether the topics of `other` can be added without a repetition, and without losing the name
    /// of a topic that `other` concerns as a whole. Only partitions may be reduced to a count.
    fn can_take_topics_of(&self, other: &Self) -> bool {
        let has_room = self.topics.len() + other.topics.len() <= TOPICS_MAX;
        other.topics.iter().all(|(topic, added)| match self.topics.get(topic) {
            Some(present) => !added.is_empty() && present.is_disjoint(added),
            None => !added.is_empty() || has_room,
        })
    }

    /// Lists the first few `names` and counts the others, as in `a, b, c and 4 more topics`.
    fn abbreviate(&self, names: &[String], noun: &str) -> String {
        let (listed, others) = names.split_at(names.len().min(LISTED_MAX));
        match others.len() + self.more {
            0 => listed.join(", "),
            rest if listed.is_empty() => counted(rest, noun),
            rest => format!("{} and {}", listed.join(", "), counted(rest, &format!("more {noun}"))),
        }
    }

    /// Describes the partitions or topics that the event concerns, if there are any.
    fn describe_topics(&self) -> Option<String> {
        // People look for their own topics first, so the internal ones go last.
        let mut topics = Vec::from_iter(&self.topics);
        topics.sort_by_key(|(name, _)| name.starts_with('_'));

        let mut partitions = Vec::new();
        for (name, numbers) in &topics {
            partitions.extend(numbers.iter().map(|number| format!("{name}-{number}")));
        }
        let has_unnamed_partitions = self.more > 0 && self.members.is_empty();
        if !partitions.is_empty() || has_unnamed_partitions {
            return Some(self.abbreviate(&partitions, "partition"));
        }

        let names = Vec::from_iter(topics.into_iter().map(|(name, _)| name.clone()));
        if names.is_empty() {
            return None;
        }
        let noun = if names.len() == 1 { "topic" } else { "topics" };
        Some(format!("{noun} {}", self.abbreviate(&names, "topic")))
    }
}

/// The event as one line, without its time.
impl fmt::Display for Event {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let group = (!self.group.is_empty()).then(|| format!("group {}", self.group));
        let subjects = Vec::from_iter(group.into_iter().chain(self.describe_topics()));
        if !subjects.is_empty() {
            write!(out, "{}: ", OnOneLine(&subjects.join(", ")))?;
        }

        if !self.members.is_empty() {
            write!(out, "{} ", OnOneLine(&self.abbreviate(&self.members, "member")))?;
        } else if !self.user.is_empty() {
            write!(out, "{} ", OnOneLine(&self.user))?;
        }
        OnOneLine(&self.text).fmt(out)
    }
}

/// A reader's filter for events. An event must match every field that is set, but a gap only needs
/// to match `since`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Question {
    /// The earliest time.
    pub since: Millis,
    /// The latest time.
    pub until: Option<Millis>,
    /// Only events about this topic, with the names of other topics removed. An event that is then
    /// left without any name is one that had no room for all of its topics.
    pub topic: Option<String>,
    /// Only events about this group.
    pub group: Option<String>,
    /// Only events about this node.
    pub broker: Option<NodeId>,
    /// A principal, with or without `User:`.
    pub user: Option<String>,
}

/// A broker's answer to a [`Question`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Answer {
    /// The events, the oldest first.
    pub events: Vec<Event>,
    /// Sentences on what may be missing.
    pub gaps: Vec<String>,
    /// Whether the broker has just compared its history with the active controller's.
    pub is_current: bool,
}

/// The message with which a node and the active controller synchronize their histories. It tells
/// which events the sender has, and carries those that the receiver lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Exchange {
    /// The id of the cluster.
    pub cluster: String,
    /// The sender's run, and the number of events that it has added in it.
    pub version: (u64, u64),
    /// The events that the sender has, or `None` if it only asks for the receiver's version.
    pub stock: Option<EventInventory>,
    /// The run of the node for whose `stock` the `events` were chosen.
    pub receiver: u64,
    /// How long ago each node has last reported, in ms.
    pub silences: BTreeMap<NodeId, Millis>,
    /// Events as their recorder has encoded them, so that they keep the fields of later releases.
    pub events: Vec<String>,
}

/// A summary of the events that a node has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EventInventory {
    /// The number of its last event of each run.
    pub last: BTreeMap<u64, u64>,
    /// For each [`Class`], the time up to which the node has dropped events and accepts no more.
    pub dropped_until: [Millis; 3],
}
