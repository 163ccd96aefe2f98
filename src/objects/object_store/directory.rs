//! A store in a directory: each object is a file, and each slash in a key a folder.
//!
//! A file is written as `KEY.ID.part`, synced and then renamed. If a crash leaves such a file, it is removed when its
//! key is deleted.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use super::backend::{Attempt, Backend, Found, MultipartUpload, Object, Page};
use super::receipt::Receipt;
use super::{Error, run_blocking};
use vltava_protocol::types::Uuid;

const UNFINISHED: &str = ".part";
/// The mode of folders that leaves it to the umask who may read them.
pub(super) const SHARED: u32 = 0o777;
/// The mode of folders for their owner alone.
pub(super) const PRIVATE: u32 = 0o700;

pub(super) struct Directory {
    root: Arc<Path>,
    /// The mode of new folders. Files get it without the right to execute.
    mode: u32,
}

impl Directory {
    pub(super) fn new(root: PathBuf, mode: u32) -> Self {
        Self { root: root.into(), mode }
    }

    /// Runs `work` with the path of a key, on a thread that may wait.
    fn attempt<T: Send + 'static>(
        &self,
        key: &str,
        work: impl FnOnce(&Path) -> Result<T, Error> + Send + 'static,
    ) -> Attempt<'static, T> {
        let path = key_path(&self.root, key);
        Box::pin(async move { Ok(run_blocking(move || work(&path?)).await?) })
    }
}

/// The file path of a key. Keys may come from stored records, and must not lead out of the directory.
fn key_path(root: &Path, key: &str) -> Result<PathBuf, Error> {
    if key.starts_with('/') || key.split('/').any(|part| part == "..") {
        Err(Error::Refused("the key leads out of the store's directory".to_owned()))
    } else {
        Ok(root.join(key))
    }
}

/// Turns an I/O error into a store's. Only those that a network file system may get over are
/// retried.
fn store_error(error: io::Error) -> Error {
    match error.kind() {
        ErrorKind::NotFound => Error::missing(),
        ErrorKind::TimedOut | ErrorKind::StaleNetworkFileHandle => {
            Error::Unavailable(error.to_string())
        }
        _ => Error::Refused(error.to_string()),
    }
}

/// The path of the temporary file of the upload `id`.
fn part_path(path: &Path, id: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{id}{UNFINISHED}"));
    name.into()
}

fn parent_folder(path: &Path) -> &Path {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Makes a folder and those above it, with names that outlast a power failure.
fn make_folder(folder: &Path, mode: u32) -> io::Result<()> {
    if folder.is_dir() || folder == Path::new(".") {
        return Ok(());
    }
    make_folder(parent_folder(folder), mode)?;
    fs::DirBuilder::new().recursive(true).mode(mode).create(folder)?;
    match File::open(parent_folder(folder)) {
        // Skips the sync of the parent folder if it is writable but not readable.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(()),
        parent => parent?.sync_all(),
    }
}

/// Creates the temporary `.part` file for `path`, and returns its id.
fn begin(path: &Path, mode: u32) -> Result<String, Error> {
    let id = Uuid::random().to_string();
    let create = || {
        make_folder(parent_folder(path), mode)?;
        File::options().write(true).create_new(true).mode(mode & 0o666).open(part_path(path, &id))
    };
    // Retries once: a concurrent deletion may have removed the folder while it was empty.
    create().or_else(|_| create()).map_err(store_error)?;
    Ok(id)
}

/// Writes `bytes` at `position` into the temporary file of the upload `id`, and syncs it.
fn write(path: &Path, id: &str, bytes: &[u8], position: u64) -> Result<(), Error> {
    let file = File::options().write(true).open(part_path(path, id)).map_err(store_error)?;
    file.write_all_at(bytes, position).and_then(|()| file.sync_all()).map_err(store_error)
}

/// Gives the temporary file its final name, durably. With `is_new` that is done by a hard link,
/// which fails if the name exists.
fn finish(path: &Path, id: &str, is_new: bool) -> Result<(), Error> {
    let from = part_path(path, id);
    let moved = if is_new {
        fs::hard_link(&from, path).and_then(|()| fs::remove_file(&from))
    } else {
        fs::rename(&from, path)
    };
    match moved.and_then(|()| File::open(parent_folder(path))?.sync_all()) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Err(Error::exists()),
        outcome => outcome.map_err(store_error),
    }
}

/// Reads the part of `range` that the file has.
fn read(path: &Path, range: Range<u64>, bytes_max: usize) -> Result<Found, Error> {
    let file = match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Found::Missing),
        opened => opened.map_err(store_error)?,
    };
    let len =
        file.metadata().map_err(store_error)?.len().min(range.end).saturating_sub(range.start);
    if len > bytes_max as u64 {
        return Err(Error::too_large(bytes_max));
    }
    let mut bytes = vec![0; len as usize];
    file.read_exact_at(&mut bytes, range.start).map_err(store_error)?;
    Ok(Found::Object(bytes.into()))
}

/// Lists the files and folders in `path` whose names begin with `start`. `folder` is the key prefix
/// that `path` stands for. A missing directory is empty.
fn list(path: &Path, folder: &str, start: &str) -> io::Result<Page> {
    let mut page = Page::default();
    let entries = match fs::read_dir(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(page),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name().into_string().ok().filter(|name| name.starts_with(start));
        let Some(name) = name else { continue };
        let metadata = match fs::metadata(entry.path()) {
            // The entry was deleted since the directory was read.
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            metadata => metadata?,
        };
        let key = format!("{folder}{name}");
        let modified = metadata.mtime().saturating_mul(1_000);
        if metadata.is_dir() {
            page.folders.push(key + "/");
        } else {
            page.objects.push(Object { key, size: metadata.len(), modified });
        }
    }
    Ok(page)
}

/// Deletes the files of `keys`, the temporary files of their unfinished uploads, and the folders
/// that become empty. Returns the keys that could not be deleted.
fn delete(root: &Path, keys: Vec<String>) -> Vec<(String, Error)> {
    let mut failed = Vec::new();
    let mut deleted = BTreeSet::new();
    for key in keys {
        let removed = key_path(root, &key).and_then(|path| match fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(store_error(error)),
            _ => Ok(path),
        });
        match removed {
            Ok(path) => {
                deleted.insert(path);
            }
            Err(error) => failed.push((key, error)),
        }
    }

    // The objects are gone, so errors from here on only waste space.
    for folder in deleted.iter().map(|path| parent_folder(path)).collect::<BTreeSet<_>>() {
        let readable_entries = fs::read_dir(folder).into_iter().flatten().flatten();
        for path in readable_entries.map(|entry| entry.path()) {
            // An unfinished upload is called `KEY.ID.part`, so its key is two extensions shorter.
            let is_unfinished = path.to_string_lossy().ends_with(UNFINISHED);
            if is_unfinished && deleted.contains(&path.with_extension("").with_extension("")) {
                let _ = fs::remove_file(path);
            }
        }

        // Remove the folder and those above it, below the root. `remove_dir` fails at the first one
        // that is not empty.
        for ancestor in folder.ancestors().take_while(|ancestor| *ancestor != root) {
            if ancestor.starts_with(root) && fs::remove_dir(ancestor).is_err() {
                break;
            }
        }
    }
    failed
}

impl Backend for Directory {
    fn address(&self) -> String {
        format!("{}/", self.root.display())
    }

    fn put<'a>(&'a self, key: &'a str, body: Bytes, is_new: bool) -> Attempt<'a, Receipt> {
        let mode = self.mode;
        self.attempt(key, move |path| {
            let id = begin(path, mode)?;
            let written = write(path, &id, &body, 0).and_then(|()| finish(path, &id, is_new));
            if written.is_err() {
                let _ = fs::remove_file(part_path(path, &id));
            }
            written.map(|()| Receipt::synced())
        })
    }

    fn get<'a>(
        &'a self,
        key: &'a str,
        range: Option<Range<u64>>,
        bytes_max: usize,
    ) -> Attempt<'a, Found> {
        self.attempt(key, move |path| read(path, range.unwrap_or(0..u64::MAX), bytes_max))
    }

    fn size<'a>(&'a self, key: &'a str) -> Attempt<'a, u64> {
        self.attempt(key, |path| Ok(fs::metadata(path).map_err(store_error)?.len()))
    }

    fn list<'a>(&'a self, prefix: &'a str, _: Option<&'a str>) -> Attempt<'a, Page> {
        let (folder, start) = prefix.split_at(prefix.rfind('/').map_or(0, |slash| slash + 1));
        let folder_key = folder.to_owned();
        let start = start.to_owned();
        self.attempt(folder, move |path| list(path, &folder_key, &start).map_err(store_error))
    }

    fn delete<'a>(&'a self, keys: &'a [String]) -> Attempt<'a, Vec<(String, Error)>> {
        let root = self.root.clone();
        let keys = keys.to_vec();
        self.attempt("", move |_| Ok(delete(&root, keys)))
    }

    fn begin<'a>(&'a self, key: &'a str) -> Attempt<'a, String> {
        let mode = self.mode;
        self.attempt(key, move |path| begin(path, mode))
    }

    fn part<'a>(&'a self, upload: &'a MultipartUpload, body: Bytes) -> Attempt<'a, Receipt> {
        let id = upload.id.clone();
        let position = upload.size;
        self.attempt(&upload.key, move |path| {
            write(path, &id, &body, position).map(|()| Receipt::synced())
        })
    }

    fn complete<'a>(&'a self, upload: &'a MultipartUpload) -> Attempt<'a, ()> {
        let id = upload.id.clone();
        self.attempt(&upload.key, move |path| finish(path, &id, false))
    }

    fn abort<'a>(&'a self, upload: &'a MultipartUpload) -> Attempt<'a, ()> {
        let id = upload.id.clone();
        self.attempt(&upload.key, move |path| {
            fs::remove_file(part_path(path, &id)).map_err(store_error)
        })
    }
}
