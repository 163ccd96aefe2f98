//! One log directory: its lock, its properties, and how the last process has stopped.
//!
//! [`crate::manager`] removes the marker of a clean stop before any log is opened, so that a crash is noticed.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::checkpointed_offsets::CheckpointedOffsets;
use crate::files::watched::Failures;
use crate::files::{File, Files};
use crate::journal::Journal;
use crate::meta_properties::MetaProperties;
use crate::room::Room;
use crate::{directory_ids, failed_sync};
use vltava_protocol::error::Error;
use vltava_protocol::types::Uuid;
use vltava_runtime::device::Device;

/// The marker of a clean stop.
pub const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";
/// The file that is locked, so that no other process uses the directory.
pub const LOCK: &str = ".lock";

/// The file that is written to find out whether the disk responds. Its content means nothing.
const PROBE: &str = ".probe";

/// One log directory.
#[derive(Debug)]
pub struct LogDir {
    pub(super) path: PathBuf,
    pub(super) properties: Option<MetaProperties>,
    /// The ids of the node's directories, from the last time that all of them worked.
    pub(super) earlier_ids: BTreeSet<Uuid>,
    pub(super) clean_shutdown: bool,
    /// Whether a sync has failed in an earlier process, since the last clean stop.
    pub(super) had_failed_sync: bool,
    /// From the marker of the clean stop. The registration includes it, and tells the controller that no records were
    /// lost (KIP-966).
    previous_broker_epoch: Option<i64>,
    /// This directory's index among the node's log directories.
    index: usize,
    failures: Arc<Failures>,
    pub(super) checkpointed: Mutex<CheckpointedOffsets>,
    /// Held while a checkpoint file is written.
    pub(super) writing: Mutex<()>,
    /// Held while the log of a deleted topic is synced, restored or removed.
    pub(super) undoing: Mutex<()>,
    pub(super) journal: Option<Arc<Journal>>,
    /// The directory's lock file, held while the process lives; none if the directory could not be opened.
    _lock: Option<Arc<dyn File>>,
}

impl LogDir {
    /// The directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The directory's `meta.properties`; none if it is not formatted.
    pub const fn properties(&self) -> Option<&MetaProperties> {
        self.properties.as_ref()
    }

    /// Whether the last stop was clean.
    #[cfg(test)]
    pub(crate) const fn had_clean_shutdown(&self) -> bool {
        self.clean_shutdown
    }

    /// The broker epoch of the process that stopped cleanly.
    pub const fn previous_broker_epoch(&self) -> Option<i64> {
        self.previous_broker_epoch
    }

    /// The directory's journal; none if the directory could not be opened.
    pub fn journal(&self) -> Option<&Journal> {
        self.journal.as_deref()
    }

    /// Whether the directory has failed.
    pub fn is_offline(&self) -> bool {
        self.failures.has_failed(self.index)
    }

    /// The free-space tracker of the directory's disk.
    pub fn room(&self) -> &Room {
        self.failures.room(self.index)
    }

    /// The directory's disk, as watched for hanging calls.
    pub fn device(&self) -> &Arc<Device> {
        &self.failures.devices()[self.index]
    }

    /// Writes one byte through to the disk. After the first time that needs no new block, and so does not wait for the
    /// file system's journal, behind all other files' data.
    ///
    /// # Errors
    /// I/O errors of the disk.
    pub fn probe(&self, files: &dyn Files) -> io::Result<()> {
        let path = self.path.join(PROBE);
        let file = match files.open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => files.create(&path),
            opened => opened,
        }?;
        file.write_at(&[0], 0)?;
        file.fdatasync()
    }

    /// Takes the directory offline until the next start.
    pub fn set_offline(&self, why: &dyn std::fmt::Display) {
        self.failures.fail(self.index, why);
    }
}

/// Locks the log directory `path`, which is created if it does not exist. Reads its marker of a
/// clean stop, its `meta.properties`, its checkpoints, and the journal (write-ahead log) that the
/// last process has left.
///
/// `index` is the directory's position among the node's log directories, and `failures` records
/// which of these are offline.
pub(super) fn open(
    shared_files: &Arc<dyn Files>,
    path: &Path,
    index: usize,
    failures: &Arc<Failures>,
) -> Result<LogDir, Error> {
    let files = &**shared_files;
    files.create_dir(path).map_err(Error::io(path.display()))?;
    let Some(lock) = files.lock(&path.join(LOCK)).map_err(Error::io(path.display()))? else {
        return Err(Error::Config(format!(
            "The file .lock in {} is held. Another process is using this directory.",
            path.display()
        )));
    };

    let marker = path.join(CLEAN_SHUTDOWN);
    let marker_content = match files.read(&marker) {
        Ok(bytes) => Some(bytes),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(Error::io(marker.display())(error)),
    };

    let clean_shutdown = marker_content.is_some();

    let properties = MetaProperties::read(files, path)?;
    let journal = Journal::open(shared_files.clone(), path, clean_shutdown)?;
    let checkpointed = CheckpointedOffsets::read(files, path)?;
    // The ids of all directories of the node, from the last time that all of them worked. They tell
    // whether a disk that was dead is back or has been replaced.
    let earlier_ids = directory_ids::read(files, path).map_err(Error::io(path.display()))?;

    Ok(LogDir {
        path: path.to_owned(),
        properties,
        earlier_ids,
        clean_shutdown,
        // A clean stop has synced everything, so an earlier failed sync no longer matters.
        had_failed_sync: !clean_shutdown && failed_sync::is_noted(files, path),
        previous_broker_epoch: marker_content.as_deref().and_then(broker_epoch),
        index,
        failures: failures.clone(),
        checkpointed: Mutex::new(checkpointed),
        writing: Mutex::default(),
        undoing: Mutex::default(),
        journal: Some(Arc::new(journal)),
        _lock: Some(lock),
    })
}

/// Returns the stand-in for a log directory that could not be opened.
pub(super) fn offline(path: &Path, index: usize, failures: &Arc<Failures>) -> LogDir {
    LogDir {
        path: path.to_owned(),
        properties: None,
        earlier_ids: BTreeSet::new(),
        clean_shutdown: false,
        had_failed_sync: false,
        previous_broker_epoch: None,
        index,
        failures: failures.clone(),
        checkpointed: Mutex::default(),
        writing: Mutex::default(),
        undoing: Mutex::default(),
        journal: None,
        _lock: None,
    }
}

/// Reads the broker epoch from the content of the marker of a clean stop.
fn broker_epoch(bytes: &[u8]) -> Option<i64> {
    let json: serde_json::Value = serde_json::from_slice(bytes).ok()?;
    json.get("brokerEpoch")?.as_i64().filter(|epoch| *epoch >= 0)
}
