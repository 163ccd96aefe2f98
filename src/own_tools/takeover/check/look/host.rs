//! The node's machine: free ports, the rights of files, the limit of open files.

use std::collections::BTreeSet;
use std::io;
use std::net::TcpListener;
use std::path::{Path, PathBuf};

use rustix::process::{Resource, getrlimit};

use super::disks::Dir;
use super::process::Process;
use super::user::{ENTER, READ, User, WRITE};
use vltava_config::Config;

/// A port that the node will listen on.
#[derive(Debug)]
pub(crate) struct Port {
    /// The setting that names the port.
    pub(crate) key: String,
    pub(crate) number: u16,
    /// Whether only Vltava opens this port.
    pub(crate) is_vltava_only: bool,
    /// Whether the running node holds the port, and so frees it when it stops.
    pub(crate) is_held: bool,
    /// The error of a trial to open the port.
    pub(crate) refusal: Option<io::Error>,
}

/// The facts about the machine.
#[derive(Debug, Default)]
pub(crate) struct Host {
    pub(crate) ports: Vec<Port>,
    /// The lowest port that needs no privilege.
    pub(crate) first_unprivileged_port: u16,
    /// The hard limit of open files of this process.
    pub(crate) files_max: u64,
    /// Directories on the way to the node's files that its user may not enter.
    pub(crate) barriers: BTreeSet<PathBuf>,
    /// Files of the configuration that the user may not read.
    pub(crate) unreadable: Vec<PathBuf>,
    /// Each log directory with the files in it that the user may not read and write.
    pub(crate) unwritable: Vec<(PathBuf, Vec<PathBuf>)>,
}

/// Tries the node's ports, and checks the rights of `user` to the configuration's `files` and to the
/// log directories.
pub(crate) fn look(
    config: &Config,
    files: &BTreeSet<PathBuf>,
    dirs: &[Dir],
    process: Option<&Process>,
    user: &User,
) -> Host {
    let port_start = std::fs::read_to_string("/proc/sys/net/ipv4/ip_unprivileged_port_start");
    let mut machine = Host {
        ports: ports(config, process, dirs.iter().any(|dir| dir.is_locked)),
        first_unprivileged_port: port_start
            .ok()
            .and_then(|text| text.trim().parse().ok())
            .unwrap_or(1024),
        files_max: getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX),
        ..Host::default()
    };
    // Root may use all files.
    if user.id == 0 {
        return machine;
    }

    // A barrier is a directory on the way to a file that the user may not enter.
    let paths = files.iter().chain(dirs.iter().map(|dir| &dir.path));
    machine.barriers = paths.filter_map(|path| user.barrier(path)).collect();
    for path in files {
        if path.metadata().is_ok_and(|file| !user.may(path, &file, READ)) {
            machine.unreadable.push(path.clone());
        }
    }

    for dir in dirs {
        // Two levels reach the folders of partitions, and the files in them.
        let depth = 2;
        let mut denied = Vec::new();
        walk(&dir.path, depth, user, &mut denied);
        if !denied.is_empty() {
            machine.unwritable.push((dir.path.clone(), denied));
        }
    }
    machine
}

/// Adds `path` to `denied` if the user may not change it, and does the same for the files up to
/// `depth` levels below it.
fn walk(path: &Path, depth: usize, user: &User, denied: &mut Vec<PathBuf>) {
    let Ok(file) = path.metadata() else { return };
    if !user.may(path, &file, READ | WRITE | if file.is_dir() { ENTER } else { 0 }) {
        denied.push(path.to_owned());
    }
    if file.is_dir() && depth > 0 {
        let entries = path.read_dir().into_iter().flatten().flatten();
        // The file system's `lost+found` folder belongs to root, and no node uses it.
        for entry in entries.filter(|entry| entry.file_name() != "lost+found") {
            walk(&entry.path(), depth - 1, user, denied);
        }
    }
}

/// Lists the ports of the node, and tries to open those that the running node does not hold. If its
/// process cannot be inspected, `is_running` serves to guess which those are.
///
/// The HTTP listeners are marked as `is_vltava_only`, because Kafka does not open them.
fn ports(config: &Config, process: Option<&Process>, is_running: bool) -> Vec<Port> {
    let held = process.and_then(|process| process.ports.as_ref());
    let exporter = process.and_then(|process| process.line.exporter_port());
    let listeners = config.listeners().iter().map(|listener| {
        (format!("listeners ({})", listener.name), (&*listener.host, listener.port), false)
    });
    let http_listeners =
        config.http_listeners().map(|(key, address)| (key.to_owned(), address, true));
    let is_vltava = process.is_some_and(|process| process.line.is_vltava);

    let mut ports = Vec::new();
    for (key, (host, number), is_vltava_only) in listeners.chain(http_listeners) {
        // Port 0 lets the system choose a free one.
        if number == 0 {
            continue;
        }
        let is_held = match held {
            Some(held) => held.contains(&number),
            // The guess: a running node holds Kafka's listeners. It holds an HTTP port only if it
            // is Vltava, or if Kafka's JMX exporter uses that same port.
            None => is_running && (!is_vltava_only || is_vltava || exporter == Some(number)),
        };
        let host = if host.is_empty() { "0.0.0.0" } else { host };
        let refusal = if is_held { None } else { TcpListener::bind((host, number)).err() };
        ports.push(Port { key, number, is_vltava_only, is_held, refusal });
    }
    ports
}
