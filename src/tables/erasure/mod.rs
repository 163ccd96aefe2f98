//! Erases rows from an Iceberg table for good, such as a person's data, on an operator's order.
//! Each file that has such a row is replaced by a copy without it, and then all earlier snapshots
//! and files are deleted.
//!
//! The values to erase are stored nowhere. So after an interruption, an erasure is finished by
//! ordering it again. `notes` keeps the erased records out of a table that is filled again.

mod notes;
mod search;

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::time::Instant;

pub(crate) use self::notes::Erased;
use self::notes::Notes;
use self::search::{Targets, Values};
use crate::Result;
use crate::actor::compute;
use crate::catalog::Entries;
use crate::commit::{Change, Moment};
use crate::iceberg::manifest::{DATA, Manifest};
use crate::iceberg::metadata::{MAIN, Properties};
use crate::last::LiveDataFile;
use crate::mark::Kind;
use crate::retention::GC_ENABLED;
use crate::stored::Stored;
use crate::table::{Table, is_own};
use vltava_protocol::tables::{METADATA_ENDING, file_name, sequence_in};

/// The table's property with the time of its last erasure.
pub(crate) const ERASED_AT: &str = "vltava.erased-at";

/// The same time, as long as all erasures of the table have left notes.
const NOTED_AT: &str = "vltava.erased-noted-at";

/// Whether rows were erased from a table with these `properties` that a new filling would bring back.
pub(crate) fn has_unnoted_erasure(properties: &Properties) -> bool {
    properties.get(ERASED_AT) != properties.get(NOTED_AT)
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
    /// Whether each erased row has told which record it was made of.
    is_noted: bool,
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

        Ok(Self {
            columns: columns.to_vec(),
            values: Arc::new(Values::new(values, containing)?),
            executes,
            searched_manifests: BTreeSet::new(),
            searched_files: BTreeSet::new(),
            rows: 0,
            traces: BTreeSet::new(),
            is_noted: true,
        })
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
            let are_deletions_paused = moment().expiry.is_none();
            if are_deletions_paused || table.metadata.is_off(GC_ENABLED) {
                return Err(format!(
                    "no file may be deleted: deletions are paused, or it has {GC_ENABLED}=false"
                )
                .into());
            }

            let targets = Arc::new(self.values.targets(&self.columns, &table.layout)?);
            let all_manifests = table.manifests().await?;
            table.check_only_writer(&all_manifests)?;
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
                change = self.search(table, file, &targets).await?;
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
            table.drop_history(moment(), self.is_noted).await?;
        }
        Ok(Some(self.report(&table.name, &table.entry.topic)))
    }

    /// Searches `data_file` at the `targets`, and counts the rows to erase.
    ///
    /// If the erasure is executed and the file needs it, writes a copy without those rows, and
    /// returns the change that puts it in the file's place.
    async fn search<E: Entries>(
        &mut self,
        table: &Table<'_, E>,
        data_file: LiveDataFile,
        targets: &Arc<Targets>,
    ) -> Result<Option<Change>> {
        let deleted = table.deleted(&data_file).await?;
        let mut erased = Vec::new();
        let mut notes = Notes::new();
        let has_keys = table.mark.kind == Kind::Last;
        let mut stored = Stored::open(&table.folder, &data_file.file).await?;
        while let Some(group) = stored.next().await? {
            let values = self.values.clone();
            let targets = targets.clone();
            let deleted = deleted[group.rows.clone()].to_vec();
            let searching = compute(move || -> Result<_> {
                let (matches, traces) = values.search(&group, &targets, &deleted)?;
                let records = notes::records_of(&group, &matches, &deleted, has_keys)?;
                Ok((matches, traces, records))
            });
            let (matches, traces, records) = searching.await??;
            self.is_noted &= records.is_some();
            for (partition, noted) in records.into_iter().flatten() {
                notes.entry(partition).or_default().push(noted);
            }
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

        // The notes come first: once the rows are gone, nothing tells which records they were.
        table.store_notes(&notes).await?;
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
                "  other rows, whose column {column} contains one, perhaps within another value"
            ));
        }
        lines.push(format!("  the topic {topic}, with its mirrors, backups, other tables, and what is kept for undo"));
        lines.push("  the bucket's earlier versions and unfinished uploads\n".to_owned());
        lines.join("\n")
    }
}

impl<E: Entries> Table<'_, E> {
    /// Fails if another engine has files or snapshots of its own in the table, whose current snapshot
    /// has these `manifests`. That is only possible in a catalog outside of the cluster.
    pub(crate) fn check_only_writer(&self, manifests: &[Manifest]) -> Result<()> {
        if !manifests.iter().all(is_own) {
            let why = "another engine has written files of it: use DELETE there, rewrite its files \
                       and expire its snapshots";
            return Err(why.into());
        }
        if let Some(name) = self.metadata.refs.keys().find(|name| *name != MAIN) {
            let why = format!("its branch or tag {name} would keep the rows: remove that first");
            return Err(why.into());
        }
        Ok(())
    }

    /// Expires all snapshots, and deletes every file that the new snapshot does not need. Fails
    /// unless a listing afterwards shows that no such file is left. `is_noted` says that all rows
    /// of this erasure have notes.
    async fn drop_history(&mut self, moment: Moment, is_noted: bool) -> Result<()> {
        let mut change = self.no_change();
        change.expired.extend(self.metadata.snapshots.iter().map(|snapshot| snapshot.snapshot_id));
        // The writers' state (the mark) records up to which sequence number snapshots have expired.
        change.mark.expired = self.metadata.last_sequence_number;
        change.properties.insert(ERASED_AT.to_owned(), moment.now.to_string());
        if is_noted && !has_unnoted_erasure(&self.metadata.properties) {
            change.properties.insert(NOTED_AT.to_owned(), moment.now.to_string());
        }
        self.commit(&change, moment).await?;

        // Collect the names of all files that the one remaining snapshot uses.
        let [only] = &self.metadata.snapshots[..] else {
            let why = "somebody has changed the table during the erasure: order the erasure again";
            return Err(why.into());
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
