//! Acquires records for a member of a share group, in the order of its session's partitions. If there are none, it
//! waits.
//!
//! Each attempt has two steps. First every partition is read from its next available offset, which only locates batches
//! in files. If that finds enough, the share partitions decide which of those records the member gets, up to
//! `max_records` in all. Batches without an acquired record are left out of the response. If the first
//! partition has a backlog that fills the response, the others are not read.
//!
//! A member waits for new records, and for those that others give back. An event wakes one member, which wakes the next
//! if it leaves records behind. So the cost of a record does not grow with the number of members that wait.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::Instant;

use super::fetch_read::{self, Limits, Read, Room};
use super::fetch_remote::{RemoteReads, Source};
use super::share_pick;
use crate::api::clients::Use;
use crate::api::context::Call;
use crate::api::fetch_session::{TopicRef, Wanted};
use crate::api::masks::clearance::{Cleared, ReaderMasks};
use crate::api::share_access::Topics;
use crate::api::share_session::{Member, Outcome};
use crate::api::{deadline, masks, permissions};
use vltava_log::news::News;
use vltava_log::view::RecordsSlice;
use vltava_log::waiters::Watch;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NONE, Offset, TopicIdPartition};
use vltava_protocol::wire::messages::share_fetch::AcquiredRecords;
use vltava_runtime::together::together;
use vltava_runtime::turns::pause_if_due;
use vltava_share::partition::handle::{AcquireLimits, SharePartition};

/// The most share partitions that are opened concurrently.
const AT_ONCE: usize = 64;
/// How long a member waits for share partitions to open, if other partitions may have records for it.
const OPENING_MAX: Duration = Duration::from_millis(50);
/// The most that is read of a partition in remote storage, in bytes. It is checked whole, and a member takes few
/// records of it.
const REMOTE_BYTES_MAX: i32 = 1 << 20;
/// The bytes of a backlog that are tried first. Clients allow 50 MiB, and take a few hundred records.
const BACKLOG_BYTES: usize = 512 << 10;

/// The pause before records that could not be masked are read again.
const MASKING_PAUSE: Duration = Duration::from_millis(500);

/// The limits and options of one ShareFetch request.
#[derive(Clone, Copy, Debug)]
pub(in crate::api) struct FetchOptions {
    /// The size limit for the whole response, in bytes. A larger first batch is sent all the same.
    pub(in crate::api) max_bytes: usize,
    /// The request waits for so many bytes; 0 never waits.
    pub(in crate::api) min_bytes: usize,
    pub(in crate::api) max_wait: Duration,
    /// The most records, of all partitions.
    pub(in crate::api) records_max: usize,
    /// The member's preferred number of records in one acquired range.
    pub(in crate::api) batch_size: usize,
    /// Whether `records_max` is enforced exactly; otherwise whole batches are acquired.
    pub(in crate::api) is_strict: bool,
    /// Whether records of open and aborted transactions are withheld.
    pub(in crate::api) read_committed: bool,
}

/// The member for which records are acquired.
pub(in crate::api) struct Acquirer<'a> {
    pub(in crate::api) member: &'a Member,
    pub(in crate::api) topics: &'a Topics,
    /// Whether the response would still reach the member.
    pub(in crate::api) is_awaited: &'a dyn Fn() -> bool,
}

/// The records that a member has acquired from one partition.
#[derive(Debug)]
pub(in crate::api) struct Taken {
    pub(in crate::api) id: TopicIdPartition,
    pub(in crate::api) error: Option<ErrorCode>,
    /// The batches, as byte ranges in files.
    pub(in crate::api) slices: Cleared<Vec<RecordsSlice>>,
    /// The records that the member has got.
    pub(in crate::api) acquired: Vec<AcquiredRecords>,
}

impl FetchOptions {
    /// Whether a single record is enough to respond.
    const fn is_eager(&self) -> bool {
        self.min_bytes <= 1
    }

    const fn limits(&self) -> Limits {
        Limits {
            max_bytes: self.max_bytes,
            min_bytes: self.min_bytes,
            max_wait: self.max_wait,
            read_committed: self.read_committed,
            follower: None,
            from_any_replica: false,
            rack: None,
        }
    }

    /// The log offset up to which the member may read, and on which it waits.
    const fn watch(&self) -> Watch {
        if self.read_committed { Watch::LastStable } else { Watch::HighWatermark }
    }
}

impl Taken {
    const fn nothing(id: TopicIdPartition) -> Self {
        Self { id, error: None, slices: Cleared::NONE, acquired: Vec::new() }
    }

    fn failed(id: TopicIdPartition, code: ErrorCode) -> Self {
        Self { error: Some(code), ..Self::nothing(id) }
    }

    pub(in crate::api) fn bytes(&self) -> usize {
        self.slices.iter().map(|slice| slice.len).sum()
    }

    pub(in crate::api) fn outcome(&self) -> Outcome {
        if self.error.is_some() {
            Outcome::Error
        } else if self.acquired.is_empty() {
            Outcome::Nothing
        } else {
            Outcome::Records
        }
    }
}

/// The state of one partition during one attempt to acquire records.
struct Attempt {
    id: TopicIdPartition,
    /// The share partition; none while it is being opened.
    share: Option<Result<Arc<SharePartition>, ErrorCode>>,
    /// Where the next record for the share group may be; none if nothing can be acquired at present.
    from: Option<Offset>,
    /// The result of reading the log at `from`.
    read: Option<Read>,
}

impl Attempt {
    fn open_share(&self) -> Option<&Arc<SharePartition>> {
        self.share.as_ref()?.as_ref().ok()
    }

    fn wanted(&self, fetch_offset: Offset, max_bytes: usize) -> Wanted {
        Wanted {
            topic: TopicRef::Id(self.id.topic_id),
            partition: self.id.partition,
            fetch_offset,
            max_bytes: i32::try_from(max_bytes).unwrap_or(i32::MAX),
            leader_epoch: NONE,
            last_fetched_epoch: NONE,
            log_start_offset: -1,
        }
    }

    /// Whether the group's next offset has moved since this read began, so that reading again may find more at once.
    fn has_moved(&self) -> bool {
        let next_offset = self.open_share().and_then(|share| share.next_fetch_offset());
        next_offset.is_some() && next_offset != self.from
    }

    /// Whether the log could not be read. Records that retention has deleted are no failure: the group continues after
    /// them.
    fn has_failed(&self) -> bool {
        let error = self.read.as_ref().and_then(Read::error);
        error.is_some_and(|error| error != ErrorCode::OffsetOutOfRange)
    }
}

/// Acquires records of `partitions`, or waits for some until `deadline`. The results are in the
/// order of the partitions.
///
/// Each round subscribes to the partitions' changes and reads the partitions. If that finds enough,
/// or the time is over, records are acquired and returned. Otherwise, or if the member gets none of
/// them, the next round follows after a change.
///
/// Returns `None` if the wait has ended because `news` reports a change in other partitions of the
/// session.
pub(in crate::api) async fn take(
    call: &Call,
    acquirer: &Acquirer<'_>,
    partitions: &[TopicIdPartition],
    options: &FetchOptions,
    deadline: Instant,
    news: Option<&News>,
) -> Option<Vec<Taken>> {
    if partitions.is_empty() || options.records_max == 0 || options.max_bytes == 0 {
        return Some(Vec::new());
    }

    let mut remote = RemoteReads::default();
    // The first round tries to fill the response from the backlog of the first partition alone,
    // provided that the client accepts a response with a single record.
    let mut tries_backlog = options.is_eager();

    loop {
        let mut attempts = open(call, acquirer, partitions, deadline).await;
        let shares: Vec<_> =
            attempts.iter().filter_map(|attempt| attempt.open_share().cloned()).collect();
        // Subscribe before reading, so that no change is missed in between. Each step takes long if
        // there are many partitions, so other tasks get a turn between the steps.
        pause_if_due().await;
        let changes = Changes::subscribe(&shares, options).await;
        pause_if_due().await;

        let is_backlog = std::mem::take(&mut tries_backlog)
            && read_backlog(call, &mut attempts[0], options).await;
        let is_enough = is_backlog || read_all(call, &mut attempts, options, &mut remote).await;
        let is_over = Instant::now() >= deadline || shares.is_empty();
        let is_time_to_acquire = is_enough || is_over;

        if is_time_to_acquire && !(acquirer.is_awaited)() {
            // The member no longer waits for this response, so nothing is acquired. Its records
            // would count as delivered, and many such members would exhaust their delivery limit.
            drop(changes);
            // This member may have used up a wake-up, so another waiting member is woken.
            for share in &shares {
                share.wake_next_waiter(options.watch());
            }
            return Some(Vec::new());
        }

        if is_time_to_acquire {
            let taken = acquire_all(call, acquirer.member, &mut attempts, options).await;
            let has_records = taken.iter().any(|taken| taken.outcome() == Outcome::Records);
            // The shortcut has brought nothing, so read all partitions.
            if is_backlog && !has_records {
                continue;
            }
            // A log that cannot be read ends the wait. As in Kafka, a share partition that cannot be
            // opened does not: its error is sent with the other partitions' records.
            let has_read_error = attempts.iter().any(Attempt::has_failed);
            if is_over || has_records || options.min_bytes == 0 || has_read_error {
                pause_if_due().await;
                // Unsubscribe first, so that this member does not consume a wake-up that is meant for another.
                drop(changes);
                wake_other_members(&attempts, &taken, options, is_backlog);
                return Some(taken);
            }
        }

        if attempts.iter().any(Attempt::has_moved) {
            // The offset to read from has changed, because the records that were read are aborted,
            // or other members have acquired them: yield, and read again.
            tokio::task::yield_now().await;
            continue;
        }

        // A partition whose records are withheld for a while is read again after that pause.
        let wait_end = attempts
            .iter()
            .filter_map(|attempt| attempt.read.as_ref()?.withheld_until)
            .fold(deadline, Instant::min);
        match wait(changes, &mut remote, news, wait_end).await {
            AfterWait::ReadAgain => {}
            AfterWait::OtherPartitionsChanged => return None,
        }
    }
}

/// What a member has found when its wait ends.
enum AfterWait {
    /// One of the partitions that it has read may have records, or the time is over.
    ReadAgain,
    /// Other partitions of its session have changed.
    OtherPartitionsChanged,
}

/// Waits for one of `changes`, the end of a remote read, or a notification in `news`, but at most
/// until `wait_end`.
async fn wait(
    changes: Changes<'_>,
    remote: &mut RemoteReads,
    news: Option<&News>,
    wait_end: Instant,
) -> AfterWait {
    let mut has_news = false;
    let mut changed = pin!(changes.next());
    let next = poll_fn(|cx| {
        let polled = changed.as_mut().poll(cx);
        has_news = news.is_some_and(|news| news.poll_urgent(cx).is_ready());
        if has_news { Poll::Ready(()) } else { polled }
    });
    deadline::until(wait_end, remote.ended_or(pin!(next))).await;
    if has_news { AfterWait::OtherPartitionsChanged } else { AfterWait::ReadAgain }
}

/// Wakes another member for each partition in which this member may have left records. Where it has
/// looked and got nothing, there is nothing for others either. `has_skipped` tells that it has read
/// only the first partition.
fn wake_other_members(
    attempts: &[Attempt],
    taken: &[Taken],
    options: &FetchOptions,
    has_skipped: bool,
) {
    let count: usize = taken.iter().flat_map(|taken| &taken.acquired).map(count).sum();
    let is_full = count >= options.records_max;
    for (attempt, taken) in attempts.iter().zip(taken) {
        if (is_full || has_skipped || taken.outcome() != Outcome::Nothing)
            && let Some(share) = attempt.open_share()
        {
            share.wake_next_waiter(options.watch());
        }
    }
}

/// Returns an attempt for each of `partitions`, with its share partition: the group's state of
/// delivery, which must first be loaded ("opened") from the share coordinator.
///
/// A share partition that is not loaded in time is left as `None`, and does not delay the others.
async fn open(
    call: &Call,
    acquirer: &Acquirer<'_>,
    partitions: &[TopicIdPartition],
    deadline: Instant,
) -> Vec<Attempt> {
    let shares = &call.context.share_partitions;
    let member = acquirer.member;
    let mut attempts = Vec::with_capacity(partitions.len());
    for &id in partitions {
        pause_if_due().await;
        let share = match acquirer.topics.check(call, id) {
            Ok(()) => shares.opened(&member.group, id).map(Ok),
            Err(code) => Some(Err(code)),
        };
        attempts.push(Attempt { id, share, from: None, read: None });
    }

    // Load the missing share partitions. If others can be read already, wait only briefly.
    let has_open = attempts.iter().any(|attempt| attempt.open_share().is_some());
    let mut closed: Vec<_> =
        attempts.iter_mut().filter(|attempt| attempt.share.is_none()).collect();
    let until = if has_open { deadline.min(Instant::now() + OPENING_MAX) } else { deadline };
    for chunk in closed.chunks_mut(AT_ONCE) {
        pause_if_due().await;
        let openings = chunk.iter_mut().map(async |attempt| {
            attempt.share = deadline::until(until, shares.open(&member.group, attempt.id)).await;
        });
        together(openings).await;
    }
    attempts
}

/// A shortcut for a partition with a backlog: reads its next few batches, and returns whether they
/// have all the records that the member wants. The other partitions then need not be read.
async fn read_backlog(call: &Call, attempt: &mut Attempt, options: &FetchOptions) -> bool {
    // Only records that were never delivered are sure to be available, and only if the group does
    // not select records individually, for example by a filter.
    let Some(share) = attempt.open_share() else { return false };
    if share.selection().is_some() {
        return false;
    }
    let Some(from) = share.next_fetch_offset() else { return false };
    if from < share.first_untouched_offset() {
        return false;
    }

    let Ok(replica) = call.context.replica(&attempt.id) else { return false };
    call.note_reader(&replica);
    // The member must be able to get all its records from here: they must be in the local log,
    // within the limit of records in flight, and visible at the member's isolation level.
    if replica.is_diskless() || options.records_max > share.in_flight_max() {
        return false;
    }
    let end = from.saturating_add_unsigned(options.records_max as u64);
    if replica.open_view().is_none_or(|view| view.offset(options.watch()) < end) {
        return false;
    }

    call.context.metrics.fetched_partitions.add(1);
    let room =
        Room { left: options.max_bytes.min(BACKLOG_BYTES), min_one: true, from_memory: false };
    let read =
        fetch_read::read(&replica, &attempt.wanted(from, room.left), &options.limits(), room).await;
    attempt.from = Some(from);
    // The records do not all fit into this first, small read.
    if read.next_offset < end {
        return false;
    }
    attempt.read = Some(read);
    true
}

/// Reads each partition from where its next available record may be. Returns whether that is enough
/// for a response: there are `min_bytes`, or an error, or records from remote storage.
async fn read_all(
    call: &Call,
    attempts: &mut [Attempt],
    options: &FetchOptions,
    remote: &mut RemoteReads,
) -> bool {
    remote.begin_round();
    for attempt in &mut *attempts {
        attempt.from = attempt.open_share().and_then(|share| share.next_fetch_offset());
    }
    call.context.metrics.fetched_partitions.add(attempts.len() as u64);

    let readable = attempts.iter().filter(|attempt| attempt.from.is_some()).count();
    // As in Kafka, each partition gets an equal share of the response's bytes.
    let bytes_each = (options.max_bytes / readable.max(1)).max(1);
    let limits = options.limits();
    let mut found_bytes = 0;
    let mut ends_wait = false;

    for attempt in attempts {
        let Some(fetch_offset) = attempt.from else { continue };
        pause_if_due().await;
        let wanted = attempt.wanted(fetch_offset, bytes_each);
        let read = match call.context.replica(&attempt.id) {
            Ok(replica) => {
                call.note_reader(&replica);
                let room = Room { left: bytes_each, min_one: found_bytes == 0, from_memory: false };
                let read = fetch_read::read(&replica, &wanted, &limits, room).await;
                let wanted = Wanted { max_bytes: wanted.max_bytes.min(REMOTE_BYTES_MAX), ..wanted };
                remote.complete(call, &limits, &replica, &wanted, room, read)
            }
            Err(code) => Read::failed(attempt.id.partition, code),
        };

        // Another replica may have the records. Share consumers fail on errors that they do not
        // know, so the member waits as for new records.
        if read.error() == Some(ErrorCode::ReplicaNotAvailable) {
            continue;
        }
        if matches!(read.source, Source::Remote) {
            // The member waits for remote storage as for new records, so a failed remote read
            // counts as no records. Remote records are not in `counted_bytes`, and end the wait.
            if read.error().is_some() {
                continue;
            }
            found_bytes += read.bytes();
            ends_wait |= read.bytes() > 0;
        }
        found_bytes += read.counted_bytes();
        ends_wait |= read.error().is_some();
        attempt.read = Some(read);
    }
    ends_wait || found_bytes >= options.min_bytes
}

/// Acquires the records that were read, up to the record limit.
async fn acquire_all(
    call: &Call,
    member: &Member,
    attempts: &mut [Attempt],
    options: &FetchOptions,
) -> Vec<Taken> {
    // The permissions for masked fields are checked first. A check that gets no answer from the
    // policy server ends the request, which must not have used up deliveries by then.
    let topics = attempts
        .iter()
        .filter(|attempt| attempt.read.as_ref().is_some_and(|read| read.bytes() > 0))
        .map(|attempt| attempt.id.topic_id);
    let mut reader_masks = ReaderMasks::new(call, &permissions::SHARE_FETCH_TAG, topics).await;

    let mut records_left = options.records_max;
    let mut results = Vec::with_capacity(attempts.len());
    for attempt in attempts {
        pause_if_due().await;
        let taken = match (&attempt.share, attempt.read.take()) {
            (Some(Err(code)), _) => unopened(attempt.id, *code),
            (Some(Ok(share)), Some(read)) if records_left > 0 => {
                let limits = AcquireLimits {
                    from: attempt.from.unwrap_or(0),
                    records_max: records_left,
                    batch_size: options.batch_size,
                    is_strict: options.is_strict,
                };
                let (read, taken) =
                    acquire(&mut reader_masks, share, member, attempt.id, read, limits).await;
                if !taken.slices.is_empty() {
                    call.note_use(attempt.id.topic_id, Use::Reads);
                }
                attempt.read = Some(read);
                taken
            }
            (_, read) => {
                // The partition was not read, or the member has enough records.
                attempt.read = read;
                Taken::nothing(attempt.id)
            }
        };
        records_left = records_left.saturating_sub(taken.acquired.iter().map(count).sum());
        results.push(taken);
    }
    results
}

/// The answer for a share partition that cannot be opened.
fn unopened(id: TopicIdPartition, code: ErrorCode) -> Taken {
    match code {
        // Kafka's share consumers would fail on COORDINATOR_NOT_AVAILABLE, so send no error.
        ErrorCode::CoordinatorNotAvailable => {
            tracing::warn!(
                topic_id = %id.topic_id,
                partition = id.partition,
                "a share group gets no records: its share coordinator is unavailable"
            );
            Taken::nothing(id)
        }
        // The new leader does not know the group's start offset yet. The member keeps waiting, as for records.
        ErrorCode::OffsetNotAvailable => Taken::nothing(id),
        code => Taken::failed(id, code),
    }
}

/// Decrypts and masks the records in `read`, and acquires those that are available. Gives `read`
/// back with the result.
async fn acquire(
    reader_masks: &mut ReaderMasks<'_>,
    share: &Arc<SharePartition>,
    member: &Member,
    id: TopicIdPartition,
    read: Read,
    limits: AcquireLimits,
) -> (Read, Taken) {
    // Retention has deleted the records. That is no failure: the group continues after them.
    if read.error() == Some(ErrorCode::OffsetOutOfRange) {
        return (read, Taken::nothing(id));
    }
    let mut read = fetch_read::decrypt_all(vec![read]).await.remove(0);
    if let Some(code) = read.error() {
        return (read, Taken::failed(id, code));
    }

    // Twice the stored size leaves room for the header of each masked record. Only acquired batches are sent.
    let bytes_max = 2 * read.bytes();
    // A group that selects records individually, for example by a filter, may have to look at more
    // records than the member takes.
    let offsets_max =
        if share.selection().is_some() { share.in_flight_max() } else { limits.records_max };
    // Mask before acquiring, or records that cannot be served would use up their deliveries.
    let cleared = match reader_masks.mask(id, &mut read, bytes_max, offsets_max).await {
        Ok(cleared) => cleared,
        // The records cannot be masked at the moment. Share consumers fail on errors that they do
        // not know, so none is sent: the member waits, and the read is tried again after a pause.
        Err(masks::WITHHELD) => {
            read.withheld_until = Some(Instant::now() + MASKING_PAUSE);
            return (read, Taken::nothing(id));
        }
        Err(code) => return (read, Taken::failed(id, code)),
    };

    let picked = match share.selection() {
        Some(selection) => share_pick::select(share, member, &cleared, limits, selection).await,
        None => share_pick::pick(share, member, &cleared, limits),
    };
    let taken = match picked {
        Ok((acquired, slices)) => Taken { id, error: None, slices, acquired },
        Err(error) => {
            tracing::error!(%error, topic_id = %id.topic_id, partition = id.partition, "the log cannot be read");
            Taken::failed(id, error.code())
        }
    };

    // The metrics count only the batches that are sent.
    read.count_part(&taken.slices);
    (read, taken)
}

/// The number of offsets in `range`.
fn count(range: &AcquiredRecords) -> usize {
    usize::try_from(range.last_offset - range.first_offset + 1).unwrap_or(0)
}

/// The events of the share partitions that a member waits for: new records, and records that others have given back.
struct Changes<'a> {
    awaited: Vec<Pin<Box<dyn Future<Output = ()> + 'a>>>,
    /// Whether an event has arrived.
    has_come: bool,
}

impl<'a> Changes<'a> {
    /// Subscribes to the events of `shares`.
    async fn subscribe(shares: &'a [Arc<SharePartition>], options: &FetchOptions) -> Self {
        let watch = options.watch();
        let is_eager = options.is_eager();
        let awaited = shares.iter().map(|share| Box::pin(share.wait(watch, is_eager)) as _);
        let mut changes = Self { awaited: awaited.collect(), has_come: false };
        // The first poll registers the waiters.
        poll_fn(|cx| {
            changes.poll(cx);
            Poll::Ready(())
        })
        .await;
        changes
    }

    fn poll(&mut self, cx: &mut Context<'_>) {
        self.has_come |= self.awaited.iter_mut().any(|change| change.as_mut().poll(cx).is_ready());
    }

    /// Waits for the first event.
    async fn next(mut self) {
        poll_fn(|cx| {
            if !self.has_come {
                self.poll(cx);
            }
            if self.has_come { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::types::Uuid;

    #[test]
    fn members_wait_for_share_partitions_that_cannot_be_opened_yet() {
        let id = TopicIdPartition { topic_id: Uuid::ONE, partition: 0 };
        let outcome = |code| unopened(id, code).outcome();
        assert_eq!(outcome(ErrorCode::CoordinatorNotAvailable), Outcome::Nothing);
        assert_eq!(outcome(ErrorCode::OffsetNotAvailable), Outcome::Nothing);
        assert_eq!(outcome(ErrorCode::NotLeaderOrFollower), Outcome::Error);
    }
}
