//! Reads a table back, for tests and for the simulator.

use std::collections::BTreeSet;

use parquet::file::reader::FileReader;
use parquet::record::RowAccessor;

use crate::Result;
use crate::columns::file::Checked;
use crate::folder::Folder;
use crate::iceberg::manifest::{AnyFile, DELETED};
use crate::iceberg::metadata::Metadata;
use vltava_objects::lake::Lake;
use vltava_protocol::tables::Entry;
use vltava_protocol::types::{Offset, PartitionId};

/// A row of a table with `iceberg.mode=bytes`, with its value.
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
    let mut checked = BTreeSet::new();
    for snapshot in &metadata.snapshots {
        let is_current = Some(snapshot.snapshot_id) == metadata.current_snapshot_id;
        let mut files = Vec::new();
        for manifest in folder.manifests(snapshot).await? {
            files.extend(folder.files::<AnyFile>(&manifest).await?);
        }
        files.retain(|it| {
            it.status != DELETED && (is_current || checked.insert(it.data_file.file_path.clone()))
        });
        for file in files {
            let file = Checked::open(folder.get(&file.data_file.file_path).await?)?;
            for row in file.0.get_row_iter(None)?.take_while(|_| is_current) {
                let row = row?;
                let kafka = row.get_group(0)?;
                let value = row.get_bytes(1).ok().map(|it| it.data().to_vec());
                rows.push((kafka.get_int(0)?, kafka.get_long(1)?, value));
            }
        }
    }
    rows.sort();
    Ok(rows)
}
