//! The commit that leads from one version of a table to the next.
//!
//! The writer's newest files are in one open manifest, which each commit writes again, until it is full or its day is
//! over. A table of last values has one manifest of data and one of deletions, which are always open.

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
    pub(crate) now: Millis,
    /// The time by which things expire; none while nothing may be deleted.
    pub(crate) expiry: Option<Millis>,
}

/// The content of a commit.
#[derive(Clone, Default)]
pub(crate) struct Change {
    /// Iceberg's name for its kind.
    pub(crate) operation: &'static str,
    pub(crate) mark: Mark,
    pub(crate) layout: Layout,
    /// At most one file of data, and any of deletions.
    pub(crate) added: Vec<DataFile>,
    pub(crate) removed: Vec<DataFile>,
    /// The addresses of the manifests of data that become one, with these changes. None means the open one.
    pub(crate) manifests: Vec<String>,
    pub(crate) properties: Properties,
    /// The ids of snapshots, and the names of branches and tags.
    pub(crate) expired: Vec<i64>,
    pub(crate) expired_refs: Vec<String>,
}

impl<E: Entries> Table<'_, E> {
    /// A commit that leaves all rows as they are.
    pub(crate) fn no_change(&self) -> Change {
        let mark = self.mark.clone();
        let layout = self.layout.clone();
        Change { operation: "replace", mark, layout, ..Change::default() }
    }

    /// Commits a change of this version, and reads the table again. After a failure the commit may have happened.
    pub(crate) async fn commit(&mut self, change: &Change, at: Moment) -> Result<()> {
        let commit = self.prepare(change, at.now).await?;
        self.catalog.commit(&self.name, &self.entry, &self.metadata, &commit).await?;
        let next = Self::open(self.catalog, &self.name).await?;
        if next.mark.folder != self.mark.folder
            || next.mark.sequence < commit.snapshot.sequence_number
        {
            return Err("the catalog has accepted a commit, and does not show it".into());
        }
        let earlier = std::mem::replace(self, next).metadata.metadata_log;
        if at.expiry.is_some() && !self.entry.is_external {
            let urls = earlier.into_iter().map(|it| it.metadata_file);
            // A file that stays is found by the next expiry, which also reports the reason.
            let _ = self.folder.delete(urls.filter(|url| !self.has_metadata_file(url))).await;
        }
        Ok(())
    }

    /// Writes the manifests and the list of the next snapshot.
    async fn prepare(&self, change: &Change, now: Millis) -> Result<Commit> {
        let snapshot_id = i128::from_be_bytes(entropy()) as i64 & i64::MAX;
        let sequence = self.metadata.last_sequence_number.saturating_add(1);
        let mut schema = change.layout.schema.clone();
        let is_evolved = schema != self.layout.schema;
        if is_evolved {
            let ids = self.metadata.schemas.iter().map(|it| it.schema_id);
            schema.schema_id = ids.fold(0, i32::max).saturating_add(1);
        }
        let mut manifests = self.manifests().await?;
        let numbers = (snapshot_id, sequence);
        for content in [DELETES, DATA] {
            let files = self.take_files(&mut manifests, content, change, numbers).await?;
            if !files.is_empty() {
                let url = self.folder.new_url(self.mark.sequence, ".avro");
                let (new, bytes) = Manifest::write(url, numbers, (&schema, &self.spec), &files)?;
                self.folder.put(&new.manifest_path, bytes).await?;
                manifests.insert(0, new);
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
                parent_snapshot_id: parent.map(|it| it.snapshot_id),
                sequence_number: sequence,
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

    /// Takes those of the `manifests` with this content out that a change touches, and returns their files after it.
    async fn take_files(
        &self,
        manifests: &mut Vec<Manifest>,
        content: i32,
        change: &Change,
        (snapshot_id, sequence): (i64, i64),
    ) -> Result<Vec<Listed>> {
        let [added, removed] = [&change.added, &change.removed]
            .map(|all| all.iter().filter(move |it| it.content == content));
        let is_named = |it: &mut Manifest| {
            it.content == content && change.manifests.contains(&it.manifest_path)
        };
        let mut taken = Vec::from_iter(manifests.extract_if(.., is_named));
        if let Some(file) = added.clone().chain(removed.clone()).next()
            && taken.is_empty()
        {
            taken.extend(
                self.open_among(manifests, content, file.day()).map(|at| manifests.remove(at)),
            );
        }
        let mut files = Vec::new();
        for manifest in &taken {
            files.extend(self.files(manifest).await?);
        }
        let mut removed = BTreeSet::from_iter(removed.map(|it| &it.file_path));
        for file in files.iter_mut().filter(|it| removed.remove(&it.data_file.file_path)) {
            file.status = DELETED;
            file.snapshot_id = Some(snapshot_id);
            // They are values of rows, which may be erased.
            (file.data_file.lower_bounds, file.data_file.upper_bounds) = Default::default();
        }
        if !removed.is_empty() {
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

fn summary(parent: Option<&Snapshot>, change: &Change, manifests: &[Manifest]) -> Properties {
    let sum = |files: &[DataFile], of: fn(&DataFile) -> i64| files.iter().map(of).sum::<i64>();
    let total = |name, of: fn(&DataFile) -> i64| {
        let growth = sum(&change.added, of) - sum(&change.removed, of);
        (name, parent.map_or(Some(0), |it| it.figure(name)).map(|it| it.saturating_add(growth)))
    };
    let added = change.added.iter().find(|it| it.content == DATA);
    let figures = [
        ("added-data-files", Some(added.is_some().into())),
        ("added-records", added.map(|it| it.record_count)),
        ("added-files-size", Some(sum(&change.added, |it| it.file_size_in_bytes))),
        ("total-data-files", Some(data_files(manifests))),
        total("total-records", |it| if it.content == DATA { it.record_count } else { 0 }),
        total("total-files-size", |it| it.file_size_in_bytes),
        total("total-delete-files", |it| (it.content == DELETES).into()),
        total(
            "total-position-deletes",
            |it| if it.content == DELETES { it.record_count } else { 0 },
        ),
        total("total-equality-deletes", |_| 0),
    ];
    let known =
        figures.into_iter().filter_map(|(name, it)| Some((name.to_owned(), it?.to_string())));
    known.chain([("operation".to_owned(), change.operation.to_owned())]).collect()
}
