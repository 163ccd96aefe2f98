//! The temporary directory of a test cluster.
//!
//! The directory is removed by a process of its own, the remover, so that `kill -9` of `vltava dev` leaves no file. The
//! remover reads a pipe that `vltava dev` and all nodes hold open. The pipe ends when the last of them is gone.

use std::fs::{self, DirBuilder};
use std::io::{self, PipeWriter};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use super::refuse;
use crate::cli::dev_cluster::own_command;
use vltava_protocol::error::Error;
use vltava_protocol::types::{NodeId, Uuid};

/// The first argument of `vltava dev` that makes it the remover.
pub(super) const REMOVER: &str = "--test-remover";
/// The start of the directory's name.
const PREFIX: &str = "vltava-test-";

/// The temporary directory. It is removed when this is dropped, after the nodes have ended.
pub(super) struct Directory {
    path: PathBuf,
    /// The pipe that the remover reads. It is `None` only while the directory is being dropped.
    pipe: Option<PipeWriter>,
    remover: Child,
}

impl Directory {
    /// Starts the remover, and creates the directory.
    pub(super) fn create() -> Result<Self, Error> {
        let temporary = std::env::temp_dir();
        let place = format!("the temporary directory {} (TMPDIR)", temporary.display());
        let temporary = temporary.canonicalize().map_err(Error::io(&place))?;
        // `log.dirs` is a list with commas.
        if temporary.to_str().is_none_or(|text| text.contains(',')) {
            return refuse(format!("the name of {place} must be UTF-8 without a comma"));
        }

        let path = temporary.join(format!("{PREFIX}{}", Uuid::random()));
        let (reader, pipe) = io::pipe()?;
        let mut command = own_command()?;
        command.args(["dev", REMOVER]).arg(&path);
        // The remover starts first, so that the directory never exists without it.
        // It keeps standard error open, so whoever waits for the end of that finds the directory gone.
        let remover = command.stdin(reader).stdout(Stdio::null()).spawn()?;
        let directory = Self { path, pipe: Some(pipe), remover };
        DirBuilder::new().mode(0o700).create(&directory.path).map_err(Error::io(place))?;
        Ok(directory)
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns a copy of the remover's pipe. As the standard output of a node, it keeps the directory
    /// from being removed until the node has ended.
    pub(super) fn keeper(&self) -> io::Result<PipeWriter> {
        self.pipe.as_ref().ok_or(io::ErrorKind::BrokenPipe)?.try_clone()
    }

    /// Checks that `target` can take a copy, and creates it.
    pub(super) fn prepare_copy(&self, target: &Path) -> Result<(), Error> {
        let name = target.display();
        fs::create_dir_all(target).map_err(Error::io(&name))?;
        if target.canonicalize()?.starts_with(&self.path) {
            return refuse(format!("{name} would be removed with the cluster; choose another"));
        }
        match fs::read_dir(target).map_err(Error::io(&name))?.next() {
            Some(_) => refuse(format!("{name} is not empty; save needs a new or empty directory")),
            None => Ok(()),
        }
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        self.pipe = None;
        if !self.remover.wait().is_ok_and(|status| status.success()) {
            // The remover was killed. Nobody is left to be told of an error.
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}

/// Whether `path` has a name that [`Directory::create`] gives.
pub(super) fn is_temporary(path: &Path) -> bool {
    let random = path.file_name().and_then(|name| name.to_str()?.strip_prefix(PREFIX));
    random.is_some_and(|random| random.parse::<Uuid>().is_ok())
}

/// The remover: waits for the end of its input, and removes the directory. Returns the exit code.
pub(super) fn remove_at_end(path: &Path) -> i32 {
    if !is_temporary(path) {
        return 1;
    }
    let removed =
        io::copy(&mut io::stdin(), &mut io::sink()).and_then(|_| fs::remove_dir_all(path));
    i32::from(removed.is_err())
}

/// The directory of one node's data and log.
pub(super) fn node_dir(root: &Path, id: NodeId) -> PathBuf {
    root.join(format!("node-{id}"))
}
