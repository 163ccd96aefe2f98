//! What a switch and a link ask the brokers of Vltava, as JSON in a tagged field of DescribeConfigs. Values only.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::link_sync::Part;
use super::switch::{Stage, Switch, SwitchId};
use crate::types::{LeaderEpoch, NodeId, Offset, PartitionId};

/// A question to one broker, with the fields of the [`Answer`] that it fills.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Question {
    /// `side`.
    Side,
    /// `endpoints`, `side` without its topics, and `remarks` on switches and fences.
    Brokers,
    /// `peers`.
    Peers,
    /// `logins` of the connected clients.
    Logins,
    /// `remarks`: why these logins would fail here.
    Admits(BTreeSet<Login>),
    /// `ends` and `open` of the partitions that the broker leads, and `remarks` on those that are not ready.
    Ends(SwitchId),
    /// `shards` that have no open transaction, their `producers`, and `remarks` on the others.
    Export(SwitchId),
    /// `shards` that have stored their share of these producers.
    Import(SwitchId, Vec<Producer>),
    /// Runs a round of a link's sync; the last one before a switch if the flag is set.
    Sync(String, bool),
    /// Gives the schema registry the mode that belongs to this stage.
    Registry(SwitchId, Stage),
    /// `origins` of all that this part of a sync has copied into the cluster.
    Origins(Part),
    /// `mirrored`: the topics that are mirrored from the cluster with this id.
    Mirrored(String),
    /// `schemas`: all that the asker may read in the registry.
    Schemas,
    /// `topics`: those that the user of this link sees at its source.
    Topics(String),
    /// Hands the connection to a link, for its requests to the source's broker with this address.
    Offer {
        /// The link's name.
        link: String,
        /// The advertised address of the broker that sends the offer.
        address: String,
    },
}

/// A broker's answer.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Answer {
    /// The cluster, as the broker knows it.
    pub side: Side,
    /// The host and the port of each running broker, by listener.
    pub endpoints: BTreeMap<String, BTreeMap<NodeId, (String, u16)>>,
    /// The id of the cluster that each link reaches, or its error.
    pub peers: BTreeMap<String, Result<String, String>>,
    /// The ways in which clients have logged in.
    pub logins: BTreeSet<Login>,
    /// The final ends of fenced partitions, or the committed ends of mirrors that have caught up.
    pub ends: Vec<(String, PartitionId, Offset)>,
    /// The partitions of the switch's link that take writes.
    pub open: Vec<(String, PartitionId)>,
    /// Partitions of `__transaction_state`.
    pub shards: Vec<PartitionId>,
    /// Transactional ids.
    pub producers: Vec<Producer>,
    /// The id of the cluster in which each item was made, by the item's [`fingerprint`].
    pub origins: BTreeMap<String, String>,
    /// The id that each topic has in the asking cluster; none while the offsets of groups do not hold there.
    pub mirrored: BTreeMap<String, Option<String>>,
    /// Records of the schema registry's topic, as a list of keys and values in JSON.
    pub schemas: String,
    /// Names of topics.
    pub topics: Vec<String>,
    /// Sentences for the operator.
    pub remarks: Vec<String>,
}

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

/// A short name for a copied item, which is the same in all clusters and releases.
pub fn fingerprint(item: &[u8]) -> String {
    format!("{:016x}", twox_hash::XxHash64::oneshot(0, item))
}
