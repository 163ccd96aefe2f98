//! The replay of the journal that the last process has left: one log at a time, when it is opened.
//!
//! The journal is a write-ahead log that all partitions of a log directory share. Its entries are
//! copies of bytes that were appended to segments. To *release* a segment is to void its entries.
//!
//! A journal has two files, its *halves*. While it exists, `meta.properties` has a *mark* for it.
//!
//! The node does not wait for the replay, and a log that cannot be replayed holds up no other. The
//! old files stay until all their entries are synced in segments; meanwhile the directory gets no
//! new journal. An interrupted replay can be repeated, because a segment is released here too
//! before it is cut, renamed or removed.
//!
//! | the journal | its entries |
//! |---|---|
//! | is whole | overwrite the segment |
//! | is damaged | continue the segment's valid batches ([`Mending`]) |
//! | has no mark in `meta.properties`, so another program may have run | are only compared |
//!
//! Records may be lost if the journal is damaged or missing, or an entry does not fit its segment. Then files named
//! [`KEPT`] stay in the log directory, and are a problem of the cluster until an operator removes them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use super::filling::{Mending, fill};
use super::leftover::{Leftover, RELEASED, Writes};
use super::{FOLDER, HALVES, KEPT, in_parallel, under};
use crate::files::{Durability, Files, remove_if_there, replace};
use crate::kept::remove_folder;
use crate::meta_properties::MetaProperties;
use crate::names;
use vltava_protocol::error::{Error, is_disk_full};
use vltava_protocol::wire::records::checksum;

/// The size of the damage if a whole file is gone.
const MISSING: u64 = u64::MAX;

/// The entries of a segment; none once they are synced there. Locked while they are written.
type Pending = Arc<Mutex<Option<Writes>>>;

/// The replay in one log directory. Its locks are taken in the order of its fields.
#[derive(Debug)]
pub struct Replay {
    files: Arc<dyn Files>,
    dir: PathBuf,
    /// Whether no other program can have used the directory since the journal was written.
    is_trusted: bool,
    /// The size of the damage in the old files, or [`MISSING`].
    damaged_bytes: u64,
    /// The old files; none when they are gone.
    old: Mutex<Option<OldFiles>>,
    /// The segments that the old files have entries for. Never held while the disk is waited for.
    segments: Mutex<BTreeMap<PathBuf, Pending>>,
    /// The files that stand for a loss. The journal's folder does so until its files are kept.
    losses: Mutex<BTreeSet<PathBuf>>,
}

/// The journal files of the last process. See [`Leftover`] for the fields.
#[derive(Debug)]
struct OldFiles {
    halves: Vec<(PathBuf, u32)>,
    released: BTreeSet<String>,
}

impl Replay {
    /// Reads the journal of the log directory `dir`, if it has one. `was_clean` says whether the
    /// last stop was clean.
    pub(crate) fn read(files: Arc<dyn Files>, dir: &Path, was_clean: bool) -> Result<Self, Error> {
        // `None` if the directory has no `meta.properties`.
        let mark = MetaProperties::has_journal(&*files, dir)?;
        let is_marked = mark == Some(true);
        let Leftover { halves, segments, released, mut damaged_bytes } =
            Leftover::read(&*files, dir, is_marked)?;
        // The mark is written only after both files exist, so a missing file has been lost. Nobody
        // knows how much it had: `MISSING` is the largest possible damage.
        if is_marked && halves.len() < HALVES.len() {
            damaged_bytes = MISSING;
        }

        let entries = files.list(dir).map_err(Error::io(dir.display()))?;
        let has_journal = is_marked || entries.iter().any(|entry| entry.name == FOLDER);
        // Losses of earlier replays are reported until an operator removes their files.
        let earlier_losses = entries
            .iter()
            .filter(|entry| entry.name.starts_with(KEPT))
            .map(|entry| dir.join(&entry.name))
            .collect();

        // A segment's entries are pending until they are written into it. Then they become `None`.
        let mut pending_segments = BTreeMap::new();
        for (name, writes) in segments {
            let pending = Arc::new(Mutex::new(Some(writes)));
            pending_segments.insert(dir.join(name), pending);
        }
        let replay = Self {
            losses: Mutex::new(earlier_losses),
            segments: Mutex::new(pending_segments),
            old: Mutex::new(has_journal.then_some(OldFiles { halves, released })),
            // The journal is trusted if no other program can have used the directory since, which
            // the mark ensures. An unformatted directory cannot have the mark, and its journal is
            // trusted after a crash.
            is_trusted: mark.unwrap_or(!was_clean),
            dir: dir.to_owned(),
            damaged_bytes,
            files,
        };

        if damaged_bytes > 0 {
            replay.note_loss(&dir.join(FOLDER), "it is damaged or missing");
        }
        Ok(replay)
    }

    /// The files that stand for records that may be lost. Never waits for the disk.
    pub(crate) fn losses(&self) -> Vec<PathBuf> {
        self.losses.lock().iter().cloned().collect()
    }

    /// Forgets the losses whose files an operator has removed.
    pub fn confirm_losses(&self) {
        for path in self.losses().iter().filter(|path| !path.ends_with(FOLDER)) {
            if self.files.len(path).is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
                self.losses.lock().remove(path);
            }
        }
    }

    /// Logs that records may be lost at `path`, and has the journal's files kept.
    fn note_loss(&self, path: &Path, why: &str) {
        tracing::error!(path = %path.display(), why, "the journal could not be replayed completely, and is kept; see docs/recovery.md");
        self.losses.lock().insert(self.dir.join(FOLDER));
    }

    /// Whether the entries can be written only by the recovery of their logs.
    pub(crate) const fn needs_recovery(&self) -> bool {
        self.is_trusted && self.damaged_bytes > 0
    }

    /// Whether the old files have entries for the log in `dir`. Never waits for the disk.
    pub(crate) fn has_entries(&self, dir: &Path) -> bool {
        !self.under(dir).is_empty()
    }

    /// The segments with entries: the one at `path`, or those in that directory.
    fn under(&self, path: &Path) -> Vec<(PathBuf, Pending)> {
        let segments = self.segments.lock();
        under(&segments, path).map(|(path, pending)| (path.clone(), pending.clone())).collect()
    }

    /// Replays the journal's entries for the log in `dir`, and then opens the log by calling
    /// `open`.
    ///
    /// If the journal is damaged, nothing is written here. `open` gets the entries as a [`Mending`]
    /// instead, because only the log's recovery knows where its valid batches end.
    pub(crate) fn opening<T>(
        &self,
        dir: &Path,
        open: impl FnOnce(Mending) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let segments = self.under(dir);
        let mut mending = Mending { damaged_bytes: self.damaged_bytes, ..Mending::default() };
        for (path, pending) in &segments {
            // For a damaged journal, collect the entries. Otherwise write them into the segment.
            if self.needs_recovery() {
                let name = path.file_name().unwrap_or_default().to_string_lossy();
                let base_offset = names::offset(&name, names::LOG);
                let writes = pending.lock().clone();
                if let (Some(base_offset), Some(writes)) = (base_offset, writes) {
                    mending.segments.insert(base_offset, writes);
                }
            } else {
                self.fill(path, pending).map_err(Error::io(path.display()))?;
            }
        }

        let opened = open(mending)?;
        // The entries are in their segments now, by one way or the other.
        for (_, pending) in &segments {
            *pending.lock() = None;
        }
        Ok(opened)
    }

    /// Makes the entries of one segment durable there, unless they are.
    fn fill(&self, path: &Path, pending: &Pending) -> io::Result<()> {
        let mut pending = pending.lock();
        let Some(writes) = &*pending else { return Ok(()) };
        if self.needs_recovery() {
            return Err(io::Error::other(format!(
                "{} must be opened first, so that its records are recovered from the damaged \
                 journal",
                path.display()
            )));
        }
        if !fill(&*self.files, path, &writes.intact, self.is_trusted)? {
            self.keep_lost_batches(
                path,
                writes,
                "a segment was changed or removed after its journal was written",
            );
        }
        *pending = None;
        Ok(())
    }

    /// Keeps batches that are not in their segment, as a file that `dump-log` reads.
    fn keep_lost_batches(&self, path: &Path, writes: &Writes, why: &str) {
        self.note_loss(path, why);
        let batches = Vec::from_iter(writes.intact.iter().map(|write| &write.bytes[..])).concat();
        let kept = self.dir.join(format!("{KEPT}{:08x}.log", checksum(&batches)));
        // Without room for this copy, the journal's own files still have the batches.
        if replace(&*self.files, &kept, &batches, Durability::All).is_ok() {
            tracing::error!(path = %path.display(), kept = %kept.display(), "the journal's batches for a segment are kept");
            self.losses.lock().insert(kept);
        }
    }

    /// Releases the segment `path`, or those in that directory, before they are cut, renamed or
    /// removed. Their entries are replayed first, and then durably voided by listing the segments
    /// in the file [`RELEASED`].
    pub(super) fn release(&self, path: &Path) -> io::Result<()> {
        let released_segments = self.under(path);
        if released_segments.is_empty() {
            return Ok(());
        }
        for (path, pending) in &released_segments {
            match self.fill(path, pending) {
                // A topic must be deletable even if its entries cannot be replayed, because the
                // journal is damaged or the disk is full. Its batches are then saved in a file for
                // the operator.
                Err(error) if self.needs_recovery() || is_disk_full(&error) => {
                    if let Some(writes) = pending.lock().take() {
                        self.keep_lost_batches(
                            path,
                            &writes,
                            "a log was removed before its replay",
                        );
                    }
                }
                filled => filled?,
            }
        }

        let mut old = self.old.lock();
        // There is nothing to void if the replay has finished meanwhile.
        let Some(OldFiles { released, .. }) = &mut *old else { return Ok(()) };
        let names =
            released_segments.iter().filter_map(|(path, _)| path.strip_prefix(&self.dir).ok());
        released.extend(names.map(|name| name.display().to_string()));
        let text = Vec::from_iter(released.iter().map(String::as_str)).join("\n");
        let file = self.dir.join(FOLDER).join(RELEASED);
        replace(&*self.files, &file, text.as_bytes(), Durability::All)?;

        let mut segments = self.segments.lock();
        for (path, _) in &released_segments {
            segments.remove(path);
        }
        Ok(())
    }

    /// Ends the replay: writes the entries of the logs that nobody has opened, and removes the old
    /// journal. If records may be lost, its files are renamed to [`KEPT`] names for the operator
    /// instead.
    pub(super) fn finish(&self) -> io::Result<()> {
        let remaining = self.under(&self.dir);
        in_parallel(&*self.files, &remaining, |(path, pending)| self.fill(path, pending))?;

        let mut old = self.old.lock();
        let Some(OldFiles { halves, .. }) = &mut *old else { return Ok(()) };
        let files = &*self.files;
        let folder = self.dir.join(FOLDER);
        // A loss is first noted under the path of the journal's folder. That entry of `losses`
        // stands in for the files until they are renamed below.
        let has_loss = self.losses.lock().contains(&folder);
        if self.damaged_bytes == MISSING {
            let note = self.dir.join(format!("{KEPT}missing"));
            replace(files, &note, b"A file of the journal was missing.\n", Durability::All)?;
            self.losses.lock().insert(note);
        }

        let has_journal = false;
        MetaProperties::mark_journal(files, &self.dir, has_journal)?;
        // The older file goes first: its entries must not outlive their releases in the newer one.
        // Each file leaves the list when it is gone, so that this can be repeated after an error.
        while let Some((path, crc)) = halves.first() {
            if has_loss {
                // With the checksum in its name, the file replaces none of an earlier loss.
                let kept = self.dir.join(format!("{KEPT}{crc:08x}"));
                files.rename(path, &kept)?;
                self.losses.lock().insert(kept);
            } else {
                remove_if_there(files, path)?;
            }
            halves.remove(0);
            files.fsync_dir(&folder)?;
        }

        remove_folder(files, &folder)?;
        files.fsync_dir(&self.dir)?;
        tracing::info!(path = %self.dir.display(), segments = remaining.len(), "replayed the journal");
        *old = None;
        self.segments.lock().clear();
        self.losses.lock().remove(&folder);
        Ok(())
    }
}
