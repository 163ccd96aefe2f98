//! Reads a table back, for tests and for the simulator.

use std::collections::BTreeSet;

use parquet::file::reader::{FileReader, SerializedFileReader};
use parquet::record::RowAccessor;

use crate::Result;
use crate::folder::Folder;
use crate::iceberg::manifest::{DATA, DELETED, DataFile};
use crate::iceberg::metadata::Metadata;
use crate::stored::Stored;
use vltava_objects::lake::Lake;
use vltava_protocol::tables::Entry;
use vltava_protocol::types::{Offset, PartitionId};

/// A row of a table whose values are bytes, with its value.
pub type Row = (PartitionId, Offset, Option<Vec<u8>>);

/// The sorted rows of a table in the cluster's own catalog.
///
/// # Errors
/// A file of any snapshot is missing or damaged.
pub async fn read_table(lake: &Lake, entry: &Entry) -> Result<Vec<Row>> {
    let folder = Folder { lake: lake.clone(), url: entry.folder.clone() };
    let metadata: Metadata =
        folder.json(entry.metadata.as_ref().ok_or("it has no metadata")?).await?;
    let mut rows = Vec::new();
    let mut deleted = BTreeSet::new();
    let mut checked = BTreeSet::new();
    for snapshot in &metadata.snapshots {
        let is_current = Some(snapshot.snapshot_id) == metadata.current_snapshot_id;
        let mut files = Vec::new();
        for manifest in folder.manifests(snapshot).await? {
            files.extend(folder.files::<DataFile>(&manifest).await?);
        }
        files.retain(|it| {
            it.status != DELETED && (is_current || checked.insert(it.data_file.file_path.clone()))
        });
        for file in files.into_iter().map(|it| it.data_file) {
            let mut stored = Stored::open(&folder, &file).await?;
            while stored.next().await?.is_some() {}
            let reader = SerializedFileReader::new(folder.get(&file.file_path).await?)?;
            for (position, row) in (0..).zip(reader.get_row_iter(None)?.take_while(|_| is_current))
            {
                let row = row?;
                if file.content != DATA {
                    deleted.insert((row.get_string(0)?.clone(), row.get_long(1)?));
                    continue;
                }
                let kafka = row.get_group(0)?;
                let value = row.get_bytes(row.len() - 1).ok().map(|it| it.data().to_vec());
                rows.push((
                    (file.file_path.clone(), position),
                    (kafka.get_int(0)?, kafka.get_long(1)?, value),
                ));
            }
        }
    }
    let mut rows = Vec::from_iter(
        rows.into_iter().filter(|(place, _)| !deleted.contains(place)).map(|it| it.1),
    );
    rows.sort();
    Ok(rows)
}
