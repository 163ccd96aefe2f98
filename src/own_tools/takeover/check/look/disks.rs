//! Lists the log directories of a node while it runs. Files may come and go meanwhile.

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::{StatVfsMountFlags, statvfs};

use super::process::lock_of;
use vltava_config::Config;
use vltava_log::files::Files as _;
use vltava_log::files::disk::Disk;
use vltava_log::log_dir::CLEAN_SHUTDOWN;
use vltava_log::meta_properties::MetaProperties;
use vltava_log::names::{self, Directory};
use vltava_log::{checkpoint, partition_metadata};
use vltava_protocol::types::{METADATA_TOPIC, Offset, TopicPartition};

/// A log directory.
#[derive(Debug, Default)]
pub(crate) struct Dir {
    pub(crate) path: PathBuf,
    /// The directory's `meta.properties`; none if it is not formatted, or if there is an error.
    pub(crate) properties: Option<MetaProperties>,
    /// The reasons why the directory, or files in it, cannot be read.
    pub(crate) errors: Vec<String>,
    /// Whether the user of the check may not read the directory.
    pub(crate) is_closed: bool,
    pub(crate) is_locked: bool,
    /// Whether the directory has the marker file of a clean stop.
    pub(crate) is_clean: bool,
    pub(crate) has_metadata_log: bool,
    pub(crate) volume: Option<Volume>,
    pub(crate) replicas: Vec<Replica>,
    /// The replicas that are being copied into this directory from another log directory.
    pub(crate) arriving: Vec<TopicPartition>,
    /// The subfolders that belong to no partition.
    pub(crate) foreign: Vec<String>,
    listed_at: Option<Instant>,
}

/// The file system under a directory.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Volume {
    pub(crate) bytes: u64,
    pub(crate) free_bytes: u64,
    pub(crate) is_read_only: bool,
}

/// The directory of a partition.
#[derive(Debug)]
pub(crate) struct Replica {
    pub(crate) at: TopicPartition,
    pub(crate) path: PathBuf,
    /// The first offset and the size of each segment, the oldest first.
    pub(crate) segments: Vec<(Offset, u64)>,
    /// The recovery point: the records below it are known to be synced.
    pub(crate) recovery_point: Offset,
    pub(crate) has_data_keys: bool,
}

/// All directories of the node, that of its metadata log included.
pub(crate) fn look(config: &Config) -> Vec<Dir> {
    config.all_log_dirs().into_iter().map(read_directory).collect()
}

/// Lists one log directory. What cannot be read is noted in the result, and is no error.
fn read_directory(path: PathBuf) -> Dir {
    let mut dir = Dir {
        is_locked: lock_of(&path).is_some(),
        is_clean: path.join(CLEAN_SHUTDOWN).exists(),
        volume: read_volume(&path),
        listed_at: Some(Instant::now()),
        path: path.clone(),
        ..Dir::default()
    };

    let entries = match Disk.list(&path) {
        Ok(entries) => entries,
        Err(error) => {
            dir.note(&path, &error);
            return dir;
        }
    };
    match MetaProperties::read(&Disk, &path) {
        Ok(properties) => dir.properties = properties,
        Err(error) => dir.errors.push(error.to_string()),
    }

    // Without the recovery point checkpoint all records count as not synced, as they do for the server.
    let points =
        checkpoint::read(&Disk, &path.join(checkpoint::RECOVERY_POINTS)).unwrap_or_default();
    for entry in entries.into_iter().filter(|entry| entry.is_dir) {
        match names::directory(&entry.name) {
            Directory::Partition(partition) if partition.topic == METADATA_TOPIC => {
                dir.has_metadata_log = true
            }
            Directory::Partition(partition) => {
                let recovery_point = points.get(&partition).copied().unwrap_or(0);
                dir.add_replica(partition, path.join(&entry.name), recovery_point);
            }
            Directory::Future(partition) => dir.arriving.push(partition),
            Directory::Other => dir.foreign.push(entry.name),
            // The node serves no records from these.
            Directory::Stray(_) | Directory::Deleted(_) => {}
        }
    }
    dir
}

fn read_volume(path: &Path) -> Option<Volume> {
    let space = statvfs(path).ok()?;
    Some(Volume {
        bytes: space.f_blocks.saturating_mul(space.f_frsize),
        free_bytes: space.f_bavail.saturating_mul(space.f_frsize),
        is_read_only: space.f_flag.contains(StatVfsMountFlags::RDONLY),
    })
}

impl Dir {
    fn note(&mut self, path: &Path, error: &io::Error) {
        match error.kind() {
            io::ErrorKind::NotFound => {}
            io::ErrorKind::PermissionDenied => self.is_closed = true,
            _ => self.errors.push(format!("{}: {error}", path.display())),
        }
    }

    fn add_replica(&mut self, at: TopicPartition, path: PathBuf, recovery_point: Offset) {
        let segments = match segments(&path) {
            Ok(segments) => segments,
            Err(error) => return self.note(&path, &error),
        };
        if let Err(error) = partition_metadata::read(&Disk, &path) {
            self.errors.push(error.to_string());
        }
        let has_data_keys = path.join(names::ENCRYPTION_KEYS).exists();
        self.replicas.push(Replica { at, path, segments, recovery_point, has_data_keys });
    }
}

/// The first offset and the size of each segment in a partition's directory, the oldest first.
pub(crate) fn segments(dir: &Path) -> io::Result<Vec<(Offset, u64)>> {
    let mut segments = Vec::new();
    for entry in Disk.list(dir)? {
        // A running node may have deleted the file since it was listed.
        if let Some(base) = names::offset(&entry.name, names::LOG)
            && let Ok(size) = Disk.len(&dir.join(&entry.name))
        {
            segments.push((base, size));
        }
    }
    segments.sort_unstable();
    Ok(segments)
}

/// The growth of the logs in bytes per second since they were listed, measured over at least `time`.
pub(crate) async fn growth(dirs: &[Dir], time: Duration) -> Option<u64> {
    let since = dirs.first()?.listed_at?;
    tokio::time::sleep(time.saturating_sub(since.elapsed())).await;
    let bytes: u64 =
        dirs.iter().flat_map(|dir| &dir.replicas).filter_map(bytes_since_listing).sum();
    Some((bytes as f64 / since.elapsed().as_secs_f64()) as u64)
}

/// The bytes that were appended to a replica since it was listed.
fn bytes_since_listing(replica: &Replica) -> Option<u64> {
    let (base, size) = replica.segments.last().copied()?;
    let current = segments(&replica.path).ok()?.into_iter().filter(|(other, _)| *other >= base);
    Some(current.map(|(_, size)| size).sum::<u64>().saturating_sub(size))
}
