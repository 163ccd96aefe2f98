//! The answers of a broker to the questions in [`super::questions`]. Values only.
//!
//! Vltava 0.4.0 reads every answer as one object with the fields of all of them, and sends that object too. So a field
//! has the same name and form in each answer that has it, and an answer skips the fields that it does not know.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::switch::{Switch, SwitchId};
use crate::types::{LeaderEpoch, NodeId, Offset, PartitionId};

/// An answer of which each broker has only a part, or an older version.
pub trait Join: Default {
    /// Adds the answer of another broker to this one.
    fn join(&mut self, other: Self);
}

/// The cluster's switches, topics and fences.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SideAnswer {
    /// The cluster, as the broker knows it.
    pub side: Side,
}

impl Join for SideAnswer {
    /// Keeps the answer with the newer metadata.
    fn join(&mut self, other: Self) {
        if other.side.offset >= self.side.offset {
            *self = other;
        }
    }
}

/// The cluster's brokers.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BrokersAnswer {
    /// The cluster without its topics, which may be many.
    pub side: Side,
    /// The host and the port of each running broker, by listener.
    pub endpoints: BTreeMap<String, BTreeMap<NodeId, (String, u16)>>,
    /// Sentences for the operator about switches and fences.
    pub remarks: Vec<String>,
}

/// The clusters at the other ends of the links.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PeersAnswer {
    /// The id of the cluster that each link reaches, or the link's error.
    pub peers: BTreeMap<String, Result<String, String>>,
}

/// The logins of the connected clients.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LoginsAnswer {
    /// Each way in which some client has logged in.
    pub logins: BTreeSet<Login>,
}

impl Join for LoginsAnswer {
    fn join(&mut self, other: Self) {
        self.logins.extend(other.logins);
    }
}

/// Whether the logins of another cluster would work here.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AdmitsAnswer {
    /// A sentence for each login that would fail.
    #[serde(rename = "remarks")]
    pub refusals: Vec<String>,
}

impl Join for AdmitsAnswer {
    fn join(&mut self, other: Self) {
        self.refusals.extend(other.refusals);
    }
}

/// How far the partitions of a switch are.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct EndsAnswer {
    /// The final ends of fenced partitions, or the committed ends of mirrors that have caught up.
    pub ends: Vec<(String, PartitionId, Offset)>,
    /// The partitions of the switch's link that take writes.
    pub open: Vec<(String, PartitionId)>,
    /// `TOPIC-PARTITION: REASON` for each partition that is not ready.
    remarks: Vec<String>,
}

impl EndsAnswer {
    /// Notes why a partition has no end to report yet.
    pub fn add_not_ready(&mut self, topic: &str, partition: PartitionId, why: &str) {
        self.remarks.push(format!("{topic}-{partition}: {why}"));
    }

    /// Returns the sentence that says why this partition is not ready.
    pub fn why_not_ready(&self, topic: &str, partition: PartitionId) -> Option<&str> {
        // No topic has a colon in its name, so this cannot be the start of another partition's remark.
        let start = format!("{topic}-{partition}: ");
        self.remarks.iter().map(String::as_str).find(|remark| remark.starts_with(&start))
    }
}

impl Join for EndsAnswer {
    fn join(&mut self, other: Self) {
        self.ends.extend(other.ends);
        self.open.extend(other.open);
        self.remarks.extend(other.remarks);
    }
}

/// What the transaction coordinators have done for an export or an import of transactional ids.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ShardsAnswer {
    /// The partitions of `__transaction_state` whose coordinators have finished.
    pub shards: Vec<PartitionId>,
    /// The transactional ids of those partitions. Only an export has them.
    pub producers: Vec<Producer>,
    /// A sentence for each coordinator that cannot export yet, because a transaction is open.
    #[serde(rename = "remarks")]
    pub open_transactions: Vec<String>,
}

impl Join for ShardsAnswer {
    fn join(&mut self, other: Self) {
        self.shards.extend(other.shards);
        self.producers.extend(other.producers);
        self.open_transactions.extend(other.open_transactions);
    }
}

/// Where the copies of ACLs, quotas or schemas come from.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct OriginsAnswer {
    /// The cluster that answers. Only its id is filled in.
    pub side: Side,
    /// The id of the cluster in which each item was made, by the item's [`super::questions::fingerprint`].
    pub origins: BTreeMap<String, String>,
}

/// The topics that are mirrored from the asking cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MirroredAnswer {
    /// The cluster that answers. Only its id is filled in.
    pub side: Side,
    /// The id that each topic has in the asking cluster; none while the offsets of groups do not hold there.
    pub mirrored: BTreeMap<String, Option<String>>,
}

/// The contents of the schema registry.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SchemasAnswer {
    /// The cluster that answers. Only its id is filled in.
    pub side: Side,
    /// Records of the schema registry's topic, as a list of keys and values in JSON.
    pub schemas: String,
}

/// The topics at the source of a link.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicsAnswer {
    /// Their names at the source.
    pub topics: Vec<String>,
}

/// The result of an attempt to reach the source of a link.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ProbeAnswer {
    /// Whether the source has not answered at all. A refusal is an answer.
    pub is_silent: bool,
}

/// Where the cluster keeps the segments of its tiered topics.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BucketAnswer {
    /// The [`super::questions::fingerprint`] of the bucket's name and the prefix. `None` without
    /// tiered storage.
    pub bucket: Option<String>,
}

/// The broker has done what it was asked to do. Had it not, the response would have an error code.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Done {}

/// One cluster of a switch.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Side {
    /// The cluster's id.
    pub id: String,
    /// The offset of the metadata that this describes.
    pub offset: Offset,
    /// The latest switch with each other cluster.
    pub switches: BTreeMap<String, Switch>,
    /// The link to whose source the cluster sends its clients.
    pub moved_to: Option<String>,
    /// The topics of applications.
    pub topics: BTreeMap<String, Topic>,
    /// The leader epochs of `__transaction_state`.
    pub coordinator_epochs: Vec<LeaderEpoch>,
}

impl Side {
    /// Returns a side that only names its cluster.
    pub fn with_id(id: String) -> Self {
        Self { id, ..Self::default() }
    }
}

/// A topic of a [`Side`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Topic {
    /// The number of its partitions.
    pub partitions: usize,
    /// Whether it is a mirror that is not stopped.
    pub is_mirrored: bool,
    /// The reason why it is fenced.
    pub fence: Option<SwitchId>,
}

/// How a client has logged in.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Login {
    /// The listener's name.
    pub listener: String,
    /// The number of its security protocol.
    pub protocol: i16,
    /// The SASL mechanism; empty without SASL.
    pub mechanism: String,
    /// The principal.
    pub user: String,
}

/// A transactional id without an open transaction. The fields are those of `__transaction_state`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Producer {
    /// The transactional id.
    pub name: String,
    /// The producer id and its epoch.
    pub current: (i64, i16),
    /// Their former values, which a repeated request may name.
    pub former: (i64, i16),
    /// The time limit of a transaction.
    pub timeout_ms: i32,
    /// The number of the last transaction's state.
    pub status: i8,
    /// The client's transaction version.
    pub client_version: i16,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_never_gets_the_reason_of_another() {
        let mut answer = EndsAnswer::default();
        answer.add_not_ready("orders", 10, "It lags.");
        answer.add_not_ready("orders-1", 0, "It has failed.");
        assert_eq!(answer.why_not_ready("orders", 1), None);

        answer.add_not_ready("orders", 1, "It has no leader.");
        assert_eq!(answer.why_not_ready("orders", 1), Some("orders-1: It has no leader."));
    }

    #[test]
    fn the_side_with_the_newest_metadata_counts() {
        let mut joined = SideAnswer::default();
        for offset in [7, 9, 8] {
            joined.join(SideAnswer { side: Side { offset, ..Side::default() } });
        }
        assert_eq!(joined.side.offset, 9);
    }
}
