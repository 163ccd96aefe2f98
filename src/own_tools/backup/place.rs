//! Where backups are kept: a directory, or a bucket in object storage. Both hold the same files.
//!
//! ```text
//! backups.json                  the names of all backups, the oldest first
//! backups/NAME.json             one backup: see `manifest`
//! claims/INDEX                  the name of the backup that has claimed this index in the list
//! records/TOPIC_ID/PARTITION/…  its records, which later backups share
//! unfinished.json               the files of a backup that has failed: see `progress`
//! ```
//!
//! The files of a backup change only when `earlier` encrypts them. The list of backups is written last. Each file is
//! read back before it counts as written.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::bucket::{Bucket, FILE_BYTES_MAX};
use super::manifest::{FORMAT, File, Manifest};
use vltava_log::files::Files as _;
use vltava_log::files::disk::Disk;
use vltava_objects::object_store::{Error, Found, RetryPolicy, Store};
use vltava_protocol::backoff::Backoff;
use vltava_runtime::together::together;
use vltava_tools::complain;
use vltava_tools::options::Exception;

/// The file that lists the names of all backups.
const LIST: &str = "backups.json";
/// The number of concurrent requests that check whether files exist in a bucket.
const ASKED_AT_ONCE: usize = 16;
/// The retry policy. It retries for long, as a backup may have run for hours, unless the store has never answered: then
/// its address is probably wrong.
pub(super) const TIME_LIMIT: RetryPolicy = RetryPolicy {
    total: Duration::from_secs(10 * 60),
    attempt: Duration::from_secs(300),
    grows_with_size: false,
    backoff: Backoff::new(200, 20_000),
    first_tries: 5,
    tell: Some(|name, why| complain(&format!("{name}: {why}; trying again for some minutes\n"))),
};

/// The location of backups.
pub(super) enum Place {
    Directory(PathBuf, Store),
    Bucket(Bucket),
}

impl Place {
    /// Opens a backup location: a bucket's URL, or a path. Only a writer changes anything there.
    pub(super) fn new(text: &str, is_writer: bool) -> Result<Self, Exception> {
        if !text.contains("://") {
            if is_writer {
                // Earlier releases have left these folders open. They may not exist yet.
                for folder in ["backups", "records"] {
                    drop(Disk.make_private(&PathBuf::from(text).join(folder)));
                }
            }
            let store = Store::private_directory(text.into(), TIME_LIMIT);
            return Ok(Self::Directory(text.into(), store));
        }
        let store = Store::at_url(text, Arc::new(|name| std::env::var(name).ok()), TIME_LIMIT);
        Ok(Self::Bucket(Bucket::new(store.map_err(Exception::plain)?, is_writer)))
    }

    /// Writes a file atomically, and reads it back.
    pub(super) async fn put(&self, name: &str, bytes: &[u8]) -> Result<(), Exception> {
        let bytes = Bytes::copy_from_slice(bytes);
        let written = match self {
            Self::Directory(_, store) => store.put(name, bytes.clone()).await,
            Self::Bucket(bucket) => bucket.put(name, bytes.clone()).await,
        };
        written.map_err(|why| Exception::plain(format!("{name} cannot be written: {why}")))?;
        match self.get(name).await? {
            Some(read_back) if bytes == read_back => Ok(()),
            Some(_) => Err(Exception::plain(format!(
                "{name} was written, but reads back with different bytes"
            ))),
            None => {
                Err(Exception::plain(format!("{name} was written, but is missing when read back")))
            }
        }
    }

    /// A file's bytes; none if there is no such file.
    pub(super) async fn get(&self, name: &str) -> Result<Option<Vec<u8>>, Exception> {
        let read = match self {
            Self::Directory(_, store) => {
                store.find(name, None, FILE_BYTES_MAX).await.map(|found| match found {
                    Found::Object(bytes) => Some(bytes.into()),
                    Found::Missing | Found::Denied(_) | Found::Archived(_) => None,
                })
            }
            Self::Bucket(bucket) => bucket.get(name).await,
        };
        read.map_err(|why| Exception::plain(format!("{name} cannot be read: {why}")))
    }

    /// The names of all backups, the oldest first.
    pub(super) async fn backups(&self) -> Result<Vec<String>, Exception> {
        let Some(bytes) = self.get(LIST).await? else { return Ok(Vec::new()) };
        serde_json::from_slice(&bytes).map_err(|error| Exception::plain(format!("{LIST}: {error}")))
    }

    /// The manifest of a backup, or of the latest one.
    pub(super) async fn manifest(&self, name: Option<&str>) -> Result<Manifest, Exception> {
        let name = match name {
            Some(name) => name.to_owned(),
            None => {
                self.backups().await?.pop().ok_or_else(|| Exception::plain("there is no backup"))?
            }
        };
        let manifest = self.find(&name).await?;
        manifest.ok_or_else(|| Exception::plain(format!("there is no backup {name}")))
    }

    /// The manifest of a backup; none if it was deleted.
    pub(super) async fn find(&self, name: &str) -> Result<Option<Manifest>, Exception> {
        let file = format!("backups/{name}.json");
        let Some(bytes) = self.get(&file).await? else { return Ok(None) };
        let manifest: Manifest = serde_json::from_slice(&bytes)
            .map_err(|error| Exception::plain(format!("{file}: {error}")))?;
        if manifest.format > FORMAT {
            return Err(Exception::plain(format!(
                "{file} was written by a later version of vltava"
            )));
        }
        Ok(Some(manifest))
    }

    /// Whether any of `files` is missing. In a directory, a file of the wrong size counts as missing.
    pub(super) async fn lacks(&self, files: &[File]) -> Result<bool, Exception> {
        match self {
            Self::Directory(path, _) => Ok(!files.iter().all(|file| {
                let metadata = std::fs::metadata(path.join(&file.name));
                metadata.is_ok_and(|metadata| metadata.len() == file.bytes)
            })),
            Self::Bucket(bucket) => {
                for batch in files.chunks(ASKED_AT_ONCE) {
                    let answers = together(batch.iter().map(|file| bucket.has(&file.name))).await;
                    for (file, is_there) in batch.iter().zip(answers) {
                        if !is_there.map_err(|why| {
                            Exception::plain(format!("{} cannot be read: {why}", file.name))
                        })? {
                            return Ok(true);
                        }
                    }
                }
                Ok(false)
            }
        }
    }

    /// Stores the manifest of the backup `name`.
    pub(super) async fn put_manifest(
        &self,
        name: &str,
        manifest: &Manifest,
    ) -> Result<(), Exception> {
        self.put(&format!("backups/{name}.json"), &json(manifest)).await
    }

    /// Stores a finished backup's manifest, and adds its name to the list of backups.
    pub(super) async fn add(&self, name: &str, manifest: &Manifest) -> Result<(), Exception> {
        self.put_manifest(name, manifest).await?;
        let mut names = self.backups().await?;
        while !self.claim(names.len(), name).await {
            let other = self.claimant(names.len()).await?;
            names.push(other.ok_or_else(|| {
                Exception::plain(format!("{} cannot be read", claim_file(names.len())))
            })?);
        }
        names.push(name.to_owned());
        self.put_list(names).await
    }

    /// Writes the list of backups. That may replace the longer list of a backup that ends at the same
    /// time, so it is written again with each name that has claimed a later index.
    async fn put_list(&self, mut names: Vec<String>) -> Result<(), Exception> {
        loop {
            let written = self.put(LIST, &json(&names)).await;
            match self.claimant(names.len()).await? {
                Some(later) => names.push(later),
                None => return written,
            }
        }
    }

    /// Claims an index in the list for the backup `name`. Returns `false` if another has it.
    async fn claim(&self, index: usize, name: &str) -> bool {
        let store = match self {
            Self::Directory(_, store) => store,
            Self::Bucket(bucket) => bucket.store(),
        };
        // A store without conditional writes must still get its backup listed.
        let claimed = store.put_new(&claim_file(index), name.to_owned().into()).await;
        !matches!(claimed, Err(Error::Exists(_)))
    }

    /// The backup that has claimed an index in the list.
    async fn claimant(&self, index: usize) -> Result<Option<String>, Exception> {
        let name = self.get(&claim_file(index)).await?;
        Ok(name.map(|name| String::from_utf8_lossy(&name).into_owned()))
    }
}

fn claim_file(index: usize) -> String {
    format!("claims/{index}")
}

fn json(value: &impl serde::Serialize) -> Vec<u8> {
    serde_json::to_vec_pretty(value).expect("strings and numbers always serialise to JSON")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn backups_that_end_at_the_same_time_are_all_listed() {
        let folder = tempfile::tempdir().expect("a folder");
        let place = Place::new(&folder.path().display().to_string(), true).expect("a directory");
        // The slow backup has read the empty list, and writes its own after the fast one has ended.
        assert!(place.claim(0, "slow").await);
        place.add("fast", &Manifest::default()).await.expect("it is added");
        place.put_list(vec!["slow".to_owned()]).await.expect("it is written");
        assert_eq!(place.backups().await.expect("a list"), ["slow", "fast"]);
    }

    #[tokio::test]
    async fn files_are_private_and_deleted_ones_are_noticed() {
        let folder = tempfile::tempdir().expect("a folder");
        let place = Place::new(&folder.path().display().to_string(), true).expect("a directory");
        let files = ["records/a.log", "records/b.log"].map(|name| File {
            name: name.to_owned(),
            bytes: 3,
            ..File::default()
        });
        for file in &files {
            place.put(&file.name, b"abc").await.expect("it is written");
        }
        for (name, mode) in [("records", 0o700), ("records/a.log", 0o600)] {
            let metadata = std::fs::metadata(folder.path().join(name)).expect("it is there");
            assert_eq!(std::os::unix::fs::MetadataExt::mode(&metadata) & 0o777, mode);
        }
        assert_eq!(place.lacks(&files).await, Ok(false));
        std::fs::remove_file(folder.path().join("records/b.log")).expect("it is there");
        assert_eq!(place.lacks(&files).await, Ok(true));
        assert_eq!(place.lacks(&[]).await, Ok(false));
        assert_eq!(place.find("monday").await, Ok(None));
    }
}
