//! The partitions of a fetch whose records are in remote storage.
//!
//! A read pass over a fetch's partitions never waits for remote storage. It starts all remote reads concurrently, and a
//! later pass or request takes the results. The records count for the same `max_bytes` as local ones.
//!
//! ```text
//! local records, enough of them   the response leaves; the reads go on for the next request
//! records of some reads           it waits a moment for the other reads
//! nothing yet                     it waits up to remote.fetch.max.wait.ms, whatever max_wait_ms and min_bytes say
//! an error that may pass          it waits as long for other records, so that the client does not ask without a pause
//! beyond the quota                it waits as for a partition without new records
//! ```

use std::collections::BTreeMap;
use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::fetch_read::{Limits, Read, Room, aborted_transaction};
use crate::api::context::Call;
use crate::api::diskless::{self, fetch::RESOLVED_BYTES_MAX};
use crate::api::fetch_session::Wanted;
use vltava_log::view::RecordsSlice;
use vltava_metrics::Metrics;
use vltava_protocol::error::{Error, ErrorCode};
use vltava_protocol::types::{Offset, TopicIdPartition};
use vltava_replicas::partition::replica::Replica;
use vltava_replicas::remote_read::readers::{Order, RemoteRead};
use vltava_replicas::remote_read::{Records, Remote};

/// The most bytes of remote records in one response; one partition gets at most half. They stay in memory until the
/// client has read them.
const BYTES_MAX: usize = 16 << 20;
/// How long the response waits for other remote reads after the first one has returned records.
const OTHERS_WAIT: Duration = Duration::from_millis(10);

/// Where a partition's next records are stored.
#[derive(Debug, Default)]
pub(in crate::api) enum Source {
    #[default]
    Local,
    Remote,
    /// A damaged local segment, which may also exist as a remote segment.
    Damaged(Box<Error>),
}

/// The remote reads of one fetch request.
#[derive(Default)]
pub(in crate::api) struct RemoteReads {
    /// Allocated on first use, because most fetches read only local records.
    waiting: Option<Box<Waiting>>,
    /// The bytes that the current read pass has taken from shared diskless objects.
    resolved_bytes: usize,
}

/// The state of a fetch that has partitions in remote storage.
struct Waiting {
    /// The remote reads, by partition and first offset.
    reads: BTreeMap<(TopicIdPartition, Offset), TrackedRead>,
    /// Set if the fetch's current read pass waits for a diskless shared object. Signals when a download ends.
    download: Option<watch::Receiver<()>>,
    /// The end of `remote.fetch.max.wait.ms`.
    deadline: Instant,
    /// When the fetch request first got remote records.
    first_at: Option<Instant>,
    /// The remote bytes that the fetch's current read pass has taken, or that the reads it waits for may bring.
    bytes: usize,
    metrics: Arc<Metrics>,
}

struct TrackedRead {
    read: RemoteRead,
    /// The state of this remote read in the fetch's current read pass; none if the pass has not reached it.
    status: Option<ReadStatus>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadStatus {
    /// The read is still running.
    Awaited,
    /// The read's records or its error are in the response.
    Taken,
    /// The read has finished, but the response has no room for its records.
    Left,
}

impl Drop for Waiting {
    fn drop(&mut self) {
        for tracked in self.reads.values() {
            if tracked.status == Some(ReadStatus::Taken) {
                tracked.read.release();
            }
        }
        if self.awaited().next().is_some() && Instant::now() >= self.deadline {
            self.metrics.tiering.expired_fetches.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl RemoteReads {
    /// Begins a read pass of the fetch. Drops the remote reads that the previous pass did not ask for.
    pub(in crate::api) fn begin_round(&mut self) {
        self.resolved_bytes = 0;
        if let Some(waiting) = &mut self.waiting {
            waiting.reads.retain(|_, tracked| tracked.status.take().is_some());
            waiting.bytes = 0;
            waiting.download = None;
        }
    }

    /// Completes the local `read` of a partition whose records are elsewhere: in the shared objects
    /// of a diskless topic, or in remote segments. Returns any other read unchanged. For a damaged
    /// local segment it starts a repair from remote storage.
    ///
    /// It never waits. If the records have not arrived yet, the result has none, and a later pass
    /// gets them.
    pub(in crate::api) fn complete(
        &mut self,
        call: &Call,
        limits: &Limits,
        replica: &Arc<Replica>,
        wanted: &Wanted,
        room: Room,
        mut read: Read,
    ) -> Read {
        if read.has_references(replica, limits) {
            read = self.resolve_references(call, replica, wanted, room, read);
        }
        if matches!(read.source, Source::Local) {
            return read;
        }

        // Take the end of the visible records out of `read`. The fetch waits for old records, so new
        // records in this partition must not wake it.
        let view = replica.open_view();
        let visible_end = read.visible_end.take();
        let Some(view) = view else { return read };
        let Some(up_to) = visible_end else { return read };

        let context = &call.context;
        let from = wanted.fetch_offset;
        let remote = Remote::new(&context.partitions, replica, &view);
        let waiting = self.waiting.get_or_insert_with(|| Box::new(Waiting::new(call)));

        // A damaged local segment is repaired from remote storage if possible, and the client
        // retries.
        if let Source::Damaged(error) = &read.source {
            let is_being_repaired = remote.is_ok_and(|remote| context.readers.repair(remote, from));
            if is_being_repaired {
                return failed(read, ErrorCode::ReplicaNotAvailable);
            }
            return Read::refused(replica, wanted.partition, replica.report_damage(from, error));
        }
        // The reader may not see the records at its offset yet.
        if from >= up_to {
            return read;
        }
        let remote = match remote {
            Ok(remote) => remote,
            Err(code) => return failed(read, code),
        };

        // One partition gets at most half of the remote bytes that a response may have.
        let max_bytes =
            usize::try_from(wanted.max_bytes).unwrap_or(0).min(limits.max_bytes).min(BYTES_MAX / 2);
        let range = Order { from, up_to, max_bytes, read_committed: limits.read_committed };
        waiting.start_or_collect(call, remote, replica.id, range, room, read)
    }

    /// Replaces the diskless references in `read` by their batches, and remembers if a download
    /// must be awaited.
    fn resolve_references(
        &mut self,
        call: &Call,
        replica: &Arc<Replica>,
        wanted: &Wanted,
        room: Room,
        read: Read,
    ) -> Read {
        let left = room.left.min(RESOLVED_BYTES_MAX.saturating_sub(self.resolved_bytes));
        let (read, download) =
            diskless::fetch::resolve(call, replica, wanted, Room { left, ..room }, read);
        self.resolved_bytes += read.bytes();

        if download.is_some() {
            let waiting = self.waiting.get_or_insert_with(|| Box::new(Waiting::new(call)));
            // Keep the earliest subscription to download completions: it has missed the fewest.
            waiting.download = waiting.download.take().or(download);
        }
        read
    }

    /// Returns the time until which the fetch waits after a read pass, by the table at the top of
    /// this file, or `None` if it has no remote partition.
    ///
    /// `deadline` is the end of the request's own wait (`max_wait_ms`), and `waiting.deadline` is
    /// the end of `remote.fetch.max.wait.ms`.
    pub(in crate::api) fn wait_end(
        &mut self,
        reads: &[Read],
        limits: &Limits,
        deadline: Instant,
    ) -> Option<Instant> {
        let waiting = self.waiting.as_mut()?;
        let now = Instant::now();
        let (local, remote): (Vec<_>, Vec<_>) =
            reads.iter().partition(|read| matches!(read.source, Source::Local));
        let counted_bytes: usize = local.iter().map(|read| read.counted_bytes()).sum();
        let is_awaiting = waiting.awaited().next().is_some() || waiting.download.is_some();
        // While a remote read is running, a response without records is not enough even if
        // `min_bytes` is 0.
        let is_enough = counted_bytes >= limits.min_bytes && (counted_bytes > 0 || !is_awaiting);

        // There are enough local records, or something that must be reported at once.
        if is_enough || reads.iter().any(Read::ends_wait) {
            return Some(now);
        }
        // Some remote reads have records: the others get a moment to finish.
        if remote.iter().any(|read| read.bytes() > 0) {
            let first_at = *waiting.first_at.get_or_insert(now);
            return Some(if is_awaiting {
                waiting.deadline.min(first_at + OTHERS_WAIT)
            } else {
                now
            });
        }
        // There is nothing to send yet: wait for remote storage, even beyond the request's
        // deadline.
        if is_awaiting && counted_bytes == 0 {
            return Some(waiting.deadline);
        }
        // There are too few local records, or a remote read has failed: wait, within both limits.
        if is_awaiting || remote.iter().any(|read| read.error().is_some()) {
            return Some(waiting.deadline.min(deadline));
        }
        Some(deadline)
    }

    /// Waits until `other` is ready, or one of the fetch's awaited remote reads ends.
    pub(in crate::api) async fn ended_or(&self, mut other: impl Future<Output = ()> + Unpin) {
        let Some(waiting) = &self.waiting else { return other.await };
        let mut ends: Vec<_> = waiting.awaited().map(|read| Box::pin(read.ended())).collect();
        let mut downloaded = Box::pin(changed(waiting.download.clone()));
        poll_fn(|cx| {
            let has_ended = downloaded.as_mut().poll(cx).is_ready()
                || ends.iter_mut().any(|end| end.as_mut().poll(cx).is_ready());
            if has_ended { Poll::Ready(()) } else { std::pin::Pin::new(&mut other).poll(cx) }
        })
        .await;
    }
}

/// Completes at the channel's next change; never if there is no channel.
async fn changed(channel: Option<watch::Receiver<()>>) {
    if let Some(mut channel) = channel
        && channel.changed().await.is_ok()
    {
        return;
    }
    pending::<()>().await;
}

impl Waiting {
    fn new(call: &Call) -> Self {
        let wait_ms = u64::try_from(call.context.config.load().remote_fetch_max_wait_ms());
        Self {
            reads: BTreeMap::new(),
            download: None,
            deadline: Instant::now() + Duration::from_millis(wait_ms.unwrap_or(0)),
            first_at: None,
            bytes: 0,
            metrics: call.context.metrics.clone(),
        }
    }

    fn awaited(&self) -> impl Iterator<Item = &RemoteRead> {
        self.reads
            .values()
            .filter(|tracked| tracked.status == Some(ReadStatus::Awaited))
            .map(|tracked| &tracked.read)
    }

    /// Returns the `partition` of the response with the records of `range` from remote storage, if
    /// their remote read has ended. `room` is the space left in the response.
    ///
    /// The remote read may have been started by this request or by an earlier one. If there is
    /// none, it is started here, provided that the response has room for more.
    fn start_or_collect(
        &mut self,
        call: &Call,
        remote: Remote,
        id: TopicIdPartition,
        range: Order,
        room: Room,
        mut partition: Read,
    ) -> Read {
        let readers = &call.context.readers;
        let key = (id, range.from);
        // `self.bytes` are the remote bytes that this read pass has taken or is waiting for.
        let bytes_left = room.left.min(BYTES_MAX.saturating_sub(self.bytes));
        // The first batch of a response is sent whatever its size.
        let may_exceed_limit = self.bytes == 0 && room.min_one;

        let of_this_request = self.reads.remove(&key).map(|tracked| tracked.read);
        let existing = of_this_request.or_else(|| readers.started(&remote, &range));
        let remote_read = match existing {
            Some(remote_read) => remote_read,
            None if bytes_left == 0 && !may_exceed_limit => return partition,
            None => match readers.start(remote, range) {
                Ok(remote_read) => remote_read,
                // No remote read may start now. A later pass tries again after the pause.
                Err(pause_ms) => {
                    let pause = Duration::from_millis(pause_ms.clamp(1, 1_000).unsigned_abs());
                    partition.withheld_until = Some(Instant::now() + pause);
                    return partition;
                }
            },
        };

        let status = match remote_read.result() {
            None => {
                // Reserve the most that the read may bring.
                self.bytes += range.max_bytes;
                ReadStatus::Awaited
            }
            Some(Ok(records)) => {
                // Records that do not fit into this response are left for a later request.
                let is_taken =
                    fill(&mut partition, &records, &range, Room { left: bytes_left, ..room });
                self.bytes += partition.bytes();
                if is_taken { ReadStatus::Taken } else { ReadStatus::Left }
            }
            Some(Err(code)) => {
                partition = failed(partition, code);
                ReadStatus::Taken
            }
        };
        self.reads.insert(key, TrackedRead { read: remote_read, status: Some(status) });
        partition
    }
}

/// Adds the batches that fit to a partition's result. Returns `false` if there are batches, but
/// none fits.
fn fill(read: &mut Read, records: &Records, order: &Order, room: Room) -> bool {
    let batches = records.first_batches(room.left.min(order.max_bytes), room.min_one);
    if batches.is_empty() {
        return records.bytes.is_empty();
    }
    if order.read_committed {
        let aborted = records.aborted.iter().map(aborted_transaction);
        read.data.aborted_transactions = Some(aborted.collect());
    }
    read.slices = vec![RecordsSlice::in_memory(batches)];
    true
}

/// Sets a partition's error. If the error is transient, the response still waits for other records.
pub(in crate::api) fn failed(read: Read, code: ErrorCode) -> Read {
    let mut failed = Read::failed(read.data.partition_index, code);
    if matches!(code, ErrorCode::ReplicaNotAvailable | ErrorCode::KafkaStorageError) {
        failed.source = Source::Remote;
    }
    if matches!(code, ErrorCode::CorruptMessage | ErrorCode::KafkaStorageError) {
        failed.traffic = read.traffic;
    }
    failed
}
