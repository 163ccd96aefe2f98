//! Asks the operating system what `config check` needs to know about this machine. Leaves no files
//! behind, and opens no connections.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{Access, access, statvfs};
use rustix::process::{Resource, getrlimit};
use socket2::{Domain, Protocol, Socket, Type};

use vltava_log::files::Files;
use vltava_log::files::disk::Disk;
use vltava_protocol::clock::Clock;
use vltava_protocol::types::Millis;
use vltava_runtime::system::{FileSystem, system};

/// The file system under a directory.
#[derive(Clone, Copy, Debug)]
pub(super) struct Volume {
    pub(super) kind: FileSystem,
    /// The device id, which identifies the file system.
    pub(super) device: u64,
    pub(super) bytes: u64,
    pub(super) free_bytes: u64,
}

/// A capability that most file systems have, and the one under a directory lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lack {
    HardLinks,
    /// The file system treats names that differ only by case as the same.
    Case,
    /// A file that is removed while it is open keeps a hidden name, or cannot be read any more.
    RemovingOpenFiles,
}

/// A machine on which a node is about to start.
pub(super) trait Host {
    /// The addresses of a host. The list is empty if the name does not resolve here.
    fn addresses(&self, host: &str) -> Vec<IpAddr>;
    /// The name that a node advertises where its configuration has none.
    fn own_name(&self) -> String;
    /// Binds a port as a node does, and releases it at once.
    fn try_port(&self, address: SocketAddr) -> io::Result<()>;
    /// The most files that a process may open.
    fn open_files_max(&self) -> u64;
    fn now(&self) -> Millis;
    /// Whether the system clock is synchronised, or `None` if the system does not say.
    fn is_clock_set(&self) -> Option<bool>;
    /// The file system of an existing directory.
    fn volume(&self, directory: &Path) -> io::Result<Volume>;
    /// Finds out what the volume lacks, with a file that it creates in `directory` and removes.
    fn try_volume(&self, directory: &Path) -> io::Result<Vec<Lack>>;
    /// Whether this user may write to an existing directory.
    fn may_write(&self, directory: &Path) -> bool;
    /// Whether a process holds the lock file `path`.
    fn is_locked(&self, path: &Path) -> bool;
}

/// The machine that this process runs on.
pub(super) struct System;

impl Host for System {
    fn addresses(&self, host: &str) -> Vec<IpAddr> {
        match (host, 0).to_socket_addrs() {
            Ok(addresses) => addresses.map(|address| address.ip()).collect(),
            Err(_) => Vec::new(),
        }
    }

    fn own_name(&self) -> String {
        vltava_runtime::host_name::host_name().to_owned()
    }

    fn try_port(&self, address: SocketAddr) -> io::Result<()> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
        socket.set_reuse_address(true)?;
        if address.is_ipv6() {
            socket.set_only_v6(false)?;
        }
        socket.bind(&address.into())
    }

    fn open_files_max(&self) -> u64 {
        // A node raises its soft limit on open files to the hard limit, so the hard limit counts.
        getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX)
    }

    fn now(&self) -> Millis {
        Clock::System.now()
    }

    fn is_clock_set(&self) -> Option<bool> {
        let folder = Path::new("/run/systemd/timesync");
        folder.exists().then(|| folder.join("synchronized").exists())
    }

    fn volume(&self, directory: &Path) -> io::Result<Volume> {
        let space = statvfs(directory)?;
        Ok(Volume {
            kind: system().file_system(directory)?,
            device: directory.metadata()?.dev(),
            bytes: space.f_blocks.saturating_mul(space.f_frsize),
            free_bytes: space.f_bavail.saturating_mul(space.f_frsize),
        })
    }

    /// Tries out the file system of `directory` with a temporary file, and returns the features that it
    /// lacks: hard links, case-sensitive names, or removing a file that is still open.
    fn try_volume(&self, directory: &Path) -> io::Result<Vec<Lack>> {
        let name = format!(".vltava-check-{}", std::process::id());
        let path = directory.join(&name);
        let link = directory.join(format!("{name}-link"));
        // A hidden file that appears during the trial shows that the removal was only pretended.
        let hidden_before = count_hidden_files(directory)?;

        let file = Disk.create(&path)?;
        // A failed write is reported only after the file is removed again.
        let written = file.write_at(&[1], 0);
        let has_links = Disk.link(&path, &link).and_then(|()| Disk.remove(&link)).is_ok();
        let ignores_case = directory.join(name.to_uppercase()).exists();

        // The file is still open after its removal, and must stay readable.
        Disk.remove(&path).and(written)?;
        let is_readable =
            file.len().is_ok() && file.read_at(&mut [0], 0).is_ok_and(|read| read == 1);

        let mut missing_features = Vec::new();
        if !has_links {
            missing_features.push(Lack::HardLinks);
        }
        if ignores_case {
            missing_features.push(Lack::Case);
        }
        // NFS and FUSE only pretend to remove an open file, and keep it under a hidden name.
        if !is_readable || count_hidden_files(directory)? > hidden_before {
            missing_features.push(Lack::RemovingOpenFiles);
        }
        Ok(missing_features)
    }

    fn may_write(&self, directory: &Path) -> bool {
        access(directory, Access::WRITE_OK | Access::EXEC_OK).is_ok()
    }

    fn is_locked(&self, path: &Path) -> bool {
        path.exists() && matches!(Disk.lock(path), Ok(None))
    }
}

/// Counts the hidden names under which NFS and FUSE keep files that were removed while open.
fn count_hidden_files(directory: &Path) -> io::Result<usize> {
    let entries = Disk.list(directory)?;
    Ok(entries
        .iter()
        .filter(|entry| entry.name.starts_with(".nfs") || entry.name.starts_with(".fuse_hidden"))
        .count())
}
