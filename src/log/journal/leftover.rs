//! Reads the journal that the last process has left in a log directory. Writes nothing into a log.
//!
//! The journal is a write-ahead log that all partitions of a log directory share. It has two files,
//! its *halves*, which are used in turn. A segment is *released* when it is synced, which voids its
//! earlier entries. While a journal exists, `meta.properties` has a *mark* that says so.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::format::{Contents, Header};
use super::{FOLDER, HALVES};
use crate::files::Files;
use crate::names::{self, Directory};
use vltava_protocol::error::Error;
use vltava_protocol::types::{Offset, TopicId};
use vltava_protocol::wire::records::checksum;

/// The file in the journal's folder that names the segments which were released after their replay, one on each line.
pub(super) const RELEASED: &str = "released";

/// An intact entry with records.
#[derive(Clone, Debug)]
pub(super) struct Write {
    pub(super) topic_id: TopicId,
    pub(super) position: u64,
    pub(super) bytes: Bytes,
    /// Whether it follows a torn entry, so that it was never acknowledged.
    pub(super) is_after_tear: bool,
}

/// The entries of one segment.
#[derive(Clone, Debug, Default)]
pub(super) struct Writes {
    pub(super) intact: Vec<Write>,
    /// The topic and the end offset of the last entry whose records are damaged.
    pub(super) damaged_end: Option<(TopicId, Offset)>,
}

/// A journal of the last process.
#[derive(Debug, Default)]
pub(super) struct Leftover {
    /// The files, the older one first, each with the checksum of its contents.
    pub(super) halves: Vec<(PathBuf, u32)>,
    /// The entries that are not released, by the segment's path within the log directory.
    pub(super) segments: BTreeMap<String, Writes>,
    /// The lines of [`RELEASED`].
    pub(super) released: BTreeSet<String>,
    /// The size of the damage in the files.
    pub(super) damaged_bytes: u64,
}

impl Leftover {
    /// Reads the journal in the log directory `dir`, and cuts the unused ends off its files.
    ///
    /// `is_marked` says whether `meta.properties` has the mark for a journal. Without the mark the
    /// files may be unfinished, so a file without a header is no damage.
    pub(super) fn read(files: &dyn Files, dir: &Path, is_marked: bool) -> Result<Self, Error> {
        let folder = dir.join(FOLDER);
        let mut halves = Vec::new();
        for path in HALVES.map(|name| folder.join(name)) {
            let Some(bytes) = read_if_there(files, &path)? else { continue };
            let header = Header::decode(&bytes).map_err(|version| {
                let path = path.display();
                Error::Config(format!(
                    "{path} has version {version}, which this release cannot read: start \
                     the release that wrote it, and stop it cleanly"
                ))
            })?;
            halves.push((header, path, bytes));
        }
        // The older file comes first, so that a release in the newer one voids its entries.
        halves.sort_by_key(|(header, ..)| header.map(|header| header.generation));

        let mut leftover = Self::default();
        for (header, path, bytes) in halves {
            let contents = match header {
                Some(header) => header.read(&bytes),
                None => {
                    // The whole file is damaged. Even an empty one must count, hence at least one
                    // byte.
                    let damaged_bytes = if is_marked { bytes.len().max(1) } else { 0 };
                    Contents { damaged_bytes, end: bytes.len(), ..Contents::default() }
                }
            };
            leftover.add(&contents);
            // On a full disk the replay needs the room. It may work without, so an error is no reason to fail.
            let _ = files.open(&path).and_then(|file| file.truncate(contents.end as u64));
            leftover.halves.push((path, checksum(&bytes[..contents.end])));
        }

        // An earlier, interrupted replay has listed the segments that it has released.
        let released = read_if_there(files, &folder.join(RELEASED))?.unwrap_or_default();
        leftover.released = String::from_utf8_lossy(&released).lines().map(str::to_owned).collect();
        leftover.segments.retain(|name, _| is_segment(name) && !leftover.released.contains(name));
        Ok(leftover)
    }

    /// Adds the entries of one file. A release drops the earlier entries of its segment.
    fn add(&mut self, contents: &Contents<'_>) {
        self.damaged_bytes += contents.damaged_bytes as u64;
        for entry in &contents.damaged {
            let writes = self.segments.entry(entry.name.to_owned()).or_default();
            writes.damaged_end = Some((entry.topic_id, entry.end_offset));
        }
        for (index, entry) in contents.entries.iter().enumerate() {
            if entry.bytes.is_empty() {
                self.segments.remove(entry.name);
                continue;
            }
            self.segments.entry(entry.name.to_owned()).or_default().intact.push(Write {
                topic_id: entry.topic_id,
                position: entry.position,
                bytes: Bytes::copy_from_slice(entry.bytes),
                is_after_tear: contents.before_tear.is_some_and(|before| index >= before),
            });
        }
    }
}

fn read_if_there(files: &dyn Files, path: &Path) -> Result<Option<Vec<u8>>, Error> {
    match files.read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).map_err(Error::io(path.display())),
    }
}

/// Whether `name` is the path of a partition's segment within a log directory.
fn is_segment(name: &str) -> bool {
    name.split_once('/').is_some_and(|(dir, file)| {
        matches!(names::directory(dir), Directory::Partition(_))
            && names::offset(file, names::LOG).is_some()
    })
}
