//! Manifests, and the list of them that a snapshot has. The names and the ids of their fields are Iceberg's.
//!
//! The writer rewrites only its own manifests. Those of other engines pass from one list to the next as they are.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::container;
use super::metadata::{DAY_FIELD_ID, DAY_FIELD_NAME, Spec};
use super::schema::Schema;
use crate::Result;

/// The states of a file in a manifest.
pub(crate) const EXISTING: i32 = 0;
pub(crate) const ADDED: i32 = 1;
pub(crate) const DELETED: i32 = 2;
/// The content of a manifest or a file: rows, or the positions of deleted rows.
pub(crate) const DATA: i32 = 0;
pub(crate) const DELETES: i32 = 1;

/// A manifest as its list describes it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) manifest_path: String,
    pub(crate) manifest_length: u64,
    pub(crate) partition_spec_id: i32,
    pub(crate) content: i32,
    /// The sequence number of the commit that has written the manifest.
    pub(crate) sequence_number: i64,
    min_sequence_number: i64,
    pub(crate) added_snapshot_id: i64,
    #[serde(alias = "added_data_files_count")]
    added_files_count: u32,
    #[serde(alias = "existing_data_files_count")]
    existing_files_count: u32,
    #[serde(alias = "deleted_data_files_count")]
    pub(crate) deleted_files_count: u32,
    added_rows_count: i64,
    existing_rows_count: i64,
    deleted_rows_count: i64,
    partitions: Option<Vec<Value>>,
    key_metadata: Option<String>,
}

/// A file in a manifest. Other engines leave out the snapshot's id and the sequence numbers where
/// they are those of the manifest.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Listed<F = DataFile> {
    pub(crate) status: i32,
    pub(crate) snapshot_id: Option<i64>,
    pub(crate) sequence_number: Option<i64>,
    pub(crate) file_sequence_number: Option<i64>,
    pub(crate) data_file: F,
}

/// A file that any engine may have written, of which only the URL is read.
#[derive(Deserialize)]
pub(crate) struct AnyFile {
    pub(crate) file_path: String,
}

/// A file of the writer, with the figures by which a query skips it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct DataFile {
    pub(crate) content: i32,
    pub(crate) file_path: String,
    pub(crate) file_format: String,
    pub(crate) partition: Map<String, Value>,
    pub(crate) record_count: i64,
    pub(crate) file_size_in_bytes: i64,
    pub(crate) value_counts: Vec<OfColumn<i64>>,
    pub(crate) null_value_counts: Vec<OfColumn<u64>>,
    /// Bytes, with one character for each.
    pub(crate) lower_bounds: Vec<OfColumn<String>>,
    pub(crate) upper_bounds: Vec<OfColumn<String>>,
}

/// A figure with the id of its column.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct OfColumn<T> {
    pub(crate) key: i32,
    pub(crate) value: T,
}

/// A bound as Avro's JSON has it.
pub(crate) fn bound(bytes: &[u8]) -> String {
    bytes.iter().copied().map(char::from).collect()
}

impl DataFile {
    /// The file's partition, in days since 1970; `None` in a table without partitions.
    pub(crate) fn day(&self) -> Option<i32> {
        self.partition.get(DAY_FIELD_NAME)?.as_i64()?.try_into().ok()
    }

    /// Puts the file into the partition of `day`, or into none.
    pub(crate) fn in_day(self, day: Option<i32>) -> Self {
        Self {
            partition: day.map(|day| (DAY_FIELD_NAME.to_owned(), day.into())).into_iter().collect(),
            ..self
        }
    }
}

impl Manifest {
    /// The first and the last day of its files, if its spec is the writer's.
    pub(crate) fn days(&self) -> [Option<i32>; 2] {
        ["lower_bound", "upper_bound"].map(|name| {
            let bytes =
                self.partitions.as_ref()?.first()?[name].as_str()?.chars().map(|byte| byte as u8);
            Some(i32::from_le_bytes(Vec::from_iter(bytes).try_into().ok()?))
        })
    }

    /// Encodes a manifest of `files`, which will be stored at `manifest_path`, for the snapshot
    /// with the id `added_snapshot_id` and this `sequence_number`. Returns its entry for the
    /// snapshot's manifest list, and its bytes.
    pub(crate) fn write(
        manifest_path: String,
        added_snapshot_id: i64,
        sequence_number: i64,
        schema: &Schema,
        spec: &Spec,
        files: &[Listed],
    ) -> Result<(Self, Vec<u8>)> {
        let content = files.first().map_or(DATA, |file| file.data_file.content);
        let header = [
            ("schema", &*json!(schema).to_string()),
            ("schema-id", &schema.schema_id.to_string()),
            ("partition-spec", &json!(spec.fields).to_string()),
            ("partition-spec-id", &spec.spec_id.to_string()),
            ("format-version", "2"),
            ("content", if content == DATA { "data" } else { "deletes" }),
        ];
        let bytes = container::write(&manifest_schema(spec), &header, files)?;

        // The writer partitions by day. The manifest list has the range of days: that of the live
        // files, or of the deleted ones if none is live.
        let are_all_deleted = files.iter().all(|file| file.status == DELETED);
        let days = files
            .iter()
            .filter(|file| are_all_deleted || file.status != DELETED)
            .filter_map(|file| file.data_file.day());
        let lower = days.clone().min().map(|day| bound(&day.to_le_bytes()));
        let upper = days.max().map(|day| bound(&day.to_le_bytes()));
        let day_range = json!({
            "contains_null": false,
            "contains_nan": false,
            "lower_bound": lower,
            "upper_bound": upper,
        });

        let with_status = |status| files.iter().filter(move |file| file.status == status);
        let count_rows = |status| with_status(status).map(|file| file.data_file.record_count).sum();
        let earlier_sequences = with_status(EXISTING).filter_map(|file| file.sequence_number);

        let manifest = Self {
            manifest_path,
            content,
            partition_spec_id: spec.spec_id,
            manifest_length: bytes.len() as u64,
            sequence_number,
            min_sequence_number: earlier_sequences.fold(sequence_number, i64::min),
            added_snapshot_id,
            added_files_count: with_status(ADDED).count() as u32,
            existing_files_count: with_status(EXISTING).count() as u32,
            deleted_files_count: with_status(DELETED).count() as u32,
            added_rows_count: count_rows(ADDED),
            existing_rows_count: count_rows(EXISTING),
            deleted_rows_count: count_rows(DELETED),
            // One summary for each field of the spec, which has the day or nothing.
            partitions: Some(vec![day_range; spec.fields.len()]),
            ..Self::default()
        };
        Ok((manifest, bytes))
    }

    /// Decodes the files in the manifest's `bytes`, and checks their number. A manifest that is cut
    /// off at the end of a block would still be valid Avro.
    pub(crate) fn read<F: DeserializeOwned>(&self, bytes: &[u8]) -> Result<Vec<Listed<F>>> {
        let files: Vec<Listed<F>> = container::read(bytes)?;
        if files.iter().filter(|file| file.status != DELETED).count() == self.live_file_count() {
            Ok(files)
        } else {
            Err("it has other files than its list says".into())
        }
    }

    /// The number of its files that belong to the snapshot.
    pub(crate) const fn live_file_count(&self) -> usize {
        self.added_files_count as usize + self.existing_files_count as usize
    }
}

pub(crate) fn write_list(manifests: &[Manifest]) -> Result<Vec<u8>> {
    container::write(&list_schema(), &[("format-version", "2")], manifests)
}

pub(crate) fn read_list(bytes: &[u8]) -> Result<Vec<Manifest>> {
    container::read(bytes)
}

fn field(id: i32, name: &str, kind: impl Into<Value>) -> Value {
    json!({"name": name, "type": kind.into(), "field-id": id})
}

fn optional(id: i32, name: &str, kind: impl Into<Value>) -> Value {
    json!({"name": name, "type": ["null", kind.into()], "default": null, "field-id": id})
}

fn record(name: &str, fields: &[Value]) -> Value {
    json!({"type": "record", "name": name, "fields": fields})
}

/// The Avro type of a map from the ids of columns to values of the type `kind`.
fn by_column(key_id: i32, kind: &str) -> Value {
    let value_id = key_id + 1;
    let fields = [field(key_id, "key", "int"), field(value_id, "value", kind)];
    let items = record(&format!("k{key_id}_v{value_id}"), &fields);
    json!({"type": "array", "items": items, "logicalType": "map"})
}

/// The Avro schema of the entries of a manifest, for files that are partitioned by `spec`. The
/// numbers are the field ids of Iceberg's specification.
fn manifest_schema(spec: &Spec) -> Value {
    let file = [
        field(134, "content", "int"),
        field(100, "file_path", "string"),
        field(101, "file_format", "string"),
        // The writer partitions only by the day, so `spec` has that field or none.
        field(
            102,
            "partition",
            record("r102", &vec![optional(DAY_FIELD_ID, DAY_FIELD_NAME, "int"); spec.fields.len()]),
        ),
        field(103, "record_count", "long"),
        field(104, "file_size_in_bytes", "long"),
        optional(109, "value_counts", by_column(119, "long")),
        optional(110, "null_value_counts", by_column(121, "long")),
        optional(125, "lower_bounds", by_column(126, "bytes")),
        optional(128, "upper_bounds", by_column(129, "bytes")),
    ];

    let fields = [
        field(0, "status", "int"),
        optional(1, "snapshot_id", "long"),
        optional(3, "sequence_number", "long"),
        optional(4, "file_sequence_number", "long"),
        field(2, "data_file", record("r2", &file)),
    ];
    record("manifest_entry", &fields)
}

/// The Avro schema of the entries of a manifest list. The numbers are the field ids of Iceberg's
/// specification.
fn list_schema() -> Value {
    let summary = [
        field(509, "contains_null", "boolean"),
        optional(518, "contains_nan", "boolean"),
        optional(510, "lower_bound", "bytes"),
        optional(511, "upper_bound", "bytes"),
    ];
    let summaries = json!({"type": "array", "items": record("r508", &summary), "element-id": 508});

    let fields = [
        field(500, "manifest_path", "string"),
        field(501, "manifest_length", "long"),
        field(502, "partition_spec_id", "int"),
        field(517, "content", "int"),
        field(515, "sequence_number", "long"),
        field(516, "min_sequence_number", "long"),
        field(503, "added_snapshot_id", "long"),
        field(504, "added_files_count", "int"),
        field(505, "existing_files_count", "int"),
        field(506, "deleted_files_count", "int"),
        field(512, "added_rows_count", "long"),
        field(513, "existing_rows_count", "long"),
        field(514, "deleted_rows_count", "long"),
        optional(507, "partitions", summaries),
        optional(519, "key_metadata", "bytes"),
    ];
    record("manifest_file", &fields)
}
