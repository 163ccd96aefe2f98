//! Remembers which records an erasure has taken out of a table, so that a table that is filled
//! again from the same topic leaves them out, and so does a capture's repair. A note has offsets,
//! timestamps and hashes, and no value.
//!
//! The notes are the files `erased/TOPIC_ID/PARTITION-LAST_OFFSET-RANDOM.json` of the store, so they
//! outlast the table's folder. None is ever changed.

use std::collections::{BTreeMap, HashMap};

use serde::{Deserialize, Serialize};

use crate::Result;
use crate::actor::compute;
use crate::catalog::Entries;
use crate::folder::{Folder, random_name};
use crate::last::{COLUMNS, Identity, PARTITION_COLUMN, identity};
use crate::mark::Kind;
use crate::stored::{Group, Stored};
use crate::table::Table;
use vltava_protocol::json::encode;
use vltava_protocol::tables::file_name;
use vltava_protocol::types::{Millis, Offset, PartitionId, TopicId};
use vltava_protocol::wire::records::Record;
use vltava_schemas::typed::{Cell, Scalar, Shape};

/// The most records in one file, which must be read whole.
const RECORDS_MAX: usize = 100_000;

/// A record whose row is erased.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Noted {
    offset: Offset,
    /// It tells the record from one that has got its offset after an unclean election.
    timestamp: Option<Millis>,
    /// In a table of last values: the hash of its key, whose earlier records are the same person's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key: Option<Identity>,
    /// If the row was its key's last value: the hash of the decoded key, which outlasts a schema's id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    identity: Option<Identity>,
}

/// Erased records, by their partition.
pub(super) type Notes = BTreeMap<PartitionId, Vec<Noted>>;

fn hash(key: &[u8]) -> Identity {
    identity(&Shape::Scalar(Scalar::Binary), &Cell::Bytes(key.into()))
}

/// Reads a column of `group`, and converts its cell in each row. Empty if there is no such column.
fn cells<T>(
    group: &Group,
    path: &str,
    convert: fn(Cell<'_>) -> Option<T>,
) -> Result<Vec<Option<T>>> {
    let columns = group.schema().columns();
    let Some(index) = columns.iter().position(|column| column.path().string() == path) else {
        return Ok(Vec::new());
    };
    let leaf = group.column(index)?;
    Ok(leaf.entries().map(|(_, _, cell)| convert(cell)).collect())
}

fn number(cell: Cell<'_>) -> Option<i64> {
    if let Cell::Long(number) = cell { Some(number) } else { None }
}

fn hashed(cell: Cell<'_>) -> Option<Identity> {
    if let Cell::Bytes(key) = cell { Some(hash(&key)) } else { None }
}

/// Returns the records of the rows in `group` that `are_erased`, with their keys if `has_keys`.
/// `None` if the rows do not tell, because another engine has renamed their columns. Pure.
pub(super) fn records_of(
    group: &Group,
    are_erased: &[bool],
    are_deleted: &[bool],
    has_keys: bool,
) -> Result<Option<Vec<(PartitionId, Noted)>>> {
    let mut records = Vec::new();
    if !are_erased.contains(&true) {
        return Ok(Some(records));
    }

    let partitions = cells(group, PARTITION_COLUMN, number)?;
    let offsets = cells(group, "_kafka.offset", number)?;
    let microseconds = cells(group, "_kafka.timestamp", number)?;
    let keys = if has_keys { cells(group, "_kafka.key", hashed)? } else { Vec::new() };
    let [high_column, low_column, _] = COLUMNS;
    let highs = cells(group, high_column, number)?;
    let lows = cells(group, low_column, number)?;
    for row in (0..are_erased.len()).filter(|row| are_erased[*row]) {
        let at = |column: &[Option<i64>]| column.get(row).copied().flatten();
        let Some((partition, offset)) = at(&partitions).zip(at(&offsets)) else { return Ok(None) };
        let timestamp = at(&microseconds).map(|time| time / 1_000);
        let key = keys.get(row).copied().flatten();
        let is_last_value = key.is_some() && !are_deleted[row];
        let identity = at(&highs).zip(at(&lows)).filter(|_| is_last_value).map(Identity::from);
        records.push((partition as PartitionId, Noted { offset, timestamp, key, identity }));
    }
    Ok(Some(records))
}

/// The erased records that a table has yet to pass, and the erased keys of a table of last values.
#[derive(Debug, Default)]
pub(crate) struct Erased {
    /// Whether rows were ever erased from a table of this topic.
    pub(crate) has_any: bool,
    /// Whether the keys of some of those rows are not known.
    pub(crate) lacks_keys: bool,
    /// The keys whose last values were erased, and whether a later change has given each a row.
    identities: HashMap<Identity, bool>,
    timestamps: HashMap<(PartitionId, Offset), Option<Millis>>,
    /// The last erased offset of each key.
    keys: HashMap<(PartitionId, Identity), Offset>,
}

impl Erased {
    fn add(&mut self, partition: PartitionId, noted: Noted) {
        self.timestamps.insert((partition, noted.offset), noted.timestamp);
        if let Some(key) = noted.key {
            let last = self.keys.entry((partition, key)).or_default();
            *last = noted.offset.max(*last);
        }
    }

    /// Whether the key was erased, and has no row now.
    pub(crate) fn keeps_out(&self, key: Identity) -> bool {
        self.identities.get(&key) == Some(&false)
    }

    /// Notes whether a key has a row now.
    pub(crate) fn follow(&mut self, key: Identity, has_row: bool) {
        if let Some(known) = self.identities.get_mut(&key) {
            *known = has_row;
        }
    }

    /// Whether `record` must get no row.
    pub(crate) fn has(&self, partition: PartitionId, record: &Record<'_>) -> bool {
        if self.timestamps.is_empty() {
            return false;
        }
        if let Some(timestamp) = self.timestamps.get(&(partition, record.offset))
            && timestamp.is_none_or(|time| time == record.timestamp)
        {
            return true;
        }
        if self.keys.is_empty() {
            return false;
        }
        let last = record.key.and_then(|key| self.keys.get(&(partition, hash(key))));
        last.is_some_and(|last| record.offset <= *last)
    }
}

/// The partition and the last offset in the name of a note.
fn parse_name(url: &str) -> Option<(PartitionId, Offset)> {
    let mut parts = file_name(url).strip_suffix(".json")?.split('-');
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

impl<E: Entries> Table<'_, E> {
    fn notes_folder(&self, topic_id: TopicId) -> Folder {
        let lake = self.catalog.lake.clone();
        Folder { url: format!("{}/erased/{topic_id}", lake.url), lake }
    }

    /// Stores the notes of records whose rows are about to be erased.
    pub(super) async fn store_notes(&self, notes: &Notes) -> Result<()> {
        let folder = self.notes_folder(self.entry.topic_id);
        for (partition, records) in notes {
            for chunk in records.chunks(RECORDS_MAX) {
                let last = chunk.iter().map(|noted| noted.offset).max().unwrap_or(0);
                let url = format!("{}/{partition}-{last}-{}.json", folder.url, random_name());
                folder.put(&url, encode(&chunk)).await?;
            }
        }
        Ok(())
    }

    /// Reads the notes of the records that this table has not passed yet, and the erased keys.
    /// `former_ids` are those that its topic had before it was restored.
    pub(crate) async fn read_erased(&self, former_ids: &[TopicId]) -> Result<Erased> {
        let mut erased = Erased::default();
        for topic_id in [&[self.entry.topic_id], former_ids].concat() {
            let folder = self.notes_folder(topic_id);
            for url in folder.list(&format!("{}/", folder.url)).await? {
                let Some((partition, last)) = parse_name(&url) else { continue };
                erased.has_any = true;
                let position = self.mark.positions.get(&partition);
                let lies_ahead = position.is_none_or(|position| position.offset <= last);
                if !lies_ahead && self.mark.kind != Kind::Last {
                    continue;
                }
                for noted in folder.json::<Vec<Noted>>(&url).await? {
                    erased.lacks_keys |= noted.key.is_none();
                    erased.identities.extend(noted.identity.map(|key| (key, false)));
                    if lies_ahead {
                        erased.add(partition, noted);
                    }
                }
            }
        }
        if self.mark.kind == Kind::Last && !erased.identities.is_empty() {
            return self.find_new_rows(erased).await;
        }
        Ok(erased)
    }

    /// Notes which of the `erased` keys have got a row again.
    async fn find_new_rows(&self, mut erased: Erased) -> Result<Erased> {
        let [high_column, low_column, _] = COLUMNS;
        for live in self.all_live_files().await? {
            let mut deleted = self.deleted(&live).await?.into_iter();
            let stored = Stored::open(&self.folder, &live.file).await?;
            for group in 0..stored.groups() {
                let highs = stored.numbers(group, high_column).await?;
                let lows = stored.numbers(group, low_column).await?;
                (erased, deleted) = compute(move || {
                    for (high, low) in highs.into_iter().zip(lows) {
                        if deleted.next() == Some(false) {
                            erased.follow([high, low], true);
                        }
                    }
                    (erased, deleted)
                })
                .await?;
            }
        }
        Ok(erased)
    }
}
