//! Appends as a leader: the batches of many producers in one write.
//!
//! A batch's crc does not cover its offset and leader epoch. So a batch gets them in a copy of its header, and its body
//! is written from the memory in which it was received. The batches were checked before; their records are not read
//! here.
//!
//! Each write has three steps: `measure` (do the records end with a whole batch, do they fit),
//! `add_to_buffer` (assign offsets, epoch and timestamp; stage the producers' state), and the write
//! itself (module `commit`). A *staged* change is tentative: it takes effect when the write has
//! succeeded. So a rejection in the second step changes nothing.

use bytes::Bytes;

use crate::Log;
use crate::producers::{
    AppendedBatch, Beginning, Candidate, Guard, Origin, Staged, VerificationGuard, Verifications,
    marker,
};
use crate::reference::counted_size;
use vltava_protocol::error::{ApiError, Error, ErrorCode};
use vltava_protocol::types::{LeaderEpoch, Millis, Offset};
use vltava_protocol::wire::records::{Batch, BatchHeader, NO_TIMESTAMP, TimestampType, split};

/// One append of one producer, which is written together with others.
#[derive(Debug)]
pub struct PendingAppend {
    /// Whole, checked batches. All of them are appended, or none.
    pub records: Bytes,
    /// The source of the records.
    pub origin: Origin,
    /// Whether an earlier batch of the producer may have been refused, and may come again.
    pub may_overtake: bool,
    /// The verification guard that allows the append to begin a transaction.
    pub verification_guard: VerificationGuard,
    /// The transaction version of a request with markers; otherwise 0.
    pub transaction_version: i16,
    /// The result of the append; none until it has been tried.
    pub result: Option<Result<Appended, ApiError>>,
}

impl PendingAppend {
    /// An append of `records` by `origin`.
    pub const fn new(records: Bytes, origin: Origin) -> Self {
        Self {
            records,
            origin,
            may_overtake: false,
            verification_guard: VerificationGuard::Waived,
            transaction_version: 0,
            result: None,
        }
    }
}

/// The offsets and time that an append got in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The offset of the first record.
    pub base_offset: Offset,
    /// The offset of the last record.
    pub last_offset: Offset,
    /// The time of the append, if the topic uses `LogAppendTime`, and for a duplicate the time of its batch; otherwise
    /// −1.
    pub append_time: Millis,
    pub log_start_offset: Offset,
    /// Whether the records were in the log before, and were not appended again.
    pub duplicate: bool,
}

/// The effect of one call of `append_as_leader` on the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AppendSummary {
    /// Bytes written.
    pub bytes: u64,
    /// Whether a segment was closed, which should be synced.
    pub rolled: bool,
    /// The offset after the last record.
    pub log_end_offset: Offset,
}

/// The size of an append, for deciding whether it fits into the active segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Size {
    pub(super) bytes: u64,
    pub(super) max_timestamp: Millis,
    /// The number of offsets that the append takes.
    pub(super) offsets: Offset,
}

impl Log {
    /// Appends the records of many producers in order, with as few writes as the segments allow:
    /// usually one. Sets the `result` of each append.
    ///
    /// An error of the file system ends the call, and all appends that were not refused for another
    /// reason get `KAFKA_STORAGE_ERROR`. A full disk leaves the log as it was before; any other
    /// error makes it unusable. Nothing is synced: see [`Log::is_flush_due`].
    pub fn append_as_leader(
        &mut self,
        appends: &mut [PendingAppend],
        leader_epoch: LeaderEpoch,
        now: Millis,
    ) -> Result<AppendSummary, Error> {
        let mut summary = AppendSummary::default();
        // A gap is a range of records that was lost to damage on the disk. A follower would fetch
        // them again, but a leader has no replica to fetch from, so it goes on without them.
        self.accept_gap();

        // The buffer's memory is borrowed from the thread for this call, so idle logs hold none.
        self.buffer.take_spare();
        let outcome = self.append_all(appends, leader_epoch, now, &mut summary);
        self.buffer.recycle();

        // A missing master key of an encrypted log is no error of the disk: it fails only the
        // appends that were not tried, and `outcome` becomes `Ok`.
        let outcome = self.handle_missing_key(outcome, appends);
        if outcome.is_err() {
            // Fail the written appends too: after a failed sync their records may be lost.
            for append in appends.iter_mut() {
                if append.result.as_ref().is_none_or(Result::is_ok) {
                    append.result = Some(Err(ErrorCode::KafkaStorageError.into()));
                }
            }
        }

        summary.log_end_offset = self.log_end_offset();
        self.assert_invariants();
        outcome.map(|()| summary)
    }

    /// Handles the refusal of an encrypted log whose master key is missing: fails the appends that
    /// were not tried, and returns `Ok`, because the log stays usable. Any other `outcome` is
    /// returned unchanged.
    fn handle_missing_key(
        &mut self,
        outcome: Result<(), Error>,
        appends: &mut [PendingAppend],
    ) -> Result<(), Error> {
        let refusal = match outcome {
            Err(Error::Api(refusal)) if !self.is_failed() => refusal,
            outcome => {
                self.is_locked &= outcome.is_err();
                return outcome;
            }
        };

        // Logged only once: producers retry their appends, perhaps for hours.
        if !std::mem::replace(&mut self.is_locked, true) {
            tracing::error!(why = refusal.text(), "rejecting appends to an encrypted log");
        }
        for append in appends.iter_mut().filter(|append| append.result.is_none()) {
            append.result = Some(Err(refusal.clone()));
        }
        Ok(())
    }

    /// Begins to verify a transaction that may begin here: see [`crate::producers::Producers::verify`].
    pub fn verify(
        &mut self,
        beginning: &Beginning,
        now: Millis,
    ) -> Result<Option<Guard>, ApiError> {
        self.producers.verify(beginning, now)
    }

    /// Takes the pending transaction verifications, to hand them to the log that replaces this one.
    pub fn take_verifications(&mut self) -> Verifications {
        self.producers.take_verifications()
    }

    /// Takes over the pending transaction verifications of the log that this one replaces.
    pub fn resume_verifications(&mut self, verifications: Verifications) {
        self.producers.resume_verifications(verifications);
    }

    /// Buffers each of `appends` and writes the buffer, rolling the segment whenever the next
    /// append does not fit. An append that is refused gets its error, and the others go on.
    fn append_all(
        &mut self,
        appends: &mut [PendingAppend],
        leader_epoch: LeaderEpoch,
        now: Millis,
        summary: &mut AppendSummary,
    ) -> Result<(), Error> {
        self.check_usable()?;

        // A new leader epoch is stored in the file of leader epochs before its first batch is
        // written. If the process dies in between, the next start removes the epoch, which has no
        // records. In the other order the log could have batches of an epoch that the file lacks.
        self.assign_epoch(leader_epoch, self.log_end_offset())?;

        self.begin_buffer()?;
        for index in 0..appends.len() {
            let size = match self.measure(&appends[index].records) {
                Ok(size) => size,
                Err(error) => {
                    appends[index].result = Some(Err(error));
                    continue;
                }
            };

            // What is buffered so far belongs to the old segment, and is written before the roll.
            if self.should_roll(&size, self.buffer.next_offset, now) {
                self.write_buffer(appends, now, summary)?;
                self.roll(None, now)?;
                summary.rolled = true;
                self.begin_buffer()?;
            }

            // The append gets a successful result only once the buffer is written.
            match self.add_to_buffer(&appends[index], leader_epoch, now) {
                Ok(appended) => self.buffer.results.push((index, appended)),
                Err(error) => appends[index].result = Some(Err(error)),
            }
        }

        self.write_buffer(appends, now, summary)
    }

    /// Prepares the buffer for batches after the log's end. The first write after opening reads the details of the
    /// active segment here, so that opening a log need not.
    pub(super) fn begin_buffer(&mut self) -> Result<(), Error> {
        self.buffer.clear();
        self.buffer.next_offset = self.log_end_offset();
        if self.active.first_timestamp.is_none() && self.active.segment.size() > 0 {
            self.load_active()?;
        }
        self.buffer.index_bytes = self.active.segment.index_bytes();
        self.choose_data_key()
    }

    /// Loads the active segment's state from disk if it was not written to since the log was opened.
    pub(super) fn load_active(&mut self) -> Result<(), Error> {
        let segment = &self.active.segment;
        self.active.newest = segment.newest()?;
        let first = segment.locate(segment.base_offset(), segment.size())?;
        self.active.first_timestamp = first.map(|first| first.header.max_timestamp);
        self.load_encryption()
    }

    /// Parses the batch headers of an append into `buffer.parsed`, and returns the append's size.
    ///
    /// Fails if `records` does not consist of whole batches, or cannot fit into a segment.
    fn measure(&mut self, records: &Bytes) -> Result<Size, ApiError> {
        self.buffer.parsed.clear();
        let mut size =
            Size { bytes: records.len() as u64, max_timestamp: NO_TIMESTAMP, offsets: 0 };
        let mut batches = split(records);
        let mut counted_bytes = 0;
        for batch in &mut batches {
            let batch = batch.map_err(|error| ApiError::new(error.code(), error.to_string()))?;
            let header = *batch.header();
            counted_bytes += counted_size(&header, batch.bytes());
            if header.last_offset_delta < 0 {
                return Err(ErrorCode::InvalidRecord.into());
            }
            self.buffer.parsed.push(header);
            size.max_timestamp = size.max_timestamp.max(header.max_timestamp);
            size.offsets += Offset::from(header.last_offset_delta) + 1;
        }

        if batches.position() != records.len() || records.is_empty() {
            return Err(ApiError::new(
                ErrorCode::InvalidRecord,
                "the records do not end with a whole batch",
            ));
        }

        // The overhead is what encryption adds to the batches.
        let overhead = self.buffer.overhead(self.buffer.parsed.len());
        if size.bytes > u64::from(self.settings.segment_bytes)
            || size.bytes + overhead > i32::MAX as u64
        {
            let text = format!(
                "A batch of {} bytes does not fit into a segment of {}: segment.bytes is {}.",
                size.bytes, self.topic_partition, self.settings.segment_bytes
            );
            return Err(ApiError::new(ErrorCode::RecordListTooLarge, text));
        }

        Ok(Size { bytes: counted_bytes + overhead, ..size })
    }

    /// Assigns offsets to the append that was measured last, and adds its batches to the buffer.
    ///
    /// If a producer repeats a batch, nothing is added, and the result has the offsets that the
    /// batch got the first time.
    fn add_to_buffer(
        &mut self,
        append: &PendingAppend,
        leader_epoch: LeaderEpoch,
        now: Millis,
    ) -> Result<Appended, ApiError> {
        let uses_append_time = self.settings.log_append_time;
        // Taken out of the buffer so that `self` can be borrowed, and put back below for reuse.
        let mut headers = std::mem::take(&mut self.buffer.parsed);
        let mut next_offset = self.buffer.next_offset;
        for header in &mut headers {
            header.base_offset = next_offset;
            header.partition_leader_epoch = leader_epoch;
            if uses_append_time {
                header.set_timestamp_type(TimestampType::LogAppendTime);
                header.max_timestamp = now;
            }
            next_offset = header.next_offset();
        }

        // Check the batches against the producers' state, which needs the offsets just assigned.
        // An error is returned further down, after `headers` is put back.
        let duplicate_check = self.stage_all(append, &headers);
        let are_all_new = matches!(duplicate_check, Ok(None));
        let base_offset = self.buffer.next_offset;
        let log_start_offset = self.log_start_offset();
        if are_all_new {
            let mut position = 0;
            for header in &headers {
                self.buffer.push(header, &append.records, position, uses_append_time);
                position += header.size_in_bytes();
            }
        }

        // The producer is told the time of the append only if that time has replaced its own
        // timestamps (`message.timestamp.type=LogAppendTime`).
        let append_time = match headers.last() {
            Some(last) if last.timestamp_type() == TimestampType::LogAppendTime => {
                last.max_timestamp
            }
            _ => NO_TIMESTAMP,
        };
        self.buffer.parsed = headers;

        Ok(match duplicate_check? {
            Some(original) => Appended {
                base_offset: original.first_offset(),
                last_offset: original.last_offset,
                append_time: original.timestamp,
                log_start_offset,
                duplicate: true,
            },
            None => Appended {
                base_offset,
                last_offset: next_offset - 1,
                append_time,
                log_start_offset,
                duplicate: false,
            },
        })
    }

    /// Checks the batches that have a producer id against the producers' state, and stages their
    /// changes to it: those of all batches, or none if a batch is refused or is a duplicate.
    ///
    /// Returns the original of the first duplicate, or `None` if all batches are new.
    fn stage_all(
        &mut self,
        append: &PendingAppend,
        headers: &[BatchHeader],
    ) -> Result<Option<AppendedBatch>, ApiError> {
        if !headers.iter().any(BatchHeader::has_producer_id) {
            return Ok(None);
        }

        // `undo` below takes back everything that is staged after this point.
        self.producers.begin();
        let mut position = 0;
        for header in headers {
            let batch = append.records.get(position..).unwrap_or_default();
            position += header.size_in_bytes();
            if !header.has_producer_id() {
                continue;
            }

            // A retry is recognized by comparing it with the producer's latest batches. If the
            // producers' state was loaded from a snapshot, it may lack the earlier ones of these.
            // They are then read from the log first, so that no retry is appended a second time.
            if append.origin == Origin::Client {
                self.recall_batches(header);
            }
            let mut staged = self.stage(append, header, batch);
            let is_unexpected = match &staged {
                Ok(staged) => *staged != Staged::Fresh,
                Err(error) => error.code == ErrorCode::OutOfOrderSequenceNumber,
            };
            if is_unexpected
                && append.origin == Origin::Client
                && self.forget_restored_producer(header)
            {
                staged = self.stage(append, header, batch);
            }
            match staged {
                Ok(Staged::Fresh) => {}
                Ok(Staged::Duplicate(original)) => {
                    self.producers.roll_back();
                    return Ok(Some(original));
                }
                Err(error) => {
                    self.producers.roll_back();
                    return Err(self.unless_stored_earlier(header, error));
                }
            }
        }
        Ok(None)
    }

    /// Replaces a sequence error for a batch that the log has already, at offsets that it no longer
    /// remembers. Clients take `DUPLICATE_SEQUENCE_NUMBER` for a success, so the batch must be committed.
    fn unless_stored_earlier(&self, header: &BatchHeader, error: ApiError) -> ApiError {
        if error.code != ErrorCode::OutOfOrderSequenceNumber {
            return error;
        }
        match self.producers.repeats_older(header) {
            None => error,
            Some(end) if end <= self.view().high_watermark() => {
                ErrorCode::DuplicateSequenceNumber.into()
            }
            Some(_) => ErrorCode::NotEnoughReplicasAfterAppend.into(),
        }
    }

    /// Stages one batch in the producers' state. The log reads a record only if the batch is a transaction marker.
    pub(super) fn stage(
        &mut self,
        append: &PendingAppend,
        header: &BatchHeader,
        batch: &[u8],
    ) -> Result<Staged, ApiError> {
        let marker = if header.is_control() {
            Batch::parse(batch).ok().flatten().and_then(|batch| marker(&batch))
        } else {
            None
        };
        self.producers.stage(&Candidate {
            header,
            marker,
            transaction_version: append.transaction_version,
            verification_guard: append.verification_guard,
            origin: append.origin,
            may_overtake: append.may_overtake,
            restored_end: self.restored_end(),
            gaps_until: self.settings.gaps_until,
        })
    }

    /// Writes the buffer, and sets the results of its appends.
    fn write_buffer(
        &mut self,
        appends: &mut [PendingAppend],
        now: Millis,
        summary: &mut AppendSummary,
    ) -> Result<(), Error> {
        summary.bytes += self.buffer.bytes;
        self.commit_buffer(now)?;
        for (index, appended) in self.buffer.results.drain(..) {
            if let Some(append) = appends.get_mut(index) {
                append.result = Some(Ok(appended));
            }
        }
        self.buffer.clear();
        Ok(())
    }
}

/// Appends of `records` by `origin`, for one write.
pub fn pending(records: impl IntoIterator<Item = Bytes>, origin: Origin) -> Vec<PendingAppend> {
    records.into_iter().map(|records| PendingAppend::new(records, origin)).collect()
}
