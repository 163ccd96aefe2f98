//! Periodic maintenance of a log's data keys: removes those of deleted segments, and rewraps the others with the
//! topic's current master key.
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

impl KeysTask {
    /// Prepares the task for a log with these segments; `waiting` are those whose files await removal. None if there is
    /// nothing to do.
    pub(crate) fn prepare(
        place: &Arc<Place>,
        segments: Arc<Vec<Arc<Segment>>>,
        waiting: &BTreeSet<Offset>,
        master: Option<Arc<str>>,
    ) -> Result<Option<Self>, Error> {
        if !place.data_keys.in_use() {
            return Ok(None);
        }
        let table = place.table()?;
        let is_there = |base: Offset| {
            segments.binary_search_by_key(&base, |segment| segment.base_offset()).is_ok()
        };
        let is_doubled = |line: &Line| {
            table.lines.iter().any(|one| one.base_offset == line.base_offset && one.id != line.id)
        };
        let may_go = |line: &&Line| {
            let is_free = line.claim.strong_count() == 0 && !waiting.contains(&line.base_offset);
            is_free && (!is_there(line.base_offset) || is_doubled(line) || master.is_none())
        };
        // The newest key stays as long as the log is to be encrypted: it names the master key if the setting is lost.
        let older = table.lines.iter().rev().skip(usize::from(master.is_some()));
        let candidates: Vec<_> =
            older.filter(may_go).map(|line| (line.base_offset, line.id)).collect();
        let is_old = |line: &Line| master.as_ref().is_some_and(|master| *master != line.master);
        let has_work = !candidates.is_empty() || table.lines.iter().any(is_old);
        drop(table);
        Ok(has_work.then(|| Self { place: place.clone(), segments, candidates, master }))
    }

    /// Runs the task.
    pub fn run(&self) -> Result<(), Error> {
        let mut gone = Vec::new();
        for (base_offset, id) in &self.candidates {
            let at = self.segments.binary_search_by_key(base_offset, |one| one.base_offset());
            let is_gone = match at.ok().and_then(|at| self.segments.get(at)) {
                // If the first batch is damaged, it does not tell which key the other batches need, so the key stays.
                Some(segment) => {
                    segment.data_key_id()? != Some(*id) && segment.has_valid_first_batch()?
                }
                None => true,
            };
            if is_gone {
                gone.push(*id);
            }
        }
        let mut table = self.place.table()?;
        let before = table.changes;
        if !gone.is_empty() {
            table.lines.retain(|line| !gone.contains(&line.id));
            table.open.retain(|id, _| !gone.contains(id));
            table.changes += 1;
        }
        self.rewrap(&mut table);
        if table.changes == before {
            return Ok(());
        }
        if table.lines.is_empty() && table.others.is_empty() {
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
            let names = (&*line.master, &**master);
            if let Ok(wrapped) = keys.masters.rewrap(names, (&context, &context), &line.wrapped) {
                line.wrapped = wrapped;
                line.master = master.clone();
                count += 1;
            }
        }
        if count > 0 {
            table.changes += 1;
            table.open.clear();
            let partition = &keys.partition;
            tracing::info!(%partition, master = %master, count, "rewrapped data keys with a new master key");
        }
    }
}
