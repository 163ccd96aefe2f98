//! Writes the entries of a journal into their segments after a crash, and removes the journal.
//!
//! A replay only fills in what a crash can have lost: bytes that are missing or zero. If a segment has other bytes,
//! another program has used the directory since. Then the segment stays as it is, and the journal's files are kept.
//! Its batches for that segment are also kept as a file that `dump-log` reads.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use super::format::{Entry, HEADER_BYTES, Header, used_bytes};
use super::{FOLDER, KEPT};
use crate::files::{Durability, Files, replace};
use crate::meta_properties::MetaProperties;
use crate::names::{self, Directory};
use vltava_protocol::error::Error;
use vltava_protocol::wire::records::checksum;

/// Replays the journal of the log directory `dir`, if it has one. With `is_stale` it is only compared: a program that
/// does not know journals has stopped cleanly there. An interrupted replay can be repeated.
pub(crate) fn replay(files: &dyn Files, dir: &Path, is_stale: bool) -> Result<(), Error> {
    let folder = dir.join(FOLDER);
    let mut halves = Vec::new();
    for path in ["0", "1"].map(|name| folder.join(name)) {
        let bytes = match files.read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            read => read.map_err(Error::io(path.display()))?,
        };
        let header = Header::decode(&bytes).transpose().map_err(|version| {
            let path = path.display();
            Error::Config(format!(
                "{path} has version {version}: start and stop the release that wrote it"
            ))
        })?;
        halves.push((header, path, bytes));
    }
    // The older file also goes first: its entries must not outlive their releases.
    halves.sort_by_key(|(header, ..)| header.map(|header| header.generation));
    let (mut segments, mut is_complete) = (BTreeMap::<_, Vec<_>>::new(), true);
    for (header, _, bytes) in &halves {
        is_complete &= match header {
            Some(header) => header.read(bytes, |entry| match entry.bytes {
                [] => drop(segments.remove(entry.name)),
                _ => segments.entry(entry.name).or_default().push(entry),
            }),
            None => used_bytes(bytes) <= HEADER_BYTES,
        };
    }
    for (name, entries) in &segments {
        let path = dir.join(name);
        if !(is_segment(name)
            && fill(files, &path, entries, is_stale).map_err(Error::io(path.display()))?)
        {
            let batches = Vec::from_iter(entries.iter().map(|entry| entry.bytes)).concat();
            let kept = dir.join(format!("{KEPT}{:08x}.log", checksum(&batches)));
            replace(files, &kept, &batches, Durability::All)?;
            tracing::error!(path = %path.display(), kept = %kept.display(), "a segment was changed or removed after its journal was written");
            is_complete = false;
        }
    }
    for (_, _, bytes) in
        halves.iter().filter(|(.., bytes)| !is_complete && used_bytes(bytes) > HEADER_BYTES)
    {
        let kept = dir.join(format!("{KEPT}{:08x}", checksum(bytes)));
        replace(files, &kept, bytes, Durability::All)?;
        tracing::error!(path = %kept.display(), "the journal could not be replayed completely, and is kept; see docs/recovery.md");
    }
    for (_, path, _) in &halves {
        files.remove(path).and_then(|()| files.fsync_dir(&folder))?;
    }
    MetaProperties::mark_journal(files, dir, false)?;
    if files.list(&folder).is_ok_and(|left| left.is_empty()) {
        tracing::info!(path = %dir.display(), segments = segments.len(), "replayed the journal");
        remove_folder(files, dir)?;
    }
    Ok(())
}

pub(super) fn remove_folder(files: &dyn Files, dir: &Path) -> io::Result<()> {
    files.remove_dir(&dir.join(FOLDER)).and_then(|()| files.fsync_dir(dir))
}

fn is_segment(name: &str) -> bool {
    name.split_once('/').is_some_and(|(dir, file)| {
        matches!(names::directory(dir), Directory::Partition(_))
            && names::offset(file, names::LOG).is_some()
    })
}

/// Makes the entries of one segment durable there, up to the first that does not fit it. True if all do.
fn fill(files: &dyn Files, path: &Path, entries: &[Entry<'_>], is_stale: bool) -> io::Result<bool> {
    let file = match files.open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        opened => opened?,
    };
    let (mut len, mut fits) = (file.len()?, true);
    for &Entry { position, bytes, .. } in entries {
        let mut found = vec![0; bytes.len()];
        let read = file.read_at(&mut found, position.min(len))?;
        let is_lost = || found.iter().zip(bytes).all(|(found, byte)| found == byte || *found == 0);
        fits = position <= len && (found[..read] == *bytes || !is_stale && is_lost());
        if !fits {
            break;
        }
        // Equal bytes too: after a failed sync only the page cache may have them.
        file.write_at(bytes, position)?;
        len = len.max(position + bytes.len() as u64);
    }
    file.fdatasync().map(|()| fits)
}
