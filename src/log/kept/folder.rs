//! Makes and removes the folders of kept records. A folder gets its name only when its content is complete.

use std::io;
use std::path::{Path, PathBuf};

use super::Kind;
use crate::files::{Durability, File, Files, write_new};
use crate::names;
use crate::segment::Place;
use vltava_protocol::types::Millis;

/// The name of a folder that is being filled. It has only copies, so the next opening of the log removes it.
pub(crate) const UNFINISHED: &str = "cut.tmp";

/// Makes a folder in the directory of `place`, with a copy of the log's data keys, and returns its
/// path. `fill` writes the segments into the folder that it gets, and syncs each with the function
/// that it gets.
///
/// The folder is durable unless it is a [`Kind::Tail`]: no producer was promised that, and a
/// failover would wait for it.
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
    let syncs = kind != Kind::Tail;
    let sync_dir = |dir: &Path| if syncs { files.fsync_dir(dir) } else { Ok(()) };

    let make = || {
        remove_folder(files, &unfinished)?;
        files.create_dir(&unfinished)?;
        fill(&unfinished, &|file| if syncs { file.fdatasync() } else { Ok(()) })?;
        if place.data_keys.in_use() {
            let durability = if syncs { Durability::All } else { Durability::None };
            copy_keys(files, &dir, &unfinished, durability)?;
        }

        sync_dir(&unfinished)?;
        files.rename(&unfinished, &folder)?;
        sync_dir(&dir)?;
        dir.parent().map_or(Ok(()), sync_dir)
    };

    // The log still has all the records, and partial copies would fill the disk.
    if let Err(error) = make() {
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
