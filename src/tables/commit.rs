//! The commit that leads from one version of an Iceberg table to the next.
//!
//! In Iceberg, a *snapshot* has a list of *manifests*, and each manifest lists files. The writer's
//! own state, its *mark*, is stored in the table's properties, and so commits with the rows.
//!
//! The writer's newest files are in one *open* manifest, which each commit writes again, until it
//! is full or its day is over. A table of last values has one manifest of data and one of
//! deletions, which are always open.

use std::collections::BTreeSet;

use crate::Result;
use crate::catalog::Entries;
use crate::columns::layout::Layout;
use crate::folder::data_files;
use crate::iceberg::manifest::{self, ADDED, DATA, DELETED, DELETES, DataFile, Listed, Manifest};
use crate::iceberg::metadata::{Commit, Properties, Snapshot};
use crate::mark::Mark;
use crate::table::{Table, own_properties};
use vltava_protocol::random::entropy;
use vltava_protocol::types::Millis;

/// The time of a commit.
#[derive(Clone, Copy)]
pub(crate) struct Moment {
    /// The wall-clock time.
    pub(crate) now: Millis,
    /// The time by which things expire; none while nothing may be deleted.
    pub(crate) expiry: Option<Millis>,
}

/// The content of a commit.
#[derive(Clone, Default)]
pub(crate) struct Change {
    /// Iceberg's name for the kind of commit: `append`, `overwrite`, `replace` or `delete`.
    pub(crate) operation: &'static str,
    /// The writers' state after the commit.
    pub(crate) mark: Mark,
    /// The table's columns after the commit.
    pub(crate) layout: Layout,
    /// The new files: at most one of data, and any number of deletions.
    pub(crate) added: Vec<DataFile>,
    /// The files that leave the table.
    pub(crate) removed: Vec<DataFile>,
    /// The addresses of the manifests of data that are merged into one, with these changes. If
    /// empty, the open manifest is rewritten.
    pub(crate) manifests: Vec<String>,
    /// The table properties to set.
    pub(crate) properties: Properties,
    /// The ids of the snapshots that expire.
    pub(crate) expired: Vec<i64>,
    /// The names of the branches and tags that expire.
    pub(crate) expired_refs: Vec<String>,
}

impl<E: Entries> Table<'_, E> {
    /// A commit that leaves all rows as they are.
    pub(crate) fn no_change(&self) -> Change {
        let mark = self.mark.clone();
        let layout = self.layout.clone();
        Change { operation: "replace", mark, layout, ..Change::default() }
    }

    /// Commits a change on top of this version, reads the table again, and deletes the metadata
    /// files that have left its log. After a failure the commit may still have happened.
    pub(crate) async fn commit(&mut self, change: &Change, moment: Moment) -> Result<()> {
        let commit = self.prepare(change, moment.now).await?;
        self.catalog.commit(&self.name, &self.entry, &self.metadata, &commit).await?;

        let next = Self::open(self.catalog, &self.name).await?;
        if next.mark.folder != self.mark.folder
            || next.mark.sequence < commit.snapshot.sequence_number
        {
            return Err("the catalog has accepted a commit, and does not show it".into());
        }

        let earlier = std::mem::replace(self, next).metadata.metadata_log;
        if moment.expiry.is_some() && !self.entry.is_external {
            let urls = earlier.into_iter().map(|entry| entry.metadata_file);
            // A file that stays is found by the next expiry, which also reports the reason.
            let _ = self.folder.delete(urls.filter(|url| !self.has_metadata_file(url))).await;
        }
        Ok(())
    }

    /// Writes the manifests and the manifest list of the next snapshot, and returns the commit that
    /// adds it.
    async fn prepare(&self, change: &Change, now: Millis) -> Result<Commit> {
        // A random id that is not negative.
        let snapshot_id = i128::from_be_bytes(entropy()) as i64 & i64::MAX;
        let sequence = self.metadata.last_sequence_number.saturating_add(1);
        // If the columns have changed, the commit adds a schema with a new id.
        let mut schema = change.layout.schema.clone();
        let is_evolved = schema != self.layout.schema;
        if is_evolved {
            let ids = self.metadata.schemas.iter().map(|schema| schema.schema_id);
            schema.schema_id = ids.fold(0, i32::max).saturating_add(1);
        }

        // The new snapshot has the manifests of the current one. Those that the change touches are
        // replaced by one new manifest of deletions, and one of data.
        let mut manifests = self.manifests().await?;
        for content in [DELETES, DATA] {
            let files =
                self.take_files(&mut manifests, content, change, snapshot_id, sequence).await?;
            if !files.is_empty() {
                // The name of each new file has a random part, and the sequence number of the
                // writers' last commit.
                let url = self.folder.new_url(self.mark.sequence, ".avro");
                let (manifest, bytes) =
                    Manifest::write(url, snapshot_id, sequence, &schema, &self.spec, &files)?;
                self.folder.put(&manifest.manifest_path, bytes).await?;
                manifests.insert(0, manifest);
            }
        }

        let manifest_list = self.folder.new_url(self.mark.sequence, ".list.avro");
        self.folder.put(&manifest_list, manifest::write_list(&manifests)?).await?;

        let parent = self.metadata.current();
        let mut properties = change.properties.clone();
        properties
            .extend(own_properties(&Mark { sequence, ..change.mark.clone() }, &change.layout));
        Ok(Commit {
            snapshot: Snapshot {
                snapshot_id,
                parent_snapshot_id: parent.map(|parent| parent.snapshot_id),
                sequence_number: sequence,
                // Iceberg's times must not go back, even if the clock does.
                timestamp_ms: now.max(self.metadata.last_updated_ms),
                manifest_list,
                summary: summary(parent, change, &manifests),
                schema_id: Some(schema.schema_id),
            },
            schema: is_evolved.then_some((schema, change.layout.last_id)),
            properties,
            expired: change.expired.clone(),
            expired_refs: change.expired_refs.clone(),
        })
    }

    /// Takes the manifests that `change` rewrites out of `manifests`, and returns the entries of
    /// the one manifest that replaces them: their files, with the removed ones marked as deleted,
    /// and then the added files. The result is empty if the change has nothing of this `content`
    /// (data or deletions).
    ///
    /// The new snapshot has the id `snapshot_id` and the sequence number `sequence`.
    async fn take_files(
        &self,
        manifests: &mut Vec<Manifest>,
        content: i32,
        change: &Change,
        snapshot_id: i64,
        sequence: i64,
    ) -> Result<Vec<Listed>> {
        let added = change.added.iter().filter(|file| file.content == content);
        let removed = change.removed.iter().filter(|file| file.content == content);
        let mut taken: Vec<_> = manifests
            .extract_if(.., |manifest| {
                manifest.content == content && change.manifests.contains(&manifest.manifest_path)
            })
            .collect();
        // Unless the change names manifests, it rewrites the open one, which still takes new files.
        if taken.is_empty()
            && let Some(file) = added.clone().chain(removed.clone()).next()
            && let Some(index) = self.find_open_manifest(manifests, content, file.day())
        {
            taken.push(manifests.remove(index));
        }

        let mut files = Vec::new();
        for manifest in &taken {
            files.extend(self.files(manifest).await?);
        }

        let mut to_remove: BTreeSet<_> = removed.map(|file| &file.file_path).collect();
        for file in &mut files {
            if to_remove.remove(&file.data_file.file_path) {
                file.status = DELETED;
                file.snapshot_id = Some(snapshot_id);
                // The bounds are values of rows, which may have to be erased.
                file.data_file.lower_bounds = Vec::new();
                file.data_file.upper_bounds = Vec::new();
            }
        }
        if !to_remove.is_empty() {
            return Err("a file that is to be replaced has left the table".into());
        }

        files.extend(added.map(|file| Listed {
            status: ADDED,
            snapshot_id: Some(snapshot_id),
            sequence_number: Some(sequence),
            file_sequence_number: Some(sequence),
            data_file: file.clone(),
        }));
        Ok(files)
    }
}

/// The summary of the snapshot that applies `change` to `parent`, and has these `manifests`. A
/// total that the parent's summary lacks is left out.
fn summary(parent: Option<&Snapshot>, change: &Change, manifests: &[Manifest]) -> Properties {
    // A total is the parent's, plus the `measure` of the added files, minus that of the removed
    // ones.
    let total = |name, measure: fn(&DataFile) -> i64| {
        let growth = sum(&change.added, measure) - sum(&change.removed, measure);
        let before = parent.map_or(Some(0), |parent| parent.figure(name));
        (name, before.map(|before| before.saturating_add(growth)))
    };

    // A commit adds at most one data file.
    let added_data = change.added.iter().find(|file| file.content == DATA);
    let figures = [
        ("added-data-files", Some(added_data.is_some().into())),
        ("added-records", added_data.map(|file| file.record_count)),
        ("added-files-size", Some(sum(&change.added, |file| file.file_size_in_bytes))),
        ("total-data-files", Some(data_files(manifests))),
        total("total-records", |file| if file.content == DATA { file.record_count } else { 0 }),
        total("total-files-size", |file| file.file_size_in_bytes),
        total("total-delete-files", |file| (file.content == DELETES).into()),
        total("total-position-deletes", |file| {
            if file.content == DELETES { file.record_count } else { 0 }
        }),
        total("total-equality-deletes", |_| 0),
    ];

    figures
        .into_iter()
        .filter_map(|(name, value)| Some((name.to_owned(), value?.to_string())))
        .chain([("operation".to_owned(), change.operation.to_owned())])
        .collect()
}

fn sum(files: &[DataFile], measure: fn(&DataFile) -> i64) -> i64 {
    files.iter().map(measure).sum()
}
