//! The metadata file of a table, and a commit in its two forms: the next file, or a request to a catalog.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::schema::Schema;
use vltava_protocol::types::Millis;

/// How many earlier metadata files stay, for brokers that have not heard of the last commits.
pub(crate) const EARLIER_FILES: usize = 3;
pub(crate) const MAIN: &str = "main";
/// The name and the id of the one field by which the writer partitions.
pub(super) const DAY_FIELD_NAME: &str = "_written_day";
pub(super) const DAY_FIELD_ID: i32 = 1_000;

pub(crate) type Properties = BTreeMap<String, String>;

/// The parts of a table's metadata that the writer uses.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(crate) struct Metadata {
    pub(crate) format_version: i32,
    pub(crate) table_uuid: String,
    pub(crate) location: String,
    pub(crate) last_sequence_number: i64,
    pub(crate) last_updated_ms: Millis,
    pub(crate) last_column_id: i32,
    pub(crate) current_schema_id: i32,
    pub(crate) schemas: Vec<Schema>,
    pub(crate) partition_specs: Vec<Spec>,
    pub(crate) properties: Properties,
    pub(crate) current_snapshot_id: Option<i64>,
    pub(crate) snapshots: Vec<Snapshot>,
    /// The branches and the tags.
    pub(crate) refs: BTreeMap<String, Reference>,
    pub(crate) metadata_log: Vec<EarlierFile>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Snapshot {
    pub(crate) snapshot_id: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) parent_snapshot_id: Option<i64>,
    pub(crate) sequence_number: i64,
    pub(crate) timestamp_ms: Millis,
    pub(crate) manifest_list: String,
    pub(crate) summary: Properties,
    pub(crate) schema_id: Option<i32>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Reference {
    pub(crate) snapshot_id: i64,
    /// Its type and its retention.
    #[serde(flatten)]
    pub(crate) others: Map<String, Value>,
}

/// A way to partition the table. Files of several can be in one snapshot.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Spec {
    pub(crate) spec_id: i32,
    pub(crate) fields: Vec<Value>,
}

impl Spec {
    /// The spec by the days of a column, or without partitions.
    pub(crate) fn by_days_of(column: Option<i32>) -> Self {
        let field = |id| json!({"source-id": id, "field-id": DAY_FIELD_ID, "name": DAY_FIELD_NAME, "transform": "day"});
        Self { spec_id: 0, fields: column.map(field).into_iter().collect() }
    }

    /// Whether it puts each row where `other` does. Engines rename the fields of earlier specs.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        let parts =
            |field: &Value| ["source-id", "field-id", "transform"].map(|key| field[key].clone());
        self.fields.iter().map(parts).eq(other.fields.iter().map(parts))
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct EarlierFile {
    pub(crate) metadata_file: String,
    timestamp_ms: Millis,
}

/// All that one commit changes.
pub(crate) struct Commit {
    pub(crate) snapshot: Snapshot,
    /// A new schema, with the highest id of a column.
    pub(crate) schema: Option<(Schema, i32)>,
    /// The properties to set. Those with an empty value are removed.
    pub(crate) properties: Properties,
    /// The ids of the snapshots that it removes.
    pub(crate) expired: Vec<i64>,
    /// The names of the branches and tags that it removes.
    pub(crate) expired_refs: Vec<String>,
}

impl Snapshot {
    /// A number in the summary.
    pub(crate) fn figure(&self, name: &str) -> Option<i64> {
        self.summary.get(name)?.parse().ok()
    }
}

impl Metadata {
    pub(crate) fn current(&self) -> Option<&Snapshot> {
        self.snapshots
            .iter()
            .find(|snapshot| Some(snapshot.snapshot_id) == self.current_snapshot_id)
    }

    /// The current snapshot and its ancestors, the newest first.
    pub(crate) fn history(&self) -> Vec<&Snapshot> {
        let mut by_id = BTreeMap::from_iter(
            self.snapshots.iter().map(|snapshot| (snapshot.snapshot_id, snapshot)),
        );
        std::iter::successors(self.current(), |snapshot| {
            by_id.remove(&snapshot.parent_snapshot_id?)
        })
        .collect()
    }

    /// Reads a property that is a number; `None` if it is not set. A value that cannot be parsed is
    /// an error and does not count as absent, because the default may delete data sooner.
    pub(crate) fn number(&self, name: &str) -> Result<Option<i64>, String> {
        let Some(text) = self.properties.get(name) else { return Ok(None) };
        match text.trim().parse::<i64>() {
            Ok(number) if number >= 0 => Ok(Some(number)),
            _ => Err(format!("its property {name} must be a whole number, and not negative")),
        }
    }

    /// Whether a property is set to `false`.
    pub(crate) fn is_off(&self, name: &str) -> bool {
        self.properties.get(name).is_some_and(|text| text.trim().eq_ignore_ascii_case("false"))
    }

    /// Returns the metadata after `commit`. `file` is the URL of the present metadata file.
    pub(crate) fn after(&self, commit: &Commit, file: String) -> Self {
        let mut next = self.clone();

        // The present file joins the log of earlier files, of which only the last few stay.
        next.metadata_log
            .push(EarlierFile { metadata_file: file, timestamp_ms: self.last_updated_ms });
        next.metadata_log.drain(..next.metadata_log.len().saturating_sub(EARLIER_FILES));

        next.snapshots.retain(|snapshot| !commit.expired.contains(&snapshot.snapshot_id));
        next.snapshots.push(commit.snapshot.clone());
        next.current_snapshot_id = Some(commit.snapshot.snapshot_id);
        next.last_sequence_number = commit.snapshot.sequence_number;
        next.last_updated_ms = commit.snapshot.timestamp_ms;

        // An empty value removes a property.
        next.properties.extend(commit.properties.clone());
        next.properties.retain(|_, value| !value.is_empty());

        if let Some((schema, last_column_id)) = &commit.schema {
            next.current_schema_id = schema.schema_id;
            next.last_column_id = *last_column_id;
            next.schemas.push(schema.clone());
        }
        // Keep only the schemas that a snapshot uses.
        next.schemas.retain(|schema| {
            next.snapshots.iter().any(|snapshot| snapshot.schema_id == Some(schema.schema_id))
        });
        next
    }

    /// Returns the JSON of Iceberg's metadata file. It is only for a table in the cluster's own
    /// catalog, which nobody but the writer changes, and so has one branch and one partition spec.
    pub(crate) fn file(&self) -> Value {
        let log = self
            .snapshots
            .iter()
            .map(|snapshot| json!({"snapshot-id": snapshot.snapshot_id, "timestamp-ms": snapshot.timestamp_ms}));
        let refs = match self.current() {
            Some(current) => json!({MAIN: {"snapshot-id": current.snapshot_id, "type": "branch"}}),
            None => json!({}),
        };
        // Iceberg numbers partition fields from 1000 on, so a table without any has 999. The
        // writer partitions only by the day, which has the id 1000.
        let is_unpartitioned = self.partition_specs.iter().all(|spec| spec.fields.is_empty());
        let last_partition_id = if is_unpartitioned { DAY_FIELD_ID - 1 } else { DAY_FIELD_ID };

        json!({
            "format-version": self.format_version,
            "table-uuid": self.table_uuid,
            "location": self.location,
            "last-sequence-number": self.last_sequence_number,
            "last-updated-ms": self.last_updated_ms,
            "last-column-id": self.last_column_id,
            "current-schema-id": self.current_schema_id,
            "schemas": self.schemas,
            "default-spec-id": 0,
            "partition-specs": self.partition_specs,
            "last-partition-id": last_partition_id,
            "default-sort-order-id": 0,
            "sort-orders": [{"order-id": 0, "fields": []}],
            "properties": self.properties,
            "current-snapshot-id": self.current_snapshot_id.unwrap_or(-1),
            "refs": refs,
            "snapshots": self.snapshots,
            "snapshot-log": Vec::from_iter(log),
            "metadata-log": self.metadata_log,
        })
    }

    /// The body of the request by which a REST catalog applies `commit`. The catalog refuses it
    /// unless the table is still as it is in `self`.
    pub(crate) fn request(&self, commit: &Commit) -> Value {
        let Commit { snapshot, properties, expired, .. } = commit;
        let mut requirements = vec![
            json!({"type": "assert-table-uuid", "uuid": self.table_uuid}),
            json!({"type": "assert-ref-snapshot-id", "ref": MAIN, "snapshot-id": snapshot.parent_snapshot_id}),
            json!({"type": "assert-current-schema-id", "current-schema-id": self.current_schema_id}),
            json!({"type": "assert-last-assigned-field-id", "last-assigned-field-id": self.last_column_id}),
        ];

        let mut updates = Vec::new();
        if let Some((schema, last_id)) = &commit.schema {
            updates
                .push(json!({"action": "add-schema", "schema": schema, "last-column-id": last_id}));
            // The id −1 stands for the schema that was just added.
            updates.push(json!({"action": "set-current-schema", "schema-id": -1}));
        }

        // A catalog replaces the main branch's whole reference, so repeat its other fields, which
        // have its retention.
        let mut main = json!({"action": "set-snapshot-ref", "ref-name": MAIN, "type": "branch"});
        main["snapshot-id"] = snapshot.snapshot_id.into();
        for (name, value) in self.refs.get(MAIN).iter().flat_map(|reference| &reference.others) {
            main[name] = value.clone();
        }

        // A property with an empty value is removed.
        let (removed, set): (Properties, Properties) =
            properties.clone().into_iter().partition(|(_, value)| value.is_empty());
        updates.extend([
            json!({"action": "add-snapshot", "snapshot": snapshot}),
            main,
            json!({"action": "set-properties", "updates": set}),
        ]);
        for name in removed.keys() {
            updates.push(json!({"action": "remove-properties", "removals": [name]}));
        }

        for name in &commit.expired_refs {
            updates.push(json!({"action": "remove-snapshot-ref", "ref-name": name}));
        }
        // Catalogs before Iceberg 1.9 take only one snapshot in each update.
        for id in expired {
            updates.push(json!({"action": "remove-snapshots", "snapshot-ids": [id]}));
        }
        // What has expired was worked out from all branches and tags, so none of them may have
        // moved.
        if !expired.is_empty() {
            for (name, other) in self.refs.iter().filter(|(name, _)| *name != MAIN) {
                requirements.push(json!({
                    "type": "assert-ref-snapshot-id",
                    "ref": name,
                    "snapshot-id": other.snapshot_id,
                }));
            }
        }

        json!({"requirements": requirements, "updates": updates})
    }
}
