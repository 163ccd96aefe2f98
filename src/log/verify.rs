//! Checks records before they are served, so that no reader gets bytes that were damaged on the disk.
//!
//! A thread that may wait for the disk checks all that it reads. Serving threads do so within the budget of
//! [`crate::trust`]. Beyond it they pass trusted records on unread, and leave cold ones to the blocking pool. Either
//! way, the records are then sent by `sendfile`.
//!
//! Kafka leaves the crc to the consumer, which then stops at the damage for good. Here a reader gets the records before
//! the damage, then `CORRUPT_MESSAGE`, and the node's log names the file and the byte for the operator.

use std::ops::Range;
use std::sync::Arc;

use crate::encryption::is_encrypted;
use crate::files::page_cache;
use crate::names;
use crate::scan::{Bad, Found, Scanner};
use crate::segment::Segment;
use vltava_protocol::error::Error;
use vltava_protocol::types::Offset;

/// The point where the valid batches of a checked byte range end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ValidEnd {
    /// The byte position after the valid batches.
    pub(super) end: u64,
    /// The offset after the valid batches.
    pub(super) next_offset: Offset,
}

impl Segment {
    /// Checks the batches from byte `from` to `to`, whose last offsets must be in `offsets`. None if all are valid;
    /// otherwise the end of the batches before the damage. Errors: `Io`; `Corrupt` if the first batch is damaged.
    pub(super) fn verify(
        self: &Arc<Self>,
        from: u64,
        to: u64,
        offsets: &Range<Offset>,
    ) -> Result<Option<ValidEnd>, Error> {
        let verified = self.verified();
        if page_cache::is_cached_only() && !self.place().cache.budget.take(to - from) {
            if verified.trusts(from, to) {
                return Ok(None);
            }
            page_cache::may_wait()?;
        }
        let mut sound = None;
        let (end, bad) = self.check_crcs(from, to, offsets, &mut sound)?;
        if bad.is_some() {
            verified.forget(self.size());
        }
        verified.note(from, end);
        // Serve the batches before the damage; only a reader of the following records gets the error.
        bad.map(|bad| sound.ok_or_else(|| self.corrupt(end, &bad))).transpose()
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
        offsets: &Range<Offset>,
        sound: &mut Option<ValidEnd>,
    ) -> Result<(u64, Option<Bad>), Error> {
        let file = self.file()?;
        // A truncation lowers the size before it publishes the new end, and cuts the file after that.
        let size = self.size().max(to);
        let mut scanner = Scanner::batches(&*file, from, size, self.base_offset()).stopping_at(to);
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
                Ok(Some(found)) if !offsets.contains(&found.header.last_offset()) => {
                    Bad::Order(found.header.base_offset)
                }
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
            self.verified().note_transaction();
        }
        if is_encrypted(&found.header) {
            // Mark the log as encrypted, or it would serve the encrypted bytes if its key file is lost.
            self.place().data_keys.found();
        }
        Ok(ValidEnd { end: found.end(), next_offset: found.header.next_offset() })
    }
}
