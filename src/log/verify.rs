//! Checks records before they are served for the first time, and remembers the valid parts of each segment. Records
//! that the disk has damaged are never served.
//!
//! Records that were appended by this process, or checked by recovery, need no check. A segment that was found on the
//! disk is cold up to its end at that time: each part is checked when it is first read. For everything else the check
//! costs one atomic load.
//!
//! Kafka sends the file unchecked with `sendfile` and leaves the crc to the consumer, which then stops at the damage
//! for good. Here a reader gets the records before the damage, then `CORRUPT_MESSAGE`, and the node's log names the
//! file and the byte for the operator.
//!
//! The first reader of an unchecked byte range waits for its check, which runs on the blocking pool.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::encryption::is_encrypted;
use crate::files::page_cache;
use crate::names;
use crate::scan::{Bad, Found, Scanner};
use crate::segment::Segment;
use vltava_protocol::error::Error;
use vltava_protocol::types::Offset;

/// The byte ranges of a segment that are known to be intact.
#[derive(Debug)]
pub(super) struct Verified {
    /// The end of the bytes that were found on the disk; 0 once all of them are checked.
    cold_end: AtomicU64,
    /// The checked byte ranges below `cold_end`, in order and without overlap.
    checked: Mutex<Vec<(u64, u64)>>,
    /// Whether a check has met a batch of a transaction.
    has_transactions: AtomicBool,
}

impl Verified {
    /// The state of a segment found on disk, whose first `cold_end` bytes are unchecked.
    pub(super) fn cold(cold_end: u64) -> Self {
        Self {
            cold_end: AtomicU64::new(cold_end),
            checked: Mutex::default(),
            has_transactions: false.into(),
        }
    }

    /// Whether the checked byte ranges contain transactional records.
    pub(super) fn has_transactions(&self) -> bool {
        self.has_transactions.load(Ordering::Acquire)
    }

    /// Whether there are unchecked bytes.
    pub(super) fn is_cold(&self) -> bool {
        self.cold_end.load(Ordering::Acquire) > 0
    }

    /// Marks the bytes from `from` to `to`, which are whole batches, as valid.
    pub(super) fn note(&self, from: u64, to: u64) {
        let cold_end = self.cold_end.load(Ordering::Acquire);
        if from >= to || from >= cold_end {
            return;
        }
        let mut checked = self.checked.lock();
        let first = checked.partition_point(|part| part.1 < from);
        let behind = checked.partition_point(|part| part.0 <= to);
        // Merge the checked ranges that touch or overlap the new one.
        let joined = checked.drain(first..behind);
        let (from, to) =
            joined.fold((from, to), |(from, to), part| (from.min(part.0), to.max(part.1)));
        if from == 0 && to >= cold_end {
            self.cold_end.store(0, Ordering::Release);
            *checked = Vec::new();
        } else {
            checked.insert(first, (from, to));
            debug_assert!(
                checked.windows(2).all(|pair| pair[0].1 < pair[1].0),
                "adjacent checked ranges must be merged"
            );
        }
    }

    /// Forgets the checked ranges from byte `end` on, which is the new end of the file.
    pub(super) fn cut(&self, end: u64) {
        let mut checked = self.checked.lock();
        let cold_end = self.cold_end.load(Ordering::Acquire).min(end);
        checked.retain_mut(|part| {
            part.1 = part.1.min(end);
            part.0 < part.1
        });
        let all = checked.first().is_some_and(|first| *first == (0, cold_end));
        self.cold_end.store(if all { 0 } else { cold_end }, Ordering::Release);
    }

    /// The unchecked byte ranges between `from` and `to`.
    fn unchecked(&self, from: u64, to: u64) -> Vec<(u64, u64)> {
        let to = to.min(self.cold_end.load(Ordering::Acquire));
        let mut gaps = Vec::new();
        let mut at = from;
        for &(begin, end) in self.checked.lock().iter() {
            if begin >= to {
                break;
            }
            if begin > at {
                gaps.push((at, begin));
            }
            at = at.max(end);
        }
        if at < to {
            gaps.push((at, to));
        }
        gaps
    }
}

/// The point where the valid batches of a checked byte range end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ValidEnd {
    /// The byte position after the valid batches.
    pub(super) end: u64,
    /// The offset after the valid batches.
    pub(super) next_offset: Offset,
}

impl Segment {
    /// Checks the unchecked batches from byte `from` to `to`. None if all are valid; otherwise the end of the batches
    /// before the damage. Errors: `Io`; `Corrupt` if the first batch is damaged.
    pub(super) fn verify(self: &Arc<Self>, from: u64, to: u64) -> Result<Option<ValidEnd>, Error> {
        let verified = self.verified();
        if !verified.is_cold() {
            return Ok(None);
        }
        let mut sound = None;
        for (begin, end) in verified.unchecked(from, to) {
            page_cache::may_wait()?;
            let (up_to, bad) = self.check_crcs(begin, end, &mut sound)?;
            verified.note(begin, up_to);
            let Some(bad) = bad else { continue };
            if up_to == from {
                return Err(self.corrupt(up_to, &bad));
            }
            // Serve the batches before the damage; only a reader of the following records gets the error.
            let next_offset = match sound {
                Some(sound) if sound.end == up_to => sound.next_offset,
                _ => self.offset_behind(up_to)?,
            };
            return Ok(Some(ValidEnd { end: up_to, next_offset }));
        }
        Ok(None)
    }

    /// Checks the crc of each batch. Returns the end of the valid ones and the error after them. `sound` becomes the
    /// last valid batch.
    ///
    /// A batch's offset is not covered by its crc. It is valid if the next batch continues it; otherwise neither of the
    /// two is.
    fn check_crcs(
        self: &Arc<Self>,
        from: u64,
        to: u64,
        sound: &mut Option<ValidEnd>,
    ) -> Result<(u64, Option<Bad>), Error> {
        let file = self.file()?;
        let mut scanner = Scanner::batches(&*file, from, self.size(), self.base_offset());
        let (mut end, mut candidate) = (from, None::<ValidEnd>);
        loop {
            let next = scanner.next_header();
            if let (Some(believed), false) = (candidate.take(), matches!(next, Err(Bad::Order(_))))
            {
                (end, *sound) = (believed.end, Some(believed));
            }
            let bad = match next {
                Ok(None) => return Ok((end, None)),
                Ok(Some(found)) if found.position >= to => return Ok((end, None)),
                Ok(Some(found)) => match self.check_crc(&mut scanner, &found) {
                    Ok(next) => {
                        candidate = Some(next);
                        continue;
                    }
                    Err(bad) => bad,
                },
                Err(bad) => bad,
            };
            return match bad {
                Bad::Io(error) => Err(Error::io(self.path(names::LOG).display())(error)),
                _ if end >= to => Ok((end, None)),
                bad => Ok((end, Some(bad))),
            };
        }
    }

    fn check_crc(&self, scanner: &mut Scanner<'_>, found: &Found) -> Result<ValidEnd, Bad> {
        if found.header.last_offset().saturating_sub(self.base_offset()) > Offset::from(i32::MAX) {
            return Err(Bad::Order(found.header.last_offset()));
        }
        scanner.batch(found)?.check_crc()?;
        if found.header.is_transactional() {
            self.verified().has_transactions.store(true, Ordering::Release);
        }
        if is_encrypted(&found.header) {
            // Mark the log as encrypted, or it would serve the encrypted bytes if its key file is lost.
            self.place().data_keys.found();
        }
        Ok(ValidEnd { end: found.end(), next_offset: found.header.next_offset() })
    }

    /// The offset after the batches that end at byte `end`.
    fn offset_behind(self: &Arc<Self>, end: u64) -> Result<Offset, Error> {
        let last = self.last_before(0, end)?;
        Ok(last.map_or(self.base_offset(), |last| last.header.next_offset()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_joined_until_all_is_checked() {
        let verified = Verified::cold(100);
        assert_eq!(verified.unchecked(10, 200), [(10, 100)]);
        verified.note(10, 30);
        verified.note(50, 60);
        assert_eq!(verified.unchecked(0, 70), [(0, 10), (30, 50), (60, 70)]);
        verified.note(30, 50);
        assert_eq!(verified.unchecked(20, 60), []);
        assert_eq!(verified.checked.lock().as_slice(), [(10, 60)]);
        verified.note(0, 5);
        verified.note(55, 120);
        assert_eq!(verified.unchecked(0, 100), [(5, 10)]);
        assert!(verified.is_cold());
        verified.note(4, 11);
        assert!(!verified.is_cold() && verified.unchecked(0, 100).is_empty());
        let verified = Verified::cold(100);
        verified.note(0, 60);
        verified.note(80, 90);
        verified.cut(85);
        assert_eq!(verified.unchecked(0, 200), [(60, 80)]);
        verified.cut(50);
        assert!(!verified.is_cold());
        assert!(!Verified::cold(0).is_cold());
    }
}
