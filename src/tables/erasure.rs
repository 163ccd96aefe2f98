//! Erases rows from an Iceberg table for good, such as a person's data, on an operator's order.
//! Each file that has such a row is replaced by a copy without it, and then all earlier snapshots
//! and files are deleted.
//!
//! An erasure remembers only which files it has searched. So after an interruption, it is finished
//! by ordering it again.

use std::collections::BTreeSet;
use std::sync::Arc;

use regex::bytes::{Regex, RegexBuilder};
use tokio::time::Instant;

use crate::Result;
use crate::actor::compute;
use crate::catalog::Entries;
use crate::columns::layout::Layout;
use crate::commit::{Change, Moment};
use crate::iceberg::manifest::DATA;
use crate::iceberg::schema::Type;
use crate::last::LiveDataFile;
use crate::retention::GC_ENABLED;
use crate::stored::{Group, Stored};
use crate::table::Table;
use vltava_protocol::tables::{METADATA_ENDING, file_name, sequence_in};
use vltava_schemas::typed::{Cell, Scalar};

/// The limit for the compiled form of [`Values::pattern`].
const PATTERN_BYTES_MAX: usize = 32 << 20;

/// The values to erase.
struct Values {
    texts: BTreeSet<Vec<u8>>,
    /// Those of the values that are whole numbers.
    numbers: BTreeSet<i64>,
    /// Finds any of the texts within another text.
    pattern: Regex,
    /// Whether a row is erased if its text merely contains a value.
    containing: bool,
}

impl Values {
    /// Searches a Parquet row group for the values to erase. `columns` has the ids of the columns
    /// to search, and `deleted` says for each row whether it is deleted already.
    ///
    /// Returns for each row whether it must be erased, and the *traces*: the names of all columns,
    /// searched or not, in which a row that stays contains one of the values.
    fn search(
        &self,
        group: &Group,
        columns: &BTreeSet<i32>,
        deleted: &[bool],
    ) -> Result<(Vec<bool>, Vec<String>)> {
        let mut matches = vec![false; group.rows.len()];
        for (index, column) in group.schema().columns().iter().enumerate() {
            if !columns.contains(&column.get_basic_info().id()) {
                continue;
            }
            for (row, _, cell) in group.column(index)?.entries() {
                matches[row] |= self.matches(cell);
            }
        }

        let mut traces = Vec::new();
        for (index, column) in group.schema().columns().iter().enumerate() {
            let has_trace = group.column(index)?.entries().any(|(row, _, cell)| {
                !matches[row]
                    && !deleted[row]
                    && matches!(cell, Cell::Bytes(text) if self.pattern.is_match(&text))
            });
            if has_trace {
                // Name the column as users do, without Parquet's levels for lists and maps.
                let path = column.path().string();
                traces.push(path.replace(".list.element", "").replace(".key_value.value", ""));
            }
        }
        Ok((matches, traces))
    }

    /// Whether a cell has one of the values.
    fn matches(&self, cell: Cell<'_>) -> bool {
        match cell {
            Cell::Bytes(text) if self.containing => self.pattern.is_match(&text),
            Cell::Bytes(text) => self.texts.contains(&*text),
            Cell::Long(number) => self.numbers.contains(&number),
            _ => false,
        }
    }
}

/// Returns the id of the leaf that has the values of the column `id`, also inside of lists and
/// maps, and whether they are numbers. `None` unless they are texts, bytes or whole numbers.
fn leaf_of(id: i32, kind: &Type) -> Option<(i32, bool)> {
    if let Type::List { element_id: id, element: inner, .. }
    | Type::Map { value_id: id, value: inner, .. } = kind
    {
        return leaf_of(*id, inner);
    }

    match kind.scalar()? {
        Scalar::Int | Scalar::Long => Some((id, true)),
        Scalar::String | Scalar::Binary => Some((id, false)),
        _ => None,
    }
}

/// An erasure that is under way.
pub(crate) struct Erasure {
    /// The paths of the columns to search.
    columns: Vec<String>,
    values: Arc<Values>,
    /// Whether rows are really erased, and not only counted.
    executes: bool,
    /// The addresses of the manifests that are done.
    searched_manifests: BTreeSet<String>,
    /// The sequence numbers of the data files that are done. No commit adds two data files.
    searched_files: BTreeSet<Option<i64>>,
    /// The number of rows found so far.
    rows: usize,
    /// The columns in which rows that stay have one of the values.
    traces: BTreeSet<String>,
}

impl Erasure {
    /// Prepares the erasure of the rows that have one of `values` in one of `columns`.
    ///
    /// With `containing`, a text also matches if it merely contains a value. Without `executes`,
    /// the erasure is a dry run, which only counts the rows.
    pub(crate) fn new(
        columns: &[String],
        values: &[String],
        containing: bool,
        executes: bool,
    ) -> Result<Self> {
        if columns.is_empty() || values.is_empty() || values.contains(&String::new()) {
            return Err("an erasure needs a column, and values that are not empty".into());
        }

        // One regular expression finds any of the values within a text.
        let pattern = Vec::from_iter(values.iter().map(|value| regex::escape(value))).join("|");
        let pattern = RegexBuilder::new(&pattern).size_limit(PATTERN_BYTES_MAX).build().map_err(
            |_| "there are too many values for one erasure: divide them among several erasures",
        )?;

        let values = Arc::new(Values {
            texts: values.iter().map(|value| value.clone().into()).collect(),
            numbers: values.iter().filter_map(|value| value.parse().ok()).collect(),
            pattern,
            containing,
        });

        Ok(Self {
            columns: columns.to_vec(),
            values,
            executes,
            searched_manifests: BTreeSet::new(),
            searched_files: BTreeSet::new(),
            rows: 0,
            traces: BTreeSet::new(),
        })
    }

    /// The ids of the leaves of the columns to search. Fails if a column cannot have the values.
    fn column_ids(&self, layout: &Layout) -> Result<BTreeSet<i32>> {
        let mut ids = BTreeSet::new();
        for path in &self.columns {
            let leaves: Option<Vec<_>> =
                layout.find(path).iter().map(|field| leaf_of(field.id, &field.kind)).collect();
            let leaves = leaves.filter(|leaves| !leaves.is_empty()).ok_or_else(|| {
                format!("it has no column {path} of texts, bytes or whole numbers")
            })?;
            if leaves.iter().all(|(_, is_number)| *is_number)
                && self.values.numbers.len() < self.values.texts.len()
            {
                return Err(format!(
                    "the column {path} has whole numbers, but one of the values is not a \
                     whole number"
                )
                .into());
            }
            ids.extend(leaves.iter().map(|(id, _)| id));
        }
        Ok(ids)
    }

    /// Searches file after file, and rewrites those that need it, until the `deadline`. Returns the
    /// report once the erasure is done, and `None` if it must be continued. `moment` gives the time
    /// of a commit.
    pub(crate) async fn advance<E: Entries>(
        &mut self,
        table: &mut Table<'_, E>,
        deadline: Instant,
        moment: impl Fn() -> Moment,
    ) -> Result<Option<String>> {
        loop {
            if table.entry.is_external {
                return Err("it is in another catalog: use DELETE there, rewrite its files and expire its snapshots".into());
            }
            let are_deletions_paused = moment().expiry.is_none();
            if are_deletions_paused || table.metadata.is_off(GC_ENABLED) {
                return Err(format!(
                    "no file may be deleted: deletions are paused, or it has {GC_ENABLED}=false"
                )
                .into());
            }

            let ids = Arc::new(self.column_ids(&table.layout)?);
            let all_manifests = table.manifests().await?;
            let next = all_manifests.iter().find(|manifest| {
                manifest.content == DATA
                    && !self.searched_manifests.contains(&manifest.manifest_path)
            });
            let Some(manifest) = next else { break };

            // Search the manifest's files up to the first one that must be rewritten: each commit
            // replaces only one file. The next round of the outer loop goes on from there.
            let mut change = None;
            for file in table.live_files(manifest, &all_manifests).await? {
                // A sequence number identifies a data file, because no commit adds two.
                if self.searched_files.contains(&file.sequence) {
                    continue;
                }
                if Instant::now() >= deadline {
                    return Ok(None);
                }

                self.searched_files.insert(file.sequence);
                change = self.search(table, file, &ids).await?;
                if change.is_some() {
                    break;
                }
            }

            let manifests = vec![manifest.manifest_path.clone()];
            let Some(change) = change else {
                // No file of this manifest needs rewriting any more.
                self.searched_manifests.extend(manifests);
                continue;
            };
            // The rewritten file will have the next sequence number, and needs no further search.
            self.searched_files.insert(Some(table.metadata.last_sequence_number + 1));
            table.commit(&Change { operation: "overwrite", manifests, ..change }, moment()).await?;
        }

        // Earlier snapshots still have the rows, so delete them with their files.
        if self.executes {
            table.drop_history(moment()).await?;
        }
        Ok(Some(self.report(&table.name, &table.entry.topic)))
    }

    /// Searches `data_file` in the columns with the `ids`, and counts the rows to erase.
    ///
    /// If the erasure is executed and the file needs it, writes a copy without those rows, and
    /// returns the change that puts it in the file's place.
    async fn search<E: Entries>(
        &mut self,
        table: &Table<'_, E>,
        data_file: LiveDataFile,
        ids: &Arc<BTreeSet<i32>>,
    ) -> Result<Option<Change>> {
        let deleted = table.deleted(&data_file).await?;
        let mut erased = Vec::new();
        let mut stored = Stored::open(&table.folder, &data_file.file).await?;
        while let Some(group) = stored.next().await? {
            let values = self.values.clone();
            let ids = ids.clone();
            let deleted = deleted[group.rows.clone()].to_vec();
            let (matches, traces) =
                compute(move || values.search(&group, &ids, &deleted)).await??;
            erased.extend(matches);
            self.traces.extend(traces);
        }

        // Rows that were deleted before are erased too, but are not counted.
        self.rows += erased
            .iter()
            .zip(deleted)
            .filter(|(is_erased, is_deleted)| **is_erased && !is_deleted)
            .count();
        if !self.executes {
            return Ok(None);
        }

        // A row that was replaced by an update is still in its file. It may hold the same person's
        // data under an earlier value, which the search cannot match, so rewrite such files too.
        let has_matches = erased.contains(&true);
        let has_replaced_rows = data_file.deletions.is_some();
        if !has_matches && !has_replaced_rows {
            return Ok(None);
        }

        let change = table.rewrite(vec![data_file], &erased).await?;
        Ok(Some(change))
    }

    /// The text for the operator: what was erased, and where the values may remain.
    fn report(&self, table: &str, topic: &str) -> String {
        let rows =
            format!("{} {} of {table}", self.rows, if self.rows == 1 { "row" } else { "rows" });
        let outcome = if self.executes {
            format!("Erased {rows}. All earlier files and snapshots are gone.")
        } else {
            format!("This would erase {rows}, and all earlier files and snapshots.")
        };

        let mut lines = vec![outcome, "The values may remain in:".to_owned()];
        for column in &self.traces {
            lines.push(format!(
                "  other rows, whose column {column} contains one: see --containing"
            ));
        }
        lines.push(format!("  the topic {topic}, with its mirrors, backups, other tables, and what is kept for undo"));
        lines.push("  the bucket's earlier versions and unfinished uploads\n".to_owned());
        lines.join("\n")
    }
}

impl<E: Entries> Table<'_, E> {
    /// Expires all snapshots, and deletes every file that the new snapshot does not need. Fails
    /// unless a listing afterwards shows that no such file is left.
    async fn drop_history(&mut self, moment: Moment) -> Result<()> {
        let mut change = self.no_change();
        change.expired.extend(self.metadata.snapshots.iter().map(|snapshot| snapshot.snapshot_id));
        // The writers' state (the mark) records up to which sequence number snapshots have expired.
        change.mark.expired = self.metadata.last_sequence_number;
        self.commit(&change, moment).await?;

        // Collect the names of all files that the one remaining snapshot uses.
        let only = match &self.metadata.snapshots[..] {
            [only] if !self.entry.is_external => only,
            _ => return Err(
                "another broker has changed the table during the erasure: order the erasure again"
                    .into(),
            ),
        };
        let mut needed = BTreeSet::<Box<str>>::from([file_name(&only.manifest_list).into()]);
        for manifest in self.manifests().await? {
            needed.insert(file_name(&manifest.manifest_path).into());
            for file in self.files(&manifest).await? {
                needed.insert(file_name(&file.data_file.file_path).into());
            }
        }

        let is_unneeded = |url: &String| {
            // Metadata files and `version-hint.text` have no rows, and stay.
            let has_no_rows =
                [METADATA_ENDING, "version-hint"].iter().any(|part| file_name(url).contains(part));
            // A file's name has the sequence number of the commit that it builds on. One with the
            // present number, or a later one, may belong to a commit that is under way.
            let may_be_uncommitted = sequence_in(url) >= Some(self.mark.sequence);
            !has_no_rows && !may_be_uncommitted && !needed.contains(file_name(url))
        };

        let mut folders = self.folder.list(&format!("{}/data/", self.folder.url)).await?;
        folders.push(self.folder.metadata());
        for folder in folders {
            let listed = self.folder.list(&folder).await?.into_iter();
            // A file without a sequence number is not a writer's. It is reported, but not deleted.
            self.folder
                .delete(listed.filter(|url| is_unneeded(url) && sequence_in(url).is_some()))
                .await?;
            if let Some(url) = self.folder.list(&folder).await?.into_iter().find(is_unneeded) {
                return Err(
                    format!("the rows have left the table, but {url} may still have them").into()
                );
            }
        }
        Ok(())
    }
}
