//! Checks records as they are read for a client, so that no reader gets bytes that were damaged on the disk.
//!
//! A fetch only finds out where its batches are. They are read when they are sent or copied, a piece at a time, and
//! checked in that buffer. The socket gets that buffer, or the very pages that it was filled from.
//!
//! The length of a response is sent before its records, so damage that shows then can only end the connection. It also
//! makes the segment *suspect*, and reads of a suspect segment are checked at once. The client that asks again gets the
//! records before the damage, then `CORRUPT_MESSAGE`, and the node's log names the file and the byte. Threads that may
//! wait for the disk check at once, unless they only prefetch. Kafka leaves the crc to the consumer, which stops at the
//! damage for good.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use crate::encryption::is_encrypted;
use crate::files::{File, page_cache};
use crate::names;
use crate::scan::{Bad, Found, Scanner};
use crate::segment::Segment;
use vltava_protocol::error::Error;
use vltava_protocol::types::Offset;
use vltava_runtime::system::Loan;

/// The size from which a piece takes no further batch. It stays in the processor's cache until it is sent.
pub const PIECE_BYTES: usize = 256 << 10;
/// The most that a serving thread checks at once.
const SERVING_BYTES_MAX: u64 = 2 << 20;

/// The point where the valid batches of a checked byte range end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ValidEnd {
    /// The byte position after the valid batches.
    pub(super) end: u64,
    /// The offset after the valid batches.
    pub(super) next_offset: Offset,
}

/// What the reads of a segment have met.
#[derive(Debug, Default)]
pub(super) struct Findings {
    is_suspect: AtomicBool,
    has_transactions: AtomicBool,
    /// The bytes whose batches were last searched for transactions.
    searched: Mutex<Range<u64>>,
}

impl Findings {
    pub(super) fn is_suspect(&self) -> bool {
        self.is_suspect.load(Ordering::Acquire)
    }

    pub(super) fn has_transactions(&self) -> bool {
        self.has_transactions.load(Ordering::Acquire)
    }

    /// For a truncation, after which other batches take the positions.
    pub(super) fn forget_search(&self) {
        *self.searched.lock() = 0..0;
    }

    pub(super) fn note(&self, found: &Found) {
        if found.header.is_transactional() && !self.has_transactions() {
            self.has_transactions.store(true, Ordering::Release);
        }
    }
}

/// The segment that a run of batches is in.
#[derive(Debug)]
pub(super) struct Origin {
    pub(super) segment: Arc<Segment>,
    /// The batches' last offsets must be in this range.
    pub(super) offsets: Range<Offset>,
    /// Counts the segment's file against the node's limit.
    pub(super) _hold: Arc<()>,
}

impl Origin {
    /// Reads the first whole batches of `range` into `buffer`, until they have `room` bytes, and returns their length.
    /// `InvalidData` says that they must not be served, and that another read of the log gives the right answer.
    pub(super) fn read(
        &self,
        file: &dyn File,
        range: Range<u64>,
        room: usize,
        buffer: &mut Vec<u8>,
        loan: Option<&mut dyn Loan>,
    ) -> io::Result<usize> {
        let segment = &*self.segment;
        let mut check = Check { segment, file, to: range.end, offsets: &self.offsets, sound: None };
        let (end, bad) = check.piece(range.start, room, buffer, loan)?;
        let Some(why) = bad else { return Ok((end - range.start) as usize) };
        let path = segment.path(names::LOG);
        let text = format!("{} must be read again from byte {end}: {why}", path.display());
        Err(io::Error::new(io::ErrorKind::InvalidData, text))
    }
}

impl Segment {
    /// Notes whether the batches in `bytes` have transactions, by their headers. Later readers need not look again.
    pub(super) fn look_for_transactions(self: &Arc<Self>, bytes: Range<u64>) -> io::Result<()> {
        let known = self.findings.searched.lock().clone();
        let known = if (known.start..=known.end).contains(&bytes.start) {
            known
        } else {
            bytes.start..bytes.start
        };
        if known.end >= bytes.end {
            return Ok(());
        }
        if bytes.end - known.end > SERVING_BYTES_MAX {
            page_cache::may_wait()?;
        }
        let file = self.file()?;
        let mut scanner = Scanner::headers(&*file, known.end, bytes.end, self.base_offset());
        loop {
            match scanner.next_header() {
                Ok(Some(found)) => self.findings.note(&found),
                Ok(None) => break,
                Err(Bad::Io(error)) => return Err(error),
                // The reader will not get past the damage.
                Err(_) => return Ok(()),
            }
        }
        *self.findings.searched.lock() = known.start..bytes.end;
        Ok(())
    }

    /// Checks the batches from byte `from` to `to`, whose last offsets must be in `offsets`. None if all are valid;
    /// otherwise the end of the batches before the damage. Errors: `Io`; `Corrupt` if the first batch is damaged.
    pub(super) fn verify(
        self: &Arc<Self>,
        mut from: u64,
        to: u64,
        offsets: &Range<Offset>,
    ) -> Result<Option<ValidEnd>, Error> {
        if to - from > SERVING_BYTES_MAX {
            page_cache::may_wait()?;
        }
        let file = self.file()?;
        let mut buffer = Vec::new();
        let mut check = Check { segment: self, file: &*file, to, offsets, sound: None };
        while from < to {
            let piece = check.piece(from, PIECE_BYTES, &mut buffer, None);
            match piece.map_err(|error| Error::io(self.path(names::LOG).display())(error))? {
                (end, None) => from = end,
                // Serve the batches before the damage; only a reader of the following records gets the error.
                (end, Some(bad)) => {
                    return check.sound.map(Some).ok_or_else(|| self.corrupt(end, &bad));
                }
            }
        }
        Ok(None)
    }
}

/// The check of the batches up to byte `to`.
struct Check<'a> {
    segment: &'a Segment,
    file: &'a dyn File,
    to: u64,
    offsets: &'a Range<Offset>,
    /// The last valid batch.
    sound: Option<ValidEnd>,
}

impl Check<'_> {
    /// Checks the batches that begin in the `room` bytes at `from`, and leaves them in `buffer`. Returns the end of the
    /// valid ones, and the error after them.
    ///
    /// A batch's offset is not covered by its crc. It is valid if the next batch continues it; otherwise neither of the
    /// two is.
    fn piece(
        &mut self,
        from: u64,
        room: usize,
        buffer: &mut Vec<u8>,
        loan: Option<&mut dyn Loan>,
    ) -> io::Result<(u64, Option<Bad>)> {
        // A truncation lowers the size before it publishes the new end, and cuts the file after that.
        let size = self.segment.size().max(self.to);
        let stop = self.to.min(from + room as u64);
        let scanner = Scanner::batches(self.file, from, size, self.segment.base_offset());
        let mut scanner =
            scanner.stopping_at(stop).keeping_in(std::mem::take(buffer), loan.map(|it| it as _));
        let mut end = from;
        let mut candidate = None::<ValidEnd>;
        let bad = loop {
            let next = scanner.next_header();
            if let (Some(believed), false) = (candidate.take(), matches!(next, Err(Bad::Order(_))))
            {
                end = believed.end;
                self.sound = Some(believed);
            }
            match next {
                Err(Bad::Io(error)) => return Err(error),
                _ if end >= stop => break None,
                Ok(None) => break None,
                Ok(Some(found)) => match self.batch(&mut scanner, &found) {
                    Ok(next) => candidate = Some(next),
                    Err(Bad::Io(error)) => return Err(error),
                    Err(bad) => break Some(bad),
                },
                Err(bad) => break Some(bad),
            }
        };
        if bad.is_some() {
            self.segment.findings.is_suspect.store(true, Ordering::Release);
        }
        *buffer = scanner.into_buffer();
        Ok((end, bad))
    }

    fn batch(&self, scanner: &mut Scanner<'_>, found: &Found) -> Result<ValidEnd, Bad> {
        let last = found.header.last_offset();
        if !self.offsets.contains(&last) {
            return Err(Bad::Order(found.header.base_offset));
        }
        if last.saturating_sub(self.segment.base_offset()) > Offset::from(i32::MAX) {
            return Err(Bad::Order(last));
        }
        if found.end() > self.to {
            return Err(Bad::Short);
        }
        scanner.batch(found)?.check_crc()?;
        self.segment.findings.note(found);
        if is_encrypted(&found.header) {
            // Mark the log as encrypted, or it would serve the encrypted bytes if its key file is lost.
            self.segment.place().data_keys.found();
        }
        Ok(ValidEnd { end: found.end(), next_offset: found.header.next_offset() })
    }
}
