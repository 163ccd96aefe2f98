//! Captures as nodes and tools speak of them. A *capture* writes the changes of a PostgreSQL
//! database to topics. All values travel as JSON, and the service is `src/captures`.
//!
//! A [`Change`] is sent with IncrementalAlterConfigs, for the resource [`CAPTURE_RESOURCE`] and in the
//! field [`tag::CAPTURES`]. The same field of the response has the [`Examination`]. In
//! DescribeLogDirs it asks for a [`Status`] of each capture.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::extensions::{CAPTURE_RESOURCE, tag};
use crate::json::encode;
use crate::mirrors::resource_with;
use crate::problems::Problem;
use crate::types::{Millis, NodeId, PartitionId, TopicId};
use crate::wire::messages::incremental_alter_configs::IncrementalAlterConfigsRequest;

/// The settings of a capture, under the names that Debezium's connector has for them.
pub type Settings = BTreeMap<String, String>;

/// The setting with the database's host.
pub const HOST: &str = "database.hostname";
/// The setting with the database's port.
pub const PORT: &str = "database.port";
/// The setting with the database's name.
pub const DATABASE: &str = "database.dbname";
/// The setting with the user's name.
pub const USER: &str = "database.user";
/// The setting with the user's password.
pub const PASSWORD: &str = "database.password";
/// The setting with the name of the replication slot.
pub const SLOT: &str = "slot.name";
/// The setting with the name of the publication.
pub const PUBLICATION: &str = "publication.name";
/// The setting with the beginning of the topics' names.
pub const TOPIC_PREFIX: &str = "topic.prefix";
/// The setting with what stands between the parts of a topic's name.
pub const TOPIC_DELIMITER: &str = "topic.delimiter";

/// The values that Debezium gives to these settings if they are missing.
const DEFAULTS: [(&str, &str); 4] =
    [(TOPIC_DELIMITER, "."), (PORT, "5432"), (SLOT, "debezium"), (PUBLICATION, "dbz_publication")];

/// A capture, as the cluster's metadata stores it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Capture {
    /// Tells this capture from earlier ones of the same name.
    pub id: String,
    /// The partition of [`CAPTURES_TOPIC`](crate::types::CAPTURES_TOPIC) that has the capture's
    /// position. Its leader runs the capture.
    pub partition: PartitionId,
    /// The id that this topic had at the capture's creation. If the topic has another id now and
    /// no position, then the position is lost.
    pub positions_id: TopicId,
    /// The address and the principal of the user who has last changed the settings. The capture
    /// writes only to topics that this user may write to.
    pub owner: String,
    /// What the operator wants the capture to do.
    pub goal: Goal,
    /// The last repair that an operator has asked for.
    pub repair: Option<Order>,
    /// The last check that an operator has asked for.
    pub check: Option<Order>,
    /// Where the connector has stopped whose work the capture continues.
    pub takeover: Option<ConnectorOffset>,
    /// The settings, with the secrets.
    pub settings: Settings,
}

/// What an operator wants a capture to do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Goal {
    /// Write the database's changes to the topics.
    #[default]
    Run,
    /// Write nothing. The slot keeps the changes meanwhile.
    Pause,
    /// Drop the slot, and then disappear.
    Delete,
    /// Disappear, and leave the slot in the database.
    Abandon,
    /// Halt at a position from which a connector of Debezium can go on.
    HandBack,
}

/// How far a connector of Debezium has written the database's log. That may be within a transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConnectorOffset {
    /// The end of the last whole transaction; `None` if the connector is in its first one.
    pub commit_end: Option<u64>,
    /// The id of the transaction that it has begun to write, if any.
    pub xid: Option<u32>,
    /// The position of the last thing that it has read.
    pub lsn: u64,
    /// The number of changes at `lsn` that are written. `COPY` gives many rows one position.
    pub changes: u64,
}

/// An operator's order to repair tables, or to check them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// The capture stores this with its position, so that it follows each order once.
    pub id: String,
    /// The tables, as `schema.table`. Empty for all.
    pub tables: Vec<String>,
}

/// A change of a capture.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Change {
    /// Creates the capture. That succeeds too if it exists with the same settings.
    Create {
        /// See [`Capture::id`].
        id: String,
        settings: Settings,
        /// See [`Capture::takeover`].
        takeover: Option<ConnectorOffset>,
    },
    /// Sets the settings that have a value, and removes the others that are named.
    Alter(BTreeMap<String, Option<String>>),
    /// Pauses, resumes, hands back or deletes the capture.
    Aim(Goal),
    /// Reads tables again, and deletes the keys that they no longer have.
    Repair(Order),
    /// Compares tables with their topics, and with the Iceberg tables of these.
    Verify(Order),
    /// Removes the capture with this id from the metadata. Its broker sends that when it has
    /// finished the deletion.
    Forget(String),
}

/// What a broker has found in a database and in its own cluster, before a capture is created or altered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Examination {
    /// The reasons why the capture could not work.
    pub obstacles: Vec<String>,
    /// The statements that remove obstacles in the database.
    pub sql: Vec<String>,
    /// What the user should know, although the capture can work.
    pub notes: Vec<String>,
    /// The topics of the chosen tables.
    pub topics: Vec<String>,
    /// In the rehearsal of a takeover: whether the connector still reads its slot.
    pub is_slot_in_use: bool,
}

/// What a capture's broker is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    /// It connects, and creates the slot if there is none yet.
    #[default]
    Starting,
    /// It reads the rows of tables, and writes changes meanwhile.
    Snapshot,
    /// It writes changes.
    Streaming,
    /// An operator has paused it.
    Paused,
    /// It drops the slot.
    Deleting,
    /// Its last attempt has failed, and it tries again.
    Failing,
    /// It cannot go on without a gap, and waits for a repair.
    Stopped,
    /// It has written its last record, and waits for its connector to be given the position.
    Halted,
}

/// The report of the broker that runs a capture.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// What the broker is doing.
    pub phase: Phase,
    /// Why the last attempt has failed.
    pub failure: Option<String>,
    /// What the slot's creation or a snapshot waits for.
    pub waits_for: Option<String>,
    /// Whether that is a standby, without which the database sends nothing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub waits_for_standby: bool,
    /// When the capture began to fail or to wait.
    pub held_since: Option<Millis>,
    /// The number of captured tables.
    pub tables: usize,
    /// The number of tables whose rows are still to be read.
    pub unread_tables: usize,
    /// The records that this broker has committed since it began to run the capture.
    pub records: u64,
    /// The time up to which the capture has read the database's changes.
    pub current_at: Option<Millis>,
    /// The size of the database's log after the capture's position.
    pub lag_bytes: Option<i64>,
    /// The size of the log that the database keeps for the slot.
    pub kept_bytes: Option<i64>,
    /// The value of `kept_bytes` from which on that is a problem.
    pub kept_bytes_max: i64,
    /// The tables whose topics may differ from them, each with the reason.
    pub differences: Vec<String>,
    /// What the capture leaves out, such as a column of an unknown type.
    pub omissions: Vec<String>,
    /// The id of the last order to repair that the capture has begun.
    pub repair: Option<String>,
    /// The names in the last order to repair that are not those of captured tables.
    pub unknown_tables: Vec<String>,
    /// In the phase [`Phase::Halted`]: the position in the database's log up to which all is written.
    pub final_lsn: Option<u64>,
    /// What a check that is under way does now.
    pub checking: Option<String>,
    /// The last check that has ended since this broker began to run the capture.
    pub check: Option<Check>,
    /// The id of the last order to check that the capture has finished.
    pub check_order: Option<String>,
}

/// The result of a comparison of a database's tables with their topics and Iceberg tables.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Check {
    /// The id of its [`Order`]; `None` for a scheduled check.
    pub order: Option<String>,
    /// When it began to read.
    pub began_at: Millis,
    /// When it ended.
    pub ended_at: Millis,
    /// The number of tables that were compared.
    pub tables: usize,
    /// The number of their rows in the database.
    pub rows: u64,
    /// The number of keys that were left out because they have changed during the check.
    pub changing: u64,
    /// The number of keys that were left out because retention has deleted their records, or because
    /// several rows have them.
    pub unproven: u64,
    /// The topics and the Iceberg tables that differ.
    pub findings: Vec<Finding>,
    /// The tables, and the parts of tables, that no check can compare, each with the reason.
    pub skipped: Vec<String>,
    /// The tables that should have been compared and were not, each with the reason.
    pub failures: Vec<String>,
}

/// How a topic, or its Iceberg table, differs from a table of the database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Finding {
    /// The table, as `schema.table`.
    pub table: String,
    pub topic: String,
    /// The name of the Iceberg table, if it is that which differs.
    pub iceberg_table: Option<String>,
    /// The number of rows with [`Difference::Missing`].
    pub missing: u64,
    /// The number of rows with [`Difference::Extra`].
    pub extra: u64,
    /// The number of rows with [`Difference::Changed`].
    pub changed: u64,
    /// Some of these rows. Empty for a caller who may not read the topic without masks.
    pub rows: Vec<DifferingRow>,
}

/// A row in which a copy differs from the database.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DifferingRow {
    /// How it differs.
    pub difference: Difference,
    /// Its key, usually as JSON. A long one is cut.
    pub key: String,
}

/// How a copy differs from the database in one row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Difference {
    /// Only the database has the row.
    Missing,
    /// Only the copy has the row.
    Extra,
    /// The two have other values.
    Changed,
}

/// A capture as one broker sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// The capture's name.
    pub name: String,
    /// What the operator wants it to do.
    pub goal: Goal,
    /// The broker that should run it.
    pub broker: Option<NodeId>,
    /// The settings. Secrets have an empty value.
    pub settings: Settings,
    /// The last order to repair. The report tells whether that has begun.
    pub repair: Option<Order>,
    /// The last order to check. The report tells whether that is finished.
    pub check: Option<Order>,
    /// Only the broker that runs the capture has this.
    pub report: Option<Report>,
    /// How far the topics are behind the database.
    pub lag_ms: Option<Millis>,
    /// What an operator should know.
    pub problems: Vec<Problem>,
}

/// The value of a setting, or its default.
pub fn setting<'a>(settings: &'a Settings, key: &str) -> &'a str {
    let default = DEFAULTS.iter().find(|(name, _)| *name == key).map_or("", |(_, value)| value);
    settings.get(key).map_or(default, |value| value.trim())
}

/// Whether a setting's value must not be shown. Ignored settings of a connector may be secrets too.
pub fn is_secret(key: &str) -> bool {
    let words = ["password", "secret", "sslkey", "jaas", "user.info", "token", "ssl.key"];
    // The rest of these names is chosen by the user, and their values are only names of columns.
    !key.starts_with("column.") && words.iter().any(|word| key.contains(word))
}

/// What stands before the salt in the name of a setting that hashes columns.
pub const BEFORE_SALT: &str = ".with.salt.";

/// The request for a `change` of the capture `name`.
pub fn request(name: &str, change: &Change) -> IncrementalAlterConfigsRequest {
    let resources = vec![resource_with::<&str>((CAPTURE_RESOURCE, name), "change", [])];
    let mut request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
    request.unknown_tags.push(tag::CAPTURES, encode(change).as_bytes());
    request
}

impl Examination {
    /// The obstacles and the SQL that removes them, as the message of a refusal.
    pub fn refusal(&self) -> String {
        let mut text = self.obstacles.join("\n");
        if !self.sql.is_empty() {
            text.push_str("\n\nHave the database's owner run this, and then try again:\n\n");
            text.push_str(&self.sql.join("\n"));
        }
        text
    }
}

impl Difference {
    /// One word for people.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Missing => "missing",
            Self::Extra => "extra",
            Self::Changed => "changed",
        }
    }
}

impl Report {
    /// How far the topics are behind the database at the time `now`.
    pub fn lag_ms(&self, now: Millis) -> Option<Millis> {
        // The capture asks once a second where the log ends, and hears a second later that it has
        // read so far. So a shorter lag cannot be told from none.
        const RESOLUTION_MS: Millis = 3_000;
        let lag = now - self.current_at?;
        Some(if lag < RESOLUTION_MS { 0 } else { lag })
    }
}

impl Status {
    /// The phase as one word for people.
    pub fn phase_name(&self) -> String {
        match &self.report {
            Some(report) => encode(&report.phase).trim_matches('"').to_owned(),
            None => "unknown".to_owned(),
        }
    }
}
