//! Tables with the last value of each key. A commit adds the new rows, and deletes the old ones by their positions.
//!
//! Such a table is the Iceberg form of a compacted topic. Its writer works in *turns*, each of
//! which reads the new records and commits one data file.
//!
//! Each row has a hash of its key. A turn finds the old rows by reading half of that hash from all files, so there is
//! no index to keep, to lose or to erase. Each data file has at most one file of deletions, which is replaced whole.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use ring::digest::{Context, SHA256};

use crate::Result;
use crate::actor::compute;
use crate::catalog::Entries;
use crate::columns::file::FileWriter;
use crate::columns::physical::deletions_schema;
use crate::columns::plan::Plan;
use crate::commit::Change;
use crate::iceberg::manifest::{DATA, DELETES, DataFile, Manifest, OfColumn, bound};
use crate::mark::Kind;
use crate::stored::{Stored, damaged};
use crate::table::Table;
use vltava_protocol::types::PartitionId;
use vltava_runtime::faults::is_planted;
use vltava_schemas::typed::{Cell, Scalar, Shape};

/// The columns by which old rows are found.
pub(crate) const COLUMNS: [&str; 3] =
    ["_kafka.identity.high", "_kafka.identity.low", "_kafka.partition"];
/// Iceberg's ids for the columns of a file of deletions.
const PATH_ID: i32 = 2_147_483_546;
const POSITION_ID: i32 = 2_147_483_545;
/// The most keys of one turn, which take 33 MiB.
const KEYS_MAX: usize = 900_000;
/// The reason why a table of last values may have stale rows.
const MOVED: &str = "a key is in two partitions, so the order of its records is unknown";

/// The first 128 bits of the SHA-256 of a key. Tables hold these, so they must never change:
/// `identity_tests.rs` pins them.
pub(crate) type Identity = [i64; 2];

/// Hashes a key of this `shape`. The hash depends neither on the schema's id, nor on the order of
/// the fields, nor on fields without a value.
pub(crate) fn identity(shape: &Shape, key: &Cell<'_>) -> Identity {
    let mut hash = Context::new(&SHA256);
    feed(shape, key, &mut hash);
    let hash = hash.finish();
    [0, 1].map(|half| i64::from_be_bytes(hash.as_ref().as_chunks().0[half]))
}

/// Adds the value `cell`, of the type `shape`, to `hash`. Each value begins with a byte for its
/// kind and with a number, which is the value itself or its length.
///
/// The kinds are 0 for null, 1 for a whole number, 2 for a float, 3 for bytes, 4 for a struct, 5
/// for a list or map, and 16 plus the scale for a fraction. Tables store these hashes, so none may
/// change.
fn feed(shape: &Shape, cell: &Cell<'_>, hash: &mut Context) {
    let mut put = |kind: u8, number: i128| {
        hash.update(&[kind]);
        hash.update(&number.to_be_bytes());
    };
    match (shape, cell) {
        (_, Cell::Null) => put(0, 0),
        (_, &Cell::Long(number)) => put(1, number.into()),
        (&Shape::Scalar(Scalar::Decimal(_, mut scale)), &Cell::Decimal(mut digits)) => {
            // Equal numbers must hash alike whatever their scale, and like integers if they are
            // whole.
            while scale > 0 && digits % 10 == 0 {
                scale -= 1;
                digits /= 10;
            }
            put(if scale == 0 { 1 } else { 16 + scale as u8 }, digits);
        }
        (_, &Cell::Decimal(digits)) => put(1, digits),
        (_, Cell::Double(number)) => put(2, number.to_bits().into()),
        (_, Cell::Bytes(bytes)) => {
            put(3, bytes.len() as i128);
            hash.update(bytes);
        }
        (Shape::Struct(members), Cell::Items(items)) => {
            // Neither the order of the fields nor fields without a value may matter.
            let mut filled: Vec<_> =
                members.iter().zip(items).filter(|(_, item)| **item != Cell::Null).collect();
            filled.sort_by_key(|(member, _)| &member.name);
            put(4, filled.len() as i128);
            for (member, item) in &filled {
                // The field's name is hashed as bytes, for which the shape does not matter.
                feed(shape, &Cell::Bytes(member.name.as_bytes().into()), hash);
                feed(&member.shape, item, hash);
            }
        }
        (_, Cell::Items(items)) => {
            put(5, items.len() as i128);
            for item in items {
                feed(shape, item, hash);
            }
        }
    }
}

/// The last record of a key in this turn.
struct Newest {
    /// The second half of the key's [`Identity`].
    low: i64,
    partition: PartitionId,
    /// The position of the record's row in the new file; none for a deletion.
    row: Option<u32>,
}

/// The keys of one turn.
#[derive(Default)]
pub(crate) struct Keys {
    /// The last record of each key, by the first half of its [`Identity`].
    by_high: HashMap<i64, Newest>,
    /// For each row of the new file, whether a later record has replaced it.
    replaced: Vec<bool>,
    /// Why the table may now have stale rows, if it may.
    pub(crate) stale: Option<&'static str>,
}

impl Keys {
    /// Whether this turn can take a record with this key. It cannot if it has too many keys, or
    /// another key with the same first half.
    pub(crate) fn has_room(&self, [high, low]: Identity) -> bool {
        self.by_high.get(&high).map_or(self.by_high.len() < KEYS_MAX, |newest| newest.low == low)
    }

    /// Notes the next record, and marks the earlier row of its key in this turn as replaced.
    /// `has_row` is false for a deletion.
    pub(crate) fn note(&mut self, key: Option<Identity>, partition: PartitionId, has_row: bool) {
        let row = has_row.then_some(self.replaced.len() as u32);
        if has_row {
            self.replaced.push(false);
        }

        let Some([high, low]) = key else { return };
        // A deliberate bug, which the simulator must find: tombstones delete nothing.
        if !has_row && is_planted("table-delete-missing") {
            return;
        }
        let Some(earlier) = self.by_high.insert(high, Newest { low, partition, row }) else {
            return;
        };
        if let Some(row) = earlier.row {
            self.replaced[row as usize] = true;
        }
        if earlier.partition != partition {
            self.stale = Some(MOVED);
        }
    }
}

/// A data file of the current snapshot.
pub(crate) struct LiveDataFile {
    pub(crate) file: DataFile,
    /// The sequence number of the commit that has added the file.
    pub(crate) sequence: Option<i64>,
    /// The file that lists its deleted rows, if there is one.
    pub(crate) deletions: Option<DataFile>,
}

impl<E: Entries> Table<'_, E> {
    /// Returns the data files of `manifest`, each with its file of deletions. Those are looked for
    /// in all `manifests` of the snapshot, but only in a table of last values.
    pub(crate) async fn live_files(
        &self,
        manifest: &Manifest,
        manifests: &[Manifest],
    ) -> Result<Vec<LiveDataFile>> {
        // The files of deletions, by the paths of their data files.
        let mut deletions = BTreeMap::new();
        if self.mark.kind == Kind::Last {
            for other in manifests.iter().filter(|other| other.content == DELETES) {
                for file in self.files(other).await?.into_iter().map(|listed| listed.data_file) {
                    // The bounds of a file of deletions are the path of its data file.
                    let path = file
                        .lower_bounds
                        .first()
                        .ok_or("a file of deletions names no data file")?;
                    deletions.insert(path.value.clone(), file);
                }
            }
        }

        let files = self.files(manifest).await?.into_iter().map(|listed| LiveDataFile {
            deletions: deletions.remove(&bound(listed.data_file.file_path.as_bytes())),
            sequence: listed.sequence_number,
            file: listed.data_file,
        });
        Ok(files.collect())
    }

    /// For each row of a file, whether it is deleted.
    pub(crate) async fn deleted(&self, live: &LiveDataFile) -> Result<Vec<bool>> {
        let mut deleted = vec![false; u32::try_from(live.file.record_count)? as usize];
        let Some(file) = &live.deletions else { return Ok(deleted) };

        let mut stored = Stored::open(&self.folder, file).await?;
        while let Some(group) = stored.next().await? {
            // The second column has the positions.
            for row in compute(move || group.column(1)).await??.numbers {
                let is_deleted = deleted.get_mut(row as usize).ok_or_else(|| {
                    damaged(&file.file_path, "it names a row that does not exist")
                })?;
                *is_deleted = true;
            }
        }
        Ok(deleted)
    }

    /// Deletes the rows that this turn's records replace, by adding files of deletions to `change`.
    /// `keys` are the keys of those records.
    ///
    /// If a key turns out to have changed its partition, the order of its records is unknown, so
    /// the writers' state (`change.mark`) notes that the table may have stale rows.
    pub(crate) async fn delete_replaced(&self, mut keys: Keys, change: &mut Change) -> Result<()> {
        // First the rows of the new file that later records of the same turn have replaced.
        let replaced = std::mem::take(&mut keys.replaced);
        let mut stale = keys.stale;
        if let Some(new) = change.added.first()
            && replaced.contains(&true)
        {
            change.added.push(self.write_deletions(new, replaced).await?);
            change.operation = "overwrite";
        }

        // Then the rows with these keys in all older files.
        let has_keys = !keys.by_high.is_empty();
        let keys = Arc::new(keys);
        let manifests = self.manifests().await?;
        for manifest in manifests.iter().filter(|manifest| has_keys && manifest.content == DATA) {
            for live in self.live_files(manifest, &manifests).await? {
                let rows = self.rows_of(&keys, &live.file).await?;
                if rows.is_empty() {
                    continue;
                }

                let mut deleted = self.deleted(&live).await?;
                let mut has_new_deletions = false;
                for (row, has_moved) in rows {
                    if !deleted[row as usize] {
                        deleted[row as usize] = true;
                        has_new_deletions = true;
                        if has_moved {
                            stale = stale.or(Some(MOVED));
                        }
                    }
                }
                if has_new_deletions {
                    // The new file of deletions has the earlier ones too, and replaces their file.
                    change.added.push(self.write_deletions(&live.file, deleted).await?);
                    change.removed.extend(live.deletions);
                    change.operation = "overwrite";
                }
            }
        }

        // Only the first reason for stale rows is kept.
        change.mark.stale = change.mark.stale.take().or(stale.map(str::to_owned));
        Ok(())
    }

    /// Finds the rows of `file` that have one of these `keys`. Returns their positions, each with
    /// whether its key is in another partition now.
    async fn rows_of(&self, keys: &Arc<Keys>, file: &DataFile) -> Result<Vec<(u32, bool)>> {
        // A key's hash is stored in two columns, with its first (high) and its second (low) half.
        let [high_column, low_column, partition_column] = COLUMNS;
        let stored = Stored::open(&self.folder, file).await?;
        let mut matches = Vec::new();
        let mut first_row = 0;

        for group in 0..stored.groups() {
            // Most groups have none of the keys, so the other two columns are read only after a
            // match of the first half.
            let highs = stored.numbers(group, high_column).await?;
            let row_count = highs.len();
            let keys = keys.clone();
            // For each row whose first half matches: the row, and the second half and the partition
            // of the key's newest record.
            let look_up = move |(row, high)| {
                keys.by_high.get(&high).map(|newest| (row, newest.low, newest.partition))
            };
            let high_matches: Vec<(usize, _, _)> =
                compute(|| highs.into_iter().enumerate().filter_map(look_up).collect()).await?;

            if !high_matches.is_empty() {
                let lows = stored.numbers(group, low_column).await?;
                let partitions = stored.numbers(group, partition_column).await?;
                for (row, low, partition) in high_matches {
                    if lows[row] == low {
                        let position = (first_row + row) as u32;
                        let has_moved = partitions[row] != i64::from(partition);
                        matches.push((position, has_moved));
                    }
                }
            }
            first_row += row_count;
        }
        Ok(matches)
    }

    /// Writes and uploads the file of deletions for `data_file`. `deleted` says for each of its
    /// rows whether it is deleted.
    async fn write_deletions(&self, data_file: &DataFile, deleted: Vec<bool>) -> Result<DataFile> {
        let path = data_file.file_path.clone();
        let writing = compute(move || -> Result<FileWriter> {
            let mut file = FileWriter::new(deletions_schema([PATH_ID, POSITION_ID])?)?;
            // Each row has the path of the data file (at index 0) and a deleted position (at index
            // 1).
            let plan = Plan::new(&file.schema(), &[(PATH_ID, 0), (POSITION_ID, 1)].into());
            for (position, _) in (0..).zip(deleted).filter(|(_, is_deleted)| *is_deleted) {
                let row =
                    Cell::Items(vec![Cell::Bytes(path.as_bytes().into()), Cell::Long(position)]);
                file.push(&plan, &row, plan.cost(&row))?;
            }
            Ok(file)
        });

        let mut file = writing.await??;
        // The first call of `upload` begins the upload.
        let mut upload = None;
        self.folder.upload(&mut upload, self.mark.sequence, &mut file).await?;
        let written = upload.expect("it has just begun").finish(file).await?;

        // Both bounds of the path column are the data file's path. That tells readers that these
        // deletions apply to this one file.
        let bounds = vec![OfColumn { key: PATH_ID, value: bound(data_file.file_path.as_bytes()) }];
        Ok(DataFile {
            content: DELETES,
            lower_bounds: bounds.clone(),
            upper_bounds: bounds,
            ..written
        })
    }
}
