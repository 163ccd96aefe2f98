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

use super::fetch_diskless::{self, RESOLVED_BYTES_MAX};
use super::fetch_read::{Limits, Read, aborted_transaction};
use crate::api::context::Call;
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

/// The remote reads of one fetch request, allocated on first use, and the bytes that the current read pass has taken
/// from shared diskless objects.
#[derive(Default)]
pub(in crate::api) struct RemoteReads(Option<Box<Waiting>>, usize);

struct Waiting {
    reads: BTreeMap<(TopicIdPartition, Offset), Kept>,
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

struct Kept {
    read: RemoteRead,
    /// The state of this remote read in the fetch's current read pass; none if the pass has not reached it.
    part: Option<Part>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Awaited,
    Taken,
    /// The read has finished, but the response has no room for its records.
    Left,
}

impl Drop for Waiting {
    fn drop(&mut self) {
        let taken = self.reads.values().filter(|kept| kept.part == Some(Part::Taken));
        taken.for_each(|kept| kept.read.release());
        if self.awaited().next().is_some() && Instant::now() >= self.deadline {
            self.metrics.tiering.expired_fetches.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl RemoteReads {
    /// Begins a read pass of the fetch. Drops the remote reads that the previous pass did not ask for.
    pub(in crate::api) fn begin_round(&mut self) {
        self.1 = 0;
        if let Some(waiting) = &mut self.0 {
            waiting.reads.retain(|_, kept| kept.part.take().is_some());
            waiting.bytes = 0;
            waiting.download = None;
        }
    }

    /// Completes the read of a partition whose records are not in the local log. `room` is the rest of the response,
    /// and whether a larger first batch is sent all the same.
    pub(in crate::api) fn complete(
        &mut self,
        (call, limits): (&Call, &Limits),
        (replica, wanted): (&Arc<Replica>, &Wanted),
        room: (usize, bool),
        mut read: Read,
    ) -> Read {
        if !read.slices.is_empty() && limits.follower.is_none() && replica.is_diskless() {
            let left = room.0.min(RESOLVED_BYTES_MAX.saturating_sub(self.1));
            let mut download = None;
            read = fetch_diskless::resolve(
                call,
                (replica, wanted),
                (left, room.1),
                read,
                &mut download,
            );
            self.1 += read.bytes();
            if download.is_some() {
                let waiting = self.0.get_or_insert_with(|| Box::new(Waiting::new(call)));
                // Keep the earliest subscription to download completions: it has missed the fewest.
                waiting.download = waiting.download.take().or(download);
            }
        }
        if matches!(read.source, Source::Local) {
            return read;
        }
        // New local records in this partition must not wake the waiting fetch.
        let Some((view, up_to)) = replica.open_view().zip(read.end.take()) else { return read };
        let context = &call.context;
        let from = wanted.fetch_offset;
        let remote = Remote::new(&context.partitions, replica, &view);
        let waiting = self.0.get_or_insert_with(|| Box::new(Waiting::new(call)));
        if let Source::Damaged(error) = &read.source {
            let is_repaired = remote.is_ok_and(|remote| context.readers.repair(remote, from));
            return if is_repaired {
                failed(read, ErrorCode::ReplicaNotAvailable)
            } else {
                Read::refused(replica, wanted.partition, replica.report_damage(from, error))
            };
        }
        let max_bytes =
            usize::try_from(wanted.max_bytes).unwrap_or(0).min(limits.max_bytes).min(BYTES_MAX / 2);
        let read_committed = limits.read_committed;
        let order = Order { from, up_to, max_bytes, read_committed };
        match remote {
            _ if from >= up_to => read,
            Ok(remote) => waiting.take(call, (remote, replica.id), order, room, read),
            Err(code) => failed(read, code),
        }
    }

    /// The time until which the fetch waits after a read pass; none if it has no remote partition. `deadline` is the
    /// end of the request's own wait.
    pub(in crate::api) fn wait_end(
        &mut self,
        reads: &[Read],
        limits: &Limits,
        deadline: Instant,
    ) -> Option<Instant> {
        let waiting = self.0.as_mut()?;
        let now = Instant::now();
        let (local, remote): (Vec<_>, Vec<_>) =
            reads.iter().partition(|read| matches!(read.source, Source::Local));
        let counted: usize = local.iter().map(|read| read.counted()).sum();
        let is_awaiting = waiting.awaited().next().is_some() || waiting.download.is_some();
        let is_enough = counted >= limits.min_bytes && (counted > 0 || !is_awaiting);
        Some(if is_enough || reads.iter().any(Read::ends_wait) {
            now
        } else if remote.iter().any(|read| read.bytes() > 0) {
            let first_at = *waiting.first_at.get_or_insert(now);
            if is_awaiting { waiting.deadline.min(first_at + OTHERS_WAIT) } else { now }
        } else if is_awaiting && counted == 0 {
            waiting.deadline
        } else if is_awaiting || remote.iter().any(|read| read.error().is_some()) {
            waiting.deadline.min(deadline)
        } else {
            deadline
        })
    }

    /// Waits until `other` is ready, or one of the fetch's awaited remote reads ends.
    pub(in crate::api) async fn ended_or(&self, mut other: impl Future<Output = ()> + Unpin) {
        let Some(waiting) = &self.0 else { return other.await };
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
        self.reads.values().filter(|kept| kept.part == Some(Part::Awaited)).map(|kept| &kept.read)
    }

    /// Takes the result of the partition's remote read, starting the read if the response has room for more.
    fn take(
        &mut self,
        call: &Call,
        (remote, id): (Remote, TopicIdPartition),
        order: Order,
        (left, min_one): (usize, bool),
        mut read: Read,
    ) -> Read {
        let readers = &call.context.readers;
        let key = (id, order.from);
        let left = left.min(BYTES_MAX.saturating_sub(self.bytes));
        let known = self.reads.remove(&key).map(|kept| kept.read);
        let started = match known.or_else(|| readers.started(&remote, &order)) {
            Some(started) => started,
            None if left == 0 && (self.bytes > 0 || !min_one) => return read,
            None => match readers.start(remote, order) {
                Ok(started) => started,
                Err(pause_ms) => {
                    let pause = Duration::from_millis(pause_ms.clamp(1, 1_000).unsigned_abs());
                    read.withheld = Some(Instant::now() + pause);
                    return read;
                }
            },
        };
        let part = match started.result() {
            None => {
                self.bytes += order.max_bytes;
                Part::Awaited
            }
            Some(Ok(records)) => {
                let is_taken = fill(&mut read, &records, &order, (left, min_one));
                self.bytes += read.bytes();
                if is_taken { Part::Taken } else { Part::Left }
            }
            Some(Err(code)) => {
                read = failed(read, code);
                Part::Taken
            }
        };
        self.reads.insert(key, Kept { read: started, part: Some(part) });
        read
    }
}

/// Adds the batches that fit to a partition's result. False if there are batches, but none fits.
fn fill(read: &mut Read, records: &Records, order: &Order, (left, min_one): (usize, bool)) -> bool {
    let batches = records.first_batches(left.min(order.max_bytes), min_one);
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
pub(super) fn failed(read: Read, code: ErrorCode) -> Read {
    let mut failed = Read::failed(read.data.partition_index, code);
    if matches!(code, ErrorCode::ReplicaNotAvailable | ErrorCode::KafkaStorageError) {
        failed.source = Source::Remote;
    }
    if matches!(code, ErrorCode::CorruptMessage | ErrorCode::KafkaStorageError) {
        failed.traffic = read.traffic;
    }
    failed
}
