//! Reads one partition of a fetch from its view.
//!
//! `max_bytes` limits the whole response, and `partition_max_bytes` each partition. The first batch is sent whatever
//! its size (KIP-74), or a reader with a smaller limit would never get past it. Batches are never cut.
//!
//! Who reads decides where the visible records end. That is also the offset for which the fetch
//! waits:
//!
//! ```text
//! consumer                     high watermark
//! consumer, read_committed     last stable offset: before the first open transaction
//! follower                     end of the log
//! ```
//!
//! Other modules serve records that need the disk (`fetch_cold`), that are only in remote storage
//! (`fetch_remote`), or that belong to a diskless topic (`diskless::fetch`).

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::fetch_cold::{self, Loader};
use super::fetch_follower::{self, Follower};
use super::fetch_nearby;
use super::fetch_remote::Source;
use crate::api::context::Call;
use crate::api::diskless::fetch::REFERENCES_BYTES_MAX;
use crate::api::fetch_session::{Outcome, Wanted};
use crate::api::rope::{RESPONSE_COPY_BYTES_MAX, SLICE_COPY_BYTES_MAX};
use vltava_log::files::page_cache::cached_only;
use vltava_log::removals::Removals;
use vltava_log::view::{FetchData, PartitionView, ReadRange, RecordsSlice, decrypt};
use vltava_log::waiters::Watch;
use vltava_metrics::{PartitionCounts, ReplicationMetrics};
use vltava_protocol::error::{Error, ErrorCode};
use vltava_protocol::stream::Sent;
use vltava_protocol::types::{LeaderEpoch, NONE, Offset, TopicId};
use vltava_protocol::wire::messages::fetch::{
    AbortedTransaction, EpochEndOffset, LeaderIdAndEpoch, PartitionData,
};
use vltava_replicas::partition::replica::Replica;

/// The most bytes of decrypted records in one response, plus the last partition's batches. They stay in memory until
/// the client has read them.
const DECRYPTED_BYTES_MAX: usize = 4 << 20;
/// Up to this size, cached records are decrypted on the connection's thread.
const DECRYPTED_HERE_MAX: usize = 64 << 10;

/// The limits of one fetch.
#[derive(Clone, Debug)]
pub(in crate::api) struct Limits {
    /// For the whole response, in bytes: the least of the client's, the node's and a quota's limit.
    pub(in crate::api) max_bytes: usize,
    /// The fetch waits for so many bytes; 0 never waits.
    pub(in crate::api) min_bytes: usize,
    /// The longest time to wait for `min_bytes`.
    pub(in crate::api) max_wait: Duration,
    /// Whether records of open transactions are withheld, and aborted transactions listed.
    pub(in crate::api) read_committed: bool,
    /// The follower that reads; none for consumers.
    pub(in crate::api) follower: Option<Follower>,
    /// Whether the reader accepts records from a follower (KIP-392): consumers since version 11.
    pub(in crate::api) from_any_replica: bool,
    /// The rack in which a leader looks for a replica for this consumer.
    pub(in crate::api) rack: Option<Arc<str>>,
}

impl Limits {
    /// Whether the request is part of a follower's stream.
    pub(super) fn streams(&self) -> bool {
        self.follower.as_ref().is_some_and(Follower::streams)
    }

    /// The log offset up to which this reader may read, and on which it waits.
    pub(super) fn watch(&self) -> Watch {
        if self.follower.is_some() {
            Watch::LogEnd
        } else if self.read_committed {
            Watch::LastStable
        } else {
            Watch::HighWatermark
        }
    }
}

/// The space left in a fetch response.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::api) struct Room {
    /// The space left, in bytes; at most [`Limits::max_bytes`].
    pub(in crate::api) left: usize,
    /// Whether a larger first batch is sent all the same.
    pub(in crate::api) min_one: bool,
    /// Whether the records may come from the copy of the newest batches in memory. A reader's first
    /// read of a partition goes to the file, and so finds damage there.
    pub(in crate::api) from_memory: bool,
}

/// Whether a partition has more for its reader after one read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Remainder {
    /// Unknown: the next request must read the partition again.
    Unknown,
    /// Nothing more until the partition sends a change notification.
    Nothing,
    /// The partition's log is being opened.
    Opening,
    /// The partition's records are being loaded from disk.
    Loading,
}

/// The result of reading one partition.
pub(in crate::api) struct Read {
    /// The response's fields, without the records.
    pub(in crate::api) data: PartitionData,
    /// The records, as byte ranges in files or in memory.
    pub(in crate::api) slices: Vec<RecordsSlice>,
    /// The offset after the records of a read of the local log; otherwise −1.
    pub(super) next_offset: Offset,
    /// The bytes that count towards `min_bytes`. A partition that has reached its limit counts as full: waiting would
    /// not bring more.
    pub(in crate::api) counted_bytes: usize,
    /// Whether there are later segments, so that the next fetch will find more at once.
    pub(in crate::api) is_behind: bool,
    /// The end of a gap without records that starts at the fetch offset; −1 unless a read of the local log found no
    /// record.
    pub(in crate::api) gap_end: Offset,
    /// The leader epoch in which the partition was read.
    pub(super) leader_epoch: LeaderEpoch,
    /// The end of the visible records that this read saw. Only records beyond it are new, even if
    /// the limits left some out. `None` if there is nothing to wait for.
    pub(in crate::api) visible_end: Option<Offset>,
    /// Whether the partition must be read again.
    pub(super) remainder: Remainder,
    /// The time until which a quota withholds the records.
    pub(in crate::api) withheld_until: Option<Instant>,
    /// The topic's metrics; none for errors that clients handle by themselves.
    pub(in crate::api) traffic: Option<Arc<PartitionCounts>>,
    /// Whether the leader waits for the follower's next fetch.
    pub(super) is_awaited: bool,
    /// Where the records are stored.
    pub(in crate::api) source: Source,
    /// The topic of the replica that a Fetch has read. Its name may belong to another topic by now.
    pub(in crate::api) topic: TopicId,
    /// In a stream: the position after the records.
    pub(super) sent: Option<Sent>,
    /// For a follower that lags: see [`PartitionView::complete_from`].
    pub(super) complete_from: Option<Offset>,
    /// What the leader has removed from its log: for a follower that lags, or that needs the
    /// reasons for the log's start.
    pub(super) removals: Option<Box<Removals>>,
}

impl Read {
    /// Builds a read result for tests.
    #[cfg(test)]
    pub(in crate::api) fn with_slices(data: PartitionData, slices: Vec<RecordsSlice>) -> Self {
        Self { slices, ..Self::without_records(data) }
    }

    /// The result for a partition that was not read yet.
    pub(super) fn blank(partition: i32) -> Self {
        Self::without_records(PartitionData { partition_index: partition, ..Default::default() })
    }

    fn without_records(data: PartitionData) -> Self {
        Self {
            data,
            slices: Vec::new(),
            next_offset: NONE.into(),
            counted_bytes: 0,
            is_behind: false,
            gap_end: NONE.into(),
            leader_epoch: NONE,
            visible_end: None,
            remainder: Remainder::Unknown,
            withheld_until: None,
            traffic: None,
            is_awaited: false,
            source: Source::Local,
            topic: TopicId::ZERO,
            sent: None,
            complete_from: None,
            removals: None,
        }
    }

    pub(in crate::api) fn failed(partition: i32, code: ErrorCode) -> Self {
        let data = PartitionData {
            partition_index: partition,
            error_code: code.code(),
            high_watermark: -1,
            ..Default::default()
        };
        Self::without_records(data)
    }

    /// A read result for a replica's error, with its metrics or with the leader that the client should ask.
    pub(super) fn refused(replica: &Replica, partition: i32, code: ErrorCode) -> Self {
        let mut read = Self::failed(partition, code);
        // As in Kafka, errors that clients handle by themselves do not count as failures.
        if matches!(code, ErrorCode::CorruptMessage | ErrorCode::UnknownServerError) {
            read.traffic = Some(replica.traffic().clone());
        }
        if matches!(code, ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch) {
            let leader_id = replica.leader();
            let leader_epoch = replica.leader_epoch();
            read.data.current_leader =
                LeaderIdAndEpoch { leader_id, leader_epoch, ..Default::default() };
        }
        read
    }

    /// Whether the records are references of a diskless topic, which a consumer cannot use.
    pub(super) fn has_references(&self, replica: &Replica, limits: &Limits) -> bool {
        !self.slices.is_empty() && limits.follower.is_none() && replica.is_diskless()
    }

    /// The size of the records.
    pub(in crate::api) fn bytes(&self) -> usize {
        self.slices.iter().map(|slice| slice.len).sum()
    }

    pub(in crate::api) fn error(&self) -> Option<ErrorCode> {
        if self.data.error_code == 0 {
            return None;
        }
        ErrorCode::from_code(self.data.error_code)
    }

    /// The current leader for the response; none unless the partition was refused because another node leads it.
    pub(in crate::api) fn leader(&mut self) -> Option<&mut LeaderIdAndEpoch> {
        let is_elsewhere = matches!(
            self.error(),
            Some(ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch)
        );
        is_elsewhere.then_some(&mut self.data.current_leader)
    }

    /// The records, as byte ranges in files.
    pub(in crate::api) fn slices(&self) -> &[RecordsSlice] {
        &self.slices
    }

    pub(in crate::api) const fn counted_bytes(&self) -> usize {
        self.counted_bytes
    }

    /// The aborted transactions among the records.
    pub(in crate::api) fn aborted_transactions(&self) -> &[AbortedTransaction] {
        self.data.aborted_transactions.as_deref().unwrap_or_default()
    }

    /// Updates the metrics for a reader that gets only `slices`.
    pub(in crate::api) fn count_part(&self, slices: &[RecordsSlice]) {
        if let Some(traffic) = &self.traffic {
            traffic.fetched(slices.iter().map(|slice| slice.len).sum());
        }
    }

    /// The leader's epoch and the end of its log at the time of a follower's read; none after an error or if the logs
    /// have diverged.
    pub(in crate::api) fn leader_end(&self) -> Option<(LeaderEpoch, Offset)> {
        self.visible_end.map(|end| (self.leader_epoch, end))
    }

    /// Whether the response must be sent without further waiting.
    pub(super) fn ends_wait(&self) -> bool {
        (self.is_urgent() && matches!(self.source, Source::Local))
            || self.is_behind
            || self.is_awaited
    }

    /// Whether the client must do something other than continue fetching: handle an error, truncate
    /// its log, or go to another replica.
    fn is_urgent(&self) -> bool {
        let data = &self.data;
        data.error_code != 0
            || data.diverging_epoch.end_offset >= 0
            || data.preferred_read_replica >= 0
    }

    /// The summary of this result that the fetch session remembers.
    pub(in crate::api) fn outcome(&self) -> Outcome {
        // A follower must also be told when a start that had no reason gets one.
        let explained_start = self.removals.as_ref().map(|removals| removals.explained_start);
        Outcome {
            error: self.is_urgent(),
            records_bytes: self.bytes(),
            high_watermark: self.data.high_watermark,
            log_start_offset: explained_start.unwrap_or(self.data.log_start_offset),
            is_known: self.remainder != Remainder::Opening,
            is_quiet: self.remainder == Remainder::Nothing,
            sent: if self.slices.is_empty() { None } else { self.sent },
        }
    }

    /// Updates the metrics, once the result is final. As in Kafka, records for followers count for `replication`, and
    /// not as the topic's traffic.
    pub(in crate::api) fn count(&self, replication: Option<&ReplicationMetrics>) {
        let Some(traffic) = &self.traffic else { return };
        if self.data.error_code != 0 {
            traffic.fetch_failed();
        } else if let Some(replication) = replication {
            traffic.fetched(0);
            replication.sent(self.bytes());
        } else {
            traffic.fetched(self.bytes());
        }
    }

    /// Reads a partition's local log, and replaces `self` by the result or the error. It works in
    /// place, because a `Read` is too large to be moved around cheaply.
    pub(super) async fn fill(
        &mut self,
        replica: &Arc<Replica>,
        wanted: &Wanted,
        limits: &Limits,
        room: Room,
        loader: Option<Loader<'_>>,
    ) {
        *self = Self::blank(wanted.partition);
        if let Err(code) = try_read(self, replica, wanted, limits, room, loader).await {
            *self = Self::refused(replica, wanted.partition, code);
        }
        if limits.follower.is_some() && !self.is_urgent() {
            fetch_follower::explain_start(replica, wanted, self);
        }
    }
}

/// Decrypts the encrypted records in `reads`. Once [`DECRYPTED_BYTES_MAX`] is reached, the
/// remaining partitions lose their records, and the client asks for them again.
pub(in crate::api) async fn decrypt_all(mut reads: Vec<Read>) -> Vec<Read> {
    let mut room = DECRYPTED_BYTES_MAX;
    for read in &mut reads {
        if !read.slices.iter().any(RecordsSlice::is_encrypted) {
            continue;
        }
        let bytes = read.bytes();
        let slices = std::mem::take(&mut read.slices);
        // The records have been taken out, so beyond the limit the partition is sent without any.
        if room == 0 {
            continue;
        }
        room = room.saturating_sub(bytes);

        // A few cached records are cheaper to decrypt here than to hand to another thread.
        let decrypted_here = if bytes <= DECRYPTED_HERE_MAX {
            cached_only(|| decrypt(slices.clone()))
        } else {
            None
        };
        let decrypted = match decrypted_here {
            Some(decrypted) => Ok(decrypted),
            None => vltava_runtime::blocking::spawn_blocking(|| decrypt(slices)).await,
        };

        match decrypted.unwrap_or_else(|_| Err(ErrorCode::UnknownServerError.into())) {
            Ok(slices) => read.slices = slices,
            Err(error) => {
                // This error means that Vault has not given the key. That is logged once elsewhere,
                // and must not be an error in the log for each retry of each client.
                if error.code() == ErrorCode::KafkaStorageError && matches!(error, Error::Api(_)) {
                    tracing::debug!(%error, "the log cannot be read");
                } else {
                    tracing::error!(%error, "the log cannot be read");
                }
                // The error is still counted in the topic's metrics (`traffic`).
                let traffic = read.traffic.take();
                *read = Read::failed(read.data.partition_index, error.code());
                read.traffic = traffic;
            }
        }
    }
    reads
}

/// Returns a result that sends the consumer to a replica in its rack, or `None` if it is served
/// here.
pub(super) fn refer_to_nearby_replica(
    call: &Call,
    replica: &Replica,
    wanted: &Wanted,
    limits: &Limits,
) -> Option<Read> {
    let rack = limits.rack.as_deref()?;
    // Errors are ignored here: the read that follows reports them.
    replica.check_reader(wanted.leader_epoch, false).ok()?;
    let preferred_read_replica =
        fetch_nearby::replica_in(call, replica, rack, wanted.fetch_offset)?;
    let view = replica.known_view()?;
    Some(Read::without_records(PartitionData {
        partition_index: wanted.partition,
        high_watermark: view.high_watermark(),
        last_stable_offset: view.last_stable_offset(),
        log_start_offset: replica.start_for_readers(),
        preferred_read_replica,
        ..Default::default()
    }))
}

/// Reads one partition from its local log. An error is part of the result.
pub(in crate::api) async fn read(
    replica: &Arc<Replica>,
    wanted: &Wanted,
    limits: &Limits,
    room: Room,
) -> Read {
    let mut read = Read::blank(wanted.partition);
    read.fill(replica, wanted, limits, room, None).await;
    read
}

/// Reads one partition into `read`, which must be blank. `wanted` is the request's entry for the
/// partition, and `room` is what is left of the response's size limit.
///
/// Like Kafka's `readRecords`, it checks the leader first, then whether the reader's log has
/// diverged, then the offset. With a `loader`, it does not wait for the disk, and `read.remainder`
/// tells that a load is under way.
async fn try_read(
    read: &mut Read,
    replica: &Arc<Replica>,
    wanted: &Wanted,
    limits: &Limits,
    room: Room,
    mut loader: Option<Loader<'_>>,
) -> Result<(), ErrorCode> {
    let leader_epoch = replica.check_reader(wanted.leader_epoch, limits.from_any_replica)?;
    let from = wanted.fetch_offset;
    // A consumer waits for the first record of a log without opening it.
    let known = if from == 0 && limits.follower.is_none() { replica.known_view() } else { None };
    let view = match known {
        None => fetch_cold::open(replica, &mut loader).await?,
        known => known,
    };
    let Some(view) = view else {
        read.remainder = Remainder::Opening;
        return Ok(());
    };

    fill_in_offsets(read, &view, from, limits);
    if view.missing_start().is_some() {
        hide_missing_start(read, replica, wanted, limits)?;
    }
    read.traffic = Some(replica.traffic().clone());
    if let Some(diverging) = find_divergence(wanted, &view)? {
        read.data.diverging_epoch = diverging;
        return Ok(());
    }

    // `up_to` is the end of the records that this reader may see: see the table in the header.
    let up_to = view.offset(limits.watch());
    read.data.aborted_transactions = limits.read_committed.then(Vec::new);
    read.leader_epoch = leader_epoch;
    read.visible_end = Some(up_to);
    // A shortcut for a reader at the end of the log, which is frequent: each response with records
    // is followed by such a request. A follower's stream cannot take it, because its position is
    // only noted after a real read.
    if from == up_to && from == view.log_end_offset() && !limits.streams() {
        read.remainder = Remainder::Nothing;
        read.next_offset = from;
        read.gap_end = from;
        return Ok(());
    }

    let max_bytes = partition_max_bytes(replica, &view, wanted, limits, room);
    let range = ReadRange { from, up_to, max_bytes, min_one: room.min_one };
    // Small slices are copied, but only at the start of a response, which bounds its memory.
    let response_bytes = limits.max_bytes - room.left;
    let copy_max = if response_bytes < RESPONSE_COPY_BYTES_MAX { SLICE_COPY_BYTES_MAX } else { 0 };
    // Try the latest batches that the log has in memory, and then the segment files.
    let recent = if room.from_memory && copy_max > 0 { view.read_recent(range) } else { None };
    let found = match recent {
        None => fetch_cold::read(replica, &view, range, copy_max, loader).await,
        recent => Ok(recent),
    };
    let found = match found {
        Ok(Some(found)) => found,
        Ok(None) => {
            read.remainder = Remainder::Loading;
            return Ok(());
        }
        Err(error) => return handle_read_error(read, replica, from, limits, error),
    };
    replica.check_holes(from..found.next_offset, limits.follower.is_some()).await?;
    if limits.read_committed {
        read.data.aborted_transactions = Some(list_aborted(replica, &found, from).await?);
    }

    note_progress(read, &view, &found, range, wanted);
    // In a stream, the next read goes on after these records without waiting for the follower.
    read.sent = limits.streams().then(|| stream_position(&view, found.next_offset));
    // Compaction leaves gaps in the offsets. A follower is told how far the log is compacted.
    if let Some(follower) = limits.follower
        && !found.is_empty()
    {
        follower.explain_gaps(replica, from, found.compacted_to, read);
    }
    read.slices = found.slices;
    Ok(())
}

/// For a log that lacks its oldest records: fails if the reader has to wait for a replica that has
/// them, and does not tell a consumer that they are gone.
fn hide_missing_start(
    read: &mut Read,
    replica: &Replica,
    wanted: &Wanted,
    limits: &Limits,
) -> Result<(), ErrorCode> {
    if limits.follower.is_none() {
        read.data.log_start_offset = replica.start_for_readers();
        return replica.check_start(wanted.fetch_offset);
    }

    // A follower that asks for its own missing records must learn that this log lacks them too.
    let asks_for_missing = wanted.fetch_offset < wanted.log_start_offset;
    if asks_for_missing { Ok(()) } else { replica.check_start_for_follower(wanted.fetch_offset) }
}

/// Puts the log's offsets into the response, which has them even if there are no records. `from` is
/// the fetch offset.
fn fill_in_offsets(read: &mut Read, view: &PartitionView, from: Offset, limits: &Limits) {
    read.data.high_watermark = match limits.follower {
        // If the log ends with a gap in its offsets, a follower in that gap is not told a high
        // watermark beyond its own end.
        Some(_) => view.high_watermark_for_follower(from),
        None => view.high_watermark(),
    };
    read.data.last_stable_offset = view.last_stable_offset();
    read.data.log_start_offset = view.log_start_offset();
}

/// Notes in `read` how much of `range` the records in `found` cover. From that the fetch decides
/// whether to wait, and whether to read the partition again.
fn note_progress(
    read: &mut Read,
    view: &PartitionView,
    found: &FetchData,
    range: ReadRange,
    wanted: &Wanted,
) {
    // `counted_bytes` is what the partition counts towards `min_bytes`. If a limit has cut off its
    // records, it counts as full: waiting would not bring more.
    let is_cut = found.next_offset < range.up_to;
    read.counted_bytes = if is_cut {
        found.len().max(usize::try_from(wanted.max_bytes).unwrap_or(0))
    } else {
        found.len()
    };

    // The reader is behind if later segments exist, so that its next fetch will find more at once.
    read.is_behind = is_cut
        && !found.slices.is_empty()
        && view.segments().last().is_some_and(|active| active.base_offset() > range.from);
    // A partition with nothing left is not read again until it changes.
    read.remainder =
        if found.is_empty() && !is_cut { Remainder::Nothing } else { Remainder::Unknown };
    // If there is no record, the offsets up to `gap_end` are known to have none.
    read.gap_end = if found.is_empty() { found.next_offset } else { NONE.into() };
    read.next_offset = found.next_offset;
}

/// The most bytes that one partition may add to the response.
fn partition_max_bytes(
    replica: &Replica,
    view: &PartitionView,
    wanted: &Wanted,
    limits: &Limits,
    room: Room,
) -> usize {
    let mut max_bytes = usize::try_from(wanted.max_bytes).unwrap_or(0).min(room.left);
    if limits.follower.is_none() && replica.is_diskless() {
        max_bytes = max_bytes.min(REFERENCES_BYTES_MAX);
    }
    // Each slice keeps a file open, so a node that is short of files sends no further partition.
    // `min_one` is set until the response has records, so every reader still advances.
    if !room.min_one && view.is_short_of_files() {
        max_bytes = 0;
    }
    max_bytes
}

/// The position of a stream whose records have been sent up to `end`.
fn stream_position(view: &PartitionView, end: Offset) -> Sent {
    Sent { end, epoch: view.epoch_for_offset(end - 1).unwrap_or(NONE) }
}

/// Completes the result for a partition whose local log cannot give the records at `from`.
///
/// If the records have moved to remote storage, or are damaged and may have a copy there, that is
/// noted in `read.source` for `fetch_remote`, and is no error. A follower does not read remote
/// records, and gets its error in `read`, beside the log's offsets. Other errors are returned.
fn handle_read_error(
    read: &mut Read,
    replica: &Replica,
    from: Offset,
    limits: &Limits,
    error: Error,
) -> Result<(), ErrorCode> {
    read.leader_epoch = NONE;
    match error.code() {
        code @ ErrorCode::OffsetMovedToTieredStorage if limits.follower.is_some() => {
            refuse_but_keep_offsets(read, code);
        }
        ErrorCode::OffsetMovedToTieredStorage => read.source = Source::Remote,
        ErrorCode::CorruptMessage if replica.is_tiered() => {
            read.source = Source::Damaged(Box::new(error))
        }
        ErrorCode::CorruptMessage => return Err(replica.report_damage(from, &error)),
        _ => return Err(log_error(replica, &error)),
    }
    Ok(())
}

/// Makes `read` a result like [`Read::failed`], but with the log's offsets that it has already.
fn refuse_but_keep_offsets(read: &mut Read, code: ErrorCode) {
    read.data.error_code = code.code();
    read.data.aborted_transactions = PartitionData::default().aborted_transactions;
    // There is nothing to wait for, nothing to count in the metrics, and no remote read to start.
    read.visible_end = None;
    read.traffic = None;
    read.source = Source::Local;
}

/// The aborted transactions among the records that were found from the offset `from` on.
async fn list_aborted(
    replica: &Replica,
    found: &FetchData,
    from: Offset,
) -> Result<Vec<AbortedTransaction>, ErrorCode> {
    if found.is_empty() {
        return Ok(Vec::new());
    }
    let aborted = match found.known_aborted_transactions(from) {
        Some(known) => known,
        // Use the blocking pool: an unverified transaction index is first compared with its batches, which is slow.
        None => {
            let found = found.clone();
            Box::pin(replica.device().run(move || found.aborted_transactions(from)))
                .await?
                .map_err(|error| log_error(replica, &error))?
        }
    };
    Ok(aborted.iter().map(aborted_transaction).collect())
}

pub(super) fn aborted_transaction(
    aborted: &vltava_log::txn_index::AbortedTxn,
) -> AbortedTransaction {
    AbortedTransaction {
        producer_id: aborted.producer_id,
        first_offset: aborted.first_offset,
        ..Default::default()
    }
}

/// Logs a read error, and returns its code. Two errors are not logged: an offset out of range is
/// the client's mistake, and a stuck disk is known already.
fn log_error(replica: &Replica, error: &Error) -> ErrorCode {
    let code = error.code();
    if code != ErrorCode::OffsetOutOfRange && !replica.device().is_stuck() {
        tracing::error!(partition = %replica.name, %error, "the log cannot be read");
    }
    code
}

/// Returns the point where the reader's log has diverged from this one, if it has (KIP-595).
pub(super) fn find_divergence(
    wanted: &Wanted,
    view: &PartitionView,
) -> Result<Option<EpochEndOffset>, ErrorCode> {
    if !wanted.has_last_fetched_epoch() {
        return Ok(None);
    }
    let Some((epoch, end_offset)) = view.end_offset_for_epoch(wanted.last_fetched_epoch) else {
        return Err(ErrorCode::OffsetOutOfRange);
    };
    let has_diverged = epoch < wanted.last_fetched_epoch || end_offset < wanted.fetch_offset;
    Ok(has_diverged.then(|| EpochEndOffset { epoch, end_offset, ..Default::default() }))
}
