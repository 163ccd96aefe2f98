//! Tables with the last value of each key. A commit adds the new rows, and deletes the old ones by their positions.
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
use crate::columns::physical::of_deletions;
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
const MOVED: &str = "a key is in two partitions, so the order of its records is unknown";

/// The first 128 bits of the SHA-256 of a key. Tables hold these, so they must never change:
/// `identity_tests.rs` pins them.
pub(crate) type Identity = [i64; 2];

/// It depends neither on the schema's id, nor on the order of the fields, nor on those without a value.
pub(crate) fn identity(shape: &Shape, key: &Cell<'_>) -> Identity {
    let mut hash = Context::new(&SHA256);
    feed(shape, key, &mut hash);
    let hash = hash.finish();
    [0, 1].map(|at| i64::from_be_bytes(hash.as_ref().as_chunks().0[at]))
}

fn feed(shape: &Shape, cell: &Cell<'_>, hash: &mut Context) {
    let mut put = |kind: u8, number: i128| {
        hash.update(&[kind]);
        hash.update(&number.to_be_bytes());
    };
    match (shape, cell) {
        (_, Cell::Null) => put(0, 0),
        (_, &Cell::Long(number)) => put(1, number.into()),
        (&Shape::Scalar(Scalar::Decimal(_, mut scale)), &Cell::Decimal(mut digits)) => {
            while scale > 0 && digits % 10 == 0 {
                scale = scale - 1;
                digits = digits / 10;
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
            let mut filled =
                Vec::from_iter(members.iter().zip(items).filter(|it| *it.1 != Cell::Null));
            filled.sort_by_key(|(member, _)| &member.name);
            put(4, filled.len() as i128);
            for (member, item) in &filled {
                feed(shape, &Cell::Bytes(member.name.as_bytes().into()), hash);
                feed(&member.shape, item, hash);
            }
        }
        (_, Cell::Items(items)) => {
            put(5, items.len() as i128);
            items.iter().for_each(|item| feed(shape, item, hash));
        }
    }
}

/// The last record of a key in this turn.
struct Newest {
    low: i64,
    partition: PartitionId,
    /// Its position in the new file; none for a deletion.
    row: Option<u32>,
}

/// The keys of one turn.
#[derive(Default)]
pub(crate) struct Keys {
    by_high: HashMap<i64, Newest>,
    /// For each row of the new file, whether a later record has replaced it.
    replaced: Vec<bool>,
    pub(crate) stale: Option<&'static str>,
}

impl Keys {
    pub(crate) fn has_room(&self, [high, low]: Identity) -> bool {
        self.by_high.get(&high).map_or(self.by_high.len() < KEYS_MAX, |it| it.low == low)
    }

    /// Notes a record, which may lack a key or a row.
    pub(crate) fn note(&mut self, key: Option<Identity>, partition: PartitionId, has_row: bool) {
        let row = has_row.then_some(self.replaced.len() as u32);
        self.replaced.extend(row.map(|_| false));
        let key = key.filter(|_| has_row || !is_planted("table-delete-missing"));
        let Some(earlier) =
            key.and_then(|[high, low]| self.by_high.insert(high, Newest { low, partition, row }))
        else {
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
pub(crate) struct Living {
    pub(crate) file: DataFile,
    /// The number of the commit that has added it.
    pub(crate) sequence: Option<i64>,
    pub(crate) deletions: Option<DataFile>,
}

impl<E: Entries> Table<'_, E> {
    /// The files of one of `all` manifests.
    pub(crate) async fn living(
        &self,
        manifest: &Manifest,
        all: &[Manifest],
    ) -> Result<Vec<Living>> {
        let mut deletions = BTreeMap::new();
        for other in all.iter().filter(|it| it.content == DELETES && self.mark.kind == Kind::Last) {
            for file in self.files(other).await?.into_iter().map(|it| it.data_file) {
                let path =
                    file.lower_bounds.first().ok_or("a file of deletions names no data file")?;
                deletions.insert(path.value.clone(), file);
            }
        }
        let files = self.files(manifest).await?.into_iter().map(|it| Living {
            deletions: deletions.remove(&bound(it.data_file.file_path.as_bytes())),
            sequence: it.sequence_number,
            file: it.data_file,
        });
        Ok(files.collect())
    }

    /// For each row of a file, whether it is deleted.
    pub(crate) async fn deleted(&self, living: &Living) -> Result<Vec<bool>> {
        let mut deleted = vec![false; u32::try_from(living.file.record_count)? as usize];
        let Some(file) = &living.deletions else { return Ok(deleted) };
        let mut stored = Stored::open(&self.folder, file).await?;
        while let Some(group) = stored.next().await? {
            for row in compute(move || group.column(1)).await??.numbers {
                let beyond = || damaged(&file.file_path, "it names a row that does not exist");
                *deleted.get_mut(row as usize).ok_or_else(beyond)? = true;
            }
        }
        Ok(deleted)
    }

    /// Adds the deletions to a change whose records have these keys.
    pub(crate) async fn delete_replaced(&self, mut keys: Keys, change: &mut Change) -> Result<()> {
        let replaced = std::mem::take(&mut keys.replaced);
        let mut stale = keys.stale;
        if let Some(new) = change.added.first()
            && replaced.contains(&true)
        {
            change.added.push(self.write_deletions(new, replaced).await?);
            change.operation = "overwrite";
        }
        let keys = Arc::new(keys);
        let manifests = self.manifests().await?;
        for manifest in manifests.iter().filter(|it| it.content == DATA && !keys.by_high.is_empty())
        {
            for living in self.living(manifest, &manifests).await? {
                let mut found = self.rows_of(&keys, &living.file).await?;
                let mut deleted =
                    if found.is_empty() { Vec::new() } else { self.deleted(&living).await? };
                found.retain(|(row, _)| !std::mem::replace(&mut deleted[*row as usize], true));
                if !found.is_empty() {
                    stale =
                        stale.or(found.iter().any(|(_, has_moved)| *has_moved).then_some(MOVED));
                    change.added.push(self.write_deletions(&living.file, deleted).await?);
                    change.removed.extend(living.deletions);
                    change.operation = "overwrite";
                }
            }
        }
        change.mark.stale = change.mark.stale.take().or(stale.map(str::to_owned));
        Ok(())
    }

    /// The positions of a file's rows with these keys, each with whether its key is in another partition now.
    async fn rows_of(&self, keys: &Arc<Keys>, file: &DataFile) -> Result<Vec<(u32, bool)>> {
        let (stored, [high, low, partition]) = (Stored::open(&self.folder, file).await?, COLUMNS);
        let mut found = Vec::new();
        let mut first = 0;
        for group in 0..stored.groups() {
            let highs = stored.numbers(group, high).await?;
            let keys = keys.clone();
            let rows = highs.len();
            let look_up =
                move |(row, high)| keys.by_high.get(&high).map(|it| (row, it.low, it.partition));
            let likely: Vec<(usize, _, _)> =
                compute(|| highs.into_iter().enumerate().filter_map(look_up).collect()).await?;
            if !likely.is_empty() {
                let lows = stored.numbers(group, low).await?;
                let partitions = stored.numbers(group, partition).await?;
                let certain = likely.into_iter().filter(|(row, low, _)| lows[*row] == *low);
                found.extend(certain.map(|(row, _, now)| {
                    ((first + row) as u32, partitions[row] != i64::from(now))
                }));
            }
            first += rows;
        }
        Ok(found)
    }

    async fn write_deletions(&self, of: &DataFile, deleted: Vec<bool>) -> Result<DataFile> {
        let path = of.file_path.clone();
        let writing = compute(move || -> Result<FileWriter> {
            let mut file = FileWriter::new(of_deletions([PATH_ID, POSITION_ID])?)?;
            let plan = Plan::new(&file.schema(), &[(PATH_ID, 0), (POSITION_ID, 1)].into());
            for (position, _) in (0..).zip(deleted).filter(|(_, is_deleted)| *is_deleted) {
                let row =
                    Cell::Items(vec![Cell::Bytes(path.as_bytes().into()), Cell::Long(position)]);
                file.push(&plan, &row, plan.cost(&row))?;
            }
            Ok(file)
        });
        let mut file = writing.await??;
        let mut upload = None;
        self.folder.upload(&mut upload, self.mark.sequence, &mut file).await?;
        let written = upload.expect("it has just begun").finish(file).await?;
        // By equal bounds, readers know the one file to which it applies.
        let bounds = vec![OfColumn { key: PATH_ID, value: bound(of.file_path.as_bytes()) }];
        Ok(DataFile {
            content: DELETES,
            lower_bounds: bounds.clone(),
            upper_bounds: bounds,
            ..written
        })
    }
}
