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
    fn find_old_segments(&self, replacement: &Replacement) -> Option<usize> {
        let is_cut = self.truncations != self.truncations_before_cleaning;
        if is_cut || !replacement.is_in(&self.place) {
            return None;
        }

        let old = replacement.segments();
        let segments = self.view.segments();
        let first = old.first()?;
        let index = segments.iter().position(|segment| Arc::ptr_eq(segment, first))?;
        let is_unchanged = segments
            .get(index..index + old.len())?
            .iter()
            .zip(old)
            .all(|(current, old)| Arc::ptr_eq(current, old));
        // The active segment grows, and is never compacted.
        let is_closed = index + old.len() < segments.len();
        (is_unchanged && is_closed).then_some(index)
    }

    /// The first step: marks the new files as complete. False if the old segments have changed: then the caller
    /// discards the files. Afterwards the caller makes the names durable ([`Replacement::sync_names`]).
    pub fn begin_replacing(&mut self, replacement: &Replacement) -> Result<bool, Error> {
        self.check_usable()?;
        if self.find_old_segments(replacement).is_none() {
            return Ok(false);
        }

        self.store_removals()?;
        // Nothing may be deleted until the replacement is finished or discarded.
        self.replacing = true;
        if let Err(error) = replacement.to_swap() {
            self.abandon_replacing(replacement);
            return Err(error);
        }
        Ok(true)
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

    /// The second step: replaces the segments. Returns `false`, and discards the new files, if the
    /// old segments have changed since the first step.
    ///
    /// An error makes the log unusable; opening it again finishes the replacement.
    pub fn finish_replacing(
        &mut self,
        replacement: &Replacement,
        now: Millis,
    ) -> Result<bool, Error> {
        self.check_usable()?;
        let index = match self.find_old_segments(replacement) {
            Some(index) if self.replacing => index,
            _ => {
                self.abandon_replacing(replacement);
                return Ok(false);
            }
        };

        let exchanged = self.exchange(replacement, index, now);
        self.replacing = false;
        if let Err(error) = &exchanged {
            self.fail_after(error);
        }
        exchanged.map(|()| true)
    }

    /// Marks the old segments, which begin at `index`, as deleted, gives the new files their final
    /// names, and publishes the new segment.
    fn exchange(
        &mut self,
        replacement: &Replacement,
        index: usize,
        now: Millis,
    ) -> Result<(), Error> {
        let old = replacement.segments();
        // If a recent switch to compaction can still be undone, `vltava undo` needs the old
        // segments.
        if self.settings.undo.as_ref().is_some_and(|undo| undo.keeps_compacted) {
            self.keep_for_undo(old);
        }

        let mut deleted_paths = Vec::new();
        for segment in old {
            deleted_paths.extend(segment.mark_deleted()?);
        }
        replacement.to_segment()?;
        debug_assert!(self.replacing, "segments were swapped without `begin_replacing`");

        let mut segments = self.view.segments().to_vec();
        segments.splice(index..index + old.len(), [replacement.segment()]);
        self.view.replace_segments(segments);

        // The new segment has the first one's base offset, so only that snapshot is still of use.
        deleted_paths.extend(self.delete_snapshots(old.get(1..).unwrap_or_default())?);
        self.unsynced.names_changed();
        let due = now.saturating_add(self.settings.file_delete_delay_ms);
        self.deletions.push(Deletion { due, paths: deleted_paths });
        Ok(())
    }

    /// Renames the producers' snapshots at the beginnings of the `removed` segments to `.deleted`,
    /// and returns their new paths.
    fn delete_snapshots(
        &mut self,
        removed: &[Arc<Segment>],
    ) -> Result<Vec<std::path::PathBuf>, Error> {
        let dir = self.dir();
        let mut paths = Vec::new();
        for base_offset in removed.iter().map(|segment| segment.base_offset()) {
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
