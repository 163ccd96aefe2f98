//! The changes of a recovery on the disk. Each step can be repeated after a crash, and no file is removed before its
//! copy is durable.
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

const SAVED: &str = "replaced-";
/// How much of a file is copied at once.
const PIECE_BYTES: usize = 1 << 20;

/// The directory of the node's metadata log.
pub(super) fn log_dir(config: &Config) -> PathBuf {
    config.metadata_log_dir().join(format!("{METADATA_TOPIC}-0"))
}

/// A failure of formatting, as an error of the node.
pub(super) fn plain(failure: Failure) -> Error {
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

/// Keeps the node from starting, and makes the directory of its metadata log.
pub(super) fn lock(files: &dyn Files, config: &Config) -> Result<Arc<dyn File>, Error> {
    let outer = config.metadata_log_dir();
    let dir = log_dir(config);
    let locked = files.create_dir(&outer).and_then(|()| files.lock(&outer.join(LOCK)));
    let Some(lock) = locked.map_err(Error::io(outer.display()))? else {
        return refuse(format!("another process uses {}", outer.display()));
    };
    let made = files.create_dir(&dir).and_then(|()| files.fsync_dir(&outer));
    made.map_err(Error::io(dir.display()))?;
    // The parent may be another user's. The node warns at its start if the metadata is not private.
    let _ = (outer.parent().map(|parent| files.fsync_dir(parent)), files.make_private(&dir));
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
        let Some(found) = MetaProperties::read(files, &dir)? else { continue };
        let dir = dir.display();
        if let Some(id) = found.node_id.filter(|id| *id != config.node_id()) {
            return refuse(format!(
                "{dir} belongs to node {id}, and this is node {}",
                config.node_id()
            ));
        }
        if let Some(id) = found.cluster_id.filter(|id| id != cluster_id && !replace) {
            return refuse(format!(
                "{dir} belongs to the cluster {id}, not to {cluster_id}. If {id} has begun by mistake, give it up with --replace"
            ));
        }
    }
    Ok(())
}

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
    let all = file_names(files, dir)?;
    let bases = all.iter().filter_map(|name| names::offset(name, names::LOG));
    Ok(SnapshotId { offset: bases.fold(latest.offset, i64::max), ..latest })
}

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

fn remove_folder(files: &dyn Files, path: &Path) -> io::Result<()> {
    if files.list(path).is_ok() { files.remove_dir(path) } else { Ok(()) }
}

/// Copies the node's metadata into a new folder that `--from` accepts. None if there is nothing to save.
pub(super) fn save(files: &dyn Files, config: &Config) -> Result<Option<PathBuf>, Error> {
    let dir = log_dir(config);
    let all = file_names(files, &dir)?;
    let unfinished = dir.join("replacing");
    if all.is_empty() {
        return Ok(None);
    }
    let failed = || Error::io(unfinished.display());
    let made = remove_folder(files, &unfinished).and_then(|()| files.create_dir(&unfinished));
    made.map_err(failed())?;
    for name in all {
        copy_file(files, &dir.join(&name), &unfinished.join(&name)).map_err(failed())?;
    }
    if let Some(properties) = MetaProperties::read(files, &config.metadata_log_dir())? {
        properties.write(files, &unfinished)?;
    }
    let entries = files.list(&dir).map_err(failed())?;
    let numbers =
        entries.iter().filter_map(|one| one.name.strip_prefix(SAVED)?.parse::<u32>().ok());
    let saved = dir.join(format!("{SAVED}{}", u64::from(numbers.max().unwrap_or(0)) + 1));
    let renamed = files.fsync_dir(&unfinished).and_then(|()| files.rename(&unfinished, &saved));
    renamed.and_then(|()| files.fsync_dir(&dir)).map_err(failed())?;
    Ok(Some(saved))
}

/// Removes the log's files except `kept`. The segments go from last to first, and before the snapshots, so that the
/// rest is a shorter log at each moment.
pub(super) fn clear(files: &dyn Files, dir: &Path, kept: &[String]) -> Result<(), Error> {
    let mut all = file_names(files, dir)?;
    all.retain(|name| !kept.contains(name));
    all.sort_by_key(|name| {
        (SnapshotId::parse(name), !name.ends_with(names::LOG), std::cmp::Reverse(name.clone()))
    });
    let removed = all
        .iter()
        .try_for_each(|name| files.remove(&dir.join(name)))
        .and_then(|()| remove_folder(files, &dir.join(STORE_DIR)));
    removed.and_then(|()| files.fsync_dir(dir)).map_err(Error::io(dir.display()))
}

/// Gives the node's directories to the cluster. Empty ones are formatted only with an empty metadata directory: beside
/// a used one they may be disks that are not mounted.
pub(super) fn name_cluster(
    files: &dyn Files,
    config: &Config,
    cluster_id: &str,
    directory_id: Option<Uuid>,
) -> Result<(), Error> {
    let metadata_dir = config.metadata_log_dir();
    let is_new = MetaProperties::read(files, &metadata_dir)?.is_none();
    let others = config.log_dirs().into_iter().filter(|dir| *dir != metadata_dir);
    for (dir, id) in others.map(|dir| (dir, None)).chain([(metadata_dir.clone(), directory_id)]) {
        let found = MetaProperties::read(files, &dir)?;
        let known = found.as_ref().and_then(|found| found.directory_id);
        let wanted = MetaProperties {
            version: 1,
            cluster_id: Some(cluster_id.to_owned()),
            node_id: Some(config.node_id()),
            directory_id: Some(id.or(known).unwrap_or_else(Uuid::random)),
        };
        if found.map_or(is_new, |found| found != wanted) {
            files.create_dir(&dir).map_err(Error::io(dir.display()))?;
            wanted.write(files, &dir)?;
        }
    }
    Ok(())
}

/// Has all logs of the node compared with their leaders' before they are trusted.
pub(super) fn mark_logs(files: &dyn Files, config: &Config) -> Result<(), Error> {
    let mark = |dir: &PathBuf| {
        vltava_log::abandoned::mark_all(files, dir).map_err(Error::io(dir.display()))
    };
    config.log_dirs().iter().try_for_each(mark)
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
        config.is_controller().then(|| vltava_raft::copy::abstain(files, &dir)).transpose()?;
    clear(files, &dir, kept.as_slice())?;
    name_cluster(files, config, cluster_id, None).map(|()| saved)
}
