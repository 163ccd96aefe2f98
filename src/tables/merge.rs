//! Merges the writer's small files. Eight of about the same size become one, so a row is rewritten only a few times.

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::Semaphore;

use crate::Result;
use crate::actor::compute;
use crate::catalog::Entries;
use crate::columns::file::{Checked, FileWriter};
use crate::folder::about;
use crate::iceberg::manifest::{DATA, DataFile, Listed, Manifest};
use crate::table::{Change, Moment, Table};
use vltava_protocol::tables::file_name;

const FILES: usize = 8;
/// The upper ends of the classes of size. Larger files stay.
const CLASS_BYTES: [i64; 4] = [32 << 10, 256 << 10, 2 << 20, 16 << 20];
/// Rows that compress very well must not make a merge endless.
const ROWS_MAX: i64 = 4_000_000;

/// The next files to merge, if there are enough with the same columns.
fn choose(open: Vec<Listed>, others: &[Manifest]) -> Option<Vec<DataFile>> {
    // Rows that another engine has deleted would return in the new file.
    let deletions =
        others.iter().filter(|it| it.content != DATA).map(|it| it.sequence_number).max();
    let mut classes: BTreeMap<_, Vec<DataFile>> = BTreeMap::new();
    for Listed { data_file: file, .. } in
        open.into_iter().filter(|it| it.sequence_number > deletions)
    {
        let size = CLASS_BYTES.iter().find(|end| file.file_size_in_bytes < **end);
        if size.is_none() || file.record_count > ROWS_MAX {
            continue;
        }
        let fingerprint = file_name(&file.file_path).split('.').nth(1).map(str::to_owned);
        let class = classes.entry((size, fingerprint)).or_default();
        class.push(file);
        if class.len() == FILES {
            return Some(std::mem::take(class));
        }
    }
    None
}

impl<E: Entries> Table<'_, E> {
    /// Merges until no files are due, with one of the `buffers`. It leaves out the `damaged` files, and adds to them.
    pub(crate) async fn merge(
        &mut self,
        buffers: &Semaphore,
        damaged: &mut BTreeSet<String>,
        at: impl Fn() -> Moment,
    ) -> Result<()> {
        loop {
            let mut manifests = self.manifests().await?;
            let mut open = self.take_open(&mut manifests).await?;
            damaged.retain(|url| open.iter().any(|it| it.data_file.file_path == *url));
            open.retain(|it| !damaged.contains(&it.data_file.file_path));
            let Some(removed) = choose(open, &manifests) else { return Ok(()) };
            let buffer = buffers.acquire().await?;
            let added = self.rewrite(&removed, damaged).await?;
            drop(buffer);
            if added.record_count != removed.iter().map(|it| it.record_count).sum::<i64>() {
                return Err("the files to merge have other rows than their manifest says".into());
            }
            self.commit(&Change { added: Some(added), removed, ..self.no_change() }, at()).await?;
        }
    }

    async fn rewrite(
        &self,
        files: &[DataFile],
        damaged: &mut BTreeSet<String>,
    ) -> Result<DataFile> {
        let mut merged: Option<FileWriter> = None;
        let mut upload = None;
        for DataFile { file_path: url, .. } in files {
            let bytes = self.folder.find(url).await?;
            let copying = compute(move || -> Result<FileWriter> {
                let source = Checked::open(bytes.ok_or("the store lacks this file")?)?;
                let mut merged = merged.map_or_else(|| FileWriter::new(source.schema()), Ok)?;
                merged.copy(&source).map(|()| merged)
            });
            let copied = copying.await?.inspect_err(|_| damaged.extend([url.clone()]));
            let mut file = copied.map_err(|failure| about(url, failure))?;
            self.folder.upload(&mut upload, self.mark.sequence, &mut file).await?;
            merged = Some(file);
        }
        let (upload, merged) = upload.zip(merged).ok_or("there are no files to merge")?;
        upload.finish(merged).await
    }
}
