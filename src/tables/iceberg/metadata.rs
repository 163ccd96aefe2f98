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
pub(super) const DAY: (&str, i32) = ("_written_day", 1_000);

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
        let field =
            |id| json!({"source-id": id, "field-id": DAY.1, "name": DAY.0, "transform": "day"});
        Self { spec_id: 0, fields: column.map(field).into_iter().collect() }
    }

    /// Whether it puts each row where `other` does. Engines rename the fields of earlier specs.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        let parts =
            |field: &Value| ["source-id", "field-id", "transform"].map(|it| field[it].clone());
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
    /// Those with an empty value are removed.
    pub(crate) properties: Properties,
    /// The ids of the snapshots that it removes, and the names of such branches and tags.
    pub(crate) expired: Vec<i64>,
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
        self.snapshots.iter().find(|it| Some(it.snapshot_id) == self.current_snapshot_id)
    }

    /// The current snapshot and its ancestors, the newest first.
    pub(crate) fn history(&self) -> Vec<&Snapshot> {
        let mut all = BTreeMap::from_iter(self.snapshots.iter().map(|it| (it.snapshot_id, it)));
        std::iter::successors(self.current(), |it| all.remove(&it.parent_snapshot_id?)).collect()
    }

    /// A property that is a number. One that cannot be read must not count as absent: the default may delete sooner.
    pub(crate) fn number(&self, name: &str) -> Result<Option<i64>, String> {
        let number =
            self.properties.get(name).map(|text| text.trim().parse().ok().filter(|it| *it >= 0));
        number
            .map(|it| {
                it.ok_or_else(|| {
                    format!("its property {name} must be a whole number, and not negative")
                })
            })
            .transpose()
    }

    /// Whether a property is set to `false`.
    pub(crate) fn is_off(&self, name: &str) -> bool {
        self.properties.get(name).is_some_and(|text| text.trim().eq_ignore_ascii_case("false"))
    }

    /// The metadata after `commit`. `file` is the address of the present one.
    pub(crate) fn after(&self, commit: &Commit, file: String) -> Self {
        let mut next = self.clone();
        next.metadata_log
            .push(EarlierFile { metadata_file: file, timestamp_ms: self.last_updated_ms });
        next.metadata_log.drain(..next.metadata_log.len().saturating_sub(EARLIER_FILES));
        next.snapshots.retain(|it| !commit.expired.contains(&it.snapshot_id));
        next.snapshots.push(commit.snapshot.clone());
        next.current_snapshot_id = Some(commit.snapshot.snapshot_id);
        next.last_sequence_number = commit.snapshot.sequence_number;
        next.last_updated_ms = commit.snapshot.timestamp_ms;
        next.properties.extend(commit.properties.clone());
        next.properties.retain(|_, value| !value.is_empty());
        if let Some((schema, last_column_id)) = &commit.schema {
            next.current_schema_id = schema.schema_id;
            next.last_column_id = *last_column_id;
            next.schemas.push(schema.clone());
        }
        next.schemas.retain(|schema| {
            next.snapshots.iter().any(|it| it.schema_id == Some(schema.schema_id))
        });
        next
    }

    /// The metadata file of a table that only the writer changes: it has one branch, and one spec.
    pub(crate) fn file(&self) -> Value {
        let log = self
            .snapshots
            .iter()
            .map(|it| json!({"snapshot-id": it.snapshot_id, "timestamp-ms": it.timestamp_ms}));
        let main = |id| json!({MAIN: {"snapshot-id": id, "type": "branch"}});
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
            "last-partition-id": DAY.1 - i32::from(self.partition_specs.iter().all(|it| it.fields.is_empty())),
            "default-sort-order-id": 0,
            "sort-orders": [{"order-id": 0, "fields": []}],
            "properties": self.properties,
            "current-snapshot-id": self.current_snapshot_id.unwrap_or(-1),
            "refs": self.current().map_or(json!({}), |it| main(it.snapshot_id)),
            "snapshots": self.snapshots,
            "snapshot-log": Vec::from_iter(log),
            "metadata-log": self.metadata_log,
        })
    }

    /// The request for `commit`, which a catalog refuses unless the table is still as it is here.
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
            updates.push(json!({"action": "set-current-schema", "schema-id": -1}));
        }
        // A catalog replaces the whole reference, with its retention.
        let mut main = json!({"action": "set-snapshot-ref", "ref-name": MAIN, "type": "branch"});
        main["snapshot-id"] = snapshot.snapshot_id.into();
        for (name, value) in self.refs.get(MAIN).iter().flat_map(|it| &it.others) {
            main[name] = value.clone();
        }
        let (removed, set): (Properties, Properties) =
            properties.clone().into_iter().partition(|(_, value)| value.is_empty());
        updates.extend([
            json!({"action": "add-snapshot", "snapshot": snapshot}),
            main,
            json!({"action": "set-properties", "updates": set}),
        ]);
        updates.extend(
            removed.keys().map(|it| json!({"action": "remove-properties", "removals": [it]})),
        );
        let refs = commit.expired_refs.iter();
        updates.extend(refs.map(|it| json!({"action": "remove-snapshot-ref", "ref-name": it})));
        // Catalogs before Iceberg 1.9 take only one snapshot in each update.
        updates.extend(
            expired.iter().map(|id| json!({"action": "remove-snapshots", "snapshot-ids": [id]})),
        );
        for (name, other) in
            self.refs.iter().filter(|(name, _)| !expired.is_empty() && *name != MAIN)
        {
            requirements.push(json!({"type": "assert-ref-snapshot-id", "ref": name, "snapshot-id": other.snapshot_id}));
        }
        json!({"requirements": requirements, "updates": updates})
    }
}
