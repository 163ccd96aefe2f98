//! A stored note of where a node's objects are, and the check that changed settings still lead to them.
//!
//! A changed prefix, bucket or endpoint would hide the stored records, and split the new ones from them. But a store
//! may get another address, and objects may be moved. So the node records objects that must still be found.
//!
//! ```text
//! place ADDRESS AND PREFIX
//! shared CLUSTER-ID      the folder of shared objects
//! copy KEY               an object of a copy, behind the prefix
//! object KEY             the same for a copy that names its own prefix
//! ```

use std::time::Duration;

use super::layout::LOG;
use super::{Archive, Error, SegmentKey};
use crate::object_store::{Found, Place};

/// How long a start waits for the store.
const WAIT_MAX: Duration = Duration::from_secs(20);

impl Archive {
    /// A note of the store's location, and of the diskless objects and remote segment that the node needs to find
    /// there. Empty if it needs neither.
    pub fn place_note(&self, cluster_id: Option<&str>, copy: Option<&SegmentKey>) -> String {
        let layout = &self.0.settings.layout;
        let mut needed = String::new();
        if let Some(id) = cluster_id {
            needed += &format!("shared {id}\n");
        }
        if let Some(key) = copy {
            if !layout.has_own_prefix(key) {
                needed += &format!("copy {}{LOG}\n", layout.name(key));
            } else if let Ok(stem) = layout.stem(key) {
                needed += &format!("object {stem}{LOG}\n");
            }
        }
        if needed.is_empty() { needed } else { format!("{}\n{needed}", self.place_line()) }
    }

    /// The name of the bucket, and the prefix of all keys. Two clusters for which these differ do not
    /// share objects. The endpoint is left out, because one store can have several.
    pub fn bucket_and_prefix(&self) -> String {
        let bucket = match &self.0.settings.place {
            Place::Bucket(bucket) => bucket.place.clone(),
            Place::Azure(container) => container.place.clone(),
            Place::Gcs(bucket) => bucket.place.clone(),
            Place::Directory { root, .. } => root.display().to_string(),
        };
        format!("{}/{}", bucket.trim_end_matches('/'), self.0.settings.layout.prefix())
    }

    /// The first line of a note: where the settings lead.
    fn place_line(&self) -> String {
        let address = &self.0.address;
        let prefix = self.0.settings.layout.prefix();
        format!("place {address}{}", prefix.escape_debug())
    }

    /// Checks the settings against the note of an earlier run. Only if they name another place does it ask the store,
    /// and blocks meanwhile. Error: the reason to believe that the objects are not there.
    pub fn check_place(&self, note: &str) -> Result<(), String> {
        if note.lines().next().is_none_or(|line| line == self.place_line()) {
            return Ok(());
        }
        let archive = self.clone();
        let note = note.to_owned();
        let missing = self.0.worker.block_on(WAIT_MAX, async move { archive.lacks(&note).await });
        match missing {
            Some(Ok(None)) => Ok(()),
            Some(Ok(Some(what))) => Err(format!("the new location lacks {what}")),
            Some(Err(error)) => Err(format!("the new location cannot be read: {error}")),
            None => Err("the new location does not respond".to_owned()),
        }
    }

    /// A description of the first kind of data in `note` that the store does not have.
    async fn lacks(&self, note: &str) -> Result<Option<&'static str>, Error> {
        for (kind, name) in note.lines().filter_map(|line| line.split_once(' ')) {
            let key = match kind {
                "shared" if self.list_shared(name).await?.folders.is_empty() => {
                    return Ok(Some("the shared objects of diskless topics"));
                }
                "copy" => format!("{}{name}", self.0.settings.layout.prefix()),
                "object" => name.to_owned(),
                _ => continue,
            };
            let found = self.0.store.find(&key, Some(0..1), 1).await?;
            if matches!(found, Found::Missing | Found::Denied(_)) {
                return Ok(Some("the remote segments of tiered topics"));
            }
        }
        Ok(None)
    }
}
