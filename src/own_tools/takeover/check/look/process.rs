//! Finds the process of a node, and reads what `/proc` has about it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use rustix::process::{Flock, FlockType, fcntl_getlk};

use super::super::command_line::{CommandLine, words};
use crate::command::Failure;
use vltava_log::log_dir::LOCK;
use vltava_protocol::collect::CollectMap;

/// The process of a running node. Its optional fields can be read only by root and by the process's user.
#[derive(Debug, Default)]
pub(crate) struct Process {
    pub(crate) pid: u32,
    pub(crate) line: CommandLine,
    pub(crate) variables: Option<BTreeMap<String, String>>,
    /// The working directory of the process.
    pub(crate) directory: Option<PathBuf>,
    /// The uid with which the process opens files, and that user's groups.
    pub(crate) owner: Option<(u32, Vec<u32>)>,
    /// The ports that the process listens on.
    pub(crate) ports: Option<BTreeSet<u16>>,
    /// The number of sockets that the process has open.
    pub(crate) sockets: usize,
    /// The process's hard limit of open files.
    pub(crate) files_max: Option<u64>,
}

impl Process {
    /// The path of the node's `server.properties`.
    pub(crate) fn file(&self) -> Option<PathBuf> {
        let file = Path::new(self.line.file.as_ref()?);
        if file.is_absolute() {
            Some(file.to_owned())
        } else {
            Some(self.directory.as_ref()?.join(file))
        }
    }

    /// Whether the node's `server.properties` is the file `path`.
    pub(crate) fn has_file(&self, path: &Path) -> bool {
        let own_file = self.file().and_then(|file| file.canonicalize().ok());
        own_file.is_some() && own_file == path.canonicalize().ok()
    }
}

/// The process `pid`, or else the one that has locked one of `dirs`, or else the one that was started with `file`.
pub(crate) fn find(
    pid: Option<u32>,
    file: &Path,
    dirs: &[PathBuf],
) -> Result<Option<Process>, Failure> {
    if let Some(pid) = pid {
        return read(pid)
            .map(Some)
            .ok_or_else(|| Failure::misread(format!("there is no process {pid}")));
    }
    let by_lock = dirs
        .iter()
        .filter_map(|dir| lock_of(dir)?.pid)
        .find_map(|pid| read(pid.as_raw_nonzero().get().unsigned_abs()));
    Ok(by_lock.or_else(|| find_by_file(file)))
}

/// Searches all processes for a node that was started with `file`.
fn find_by_file(file: &Path) -> Option<Process> {
    fs::read_dir("/proc")
        .ok()?
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok())
        .filter(|pid| {
            CommandLine::new(&strings(*pid, "cmdline").unwrap_or_default(), &BTreeMap::new())
                .is_node
        })
        .filter_map(read)
        .find(|process| process.has_file(file))
}

/// The lock that a process holds on a log directory. Only queries it, and takes no lock.
pub(super) fn lock_of(dir: &Path) -> Option<Flock> {
    let file = fs::File::open(dir.join(LOCK)).ok()?;
    fcntl_getlk(&file, &Flock::from(FlockType::WriteLock)).ok()?
}

/// The strings in a file of `/proc`, each of which ends with a zero.
fn strings(pid: u32, name: &str) -> Option<Vec<String>> {
    let bytes = fs::read(format!("/proc/{pid}/{name}")).ok()?;
    Some(String::from_utf8_lossy(&bytes).split_terminator('\0').map(str::to_owned).collect())
}

/// Reads what `/proc` has about a process. Returns `None` if there is no such process.
fn read(pid: u32) -> Option<Process> {
    let text = |name: &str| fs::read_to_string(format!("/proc/{pid}/{name}")).unwrap_or_default();
    let directory = fs::read_link(format!("/proc/{pid}/cwd")).ok();

    let mut arguments = Vec::new();
    for argument in strings(pid, "cmdline")? {
        // Java reads further options from `@FILE`.
        if let Some(file) = argument.strip_prefix('@')
            && let Ok(text) = fs::read_to_string(directory.clone().unwrap_or_default().join(file))
        {
            arguments.extend(words(&text));
        } else {
            arguments.push(argument);
        }
    }
    let variables: Option<BTreeMap<_, _>> = strings(pid, "environ").map(|entries| {
        let pairs = entries.iter().filter_map(|pair| pair.split_once('='));
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect_map()
    });

    // The process listens on those ports of the TCP tables whose sockets it has open.
    let sockets = sockets(pid);
    let tcp_tables = text("net/tcp") + &text("net/tcp6");
    let files_max = hard_limit_of_files(&text("limits"));

    let line = CommandLine::new(&arguments, variables.as_ref().unwrap_or(&BTreeMap::new()));
    Some(Process {
        pid,
        line,
        variables,
        directory,
        owner: owner(&text("status")),
        ports: sockets.as_ref().map(|sockets| listening(&tcp_tables, sockets)),
        sockets: sockets.map_or(0, |sockets| sockets.len()),
        files_max,
    })
}

/// Finds the hard limit of open files in the text of `/proc/PID/limits`. It follows the soft one.
fn hard_limit_of_files(limits: &str) -> Option<u64> {
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    line.split_whitespace().nth(1)?.parse().ok()
}

/// The numbers in the line of `/proc/PID/status` that begins with `name`.
fn ids(status: &str, name: &str) -> Vec<u32> {
    let line = status.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
    line.split_whitespace().filter_map(|id| id.parse().ok()).collect()
}

fn owner(status: &str) -> Option<(u32, Vec<u32>)> {
    // The last of the four ids in `/proc/PID/status` is the one used for file access.
    let user = ids(status, "Uid:").pop()?;
    let group = ids(status, "Gid:").pop();
    Some((user, group.into_iter().chain(ids(status, "Groups:")).collect()))
}

/// The inodes of a process's sockets.
fn sockets(pid: u32) -> Option<BTreeSet<String>> {
    let entries = fs::read_dir(format!("/proc/{pid}/fd")).ok()?.flatten();
    let inodes = entries.filter_map(|entry| {
        let target = fs::read_link(entry.path()).ok()?;
        Some(target.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.to_owned())
    });
    Some(inodes.collect())
}

/// The ports on which these sockets listen, by the system's tables of TCP.
fn listening(tables: &str, sockets: &BTreeSet<String>) -> BTreeSet<u16> {
    const LISTEN: &str = "0A";
    // The fields 1, 3 and 9 of a line are the local address, the state and the inode.
    let ports = tables.lines().filter_map(|line| {
        let fields: Vec<_> = line.split_whitespace().collect();
        if *fields.get(3)? != LISTEN || !sockets.contains(*fields.get(9)?) {
            return None;
        }
        u16::from_str_radix(fields.get(1)?.rsplit(':').next()?, 16).ok()
    });
    ports.collect()
}
