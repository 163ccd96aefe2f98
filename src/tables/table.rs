//! One version of a table, and the commit that leads to the next.
//!
//! The writer's newest files are in one open manifest, which each commit writes again. A full one stays as it is. So a
//! snapshot has few manifests, and none has to be merged.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::Result;
use crate::catalog::{Catalog, Entries, UNKNOWN_COMMIT};
use crate::columns::layout::Layout;
use crate::folder::{Folder, data_files};
use crate::iceberg::manifest::{self, ADDED, DELETED, DataFile, EXISTING, Listed, Manifest};
use crate::iceberg::metadata::{Commit, Metadata, Properties, Snapshot};
use crate::mark::Mark;
use crate::rows::kafka_member;
use vltava_protocol::json::{encode, has_all};
use vltava_protocol::random::entropy;
use vltava_protocol::tables::{Entry, sequence_in};
use vltava_protocol::types::Millis;
use vltava_schemas::framing::show_guid;

/// The properties with the [`Mark`], and with the keys of the [`Layout`].
const MARK: &str = "vltava.progress";
const KEYS: &str = "vltava.columns";
/// The property that leaves all rewriting to another engine, whose commits would fail beside ours.
const MERGES: &str = "vltava.merge.enabled";
const FORMAT_VERSION: i32 = 2;
const MANIFEST_FILES_MAX: usize = 128;

/// The time of a commit.
#[derive(Clone, Copy)]
pub(crate) struct Moment {
    pub(crate) now: Millis,
    /// The time by which things expire; none while nothing may be deleted.
    pub(crate) expiry: Option<Millis>,
}

/// The content of a commit.
#[derive(Clone)]
pub(crate) struct Change {
    /// Iceberg's name for its kind.
    pub(crate) operation: &'static str,
    pub(crate) mark: Mark,
    pub(crate) layout: Layout,
    pub(crate) added: Option<DataFile>,
    /// Files of the open manifest.
    pub(crate) removed: Vec<DataFile>,
    /// The ids of snapshots.
    pub(crate) expired: Vec<i64>,
}

pub(crate) struct Table<'a, E> {
    catalog: &'a Catalog<E>,
    name: String,
    pub(crate) entry: Entry,
    pub(crate) folder: Folder,
    pub(crate) metadata: Metadata,
    pub(crate) mark: Mark,
    pub(crate) layout: Layout,
}

impl<'a, E: Entries> Table<'a, E> {
    /// Reads the table of an entry, after creating it if need be.
    pub(crate) async fn open(catalog: &'a Catalog<E>, name: &str, now: Millis) -> Result<Self> {
        let entry = || catalog.entries.get(name).ok_or("it was dropped");
        if let reserved @ Entry { metadata: None, .. } = entry()? {
            catalog.create(name, &reserved, &first_metadata(&reserved, now)?).await?;
        }
        let entry = entry()?;
        let metadata = catalog.load(name, &entry).await?;
        let mark: Mark = property(&metadata, MARK)?;
        check(&entry, &metadata, &mark)?;
        let schema = metadata.schemas.iter().find(|it| it.schema_id == metadata.current_schema_id);
        let layout = Layout {
            schema: schema.ok_or("its metadata lacks the current schema")?.clone(),
            last_id: metadata.last_column_id,
            keys: property(&metadata, KEYS)?,
        };
        let folder = catalog.folder(&entry);
        Ok(Self { catalog, name: name.to_owned(), entry, folder, metadata, mark, layout })
    }

    /// A commit that leaves all rows as they are.
    pub(crate) fn no_change(&self) -> Change {
        Change {
            operation: "replace",
            mark: self.mark.clone(),
            layout: self.layout.clone(),
            added: None,
            removed: Vec::new(),
            expired: Vec::new(),
        }
    }

    /// The manifests of the current snapshot.
    pub(crate) async fn manifests(&self) -> Result<Vec<Manifest>> {
        let Some(current) = self.metadata.current() else { return Ok(Vec::new()) };
        let mut all = self.folder.manifests(current).await?;
        all.retain(|manifest| manifest.living() > 0);
        Ok(all)
    }

    /// Takes the open manifest out of `manifests`, and returns its files.
    pub(crate) async fn take_open(&self, manifests: &mut Vec<Manifest>) -> Result<Vec<Listed>> {
        let is_open = |it: &Manifest| {
            sequence_in(&it.manifest_path).is_some()
                && it.living() < MANIFEST_FILES_MAX
                && !self.metadata.is_off(MERGES)
        };
        let Some(at) = manifests.iter().position(is_open) else { return Ok(Vec::new()) };
        let files = self.folder.files(&manifests.remove(at)).await?.into_iter();
        let living = files.filter(|file| file.status != DELETED);
        Ok(living.map(|file| Listed { status: EXISTING, ..file }).collect())
    }

    /// Commits a change of this version, and reads the table again. After a failure the commit may have happened.
    pub(crate) async fn commit(&mut self, change: &Change, at: Moment) -> Result<()> {
        let commit = self.prepare(change, at.now).await?;
        self.catalog.commit(&self.name, &self.entry, &self.metadata, &commit).await?;
        let next = Self::open(self.catalog, &self.name, at.now).await?;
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

    pub(crate) fn has_metadata_file(&self, url: &str) -> bool {
        let earlier = self.metadata.metadata_log.iter().map(|it| &it.metadata_file);
        earlier.chain(&self.entry.metadata).any(|known| known == url)
    }

    /// Writes the manifest and the list of the next snapshot.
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
        if let Some(added) = &change.added {
            let mut files = self.take_open(&mut manifests).await?;
            for removed in &change.removed {
                let file = files.iter_mut().find(|it| it.data_file.file_path == removed.file_path);
                let file = file.ok_or("a file that was merged has left the table")?;
                (file.status, file.snapshot_id) = (DELETED, Some(snapshot_id));
            }
            files.push(Listed {
                status: ADDED,
                snapshot_id: Some(snapshot_id),
                sequence_number: Some(sequence),
                file_sequence_number: Some(sequence),
                data_file: added.clone(),
            });
            let url = self.folder.new_url(self.mark.sequence, ".avro");
            let (open, bytes) = Manifest::write(url, (snapshot_id, sequence), &schema, &files)?;
            self.folder.put(&open.manifest_path, bytes).await?;
            manifests.insert(0, open);
        }
        let manifest_list = self.folder.new_url(self.mark.sequence, ".list.avro");
        self.folder.put(&manifest_list, manifest::write_list(&manifests)?).await?;
        let parent = self.metadata.current();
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
            properties: properties(&Mark { sequence, ..change.mark.clone() }, &change.layout),
            expired: change.expired.clone(),
        })
    }
}

/// Refuses a table whose rows may not be those that its mark stands for.
fn check(entry: &Entry, metadata: &Metadata, mark: &Mark) -> Result<()> {
    if mark.folder != entry.folder {
        return Err("another table has its name in the catalog".into());
    }
    if entry.claimed.is_some_and(|claimed| claimed < mark.sequence) {
        return Err(format!("the catalog {UNKNOWN_COMMIT}").into());
    }
    if metadata.format_version != FORMAT_VERSION {
        let version = metadata.format_version;
        return Err(
            format!("it has the format version {version}, and only 2 can be written").into()
        );
    }
    let history = metadata.history();
    let has_last_commit = match history.iter().find(|it| it.sequence_number <= mark.sequence) {
        Some(snapshot) => snapshot.sequence_number == mark.sequence,
        None => {
            mark.sequence == 0 || history.last().is_some_and(|it| it.parent_snapshot_id.is_some())
        }
    };
    if !has_last_commit {
        let sequence = mark.sequence;
        return Err(format!(
            "it was rolled back, and lacks the snapshot with the sequence number {sequence}"
        )
        .into());
    }
    Ok(())
}

/// Each commit writes the property again, so it must have no field that would be lost.
fn property<T: Serialize + DeserializeOwned>(metadata: &Metadata, name: &str) -> Result<T> {
    let text = metadata.properties.get(name).map_or("", String::as_str);
    let value = serde_json::from_str(text)
        .map_err(|_| format!("its property {name} is missing, or was changed"))?;
    match has_all(encode(&value).as_bytes(), text.as_bytes()) {
        true => Ok(value),
        false => Err(format!("a later release has written its property {name}").into()),
    }
}

fn properties(mark: &Mark, layout: &Layout) -> Properties {
    let both = [(MARK, json!(mark)), (KEYS, json!(layout.keys))];
    both.map(|(name, value)| (name.to_owned(), value.to_string())).into()
}

/// A catalog gives the first columns ids of its own, so they get their keys only with the first rows.
fn first_metadata(entry: &Entry, now: Millis) -> Result<Metadata> {
    let (layout, _) = Layout::default().with(&[kafka_member()])?;
    let mark = Mark { folder: entry.folder.clone(), ..Mark::default() };
    Ok(Metadata {
        format_version: FORMAT_VERSION,
        table_uuid: show_guid(&entropy()),
        location: entry.folder.clone(),
        last_updated_ms: now,
        last_column_id: layout.last_id,
        schemas: vec![layout.schema],
        properties: properties(&mark, &Layout::default()),
        ..Metadata::default()
    })
}

fn summary(parent: Option<&Snapshot>, change: &Change, manifests: &[Manifest]) -> Properties {
    let sum = |files: &[DataFile], of: fn(&DataFile) -> i64| files.iter().map(of).sum::<i64>();
    let growth = |of| sum(change.added.as_slice(), of) - sum(&change.removed, of);
    let total = |name, growth: i64| {
        (name, parent.map_or(Some(0), |it| it.figure(name)).map(|it| it.saturating_add(growth)))
    };
    let figures = [
        ("added-data-files", Some(change.added.is_some().into())),
        ("added-records", change.added.as_ref().map(|it| it.record_count)),
        ("total-data-files", Some(data_files(manifests))),
        total("total-records", growth(|it| it.record_count)),
        total("total-files-size", growth(|it| it.file_size_in_bytes)),
        total("total-delete-files", 0),
        total("total-position-deletes", 0),
        total("total-equality-deletes", 0),
    ];
    let known =
        figures.into_iter().filter_map(|(name, it)| Some((name.to_owned(), it?.to_string())));
    known.chain([("operation".to_owned(), change.operation.to_owned())]).collect()
}
