//! The files of one table in the store. The metadata names them by their whole addresses.
//!
//! ```text
//! NAMESPACE/TOPIC/RANDOM/metadata/vltava-SEQUENCE-RANDOM.{list.avro, avro, expired.json}
//!                       /metadata/VERSION-UUID.metadata.json
//!                       /metadata/version-hint.text
//!                       /data/NUMBER/vltava-SEQUENCE-RANDOM.FINGERPRINT.parquet
//! ```

use std::ops::Range;

use bytes::Bytes;
use serde::de::DeserializeOwned;

use crate::actor::compute;
use crate::columns::file::FileWriter;
use crate::iceberg::manifest::{self, DATA, DataFile, Listed, Manifest};
use crate::iceberg::metadata::Snapshot;
use crate::{Failure, Result};
use vltava_objects::lake::Lake;
use vltava_objects::object_store::{Found, Upload};
use vltava_protocol::random::entropy;
use vltava_protocol::tables::sequence_in;

/// The commits whose data files share a folder, so that the search for orphans lists few files.
pub(crate) const COMMITS_IN_FOLDER: i64 = 256;
/// The largest file that is read whole.
pub(crate) const READ_BYTES_MAX: usize = 32 << 20;
/// The size of one part of an upload.
const PART_BYTES: usize = 8 << 20;

/// Sixteen random hex digits.
pub(crate) fn random_name() -> String {
    format!("{:016x}", u128::from_be_bytes(entropy()) as u64)
}

/// Puts the address of the file in front of a failure.
pub(crate) fn about(url: &str, failure: impl Into<Failure>) -> Failure {
    format!("{url}: {}", failure.into()).into()
}

/// The folder of one table in the store.
#[derive(Clone)]
pub(crate) struct Folder {
    pub(crate) lake: Lake,
    /// The folder's address, without a final slash.
    pub(crate) url: String,
}

impl Folder {
    /// The address of the folder of metadata.
    pub(crate) fn metadata(&self) -> String {
        format!("{}/metadata/", self.url)
    }

    /// The address of the folder of data files with this number: see [`COMMITS_IN_FOLDER`].
    pub(crate) fn data(&self, number: i64) -> String {
        format!("{}/data/{number}/", self.url)
    }

    /// A new address for a file of metadata.
    pub(crate) fn new_url(&self, sequence: i64, ending: &str) -> String {
        format!("{}vltava-{sequence}-{}{ending}", self.metadata(), random_name())
    }

    /// The key in the store of the file at `url`.
    fn key(&self, url: &str) -> Result<String> {
        self.lake
            .key(url)
            .ok_or_else(|| about(url, "it is outside of this broker's iceberg.location"))
    }

    /// Whether the file at `url` lies within this folder.
    pub(crate) fn contains(&self, url: &str) -> bool {
        let (Some(key), Some(folder_key)) = (self.lake.key(url), self.lake.key(&self.url)) else {
            return false;
        };
        key.starts_with(&(folder_key + "/")) && !key.contains("/../")
    }

    /// Reads a whole file; none if it does not exist.
    pub(crate) async fn find(&self, url: &str) -> Result<Option<Bytes>> {
        self.find_part(url, None, READ_BYTES_MAX).await
    }

    /// Reads the bytes in `range` of a file, or all of it, but at most `bytes_max`; none if it does
    /// not exist.
    pub(crate) async fn find_part(
        &self,
        url: &str,
        range: Option<Range<u64>>,
        bytes_max: usize,
    ) -> Result<Option<Bytes>> {
        match self.lake.store.find(&self.key(url)?, range, bytes_max).await {
            Ok(Found::Object(bytes)) => Ok(Some(bytes)),
            Ok(Found::Missing) => Ok(None),
            Ok(Found::Denied(why) | Found::Archived(why)) => Err(about(url, why)),
            Err(error) => Err(about(url, error)),
        }
    }

    /// Reads a whole file that must exist.
    pub(crate) async fn get(&self, url: &str) -> Result<Bytes> {
        self.find(url).await?.ok_or_else(|| about(url, "the store lacks this file"))
    }

    pub(crate) async fn json<T: DeserializeOwned>(&self, url: &str) -> Result<T> {
        serde_json::from_slice(&self.get(url).await?).map_err(|error| about(url, error))
    }

    pub(crate) async fn put(&self, url: &str, bytes: impl Into<Bytes>) -> Result<()> {
        self.lake.store.put(&self.key(url)?, bytes.into()).await.map_err(|error| about(url, error))
    }

    /// The addresses of the files in a folder.
    pub(crate) async fn list(&self, url: &str) -> Result<Vec<String>> {
        self.lake.list(&self.key(url)?).await.map_err(|error| about(url, error))
    }

    /// Deletes those of the files that are in this folder.
    pub(crate) async fn delete(&self, urls: impl IntoIterator<Item = String>) -> Result<()> {
        let keys = urls
            .into_iter()
            .filter(|url| self.contains(url))
            .filter_map(|url| self.lake.key(&url))
            .collect();
        match self.lake.store.delete(keys).await.pop_first() {
            Some((key, error)) => Err(about(&key, error)),
            None => Ok(()),
        }
    }

    /// Reads the manifest list of a snapshot.
    ///
    /// A list that is cut off at the end of a block would still be valid Avro. So the lists that a
    /// writer has made are checked against the number of files in their snapshot's summary.
    pub(crate) async fn manifests(&self, snapshot: &Snapshot) -> Result<Vec<Manifest>> {
        let url = &snapshot.manifest_list;
        let manifests =
            manifest::read_list(&self.get(url).await?).map_err(|failure| about(url, failure))?;
        if sequence_in(url).is_some()
            && snapshot
                .figure("total-data-files")
                .is_some_and(|files| files != data_files(&manifests))
        {
            return Err(about(url, "it has other files than its snapshot says"));
        }
        Ok(manifests)
    }

    /// Reads the entries of a manifest.
    pub(crate) async fn files<F: DeserializeOwned>(
        &self,
        manifest: &Manifest,
    ) -> Result<Vec<Listed<F>>> {
        let url = &manifest.manifest_path;
        manifest.read(&self.get(url).await?).map_err(|failure| about(url, failure))
    }

    /// Uploads the bytes that `file` has ready. If `upload` is `None`, it is begun first, under a
    /// name with the `sequence` number of the writers' last commit.
    pub(crate) async fn upload(
        &self,
        upload: &mut Option<DataUpload>,
        sequence: i64,
        file: &mut FileWriter,
    ) -> Result<()> {
        if let Some(begun) = upload {
            return begun.write(file.take()).await;
        }

        let name = format!("vltava-{sequence}-{}.{}.parquet", random_name(), file.fingerprint());
        let url = self.data(sequence / COMMITS_IN_FOLDER) + &name;
        let parts = Upload::new(&self.lake.store, &self.key(&url)?, PART_BYTES);
        upload.insert(DataUpload { url, upload: parts }).write(file.take()).await
    }
}

/// The number of data files that a snapshot with these manifests has.
pub(crate) fn data_files(manifests: &[Manifest]) -> i64 {
    manifests
        .iter()
        .filter(|manifest| manifest.content == DATA)
        .map(|manifest| manifest.live_file_count() as i64)
        .sum()
}

/// A data file on its way to the store.
pub(crate) struct DataUpload {
    url: String,
    upload: Upload,
}

impl DataUpload {
    async fn write(&mut self, bytes: Vec<u8>) -> Result<()> {
        self.upload.write(&bytes).await.map_err(|error| about(&self.url, error))
    }

    /// Uploads the rest of `file`, completes the upload, and returns the file's entry for a
    /// manifest.
    pub(crate) async fn finish(mut self, file: FileWriter) -> Result<DataFile> {
        let (rest, described) = compute(|| file.finish()).await??;
        self.write(rest).await?;
        let size = self.upload.finish().await.map_err(|error| about(&self.url, error))?;
        Ok(DataFile { file_path: self.url, file_size_in_bytes: size as i64, ..described })
    }
}
