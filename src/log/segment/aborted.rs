//! The aborted transactions of a segment, from their index file, or from the batches if that file may be wrong.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Segment;
use crate::names;
use crate::producers::{Marker, Producers, marker, snapshot};
use crate::scan::{Bad, Found, Scanner};
use crate::txn_index::{AbortedTxn, Evidence};
use vltava_protocol::error::Error;
use vltava_protocol::types::Offset;

impl Segment {
    /// The transactions aborted in this segment, if they are available without waiting.
    pub(crate) fn known_aborted(&self) -> Option<Arc<Vec<AbortedTxn>>> {
        self.aborted.known()
    }

    /// The transactions that were aborted in this segment, by the offsets of their markers. The first call may read the
    /// whole segment; the writer goes on meanwhile.
    pub(crate) fn aborted(self: &Arc<Self>) -> Result<Arc<Vec<AbortedTxn>>, Error> {
        if let Some(known) = self.known_aborted() {
            return Ok(known);
        }
        let _comparing = self.comparing.lock();
        self.load_aborted()?;
        loop {
            let truncations = match self.aborted.checked() {
                Ok(entries) => return Ok(entries),
                Err(truncations) => truncations,
            };
            let mut evidence = self.find_aborted(false)?;
            if !self.aborted.agrees_with(&evidence) {
                // Scan again with crc checks, so that damaged batches cannot override the index file.
                evidence = self.find_aborted(true)?;
            }
            // The name of a removed segment's file may belong to its compacted successor.
            let _renaming = self.renaming.lock();
            let path = (!self.is_deleted()).then(|| self.path(names::TXN_INDEX));
            self.aborted.correct(&*self.place.files, path.as_deref(), truncations, &evidence);
        }
    }

    /// Makes the first reader check the batches even if there is no index file, because it may be lost.
    pub(crate) fn suspect_aborted(&self) -> io::Result<()> {
        let log = self.path(names::LOG);
        let path = self.path(names::TXN_INDEX);
        self.aborted.load(Some(&self.read_beside(&log, &path)?.unwrap_or_default()));
        Ok(())
    }

    /// Makes the next reader check the batches of this closed segment if it has no index file. Never waits.
    pub(crate) fn suspect_no_file(&self) {
        self.aborted.suspect();
    }

    /// Whether the segment may have aborted transactions that only [`Segment::suspect_no_file`] would bring to light.
    pub(crate) fn may_hide_aborted(&self) -> bool {
        !self.findings.has_transactions() && self.aborted.may_be_assumed()
    }

    /// Makes the next reader compare the aborted transactions of this new segment with its batches.
    pub(crate) fn uncheck_aborted(&self) {
        self.aborted.uncheck();
    }

    /// Whether a transaction that began below `offset` is still open at the segment's end, as far as scanned.
    pub(crate) fn leaves_open_below(&self, offset: Offset) -> bool {
        self.first_open.load(Ordering::Acquire) < offset
    }

    /// Reads the segment's index of aborted transactions, unless it is loaded.
    fn load_aborted(&self) -> io::Result<()> {
        if !self.aborted.is_loaded() {
            // The paths are taken in this order so that a rename in between is noticed.
            let log = self.path(names::LOG);
            let path = self.path(names::TXN_INDEX);
            self.aborted.load(self.read_beside(&log, &path)?.as_deref());
        }
        Ok(())
    }

    /// Reads `path`, a sibling of the records file `log`. None if it does not exist, and was not just renamed with the
    /// records or their directory.
    pub(crate) fn read_beside(&self, log: &Path, path: &Path) -> io::Result<Option<Vec<u8>>> {
        match self.place.files.read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.place.files.len(log)?;
                if self.path(names::LOG) == log { Ok(None) } else { Err(error) }
            }
            read => read.map(Some),
        }
    }

    /// The producers at the beginning of the segment; none if its snapshot is missing or damaged.
    pub(crate) fn first_producers(&self) -> io::Result<Option<Producers>> {
        let log = self.path(names::LOG);
        let path = log.with_file_name(names::file(self.base_offset, names::SNAPSHOT));
        let known = self.read_beside(&log, &path)?.and_then(|bytes| snapshot::decode(&bytes).ok());
        let is_known = known.is_some() || self.base_offset == 0;
        let mut producers = Producers::default();
        known.into_iter().flatten().for_each(|(id, entry)| producers.load(id, entry));
        Ok(is_known.then_some(producers))
    }

    /// The aborted transactions according to the batches before the first damaged one. Only with `checks` are their
    /// crcs checked. An error of the disk is no evidence.
    fn find_aborted(self: &Arc<Self>, checks: bool) -> io::Result<Evidence> {
        let producers = self.first_producers()?;
        let mut evidence = Evidence { knows_beginning: producers.is_some(), ..Evidence::default() };
        let mut producers = producers.unwrap_or_default();
        let file = self.file()?;
        let mut scanner = if checks {
            Scanner::batches(&*file, 0, self.size(), self.base_offset)
        } else {
            Scanner::headers(&*file, 0, self.size(), self.base_offset)
        };
        let mut before_last = 0;
        loop {
            let (found, marker) = match next_batch(&mut scanner, checks) {
                Ok(Some(next)) => next,
                Ok(None) => {
                    // Treat all markers as committed, or transactions that have ended would count as open.
                    producers.high_watermark_moved(Offset::MAX);
                    let first_open = producers.first_unstable_offset().unwrap_or(Offset::MAX);
                    self.first_open.store(first_open, Ordering::Release);
                    return Ok(Evidence { is_complete: true, ..evidence });
                }
                Err(Bad::Io(error)) => return Err(error),
                // No crc covers an offset, so the previous batch's offset may be the wrong one.
                Err(Bad::Order(_)) => {
                    evidence.entries.retain(|entry| entry.last_offset < before_last);
                    return Ok(Evidence { until: before_last, ..evidence });
                }
                Err(_) => return Ok(evidence),
            };
            before_last = std::mem::replace(&mut evidence.until, found.header.next_offset());
            if found.header.has_producer_id()
                && let Some((txn, stable)) = producers.replay(&found.header, marker)
            {
                evidence.entries.extend(AbortedTxn::of(&txn, stable));
            }
        }
    }

    /// Adds an aborted transaction, before the size of the segment includes its marker.
    pub(crate) fn append_aborted(&self, entry: AbortedTxn) -> io::Result<()> {
        self.load_aborted()?;
        self.aborted.append(&*self.place.files, &self.path(names::TXN_INDEX), entry)
    }

    /// Replaces the aborted transactions that ended at `offset` or later by `new`.
    pub(crate) fn replace_aborted(&self, offset: Offset, new: &[AbortedTxn]) -> io::Result<()> {
        self.load_aborted()?;
        let from = (offset, offset <= self.base_offset);
        self.aborted.replace_from(&*self.place.files, &self.path(names::TXN_INDEX), from, new)
    }

    /// Makes the next sync include the index of aborted transactions.
    pub(crate) fn doubt_aborted(&self) {
        self.aborted.doubt();
    }

    pub(crate) fn sync_aborted(&self) -> io::Result<()> {
        self.aborted.sync(&*self.place.files, || self.path(names::TXN_INDEX))
    }
}

/// The next batch, and its marker if it is one.
fn next_batch(
    scanner: &mut Scanner<'_>,
    checks: bool,
) -> Result<Option<(Found, Option<Marker>)>, Bad> {
    let Some(found) = scanner.next_header()? else { return Ok(None) };
    if !checks && !found.header.is_control() {
        return Ok(Some((found, None)));
    }
    let batch = scanner.batch(&found)?;
    if checks {
        batch.check_crc()?;
    }
    Ok(Some((found, if found.header.is_control() { marker(&batch) } else { None })))
}
