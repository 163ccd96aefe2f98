//! Reads the partitions of a fetch from their views, in the request's order, until the response is full. If there is
//! too little, it waits for more.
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
//! Records below the local log are in remote storage: see `fetch_remote`. For references see `fetch_diskless`.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use tokio::time::Instant;

use super::fetch_access::{find, refused};
use super::fetch_diskless::REFERENCES_BYTES_MAX;
use super::fetch_follower::Follower;
use super::fetch_nearby;
use super::fetch_remote::{RemoteReads, Source};
use crate::api::context::Call;
use crate::api::deadline;
use crate::api::fetch_session::{Outcome, Wanted};
use crate::api::permissions;
use crate::error::{Error, ErrorCode};
use crate::log::view::{FetchData, PartitionView, RecordsSlice, decrypt};
use crate::log::waiters::{Guard, Wake, Watch};
use crate::metrics::{PartitionCounts, ReplicationMetrics};
use crate::partition::replica::Replica;
use crate::types::{LeaderEpoch, NONE, Offset};
use crate::wire::messages::fetch::{
    AbortedTransaction, EpochEndOffset, LeaderIdAndEpoch, PartitionData,
};

/// One response has at most so many bytes of decrypted records, and the last partition's batches: they wait in memory
/// for the client.
const DECRYPTED_BYTES_MAX: usize = 4 << 20;
/// Fewer bytes are decrypted on the connection's thread.
const DECRYPTED_HERE_MAX: usize = 64 << 10;

/// The limits of one fetch.
#[derive(Clone, Debug)]
pub(in crate::api) struct Limits {
    /// For the whole response, in bytes: the least of the client's, the node's and a quota's limit.
    pub(in crate::api) max_bytes: usize,
    /// The fetch waits for so many bytes; 0 never waits.
    pub(in crate::api) min_bytes: usize,
    /// The longest wait.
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
    /// The end of the log that this reader sees.
    fn watch(&self) -> Watch {
        match (self.follower.is_some(), self.read_committed) {
            (true, _) => Watch::LogEnd,
            (_, true) => Watch::LastStable,
            _ => Watch::HighWatermark,
        }
    }
}

/// The result of reading one partition.
pub(in crate::api) struct Read {
    /// The response's fields, without the records.
    pub(super) data: PartitionData,
    /// The records, as places in files or in memory.
    pub(super) slices: Vec<RecordsSlice>,
    /// The bytes that count towards `min_bytes`. A partition that has reached its limit counts as full: waiting would
    /// not bring more.
    pub(super) counted: usize,
    /// Whether there are later segments, so that the next fetch will find more at once.
    pub(super) is_behind: bool,
    /// The log has no record from the fetch offset up to here; −1 unless a read of the local log has found none.
    pub(super) gap_end: Offset,
    /// The leader epoch in which the partition was read.
    leader_epoch: LeaderEpoch,
    /// The view to wait on, and the end that was read up to. Only records beyond that end are new, whatever the limits
    /// have left out. None if there is nothing to wait for.
    pub(super) view: Option<(Arc<PartitionView>, Offset)>,
    /// The time until which a quota withholds the records.
    pub(super) withheld: Option<Instant>,
    /// The topic's metrics; none for errors that clients handle by themselves.
    pub(super) traffic: Option<Arc<PartitionCounts>>,
    /// Whether the leader waits for the follower's next fetch.
    is_awaited: bool,
    /// The place of the records.
    pub(super) source: Source,
}

impl Read {
    /// A result made up by a test.
    #[cfg(test)]
    pub(in crate::api) fn of(data: PartitionData, slices: Vec<RecordsSlice>) -> Self {
        Self { slices, ..Self::without_records(data) }
    }

    fn without_records(data: PartitionData) -> Self {
        Self {
            data,
            slices: Vec::new(),
            counted: 0,
            is_behind: false,
            gap_end: NONE.into(),
            leader_epoch: NONE,
            view: None,
            withheld: None,
            traffic: None,
            is_awaited: false,
            source: Source::Local,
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

    /// The error of a replica, with its metrics or with the leader that the client should ask.
    pub(super) fn refused(replica: &Replica, partition: i32, code: ErrorCode) -> Self {
        let mut read = Self::failed(partition, code);
        // As in Kafka, errors that clients handle by themselves do not count as failures.
        if matches!(code, ErrorCode::CorruptMessage | ErrorCode::UnknownServerError) {
            read.traffic = Some(replica.traffic().clone());
        }
        if matches!(code, ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch) {
            let (leader_id, leader_epoch) = (replica.leader(), replica.leader_epoch());
            read.data.current_leader =
                LeaderIdAndEpoch { leader_id, leader_epoch, ..Default::default() };
        }
        read
    }

    /// The size of the records.
    pub(in crate::api) fn bytes(&self) -> usize {
        self.slices.iter().map(|slice| slice.len).sum()
    }

    /// The error, if there is one.
    pub(in crate::api) fn error(&self) -> Option<ErrorCode> {
        ErrorCode::from_code(self.data.error_code).filter(|_| self.data.error_code != 0)
    }

    /// The current leader for the response; none unless the partition was refused because another node leads it.
    pub(in crate::api) fn leader(&mut self) -> Option<&mut LeaderIdAndEpoch> {
        let elsewhere = [ErrorCode::NotLeaderOrFollower, ErrorCode::FencedLeaderEpoch];
        let is_elsewhere = self.error().is_some_and(|code| elsewhere.contains(&code));
        is_elsewhere.then_some(&mut self.data.current_leader)
    }

    /// The records, as places in files.
    pub(in crate::api) fn slices(&self) -> &[RecordsSlice] {
        &self.slices
    }

    /// The bytes that count towards `min_bytes`.
    pub(in crate::api) const fn counted(&self) -> usize {
        self.counted
    }

    /// The view, and the end that was read up to.
    pub(in crate::api) fn seen(&self) -> Option<(&Arc<PartitionView>, Offset)> {
        self.view.as_ref().map(|(view, seen)| (view, *seen))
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
        self.view.as_ref().map(|(_, end)| (self.leader_epoch, *end))
    }

    /// Whether the response must leave without waiting.
    pub(super) fn ends_wait(&self) -> bool {
        self.is_urgent() && matches!(self.source, Source::Local)
            || self.is_behind
            || self.is_awaited
    }

    /// Whether the client must do something else than fetch on.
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

    pub(in crate::api) fn into_parts(self) -> (PartitionData, Vec<RecordsSlice>) {
        (self.data, self.slices)
    }
}

/// Reads all partitions, and decrypts the records that need it. Waits while there is too little and time is left.
pub(in crate::api) async fn gather(call: &Call, wanted: &[Wanted], limits: &Limits) -> Vec<Read> {
    decrypted(gather_stored(call, wanted, limits).await).await
}

/// Decrypts the records of all partitions, up to a limit. The client asks for the rest again.
pub(in crate::api) async fn decrypted(mut reads: Vec<Read>) -> Vec<Read> {
    let mut room = DECRYPTED_BYTES_MAX;
    for read in &mut reads {
        if !read.slices.iter().any(RecordsSlice::is_encrypted) {
            continue;
        }
        let (bytes, slices) = (read.bytes(), std::mem::take(&mut read.slices));
        if room == 0 {
            continue;
        }
        room = room.saturating_sub(bytes);
        let decrypted = match bytes > DECRYPTED_HERE_MAX {
            true => crate::blocking::spawn_blocking(|| decrypt(slices)).await,
            false => Ok(decrypt(slices)),
        };
        match decrypted.unwrap_or_else(|_| Err(ErrorCode::UnknownServerError.into())) {
            Ok(slices) => read.slices = slices,
            Err(error) => {
                tracing::error!(%error, "the log cannot be read");
                let traffic = read.traffic.take();
                *read = Read::failed(read.data.partition_index, error.code());
                read.traffic = traffic;
            }
        }
    }
    reads
}

/// The rounds of [`gather`].
///
/// Each round reads again from the start, because records may have been deleted or the leader may have changed. A round
/// in which nothing has grown costs one look at each view.
async fn gather_stored(call: &Call, wanted: &[Wanted], limits: &Limits) -> Vec<Read> {
    let deadline = Instant::now() + limits.max_wait;
    let refused = refused(call, wanted, limits.follower.is_some());
    let mut has_grown = false;
    let mut follower = limits.follower;
    let mut remote = RemoteReads::default();
    loop {
        // The follower reports once: it learns nothing while it waits.
        let reads = read_all(call, wanted, &refused, limits, follower.take(), &mut remote).await;
        let counted: usize = reads.iter().map(|read| read.counted).sum();
        let (enough, deadline) = match remote.wait_end(&reads, limits, deadline) {
            Some(end) => (false, end),
            None if counted >= limits.min_bytes || wanted.is_empty() => (true, deadline),
            None => (reads.iter().any(Read::ends_wait), deadline),
        };
        // The deadline is checked here because the wait below never ends by time if some partition always grows.
        if enough || Instant::now() >= deadline {
            return reads;
        }
        if has_grown {
            tokio::task::yield_now().await;
        }
        let withheld = reads.iter().filter_map(|read| read.withheld).min();
        let pause_end = withheld.map_or(deadline, |until| until.min(deadline));
        let seen = reads.iter().filter(|read| read.withheld.is_none()).filter_map(Read::seen);
        has_grown = {
            let grown = pin!(grown(seen.collect(), limits.watch()));
            deadline::until(pause_end, remote.ended_or(grown)).await.is_some()
        };
        if !has_grown && pause_end == deadline {
            return reads;
        }
    }
}

/// Ready when one of the partitions has grown beyond the end that was seen.
///
/// It parks first and checks again afterwards. In the other order an append in between would wake nobody.
pub(in crate::api) async fn grown(seen: Vec<(&Arc<PartitionView>, Offset)>, watch: Watch) {
    // A log that was truncated in the meantime grows from its new end.
    let seen = seen.into_iter();
    let waits: Vec<_> = seen.map(|(view, seen)| (view, view.offset(watch).min(seen))).collect();
    let mut guards: Vec<Guard> = Vec::new();
    let mut parked_for: Option<Waker> = None;
    poll_fn(|cx| {
        // A guard that is no longer parked was woken, because its partition has grown.
        if guards.iter().any(|guard| !guard.is_parked()) {
            return Poll::Ready(());
        }
        if parked_for.as_ref().is_none_or(|waker| !waker.will_wake(cx.waker())) {
            let park = |(view, beyond): &(&Arc<PartitionView>, i64)| {
                view.waiters().park(watch, *beyond, Wake::Task(cx.waker().clone()))
            };
            guards = waits.iter().map(park).collect();
            parked_for = Some(cx.waker().clone());
        }
        // Records may have arrived between the read and the parking.
        if waits.iter().any(|(view, beyond)| view.offset(watch) > *beyond) {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
    .await;
}

/// Reads each partition once. A `reporting` follower tells the leaders how far it is.
async fn read_all(
    call: &Call,
    wanted: &[Wanted],
    refused: &[bool],
    limits: &Limits,
    reporting: Option<Follower>,
    remote: &mut RemoteReads,
) -> Vec<Read> {
    remote.begin_round();
    let mut reads = Vec::with_capacity(wanted.len());
    let mut left = limits.max_bytes;
    let mut none_yet = true;
    for (at, partition) in wanted.iter().enumerate() {
        let found = match refused.get(at) {
            Some(true) => Err(permissions::FETCH.error),
            _ => find(call, partition, limits.follower.is_some()),
        };
        let read = match found {
            Ok(replica) => {
                let read = match nearby(call, &replica, partition, limits) {
                    Some(read) => read,
                    None => {
                        read_within_quota(call, &replica, partition, limits, left, none_yet).await
                    }
                };
                let room = (left, none_yet);
                let read = remote.complete((call, limits), (&replica, partition), room, read);
                let mut read = match reporting {
                    Some(follower) => follower.report(call, &replica, partition, read),
                    None => read,
                };
                read.is_awaited = limits.follower.is_some_and(|one| one.is_awaited(&replica));
                read
            }
            Err(code) => Read::failed(partition.partition, code),
        };
        none_yet &= read.slices.is_empty();
        left = left.saturating_sub(read.bytes());
        reads.push(read);
    }
    reads
}

/// The answer of a leader that sends the consumer to a replica in its rack.
fn nearby(call: &Call, replica: &Replica, wanted: &Wanted, limits: &Limits) -> Option<Read> {
    let rack = limits.rack.as_deref()?;
    // An error is told by the read that follows.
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

/// Reads one partition. A follower beyond the quota gets no records, and waits.
async fn read_within_quota(
    call: &Call,
    replica: &Replica,
    wanted: &Wanted,
    limits: &Limits,
    left: usize,
    min_one: bool,
) -> Read {
    let Some(follower) = limits.follower else {
        return read(replica, wanted, limits, left, min_one).await;
    };
    let wait_ms = follower.wait_ms(call, replica);
    if wait_ms > 0 {
        let read = read(replica, wanted, limits, 0, false).await;
        let until = Instant::now() + Duration::from_millis(wait_ms.unsigned_abs());
        return Read { counted: 0, withheld: Some(until), ..read };
    }
    let read = read(replica, wanted, limits, left, min_one).await;
    follower.charge(call, replica, read.bytes());
    read
}

/// Reads one partition from its local log. An error is part of the result.
pub(in crate::api) async fn read(
    replica: &Replica,
    wanted: &Wanted,
    limits: &Limits,
    left: usize,
    min_one: bool,
) -> Read {
    let read = try_read(replica, wanted, limits, left, min_one).await;
    read.unwrap_or_else(|code| Read::refused(replica, wanted.partition, code))
}

/// Reads one partition. Checks the leader first, then a diverging log, then the offset, like Kafka's `readRecords`.
async fn try_read(
    replica: &Replica,
    wanted: &Wanted,
    limits: &Limits,
    left: usize,
    min_one: bool,
) -> Result<Read, ErrorCode> {
    let leader_epoch = replica.check_reader(wanted.leader_epoch, limits.from_any_replica)?;
    let view = match replica.open_view() {
        Some(view) => view,
        None => replica.view().await?,
    };
    let mut data = PartitionData {
        partition_index: wanted.partition,
        high_watermark: match limits.follower {
            Some(_) => view.high_watermark_for_follower(wanted.fetch_offset),
            None => view.high_watermark(),
        },
        last_stable_offset: view.last_stable_offset(),
        log_start_offset: view.log_start_offset(),
        ..Default::default()
    };
    if let Some(diverging) = diverging(wanted, &view)? {
        data.diverging_epoch = diverging;
        let traffic = Some(replica.traffic().clone());
        return Ok(Read { traffic, ..Read::without_records(data) });
    }
    let up_to = view.offset(limits.watch());
    let mut max_bytes = usize::try_from(wanted.max_bytes).unwrap_or(0).min(left);
    if limits.follower.is_none() && replica.is_diskless() {
        max_bytes = max_bytes.min(REFERENCES_BYTES_MAX);
    }
    let from = wanted.fetch_offset;
    let read = move |view: &PartitionView| view.read(from, max_bytes, min_one, up_to);
    // The first read of a segment verifies it. That takes long, so it does not run on the connection's thread.
    let found = if view.is_cold(from) {
        let view = view.clone();
        let reading = crate::blocking::spawn_blocking(move || read(&view));
        reading.await.map_err(|_| ErrorCode::UnknownServerError)?
    } else {
        read(&view)
    };
    let found = match found {
        Ok(found) => found,
        Err(error) => return unread(replica, (data, from), (view, up_to), limits, error),
    };
    data.aborted_transactions = match limits.read_committed {
        true => Some(aborted(replica, &found, from).await?),
        false => None,
    };
    let traffic = Some(replica.traffic().clone());
    let is_cut = found.next_offset < up_to;
    let bytes = found.slices.iter().map(|slice| slice.len).sum::<usize>();
    let counted = match is_cut {
        true => bytes.max(usize::try_from(wanted.max_bytes).unwrap_or(0)),
        false => bytes,
    };
    let is_behind = is_cut
        && !found.slices.is_empty()
        && view.segments().last().is_some_and(|active| active.base_offset() > from);
    let view = Some((view, up_to));
    let gap_end = if found.is_empty() { found.next_offset } else { NONE.into() };
    let (slices, rest) = (found.slices, Read::without_records(data));
    Ok(Read { slices, counted, is_behind, gap_end, leader_epoch, view, traffic, ..rest })
}

/// The result for a partition whose local log cannot give the records at `from`. Remote storage may have them.
fn unread(
    replica: &Replica,
    (mut data, from): (PartitionData, Offset),
    seen: (Arc<PartitionView>, Offset),
    limits: &Limits,
    error: Error,
) -> Result<Read, ErrorCode> {
    let source = match error.code() {
        code @ ErrorCode::OffsetMovedToTieredStorage if limits.follower.is_some() => {
            data.error_code = code.code();
            return Ok(Read::without_records(data));
        }
        ErrorCode::OffsetMovedToTieredStorage => Source::Remote,
        ErrorCode::CorruptMessage if replica.is_tiered() => Source::Damaged(Box::new(error)),
        ErrorCode::CorruptMessage => return Err(replica.report_damage(from, &error)),
        _ => return Err(log_error(replica, &error)),
    };
    data.aborted_transactions = limits.read_committed.then(Vec::new);
    let traffic = Some(replica.traffic().clone());
    Ok(Read { source, view: Some(seen), traffic, ..Read::without_records(data) })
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
        // An index that was not verified yet is compared with its batches, which takes long too.
        None => {
            let found = found.clone();
            let asking = crate::blocking::spawn_blocking(move || found.aborted_transactions(from));
            let asked = asking.await.map_err(|_| ErrorCode::UnknownServerError)?;
            asked.map_err(|error| log_error(replica, &error))?
        }
    };
    Ok(aborted.iter().map(aborted_transaction).collect())
}

pub(super) fn aborted_transaction(
    aborted: &crate::log::txn_index::AbortedTxn,
) -> AbortedTransaction {
    AbortedTransaction {
        producer_id: aborted.producer_id,
        first_offset: aborted.first_offset,
        ..Default::default()
    }
}

/// The error code. An offset out of range is the client's mistake; all other errors are logged.
fn log_error(replica: &Replica, error: &Error) -> ErrorCode {
    let code = error.code();
    if code != ErrorCode::OffsetOutOfRange {
        tracing::error!(partition = %replica.name, %error, "the log cannot be read");
    }
    code
}

/// The point where a follower's log has diverged, if it has (KIP-595).
fn diverging(wanted: &Wanted, view: &PartitionView) -> Result<Option<EpochEndOffset>, ErrorCode> {
    if !wanted.has_last_fetched_epoch() {
        return Ok(None);
    }
    let Some((epoch, end_offset)) = view.end_offset_for_epoch(wanted.last_fetched_epoch) else {
        return Err(ErrorCode::OffsetOutOfRange);
    };
    let parted = epoch < wanted.last_fetched_epoch || end_offset < wanted.fetch_offset;
    Ok(parted.then(|| EpochEndOffset { epoch, end_offset, ..Default::default() }))
}
