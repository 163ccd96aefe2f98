//! The aborted transactions of a segment, from their index file. If that may be wrong, they follow from the batches.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::Segment;
use crate::error::Error;
use crate::log::files::Files;
use crate::log::names;
use crate::log::producers::{Producers, marker, snapshot};
use crate::log::scan::Scanner;
use crate::log::txn_index::{AbortedTxn, Truth};
use crate::types::Offset;

impl Segment {
    /// The transactions that were aborted in this segment, if they are in memory.
    pub fn known_aborted(&self) -> Option<Arc<Vec<AbortedTxn>>> {
        self.aborted.known()
    }

    /// The transactions that were aborted in this segment, by the offsets of their markers.
    pub fn aborted(self: &Arc<Self>) -> Result<Arc<Vec<AbortedTxn>>, Error> {
        if let Some(known) = self.known_aborted() {
            return Ok(known);
        }
        Ok(self.ask_aborted(|files, path, truth| self.aborted.entries(files, path, truth))?)
    }

    /// Calls `question` with the file of aborted transactions.
    fn ask_aborted<R>(
        self: &Arc<Self>,
        question: impl FnOnce(&dyn Files, &Path, Truth<'_>) -> io::Result<R>,
    ) -> io::Result<R> {
        // In this order, a rename in between is noticed.
        let (log, path) = (self.path(names::LOG), self.path(names::TXN_INDEX));
        question(&*self.place.files, &path, &|found| match found {
            Some(found) => self.true_aborted(found),
            None => self.check_name(&log).map(|()| None),
        })
    }

    /// Checks that the records are still at `log`. Then a missing file beside them does not exist, and was not just
    /// renamed with the others of a removed segment.
    fn check_name(&self, log: &Path) -> io::Result<()> {
        self.place.files.len(log)?;
        if self.path(names::LOG) == log { Ok(()) } else { Err(io::ErrorKind::NotFound.into()) }
    }

    /// The aborted transactions according to the batches, if these contradict the entries of the file. Damaged batches
    /// are not trusted more than the file.
    fn true_aborted(self: &Arc<Self>, found: &[AbortedTxn]) -> io::Result<Option<Vec<AbortedTxn>>> {
        let told = self.find_aborted(false)?;
        if told.as_deref().is_none_or(|told| told == found) {
            return Ok(told);
        }
        self.find_aborted(true)
    }

    /// The aborted transactions according to the batches, starting with the producers' snapshot of the segment. None if
    /// there is no snapshot, or if a batch is damaged and `sound` is set.
    fn find_aborted(self: &Arc<Self>, sound: bool) -> io::Result<Option<Vec<AbortedTxn>>> {
        let snapshot = self.place.dir().join(names::file(self.base_offset, names::SNAPSHOT));
        let known = match self.place.files.read(&snapshot) {
            Ok(bytes) => snapshot::decode(&bytes).ok(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        let mut producers = Producers::default();
        match known {
            Some(known) => known.into_iter().for_each(|(id, entry)| producers.load(id, entry)),
            None if self.base_offset > 0 => return Ok(None),
            None => {}
        }
        let file = self.file()?;
        let mut scanner = match sound {
            true => Scanner::batches(&*file, 0, self.size(), self.base_offset),
            false => Scanner::headers(&*file, 0, self.size(), self.base_offset),
        };
        let mut aborted = Vec::new();
        loop {
            let found = match scanner.next_header() {
                Ok(Some(found)) => found,
                Ok(None) => return Ok(Some(aborted)),
                Err(_) => return Ok(None),
            };
            let header = &found.header;
            let mut ended = None;
            if sound || header.is_control() {
                let Ok(batch) = scanner.batch(&found) else { return Ok(None) };
                if sound && batch.check_crc().is_err() {
                    return Ok(None);
                }
                ended = if header.is_control() { marker(&batch) } else { None };
            }
            if header.has_producer_id() {
                let ended = producers.replay(header, ended);
                aborted.extend(ended.and_then(|(txn, stable)| AbortedTxn::of(&txn, stable)));
            }
        }
    }

    /// Adds an aborted transaction.
    pub(in crate::log) fn append_aborted(self: &Arc<Self>, entry: AbortedTxn) -> io::Result<()> {
        self.ask_aborted(|files, path, truth| self.aborted.append(files, path, truth, entry))
    }

    /// Removes transactions that ended at `offset` or later.
    pub(in crate::log) fn truncate_aborted(self: &Arc<Self>, offset: Offset) -> io::Result<()> {
        self.ask_aborted(|files, path, truth| self.aborted.truncate(files, path, truth, offset))
    }

    /// Has the next sync include the aborted transactions.
    pub(in crate::log) fn doubt_aborted(&self) {
        self.aborted.doubt();
    }

    /// Syncs the aborted transactions.
    pub(in crate::log) fn sync_aborted(&self) -> io::Result<()> {
        self.aborted.sync(&*self.place.files, || self.path(names::TXN_INDEX))
    }
}
