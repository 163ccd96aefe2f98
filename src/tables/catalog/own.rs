//! The metadata files of a table in the cluster's own catalog.
//!
//! After each commit, a hint in the folder names the current file. Readers without a catalog go by it. And a cluster
//! that runs from a copy of the disks learns from it that the table has gone on, before it deletes any file.

use super::UNKNOWN_COMMIT;
use crate::Result;
use crate::folder::{Folder, READ_BYTES_MAX};
use crate::iceberg::metadata::Metadata;
use vltava_protocol::random::entropy;
use vltava_protocol::tables::{Entry, METADATA_ENDING, file_name, version_in};
use vltava_schemas::framing::show_guid;

/// The hint of a table that has moved. Whoever goes by it must fail, and not read old rows.
pub(super) const MOVED: &str = "moved-to-another-catalog";

fn hint_url(folder: &Folder) -> String {
    folder.metadata() + "version-hint.text"
}

/// Writes a metadata file, and returns its address.
pub(super) async fn write(folder: &Folder, metadata: &Metadata) -> Result<String> {
    let version = metadata.last_sequence_number;
    let id = show_guid(&entropy());
    let url = format!("{}{version:05}-{id}{METADATA_ENDING}", folder.metadata());
    let text = metadata.file().to_string();
    if text.len() > READ_BYTES_MAX {
        return Err("its metadata would be too large to read, until snapshots have expired".into());
    }
    folder.put(&url, text).await.map(|()| url)
}

/// Writes the hint, which names the metadata file at `url` as the current one.
pub(super) async fn write_hint(folder: &Folder, url: &str) -> Result<()> {
    folder.put(&hint_url(folder), file_name(url).replace(METADATA_ENDING, "")).await
}

/// Reads the metadata file that `entry` names as the current one, and repairs an outdated hint
/// (`version-hint.text`).
///
/// Fails if the hint shows that another cluster has committed to the table, or has moved it. That
/// error wins over a failure to read the file, which the other cluster may have deleted.
pub(super) async fn load(folder: &Folder, entry: &Entry) -> Result<Metadata> {
    let current = entry.metadata.as_ref().ok_or("it is not created yet")?;
    let loaded = folder.json::<Metadata>(current).await;
    let hint = folder.find(&hint_url(folder)).await?.unwrap_or_default();
    if hint == MOVED {
        return Err("it has moved to another catalog, and this cluster does not know that".into());
    }

    // The hint is a file's name without its ending. Make the file's URL of it, with at most 100
    // characters of the hint, which may appear in an error below.
    let hinted_file =
        format!("{}{:.100}{METADATA_ENDING}", folder.metadata(), String::from_utf8_lossy(&hint));
    let earlier = loaded
        .iter()
        .flat_map(|metadata| &metadata.metadata_log)
        .map(|logged| &logged.metadata_file);
    let known_files = Vec::from_iter(earlier.chain([current]));
    // The hint is from this cluster if it names the current file, one of the earlier files that the
    // current one lists, or a file that is older than all of them.
    let oldest_known = known_files[0];
    let is_ours =
        known_files.contains(&&hinted_file) || version_in(&hinted_file) < version_in(oldest_known);
    if !is_ours {
        return Err(format!(
            "the store {UNKNOWN_COMMIT}. The newest metadata file is {hinted_file}"
        )
        .into());
    }

    // The hint is outdated if its last writes have failed, or if a slow write has arrived late.
    // Write it again, provided that the table has a snapshot.
    if hinted_file != *current && loaded.as_ref().is_ok_and(|metadata| metadata.current().is_some())
    {
        write_hint(folder, current).await?;
    }
    loaded
}
