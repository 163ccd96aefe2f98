//! The aborted transactions of a segment, from their index file, or from the batches if that file may be wrong.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Segment;
use crate::names;
use crate::producers::{Marker, Producers, marker, snapshot};
use crate::scan::{LocatedBatch, ScanError, Scanner};
use crate::txn_index::{AbortedTxn, Evidence};
use vltava_protocol::error::Error;
use vltava_protocol::types::Offset;

impl Segment {
    /// The transactions aborted in this segment, if they are available without waiting.
    pub(crate) fn known_aborted(&self) -> Option<Arc<Vec<AbortedTxn>>> {
        self.aborted.known()
    }

    /// The transactions that were aborted in this segment, by the offsets of their markers.
    ///
    /// The first call compares the index file with the batches, and so may read the whole segment.
    /// The writer goes on meanwhile; if it truncates the segment, the comparison is repeated.
    pub(crate) fn aborted(self: &Arc<Self>) -> Result<Arc<Vec<AbortedTxn>>, Error> {
        if let Some(entries) = self.known_aborted() {
            return Ok(entries);
        }

        // One reader compares for all. The loop ends when the entries are known to be right.
        let _comparing = self.comparing.lock();
        self.load_aborted()?;
        loop {
            let truncations = match self.aborted.checked() {
                Ok(entries) => return Ok(entries),
                // This is no failure: the entries are still unchecked. The count of truncations
                // will tell whether the segment was cut during the scan.
                Err(truncations) => truncations,
            };

            // Scan the batches for aborted transactions, at first by their headers alone.
            let checks_crcs = false;
            let mut evidence = self.find_aborted(checks_crcs)?;
            if !self.aborted.agrees_with(&evidence) {
                // Scan again with crc checks, so that damaged batches cannot override the index file.
                let checks_crcs = true;
                evidence = self.find_aborted(checks_crcs)?;
            }

            // `correct` makes the entries agree with the scan and marks them as checked, unless the
            // segment was truncated meanwhile. A deleted segment's index is corrected only in
            // memory: the name of its file may belong to its compacted successor by now.
            let _renaming = self.renaming.lock();
            let path = if self.is_deleted() { None } else { Some(self.path(names::TXN_INDEX)) };
            self.aborted.correct(&*self.place.files, path.as_deref(), truncations, &evidence);
        }
    }

    /// Makes the first reader check the batches even if there is no index file, because it may be lost.
    pub(crate) fn distrust_txn_index(&self) -> io::Result<()> {
        let log = self.path(names::LOG);
        let path = self.path(names::TXN_INDEX);
        self.aborted.load(Some(&self.read_beside(&log, &path)?.unwrap_or_default()));
        Ok(())
    }

    /// Makes the next reader check the batches of this closed segment if it has no index file. Never waits.
    pub(crate) fn verify_missing_txn_index(&self) {
        self.aborted.suspect();
    }

    /// Whether the segment may have aborted transactions that only
    /// [`Segment::verify_missing_txn_index`] would bring to light.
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
    pub(crate) fn producers_at_start(&self) -> io::Result<Option<Producers>> {
        let log = self.path(names::LOG);
        let path = log.with_file_name(names::file(self.base_offset, names::SNAPSHOT));
        let entries =
            self.read_beside(&log, &path)?.and_then(|bytes| snapshot::decode(&bytes).ok());
        let Some(entries) = entries else {
            // The log's very first segment needs no snapshot.
            return Ok((self.base_offset == 0).then(Producers::default));
        };

        let mut producers = Producers::default();
        for (id, entry) in entries {
            producers.load(id, entry);
        }
        Ok(Some(producers))
    }

    /// Scans the batches up to the first damaged one, and returns the transactions that they abort.
    /// Without `checks_crcs`, only headers and markers are read. An error of the disk is no
    /// evidence, and fails the scan.
    fn find_aborted(self: &Arc<Self>, checks_crcs: bool) -> io::Result<Evidence> {
        // A transaction may have begun in an earlier segment, which only the producers' snapshot
        // shows.
        let producers = self.producers_at_start()?;
        let mut evidence = Evidence { knows_beginning: producers.is_some(), ..Evidence::default() };
        let mut producers = producers.unwrap_or_default();

        let file = self.file()?;
        let mut scanner = if checks_crcs {
            Scanner::batches(&*file, 0, self.size(), self.base_offset)
        } else {
            Scanner::headers(&*file, 0, self.size(), self.base_offset)
        };

        // The offset up to which the evidence holds if the last batch that was read proves to be
        // wrong.
        let mut end_before_last = 0;
        loop {
            let (located, marker) = match next_batch(&mut scanner, checks_crcs) {
                Ok(Some(next)) => next,
                Ok(None) => {
                    // The scan is complete. As a side effect, note in the segment where the oldest
                    // transaction begins that is still open at its end. For that, treat all markers
                    // as replicated, or transactions that have ended would count as open.
                    producers.high_watermark_moved(Offset::MAX);
                    let first_open = producers.first_unstable_offset().unwrap_or(Offset::MAX);
                    self.first_open.store(first_open, Ordering::Release);
                    return Ok(Evidence { is_complete: true, ..evidence });
                }
                Err(ScanError::Io(error)) => return Err(error),
                // No crc covers an offset, so the previous batch's offset may be the wrong one.
                Err(ScanError::Order(_)) => {
                    evidence.entries.retain(|entry| entry.last_offset < end_before_last);
                    return Ok(Evidence { until: end_before_last, ..evidence });
                }
                // Other damage ends the scan, and the evidence so far holds.
                Err(_) => return Ok(evidence),
            };

            end_before_last = evidence.until;
            evidence.until = located.header.next_offset();
            if located.header.has_producer_id()
                && let Some((txn, last_stable_offset)) = producers.replay(&located.header, marker)
            {
                evidence.entries.extend(AbortedTxn::from_completed(&txn, last_stable_offset));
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
        let replaces_all = offset <= self.base_offset;
        self.aborted.replace_from(
            &*self.place.files,
            &self.path(names::TXN_INDEX),
            offset,
            replaces_all,
            new,
        )
    }

    /// Makes the next sync include the index of aborted transactions.
    pub(crate) fn mark_aborted_unsynced(&self) {
        self.aborted.mark_unsynced();
    }

    pub(crate) fn sync_aborted(&self) -> io::Result<()> {
        self.aborted.sync(&*self.place.files, || self.path(names::TXN_INDEX))
    }
}

/// The next batch, and its marker if it is one.
fn next_batch(
    scanner: &mut Scanner<'_>,
    checks_crcs: bool,
) -> Result<Option<(LocatedBatch, Option<Marker>)>, ScanError> {
    let Some(located) = scanner.next_header()? else { return Ok(None) };
    if !checks_crcs && !located.header.is_control() {
        return Ok(Some((located, None)));
    }
    let batch = scanner.batch(&located)?;
    if checks_crcs {
        batch.check_crc()?;
    }
    Ok(Some((located, if located.header.is_control() { marker(&batch) } else { None })))
}
