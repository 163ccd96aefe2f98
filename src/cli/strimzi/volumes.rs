//! Prepares the log directories of a pod at each start: checks their owner, formats new ones, and moves the metadata
//! log if `metadata.log.dir` names another volume now.
//!
//! Strimzi's own image deletes the old metadata log then, and the node's vote at every other start. Here the log moves
//! with the vote, and the old copy is deleted only after the new one was synced and compared with it.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::Access;

use crate::cli::container::share_with_group;
use crate::cli::releases::release;
use vltava_config::Config;
use vltava_log::files::Files;
use vltava_log::files::disk::Disk;
use vltava_log::log_dir::LOCK;
use vltava_metadata::features::MetadataVersion;
use vltava_node::format::Request;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::Error;

const METADATA_LOG: &str = "__cluster_metadata-0";
/// The only file that formatting puts into the metadata log.
const FIRST_SNAPSHOT: &str = "00000000000000000000-0000000000.checkpoint";

/// Makes the log directories ready for the node. New ones are formatted with `cluster_id` and the
/// metadata version `version`.
pub(super) fn prepare(config: &Config, cluster_id: &str, version: &str) -> Result<(), Error> {
    // Make new files writable for group 0, which all images and platforms use.
    share_with_group();
    let dirs = config.all_log_dirs();
    let search_depth = 2;
    if let Some((path, owner)) = dirs.iter().find_map(|dir| unwritable(dir, search_depth)) {
        return Err(Error::Config(format!(
            "{} belongs to the user {owner}, and the pod runs as {}: set template.pod.securityContext.runAsUser to \
             {owner} in the Kafka resource or the node pool",
            path.display(),
            rustix::process::getuid().as_raw(),
        )));
    }

    let mut request = Request::new(config, cluster_id, Clock::System.now());
    let version = release(version, MetadataVersion::LATEST);
    request.release_version =
        Some(version.map_err(|why| Error::Config(format!("metadata.version: {why}")))?);
    request.ignore_formatted = true;
    // This also refuses the directories of another node or cluster, before anything moves.
    request.run(&Disk, &mut io::sink()).map_err(|failure| Error::Config(failure.to_string()))?;

    // If another log directory has the metadata log, `metadata.log.dir` has changed: move it.
    let new = config.metadata_log_dir();
    for old in dirs.iter().filter(|dir| **dir != new && dir.join(METADATA_LOG).is_dir()) {
        let what =
            format!("cannot move the metadata log from {} to {}", old.display(), new.display());
        move_metadata(old, &new).map_err(Error::io(what))?;
        tracing::info!(from = %old.display(), to = %new.display(), "moved the metadata log");
    }
    Ok(())
}

/// Returns the first file of another user that may not be written, with its owner. Searches `path`
/// and up to `depth` levels below it.
fn unwritable(path: &Path, depth: usize) -> Option<(PathBuf, u32)> {
    if rustix::fs::access(path, Access::WRITE_OK) == Err(rustix::io::Errno::ACCESS) {
        let owner = path.metadata().ok()?.uid();
        return (owner != rustix::process::getuid().as_raw()).then(|| (path.to_owned(), owner));
    }

    let depth = depth.checked_sub(1)?;
    path.read_dir()
        .ok()?
        .flatten()
        .filter(|entry| entry.file_name() != "lost+found")
        .find_map(|entry| unwritable(&entry.path(), depth))
}

/// Moves the metadata log between two log directories. After a crash at any step, the next call finishes the move.
fn move_metadata(old_dir: &Path, new_dir: &Path) -> io::Result<()> {
    if old_dir.canonicalize()? == new_dir.canonicalize()? {
        return Err(io::Error::other("both are the same directory"));
    }
    let lock = |dir: &Path| {
        Disk.lock(&dir.join(LOCK))?.ok_or_else(|| io::Error::other("another process uses them"))
    };
    let _locks = (lock(old_dir)?, lock(new_dir)?);

    let old = old_dir.join(METADATA_LOG);
    let new = new_dir.join(METADATA_LOG);
    // An earlier call may have copied the log before it was interrupted.
    let is_copied_already = new.exists() && is_copied(&old, &new)?;
    if !is_copied_already {
        // What formatting has put there may be replaced, but a log that was in use may not.
        if new.exists() && names(&new)?.iter().any(|name| name != FIRST_SNAPSHOT) {
            return Err(io::Error::other(
                "both have a metadata log, and they differ: move the one that is out of date off its volume",
            ));
        }
        // Copy to a temporary path beside the log directory, because Kafka takes each folder inside
        // it for a partition. The copy gets its real name only when it is complete.
        let partial = cleared_beside(new_dir)?;
        copy(&old, &partial)?;
        remove_if_there(&new)?;
        fs::rename(&partial, &new)?;
    }

    // The original is deleted only once the copy is durable and verified.
    Disk.fsync_dir(new_dir)?;
    if !is_copied(&old, &new)? {
        return Err(io::Error::other("the copy differs from the original, which is kept"));
    }

    // Rename the original before deleting it, so that a crash never leaves half a log under its name.
    let aside = cleared_beside(old_dir)?;
    fs::rename(&old, &aside)?;
    Disk.fsync_dir(old_dir)?;
    fs::remove_dir_all(aside)
}

/// Returns a free path on the volume of the log directory `dir`. The path lies beside `dir`, because
/// Kafka takes each folder inside it for a partition.
fn cleared_beside(dir: &Path) -> io::Result<PathBuf> {
    let path = dir.with_extension("moving-metadata");
    remove_if_there(&path).map(|()| path)
}

fn remove_if_there(dir: &Path) -> io::Result<()> {
    if dir.exists() { fs::remove_dir_all(dir) } else { Ok(()) }
}

fn names(dir: &Path) -> io::Result<Vec<std::ffi::OsString>> {
    dir.read_dir()?.map(|entry| Ok(entry?.file_name())).collect()
}

/// Copies a file or a folder, and syncs it.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    if from.is_dir() {
        fs::create_dir(to)?;
        fs::set_permissions(to, from.metadata()?.permissions())?;
        names(from)?.iter().try_for_each(|name| copy(&from.join(name), &to.join(name)))?;
    } else {
        fs::copy(from, to)?;
    }
    File::open(to)?.sync_all()
}

/// Whether `copy` has every file of `original`, with the same bytes.
fn is_copied(original: &Path, copy: &Path) -> io::Result<bool> {
    if original.is_dir() {
        for name in names(original)? {
            if !is_copied(&original.join(&name), &copy.join(&name))? {
                return Ok(false);
            }
        }
        return Ok(copy.is_dir());
    }
    if !copy.is_file() {
        return Ok(false);
    }

    let mut original_reader = BufReader::new(File::open(original)?);
    let mut copy_reader = BufReader::new(File::open(copy)?);
    loop {
        let left = original_reader.fill_buf()?;
        let right = copy_reader.fill_buf()?;
        let length = left.len().min(right.len());
        // At a difference or at the end of either file, they are equal only if both have ended.
        if length == 0 || left[..length] != right[..length] {
            return Ok(left.is_empty() && right.is_empty());
        }
        original_reader.consume(length);
        copy_reader.consume(length);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Contents<'a> = &'a [(&'a str, &'a str)];
    const LOG: Contents<'static> = &[("0.log", "records"), ("quorum-state", "vote")];

    /// Moves [`LOG`] to a directory with these files. Returns whether that worked, and whether each place has the log.
    fn moved_to(there: Contents<'_>) -> (bool, [bool; 2]) {
        let root = tempfile::tempdir().expect("there is room");
        let dirs = ["old", "new"].map(|name| root.path().join(name));
        for (dir, files) in dirs.iter().zip([LOG, there]) {
            fs::create_dir_all(dir.join(METADATA_LOG)).expect("there is room");
            for (name, text) in files {
                fs::write(dir.join(METADATA_LOG).join(name), text).expect("there is room");
            }
        }
        // An earlier move was interrupted.
        fs::create_dir_all(root.path().join("new.moving-metadata/0.log")).expect("there is room");
        let has_log = |dir: &PathBuf| {
            let read = |name| fs::read_to_string(dir.join(METADATA_LOG).join(name));
            LOG.iter().all(|(name, text)| read(name).is_ok_and(|found| found == *text))
        };
        (move_metadata(&dirs[0], &dirs[1]).is_ok(), dirs.each_ref().map(has_log))
    }

    #[test]
    fn the_old_log_is_deleted_only_beside_a_whole_copy() {
        for there in [&[][..], &[(FIRST_SNAPSHOT, "formatted")], LOG] {
            assert_eq!(moved_to(there), (true, [false, true]), "{there:?}");
        }
        for there in [&LOG[..1], &[("0.log", "records and more"), LOG[1]]] {
            assert_eq!(moved_to(there), (false, [true, false]), "{there:?}");
        }
    }
}
