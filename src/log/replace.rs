//! Replaces segments by their compacted or repaired versions.
//!
//! A replacement has two steps, and between them the caller syncs the new names on another thread. Readers can keep
//! using the old segments: their files are renamed, and removed after `file.delete.delay.ms`.
//!
//! The state after a crash in each step (`tidy` continues from there):
//!
//! ```text
//! .cleaned written          the old segments; .cleaned is removed
//! .swap, names not synced   either of the two, by what the disk has kept
//! .swap, names synced       the new segment: the old files go, .swap takes their names
//! old ones .deleted         the new segment, from .swap still, or under its name already
//! ```
//!
//! Between the two steps ([`Log::begin_replacing`]) retention does nothing: if it deleted the old segments now, a crash
//! could bring their records back in the new one. A truncation cannot wait, and removes the new files first.

use std::sync::Arc;

use crate::Log;
use crate::cleaner::{Basis, Replacement, remove_leftovers};
use crate::names::{self, DELETED, SNAPSHOT};
use crate::segment::Segment;
use crate::writer::Deletion;
use vltava_protocol::error::Error;
use vltava_protocol::types::Millis;

impl Log {
    /// Takes the snapshot of the log that the cleaner works from. Only one compaction may run for a log.
    pub fn prepare_cleaning(&mut self) -> Result<Basis, Error> {
        self.check_usable()?;
        // A repair's files would have the same names as the cleaner's.
        self.stop_repair();
        self.was_compacted = true;
        self.replacing = false;
        self.truncations_before_cleaning = self.truncations;
        Ok(Basis {
            place: self.place.clone(),
            view: self.view.clone(),
            settings: self.settings.clone(),
            producers: self.producers.active().map(|(id, entry)| (id, *entry)).collect(),
            damaged_at: Arc::default(),
        })
    }

    /// The index of the first old segment of `replacement`; none if the old segments have changed, if the log was
    /// truncated, or if it has moved to another directory without the new files.
    fn find(&self, replacement: &Replacement) -> Option<usize> {
        let is_cut = self.truncations != self.truncations_before_cleaning;
        if is_cut || !replacement.is_in(&self.place) {
            return None;
        }
        let old = replacement.segments();
        let segments = self.view.segments();
        let first = old.first()?;
        let at = segments.iter().position(|segment| Arc::ptr_eq(segment, first))?;
        let same =
            segments.get(at..at + old.len())?.iter().zip(old).all(|(a, b)| Arc::ptr_eq(a, b));
        // The active segment grows, and is never compacted.
        (same && at + old.len() < segments.len()).then_some(at)
    }

    /// The first step: marks the new files as complete. False if the old segments have changed: then the caller
    /// discards the files. Afterwards the caller makes the names durable ([`Replacement::sync_names`]).
    pub fn begin_replacing(&mut self, replacement: &Replacement) -> Result<bool, Error> {
        self.check_usable()?;
        if self.find(replacement).is_none() {
            return Ok(false);
        }
        self.store_removals()?;
        // Nothing may be deleted until the replacement is finished or discarded.
        self.replacing = true;
        let named = replacement.to_swap();
        if named.is_err() {
            replacement.discard();
            self.replacing = false;
        }
        named.map(|()| true)
    }

    /// Discards a replacement after [`Log::begin_replacing`].
    pub fn abandon_replacing(&mut self, replacement: &Replacement) {
        replacement.discard();
        self.replacing = false;
    }

    /// Removes the files of a replacement that is not finished, durably, before the log is cut.
    pub(super) fn forbid_replacing(&mut self) -> Result<(), Error> {
        self.stop_repair();
        if self.replacing {
            remove_leftovers(&self.place)?;
            self.place.files.fsync_dir(&self.dir())?;
            self.replacing = false;
        }
        Ok(())
    }

    /// The second step: replaces the segments. An error makes the log unusable; opening it again finishes the
    /// replacement.
    pub fn finish_replacing(
        &mut self,
        replacement: &Replacement,
        now: Millis,
    ) -> Result<bool, Error> {
        self.check_usable()?;
        let Some(at) = self.find(replacement).filter(|_| self.replacing) else {
            self.abandon_replacing(replacement);
            return Ok(false);
        };
        let done = self.exchange(replacement, at, now);
        self.replacing = false;
        if done.is_err() {
            self.fail();
        }
        done.map(|()| true)
    }

    fn exchange(&mut self, replacement: &Replacement, at: usize, now: Millis) -> Result<(), Error> {
        let old = replacement.segments();
        if self.settings.undo.as_ref().is_some_and(|undo| undo.keeps_compacted) {
            self.keep_for_undo(old);
        }
        let mut paths = Vec::new();
        for segment in old {
            paths.extend(segment.mark_deleted()?);
        }
        replacement.to_segment()?;
        debug_assert!(self.replacing, "segments were swapped without `begin_replacing`");
        let mut segments = self.view.segments().to_vec();
        segments.splice(at..at + old.len(), [replacement.segment()]);
        self.view.replace_segments(segments);
        paths.extend(self.give_up_snapshots(old.get(1..).unwrap_or_default())?);
        self.unsynced.names_changed();
        self.deletions
            .push(Deletion { due: now.saturating_add(self.settings.file_delete_delay_ms), paths });
        Ok(())
    }

    /// Renames the producers' snapshots at the beginnings of removed segments.
    fn give_up_snapshots(
        &mut self,
        gone: &[Arc<Segment>],
    ) -> Result<Vec<std::path::PathBuf>, Error> {
        let dir = self.dir();
        let mut paths = Vec::new();
        for base_offset in gone.iter().map(|segment| segment.base_offset()) {
            if self.snapshots.remove(&base_offset) {
                let name = names::file(base_offset, SNAPSHOT);
                let target = dir.join(format!("{name}{DELETED}"));
                self.place.files.rename(&dir.join(name), &target)?;
                paths.push(target);
            }
        }
        Ok(paths)
    }
}
