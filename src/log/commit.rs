//! The last step of a leader's or a follower's append: writes the buffered batches with one
//! `pwritev`, updates the indexes and the producers' state, and then publishes the new log end to
//! readers. The batches were checked before, and their leader epochs are known.
//!
//! A full disk leaves the log unchanged. If the process dies during the write, a torn batch is left after the published
//! end. The next start truncates it; it was never acknowledged to a client.

use std::io;

use crate::Log;
use crate::files::File;
use crate::reserve::Reserve;
use crate::segment::Newest;
use crate::txn_index::AbortedTxn;
use vltava_protocol::error::{Error, is_disk_full, is_shortage};
use vltava_protocol::types::Millis;

impl Log {
    /// Writes the buffer, and only then publishes its batches to readers. Also counts the records
    /// towards the next flush.
    pub(super) fn commit_buffer(&mut self, now: Millis) -> Result<(), Error> {
        if self.buffer.batches.is_empty() {
            return Ok(());
        }
        debug_assert_eq!(
            self.buffer.slices().iter().map(|slice| slice.len() as u64).sum::<u64>(),
            self.buffer.bytes,
            "the slices must add up to the size of the buffered batches"
        );
        debug_assert!(
            self.buffer.next_offset > self.log_end_offset(),
            "a written buffer must advance the log end offset"
        );

        let position = match self.write_records(now) {
            Ok(position) => position,
            Err(error) => {
                // The write failed: no client learns of these batches, and their sequence numbers may be sent again.
                self.producers.drop_staged();
                return Err(error);
            }
        };
        // Keep a copy of these bytes in memory if they are about to be read: by waiting fetches, or
        // for the journal (the file that all logs share to make appends durable).
        if !self.view.waiters().is_empty() || self.uses_journal() {
            self.active.segment.keep_recent(position, &self.buffer.slices());
        }

        // If the indexes or the aborted transactions cannot be written now, memory and disk no
        // longer agree, so the log is marked as unusable.
        let published = self.publish_batches(position);
        if let Err(error) = &published {
            self.fail_after(error);
        }

        // `flush.ms` counts from the first unsynced record, and `flush.messages` counts offsets.
        if self.unflushed == 0 {
            self.last_flush = now;
        }
        let records = self.buffer.next_offset - self.log_end_offset();
        self.unflushed += records;
        published?;

        // Publish the log end last: a reader that sees it must find the bytes, indexes and producer state below it.
        self.publish_end(self.buffer.next_offset);
        Ok(())
    }

    /// Writes the buffer at the end of the active segment, and returns its position there. Two errors are retried once
    /// each: on a full disk all logs release their preallocated space, and at a file size limit a new segment is
    /// rolled.
    fn write_records(&mut self, now: Millis) -> Result<u64, Error> {
        let mut may_release = true;
        let mut may_roll = true;
        loop {
            let position = self.active.segment.size();
            let Err(error) = self.write_at(position)? else { return Ok(position) };

            if is_disk_full(&error) && std::mem::take(&mut may_release) {
                if self.place.release_reserves() {
                    continue;
                }
            } else if is_too_large(&error) && position > 0 && std::mem::take(&mut may_roll) {
                self.begin_next_segment(self.log_end_offset(), now)?;
                // Encrypted batches are left to their producers to retry: the new segment has its own key.
                if !self.buffer.is_encrypted() {
                    continue;
                }
            }
            return Err(self.append_error(error));
        }
    }

    fn append_error(&self, error: io::Error) -> Error {
        Error::io(format_args!("appending to {}", self.topic_partition))(error)
    }

    /// Tries once to write the buffer at `position` of the active segment.
    ///
    /// * `Ok(Ok(()))`: the buffer is written.
    /// * `Ok(Err(_))`: the write has failed, but the file is as it was, so it may be repeated.
    /// * `Err(_)`: the write has failed, and the log is marked as unusable.
    fn write_at(&mut self, position: u64) -> Result<io::Result<()>, Error> {
        let file = match self.active.segment.file() {
            // The process is short of a resource such as file descriptors; the log itself is
            // intact.
            Err(error) if is_shortage(&error) => return Ok(Err(error)),
            Err(error) => {
                self.fail();
                return Err(self.append_error(error));
            }
            Ok(file) => file,
        };

        // Preallocate the rest of the segment, if the topic sets `preallocate`.
        self.reserve(&*file);
        let written = {
            // Another log may release this segment's preallocated space, but not during a write.
            let _writing = self.active.reserve.as_ref().map(Reserve::lock);
            file.pwritev(&mut self.buffer.slices(), position)
        };
        let Err(error) = written else {
            self.active.segment.note_written();
            return Ok(Ok(()));
        };

        // Truncating the partial write restores the file. After any other error, or if the truncation fails as well,
        // the file's content is unknown.
        let restored = file.truncate(position);
        // A power failure could undo the truncation and bring the partial write back. The journal
        // (the file that all logs share to make appends durable) would not cover that, so have the
        // next flush sync this log's own files.
        self.unsynced.names_changed();
        if restored.is_ok() && (is_disk_full(&error) || is_too_large(&error)) {
            return Ok(Err(error));
        }
        let error = self.append_error(error);
        self.fail_after(&error);
        Err(error)
    }

    /// Preallocates the rest of the active segment if the topic sets `preallocate`, once for each segment.
    ///
    /// Without `preallocate` no space is reserved. It would gain nothing: on ext4, appends and syncs of 1 and 16 KiB
    /// take the same time either way, because the file system allocates at writeback. And it wastes space: a disk would
    /// be full with a third of it unused.
    fn reserve(&mut self, file: &dyn File) {
        if !self.settings.preallocate || self.active.reserve.is_some() {
            return;
        }

        let size = self.active.segment.size();
        let up_to = u64::from(self.settings.segment_bytes);
        // If preallocation fails, the write goes ahead and reports any lack of space itself. Truncate then, because
        // ext4 keeps the part of the allocation that fitted.
        let is_reserved = size < up_to
            && (file.allocate(size, up_to - size).is_ok() || file.truncate(size).is_err());
        let segment = is_reserved.then(|| self.active.segment.clone());
        self.active.reserve = Some(self.place.add_reserve(segment));
    }

    /// Adds the batches that were just written at `position` to the indexes and to the producers'
    /// state, and publishes the segment's new size.
    fn publish_batches(&mut self, mut position: u64) -> Result<(), Error> {
        // Taken out of the buffer for the loop, and put back after it.
        let batches = std::mem::take(&mut self.buffer.batches);
        let segment = self.active.segment.clone();
        let interval = u64::from(self.settings.index_interval_bytes);
        for header in &batches {
            if header.max_timestamp > self.active.newest.timestamp {
                self.active.newest =
                    Newest { timestamp: header.max_timestamp, offset: header.last_offset() };
            }
            // The segment's age, by which it is rolled, counts from its first batch.
            self.active.first_timestamp.get_or_insert(header.max_timestamp);
            // The indexes are sparse: one entry for each `index.interval.bytes`.
            if self.active.since_index > interval {
                segment.index(header.last_offset(), position, self.active.newest)?;
                self.active.since_index = 0;
            }
            let size = header.size_in_bytes() as u64;
            self.active.since_index += size;
            position += size;
        }
        self.buffer.batches = batches;
        segment.set_newest(self.active.newest);

        // Make the staged changes of the producers' state final. That yields the transactions that
        // these batches have completed, and each aborted one needs an entry in the `.txnindex`
        // file.
        let completed_transactions = self.producers.keep();
        for (txn, last_stable_offset) in &completed_transactions {
            let Some(aborted) = AbortedTxn::from_completed(txn, *last_stable_offset) else {
                continue;
            };
            segment.append_aborted(aborted)?;
            // The transaction index file may have just been created.
            self.unsynced.names_changed();
        }

        // Publish the size only after the index entries are added. A reader that checks the
        // transaction index against the batches expects an entry for each abort marker it can see.
        segment.set_size(position);
        // Tell readers where the oldest open transaction now begins.
        self.publish_unstable();
        Ok(())
    }
}

/// Whether the file has reached the limit of the process (`ulimit -f`) or of the file system.
fn is_too_large(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::FileTooLarge
}
