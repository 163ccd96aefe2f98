//! The in-memory implementations of [`File`] and [`Files`], with fault injection.
//!
//! A *node* is a file's content, like an inode: `data` is what the process reads, `synced` is what
//! is durable, and `dirty` lists the changes between them.
//!
//! `check_node` and `check_device` fail if a test has broken the file's device. `change` counts a
//! modifying call, and returns whether the simulated process dies during it.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

use super::names::{Name, NameChange, sync, within};
use super::{Call, Dirty, MemoryFile, MemoryFiles, Node, process_dead, write_into};
use crate::files::{Entry, File, Files, Volume};
use vltava_protocol::types::Millis;

impl File for MemoryFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let mut state = self.state.lock();
        state.check_node(self.node)?;
        state.check(Call::Read)?;
        let data = &state.node(self.node).data;
        let from = usize::try_from(position).unwrap_or(usize::MAX).min(data.len());
        let read = buffer.len().min(data.len() - from);
        buffer[..read].copy_from_slice(&data[from..from + read]);
        Ok(read)
    }

    fn read_cached_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let mut state = self.state.lock();
        state.cached_reads += 1;
        if state.quirks.reads_short && state.cached_reads.is_multiple_of(17) {
            return Ok(0);
        }
        drop(state);
        self.read_at(buffer, position)
    }

    /// Writes only half of the bytes if the process dies during the call, and only those that fit
    /// if the disk is full.
    fn pwritev(&self, slices: &mut [IoSlice<'_>], position: u64) -> io::Result<()> {
        let mut state = self.state.lock();
        state.check_node(self.node)?;
        let is_dying = state.change(Call::Write)?;

        let parts: Vec<&[u8]> = slices.iter().map(|slice| &**slice).collect();
        let mut bytes = parts.concat();
        let position = usize::try_from(position).map_err(|_| io::ErrorKind::InvalidInput)?;
        let full_len = bytes.len();
        if is_dying {
            bytes.truncate(full_len / 2);
        }
        let now = state.now;
        // If the disk has no room for all that the file grows by, cut the rest off the write.
        let growth = (position + bytes.len()).saturating_sub(state.node(self.node).occupied());
        let granted = state.room(self.node, growth);
        let missing_room = growth - granted;
        bytes.truncate(bytes.len() - missing_room.min(bytes.len()));

        // If a test collects a copy of the file system for a crash in each call, `change` has just
        // made the copy for this call. Give it half of the write, as a crash would.
        if let Some(crash_state) =
            state.crash_states.as_mut().and_then(|crash_states| crash_states.last_mut())
        {
            let half = bytes[..bytes.len() / 2].to_vec();
            let node = crash_state.node(self.node);
            write_into(&mut node.data, position, &half);
            node.dirty.push(Dirty::Write { position, bytes: half });
        }

        let node = state.node(self.node);
        write_into(&mut node.data, position, &bytes);
        let written = bytes.len();
        node.dirty.push(Dirty::Write { position, bytes });
        node.modified = now;

        if is_dying {
            Err(process_dead())
        } else if written < full_len {
            Err(io::ErrorKind::StorageFull.into())
        } else {
            Ok(())
        }
    }

    /// Makes the file's unsynced changes durable, unless a fault is injected.
    fn fdatasync(&self) -> io::Result<()> {
        let mut state = self.state.lock();
        state.check_node(self.node)?;
        let is_dying = state.change(Call::Sync)?;
        if is_dying {
            return Err(process_dead());
        }

        // A test can have the disk below a path turn out to be full only at the sync.
        let is_full = state
            .full_at_sync
            .as_ref()
            .is_some_and(|full| state.path(self.node).is_some_and(|path| path.starts_with(full)));
        if is_full {
            // As on Linux, the changes can still be read, but no later sync writes them.
            state.node(self.node).dirty.clear();
            return Err(rustix::io::Errno::NOSPC.into());
        }

        let node = state.node(self.node);
        for dirty in std::mem::take(&mut node.dirty) {
            match dirty {
                Dirty::Write { position, bytes } => write_into(&mut node.synced, position, &bytes),
                Dirty::Truncate(len) => node.synced.resize(len, 0),
            }
        }
        Ok(())
    }

    fn is_removed(&self) -> bool {
        self.state.lock().path(self.node).is_none()
    }

    fn allocate(&self, position: u64, len: u64) -> io::Result<()> {
        let mut state = self.state.lock();
        let end = usize::try_from(position + len).map_err(|_| io::ErrorKind::InvalidInput)?;
        let occupied = state.node(self.node).occupied();
        let growth = end.saturating_sub(occupied);
        let room = state.room(self.node, growth);
        // Like ext4, which keeps the part of an allocation that fitted.
        state.node(self.node).reserved = occupied + room;
        if room < growth { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        let mut state = self.state.lock();
        if state.change(Call::Truncate)? {
            return Err(process_dead());
        }
        let len = usize::try_from(len).map_err(|_| io::ErrorKind::InvalidInput)?;
        let node = state.node(self.node);
        node.reserved = 0;
        node.data.resize(len, 0);
        node.dirty.push(Dirty::Truncate(len));
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.state.lock().node(self.node).data.len() as u64)
    }
}

impl Files for MemoryFiles {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let mut state = self.0.lock();
        state.check_device(path)?;
        state.check(Call::Open)?;
        let node = state.file(path)?;
        drop(state);
        Ok(self.handle(node))
    }

    /// Empties an existing file, which keeps its node, or adds a new one.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let mut state = self.0.lock();
        state.check_device(path)?;
        let parent = path.parent().unwrap_or(Path::new(""));
        if state.names.get(parent) != Some(&Name::Dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        // A test may have planned a crash some calls after the creation of this path.
        state.trigger_trap(Call::Create, path);

        let id = match state.file(path) {
            Ok(id) => {
                let is_dying = state.change(Call::Create)?;
                if is_dying {
                    return Err(process_dead());
                }
                let node = state.node(id);
                node.data.clear();
                node.dirty.push(Dirty::Truncate(0));
                id
            }
            Err(_) => {
                let id = state.next_node;
                state
                    .change_name(Call::Create, NameChange::Put(path.to_owned(), Name::File(id)))?;
                state.next_node += 1;
                let modified = state.now;
                state.nodes.insert(id, Node { modified, ..Node::default() });
                id
            }
        };
        drop(state);
        Ok(self.handle(id))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.0.lock();
        if !state.names.contains_key(from) {
            return Err(io::ErrorKind::NotFound.into());
        }
        state.trigger_trap(Call::Rename, from);
        state.change_name(Call::Rename, NameChange::Move(from.to_owned(), to.to_owned()))
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.0.lock();
        let node = state.file(from)?;
        if !state.quirks.has_links {
            return Err(io::ErrorKind::Unsupported.into());
        }
        if state.names.contains_key(to) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        state.change_name(Call::Create, NameChange::Put(to.to_owned(), Name::File(node)))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.0.lock();
        state.file(path)?;
        state.change_name(Call::Remove, NameChange::Remove(path.to_owned()))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        let mut state = self.0.lock();
        let mut ancestors: Vec<_> =
            path.ancestors().filter(|dir| !dir.as_os_str().is_empty()).collect();
        ancestors.reverse();
        for dir in ancestors {
            if !state.names.contains_key(dir) {
                state.trigger_trap(Call::Create, dir);
                state.change_name(Call::Create, NameChange::Put(dir.to_owned(), Name::Dir))?;
            }
        }
        Ok(())
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        let mut state = self.0.lock();
        if state.names.get(path) != Some(&Name::Dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        state.change_name(Call::Remove, NameChange::Remove(path.to_owned()))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<Entry>> {
        let mut state = self.0.lock();
        state.check(Call::List)?;
        if state.names.get(dir) != Some(&Name::Dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let inside = within(&state.names, dir).filter(|(path, _)| path.parent() == Some(dir));
        Ok(inside
            .filter_map(|(path, name)| {
                let is_dir = *name == Name::Dir;
                path.file_name()?.to_str().map(|name| Entry { name: name.to_owned(), is_dir })
            })
            .collect())
    }

    fn fsync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.0.lock();
        if state.names.get(dir) != Some(&Name::Dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        if state.change(Call::SyncDir)? {
            return Err(process_dead());
        }
        let name_changes = std::mem::take(&mut state.name_changes);
        state.name_changes = sync(&mut state.durable_names, name_changes, dir);
        Ok(())
    }

    fn len(&self, path: &Path) -> io::Result<u64> {
        let mut state = self.0.lock();
        let node = state.file(path)?;
        Ok(state.node(node).data.len() as u64)
    }

    fn release_reserve(&self, path: &Path) -> io::Result<()> {
        let mut state = self.0.lock();
        let node = state.file(path)?;
        state.node(node).reserved = 0;
        Ok(())
    }

    fn modified(&self, path: &Path) -> io::Result<Millis> {
        let mut state = self.0.lock();
        let node = state.file(path)?;
        Ok(state.node(node).modified)
    }

    fn set_modified(&self, path: &Path, time: Millis) -> io::Result<()> {
        let mut state = self.0.lock();
        let node = state.file(path)?;
        if let Some(node) = state.nodes.get_mut(&node) {
            node.modified = time;
        }
        Ok(())
    }

    fn volume(&self, _: &Path) -> Option<Volume> {
        let total = self.0.lock().capacity?;
        Some(Volume { total, free: total.saturating_sub(self.used()) })
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Arc<dyn File>>> {
        self.create(path).map(Some)
    }
}
