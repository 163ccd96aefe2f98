//! The changes that a recovery makes on the disk. Each step can be repeated after a crash, and no
//! file is removed before its copy is durable.
//!
//! The copies lie in `__cluster_metadata-0/replaced-N`: Kafka would not start with a folder beside its partitions.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::refuse;
use crate::format::Failure;
use vltava_config::Config;
use vltava_log::files::{File, Files};
use vltava_log::log_dir::LOCK;
use vltava_log::meta_properties::MetaProperties;
use vltava_log::names;
use vltava_metadata::snapshot::{self, SnapshotId};
use vltava_metadata::store::STORE_DIR;
use vltava_protocol::error::Error;
use vltava_protocol::types::{METADATA_TOPIC, Uuid};

/// The name of a folder with saved metadata, before its number.
const SAVED_PREFIX: &str = "replaced-";
/// How much of a file is copied at once.
const PIECE_BYTES: usize = 1 << 20;

/// The directory of the node's metadata log.
pub(super) fn log_dir(config: &Config) -> PathBuf {
    config.metadata_log_dir().join(format!("{METADATA_TOPIC}-0"))
}

/// Converts a failure of formatting to an error of the node.
pub(super) fn to_error(failure: Failure) -> Error {
    match failure {
        Failure::Terse(text) => Error::Config(text),
        Failure::Other(error) => error,
    }
}

/// Whether another process holds the node's metadata directory.
pub fn is_in_use(files: &dyn Files, config: &Config) -> bool {
    let path = config.metadata_log_dir().join(LOCK);
    files.len(&path).is_ok() && matches!(files.lock(&path), Ok(None))
}

/// Locks the metadata directory, which keeps the node from starting until the returned file is
/// dropped. It also creates the directory of the metadata log.
pub(super) fn lock(files: &dyn Files, config: &Config) -> Result<Arc<dyn File>, Error> {
    let outer = config.metadata_log_dir();
    let locked = files.create_dir(&outer).and_then(|()| files.lock(&outer.join(LOCK)));
    let Some(lock) = locked.map_err(Error::io(outer.display()))? else {
        return refuse(format!("another process uses {}", outer.display()));
    };

    let dir = log_dir(config);
    files
        .create_dir(&dir)
        .and_then(|()| files.fsync_dir(&outer))
        .map_err(Error::io(dir.display()))?;
    // Failures are ignored. The parent may be another user's, and the node warns at its start if
    // the metadata is not private.
    if let Some(parent) = outer.parent() {
        let _ = files.fsync_dir(parent);
    }
    let _ = files.make_private(&dir);
    Ok(lock)
}

/// Refuses directories of another node, and of another cluster unless they are to be replaced.
pub(super) fn check_identity(
    files: &dyn Files,
    config: &Config,
    cluster_id: &str,
    replace: bool,
) -> Result<(), Error> {
    for dir in config.all_log_dirs() {
        let Some(properties) = MetaProperties::read(files, &dir)? else { continue };
        let dir = dir.display();
        if let Some(id) = properties.node_id.filter(|id| *id != config.node_id()) {
            return refuse(format!(
                "{dir} belongs to node {id}, and this is node {}",
                config.node_id()
            ));
        }
        if let Some(id) = properties.cluster_id.filter(|id| id != cluster_id && !replace) {
            return refuse(format!(
                "{dir} belongs to the cluster {id}, not to {cluster_id}. If {id} has begun by mistake, give it up with --replace"
            ));
        }
    }
    Ok(())
}

/// The names of the files in `dir`, without its folders. It is empty if `dir` does not exist.
fn file_names(files: &dyn Files, dir: &Path) -> Result<Vec<String>, Error> {
    let entries = match files.list(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        listed => listed.map_err(Error::io(dir.display()))?,
    };
    Ok(entries.into_iter().filter(|entry| !entry.is_dir).map(|entry| entry.name).collect())
}

/// The highest offset and epoch in the names of the log's files.
pub(super) fn highest_named(files: &dyn Files, dir: &Path) -> Result<SnapshotId, Error> {
    let latest = snapshot::list(files, dir)?.pop().unwrap_or_default();
    let file_names = file_names(files, dir)?;
    let bases = file_names.iter().filter_map(|name| names::offset(name, names::LOG));
    Ok(SnapshotId { offset: bases.fold(latest.offset, i64::max), ..latest })
}

/// Copies a file piece by piece, and syncs the copy.
fn copy_file(files: &dyn Files, from: &Path, to: &Path) -> io::Result<()> {
    let from = files.open(from)?;
    let to = files.create(to)?;
    let mut piece = vec![0; PIECE_BYTES];
    let mut position = 0;
    while let read @ 1.. = from.read_at(&mut piece, position)? {
        to.write_at(&piece[..read], position)?;
        position += read as u64;
    }
    to.fdatasync()
}

/// Removes the folder `path`, if it exists.
fn remove_folder(files: &dyn Files, path: &Path) -> io::Result<()> {
    if files.list(path).is_ok() { files.remove_dir(path) } else { Ok(()) }
}

/// Copies the node's metadata into a new folder that `--from` accepts. Returns that folder, or
/// `None` if there is nothing to save.
///
/// The folder gets its final name only when it is complete.
pub(super) fn save(files: &dyn Files, config: &Config) -> Result<Option<PathBuf>, Error> {
    let dir = log_dir(config);
    let to_save = file_names(files, &dir)?;
    if to_save.is_empty() {
        return Ok(None);
    }

    // Copy into a temporary folder, after removing what an interrupted attempt has left of it.
    let unfinished = dir.join("replacing");
    let to_error = || Error::io(unfinished.display());
    remove_folder(files, &unfinished).map_err(to_error())?;
    files.create_dir(&unfinished).map_err(to_error())?;
    for name in to_save {
        copy_file(files, &dir.join(&name), &unfinished.join(&name)).map_err(to_error())?;
    }
    if let Some(properties) = MetaProperties::read(files, &config.metadata_log_dir())? {
        properties.write(files, &unfinished)?;
    }

    // Make the folder durable, and rename it with the next free number.
    let last_number = files
        .list(&dir)
        .map_err(to_error())?
        .iter()
        .filter_map(|entry| entry.name.strip_prefix(SAVED_PREFIX)?.parse::<u32>().ok())
        .max()
        .unwrap_or(0);
    let saved = dir.join(format!("{SAVED_PREFIX}{}", u64::from(last_number) + 1));
    files.fsync_dir(&unfinished).map_err(to_error())?;
    files.rename(&unfinished, &saved).map_err(to_error())?;
    files.fsync_dir(&dir).map_err(to_error())?;
    Ok(Some(saved))
}

/// Removes the log's files except `kept`. The segments go from last to first, and before the snapshots, so that the
/// rest is a shorter log at each moment.
pub(super) fn clear(files: &dyn Files, dir: &Path, kept: &[String]) -> Result<(), Error> {
    let mut to_remove = file_names(files, dir)?;
    to_remove.retain(|name| !kept.contains(name));
    to_remove.sort_by_key(|name| {
        (SnapshotId::parse(name), !name.ends_with(names::LOG), std::cmp::Reverse(name.clone()))
    });

    for name in &to_remove {
        files.remove(&dir.join(name)).map_err(Error::io(dir.display()))?;
    }
    remove_folder(files, &dir.join(STORE_DIR)).map_err(Error::io(dir.display()))?;
    files.fsync_dir(dir).map_err(Error::io(dir.display()))
}

/// Writes `cluster_id` into the `meta.properties` of the node's directories, the metadata directory
/// last. That one gets `directory_id`, if it is given.
///
/// Empty directories are formatted only if the metadata directory is empty too. On a node that has
/// been used, an empty directory may be the mount point of a disk that is not mounted.
pub(super) fn name_cluster(
    files: &dyn Files,
    config: &Config,
    cluster_id: &str,
    directory_id: Option<Uuid>,
) -> Result<(), Error> {
    let metadata_dir = config.metadata_log_dir();
    let is_new_node = MetaProperties::read(files, &metadata_dir)?.is_none();
    let data_dirs = config.log_dirs().into_iter().filter(|dir| *dir != metadata_dir);
    for (dir, given_id) in
        data_dirs.map(|dir| (dir, None)).chain([(metadata_dir.clone(), directory_id)])
    {
        let stored = MetaProperties::read(files, &dir)?;
        let stored_id = stored.as_ref().and_then(|stored| stored.directory_id);
        let wanted = MetaProperties {
            version: 1,
            cluster_id: Some(cluster_id.to_owned()),
            node_id: Some(config.node_id()),
            directory_id: Some(given_id.or(stored_id).unwrap_or_else(Uuid::random)),
        };

        let must_write = match stored {
            Some(stored) => stored != wanted,
            None => is_new_node,
        };
        if must_write {
            files.create_dir(&dir).map_err(Error::io(dir.display()))?;
            wanted.write(files, &dir)?;
        }
    }
    Ok(())
}

/// Marks all logs of the node, so that they are compared with their leaders' before they are
/// trusted.
pub(super) fn mark_logs(files: &dyn Files, config: &Config) -> Result<(), Error> {
    for dir in &config.log_dirs() {
        vltava_log::abandoned::mark_all(files, dir).map_err(Error::io(dir.display()))?;
    }
    Ok(())
}

/// Saves and removes the metadata of a stopped node, which then fetches that of the cluster `cluster_id`. Returns where
/// it is saved. Asks no other node.
///
/// # Errors
/// `Config` if the node runs; `Io`.
pub fn rejoin(
    files: &dyn Files,
    config: &Config,
    cluster_id: &str,
) -> Result<Option<PathBuf>, Error> {
    let _lock = lock(files, config)?;
    let saved = save(files, config)?;
    mark_logs(files, config)?;

    let dir = log_dir(config);
    let kept =
        if config.is_controller() { Some(vltava_raft::copy::abstain(files, &dir)?) } else { None };
    clear(files, &dir, kept.as_slice())?;
    name_cluster(files, config, cluster_id, None)?;
    Ok(saved)
}
