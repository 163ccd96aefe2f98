//! Keeps deleted records for `vltava undo`. Each kept folder has a [`Note`], the file `undo`.
//!
//! ```text
//! orders-0/undo.1767225600000/     segments that the log has given up since a destructive act
//! orders-0.<uuid>-delete/          the whole log of a deleted topic
//! ```
//!
//! A segment is hard-linked when the log gives it up, so keeping copies nothing, and a kept file is never written. It
//! goes into the newest folder. So the records of one act are in its folder, in the later ones, and in the log: see
//! [`Front`]. A folder without a note is being made or removed, and counts for nothing.
//!
//! `whole` keeps the logs of deleted topics, and makes a log from either kind of folder. `room` gives records up.

mod room;
mod whole;

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::files::{Durability, Files, remove_if_there, replace};
use crate::kept::{Kind, remove_folder};
use crate::producers::snapshot;
use crate::segment::Segment;
use crate::{Log, data_keys, names};
use vltava_protocol::error::Error;
use vltava_protocol::types::{LeaderEpoch, Millis, Offset};
use vltava_protocol::undo::{Cause, Note, decode, encode};

const NOTE: &str = "undo";
/// Beyond this number of folders, further deletions count as part of the last one.
const FOLDERS_MAX: usize = 8;

/// The settings of a log whose deleted records may be kept.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// The key and the time of the last change of its retention or policy, while that can be undone.
    pub limits: Option<(String, Millis)>,
    /// Whether that, or an earlier change, may have switched compaction on. Ordinary compaction keeps nothing.
    pub keeps_compacted: bool,
    /// The first leader epoch of a topic that began with kept records.
    pub restored_in: Option<LeaderEpoch>,
}

/// The note in a folder; none if it has none that this release understands.
pub fn read_note(files: &dyn Files, folder: &Path) -> io::Result<Option<Note>> {
    match files.read(&folder.join(NOTE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(decode),
    }
}

/// Whether a folder has a note, or may have one that cannot be read now.
pub fn may_have_note(files: &dyn Files, folder: &Path) -> bool {
    !files.len(&folder.join(NOTE)).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

fn write_note(files: &dyn Files, folder: &Path, note: &Note) -> io::Result<()> {
    replace(files, &folder.join(NOTE), encode(note).as_bytes(), Durability::All)
}

/// Removes a folder, its note first: a part of its records must not pass for all.
pub fn remove(files: &dyn Files, folder: &Path) -> io::Result<()> {
    if may_have_note(files, folder) {
        remove_if_there(files, &folder.join(NOTE))?;
        files.fsync_dir(folder)?;
    }
    remove_folder(files, folder)
}

/// The paths of the folders in a partition's directory, the oldest first.
pub fn folder_paths(files: &dyn Files, dir: &Path) -> io::Result<Vec<PathBuf>> {
    let time = |name: &str| Kind::of_folder(name).filter(|(kind, _)| *kind == Kind::Undo);
    let entries = files.list(dir)?.into_iter();
    let mut all =
        Vec::from_iter(entries.filter_map(|it| Some((time(&it.name)?, dir.join(it.name)))));
    all.sort_unstable();
    Ok(all.into_iter().map(|(_, path)| path).collect())
}

/// The folders in a partition's directory with their notes, the oldest first.
pub fn folders(files: &dyn Files, dir: &Path) -> io::Result<Vec<(PathBuf, Note)>> {
    let mut all = Vec::new();
    for path in folder_paths(files, dir)? {
        all.extend(read_note(files, &path)?.map(|note| (path, note)));
    }
    all.sort_by_key(|(_, note)| note.since);
    Ok(all)
}

/// Adds a folder after the `known` ones of a partition's directory. Waits for the disk.
pub fn add_folder(
    files: &dyn Files,
    dir: &Path,
    known: &mut Vec<(PathBuf, Note)>,
    mut note: Note,
) -> io::Result<()> {
    note.since = known.last().map_or(note.since, |(_, last)| note.since.max(last.since + 1));
    let folder = Kind::Undo.free_folder(files, dir, note.since);
    files.create_dir(&folder)?;
    write_note(files, &folder, &note)?;
    known.push((folder, note));
    files.fsync_dir(dir)
}

/// The base offsets of the segments in a directory, ascending.
fn bases(files: &dyn Files, dir: &Path) -> io::Result<Vec<Offset>> {
    let mut all: Vec<_> =
        files.list(dir)?.iter().filter_map(|it| names::offset(&it.name, names::LOG)).collect();
    all.sort_unstable();
    Ok(all)
}

/// Whether the segment at `base` has records before `end`, or may have the marker of their transaction.
fn is_needed(files: &dyn Files, dir: &Path, base: Offset, end: Offset) -> bool {
    let is_open = || {
        let producers =
            snapshot::decode(&files.read(&dir.join(names::file(base, names::SNAPSHOT))).ok()?)
                .ok()?;
        Some(
            producers
                .iter()
                .any(|(_, entry)| entry.txn_first_offset.is_some_and(|first| first < end)),
        )
    };
    base < end || is_open().unwrap_or(false)
}

/// The records that a log has lost at its front by one act.
#[derive(Debug, PartialEq, Eq)]
pub struct Front {
    /// Their offsets.
    pub offsets: Range<Offset>,
    /// The directory of each segment that their return needs, by base offset.
    segments: BTreeMap<Offset, PathBuf>,
}

impl Front {
    /// The records of the first of `folders`, which are the latest ones of the log in `dir` that begins at `start`.
    pub fn of(
        files: &dyn Files,
        dir: &Path,
        folders: &[(PathBuf, Note)],
        start: Offset,
    ) -> io::Result<Self> {
        let (mut segments, own) = (BTreeMap::new(), bases(files, dir)?);
        let Some((_, note)) = folders.first() else { return Ok(Self { offsets: 0..0, segments }) };
        let kept_from = folders.iter().filter_map(|(_, note)| note.kept_from).max();
        for (folder, _) in folders {
            // A later folder may have what compaction has made of an earlier one's segments.
            let last = segments.keys().next_back().copied();
            let later = bases(files, folder)?.into_iter().filter(|base| Some(*base) > last);
            segments.extend(later.map(|base| (base, folder.clone())));
        }
        segments.retain(|base, _| Some(*base) >= kept_from);
        let last = segments.keys().next_back().copied().or(kept_from.map(|from| from - 1));
        let mut own = own.into_iter().filter(|base| Some(*base) > last).peekable();
        let end = note.end.min(last.and(own.peek().copied()).map_or(start, |next| next.max(start)));
        segments.extend(own.map(|base| (base, dir.to_owned())));
        let needed = |(base, dir): &(Offset, PathBuf)| is_needed(files, dir, *base, end);
        let segments: BTreeMap<_, _> = segments.into_iter().take_while(needed).collect();
        let first = segments.keys().next().map_or(end, |base| note.start.max(*base));
        Ok(Self { offsets: first..end, segments })
    }
}

impl Log {
    fn note(&self, since: Millis, end: Offset, cause: Cause) -> Note {
        let (topic, partition) =
            (self.topic_partition.topic.clone(), self.topic_partition.partition);
        Note {
            topic,
            partition,
            since,
            start: self.log_start_offset(),
            end,
            cause,
            kept_from: None,
        }
    }

    /// The offset at which the records end with which a restored topic began; 0 for other topics.
    pub(crate) fn restored_end(&self) -> Offset {
        let Some(first) = self.settings.undo.as_ref().and_then(|undo| undo.restored_in) else {
            return 0;
        };
        let epochs = self.view().epochs();
        let own = epochs.entries().iter().find(|entry| entry.epoch >= first);
        own.map_or(self.log_end_offset(), |entry| entry.start_offset)
    }

    /// Like [`Log::delete_records`], for a client's request. Waits for the disk if the records are kept.
    pub fn delete_records_for(
        &mut self,
        who: &str,
        offset: Offset,
        now: Millis,
    ) -> Result<Offset, Error> {
        let start = self.log_start_offset();
        if start < offset && offset <= self.view.high_watermark() {
            self.keeping(|log, known| match known.split_last_mut() {
                Some(((folder, last), earlier))
                    if earlier.len() + 1 >= FOLDERS_MAX && (start..offset).contains(&last.end) =>
                {
                    last.end = offset;
                    write_note(&*log.place.files, folder, last)
                }
                _ => {
                    let note = log.note(now, offset, Cause::Records(who.to_owned()));
                    add_folder(&*log.place.files, &log.dir(), known, note)
                }
            });
            tracing::info!(who, partition = %self.topic_partition, records = offset - start, start = offset, "deleting records");
        }
        self.delete_records(offset)
    }

    /// Keeps those of these segments that an act has destroyed. Call it before they leave, and before the start moves.
    pub(crate) fn keep_for_undo(&self, segments: &[Arc<Segment>]) {
        let keeps_all = self.settings.undo.as_ref().is_some_and(|undo| undo.limits.is_some());
        if segments.is_empty() && !keeps_all {
            return;
        }
        self.keeping(|log, known| {
            let (files, dir) = (&*log.place.files, log.dir());
            let Some((folder, newest)) = known.last().filter(|_| !segments.is_empty()) else {
                return Ok(());
            };
            let (last, end) =
                (bases(files, folder)?.pop(), if keeps_all { Offset::MAX } else { newest.end });
            let mut new = segments.iter().map(|segment| segment.base_offset()).collect::<Vec<_>>();
            new.retain(|base| Some(*base) >= newest.kept_from);
            new.retain(|base| Some(*base) > last && is_needed(files, &dir, *base, end));
            for base in &new {
                // Nothing checks a kept segment after a power failure, and the plan of an undo counts its records.
                files.open(&dir.join(names::file(*base, names::LOG)))?.fdatasync()?;
                for name in [names::SNAPSHOT, names::LOG].map(|suffix| names::file(*base, suffix)) {
                    match files.link(&dir.join(&name), &folder.join(&name)) {
                        Err(_) if name.ends_with(names::SNAPSHOT) => {}
                        linked => linked?,
                    }
                }
            }
            if new.is_empty() {
                return Ok(());
            }
            data_keys::gather(files, &[&dir, folder], folder)?;
            files.fsync_dir(folder)
        });
    }

    /// Runs `keep` with the log's folders, if it keeps records. A deletion never fails for lack of a way back.
    fn keeping(&self, keep: impl FnOnce(&Self, &mut Vec<(PathBuf, Note)>) -> io::Result<()>) {
        let Some(settings) = &self.settings.undo else { return };
        let (files, dir, mut known) = (&*self.place.files, self.dir(), Vec::new());
        let kept = folders(files, &dir).and_then(|found| {
            known = found;
            if let Some((key, time)) = &settings.limits {
                let cause = Cause::Limits(key.clone());
                if known.iter().all(|(_, note)| note.cause != cause) {
                    add_folder(files, &dir, &mut known, self.note(*time, Offset::MAX, cause))?;
                }
            }
            keep(self, &mut known)
        });
        if let Err(error) = kept {
            tracing::warn!(partition = %self.topic_partition, %error, "deleted records cannot be kept for undo");
            // The earlier folders would lack a segment.
            known.iter().for_each(|(folder, _)| drop(remove(files, folder)));
        }
    }
}

#[cfg(test)]
mod tests;
