//! Periodic maintenance of a log's data keys: removes those of deleted segments, and rewraps the others with the
//! topic's current master key.
//!
//! Each encrypted segment has a data key, which is one *line* of the log's key file. The key is
//! stored wrapped (encrypted) by a master key of the operator.
//!
//! The log's actor prepares the maintenance task, and any thread runs it. Keys created meanwhile are left alone.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{Line, Table};
use crate::files::remove_if_there;
use crate::segment::{Place, Segment};
use vltava_protocol::error::Error;
use vltava_protocol::types::Offset;

/// Removes the keys of segments that are gone, and wraps others with the topic's present master key. It runs on any
/// thread that may wait for the disk.
#[derive(Debug)]
pub struct KeysTask {
    place: Arc<Place>,
    segments: Arc<Vec<Arc<Segment>>>,
    /// The keys that may be removed, with the base offsets of their segments.
    candidates: Vec<(Offset, u32)>,
    /// The topic's master key.
    master: Option<Arc<str>>,
}

impl Table {
    /// Whether a second key exists for the segment of `line`.
    fn has_other_key_for_segment(&self, line: &Line) -> bool {
        self.lines.iter().any(|other| other.base_offset == line.base_offset && other.id != line.id)
    }
}

impl KeysTask {
    /// Prepares the task for a log with these `segments`, or returns `None` if there is nothing to
    /// do. `awaiting_removal` has the base offsets of deleted segments whose files await removal.
    /// `master` is the topic's master key, or `None` if its encryption is off.
    ///
    /// This only picks the *candidates*, the keys that may be unused. `run` reads their segments to
    /// find out.
    pub(crate) fn prepare(
        place: &Arc<Place>,
        segments: Arc<Vec<Arc<Segment>>>,
        awaiting_removal: &BTreeSet<Offset>,
        master: Option<Arc<str>>,
    ) -> Result<Option<Self>, Error> {
        if !place.data_keys.in_use() {
            return Ok(None);
        }

        let table = place.table()?;
        // The newest key stays as long as the log is to be encrypted: it names the master key if
        // the setting is lost.
        let protected_lines = if master.is_some() { 1 } else { 0 };
        let older_lines = table.lines.iter().rev().skip(protected_lines);
        let mut candidates = Vec::new();
        for line in older_lines {
            // A running compaction writes with this key, or a deleted segment may still be read
            // with it.
            if line.claim.strong_count() > 0 || awaiting_removal.contains(&line.base_offset) {
                continue;
            }

            // A key whose segment is gone is a candidate. A segment that is still there may have
            // been rewritten: with another key, or with none if the encryption is off. Only its
            // file can tell, so in these cases its key is a candidate too.
            let has_segment = segments
                .binary_search_by_key(&line.base_offset, |segment| segment.base_offset())
                .is_ok();
            if !has_segment || table.has_other_key_for_segment(line) || master.is_none() {
                candidates.push((line.base_offset, line.id));
            }
        }

        // There is also work if some key is still wrapped by an earlier master key.
        let has_work = !candidates.is_empty()
            || master
                .as_ref()
                .is_some_and(|master| table.lines.iter().any(|line| line.master != *master));
        drop(table);
        Ok(has_work.then(|| Self { place: place.clone(), segments, candidates, master }))
    }

    /// Removes the candidate keys that no segment uses, rewraps the remaining keys with the topic's
    /// master key, and stores the key file if that has changed anything.
    pub fn run(&self) -> Result<(), Error> {
        let mut unused = Vec::new();
        for (base_offset, id) in &self.candidates {
            let index =
                self.segments.binary_search_by_key(base_offset, |segment| segment.base_offset());
            let is_unused = match index.ok().and_then(|index| self.segments.get(index)) {
                // If the first batch is damaged, it does not tell which key the other batches need, so the key stays.
                Some(segment) => {
                    segment.data_key_id()? != Some(*id) && segment.has_valid_first_batch()?
                }
                // The segment is gone.
                None => true,
            };
            if is_unused {
                unused.push(*id);
            }
        }

        let mut table = self.place.table()?;
        let changes_before = table.changes;
        if !unused.is_empty() {
            table.lines.retain(|line| !unused.contains(&line.id));
            table.unwrapped.retain(|id, _| !unused.contains(id));
            table.changes += 1;
        }
        self.rewrap(&mut table);
        if table.changes == changes_before {
            return Ok(());
        }

        if table.lines.is_empty() && table.unreadable_lines.is_empty() {
            // No data keys are left: remove the key file, so that the log is read like an unencrypted one.
            remove_if_there(&*self.place.files, &self.place.keys_path())?;
            *table = Table { changes: table.changes + 1, ..Table::default() };
            self.place.data_keys.in_use.store(false, Ordering::Release);
            return Ok(());
        }
        drop(table);
        self.place.store_keys()
    }

    /// Rewraps data keys with the topic's current master key, where both the old and the new master key exist.
    fn rewrap(&self, table: &mut Table) {
        let Some(master) = &self.master else { return };
        let keys = &self.place.data_keys;
        let mut count = 0;
        for line in table.lines.iter_mut().filter(|line| line.master != *master) {
            let context = keys.context(line.base_offset, line.id);
            if let Ok(wrapped) =
                keys.masters.rewrap(&line.wrapped, &line.master, &context, master, &context)
            {
                line.wrapped = wrapped;
                line.master = master.clone();
                count += 1;
            }
        }

        if count > 0 {
            table.changes += 1;
            table.unwrapped.clear();
            let partition = &keys.partition;
            tracing::info!(%partition, master = %master, count, "rewrapped data keys with a new master key");
        }
    }
}
