//! Files in memory with faults on request: failing calls, a process that is killed in the middle of a write, a power
//! loss that drops or tears unsynced writes, a full disk, flipped bits.
//!
//! After a kill, all that was written is there. After a power loss, all that was synced is there, and any part of the
//! rest.
//!
//! File contents and names each have two states: the current one, and the last synced one plus the changes since. A
//! kill keeps the first. A power loss keeps the second and, by a seed, some of the changes.

mod calls;
mod names;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use names::{Name, NameChange, apply, within};

use super::File;
use vltava_protocol::random::Random;
use vltava_protocol::types::Millis;

/// A kind of call, for [`MemoryFiles::fail_next`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Call {
    /// Opening an existing file.
    Open,
    /// Creating a file or directory.
    Create,
    /// Reading from a file.
    Read,
    /// Writing to a file.
    Write,
    /// Changing a file's size.
    Truncate,
    /// Syncing a file.
    Sync,
    /// Syncing a directory.
    SyncDir,
    Rename,
    /// Removing a file or directory.
    Remove,
    /// Listing a directory.
    List,
}

/// The ways in which file systems and kernels differ.
#[derive(Clone, Copy, Debug, Default)]
pub struct Quirks {
    /// Whether files can have hard links.
    pub has_links: bool,
    /// Whether a read from the page cache sometimes returns nothing in the middle of a file, as on Linux 5.10.
    pub reads_short: bool,
    /// Whether a power loss may leave a file with its new size, and the former content of its new blocks, as on ext4
    /// with `data=writeback`.
    pub leaves_stale_bytes: bool,
}

/// An unsynced change of content.
#[derive(Clone, Debug)]
enum Dirty {
    Write { position: usize, bytes: Vec<u8> },
    Truncate(usize),
}

/// What a power loss leaves of one unsynced change of content.
#[derive(Clone, Copy)]
enum Fate {
    Lost,
    /// Only the beginning of a write is on the disk.
    Torn,
    Whole,
}

/// The content of one file, whatever its names: an inode.
#[derive(Clone, Debug, Default)]
struct Node {
    /// The content that the running process reads.
    data: Vec<u8>,
    /// The content at the last sync.
    synced: Vec<u8>,
    /// The unsynced changes to the file's content, in order.
    dirty: Vec<Dirty>,
    /// The size up to which room is reserved. Only counts if it is above the length.
    reserved: usize,
    modified: Millis,
}

impl Node {
    /// The bytes that the file takes on the disk.
    fn occupied(&self) -> usize {
        self.data.len().max(self.reserved)
    }

    /// Returns the content after a power loss: what was synced, and each later change lost, torn or
    /// whole, as `random` decides. If `is_ordered`, the changes reach the disk in order.
    fn after_power_loss(&self, random: &mut Random, is_ordered: bool, quirks: Quirks) -> Vec<u8> {
        let mut data = self.synced.clone();
        // Before this index the changes are whole, at it one is torn, and the later ones are lost.
        // In about a third of the cases the index lies past the end, so that all changes survive.
        let torn_index = is_ordered.then(|| random.below(self.dirty.len() * 3 / 2 + 1));

        for (index, dirty) in self.dirty.iter().enumerate() {
            let fate = match torn_index {
                Some(torn_index) if index < torn_index => Fate::Whole,
                Some(torn_index) if index == torn_index => Fate::Torn,
                Some(_) => Fate::Lost,
                None => [Fate::Lost, Fate::Torn, Fate::Whole][random.below(3)],
            };

            // Some file systems store the new size without the data, which leaves garbage in the
            // file. The byte 0xa5 stands for that garbage.
            if let Dirty::Write { position, bytes } = dirty
                && quirks.leaves_stale_bytes
                && !is_ordered
                && data.len() < position + bytes.len()
            {
                data.resize(position + bytes.len(), 0xa5);
            }

            match (fate, dirty) {
                (Fate::Lost, _) => {}
                (Fate::Torn, Dirty::Write { position, bytes }) => {
                    let torn = random.below(bytes.len() + 1);
                    write_into(&mut data, *position, &bytes[..torn]);
                }
                (_, Dirty::Write { position, bytes }) => write_into(&mut data, *position, bytes),
                (_, Dirty::Truncate(len)) => data.resize(*len, 0),
            }
        }
        data
    }
}

/// A planned crash that is triggered by a call with a certain path.
#[derive(Clone, Copy, Debug)]
struct Trap {
    call: Call,
    matches_path: fn(&Path) -> bool,
    /// The number of changes that still succeed after the triggering call, before the crash.
    changes: u64,
}

/// The whole file system, and the faults that are planned for it.
#[derive(Clone, Debug, Default)]
struct State {
    quirks: Quirks,
    /// The number of reads from the page cache.
    cached_reads: u64,
    nodes: HashMap<u64, Node>,
    /// The names as the running process sees them.
    names: BTreeMap<PathBuf, Name>,
    /// The names as they are on the disk.
    durable_names: BTreeMap<PathBuf, Name>,
    /// The unsynced changes that lead from `durable_names` to `names`.
    name_changes: Vec<NameChange>,
    next_node: u64,
    /// The number of mutating calls so far: a test crashes the process in each of them in turn.
    changes: u64,
    /// The process dies in the call after this many changes: that call is half done, and every later one fails.
    crash_at: Option<u64>,
    crashed: bool,
    trap: Option<Trap>,
    /// For each kind of call, how many more succeed before one fails, and the error.
    fail_next: HashMap<Call, (usize, Arc<io::Error>)>,
    /// Every call below this path fails as on a broken device.
    broken: Option<PathBuf>,
    capacity: Option<u64>,
    /// Files below this path cannot grow.
    full: Option<PathBuf>,
    /// Syncs below this path fail with a full disk.
    full_at_sync: Option<PathBuf>,
    now: Millis,
    /// For each change, the file system as a crash during that change would leave it; none unless requested.
    crash_states: Option<Vec<Self>>,
}

/// Files in memory. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct MemoryFiles(Arc<Mutex<State>>);

#[derive(Debug)]
struct MemoryFile {
    state: Arc<Mutex<State>>,
    node: u64,
}

/// The error of every call after the simulated crash.
fn process_dead() -> io::Error {
    io::Error::other("the process is dead")
}

fn write_into(data: &mut Vec<u8>, position: usize, bytes: &[u8]) {
    let end = position + bytes.len();
    if data.len() < end {
        data.resize(end, 0);
    }
    data[position..end].copy_from_slice(bytes);
}

impl State {
    /// Counts a call that modifies the file system. True if the simulated process dies during it.
    fn change(&mut self, call: Call) -> io::Result<bool> {
        self.check(call)?;
        self.changes += 1;
        if self.crash_states.is_some() {
            let surviving_copy = self.surviving_copy();
            self.crash_states.get_or_insert_default().push(surviving_copy);
        }
        self.crashed = self.crash_at.is_some_and(|limit| self.changes > limit);
        Ok(self.crashed)
    }

    /// Starts the countdown to the planned crash, if this call triggers it.
    fn trigger_trap(&mut self, call: Call, path: &Path) {
        if let Some(trap) = self.trap.take_if(|trap| trap.call == call && (trap.matches_path)(path))
        {
            self.crash_at = Some(self.changes + trap.changes);
        }
    }

    /// Copies the file system as the next process would find it after a kill. The copy has no
    /// injected faults, and no files that only an open handle kept alive.
    fn surviving_copy(&self) -> Self {
        // A file is needed if it has a name now, or could have one after a power loss.
        let unsynced_names = self.name_changes.iter().filter_map(|name_change| match name_change {
            NameChange::Put(_, name) => Some(name),
            _ => None,
        });
        let linked: BTreeSet<u64> = self
            .names
            .values()
            .chain(self.durable_names.values())
            .chain(unsynced_names)
            .filter_map(|name| match name {
                Name::File(node) => Some(*node),
                Name::Dir => None,
            })
            .collect();

        Self {
            nodes: linked
                .into_iter()
                .filter_map(|id| Some((id, self.nodes.get(&id)?.clone())))
                .collect(),
            names: self.names.clone(),
            durable_names: self.durable_names.clone(),
            name_changes: self.name_changes.clone(),
            next_node: self.next_node,
            now: self.now,
            quirks: self.quirks,
            ..Self::default()
        }
    }

    /// Fails if the process has crashed, or if a failure is planned for this `call`.
    fn check(&mut self, call: Call) -> io::Result<()> {
        if self.crashed {
            return Err(process_dead());
        }
        if let Some((passes @ 1.., _)) = self.fail_next.get_mut(&call) {
            *passes -= 1;
            return Ok(());
        }
        match self.fail_next.remove(&call) {
            Some((_, error)) => Err(match error.raw_os_error() {
                Some(errno) => io::Error::from_raw_os_error(errno),
                None => io::Error::new(error.kind(), "injected"),
            }),
            None => Ok(()),
        }
    }

    /// Fails if `path` is on the broken device.
    fn check_device(&self, path: &Path) -> io::Result<()> {
        match &self.broken {
            Some(broken) if path.starts_with(broken) => Err(rustix::io::Errno::IO.into()),
            _ => Ok(()),
        }
    }

    /// Like `check_device`, for an open file, by its current name.
    fn check_node(&self, node: u64) -> io::Result<()> {
        if self.broken.is_none() {
            return Ok(());
        }
        self.path(node).map_or(Ok(()), |path| self.check_device(path))
    }

    /// One of the current names of a file; none if it is unlinked.
    fn path(&self, node: u64) -> Option<&Path> {
        self.names
            .iter()
            .find(|(_, name)| **name == Name::File(node))
            .map(|(path, _)| path.as_path())
    }

    /// Applies a change to a directory entry, atomically.
    fn change_name(&mut self, call: Call, name_change: NameChange) -> io::Result<()> {
        if self.change(call)? {
            return Err(process_dead());
        }
        apply(&mut self.names, &name_change);
        self.name_changes.push(name_change);
        Ok(())
    }

    fn file(&self, path: &Path) -> io::Result<u64> {
        match self.names.get(path) {
            Some(Name::File(node)) => Ok(*node),
            Some(Name::Dir) => Err(io::ErrorKind::IsADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn node(&mut self, node: u64) -> &mut Node {
        self.nodes.entry(node).or_default()
    }

    /// How many of `wanted` more bytes there is room for.
    fn room(&self, node: u64, wanted: usize) -> usize {
        if let Some(full) = &self.full
            && self.path(node).is_some_and(|path| path.starts_with(full))
        {
            return 0;
        }
        let Some(capacity) = self.capacity else { return wanted };
        let used: u64 = self.nodes.values().map(|node| node.occupied() as u64).sum();
        wanted.min(usize::try_from(capacity.saturating_sub(used)).unwrap_or(usize::MAX))
    }
}

impl MemoryFiles {
    /// An empty file system.
    pub fn new() -> Self {
        Self::default()
    }

    /// An empty file system with these quirks.
    pub fn with(quirks: Quirks) -> Self {
        Self(Arc::new(Mutex::new(State { quirks, ..State::default() })))
    }

    /// Durably adds the directory `dir` of `other`, with its content.
    pub fn copy_from(&self, other: &Self, dir: &Path) {
        let other = other.0.lock();
        let state = &mut *self.0.lock();
        // The copies get ids after all of this file system's own.
        let first = state.next_node;
        state.next_node += other.next_node;
        for (path, name) in within(&other.names, dir) {
            let name = match *name {
                Name::Dir => Name::Dir,
                Name::File(node) => {
                    if let Some(content) = other.nodes.get(&node) {
                        state.nodes.insert(first + node, content.clone());
                    }
                    Name::File(first + node)
                }
            };
            state.names.insert(path.clone(), name);
            state.durable_names.insert(path.clone(), name);
        }
    }

    /// The number of changes (writes, creations, renames, syncs …) so far.
    pub fn changes(&self) -> u64 {
        self.0.lock().changes
    }

    /// Lets the process die in the middle of the call after `changes` changes in all. Every later call fails.
    pub fn crash_at(&self, changes: u64) {
        self.0.lock().crash_at = Some(changes);
    }

    /// Crashes the process after `changes` changes, counted from the next creation of a file or directory whose path
    /// matches `matches_path`.
    pub fn crash_after_creating(&self, matches_path: fn(&Path) -> bool, changes: u64) {
        self.0.lock().trap = Some(Trap { call: Call::Create, matches_path, changes });
    }

    /// Crashes the process after `changes` changes, counted from the next rename of a path that
    /// matches `matches_path`.
    pub fn crash_after_renaming(&self, matches_path: fn(&Path) -> bool, changes: u64) {
        self.0.lock().trap = Some(Trap { call: Call::Rename, matches_path, changes });
    }

    /// Whether the process has died.
    pub fn has_crashed(&self) -> bool {
        self.0.lock().crashed
    }

    /// Cancels a planned crash that has not happened yet.
    pub fn forget_crash(&self) {
        let mut state = self.0.lock();
        state.trap = None;
        state.crash_at = None;
    }

    /// Lets the next `call` fail with `error`, without effect.
    pub fn fail_next(&self, call: Call, error: impl Into<io::Error>) {
        self.fail_after(0, call, error);
    }

    /// Like `fail_next`, after `passes` successful calls.
    pub fn fail_after(&self, passes: usize, call: Call, error: impl Into<io::Error>) {
        self.0.lock().fail_next.insert(call, (passes, Arc::new(error.into())));
    }

    /// Lets every use of files below `path` fail as on a broken device; none repairs it.
    pub fn break_under(&self, path: Option<&Path>) {
        self.0.lock().broken = path.map(Path::to_owned);
    }

    /// Removes the planned failures, and gives their number.
    pub fn forget_failures(&self) -> usize {
        std::mem::take(&mut self.0.lock().fail_next).len()
    }

    /// Sets the disk's size (none for no limit), and gives the one before. Writes beyond it fail with `StorageFull`.
    pub fn set_capacity(&self, capacity: Option<u64>) -> Option<u64> {
        std::mem::replace(&mut self.0.lock().capacity, capacity)
    }

    /// Makes writes that grow a file below `path` fail as on a full disk; none ends that.
    pub fn fill_under(&self, path: Option<&Path>) {
        self.0.lock().full = path.map(Path::to_owned);
    }

    /// Makes every sync of a file below `path` fail with a full disk; none ends that. As with delayed allocation, the
    /// unsynced data can still be read, and later syncs do not cover it.
    pub fn fill_at_sync_under(&self, path: Option<&Path>) {
        self.0.lock().full_at_sync = path.map(Path::to_owned);
    }

    /// Sets the modification time that files get when they are changed.
    #[cfg(test)]
    pub(crate) fn set_now(&self, now: Millis) {
        self.0.lock().now = now;
    }

    /// Flips one bit, counted from the file's start, as a failing disk would.
    pub fn flip_bit(&self, path: &Path, bit: u64) -> io::Result<()> {
        let mut state = self.0.lock();
        let node = state.file(path)?;
        let node = state.node(node);
        let index = usize::try_from(bit / 8).map_err(|_| io::ErrorKind::InvalidInput)?;
        for data in [&mut node.data, &mut node.synced] {
            if let Some(byte) = data.get_mut(index) {
                *byte ^= 1 << (bit % 8);
            }
        }
        Ok(())
    }

    /// The file system that another process finds after this one was killed: a copy with everything that was written,
    /// without faults.
    pub fn after_kill(&self) -> Self {
        Self(Arc::new(Mutex::new(self.0.lock().surviving_copy())))
    }

    /// From now on keeps, for each change, the file system as a crash during that change would leave it.
    pub fn keep_crash_states(&self) {
        self.0.lock().crash_states = Some(Vec::new());
    }

    /// The crash states collected since the last call, in order.
    pub fn take_crash_states(&self) -> Vec<Self> {
        let mut state = self.0.lock();
        let crash_states = state.crash_states.as_mut().map(std::mem::take).unwrap_or_default();
        crash_states.into_iter().map(|state| Self(Arc::new(Mutex::new(state)))).collect()
    }

    /// Copies bytes of one file into another, or to another position of the same, as a misdirected write would.
    #[cfg(test)]
    pub(crate) fn misdirect(
        &self,
        from: (&Path, u64),
        len: usize,
        to: (&Path, u64),
    ) -> io::Result<()> {
        let mut state = self.0.lock();
        let source = state.file(from.0)?;
        let target = state.file(to.0)?;
        let start = usize::try_from(from.1).map_err(|_| io::ErrorKind::InvalidInput)?;
        let data = &state.node(source).data;
        let end = (start + len).min(data.len());
        let bytes = data.get(start..end).unwrap_or_default().to_vec();
        let position = usize::try_from(to.1).map_err(|_| io::ErrorKind::InvalidInput)?;
        let node = state.node(target);
        for data in [&mut node.data, &mut node.synced] {
            let room = data.len().saturating_sub(position).min(bytes.len());
            if room > 0 {
                data[position..position + room].copy_from_slice(&bytes[..room]);
            }
        }
        Ok(())
    }

    /// Marks the unsynced data of a file as written although the disk never got it, as a failed sync does.
    #[cfg(test)]
    pub(crate) fn lose_unsynced(&self, path: &Path) -> io::Result<()> {
        let mut state = self.0.lock();
        let node = state.file(path)?;
        state.node(node).dirty.clear();
        Ok(())
    }

    /// The bytes in use, including reserved room.
    pub fn used(&self) -> u64 {
        self.0.lock().nodes.values().map(|node| node.occupied() as u64).sum()
    }

    /// The file system after a power loss: everything that was synced, and of the rest the part that `seed` chooses,
    /// torn or not.
    pub fn after_power_loss(&self, seed: u64) -> Self {
        self.lose_power(seed, false)
    }

    /// Like `after_power_loss`, where each file is written back in order: it is whole, or lacks its last changes.
    pub fn after_ordered_power_loss(&self, seed: u64) -> Self {
        self.lose_power(seed, true)
    }

    /// Builds the file system that a power loss leaves: everything that was synced, and a part of
    /// the rest that `seed` chooses. If `is_ordered`, each file's changes reach the disk in order,
    /// so that only its last ones can be lost.
    fn lose_power(&self, seed: u64, is_ordered: bool) -> Self {
        let mut random = Random::new(seed);
        let old = self.0.lock();

        // Creations, renames and removals reach the disk in order, so a random prefix of them
        // survives.
        let mut names = old.durable_names.clone();
        let kept = random.below(old.name_changes.len() + 1);
        for name_change in &old.name_changes[..kept] {
            apply(&mut names, name_change);
        }
        // A file does not survive the power loss if its directory does not.
        let paths: Vec<_> = names.keys().cloned().collect();
        names.retain(|path, _| {
            path.ancestors()
                .skip(1)
                .all(|dir| dir == Path::new("/") || paths.binary_search(&dir.to_owned()).is_ok())
        });

        // The nodes are taken in order, so that the same seed gives the same result.
        let mut nodes = HashMap::new();
        let mut ids: Vec<_> = old.nodes.keys().copied().collect();
        ids.sort_unstable();
        for id in ids {
            let node = &old.nodes[&id];
            let data = node.after_power_loss(&mut random, is_ordered, old.quirks);
            nodes.insert(
                id,
                Node {
                    synced: data.clone(),
                    data,
                    dirty: Vec::new(),
                    reserved: node.reserved,
                    modified: node.modified,
                },
            );
        }

        let durable_names = names.clone();
        let state = State {
            nodes,
            names,
            durable_names,
            next_node: old.next_node,
            now: old.now,
            quirks: old.quirks,
            ..State::default()
        };
        Self(Arc::new(Mutex::new(state)))
    }

    fn handle(&self, node: u64) -> Arc<dyn File> {
        Arc::new(MemoryFile { state: self.0.clone(), node })
    }
}
