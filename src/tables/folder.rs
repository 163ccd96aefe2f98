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
const PART_BYTES: usize = 8 << 20;

pub(crate) fn random_name() -> String {
    format!("{:016x}", u128::from_be_bytes(entropy()) as u64)
}

pub(crate) fn about(url: &str, failure: impl Into<Failure>) -> Failure {
    format!("{url}: {}", failure.into()).into()
}

#[derive(Clone)]
pub(crate) struct Folder {
    pub(crate) lake: Lake,
    pub(crate) url: String,
}

impl Folder {
    pub(crate) fn metadata(&self) -> String {
        format!("{}/metadata/", self.url)
    }

    pub(crate) fn data(&self, number: i64) -> String {
        format!("{}/data/{number}/", self.url)
    }

    /// A new address for a file of metadata.
    pub(crate) fn new_url(&self, sequence: i64, ending: &str) -> String {
        format!("{}vltava-{sequence}-{}{ending}", self.metadata(), random_name())
    }

    fn key(&self, url: &str) -> Result<String> {
        self.lake
            .key(url)
            .ok_or_else(|| about(url, "it is outside of this broker's iceberg.location"))
    }

    pub(crate) fn contains(&self, url: &str) -> bool {
        let keys = self.lake.key(url).zip(self.lake.key(&self.url));
        keys.is_some_and(|(key, own)| key.starts_with(&(own + "/")) && !key.contains("/../"))
    }

    pub(crate) async fn find(&self, url: &str) -> Result<Option<Bytes>> {
        self.find_part(url, None, READ_BYTES_MAX).await
    }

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
        let own = urls.into_iter().filter(|url| self.contains(url));
        let keys = own.filter_map(|url| self.lake.key(&url)).collect();
        let left = self.lake.store.delete(keys).await.pop_first();
        left.map_or(Ok(()), |(key, error)| Err(about(&key, error)))
    }

    /// The manifests of a snapshot. A list that is cut off at the end of a block would still be valid Avro.
    pub(crate) async fn manifests(&self, snapshot: &Snapshot) -> Result<Vec<Manifest>> {
        let url = &snapshot.manifest_list;
        let all = manifest::read_list(&self.get(url).await?).map_err(|it| about(url, it))?;
        let counted = snapshot.figure("total-data-files").filter(|_| sequence_in(url).is_some());
        if counted.is_none_or(|files| files == data_files(&all)) {
            Ok(all)
        } else {
            Err(about(url, "it has other files than its snapshot says"))
        }
    }

    pub(crate) async fn files<F: DeserializeOwned>(&self, of: &Manifest) -> Result<Vec<Listed<F>>> {
        let url = &of.manifest_path;
        of.read(&self.get(url).await?).map_err(|failure| about(url, failure))
    }

    /// Uploads the next bytes of a data file, after beginning the `upload` if there is none.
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

pub(crate) fn data_files(manifests: &[Manifest]) -> i64 {
    manifests.iter().filter(|it| it.content == DATA).map(|it| it.living() as i64).sum()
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

    pub(crate) async fn finish(mut self, file: FileWriter) -> Result<DataFile> {
        let (rest, described) = compute(|| file.finish()).await??;
        self.write(rest).await?;
        let size = self.upload.finish().await.map_err(|error| about(&self.url, error))?;
        Ok(DataFile { file_path: self.url, file_size_in_bytes: size as i64, ..described })
    }
}
