//! Appends as a follower: the batches have their offsets and epochs already. No batch is refused because of its
//! producer, since the leader has checked that.

use bytes::Bytes;

use crate::Log;
use crate::append::{Appended, PendingAppend, Size};
use crate::encryption::is_encrypted;
use crate::epochs::Epochs;
use crate::producers::Origin;
use crate::reference::counted_size;
use vltava_protocol::error::{ApiError, Error, ErrorCode};
use vltava_protocol::types::{LeaderEpoch, Millis, NONE, Offset};
use vltava_protocol::wire::records::{BatchHeader, NO_TIMESTAMP, RecordsError, split};

impl Log {
    /// Appends batches that have their offsets and epochs already: from a leader, or from the
    /// quorum itself. Syncs them if the flush settings ask for it.
    ///
    /// Stops at a batch with an epoch above `leader_epoch_max` (−1: no limit), whose leader is not
    /// known yet. Returns `None` if no batch was appended.
    ///
    /// # Errors
    /// `CORRUPT_MESSAGE` or `INVALID_RECORD` for a bad batch, and `OFFSET_OUT_OF_RANGE` if the
    /// batches do not continue the log.
    pub fn append_as_follower(
        &mut self,
        records: &Bytes,
        leader_epoch_max: LeaderEpoch,
        now: Millis,
    ) -> Result<Option<Appended>, Error> {
        let appended = self.append_unsynced(records, leader_epoch_max, now)?;
        if appended.is_some() && self.is_flush_due(now) {
            self.flush(self.log_end_offset(), now)?;
        }
        Ok(appended)
    }

    /// Appends a leader's batches, which have their offsets and epochs already, without syncing
    /// them. A sync that is due is left to the caller.
    ///
    /// Stops at a batch with an epoch above `leader_epoch_max` (−1: no limit). Returns `None` if no
    /// batch was appended. The errors are those of [`Log::append_as_follower`].
    pub fn append_unsynced(
        &mut self,
        records: &Bytes,
        leader_epoch_max: LeaderEpoch,
        now: Millis,
    ) -> Result<Option<Appended>, Error> {
        self.check_usable()?;

        // If the log is empty, note when it begins to copy, and under which leader epoch.
        if self.active.segment.size() == 0 && self.size() == 0 {
            self.first_copy = Some((leader_epoch_max, now));
        }
        // If the leader is new, note from which offset on the batches come from it. By that,
        // `Log::open_before_leader` tells whether an open transaction began under an earlier one.
        if self.followed_epoch != leader_epoch_max {
            self.followed_from = self.log_end_offset();
        }

        // The buffer's memory is borrowed from the thread for this call, so idle logs hold none.
        self.buffer.take_spare();
        // If a batch is refused, the buffered batches are dropped. Those that a roll has written
        // already stay in the log, and the leader continues after them.
        let outcome = self.buffer_batches(records, leader_epoch_max, now).and_then(|base_offset| {
            self.commit_buffer(now)?;
            Ok(base_offset)
        });
        let last_offset = self.buffer.next_offset - 1;
        self.buffer.recycle();

        // Staged batches are left over only after an error; drop them from the producers' state.
        self.producers.drop_staged();
        if outcome.is_err() {
            // An epoch is stored before its first batch, which may now be missing.
            self.drop_unwritten_epochs();
        }

        let Some(base_offset) = outcome? else { return Ok(None) };
        self.followed_epoch = leader_epoch_max;
        Ok(Some(Appended {
            base_offset,
            last_offset,
            append_time: NO_TIMESTAMP,
            log_start_offset: self.log_start_offset(),
            duplicate: false,
        }))
    }

    /// The epoch of the leader that has sent the last batches since the log was opened; −1 if none has.
    pub const fn followed_epoch(&self) -> LeaderEpoch {
        self.followed_epoch
    }

    /// The first offset of the oldest open transaction, unless its records have come from the leader of `leader_epoch`.
    pub fn open_before_leader(&self, leader_epoch: LeaderEpoch) -> Option<Offset> {
        let first = self.producers.first_open_offset()?;
        (self.followed_epoch != leader_epoch || first < self.followed_from).then_some(first)
    }

    /// Makes the follower ask its leader for the records that are missing before its log start, if
    /// it `may_copy` the whole log again.
    ///
    /// Only the first call in an epoch counts: after an ordinary fetch the leader may take the
    /// replica to be in sync.
    pub const fn ask_for_start(&mut self, leader_epoch: LeaderEpoch, may_copy: bool) {
        if self.start_question.0 != leader_epoch {
            self.start_question = (leader_epoch, may_copy);
        }
    }

    /// Returns the first missing offset before the log start, while the follower asks for it.
    pub fn asked_start(&self) -> Option<Offset> {
        let missing = self.view.missing_start()?;
        let (_, is_asking) = self.start_question;
        is_asking.then_some(missing.start)
    }

    /// Records that the leader has answered.
    pub const fn stop_asking_for_start(&mut self) {
        self.start_question.1 = false;
    }

    /// The leader epoch and the time of the first append to the empty log, unless it was cut or opened since.
    pub const fn first_copy(&self) -> Option<(LeaderEpoch, Millis)> {
        self.first_copy
    }

    /// The greatest age that a leader's record after the end of this log can have. Timestamps may be ahead of the
    /// leader's clock as far as the topic allows.
    pub fn age_of_next(&self, now: Millis) -> Millis {
        let segments = self.view.segments();
        let last = segments.iter().rfind(|segment| segment.size() > 0);
        let newest = last.and_then(|last| last.newest().ok()).map_or(0, |newest| newest.timestamp);
        now.saturating_sub(newest).saturating_add(self.settings.timestamp_after_max_ms)
    }

    /// Adopts the leader epochs of the log that this one is a complete copy of. The batches of a compacted log do not
    /// show where an epoch began, and a leader that assumes too late a start lets a follower keep records of the
    /// previous epoch.
    ///
    /// # Errors
    /// If the leader epoch file cannot be written.
    pub fn adopt_epochs(&mut self, adopted: Epochs) -> Result<(), Error> {
        let before = self.view.epochs();
        if adopted == before {
            return Ok(());
        }
        self.change_epochs(|epochs| *epochs = adopted);
        self.store_epochs().inspect_err(|_| self.change_epochs(|epochs| *epochs = before))
    }

    /// Checks a leader's batches and adds them to the buffer, up to the first batch with an epoch
    /// above `epoch_max`. Returns the offset of the first batch, or `None` if none was added.
    fn buffer_batches(
        &mut self,
        records: &Bytes,
        epoch_max: LeaderEpoch,
        now: Millis,
    ) -> Result<Option<Offset>, Error> {
        self.begin_buffer()?;
        let refuse = |error: RecordsError| ApiError::new(error.code(), error.to_string());
        let mut first_offset = None;
        let mut position = 0;

        for batch in split(records) {
            let batch = batch.map_err(refuse)?;
            batch.check_crc().map_err(refuse)?;
            let header = *batch.header();
            if is_encrypted(&header) {
                // The batch is encrypted with the leader's own data key, which this node does not have.
                let text = "the leader sent a batch in its encrypted on-disk form";
                return Err(ApiError::new(ErrorCode::CorruptMessage, text).into());
            }
            if epoch_max != NONE && header.partition_leader_epoch > epoch_max {
                break;
            }
            if header.base_offset < self.buffer.next_offset || header.last_offset_delta < 0 {
                let text = format!(
                    "a batch at offset {} does not continue the log at offset {}",
                    header.base_offset, self.buffer.next_offset
                );
                return Err(ApiError::new(ErrorCode::OffsetOutOfRange, text).into());
            }

            // A mirror (a topic that copies one of another cluster) keeps the epochs of the
            // source's batches. Its leader has a higher epoch, which the log may have recorded
            // without any records. Such an epoch must go before a batch of a lower one can follow.
            if first_offset.is_none()
                && (0..self.latest_epoch).contains(&header.partition_leader_epoch)
            {
                self.drop_epochs_without_records()?;
            }

            // Roll a new segment if the batch does not fit into the active one.
            self.make_room(&header, batch.bytes(), now)?;
            self.assign_epoch(header.partition_leader_epoch, header.base_offset)?;
            if header.has_producer_id() {
                // Update the producer's state. `stage` takes an append, but does not check
                // replicated batches, so an empty append is enough to tell it their origin.
                let append = PendingAppend::new(Bytes::new(), Origin::Replication);
                self.stage(&append, &header, batch.bytes())?;
            }
            first_offset.get_or_insert(header.base_offset);
            let stamps_append_time = false;
            self.buffer.push(&header, records, position, stamps_append_time);
            position += header.size_in_bytes();
        }
        Ok(first_offset)
    }

    /// Removes the epochs that begin at the log end. If their file cannot be written, they stay.
    fn drop_epochs_without_records(&mut self) -> Result<(), Error> {
        let before = self.view.epochs();
        let end = self.log_end_offset();
        if self.change_epochs(|epochs| epochs.truncate_from_end(end)) {
            self.store_epochs().inspect_err(|_| self.change_epochs(|epochs| *epochs = before))?;
        }
        Ok(())
    }

    /// Rolls a new segment if the batch does not fit, after writing the batches buffered before it.
    fn make_room(&mut self, header: &BatchHeader, batch: &[u8], now: Millis) -> Result<(), Error> {
        let batch_count = 1;
        let size = Size {
            bytes: counted_size(header, batch) + self.buffer.overhead(batch_count),
            max_timestamp: header.max_timestamp,
            offsets: Offset::from(header.last_offset_delta) + 1,
        };

        if self.should_roll(&size, header.base_offset, now) {
            self.commit_buffer(now)?;
            self.buffer.clear();
            // Offsets that the leader has skipped belong to the new segment, because a gap between
            // two segments looks like lost records. The exception is a gap that is too wide for the
            // 32-bit relative offsets of one segment.
            let is_far = header.last_offset() - self.log_end_offset() > Offset::from(i32::MAX);
            let new_base_offset = is_far.then_some(header.base_offset);
            self.roll(new_base_offset, now)?;
            self.begin_buffer()?;
            self.buffer.next_offset = header.base_offset;
        }
        Ok(())
    }
}
