//! The catalog, which knows the current metadata of each table, and changes it only from the version that a writer has.
//!
//! Every table has an [`Entry`] in the cluster's metadata. In the cluster's `own` catalog that entry names the current
//! metadata file, and is `served` to readers. With a `remote` catalog it says whose table this is, and how far this
//! cluster has written it. Either way, a cluster that runs from a copy of the disks notices the original's commits.

mod own;
pub(crate) mod remote;
pub mod served;

use std::sync::Arc;

use crate::Result;
use crate::folder::Folder;
use crate::iceberg::metadata::{Commit, Metadata};
use remote::Remote;
use vltava_objects::lake::Lake;
use vltava_protocol::tables::Entry;
use vltava_requests::api::context::Context;
use vltava_requests::api::tables;

pub(crate) const UNKNOWN_COMMIT: &str = "has a commit that this cluster does not know, so one of two clusters runs \
    from a copy, or the metadata was recovered";

/// The entries of the cluster's tables.
pub(crate) trait Entries {
    /// Returns the entry of a table. It may be out of date.
    fn get(&self, name: &str) -> Option<Entry>;

    /// Replaces an entry if it is still `before`. After an error, the entry may have been replaced
    /// all the same, or may still be replaced later.
    async fn swap(&self, name: &str, before: Option<&Entry>, after: &Entry) -> Result<()>;
}

impl Entries for Arc<Context> {
    fn get(&self, name: &str) -> Option<Entry> {
        vltava_metadata::tables::entry(&self.image(), name)
    }

    async fn swap(&self, name: &str, before: Option<&Entry>, after: &Entry) -> Result<()> {
        let swapped = tables::swap(self, name, before, after).await;
        swapped.map_err(|error| format!("the controller has not stored the commit: {error}").into())
    }
}

/// Loads and commits the metadata of tables, in whichever catalog each table is.
pub(crate) struct Catalog<E> {
    pub(crate) entries: E,
    pub(crate) lake: Lake,
    pub(crate) remote: Option<Arc<Remote>>,
}

impl<E: Entries> Catalog<E> {
    pub(crate) fn folder(&self, entry: &Entry) -> Folder {
        Folder { lake: self.lake.clone(), url: entry.folder.clone() }
    }

    /// Returns the remote catalog if the table of `entry` is in it.
    pub(crate) fn remote_of(&self, entry: &Entry) -> Result<Option<&Remote>> {
        if !entry.is_external {
            return Ok(None);
        }
        let why = "it is in another catalog, and this broker has no iceberg.catalog.uri";
        Ok(Some(self.remote.as_deref().ok_or(why)?))
    }

    /// Returns the entry of a table. If a move from the cluster's own catalog to the remote one has
    /// begun, it first finishes the move, or takes it back and fails.
    ///
    /// A move begins by marking the entry as external. That ends the commits in the own catalog, so
    /// the metadata file which is then registered with the remote catalog is the last one.
    pub(crate) async fn settled_entry(&self, name: &str) -> Result<Entry> {
        let entry = self.entries.get(name).ok_or("it was dropped")?;
        // An external table has a metadata file in its entry only while it is moving.
        let Some(remote) = self.remote_of(&entry)? else { return Ok(entry) };
        let Some(file) = entry.metadata.as_ref().filter(|file| !file.is_empty()) else {
            return Ok(entry);
        };

        // The registration may have worked although it returns an error, or in an earlier attempt.
        // So ask the catalog: the table has arrived if it is in our folder, and is not older than
        // the sequence number that this cluster has claimed.
        let registered = remote.register(name, file).await;
        let has_arrived = remote.load(name).await?.is_some_and(|metadata| {
            metadata.location == entry.folder
                && Some(metadata.last_sequence_number) >= entry.claimed
        });
        if !has_arrived {
            // Take the move back: the entry is the own catalog's again, and the hint file in the
            // table's folder names the current metadata file.
            let restored = Entry { is_external: false, claimed: None, ..entry.clone() };
            self.entries.swap(name, Some(&entry), &restored).await?;
            own::write_hint(&self.folder(&entry), file).await?;
            return Err(registered.err().unwrap_or_else(|| {
                "the catalog of iceberg.catalog.uri has not registered the table".into()
            }));
        }

        // Finish the move: the hint file says that the table has moved, and the entry has an empty
        // name instead of a metadata file.
        own::write_hint(&self.folder(&entry), own::MOVED).await?;
        let moved = Entry { metadata: Some(String::new()), ..entry.clone() };
        self.entries.swap(name, Some(&entry), &moved).await.map(|()| moved)
    }

    /// Creates the table of an entry that has only reserved its name.
    pub(crate) async fn create(&self, name: &str, entry: &Entry, first: &Metadata) -> Result<()> {
        let file = match self.remote_of(entry)? {
            Some(remote) => remote.create(name, first).await.map(|()| String::new())?,
            None => own::write(&self.folder(entry), first).await?,
        };
        self.entries.swap(name, Some(entry), &Entry { metadata: Some(file), ..entry.clone() }).await
    }

    /// Reads the current metadata of a table.
    pub(crate) async fn load(&self, name: &str, entry: &Entry) -> Result<Metadata> {
        match self.remote_of(entry)? {
            // A missing table is not created again: it may only have been renamed, and the new
            // table would delete its files.
            Some(remote) => Ok(remote.load(name).await?.ok_or("the catalog no longer has it")?),
            None => own::load(&self.folder(entry), entry).await,
        }
    }

    /// Applies `commit` to the table `name`, if its entry is still `entry` and its metadata still
    /// `base`. After an error, the commit may have happened all the same, or may still happen
    /// later.
    pub(crate) async fn commit(
        &self,
        name: &str,
        entry: &Entry,
        base: &Metadata,
        commit: &Commit,
    ) -> Result<()> {
        if let Some(remote) = self.remote_of(entry)? {
            // The entry claims the sequence number first, so that a commit with a higher number is
            // known to be another cluster's.
            let claimed = entry.claimed.max(Some(commit.snapshot.sequence_number));
            if claimed != entry.claimed {
                self.entries.swap(name, Some(entry), &Entry { claimed, ..entry.clone() }).await?;
            }
            return remote.commit(name, &base.request(commit)).await;
        }

        // In the cluster's own catalog, the swap of the entry is the commit. The hint file, for
        // readers without a catalog, follows.
        let folder = self.folder(entry);
        let next = base.after(commit, entry.metadata.clone().unwrap_or_default());
        let file = own::write(&folder, &next).await?;
        let after = Entry { metadata: Some(file.clone()), ..entry.clone() };
        self.entries.swap(name, Some(entry), &after).await?;
        own::write_hint(&folder, &file).await
    }
}
