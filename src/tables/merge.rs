//! Merges the writer's small data files and manifests. Eight of about the same size become one, so
//! a row is rewritten only a few times. A file is also rewritten once a third of its rows are
//! deleted.

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::Semaphore;

use crate::Result;
use crate::actor::compute;
use crate::catalog::Entries;
use crate::columns::file::FileWriter;
use crate::commit::{Change, Moment};
use crate::iceberg::manifest::{DATA, Manifest};
use crate::last::LiveDataFile;
use crate::stored::{Damaged, Stored, damaged};
use crate::table::{MERGE_ENABLED, Table, is_own};
use vltava_protocol::tables::file_name;

/// The number of files or manifests that are merged at once.
const FILES: usize = 8;
/// The upper ends of the size classes of data files. Larger files are not merged.
const CLASS_BYTES: [i64; 4] = [32 << 10, 256 << 10, 2 << 20, 16 << 20];
/// The upper ends of the size classes of manifests, as numbers of files.
const CLASS_FILES: [usize; 4] = [2, 16, 128, 1_024];
/// Rows that compress very well must not make a merge endless.
const ROWS_MAX: i64 = 4_000_000;

/// Returns the first [`FILES`] items that are in the same class, if any class has so many. Items
/// without a class are ignored.
fn find_full_class<T, C: Ord>(items: Vec<T>, class_of: impl Fn(&T) -> Option<C>) -> Option<Vec<T>> {
    let mut classes: BTreeMap<C, Vec<T>> = BTreeMap::new();
    for item in items {
        let Some(class) = class_of(&item) else { continue };
        let members = classes.entry(class).or_default();
        members.push(item);
        if members.len() == FILES {
            return Some(std::mem::take(members));
        }
    }
    None
}

/// Chooses which of the data files `candidates` to rewrite next: a single file of which a third is
/// deleted, or else [`FILES`] files of one size class that have the same columns. Returns `None` if
/// nothing is due. `manifests` are the snapshot's other manifests.
fn choose_files(
    mut candidates: Vec<LiveDataFile>,
    manifests: &[Manifest],
) -> Option<Vec<LiveDataFile>> {
    let sparse = candidates.iter().position(|live| {
        live.deletions.iter().any(|deletions| deletions.record_count * 3 >= live.file.record_count)
    });
    if let Some(index) = sparse {
        return Some(vec![candidates.swap_remove(index)]);
    }

    // Leave out the files that are older than another engine's deletions, because the deleted rows
    // would return in the new file. Also leave out those with very many rows, which compress well
    // but would make a merge endless.
    let last_foreign_deletion = manifests
        .iter()
        .filter(|manifest| manifest.content != DATA && !is_own(manifest))
        .map(|manifest| manifest.sequence_number)
        .max();
    candidates
        .retain(|live| live.sequence > last_foreign_deletion && live.file.record_count <= ROWS_MAX);

    // A file's class is its range of sizes together with its columns. A file beyond the last range
    // has no class, and is not merged.
    find_full_class(candidates, |LiveDataFile { file, .. }| {
        let size = CLASS_BYTES.iter().find(|end| file.file_size_in_bytes < **end)?;
        // The second part of a file's name stands for its columns.
        let columns = file_name(&file.file_path).split('.').nth(1).map(str::to_owned);
        Some((size, columns))
    })
}

impl<E: Entries> Table<'_, E> {
    /// Merges data files and manifests, with a commit for each merge, until none is due.
    ///
    /// Each merge takes one of the `buffers`. `damaged` has the URLs of files that cannot be read:
    /// they are left out, and any further such file is added.
    pub(crate) async fn merge(
        &mut self,
        buffers: &Semaphore,
        damaged: &mut BTreeSet<String>,
        moment: impl Fn() -> Moment,
    ) -> Result<()> {
        // The table's property `vltava.merge.enabled=false` leaves all merging to another engine.
        while !self.metadata.is_off(MERGE_ENABLED) {
            // Only the files of the manifest that still takes new files are merged.
            let mut other_manifests = self.manifests().await?;
            let Some(index) =
                self.find_open_manifest(&other_manifests, DATA, self.day(moment().now))
            else {
                break;
            };
            let open_manifest = other_manifests.remove(index);
            let mut candidates = self.live_files(&open_manifest, &other_manifests).await?;
            // Forget the damaged files that have left the manifest, and skip the others.
            damaged.retain(|url| candidates.iter().any(|live| live.file.file_path == *url));
            candidates.retain(|live| !damaged.contains(&live.file.file_path));
            let files_to_merge = choose_files(candidates, &other_manifests);

            // Of the other manifests, the writer's own with data may be merged, the oldest first.
            // That is due when eight of them have about the same number of live files.
            other_manifests.retain(|manifest| is_own(manifest) && manifest.content == DATA);
            other_manifests.reverse();
            let manifests = find_full_class(other_manifests, |manifest| {
                CLASS_FILES.iter().find(|end| manifest.live_file_count() <= **end)
            });
            if files_to_merge.is_none() && manifests.is_none() {
                break;
            }

            let _buffer = buffers.acquire().await?;
            // Data files go first. Manifests are merged only when no files are due.
            let change = match files_to_merge {
                Some(files_to_merge) => {
                    self.rewrite(files_to_merge, &[]).await.inspect_err(|failure| {
                        if let Some(file) = failure.downcast_ref::<Damaged>() {
                            damaged.insert(file.url.clone());
                        }
                    })?
                }
                None => {
                    let manifests = manifests
                        .into_iter()
                        .flatten()
                        .map(|manifest| manifest.manifest_path)
                        .collect();
                    // A commit merges the manifests that its change names.
                    Change { manifests, ..self.no_change() }
                }
            };
            self.commit(&change, moment()).await?;
        }
        Ok(())
    }

    /// Copies `files` into one new file, without their deleted rows, and returns the change that
    /// replaces them by it. No file is written if no row remains.
    ///
    /// `erased` says for each row whether it is left out too. It must be empty unless there is a
    /// single file.
    pub(crate) async fn rewrite(
        &self,
        files: Vec<LiveDataFile>,
        erased: &[bool],
    ) -> Result<Change> {
        // The new file and its upload begin with the first row group that is copied.
        let mut merged = None::<FileWriter>;
        let mut upload = None;
        let mut change = self.no_change();
        let mut expected_rows = 0;

        for live in files {
            let mut dropped = self.deleted(&live).await?;
            for (is_dropped, is_erased) in dropped.iter_mut().zip(erased) {
                *is_dropped |= is_erased;
            }
            let remaining_rows = dropped.iter().filter(|is_dropped| !**is_dropped).count();

            // A file without remaining rows is not copied.
            let mut stored = Stored::open(&self.folder, &live.file).await?;
            while remaining_rows > 0
                && let Some(group) = stored.next().await?
            {
                let schema = group.schema().root_schema_ptr();
                let dropped = dropped[group.rows.clone()].to_vec();
                let mut file = merged.map_or_else(|| FileWriter::new(schema.clone()), Ok)?;
                if file.schema() != schema {
                    return Err(damaged(
                        &live.file.file_path,
                        "its columns differ from those of the other files to merge, although \
                         its name says that they are the same",
                    ));
                }
                // The writer moves to a worker thread for the copy, and comes back.
                file = compute(move || {
                    file.copy(|column| group.column(column), &dropped).map(|()| file)
                })
                .await??;
                self.folder.upload(&mut upload, self.mark.sequence, &mut file).await?;
                merged = Some(file);
            }

            expected_rows += remaining_rows as i64;
            change.removed.extend([live.file].into_iter().chain(live.deletions));
        }

        // The new file goes into the partition (the day) of the first old one.
        if let Some((upload, merged)) = upload.zip(merged) {
            change.added.push(upload.finish(merged).await?.in_day(change.removed[0].day()));
        }
        if change.added.first().map_or(0, |file| file.record_count) != expected_rows {
            return Err(
                "the files to merge have another number of rows than their manifest says".into()
            );
        }
        Ok(change)
    }
}
