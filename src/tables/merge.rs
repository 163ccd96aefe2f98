//! Merges the writer's small files and manifests. Eight of about the same size become one, so a row is rewritten only
//! a few times. A file is also rewritten when a third of its rows is deleted.

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::Semaphore;

use crate::Result;
use crate::actor::compute;
use crate::catalog::Entries;
use crate::columns::file::FileWriter;
use crate::commit::{Change, Moment};
use crate::iceberg::manifest::{DATA, Manifest};
use crate::last::Living;
use crate::stored::{Damaged, Stored, damaged};
use crate::table::{MERGES, Table, is_own};
use vltava_protocol::tables::file_name;

const FILES: usize = 8;
/// The upper ends of the classes of size. Larger files stay.
const CLASS_BYTES: [i64; 4] = [32 << 10, 256 << 10, 2 << 20, 16 << 20];
/// The same for manifests, in files.
const CLASS_FILES: [usize; 4] = [2, 16, 128, 1_024];
/// Rows that compress very well must not make a merge endless.
const ROWS_MAX: i64 = 4_000_000;

/// The first eight things of one class.
fn full_class<T, C: Ord>(all: Vec<T>, class_of: impl Fn(&T) -> Option<C>) -> Option<Vec<T>> {
    let mut classes: BTreeMap<C, Vec<T>> = BTreeMap::new();
    all.into_iter().find_map(|one| {
        let class = classes.entry(class_of(&one)?).or_default();
        class.push(one);
        (class.len() == FILES).then(|| std::mem::take(class))
    })
}

/// The next files to merge, which have the same columns.
fn choose(mut open: Vec<Living>, all: &[Manifest]) -> Option<Vec<Living>> {
    let is_sparse =
        |it: &Living| it.deletions.iter().any(|its| its.record_count * 3 >= it.file.record_count);
    if let Some(at) = open.iter().position(is_sparse) {
        return Some(vec![open.swap_remove(at)]);
    }
    // Rows that another engine has deleted would return in the new file.
    let deletions = all
        .iter()
        .filter(|it| it.content != DATA && !is_own(it))
        .map(|it| it.sequence_number)
        .max();
    open.retain(|it| it.sequence > deletions && it.file.record_count <= ROWS_MAX);
    full_class(open, |Living { file, .. }| {
        let size = CLASS_BYTES.iter().find(|end| file.file_size_in_bytes < **end)?;
        Some((size, file_name(&file.file_path).split('.').nth(1).map(str::to_owned)))
    })
}

impl<E: Entries> Table<'_, E> {
    /// Merges until nothing is due, with one of the `buffers`. It leaves out the `damaged` files, and adds to them.
    pub(crate) async fn merge(
        &mut self,
        buffers: &Semaphore,
        damaged: &mut BTreeSet<String>,
        at: impl Fn() -> Moment,
    ) -> Result<()> {
        while !self.metadata.is_off(MERGES) {
            let mut others = self.manifests().await?;
            let Some(place) = self.open_among(&others, DATA, self.day(at().now)) else { break };
            let mut open = self.living(&others.remove(place), &others).await?;
            damaged.retain(|url| open.iter().any(|it| it.file.file_path == *url));
            open.retain(|it| !damaged.contains(&it.file.file_path));
            let files = choose(open, &others);
            others.retain(|it| is_own(it) && it.content == DATA);
            others.reverse();
            let manifests =
                full_class(others, |it| CLASS_FILES.iter().find(|end| it.living() <= **end));
            if files.is_none() && manifests.is_none() {
                break;
            }
            let _buffer = buffers.acquire().await?;
            let change = match files {
                Some(files) => self.rewrite(files, &[]).await.inspect_err(|failure| {
                    damaged.extend(failure.downcast_ref::<Damaged>().map(|it| it.url.clone()));
                })?,
                None => {
                    let manifests =
                        manifests.into_iter().flatten().map(|it| it.manifest_path).collect();
                    Change { manifests, ..self.no_change() }
                }
            };
            self.commit(&change, at()).await?;
        }
        Ok(())
    }

    /// The change that replaces files by one without their deleted rows. A single one also loses those `erased`.
    pub(crate) async fn rewrite(&self, files: Vec<Living>, erased: &[bool]) -> Result<Change> {
        let mut merged = None::<FileWriter>;
        let mut upload = None;
        let mut change = self.no_change();
        let mut rows = 0;
        for living in files {
            let mut dropped = self.deleted(&living).await?;
            dropped.iter_mut().zip(erased).for_each(|(one, is_erased)| *one |= is_erased);
            let kept = dropped.iter().filter(|it| !**it).count();
            let mut stored = Stored::open(&self.folder, &living.file).await?;
            while kept > 0
                && let Some(group) = stored.next().await?
            {
                let schema = group.schema().root_schema_ptr();
                let dropped = dropped[group.rows.clone()].to_vec();
                let mut file = merged.map_or_else(|| FileWriter::new(schema.clone()), Ok)?;
                if file.schema() != schema {
                    return Err(damaged(
                        &living.file.file_path,
                        "it has other columns than its name says",
                    ));
                }
                file = compute(move || file.copy(|at| group.column(at), &dropped).map(|()| file))
                    .await??;
                self.folder.upload(&mut upload, self.mark.sequence, &mut file).await?;
                merged = Some(file);
            }
            rows += kept as i64;
            change.removed.extend([living.file].into_iter().chain(living.deletions));
        }
        if let Some((upload, merged)) = upload.zip(merged) {
            change.added.push(upload.finish(merged).await?.in_day(change.removed[0].day()));
        }
        if change.added.first().map_or(0, |it| it.record_count) != rows {
            return Err("the files to merge have other rows than their manifest says".into());
        }
        Ok(change)
    }
}
