//! Makes and removes the folders of kept records: records that were cut from a log, and stay beside
//! it so that they can be recovered. A folder gets its name only when its content is complete.

use std::io;
use std::path::{Path, PathBuf};

use super::Kind;
use crate::files::{Durability, File, Files, write_new};
use crate::names;
use crate::segment::Place;
use vltava_protocol::types::Millis;

/// The name of a folder that is being filled. It has only copies, so the next opening of the log removes it.
pub(crate) const UNFINISHED: &str = "cut.tmp";

/// Makes a folder in the log's directory `place`, with a copy of the log's encryption keys, and
/// returns its path. `fill(folder, sync)` must write the segments into `folder`, and call `sync` on
/// each of their files.
///
/// The folder is durable unless it is a [`Kind::Tail`], for which `sync` does nothing. Those
/// records were never committed, and a failover would have to wait for their sync.
pub(super) fn make(
    place: &Place,
    kind: Kind,
    now: Millis,
    fill: impl FnOnce(&Path, &dyn Fn(&dyn File) -> io::Result<()>) -> io::Result<()>,
) -> io::Result<PathBuf> {
    let files = &*place.files;
    let dir = place.dir();
    let unfinished = dir.join(UNFINISHED);
    let folder = kind.free_folder(files, &dir, now);
    let is_durable = kind != Kind::Tail;
    let sync_dir = |dir: &Path| if is_durable { files.fsync_dir(dir) } else { Ok(()) };

    let fill_and_rename = || {
        // An earlier attempt may have left the unfinished folder.
        remove_folder(files, &unfinished)?;
        files.create_dir(&unfinished)?;
        fill(&unfinished, &|file| if is_durable { file.fdatasync() } else { Ok(()) })?;
        if place.data_keys.in_use() {
            let durability = if is_durable { Durability::All } else { Durability::None };
            copy_keys(files, &dir, &unfinished, durability)?;
        }

        sync_dir(&unfinished)?;
        files.rename(&unfinished, &folder)?;
        sync_dir(&dir)?;
        // The log's directory may itself be new.
        dir.parent().map_or(Ok(()), sync_dir)
    };

    // The log still has all the records, and partial copies would fill the disk.
    if let Err(error) = fill_and_rename() {
        let _ = remove_folder(files, &unfinished);
        return Err(error);
    }
    Ok(folder)
}

/// Copies the data keys of the partition's directory `dir` into `folder`, unless their file is lost.
fn copy_keys(
    files: &dyn Files,
    dir: &Path,
    folder: &Path,
    durability: Durability,
) -> io::Result<()> {
    match files.read(&dir.join(names::ENCRYPTION_KEYS)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        keys => write_new(files, &folder.join(names::ENCRYPTION_KEYS), &keys?, durability),
    }
}

/// Removes a folder with its content. It is no error if there is none.
pub(crate) fn remove_folder(files: &dyn Files, path: &Path) -> io::Result<()> {
    match files.remove_dir(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
