//! Erases rows for good: each file with one is replaced by a copy, and then all earlier snapshots and files go.
//!
//! It remembers only which files it has searched. So one that was interrupted is finished by giving it again.

use std::collections::BTreeSet;
use std::sync::Arc;

use regex::bytes::{Regex, RegexBuilder};
use tokio::time::Instant;

use crate::Result;
use crate::actor::compute;
use crate::catalog::Entries;
use crate::columns::layout::Layout;
use crate::commit::{Change, Moment};
use crate::iceberg::manifest::{DATA, Manifest};
use crate::iceberg::schema::Type;
use crate::last::Living;
use crate::retention::COLLECTS;
use crate::stored::{Group, Stored};
use crate::table::Table;
use vltava_protocol::tables::{METADATA_ENDING, file_name, sequence_in};
use vltava_schemas::typed::{Cell, Scalar};

const PATTERN_BYTES_MAX: usize = 32 << 20;

/// The values to erase.
struct Values {
    texts: BTreeSet<Vec<u8>>,
    numbers: BTreeSet<i64>,
    /// It finds any of the texts within another.
    pattern: Regex,
    containing: bool,
}

impl Values {
    /// For each row of a group, whether one of these columns has a value. And the columns in which other rows have one.
    fn search(
        &self,
        group: &Group,
        columns: &BTreeSet<i32>,
        deleted: &[bool],
    ) -> Result<(Vec<bool>, Vec<String>)> {
        let mut found = vec![false; group.rows.len()];
        let mut traces = Vec::new();
        let all = group.schema().columns().iter().enumerate();
        for (at, _) in all.clone().filter(|(_, it)| columns.contains(&it.get_basic_info().id())) {
            for (row, _, cell) in group.column(at)?.entries() {
                found[row] |= match cell {
                    Cell::Bytes(text) if self.containing => self.pattern.is_match(&text),
                    Cell::Bytes(text) => self.texts.contains(&*text),
                    Cell::Long(number) => self.numbers.contains(&number),
                    _ => false,
                };
            }
        }
        for (at, column) in all {
            let stays = |(row, _, cell): (usize, _, Cell<'_>)| {
                !found[row]
                    && !deleted[row]
                    && matches!(cell, Cell::Bytes(text) if self.pattern.is_match(&text))
            };
            if group.column(at)?.entries().any(stays) {
                traces.push(
                    column
                        .path()
                        .string()
                        .replace(".list.element", "")
                        .replace(".key_value.value", ""),
                );
            }
        }
        Ok((found, traces))
    }
}

/// The id of the values of a column, also in lists and maps, and whether they are numbers.
fn leaf_of(id: i32, kind: &Type) -> Option<(i32, bool)> {
    match (kind, kind.scalar()) {
        (
            Type::List { element_id: id, element: inner, .. }
            | Type::Map { value_id: id, value: inner, .. },
            _,
        ) => leaf_of(*id, inner),
        (_, Some(Scalar::Int | Scalar::Long)) => Some((id, true)),
        (_, Some(Scalar::String | Scalar::Binary)) => Some((id, false)),
        _ => None,
    }
}

pub(crate) struct Erasure {
    columns: Vec<String>,
    values: Arc<Values>,
    executes: bool,
    /// The manifests that are done, and the sequence numbers of such files. No commit adds two.
    manifests: BTreeSet<String>,
    files: BTreeSet<Option<i64>>,
    rows: usize,
    /// The columns in which rows that stay have one of the values.
    traces: BTreeSet<String>,
}

impl Erasure {
    pub(crate) fn new(
        columns: &[String],
        values: &[String],
        containing: bool,
        executes: bool,
    ) -> Result<Self> {
        if columns.is_empty() || values.is_empty() || values.contains(&String::new()) {
            return Err("an erasure needs a column, and values that are not empty".into());
        }
        let pattern = Vec::from_iter(values.iter().map(|it| regex::escape(it))).join("|");
        let pattern = RegexBuilder::new(&pattern).size_limit(PATTERN_BYTES_MAX).build();
        let values = Arc::new(Values {
            texts: values.iter().map(|it| it.clone().into()).collect(),
            numbers: values.iter().filter_map(|it| it.parse().ok()).collect(),
            pattern: pattern.map_err(|_| "there are too many values for one erasure")?,
            containing,
        });
        let (manifests, files, rows, traces) = Default::default();
        Ok(Self { columns: columns.to_vec(), values, executes, manifests, files, rows, traces })
    }

    fn ids(&self, layout: &Layout) -> Result<BTreeSet<i32>> {
        let mut ids = BTreeSet::new();
        for path in &self.columns {
            let leaves: Option<Vec<_>> =
                layout.find(path).iter().map(|it| leaf_of(it.id, &it.kind)).collect();
            let leaves = leaves.filter(|it| !it.is_empty()).ok_or_else(|| {
                format!("it has no column {path} of texts, bytes or whole numbers")
            })?;
            if leaves.iter().all(|(_, is_number)| *is_number)
                && self.values.numbers.len() < self.values.texts.len()
            {
                return Err(
                    format!("{path} has whole numbers, and one of the values is none").into()
                );
            }
            ids.extend(leaves.iter().map(|(id, _)| id));
        }
        Ok(ids)
    }

    /// Goes on until the `deadline`. Returns the report once it is done.
    pub(crate) async fn advance<E: Entries>(
        &mut self,
        table: &mut Table<'_, E>,
        deadline: Instant,
        at: impl Fn() -> Moment,
    ) -> Result<Option<String>> {
        loop {
            if table.entry.is_external {
                return Err("it is in another catalog: use DELETE there, rewrite its files and expire its snapshots".into());
            }
            if at().expiry.is_none() || table.metadata.is_off(COLLECTS) {
                return Err(format!(
                    "no file may be deleted: deletions are paused, or it has {COLLECTS}=false"
                )
                .into());
            }
            let ids = Arc::new(self.ids(&table.layout)?);
            let all = table.manifests().await?;
            let is_due =
                |it: &&Manifest| it.content == DATA && !self.manifests.contains(&it.manifest_path);
            let Some(manifest) = all.iter().find(is_due) else { break };
            let mut change = None;
            for living in table.living(manifest, &all).await? {
                if change.is_none() && !self.files.contains(&living.sequence) {
                    if Instant::now() >= deadline {
                        return Ok(None);
                    }
                    self.files.insert(living.sequence);
                    change = self.search(table, living, &ids).await?;
                }
            }
            let manifests = vec![manifest.manifest_path.clone()];
            let Some(change) = change else {
                self.manifests.extend(manifests);
                continue;
            };
            self.files.insert(Some(table.metadata.last_sequence_number + 1));
            table.commit(&Change { operation: "overwrite", manifests, ..change }, at()).await?;
        }
        if self.executes {
            table.drop_history(at()).await?;
        }
        Ok(Some(self.report(&table.name, &table.entry.topic)))
    }

    async fn search<E: Entries>(
        &mut self,
        table: &Table<'_, E>,
        living: Living,
        ids: &Arc<BTreeSet<i32>>,
    ) -> Result<Option<Change>> {
        let deleted = table.deleted(&living).await?;
        let mut erased = Vec::new();
        let mut stored = Stored::open(&table.folder, &living.file).await?;
        while let Some(group) = stored.next().await? {
            let values = self.values.clone();
            let ids = ids.clone();
            let deleted = deleted[group.rows.clone()].to_vec();
            let (found, traces) = compute(move || values.search(&group, &ids, &deleted)).await??;
            erased.extend(found);
            self.traces.extend(traces);
        }
        self.rows += erased
            .iter()
            .zip(deleted)
            .filter(|(is_erased, is_deleted)| **is_erased && !is_deleted)
            .count();
        // A replaced row may be the same person's, from before the value was changed.
        if self.executes && (erased.contains(&true) || living.deletions.is_some()) {
            table.rewrite(vec![living], &erased).await.map(Some)
        } else {
            Ok(None)
        }
    }

    fn report(&self, table: &str, topic: &str) -> String {
        let rows =
            format!("{} {} of {table}", self.rows, if self.rows == 1 { "row" } else { "rows" });
        let mut lines = vec![match self.executes {
            true => format!("Erased {rows}. All earlier files and snapshots are gone."),
            false => format!("This would erase {rows}, and all earlier files and snapshots."),
        }];
        lines.push("The values may remain in:".to_owned());
        lines.extend(
            self.traces.iter().map(|it| {
                format!("  other rows, whose column {it} contains one: see --containing")
            }),
        );
        lines.push(format!("  the topic {topic}, with its mirrors, backups, other tables, and what is kept for undo"));
        lines.push("  the bucket's earlier versions and unfinished uploads\n".to_owned());
        lines.join("\n")
    }
}

impl<E: Entries> Table<'_, E> {
    /// Expires all snapshots, and deletes every file that a new one does not need. Fails unless a listing shows that.
    async fn drop_history(&mut self, at: Moment) -> Result<()> {
        let mut change = self.no_change();
        change.expired.extend(self.metadata.snapshots.iter().map(|it| it.snapshot_id));
        change.mark.expired = self.metadata.last_sequence_number;
        self.commit(&change, at).await?;
        let ([only], false) = (&self.metadata.snapshots[..], self.entry.is_external) else {
            return Err("another broker has changed it meanwhile".into());
        };
        let name = |url: &str| Box::<str>::from(file_name(url));
        let mut needed = BTreeSet::from([name(&only.manifest_list)]);
        for manifest in self.manifests().await? {
            needed.insert(name(&manifest.manifest_path));
            needed.extend(
                self.files(&manifest).await?.iter().map(|it| name(&it.data_file.file_path)),
            );
        }
        let is_left = |url: &String| {
            let has_no_rows =
                [METADATA_ENDING, "version-hint"].iter().any(|it| file_name(url).contains(it));
            !has_no_rows
                && !needed.contains(file_name(url))
                && sequence_in(url) < Some(self.mark.sequence)
        };
        let mut folders = self.folder.list(&format!("{}/data/", self.folder.url)).await?;
        folders.push(self.folder.metadata());
        for folder in folders {
            let listed = self.folder.list(&folder).await?.into_iter();
            self.folder
                .delete(listed.filter(|url| is_left(url) && sequence_in(url).is_some()))
                .await?;
            if let Some(url) = self.folder.list(&folder).await?.into_iter().find(is_left) {
                return Err(
                    format!("the rows have left the table, but {url} may still have them").into()
                );
            }
        }
        Ok(())
    }
}
