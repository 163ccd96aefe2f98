//! Finds and compares the copies of the metadata that an operator names. Changes no file.

use std::fmt;
use std::path::{Path, PathBuf};

use super::refuse;
use vltava_log::files::Files;
use vltava_log::meta_properties::MetaProperties;
use vltava_protocol::calendar;
use vltava_protocol::error::Error;
use vltava_protocol::types::METADATA_TOPIC;
use vltava_raft::copy::MetadataCopy;

/// An intact copy of the metadata.
#[derive(Clone, Debug)]
pub struct Survivor {
    /// The directory, as the operator has named it.
    pub path: PathBuf,
    /// The id of the cluster, from the `meta.properties` beside the copy.
    pub cluster_id: String,
    /// The metadata, as read from the copy's snapshot and log.
    pub copy: MetadataCopy,
}

impl Survivor {
    /// Reads a node's metadata directory, its `__cluster_metadata-0`, or a directory that a recovery has saved.
    ///
    /// # Errors
    /// `Config` if it is none of these; `Corrupt`; `Io`.
    pub fn read(files: &dyn Files, path: &Path) -> Result<Self, Error> {
        let name = format!("{METADATA_TOPIC}-0");
        let shown = path.display();
        let contains_log_dir = files.list(&path.join(&name)).is_ok();
        let dir = if contains_log_dir { path.join(&name) } else { path.to_owned() };
        let copy = match MetadataCopy::read(files, &dir) {
            Err(Error::Corrupt(why)) => {
                return Err(Error::Corrupt(format!(
                    "{shown} is damaged: {why}. Use another node's copy"
                )));
            }
            Ok(None) => {
                return refuse(format!(
                    "{shown} has no metadata. Name a copy of another node's with --from"
                ));
            }
            Ok(Some(copy)) => copy,
            Err(error) => return Err(error),
        };

        // `meta.properties` is beside `__cluster_metadata-0`, but inside a directory that a
        // recovery has saved.
        let properties_dir =
            if path.ends_with(&name) { path.parent().unwrap_or(path) } else { path };
        match MetaProperties::read(files, properties_dir)?
            .and_then(|properties| properties.cluster_id)
        {
            Some(cluster_id) => Ok(Self { path: path.to_owned(), cluster_id, copy }),
            None => refuse(format!(
                "{} lacks the node's meta.properties, which names the cluster",
                properties_dir.display()
            )),
        }
    }
}

impl fmt::Display for Survivor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let MetadataCopy { image, end, .. } = &self.copy;
        write!(
            f,
            "{}: cluster {}, epoch {}, offset {}, written {}, topics {}, brokers {}",
            self.path.display(),
            self.cluster_id,
            end.epoch,
            end.offset,
            calendar::iso(image.provenance.timestamp / 1_000),
            image.topics.len(),
            image.cluster.brokers.len()
        )
    }
}

/// The copy with the highest epoch, and of those the longest.
///
/// # Errors
/// `Config` if they are not all of one history.
pub fn newest(survivors: &[Survivor]) -> Result<&Survivor, Error> {
    let Some(best) =
        survivors.iter().max_by_key(|survivor| (survivor.copy.end.epoch, survivor.copy.end.offset))
    else {
        return refuse("no copy can be used");
    };

    let with_other_history = survivors.iter().find(|survivor| {
        survivor.cluster_id != best.cluster_id || survivor.copy.conflict(&best.copy).is_some()
    });
    match with_other_history {
        Some(other) => refuse(format!(
            "these copies have different histories; name only the one to keep:\n{best}\n{other}"
        )),
        None => Ok(best),
    }
}
