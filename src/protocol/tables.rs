//! Iceberg tables as nodes and tools speak of them. All values travel as JSON.
//!
//! An [`Entry`] is changed by IncrementalAlterConfigs on the resource [`TABLE_RESOURCE`], and only if it is still what
//! the sender has seen. DescribeLogDirs with [`tag::TABLES`](crate::extensions::tag::TABLES) returns a [`Status`] for
//! each table. In IncrementalAlterConfigs that tag has an [`Order`], and in its response the [`Outcome`].

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::extensions::TABLE_RESOURCE;
use crate::json::{decode_all, encode};
use crate::mirrors::{entry_of, resource_with};
use crate::problems::Problem;
use crate::types::{Millis, NodeId, TopicId};
use crate::wire::messages::incremental_alter_configs::AlterConfigsResource;

/// The client id of the writers.
pub const CLIENT_ID: &str = "vltava-tables";

/// A table's property that lists the tables of its topic's deleted namesakes, which an operator keeps on purpose.
pub const SUCCEEDS: &str = "vltava.succeeds";
/// The name of the setting that has an entry before and after a [`swap`].
const SWAP: &str = "swap";
/// The most bytes of a table's name and its two entries.
const SWAP_BYTES_MAX: usize = 16_384;
/// The end of the name of a metadata file.
pub const METADATA_ENDING: &str = ".metadata.json";

/// The line in the report of [`Task::KeepProperties`] about erasures that have left no notes.
pub const ERASED_ROWS_RETURN: &str =
    "Rows were erased from it. A new table gets them again, if the topic still has their records.";

/// The value of the header [`MASKED`](crate::extensions::header::MASKED) that tells a writer that the record's schema
/// is unknown, and may still come.
pub const WITHHELD: &[u8] = b"withheld";
/// The most bytes of an [`Order`].
pub const ORDER_BYTES_MAX: usize = 512 << 10;

/// A table in the cluster's metadata. It outlives its topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    /// The name of its topic.
    pub topic: String,
    pub topic_id: TopicId,
    /// The address of its files.
    pub folder: String,
    /// Whether it is in a catalog outside of the cluster.
    pub is_external: bool,
    /// The address of its current metadata file: none until it is created, and empty once an external catalog has it.
    pub metadata: Option<String>,
    /// The highest sequence number that this cluster has tried to commit to an external catalog. None accepts any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claimed: Option<i64>,
    /// The number of offsets that the table lacked when its topic was deleted, by the broker that
    /// led their partitions.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub lacking: BTreeMap<NodeId, Count>,
}

/// An operator's command for a table. Brokers keep it only in memory, so the tool repeats it until it has an outcome.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Order {
    /// Tells this order from the same command given at another time.
    pub id: String,
    /// Whether it makes its change, or only describes it.
    pub executes: bool,
    /// The change.
    pub task: Task,
}

/// The change that an [`Order`] asks for.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Task {
    /// Erases the rows that have one of the values in one of the columns.
    Erase {
        /// Names, with dots between the levels.
        columns: Vec<String>,
        /// Texts, or whole numbers.
        values: Vec<String>,
        /// Whether a part of a text counts.
        containing: bool,
    },
    /// Sets properties, and removes those with an empty value.
    Set(BTreeMap<String, String>),
    /// Passes the table to the catalog of `iceberg.catalog.uri`.
    Move,
    /// Forgets the reasons why a table of last values may differ from its source.
    Dismiss,
    /// Keeps the properties for the topic's next table, because this one is about to be dropped.
    KeepProperties,
}

/// The report of an [`Order`], or the reason why it has failed. It is `None` while the order runs.
pub type Outcome = Option<Result<String, String>>;

/// How often something has happened to a table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Count {
    /// The number since the table began.
    pub total: i64,
    /// The last time.
    pub last: Option<Millis>,
}

impl Count {
    /// Adds `more` occurrences at the time `now`. Adding 0 changes nothing.
    pub fn add(&mut self, more: i64, now: Millis) {
        if more > 0 {
            *self = Self { total: self.total.saturating_add(more), last: Some(now) };
        }
    }
}

/// The report of a table's writer.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Writing {
    /// The rows of the table, if that is known.
    pub rows: Option<i64>,
    /// The number of offsets that the table lacked at the writer's last turn, or `None` until the
    /// table has been read.
    pub lag: Option<i64>,
    /// The last time as of which it was complete, or the start of the writer.
    pub current_at: Millis,
    /// Records that fit no columns, and have kept their bytes.
    pub rejected: Count,
    /// Offsets that were deleted from the topic before they were read.
    pub missed: Count,
    /// Offsets that the topic has lost after they were read.
    pub diverged: Count,
    /// The tags that are masked in all rows; none without rows.
    pub masked: Option<BTreeSet<String>>,
    /// The data files that a merge could not read.
    pub damaged: BTreeSet<String>,
    /// The reasons why a table of last values may differ from its source.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stale: Option<String>,
    /// The table's property [`SUCCEEDS`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub succeeds: Option<String>,
    /// The reason why the last turns have failed.
    pub failure: Option<String>,
}

/// A table, or a topic that is about to get one, as one broker knows it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Status {
    /// The table's name with its namespace; empty while it has no entry.
    pub name: String,
    /// The name of the topic.
    pub topic: String,
    /// `bytes`, `schema`, `last`, `off`, or `deleted` if the topic is gone.
    pub mode: String,
    pub entry: Option<Entry>,
    /// The broker that has to write it.
    pub broker: Option<NodeId>,
    /// The writer's report, from that broker.
    pub writer: Option<Writing>,
    /// All that an operator should know about it.
    pub problems: Vec<Problem>,
}

/// Turns `name` into a name that SQL takes without quotes, and that all catalogs keep as it is.
pub fn identifier(name: &str) -> String {
    name.to_ascii_lowercase().replace(|letter: char| !letter.is_ascii_alphanumeric(), "_")
}

/// The namespace and the table in a name.
pub fn split_name(name: &str) -> (&str, &str) {
    name.split_once('.').unwrap_or(("", name))
}

/// Builds the request that changes the entry of the table `name` to `after`, provided that it is
/// still `before`.
pub fn swap(name: &str, before: Option<&Entry>, after: Option<&Entry>) -> AlterConfigsResource {
    resource_with((TABLE_RESOURCE, name), SWAP, [(SWAP, Some(encode(&[before, after])))])
}

/// Reads the entries before and after a [`swap`]. Returns `None` if they are too large, or if this
/// release does not know all their fields.
pub fn swapped(resource: &AlterConfigsResource) -> Option<[Option<Entry>; 2]> {
    let text = entry_of(resource, SWAP)?;
    if resource.resource_name.len() + text.len() > SWAP_BYTES_MAX {
        return None;
    }
    decode_all(text).ok()
}

/// The last part of an address. Engines spell the rest differently, as `file:/` or `s3a://`.
pub fn file_name(url: &str) -> &str {
    url.rsplit('/').next().unwrap_or(url)
}

/// The sequence number in the name of a writer's file.
pub fn sequence_in(url: &str) -> Option<i64> {
    file_name(url).strip_prefix("vltava-")?.split_once('-')?.0.parse().ok()
}

/// Returns the number in the name of a metadata file, which rises with each commit.
pub fn version_in(url: &str) -> Option<i64> {
    let stem = file_name(url).strip_suffix(METADATA_ENDING)?;
    // Release 0.3.0 named metadata files like all its other files: after the previous commit.
    if let Some(previous_commit) = sequence_in(url) {
        return Some(previous_commit.saturating_add(1));
    }

    let (version, _) = stem.split_once('-')?;
    version.parse().ok()
}
