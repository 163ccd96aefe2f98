//! Keeps deleted records for `vltava undo`. Each kept folder has a [`Note`], the file `undo`.
//!
//! ```text
//! orders-0/undo.1767225600000/     segments that the log has given up since a destructive act
//! orders-0.<uuid>-delete/          the whole log of a deleted topic
//! orders-1.<uuid>-delete/          or the note of an `undo.TIME` whose replica has left this disk
//! ```
//!
//! A segment is hard-linked when the log gives it up, so keeping copies nothing, and a kept file is never written. It
//! goes into the newest folder. So the records of one act are in its folder, in the later ones, and in the log: see
//! [`Front`]. A folder without a note is being made or removed, and counts for nothing. A note that cannot be
//! decoded is never written again, and its folder stays.
//!
//! `whole` keeps the logs of deleted topics, and makes a log from either kind of folder. `room` gives records up.
//! `missing` leaves a sign wherever notes go early, so that a part of an act never passes for all.

mod front;
mod missing;
mod room;
mod whole;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use front::Front;
pub(crate) use missing::miss_folder;
pub use missing::noted_from;

use crate::files::{Durability, Files, remove_if_there, replace};
use crate::kept::{Kind, remove_folder};
use crate::producers::snapshot;
use crate::segment::Segment;
use crate::{Log, data_keys, names};
use vltava_protocol::error::Error;
use vltava_protocol::json::{seal, unseal};
use vltava_protocol::types::{LeaderEpoch, Millis, Offset};
use vltava_protocol::undo::{Cause, Note};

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
    /// If the topic was restored, or has the name of one that can be: the time by which the transactions have ended
    /// that wrote to the other topic of this name. A gap in their sequence numbers does not end their producers.
    pub gaps_until: Option<Millis>,
}

/// The note in a folder; none if it has none. One that cannot be decoded is the error `InvalidData`.
pub fn read_note(files: &dyn Files, folder: &Path) -> io::Result<Option<Note>> {
    match files.read(&folder.join(NOTE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => unseal(&read?).map(Some).map_err(|why| {
            let text = format!("the note in {} cannot be read: {why}", folder.display());
            io::Error::new(io::ErrorKind::InvalidData, text)
        }),
    }
}

/// Whether a folder has a note, or may have one that cannot be read now.
pub fn may_have_note(files: &dyn Files, folder: &Path) -> bool {
    !files.len(&folder.join(NOTE)).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

fn write_note(files: &dyn Files, folder: &Path, note: &Note) -> io::Result<()> {
    replace(files, &folder.join(NOTE), seal(note).as_bytes(), Durability::All)
}

/// Removes a folder, its note first: a part of its records must not pass for all.
pub fn remove(files: &dyn Files, folder: &Path) -> io::Result<()> {
    if may_have_note(files, folder) {
        remove_if_there(files, &folder.join(NOTE))?;
        files.fsync_dir(folder)?;
    }
    remove_folder(files, folder)
}

/// A folder in a partition's directory.
#[derive(Debug)]
pub struct Folder {
    /// Its path.
    pub path: PathBuf,
    /// The time of its act.
    pub since: Millis,
    /// Its note; none if that cannot be decoded.
    pub note: Option<Note>,
}

impl Folder {
    /// Reads a folder's note; none if it has none.
    pub fn read(files: &dyn Files, path: &Path) -> io::Result<Option<Self>> {
        let found = match read_note(files, path) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                time_of(path).map(|since| (since, None))
            }
            read => read?.map(|note| (note.since, Some(note))),
        };
        Ok(found.map(|(since, note)| Self { path: path.to_owned(), since, note }))
    }

    /// See [`Note::kept_from`].
    pub fn kept_from(&self) -> Option<i64> {
        self.note.as_ref()?.kept_from
    }
}

/// The time in the name `undo.TIME`.
fn time_of(folder: &Path) -> Option<Millis> {
    let (kind, time) = Kind::of_folder(folder.file_name()?.to_str()?)?;
    (kind == Kind::Undo).then_some(time)
}

/// The paths of the folders in a partition's directory, the oldest first.
pub fn folder_paths(files: &dyn Files, dir: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = files.list(dir)?.into_iter().filter(|it| time_of(it.name.as_ref()).is_some());
    let mut all = Vec::from_iter(entries.map(|it| dir.join(it.name)));
    all.sort_by_cached_key(|path| time_of(path));
    Ok(all)
}

/// The folders in a partition's directory that have notes, the oldest first.
pub fn folders(files: &dyn Files, dir: &Path) -> io::Result<Vec<Folder>> {
    let mut all = Vec::new();
    for path in folder_paths(files, dir)? {
        all.extend(Folder::read(files, &path)?);
    }
    all.sort_by_key(|folder| folder.since);
    Ok(all)
}

/// Adds a folder after the `known` ones of a partition's directory. Waits for the disk.
pub fn add_folder(
    files: &dyn Files,
    dir: &Path,
    known: &mut Vec<Folder>,
    mut note: Note,
) -> io::Result<()> {
    let after = known.last().map(|last| last.since.saturating_add(1));
    note.since = after.map_or(note.since, |after| note.since.max(after));
    let path = Kind::Undo.free_folder(files, dir, note.since);
    files.create_dir(&path)?;
    write_note(files, &path, &note)?;
    known.push(Folder { path, since: note.since, note: Some(note) });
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

impl Log {
    fn note(&self, since: Millis, end: Offset, cause: Cause) -> Note {
        let topic = self.topic_partition.topic.clone();
        let partition = self.topic_partition.partition;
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
            self.keeping(Some(now), |log, known| match known.split_last_mut() {
                Some((Folder { path, note: Some(last), .. }, earlier))
                    if earlier.len() + 1 >= FOLDERS_MAX && (start..offset).contains(&last.end) =>
                {
                    last.end = offset;
                    // In other partitions this deletion may count as an act of its own.
                    missing::miss(&*log.place.files, &log.dir(), now);
                    write_note(&*log.place.files, path, last)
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
        self.keeping(None, |log, known| {
            let files = &*log.place.files;
            let dir = log.dir();
            let Some(newest) = known.last().filter(|_| !segments.is_empty()) else {
                return Ok(());
            };
            let last = bases(files, &newest.path)?.pop();
            let end = newest.note.as_ref().filter(|_| !keeps_all).map_or(Offset::MAX, |it| it.end);
            let mut new = segments.iter().map(|segment| segment.base_offset()).collect::<Vec<_>>();
            let mut all = BTreeSet::from_iter(new.iter().copied());
            all.extend(log.view.segments().iter().map(|segment| segment.base_offset()));
            new.retain(|base| Some(*base) >= newest.kept_from());
            new.retain(|base| Some(*base) > last && is_needed(files, &dir, *base, end));
            if new.is_empty() {
                return Ok(());
            }
            link(files, &dir, &newest.path, &new, &all).inspect_err(|_| {
                // These segments may lack their keys.
                for base in &new {
                    drop(files.remove(&newest.path.join(names::file(*base, names::LOG))));
                }
            })
        });
    }

    /// Runs `keep` with the log's folders, if it keeps records. `act` is the time of a request that it is to note. A
    /// deletion never fails for lack of a way back.
    fn keeping(
        &self,
        act: Option<Millis>,
        keep: impl FnOnce(&Self, &mut Vec<Folder>) -> io::Result<()>,
    ) {
        let Some(settings) = &self.settings.undo else { return };
        let files = &*self.place.files;
        let dir = self.dir();
        let kept = folders(files, &dir).and_then(|mut known| {
            if let Some((key, time)) = &settings.limits {
                let cause = Cause::Limits(key.clone());
                if known.iter().flat_map(|it| &it.note).all(|note| note.cause != cause) {
                    add_folder(files, &dir, &mut known, self.note(*time, Offset::MAX, cause))?;
                }
            }
            keep(self, &mut known)
        });
        if let Err(error) = kept {
            tracing::warn!(partition = %self.topic_partition, %error, "deleted records cannot be kept for undo");
            if let Some(time) = act.max(settings.limits.as_ref().map(|(_, time)| *time)) {
                missing::miss(files, &dir, time);
            }
            let all = folder_paths(files, &dir).unwrap_or_default();
            for folder in all.iter().filter(|folder| front::hides_holes(files, folder)) {
                miss_folder(files, folder);
                drop(remove(files, folder));
            }
        }
    }
}

/// Links the segments `new` of the log in `dir` into a folder. `all` has the base offsets of the whole log.
fn link(
    files: &dyn Files,
    dir: &Path,
    folder: &Path,
    new: &[Offset],
    all: &BTreeSet<Offset>,
) -> io::Result<()> {
    for base in new {
        if let Some(next) = all.range(base..).nth(1) {
            files.create(&folder.join(front::successor_file(*base, *next)))?;
        }
        // Nothing checks a kept segment after a power failure, and the plan of an undo counts its records.
        files.open(&dir.join(names::file(*base, names::LOG)))?.fdatasync()?;
        for name in [names::SNAPSHOT, names::LOG].map(|suffix| names::file(*base, suffix)) {
            match files.link(&dir.join(&name), &folder.join(&name)) {
                Err(_) if name.ends_with(names::SNAPSHOT) => {}
                linked => linked?,
            }
        }
    }
    data_keys::gather(files, &[dir, folder], folder)?;
    files.fsync_dir(folder)
}

#[cfg(test)]
mod tests;
