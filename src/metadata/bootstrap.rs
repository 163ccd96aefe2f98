//! The first records of a new cluster, which `storage format` writes and the first controller reads.
//!
//! They are in the snapshot `00000000000000000000-0000000000.checkpoint` of the metadata log. Releases before Kafka 4.4
//! write them to `bootstrap.checkpoint` in the root of the log directory, which has the same form. They are used once:
//! when the metadata log has a record, nothing reads them any more.

use std::collections::BTreeMap;
use std::path::Path;

use crate::features::{FEATURES, KRAFT_VERSION, METADATA_VERSION, MetadataVersion};
use crate::snapshot::{self, SnapshotId};
use vltava_log::files::Files;
use vltava_log::names;
use vltava_protocol::error::Error;
use vltava_protocol::types::METADATA_TOPIC;
use vltava_protocol::wire::stored::metadata::{FeatureLevelRecord, MetadataRecord};

/// The name of the file of releases before Kafka 4.4.
pub(crate) const BOOTSTRAP_CHECKPOINT: &str = "bootstrap.checkpoint";

/// The default feature levels of a new cluster at `version`, including `metadata.version` and `kraft.version`.
pub fn default_levels(version: MetadataVersion) -> BTreeMap<String, i16> {
    let features =
        FEATURES.iter().map(|feature| (feature.name.to_owned(), feature.default(version)));
    features.chain([(METADATA_VERSION.to_owned(), version.level())]).collect()
}

/// The records that a new cluster writes for these levels: `metadata.version` first, none for level 0, and none for
/// `kraft.version`, which the quorum's control records hold.
pub fn feature_records(levels: &BTreeMap<String, i16>) -> Vec<MetadataRecord> {
    let first = levels.get_key_value(METADATA_VERSION);
    let others = levels
        .iter()
        .filter(|(name, _)| !matches!(name.as_str(), METADATA_VERSION | KRAFT_VERSION));
    first
        .into_iter()
        .chain(others)
        .filter(|&(_, &level)| level > 0)
        .map(|(name, &feature_level)| {
            MetadataRecord::FeatureLevel(FeatureLevelRecord {
                name: name.clone(),
                feature_level,
                ..Default::default()
            })
        })
        .collect()
}

/// Returns the first records of the cluster whose metadata log is in the log directory `dir`.
///
/// They come from the snapshot that the directory was formatted with, or else from
/// `bootstrap.checkpoint`. Without either, they set the latest metadata version and the default
/// levels of the other features. A damaged file is no error if the metadata log has already begun,
/// because the records are then not needed.
pub fn read(files: &dyn Files, dir: &Path) -> Result<Vec<MetadataRecord>, Error> {
    let log_dir = dir.join(format!("{METADATA_TOPIC}-0"));
    let snapshot = log_dir.join(SnapshotId::BOOTSTRAP.file_name());
    for path in [snapshot, dir.join(BOOTSTRAP_CHECKPOINT)] {
        let bytes = match files.read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
            Err(error) => return Err(Error::io(path.display())(error)),
        };

        let mut records = Vec::new();
        let decoded = snapshot::decode(&bytes, |record| {
            records.push(record);
            Ok(())
        });
        if let Err(error) = decoded {
            if !has_begun(files, &log_dir) {
                return Err(error);
            }
            tracing::warn!(path = %path.display(), %error, "the bootstrap metadata file is damaged; ignoring it, because the metadata log has already begun");
            continue;
        }
        // A snapshot may have only the quorum's control records. The other file is then tried.
        if !records.is_empty() {
            return Ok(records);
        }
    }

    Ok(feature_records(&default_levels(MetadataVersion::LATEST)))
}

/// Whether the metadata log in `log_dir` has records, or a snapshot of them.
fn has_begun(files: &dyn Files, log_dir: &Path) -> bool {
    let entries = files.list(log_dir).unwrap_or_default();
    entries.iter().any(|entry| {
        let is_log = names::offset(&entry.name, names::LOG).is_some();
        (is_log && files.len(&log_dir.join(&entry.name)).is_ok_and(|len| len > 0))
            || SnapshotId::parse(&entry.name).is_some_and(|id| id != SnapshotId::BOOTSTRAP)
    })
}
