//! The journal of a log directory: one sync makes the small batches of all its partitions durable.
//!
//! Records are always written to their segments, and only those are read. Where `flush.messages=1`
//! asks for a sync, the same bytes also go into the journal, which is synced in the segments'
//! place. After a crash, `replay` writes them into the segments again (`leftover`, `filling`),
//! before each log is opened. So it is a write-ahead log that only recovery reads.
//!
//! The folder `journal` has two files (`half`, `format`). New entries go to the current one. A
//! *renewal* switches to the other file, syncs the segments that the full one has entries for, and
//! erases it. The folder appears with the first use, and is removed at a clean stop. Meanwhile a
//! mark in [`MetaProperties`] keeps Kafka and earlier releases from starting.
//!
//! The entries of one segment in one file are a *run*. A *release* is an entry that voids all
//! earlier entries of a segment.
//!
//! # What must stay true
//!
//! * All that lies before an entry in its log is synced, or in an earlier entry (`run`).
//! * An entry is erased or released only after its segment was synced.
//! * A segment's entries are durably released before it is cut, renamed or removed, so a replay brings nothing back.
//!   `files::watched` sees to that for all names, and there is always room for the release.
//! * The recovery point counts only what the segments have.
//! * Appends never need the journal: while it is full or failing, logs sync their own files.

mod filling;
mod format;
mod half;
mod leftover;
mod replay;
mod run;

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;

pub use filling::Mending;
pub use replay::Replay;
pub(crate) use run::Run;

use crate::files::Files;
use crate::kept::remove_folder;
use crate::meta_properties::MetaProperties;
use crate::view::End;
use format::{ENTRIES_AT, Entry};
use half::Half;
use vltava_protocol::error::Error;
use vltava_protocol::types::Offset;

/// The journal's folder in a log directory.
pub const FOLDER: &str = "journal";
/// The names of its two files.
const HALVES: [&str; 2] = ["0", "1"];
/// The beginning of the names of journal files that could not be replayed completely.
pub const KEPT: &str = "journal.kept.";
/// The largest entry. Larger writes are not written twice: their segment is synced instead.
pub const ENTRY_BYTES_MAX: usize = 64 << 10;
/// The journal takes at most this fraction of the free room.
const FREE_SHARE: u64 = 32;

/// After a commit that served several entries, this many commits wait for more entries to gather.
const GATHERING_COMMITS: u8 = 8;

/// The most segments that are synced at once.
const SYNCS_MAX: usize = 16;

/// Runs by the paths of their segments.
type Runs = BTreeMap<PathBuf, Arc<Run>>;

/// The journal of one log directory. Its locks are taken in the order of its fields.
#[doc(alias = "WAL")]
pub struct Journal {
    files: Arc<dyn Files>,
    dir: PathBuf,
    /// The size of both files together; 0 if logs do not use the journal.
    bytes_max: AtomicU64,
    replay: Replay,
    /// The file that takes no entries. Locked during a renewal.
    other: Mutex<Option<Half>>,
    /// The file that takes entries. Locked during a commit.
    current: Mutex<Option<Half>>,
    /// Never held while the disk is waited for.
    state: Mutex<State>,
    /// For each kind of [`Job`], whether one exists.
    has_job: [AtomicBool; 2],
}

/// The journal's bookkeeping in memory.
#[derive(Default)]
struct State {
    /// The size of each file; 0 while there are none.
    size: u64,
    /// The generation of the current file. It grows with each switch between the two files.
    generation: u64,
    /// The bytes of the current file that are taken, or reserved for releases.
    used: u64,
    /// The runs of the current file.
    runs: Runs,
    /// The runs of the other file; none if that is erased.
    older: Option<Runs>,
    /// The encoded entries of the next frame.
    entries: Vec<u8>,
    /// The offsets that those entries make durable.
    ends: Vec<(Arc<Run>, Offset)>,
    /// The number of entries that were ever added.
    added: u64,
    /// The number of entries that are durable.
    committed: u64,
    /// The tasks that wait, by the number of their entry.
    waiting: BTreeMap<u64, Waker>,
    /// See [`GATHERING_COMMITS`].
    gathering_commits_left: u8,
    /// Whether the last commit has failed.
    is_failing: bool,
    /// Whether a log has found the current file missing or three quarters full.
    wants_renewal: bool,
    /// Whether the last renewal has failed. The next checkpoint tries again.
    is_paused: bool,
    is_closed: bool,
}

impl State {
    fn push(&mut self, entry: Entry<'_>) {
        entry.encode(&mut self.entries);
        self.added += 1;
    }

    /// The runs of the file `path`, or of the files in that directory; older ones first.
    fn under(&self, path: &Path) -> Vec<Arc<Run>> {
        self.older
            .iter()
            .chain([&self.runs])
            .flat_map(|runs| under(runs, path))
            .map(|(_, run)| run.clone())
            .collect()
    }

    /// Checks, in debug builds, what must hold whenever the state is unlocked.
    fn assert_invariants(&self) {
        debug_assert!(self.committed <= self.added, "more entries are durable than were added");
        debug_assert!(
            self.entries.is_empty() || self.committed < self.added,
            "an entry is not counted"
        );
        debug_assert!(self.ends.is_empty() || !self.entries.is_empty(), "records lack their entry");
        debug_assert!(self.used <= self.size || self.size == 0, "the entries do not fit the file");
        let first = self.waiting.keys().next();
        debug_assert!(
            first.is_none_or(|number| *number > self.committed),
            "a durable entry is waited for"
        );
    }
}

/// The values for the file `path`, or for the files in that directory.
fn under<'a, T>(
    by_path: &'a BTreeMap<PathBuf, T>,
    path: &'a Path,
) -> impl Iterator<Item = (&'a PathBuf, &'a T)> {
    by_path
        .range::<Path, _>((Bound::Included(path), Bound::Unbounded))
        .take_while(move |(key, _)| key.starts_with(path))
}

/// Calls `sync` for all segments, several at once: the file system then serves many with one flush of the disk. Returns
/// one of the errors.
fn in_parallel<T: Sync>(
    files: &dyn Files,
    segments: &[T],
    sync: impl Fn(&T) -> io::Result<()> + Sync,
) -> io::Result<()> {
    // Each thread, this one included, takes the next segment until none is left.
    let next = AtomicUsize::new(0);
    let result = Mutex::new(Ok(()));
    let work = || {
        while let Some(segment) = segments.get(next.fetch_add(1, Ordering::Relaxed)) {
            if let Err(error) = sync(segment) {
                *result.lock() = Err(error);
            }
        }
    };

    // A simulation must stay in its thread.
    let threads = if files.is_disk() { segments.len().min(SYNCS_MAX) } else { 1 };
    std::thread::scope(|scope| {
        for _ in 1..threads {
            // If the system has no further thread, the others do its part.
            let _ = std::thread::Builder::new().name("journal".into()).spawn_scoped(scope, work);
        }
        work();
    });
    result.into_inner()
}

impl std::fmt::Debug for Journal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Journal").field("dir", &self.dir).finish_non_exhaustive()
    }
}

impl Journal {
    /// The journal of the log directory `dir`, with what the last process has left. Logs do not use it yet.
    pub(crate) fn open(files: Arc<dyn Files>, dir: &Path, was_clean: bool) -> Result<Self, Error> {
        let replay = Replay::read(files.clone(), dir, was_clean)?;
        Ok(Self {
            files,
            dir: dir.to_owned(),
            bytes_max: AtomicU64::new(0),
            replay,
            other: Mutex::default(),
            current: Mutex::default(),
            state: Mutex::default(),
            has_job: Default::default(),
        })
    }

    /// Lets logs use the journal, unless `bytes_max` is 0.
    pub(crate) fn allow(&self, bytes_max: u64) {
        self.bytes_max.store(bytes_max, Ordering::Relaxed);
    }

    fn size_max(&self) -> u64 {
        self.bytes_max.load(Ordering::Relaxed)
    }

    /// The replay of the last process's journal.
    pub const fn replay(&self) -> &Replay {
        &self.replay
    }

    /// Queues an entry for the next commit, with `bytes` that end at `end` in their segment.
    ///
    /// The entry continues the log's `last_run` if that is in the current file. Otherwise it begins
    /// a run, which `new_run` makes from the file's generation (the number of switches between the
    /// files).
    ///
    /// Returns the run, and the ticket that waits for the commit. `None` if the journal is full,
    /// failing or closed: the log must then sync its own files.
    fn add(
        self: &Arc<Self>,
        last_run: Option<&Arc<Run>>,
        new_run: impl FnOnce(u64) -> Run,
        bytes: &[u8],
        end: End,
    ) -> Option<(Arc<Run>, Ticket)> {
        let mut state = self.state.lock();
        let last_run = last_run.filter(|run| run.generation == state.generation);
        let run = last_run.cloned().unwrap_or_else(|| Arc::new(new_run(state.generation)));

        let entry = Entry {
            name: &run.name,
            topic_id: run.topic_id,
            position: end.position - bytes.len() as u64,
            end_offset: end.offset,
            bytes,
        };
        // A new run reserves the room for its release, so that a release always fits into the file.
        let is_new_run = last_run.is_none();
        let release_room = if is_new_run { Entry::release(&run.name).room() } else { 0 };
        let used = state.used + entry.room() + release_room;
        // Ask for a renewal when the file is three quarters full, or does not exist yet (size 0).
        state.wants_renewal |= used > state.size / 4 * 3;
        if used > state.size || state.is_failing || state.is_closed {
            return None;
        }

        if is_new_run {
            state.runs.insert(run.path.clone(), run.clone());
        }
        state.used = used;
        state.push(entry);
        // The commit will publish that the run is durable up to this offset.
        state.ends.push((run.clone(), end.offset));
        *run.end.lock() = end;
        state.assert_invariants();
        Some((run, Ticket { journal: self.clone(), number: state.added }))
    }

    /// Claims a commit or a renewal that is due and has no job yet. The caller must run the job on
    /// a thread that may block on the disk.
    fn next_job(self: &Arc<Self>) -> Option<Job> {
        let state = self.state.lock();
        let due = [
            (Work::Commit, !state.entries.is_empty() && !state.is_failing),
            (Work::Renew, state.wants_renewal && !state.is_paused),
        ];
        for (work, is_due) in due {
            if is_due && !self.has_job[work as usize].swap(true, Ordering::SeqCst) {
                return Some(Job { journal: self.clone(), work: Some(work) });
            }
        }
        None
    }

    /// Writes the pending entries to `half` as one frame, syncs it, and wakes the tasks that wait
    /// for them. After an error the entries stay pending, and all tasks are woken to sync their own
    /// files.
    fn commit(&self, half: &mut Option<Half>) -> io::Result<()> {
        let mut state = self.state.lock();
        let Some(half) = half else { return Ok(()) };
        if state.entries.is_empty() {
            return Ok(());
        }

        // Entries are numbered as they are added, and a task waits for the number of its entry.
        // The lock is released during the sync, so that logs can add entries for the next commit.
        let mut entries = std::mem::take(&mut state.entries);
        let last_number = state.added;
        let ends = std::mem::take(&mut state.ends);
        drop(state);

        let written = half.append(&mut entries);

        let mut state = self.state.lock();
        state.is_failing = written.is_err();
        let mut still_waiting = BTreeMap::new();
        if written.is_ok() {
            // Tell each log up to which offset its records are durable now.
            for (run, end) in &ends {
                run.durable.store(*end, Ordering::Release);
            }
            // If several entries have come together, several logs are writing, and the next commits
            // wait a little for more.
            let has_several_writers = state.added - state.committed > 1;
            state.gathering_commits_left = if has_several_writers {
                GATHERING_COMMITS
            } else {
                state.gathering_commits_left.saturating_sub(1)
            };
            state.committed = last_number;
            // The tasks whose entries were added during the sync wait for the next commit.
            still_waiting = state.waiting.split_off(&(last_number + 1));
        } else {
            // Put the entries back, ahead of those that were added meanwhile.
            entries.append(&mut state.entries);
            state.entries = entries;
        }

        let woken = std::mem::replace(&mut state.waiting, still_waiting);
        state.assert_invariants();
        drop(state);
        for waker in woken.into_values() {
            waker.wake();
        }
        written
    }

    /// Syncs the segment `path`, or those in that directory, and durably voids their entries.
    pub(crate) fn release(&self, path: &Path) -> io::Result<()> {
        self.replay.release(path)?;
        self.release_own(path)
    }

    /// Releases the segment `path`, or those in that directory: syncs them, and durably voids the
    /// entries that this process has added for them. Entries of the last process are left alone.
    pub(crate) fn release_own(&self, path: &Path) -> io::Result<()> {
        let runs = self.state.lock().under(path);
        if runs.is_empty() {
            return Ok(());
        }
        // The segments must be synced before their entries become void.
        for run in &runs {
            run.ensure_synced()?;
        }

        let mut state = self.state.lock();
        for run in state.under(path) {
            if !run.is_released.swap(true, Ordering::AcqRel) {
                state.push(Entry::release(&run.name));
            }
        }
        drop(state);
        self.commit(&mut self.current.lock())?;

        // The releases are durable, so the runs can be forgotten in both files.
        let State { runs: newer, older, .. } = &mut *self.state.lock();
        for file_runs in older.iter_mut().chain([newer]) {
            for run in &runs {
                file_runs.remove(&run.path);
            }
        }
        Ok(())
    }

    /// Syncs the segments of all entries so far, and erases the entries. If the journal has no
    /// files yet, finishes the replay and creates them. Blocks on the disk.
    pub fn renew(&self) -> io::Result<()> {
        let mut other = self.other.lock();
        let renewed = match &mut *other {
            Some(other) => {
                // The first erasure only has work if the last renewal has failed after its switch.
                self.erase(other)
                    .and_then(|()| self.switch_files(other))
                    .and_then(|()| self.erase(other))
            }
            None => {
                self.replay.finish().and_then(|()| self.create()).map(|created| *other = created)
            }
        };
        self.state.lock().is_paused = renewed.is_err();
        renewed
    }

    /// Like [`Journal::renew`], for a caller that can go on after an error.
    pub fn renew_or_warn(&self) {
        if let Err(error) = self.renew() {
            tracing::warn!(path = %self.dir.display(), %error, "cannot make room in the journal; logs sync their own files until it works");
        }
    }

    /// Creates the journal's two files, makes the first the current one, and returns the second.
    /// Returns `None` if no log has asked for the journal, or if it is closed.
    fn create(&self) -> io::Result<Option<Half>> {
        let mut state = self.state.lock();
        // A log asks for the first files in the same way as for a renewal.
        let is_wanted = std::mem::take(&mut state.wants_renewal);
        if !is_wanted || state.is_closed {
            return Ok(None);
        }
        drop(state);

        let files = &*self.files;
        let folder = self.dir.join(FOLDER);
        // The two files together take the configured size, but only a small share of the free room.
        let share = files.volume(&self.dir).map_or(u64::MAX, |volume| volume.free / FREE_SHARE);
        let size = self.size_max().min(share) / 2;
        // Give up if the disk is so full that the files together would be smaller than the largest
        // entry, unless they are configured that small. Each needs room for its headers.
        let size_min = (self.size_max().min(ENTRY_BYTES_MAX as u64) / 2).max(ENTRIES_AT as u64);
        if size < size_min {
            return Err(io::ErrorKind::StorageFull.into());
        }

        files.create_dir(&folder)?;
        let first = Half::create(files, &folder.join(HALVES[0]), size, 0)?;
        let second = Half::create(files, &folder.join(HALVES[1]), size, 1)?;
        files.fsync_dir(&folder)?;
        files.fsync_dir(&self.dir)?;
        // Once the files are durable, mark the directory, so that a program that would ignore them
        // refuses to start.
        let has_journal = true;
        MetaProperties::mark_journal(files, &self.dir, has_journal)?;

        *self.current.lock() = Some(first);
        let mut state = self.state.lock();
        state.size = size;
        state.used = ENTRIES_AT as u64;
        state.wants_renewal = false;
        Ok(Some(second))
    }

    /// Commits the pending entries, and swaps the current file with `other`, which must be erased.
    /// There is no swap if the current file is unused.
    fn switch_files(&self, other: &mut Half) -> io::Result<()> {
        let mut current = self.current.lock();
        // No entry may come between the last commit of a file and the switch. With a size of 0
        // nothing fits, so logs sync their own files for that moment.
        let size = std::mem::replace(&mut self.state.lock().size, 0);
        let committed = self.commit(&mut current);
        let mut state = self.state.lock();
        state.size = size;
        state.wants_renewal = false;
        // A failed commit is reported only now that the size is restored.
        committed?;

        let has_entries = state.used > ENTRIES_AT as u64;
        if let Some(current) = current.as_mut()
            && has_entries
        {
            std::mem::swap(current, other);
            let runs = std::mem::take(&mut state.runs);
            // The older runs may still be released, so the new file reserves the room for that.
            let releases: u64 = runs.values().map(|run| Entry::release(&run.name).room()).sum();
            state.older = Some(runs);
            state.used = ENTRIES_AT as u64 + releases;
            state.generation += 1;
        }
        state.assert_invariants();
        Ok(())
    }

    /// Syncs the segments that `other` has entries for, and then erases it, unless it is erased.
    fn erase(&self, other: &mut Half) -> io::Result<()> {
        let state = self.state.lock();
        let Some(runs) = state.older.clone() else { return Ok(()) };
        let generation = state.generation;
        drop(state);

        in_parallel(&*self.files, &Vec::from_iter(runs.values()), |run| run.ensure_synced())?;
        other.erase(generation + 1)?;
        self.state.lock().older = None;
        Ok(())
    }

    /// Empties the journal for good, and removes its folder.
    pub(crate) fn close(&self) -> io::Result<()> {
        self.state.lock().is_closed = true;
        self.renew()?;
        // NFS and FUSE keep a removed file under another name while it is open.
        self.other.lock().take();
        self.current.lock().take();

        let files = &*self.files;
        let folder = self.dir.join(FOLDER);
        if files.list(&folder).is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
            return Ok(());
        }
        MetaProperties::mark_journal(files, &self.dir, false)?;
        remove_folder(files, &folder)?;
        files.fsync_dir(&self.dir)
    }
}

/// The kind of a [`Job`].
#[derive(Clone, Copy, Debug)]
enum Work {
    Commit,
    Renew,
}

/// Work on a journal that waits for the disk. There is at most one job of each kind.
#[derive(Debug)]
pub struct Job {
    journal: Arc<Journal>,
    /// What is to be done; none once a commit job has given up its claim.
    work: Option<Work>,
}

impl Job {
    /// Does the work. A commit job goes on as long as entries are pending, so each commit serves
    /// all entries that came during the one before.
    ///
    /// `gather` is called between two commits while several logs write at once, and may wait for
    /// more entries. A lone writer never waits.
    pub fn run(mut self, mut gather: impl FnMut()) {
        let journal = &self.journal;
        if matches!(self.work, Some(Work::Renew)) {
            journal.renew_or_warn();
            return;
        }

        while self.work.is_some() {
            if let Err(error) = journal.commit(&mut journal.current.lock()) {
                tracing::warn!(path = %journal.dir.display(), %error, "cannot write the journal; logs sync their own files until it works");
            }
            if journal.state.lock().gathering_commits_left > 0 {
                gather();
            }
            // The job ends under the lock, so an entry that it misses gets a new one.
            let state = journal.state.lock();
            if state.entries.is_empty() || state.is_failing {
                journal.has_job[Work::Commit as usize].store(false, Ordering::SeqCst);
                self.work = None;
            }
        }
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        if let Some(work) = self.work {
            self.journal.has_job[work as usize].store(false, Ordering::SeqCst);
        }
    }
}

/// Waits for the commit of an entry. Yields `true` once the entry is durable, or `false` if the log
/// must sync its own files after all.
#[derive(Debug)]
pub struct Ticket {
    journal: Arc<Journal>,
    number: u64,
}

impl Future for Ticket {
    type Output = bool;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<bool> {
        let mut state = self.journal.state.lock();
        if state.committed >= self.number || state.is_failing {
            return Poll::Ready(state.committed >= self.number);
        }
        state.waiting.insert(self.number, cx.waker().clone());
        Poll::Pending
    }
}
