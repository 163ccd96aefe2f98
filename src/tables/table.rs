//! One version of an Iceberg table, and the checks that it passes before a writer builds on it.
//!
//! The table's *entry* in the cluster's metadata says where it is. Its *mark* is the writer's
//! state, such as the offsets that the table has, and is stored in the table's properties. The
//! mark's `sequence` is the sequence number of the writer's last commit.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::catalog::{Catalog, Entries, UNKNOWN_COMMIT};
use crate::columns::layout::Layout;
use crate::folder::Folder;
use crate::iceberg::manifest::{DELETED, EXISTING, Listed, Manifest};
use crate::iceberg::metadata::{Metadata, Properties, Spec};
use crate::iceberg::schema::Field;
use crate::mark::{Kind, Mark};
use crate::retention::DAYS;
use crate::rows::{WRITTEN, own_members};
use crate::{Result, last};
use vltava_protocol::json::{encode, has_all};
use vltava_protocol::random::entropy;
use vltava_protocol::tables::{Entry, sequence_in};
use vltava_protocol::types::{Millis, TopicId};
use vltava_schemas::framing::show_guid;

/// The properties for the [`Mark`]. Only plain tables use the second. Release 0.3.0 knows only that
/// one, so it leaves the other kinds of tables alone.
const MARK: &str = "vltava.state";
const PLAIN_MARK: &str = "vltava.progress";
/// The property with the keys of the [`Layout`].
const KEYS: &str = "vltava.columns";
/// The property that leaves all rewriting to another engine, whose commits would fail beside ours.
pub(crate) const MERGE_ENABLED: &str = "vltava.merge.enabled";
/// Iceberg's property for encrypted tables.
pub(crate) const ENCRYPTION: &str = "encryption.key-id";
pub(crate) const DAY_MS: Millis = 86_400_000;
const FORMAT_VERSION: i32 = 2;
/// A manifest with so many files takes no new ones.
const MANIFEST_FILES_MAX: usize = 128;

/// One version of a table, as it was read from the catalog.
pub(crate) struct Table<'a, E> {
    pub(crate) catalog: &'a Catalog<E>,
    pub(crate) name: String,
    pub(crate) entry: Entry,
    pub(crate) folder: Folder,
    pub(crate) metadata: Metadata,
    pub(crate) mark: Mark,
    pub(crate) layout: Layout,
    /// The spec of the writer's files, which need not be the default.
    pub(crate) spec: Spec,
}

/// Whether one of our writers has made this manifest. Those of other engines have fields that a
/// copy would lose.
pub(crate) fn is_own(manifest: &Manifest) -> bool {
    sequence_in(&manifest.manifest_path).is_some()
}

impl<'a, E: Entries> Table<'a, E> {
    /// Like [`Self::open`], after creating the table if its entry has only reserved the name.
    /// `former_ids` are those that its topic had before it was restored.
    pub(crate) async fn begin(
        catalog: &'a Catalog<E>,
        name: &str,
        kind: Kind,
        former_ids: &[TopicId],
        now: Millis,
    ) -> Result<Self> {
        if let Some(reserved @ Entry { metadata: None, .. }) = catalog.entries.get(name) {
            let topic_ids = [&[reserved.topic_id], former_ids].concat();
            let kept = catalog.kept_properties(&topic_ids).await?;

            let mut first = first_metadata(&reserved, kind, now)?;
            first.properties.extend(kept.clone());
            if kind == Kind::Last {
                // The rows of such a table do not expire.
                first.properties.remove(DAYS);
            }
            catalog.create(name, &reserved, &first).await?;

            if !kept.is_empty() {
                catalog.forget_kept_properties(&topic_ids).await?;
            }
        }
        Self::open(catalog, name).await
    }

    /// Reads the current version of a table. Fails if a writer cannot safely build on it.
    pub(crate) async fn open(catalog: &'a Catalog<E>, name: &str) -> Result<Self> {
        // This also finishes a move to another catalog, if one has begun.
        let entry = catalog.settled_entry(name).await?;
        let metadata = catalog.load(name, &entry).await?;
        let mark = mark_in(&metadata)?;
        check_history(&entry, &metadata, &mark)?;

        let schema =
            metadata.schemas.iter().find(|schema| schema.schema_id == metadata.current_schema_id);
        let layout = Layout {
            schema: schema.ok_or("its metadata lacks the current schema")?.clone(),
            last_id: metadata.last_column_id,
            keys: property(&metadata, KEYS)?,
        };
        let expected_spec = partition_spec(&layout, mark.kind)?;
        let spec = metadata
            .partition_specs
            .iter()
            .find(|spec| spec.is_like(&expected_spec))
            .ok_or("it no longer has the partition spec with which it began")?
            .clone();

        let name = name.to_owned();
        let folder = catalog.folder(&entry);
        let table = Self { catalog, name, entry, folder, metadata, mark, layout, spec };
        // Fail if another engine has made a change that the writer's files would violate.
        match table.obstacle() {
            Some(why) => Err(why.into()),
            None => Ok(table),
        }
    }

    /// Describes a change by another engine that the writer's files would violate, if there is one.
    fn obstacle(&self) -> Option<String> {
        let Metadata { format_version: version, location, properties, .. } = &self.metadata;
        if *version != FORMAT_VERSION {
            Some(format!("it has the format version {version}, and only 2 can be written"))
        } else if let Some(name) = find_required(&self.layout.schema.fields) {
            Some(format!("its column {name} is required, and a record may have no value for it"))
        } else if properties.contains_key(ENCRYPTION) {
            Some(format!("it has the property {ENCRYPTION}, and the writer cannot encrypt"))
        } else if self.mark.kind != Kind::Plain && !self.folder.contains(&format!("{location}/")) {
            Some(format!("its catalog has it at {location}, and not at {}", self.folder.url))
        } else if self.mark.kind == Kind::Last {
            let path = last::COLUMNS.iter().find(|path| self.layout.find(path).is_empty())?;
            Some(format!("its column {path} is gone"))
        } else {
            None
        }
    }

    /// Reads the manifests of the current snapshot, without those that have no live file.
    pub(crate) async fn manifests(&self) -> Result<Vec<Manifest>> {
        let Some(current) = self.metadata.current() else { return Ok(Vec::new()) };
        let mut manifests = self.folder.manifests(current).await?;
        manifests.retain(|manifest| manifest.live_file_count() > 0);
        if self.mark.kind == Kind::Last && !manifests.iter().all(is_own) {
            let why = "another engine has changed the files of this table of last values";
            return Err(format!(
                "{why}: roll it back to the sequence number {}",
                self.mark.sequence
            )
            .into());
        }
        Ok(manifests)
    }

    /// The day, and so the partition, of the rows that are written at `now`. `None` unless the
    /// table is partitioned by day.
    pub(crate) fn day(&self, now: Millis) -> Option<i32> {
        (self.mark.kind == Kind::Daily).then_some(now.div_euclid(DAY_MS) as i32)
    }

    /// Returns the index of the manifest that takes new files with this `content` and this `day`.
    pub(crate) fn find_open_manifest(
        &self,
        manifests: &[Manifest],
        content: i32,
        day: Option<i32>,
    ) -> Option<usize> {
        manifests.iter().position(|manifest| {
            let has_room = manifest.live_file_count() < MANIFEST_FILES_MAX
                && !self.metadata.is_off(MERGE_ENABLED);
            is_own(manifest)
                && manifest.content == content
                && manifest.days() == [day; 2]
                && (has_room || self.mark.kind == Kind::Last)
        })
    }

    /// Reads the live files of one of the writer's manifests. They all get the status `EXISTING`.
    pub(crate) async fn files(&self, manifest: &Manifest) -> Result<Vec<Listed>> {
        let live =
            self.folder.files(manifest).await?.into_iter().filter(|file| file.status != DELETED);
        Ok(live.map(|file| Listed { status: EXISTING, ..file }).collect())
    }

    /// Whether `url` is the current metadata file, or an earlier one that the metadata still lists.
    pub(crate) fn has_metadata_file(&self, url: &str) -> bool {
        let earlier = self.metadata.metadata_log.iter().map(|logged| &logged.metadata_file);
        earlier.chain(&self.entry.metadata).any(|file| file == url)
    }

    /// The number of rows, if that is known.
    pub(crate) fn rows(&self) -> Option<i64> {
        let Some(current) = self.metadata.current() else { return Some(0) };
        let deleted = if self.mark.kind == Kind::Last {
            current.figure("total-position-deletes").unwrap_or(0)
        } else {
            0
        };
        Some(current.figure("total-records")?.saturating_sub(deleted))
    }
}

/// Returns the name of the first required field, at any depth.
fn find_required(fields: &[Field]) -> Option<&str> {
    fields.iter().find_map(|field| {
        if field.required { Some(&*field.name) } else { find_required(field.kind.fields()) }
    })
}

/// The partition spec for the writer's files: by the day of [`WRITTEN`] in a daily table, and
/// without partitions in any other.
fn partition_spec(layout: &Layout, kind: Kind) -> Result<Spec> {
    // The column's key finds it even after a rename. It has no key before the first rows.
    let is_written = |field: &&Field| {
        layout.keys.get(&field.id).map_or(field.name == WRITTEN, |keys| keys.contains(WRITTEN))
    };
    match (kind, layout.schema.fields.iter().find(is_written)) {
        (Kind::Daily, None) => Err(format!("its column {WRITTEN} is gone").into()),
        (Kind::Daily, Some(column)) => Ok(Spec::by_days_of(Some(column.id))),
        _ => Ok(Spec::by_days_of(None)),
    }
}

/// Fails if the table's rows may not be those that its mark describes: if it is another table of
/// the same name, if another cluster has committed to it, or if it was rolled back.
fn check_history(entry: &Entry, metadata: &Metadata, mark: &Mark) -> Result<()> {
    if mark.folder != entry.folder {
        return Err("another table has its name in the catalog".into());
    }
    // This cluster claims each sequence number in the entry before it commits to a remote catalog.
    if entry.claimed.is_some_and(|claimed| claimed < mark.sequence) {
        return Err(format!("the catalog {UNKNOWN_COMMIT}").into());
    }

    // The writer's last commit must be an ancestor of the current snapshot.
    let history = metadata.history();
    let has_last_commit =
        match history.iter().find(|snapshot| snapshot.sequence_number <= mark.sequence) {
            Some(snapshot) => snapshot.sequence_number == mark.sequence,
            // All ancestors are newer. That is fine if there was no commit yet, or if the commit's
            // snapshot has expired, which shows in an oldest ancestor that has had a parent.
            None => {
                mark.sequence == 0
                    || history.last().is_some_and(|oldest| oldest.parent_snapshot_id.is_some())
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

/// The writers' progress in a table with this `metadata`.
pub(crate) fn mark_in(metadata: &Metadata) -> Result<Mark> {
    // A plain table, the kind that release 0.3.0 has made, has its mark in another property.
    let is_plain = metadata.properties.contains_key(PLAIN_MARK);
    property(metadata, if is_plain { PLAIN_MARK } else { MARK })
}

/// Parses the JSON in the property `name`. Fails if it has a field that this release does not know,
/// because each commit writes the property again and would lose that field.
fn property<T: Serialize + DeserializeOwned>(metadata: &Metadata, name: &str) -> Result<T> {
    let text = metadata.properties.get(name).map_or("", String::as_str);
    let value = serde_json::from_str(text)
        .map_err(|_| format!("its property {name} is missing, or was changed"))?;
    if has_all(encode(&value).as_bytes(), text.as_bytes()) {
        Ok(value)
    } else {
        Err(format!("a later release has written its property {name}").into())
    }
}

/// The properties in which the writer stores its mark and the keys of the columns.
pub(crate) fn own_properties(mark: &Mark, layout: &Layout) -> Properties {
    let name = if mark.kind == Kind::Plain { PLAIN_MARK } else { MARK };
    let properties = [(name, json!(mark)), (KEYS, json!(layout.keys))];
    properties.map(|(name, value)| (name.to_owned(), value.to_string())).into()
}

/// The metadata of a new, empty table. A catalog gives the first columns ids of its own, so they
/// get their keys only with the first rows.
fn first_metadata(entry: &Entry, kind: Kind, now: Millis) -> Result<Metadata> {
    let (layout, _) = Layout::default().with(&own_members(kind))?;
    let mark = Mark { folder: entry.folder.clone(), kind, ..Mark::default() };
    Ok(Metadata {
        format_version: FORMAT_VERSION,
        table_uuid: show_guid(&entropy()),
        location: entry.folder.clone(),
        last_updated_ms: now,
        last_column_id: layout.last_id,
        partition_specs: vec![partition_spec(&layout, kind)?],
        schemas: vec![layout.schema],
        properties: own_properties(&mark, &Layout::default()),
        ..Metadata::default()
    })
}
