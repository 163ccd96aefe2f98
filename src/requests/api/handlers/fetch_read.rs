//! Reads one partition of a fetch from its view.
//!
//! `max_bytes` limits the whole response, and `partition_max_bytes` each partition. The first batch is sent whatever
//! its size (KIP-74), or a reader with a smaller limit would never get past it. Batches are never cut.
//!
//! The reader determines the end of the visible records, which is also the offset that it waits for:
//!
//! ```text
//! consumer                     high watermark
//! consumer, read_committed     last stable offset: before the first open transaction
//! follower                     end of the log
//! ```
//!
//! For records that need the disk see `fetch_cold`.
//! Records below the local log are in remote storage: see `fetch_remote`. For references see `fetch_diskless`.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::fetch_cold::{self, Loader};
use super::fetch_diskless::REFERENCES_BYTES_MAX;
use super::fetch_follower::{self, Follower};
use super::fetch_nearby;
use super::fetch_remote::Source;
use crate::api::context::Call;
use crate::api::fetch_session::{Outcome, Wanted};
use crate::api::rope::{COPIED_BYTES_MAX, COPY_BYTES_MAX};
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
/// Below this size, records are decrypted on the connection's thread.
const DECRYPTED_HERE_MAX: usize = 64 << 10;

/// The limits of one fetch.
#[derive(Clone, Debug)]
pub(in crate::api) struct Limits {
    /// For the whole response, in bytes: the least of the client's, the node's and a quota's limit.
    pub(in crate::api) max_bytes: usize,
    /// The fetch waits for so many bytes; 0 never waits.
    pub(in crate::api) min_bytes: usize,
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
        match (self.follower.is_some(), self.read_committed) {
            (true, _) => Watch::LogEnd,
            (_, true) => Watch::LastStable,
            _ => Watch::HighWatermark,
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
    /// Whether the records may come from memory. A reader's first look goes to the file, and so finds damage there.
    pub(in crate::api) from_memory: bool,
}

/// Whether a partition has more for its reader after one read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rest {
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
    pub(super) data: PartitionData,
    /// The records, as byte ranges in files or in memory.
    pub(super) slices: Vec<RecordsSlice>,
    /// The offset after the records of a read of the local log; otherwise −1.
    pub(super) next_offset: Offset,
    /// The bytes that count towards `min_bytes`. A partition that has reached its limit counts as full: waiting would
    /// not bring more.
    pub(super) counted: usize,
    /// Whether there are later segments, so that the next fetch will find more at once.
    pub(super) is_behind: bool,
    /// The end of a gap without records that starts at the fetch offset; −1 unless a read of the local log found no
    /// record.
    pub(super) gap_end: Offset,
    /// The leader epoch in which the partition was read.
    pub(super) leader_epoch: LeaderEpoch,
    /// The log end that this read saw. Only records beyond it are new, even if the limits left some out. None if there
    /// is nothing to wait for.
    pub(super) end: Option<Offset>,
    pub(super) rest: Rest,
    /// The time until which a quota withholds the records.
    pub(super) withheld: Option<Instant>,
    /// The topic's metrics; none for errors that clients handle by themselves.
    pub(super) traffic: Option<Arc<PartitionCounts>>,
    /// Whether the leader waits for the follower's next fetch.
    pub(super) is_awaited: bool,
    /// Where the records are stored.
    pub(super) source: Source,
    /// The topic of the replica that a Fetch has read. Its name may belong to another topic by now.
    pub(super) topic: TopicId,
    /// In a stream: the position after the records.
    pub(super) sent: Option<Sent>,
    /// For a follower that lags: see [`PartitionView::complete_from`].
    pub(super) complete_from: Option<Offset>,
    /// For such a follower, and one that needs the reasons for the log's start.
    pub(super) removals: Option<Box<Removals>>,
}

impl Read {
    /// Builds a read result for tests.
    #[cfg(test)]
    pub(in crate::api) fn of(data: PartitionData, slices: Vec<RecordsSlice>) -> Self {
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
            counted: 0,
            is_behind: false,
            gap_end: NONE.into(),
            leader_epoch: NONE,
            end: None,
            rest: Rest::Unknown,
            withheld: None,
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

    pub(in crate::api) fn bytes(&self) -> usize {
        self.slices.iter().map(|slice| slice.len).sum()
    }

    pub(in crate::api) fn error(&self) -> Option<ErrorCode> {
        ErrorCode::from_code(self.data.error_code).filter(|_| self.data.error_code != 0)
    }

    /// The current leader for the response; none unless the partition was refused because another node leads it.
    pub(in crate::api) fn leader(&mut self) -> Option<&mut LeaderIdAndEpoch> {
        let elsewhere = [ErrorCode::NotLeaderOrFollower, ErrorCode::FencedLeaderEpoch];
        let is_elsewhere = self.error().is_some_and(|code| elsewhere.contains(&code));
        is_elsewhere.then_some(&mut self.data.current_leader)
    }

    /// The records, as byte ranges in files.
    pub(in crate::api) fn slices(&self) -> &[RecordsSlice] {
        &self.slices
    }

    pub(in crate::api) const fn counted(&self) -> usize {
        self.counted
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
        self.end.map(|end| (self.leader_epoch, end))
    }

    /// Whether the response must be sent without further waiting.
    pub(super) fn ends_wait(&self) -> bool {
        (self.is_urgent() && matches!(self.source, Source::Local))
            || self.is_behind
            || self.is_awaited
    }

    /// Whether the client must do something other than continue fetching.
    fn is_urgent(&self) -> bool {
        let data = &self.data;
        data.error_code != 0
            || data.diverging_epoch.end_offset >= 0
            || data.preferred_read_replica >= 0
    }

    pub(in crate::api) fn outcome(&self) -> Outcome {
        Outcome {
            error: self.is_urgent(),
            records_bytes: self.bytes(),
            high_watermark: self.data.high_watermark,
            log_start_offset: self.data.log_start_offset,
            is_known: self.rest != Rest::Opening,
            is_quiet: self.rest == Rest::Nothing,
            sent: self.sent.filter(|_| !self.slices.is_empty()),
        }
    }

    /// Updates the metrics, once the result is final. As in Kafka, records for followers count for `replication`, and
    /// not as the topic's traffic.
    pub(in crate::api) fn count(&self, replication: Option<&ReplicationMetrics>) {
        match (&self.traffic, replication) {
            (Some(traffic), _) if self.data.error_code != 0 => traffic.fetch_failed(),
            (Some(traffic), None) => traffic.fetched(self.bytes()),
            (Some(traffic), Some(replication)) => {
                traffic.fetched(0);
                replication.sent(self.bytes());
            }
            (None, _) => {}
        }
    }

    /// Becomes the result of reading a partition's local log, or its error. It is too large to be passed around.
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

/// Decrypts the records of all partitions, up to a limit. The client asks for the rest again.
pub(in crate::api) async fn decrypted(mut reads: Vec<Read>) -> Vec<Read> {
    let mut room = DECRYPTED_BYTES_MAX;
    for read in &mut reads {
        if !read.slices.iter().any(RecordsSlice::is_encrypted) {
            continue;
        }
        let bytes = read.bytes();
        let slices = std::mem::take(&mut read.slices);
        if room == 0 {
            continue;
        }
        room = room.saturating_sub(bytes);
        let here = (bytes <= DECRYPTED_HERE_MAX).then(|| cached_only(|| decrypt(slices.clone())));
        let decrypted = match here.flatten() {
            Some(decrypted) => Ok(decrypted),
            None => vltava_runtime::blocking::spawn_blocking(|| decrypt(slices)).await,
        };
        match decrypted.unwrap_or_else(|_| Err(ErrorCode::UnknownServerError.into())) {
            Ok(slices) => read.slices = slices,
            Err(error) => {
                // A key that Vault has not given is reported once, and not for each retry of each client.
                if error.code() == ErrorCode::KafkaStorageError && matches!(error, Error::Api(_)) {
                    tracing::debug!(%error, "the log cannot be read")
                } else {
                    tracing::error!(%error, "the log cannot be read")
                }
                let traffic = read.traffic.take();
                *read = Read::failed(read.data.partition_index, error.code());
                read.traffic = traffic;
            }
        }
    }
    reads
}

/// The answer of a leader that sends the consumer to a replica in its rack.
pub(super) fn nearby(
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
    let view = replica.open_view()?;
    Some(Read::without_records(PartitionData {
        partition_index: wanted.partition,
        high_watermark: view.high_watermark(),
        last_stable_offset: view.last_stable_offset(),
        log_start_offset: view.log_start_offset(),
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

/// Reads one partition. Checks the leader first, then a diverging log, then the offset, like Kafka's `readRecords`.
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
    let Some(view) = fetch_cold::open(replica, &mut loader).await? else {
        read.rest = Rest::Opening;
        return Ok(());
    };
    read.data.high_watermark = match limits.follower {
        Some(_) => view.high_watermark_for_follower(from),
        None => view.high_watermark(),
    };
    read.data.last_stable_offset = view.last_stable_offset();
    read.data.log_start_offset = view.log_start_offset();
    read.traffic = Some(replica.traffic().clone());
    if let Some(diverging) = diverging(wanted, &view)? {
        read.data.diverging_epoch = diverging;
        return Ok(());
    }
    let up_to = view.offset(limits.watch());
    read.data.aborted_transactions = limits.read_committed.then(Vec::new);
    read.leader_epoch = leader_epoch;
    read.end = Some(up_to);
    // Each response with records is followed by a request that finds none.
    if from == up_to && from == view.log_end_offset() && !limits.streams() {
        read.rest = Rest::Nothing;
        read.next_offset = from;
        read.gap_end = from;
        return Ok(());
    }
    let max_bytes = max_bytes(replica, &view, wanted, limits, room);
    let range = ReadRange { from, up_to, max_bytes, min_one: room.min_one };
    let copy_max = if limits.max_bytes - room.left < COPIED_BYTES_MAX { COPY_BYTES_MAX } else { 0 };
    let found = match (room.from_memory && copy_max > 0).then(|| view.read_recent(range)).flatten()
    {
        None => fetch_cold::read(replica, &view, (range, copy_max), loader).await,
        recent => Ok(recent),
    };
    let found = match found {
        Ok(Some(found)) => found,
        Ok(None) => {
            read.rest = Rest::Loading;
            return Ok(());
        }
        Err(error) => return unread(read, replica, from, limits, error),
    };
    if limits.read_committed {
        read.data.aborted_transactions = Some(aborted(replica, &found, from).await?);
    }
    let is_cut = found.next_offset < up_to;
    read.counted = if is_cut {
        found.len().max(usize::try_from(wanted.max_bytes).unwrap_or(0))
    } else {
        found.len()
    };
    read.is_behind = is_cut
        && !found.slices.is_empty()
        && view.segments().last().is_some_and(|active| active.base_offset() > from);
    read.rest = if found.is_empty() && !is_cut { Rest::Nothing } else { Rest::Unknown };
    read.gap_end = if found.is_empty() { found.next_offset } else { NONE.into() };
    read.sent = limits.streams().then(|| sent(&view, found.next_offset));
    read.next_offset = found.next_offset;
    if let Some(follower) = limits.follower
        && !found.is_empty()
    {
        follower.explain_gaps(replica, from, found.compacted_to, read);
    }
    read.slices = found.slices;
    Ok(())
}

/// The most bytes that one partition may add to the response.
fn max_bytes(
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
    // `min_one` is set until the response has records, so every reader still advances.
    if !room.min_one && view.is_short_of_files() {
        max_bytes = 0;
    }
    max_bytes
}

fn sent(view: &PartitionView, end: Offset) -> Sent {
    Sent { end, epoch: view.epoch_for_offset(end - 1).unwrap_or(NONE) }
}

/// Completes the result for a partition whose local log cannot give the records at `from`.
fn unread(
    read: &mut Read,
    replica: &Replica,
    from: Offset,
    limits: &Limits,
    error: Error,
) -> Result<(), ErrorCode> {
    read.leader_epoch = NONE;
    read.source = match error.code() {
        code @ ErrorCode::OffsetMovedToTieredStorage if limits.follower.is_some() => {
            read.data.error_code = code.code();
            read.data.aborted_transactions = PartitionData::default().aborted_transactions;
            read.end = None;
            read.traffic = None;
            Source::Local
        }
        ErrorCode::OffsetMovedToTieredStorage => Source::Remote,
        ErrorCode::CorruptMessage if replica.is_tiered() => Source::Damaged(Box::new(error)),
        ErrorCode::CorruptMessage => return Err(replica.report_damage(from, &error)),
        _ => return Err(log_error(replica, &error)),
    };
    Ok(())
}

/// The aborted transactions among the records that were found from the offset `from` on.
async fn aborted(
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
            let asked =
                Box::pin(replica.device().run(move || found.aborted_transactions(from))).await?;
            asked.map_err(|error| log_error(replica, &error))?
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

/// The error code. An offset out of range is the client's mistake, and a stuck disk is known; all else is logged.
fn log_error(replica: &Replica, error: &Error) -> ErrorCode {
    let code = error.code();
    if code != ErrorCode::OffsetOutOfRange && !replica.device().is_stuck() {
        tracing::error!(partition = %replica.name, %error, "the log cannot be read");
    }
    code
}

/// The point where a follower's log has diverged, if it has (KIP-595).
pub(super) fn diverging(
    wanted: &Wanted,
    view: &PartitionView,
) -> Result<Option<EpochEndOffset>, ErrorCode> {
    if !wanted.has_last_fetched_epoch() {
        return Ok(None);
    }
    let Some((epoch, end_offset)) = view.end_offset_for_epoch(wanted.last_fetched_epoch) else {
        return Err(ErrorCode::OffsetOutOfRange);
    };
    let parted = epoch < wanted.last_fetched_epoch || end_offset < wanted.fetch_offset;
    Ok(parted.then(|| EpochEndOffset { epoch, end_offset, ..Default::default() }))
}
