//! Tables with the last value of each key. A commit adds the new rows, and deletes the old ones by their positions.
//!
//! Such a table is the Iceberg form of a compacted topic. Its writer works in *turns*, each of
//! which reads the new records and commits one data file.
//!
//! Each row has a hash of its key. A turn finds the old rows by reading half of that hash from all files, so there is
//! no index to keep, to lose or to erase. Each data file has at most one file of deletions, which is replaced whole.
//!
//! Within a partition, the later record of a key wins. A key can also change its partition, for example
//! when a database widens its type. The later timestamp wins then.

use std::collections::{BTreeMap, BTreeSet, HashMap};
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
use crate::truncation::{Origin, UNCERTAIN};
use vltava_protocol::types::{Millis, PartitionId};
use vltava_runtime::faults::is_planted;
use vltava_schemas::typed::{Cell, Scalar, Shape};

/// The columns by which old rows are found.
pub(crate) const COLUMNS: [&str; 3] =
    ["_kafka.identity.high", "_kafka.identity.low", PARTITION_COLUMN];
pub(crate) const PARTITION_COLUMN: &str = "_kafka.partition";
/// Iceberg's ids for the columns of a file of deletions.
const PATH_ID: i32 = 2_147_483_546;
const POSITION_ID: i32 = 2_147_483_545;
/// The most keys of one turn, which take 41 MiB.
const KEYS_MAX: usize = 900_000;
/// The reason why a table of last values may have stale rows.
const MOVED: &str =
    "a key is in two partitions, so the timestamps of its records have decided their order";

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
    timestamp: Millis,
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
    /// The truncation with which this turn has begun, if any.
    pub(crate) truncation: Option<Origin>,
    /// The reasons why the table may now differ from its source.
    stale: BTreeSet<String>,
}

/// A row of an older file whose key has a record in this turn.
struct Match {
    /// Its position in its file.
    row: usize,
    /// Whether that record is in another partition.
    has_moved: bool,
    /// Whether the row is newer than that record, and so stays.
    is_newer: bool,
    /// The row of that record in the new file; none for a deletion.
    new_row: Option<u32>,
}

impl Keys {
    /// Whether this turn can take a record with this key. It cannot if it has too many keys, or
    /// another key with the same first half.
    pub(crate) fn has_room(&self, [high, low]: Identity) -> bool {
        self.by_high.get(&high).map_or(self.by_high.len() < KEYS_MAX, |newest| newest.low == low)
    }

    /// Whether this turn has taken no record yet.
    pub(crate) fn is_empty(&self) -> bool {
        self.by_high.is_empty() && self.replaced.is_empty() && self.truncation.is_none()
    }

    /// Notes a reason why the table may differ from its source.
    pub(crate) fn note_stale(&mut self, why: &str) {
        if !self.stale.contains(why) {
            self.stale.insert(why.to_owned());
        }
    }

    /// Notes the next record. If its key had one in this turn already, the row of the older of the
    /// two is marked as replaced. `has_row` is false for a deletion.
    pub(crate) fn note(&mut self, key: Option<Identity>, origin: Origin, has_row: bool) {
        let row = has_row.then_some(self.replaced.len() as u32);
        if has_row {
            self.replaced.push(false);
        }

        let Some([high, low]) = key else { return };
        // A deliberate bug, which the simulator must find: tombstones delete nothing.
        if !has_row && is_planted("table-delete-missing") {
            return;
        }
        let Origin { partition, timestamp, .. } = origin;
        let newest = Newest { low, partition, timestamp, row };
        let Some(earlier) = self.by_high.insert(high, newest) else { return };

        let mut older_row = earlier.row;
        if earlier.partition != partition {
            self.note_stale(MOVED);
            if earlier.timestamp > timestamp {
                older_row = row;
                self.by_high.insert(high, earlier);
            }
        }
        if let Some(row) = older_row {
            self.replaced[row as usize] = true;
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

    /// Returns all data files of the present snapshot.
    pub(crate) async fn all_live_files(&self) -> Result<Vec<LiveDataFile>> {
        let manifests = self.manifests().await?;
        let mut files = Vec::new();
        for manifest in manifests.iter().filter(|manifest| manifest.content == DATA) {
            files.extend(self.live_files(manifest, &manifests).await?);
        }
        Ok(files)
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

    /// Deletes the rows that this turn's records replace or truncate, by adding files of deletions
    /// to `change`. `keys` are the keys of those records.
    ///
    /// It also notes in the writers' state (`change.mark`) why the table may have stale rows.
    pub(crate) async fn delete_replaced(&self, mut keys: Keys, change: &mut Change) -> Result<()> {
        for why in &keys.stale {
            change.mark.note_stale(why);
        }
        let new_file = change.added.first().cloned();
        let mut replaced = std::mem::take(&mut keys.replaced);

        // First the rows in all older files.
        let has_work = !keys.by_high.is_empty() || keys.truncation.is_some();
        let keys = Arc::new(keys);
        let manifests = self.manifests().await?;
        for manifest in manifests.iter().filter(|manifest| has_work && manifest.content == DATA) {
            for live in self.live_files(manifest, &manifests).await? {
                self.delete_from(live, &keys, &mut replaced, change).await?;
            }
        }

        // Then the rows of the new file that are replaced already.
        if let Some(new_file) = new_file
            && replaced.contains(&true)
        {
            change.added.push(self.write_deletions(&new_file, replaced).await?);
            change.operation = "overwrite";
        }
        Ok(())
    }

    /// Does the work of [`Self::delete_replaced`] for one older file. Where a row of that file is
    /// newer than this turn's record, the record's row in the new file is marked as `replaced`.
    async fn delete_from(
        &self,
        live: LiveDataFile,
        keys: &Arc<Keys>,
        replaced: &mut [bool],
        change: &mut Change,
    ) -> Result<()> {
        let matches = self.rows_of(keys, &live.file).await?;
        if matches.is_empty() && keys.truncation.is_none() {
            return Ok(());
        }

        let deleted_before = self.deleted(&live).await?;
        let mut deleted = deleted_before.clone();
        if let Some(truncation) = keys.truncation
            && !self.delete_truncated(truncation, &live.file, &mut deleted).await?
        {
            change.mark.note_stale(UNCERTAIN);
        }

        for found in matches {
            if deleted[found.row] {
                continue;
            }
            if found.has_moved {
                change.mark.note_stale(MOVED);
            }
            if !found.is_newer {
                deleted[found.row] = true;
            } else if let Some(new_row) = found.new_row {
                replaced[new_row as usize] = true;
            }
        }

        if deleted != deleted_before {
            // The new file of deletions has the earlier ones too, and replaces their file.
            change.added.push(self.write_deletions(&live.file, deleted).await?);
            change.removed.extend(live.deletions);
            change.operation = "overwrite";
        }
        Ok(())
    }

    /// Finds the rows of `file` that have one of these `keys`.
    async fn rows_of(&self, keys: &Arc<Keys>, file: &DataFile) -> Result<Vec<Match>> {
        // A key's hash is stored in two columns, with its first (high) and its second (low) half.
        let [high_column, low_column, partition_column] = COLUMNS;
        let stored = Stored::open(&self.folder, file).await?;
        let mut matches = Vec::new();
        let mut first_row = 0;

        for group in 0..stored.groups() {
            // Most groups have none of the keys, so the other columns are read only after a match
            // of the first half.
            let highs = stored.numbers(group, high_column).await?;
            let row_count = highs.len();
            let wanted = keys.clone();
            let is_wanted = move |(_, high): &(usize, i64)| wanted.by_high.contains_key(high);
            let high_matches: Vec<_> =
                compute(|| highs.into_iter().enumerate().filter(is_wanted).collect()).await?;

            if !high_matches.is_empty() {
                let lows = stored.numbers(group, low_column).await?;
                let partitions = stored.numbers(group, partition_column).await?;
                // These are needed only for a key that has changed its partition.
                let mut timestamps = Vec::new();
                for (row, high) in high_matches {
                    let newest = &keys.by_high[&high];
                    if lows[row] != newest.low {
                        continue;
                    }

                    let has_moved = partitions[row] != i64::from(newest.partition);
                    if has_moved && timestamps.is_empty() {
                        timestamps = stored.timestamps(group).await?;
                    }
                    matches.push(Match {
                        row: first_row + row,
                        has_moved,
                        is_newer: has_moved && timestamps[row] > newest.timestamp,
                        new_row: newest.row,
                    });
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
