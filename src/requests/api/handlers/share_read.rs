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
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::Instant;

use super::clearance::{Clearance, Cleared};
use super::fetch_read::{self, Limits, Read, Room};
use super::fetch_remote::{RemoteReads, Source};
use super::share_pick;
use crate::api::clients::Use;
use crate::api::context::Call;
use crate::api::fetch_session::{TopicRef, Wanted};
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
use vltava_share::partition::handle::{AcquireOrder, SharePartition};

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
pub(in crate::api) struct Order {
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

impl Order {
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
        match (self.error, self.acquired.is_empty()) {
            (Some(_), _) => Outcome::Error,
            (None, true) => Outcome::Nothing,
            (None, false) => Outcome::Records,
        }
    }
}

/// The state of one partition during one attempt of a share fetch to acquire records.
struct Place {
    id: TopicIdPartition,
    /// The share partition; none while it is being opened.
    share: Option<Result<Arc<SharePartition>, ErrorCode>>,
    /// Where the next record for the share group may be; none if nothing can be acquired at present.
    from: Option<Offset>,
    /// The result of reading the log at `from`.
    read: Option<Read>,
}

impl Place {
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
        let now = self.open_share().and_then(|share| share.next_fetch_offset());
        now.is_some() && now != self.from
    }

    /// Whether the log could not be read. Records that retention has deleted are no failure: the group continues after
    /// them.
    fn has_failed(&self) -> bool {
        let error = self.read.as_ref().and_then(Read::error);
        error.is_some_and(|error| error != ErrorCode::OffsetOutOfRange)
    }
}

/// Acquires records of `partitions`, or waits for some. The results are in the order of the partitions.
/// None if the wait has ended because of `news` of other partitions.
pub(in crate::api) async fn take(
    call: &Call,
    asker: &Acquirer<'_>,
    partitions: &[TopicIdPartition],
    (order, deadline): (&Order, Instant),
    news: Option<&News>,
) -> Option<Vec<Taken>> {
    if partitions.is_empty() || order.records_max == 0 || order.max_bytes == 0 {
        return Some(Vec::new());
    }
    let mut remote = RemoteReads::default();
    let mut tries_backlog = order.is_eager();
    loop {
        let mut places = open(call, asker, partitions, deadline).await;
        let shares: Vec<_> =
            places.iter().filter_map(|place| place.open_share().cloned()).collect();
        // Subscribes before reading, so that no change is missed in between.
        pause_if_due().await;
        let changes = Changes::of(&shares, order).await;
        pause_if_due().await;
        let is_backlog = std::mem::take(&mut tries_backlog)
            && read_backlog(call, &mut places[0], order).await.is_some();
        let is_enough = is_backlog || read_all(call, &mut places, order, &mut remote).await;
        let is_over = Instant::now() >= deadline || shares.is_empty();
        if (is_enough || is_over) && !(asker.is_awaited)() {
            // Records that a disconnected member acquires count as delivered. Many such members would exhaust their
            // delivery limit.
            drop(changes);
            shares.iter().for_each(|share| share.pass_on(order.watch()));
            return Some(Vec::new());
        }
        if is_enough || is_over {
            let taken = acquire_all(call, asker.member, &mut places, order).await;
            // As in Kafka, the error of a share partition that cannot be opened is sent with the other partitions'
            // records.
            let has_some = taken.iter().any(|taken| taken.outcome() == Outcome::Records);
            if is_backlog && !has_some {
                continue;
            }
            if is_over || has_some || order.min_bytes == 0 || places.iter().any(Place::has_failed) {
                // Unsubscribes first, so that this member does not consume a wake-up that is meant for another.
                pause_if_due().await;
                drop(changes);
                pass_on(&places, &taken, order, is_backlog);
                return Some(taken);
            }
        }
        if places.iter().any(Place::has_moved) {
            // The records read were aborted, or other members acquired them: yield, and read again.
            tokio::task::yield_now().await;
            continue;
        }
        let withheld = places.iter().filter_map(|place| place.read.as_ref()?.withheld);
        let pause_end = withheld.fold(deadline, Instant::min);
        let mut has_news = false;
        let mut changed = pin!(changes.next());
        let listen = |cx: &Context<'_>| news.is_some_and(|it| it.poll_urgent(cx).is_ready());
        let next = poll_fn(|cx| {
            let polled = changed.as_mut().poll(cx);
            has_news = listen(cx);
            if has_news { Poll::Ready(()) } else { polled }
        });
        deadline::until(pause_end, remote.ended_or(pin!(next))).await;
        if has_news {
            return None;
        }
    }
}

/// Wakes another member for each partition in which this member has left records. Where it has looked and got nothing,
/// there is nothing for others either.
fn pass_on(places: &[Place], taken: &[Taken], order: &Order, has_skipped: bool) {
    let count: usize = taken.iter().flat_map(|taken| &taken.acquired).map(count).sum();
    let is_full = count >= order.records_max;
    for (place, taken) in places.iter().zip(taken) {
        if (is_full || has_skipped || taken.outcome() != Outcome::Nothing)
            && let Some(share) = place.open_share()
        {
            share.pass_on(order.watch());
        }
    }
}

/// Opens the share partitions for one read attempt. One that opens slowly does not delay the others.
async fn open(
    call: &Call,
    asker: &Acquirer<'_>,
    partitions: &[TopicIdPartition],
    deadline: Instant,
) -> Vec<Place> {
    let shares = &call.context.share_partitions;
    let member = asker.member;
    let place = |id: &TopicIdPartition| {
        let share = match asker.topics.check(call, *id) {
            Ok(()) => shares.opened(&member.group, *id).map(Ok),
            Err(code) => Some(Err(code)),
        };
        Place { id: *id, share, from: None, read: None }
    };
    let mut places = Vec::with_capacity(partitions.len());
    for id in partitions {
        pause_if_due().await;
        places.push(place(id));
    }
    let has_open = places.iter().any(|place| place.open_share().is_some());
    let mut closed: Vec<_> = places.iter_mut().filter(|place| place.share.is_none()).collect();
    let until = if has_open { deadline.min(Instant::now() + OPENING_MAX) } else { deadline };
    for some in closed.chunks_mut(AT_ONCE) {
        pause_if_due().await;
        let each = some.iter_mut().map(async |place| {
            place.share = deadline::until(until, shares.open(&member.group, place.id)).await;
        });
        together(each).await;
    }
    places
}

/// Reads a partition whose next few batches have all the records that the member wants. None for any other.
async fn read_backlog(call: &Call, place: &mut Place, order: &Order) -> Option<()> {
    let share = place.open_share().filter(|share| share.selection().is_none())?;
    let from = share.next_fetch_offset().filter(|from| *from >= share.untouched())?;
    let replica = call.context.replica(&place.id).ok().filter(|it| !it.is_diskless())?;
    let end = from.saturating_add_unsigned(order.records_max as u64);
    if order.records_max > share.in_flight_max() || replica.open_view()?.offset(order.watch()) < end
    {
        return None;
    }
    call.context.metrics.fetched_partitions.fetch_add(1, Ordering::Relaxed);
    let room = Room { left: order.max_bytes.min(BACKLOG_BYTES), min_one: true, from_memory: false };
    let read =
        fetch_read::read(&replica, &place.wanted(from, room.left), &order.limits(), room).await;
    place.from = Some(from);
    (read.next_offset >= end).then(|| place.read = Some(read))
}

/// Reads each partition from where its next record may be. Says whether that is enough for an answer.
async fn read_all(
    call: &Call,
    places: &mut [Place],
    order: &Order,
    remote: &mut RemoteReads,
) -> bool {
    remote.begin_round();
    for place in &mut *places {
        place.from = place.open_share().and_then(|share| share.next_fetch_offset());
    }
    call.context.metrics.fetched_partitions.fetch_add(places.len() as u64, Ordering::Relaxed);
    let open = places.iter().filter(|place| place.from.is_some()).count();
    // As in Kafka, each partition gets an equal share of the response's bytes.
    let bytes_each = (order.max_bytes / open.max(1)).max(1);
    let limits = order.limits();
    let mut found = 0;
    let mut is_urgent = false;
    for place in places {
        let Some(fetch_offset) = place.from else { continue };
        pause_if_due().await;
        let wanted = place.wanted(fetch_offset, bytes_each);
        let read = match call.context.replica(&place.id) {
            Ok(replica) => {
                let room = Room { left: bytes_each, min_one: found == 0, from_memory: false };
                let read = fetch_read::read(&replica, &wanted, &limits, room).await;
                let wanted = Wanted { max_bytes: wanted.max_bytes.min(REMOTE_BYTES_MAX), ..wanted };
                remote.complete(
                    (call, &limits),
                    (&replica, &wanted),
                    (bytes_each, found == 0),
                    read,
                )
            }
            Err(code) => Read::failed(place.id.partition, code),
        };
        if matches!(read.source, Source::Remote) {
            // The member waits for remote storage like for new records, and stops waiting once it has some.
            if read.error().is_some() {
                continue;
            }
            found += read.bytes();
            is_urgent |= read.bytes() > 0;
        }
        found += read.counted();
        is_urgent |= read.error().is_some();
        place.read = Some(read);
    }
    is_urgent || found >= order.min_bytes
}

/// Acquires the records that were read, up to the record limit.
async fn acquire_all(
    call: &Call,
    member: &Member,
    places: &mut [Place],
    order: &Order,
) -> Vec<Taken> {
    // Asked first: a check that gets no answer ends the request, which must not have used up deliveries by then.
    let filled = places.iter().filter(|it| it.read.as_ref().is_some_and(|read| read.bytes() > 0));
    let topics = filled.map(|place| place.id.topic_id);
    let mut clearance = Clearance::new(call, &permissions::SHARE_FETCH_TAG, topics).await;
    let mut left = order.records_max;
    let mut all = Vec::with_capacity(places.len());
    for place in places {
        pause_if_due().await;
        let taken = match (&place.share, place.read.take()) {
            (Some(Err(code)), _) => unopened(place.id, *code),
            (Some(Ok(share)), Some(read)) if left > 0 => {
                let order = AcquireOrder {
                    from: place.from.unwrap_or(0),
                    records_max: left,
                    batch_size: order.batch_size,
                    is_strict: order.is_strict,
                };
                let (read, taken) =
                    acquire(&mut clearance, (share, member), place.id, (read, order)).await;
                place.read = Some(read);
                taken
            }
            (_, read) => {
                place.read = read;
                Taken::nothing(place.id)
            }
        };
        left = left.saturating_sub(taken.acquired.iter().map(count).sum());
        all.push(taken);
    }
    all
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

/// Acquires records of one partition.
async fn acquire(
    clearance: &mut Clearance<'_>,
    (share, member): (&Arc<SharePartition>, &Member),
    id: TopicIdPartition,
    (read, order): (Read, AcquireOrder),
) -> (Read, Taken) {
    if read.error() == Some(ErrorCode::OffsetOutOfRange) {
        return (read, Taken::nothing(id));
    }
    let mut read = fetch_read::decrypted(vec![read]).await.remove(0);
    if let Some(code) = read.error() {
        return (read, Taken::failed(id, code));
    }
    // Twice the stored size leaves room for the header of each masked record. Only acquired batches are sent.
    let most =
        (2 * read.bytes(), share.selection().map_or(order.records_max, |_| share.in_flight_max()));
    // Masks before acquiring, or records that cannot be served would use up their deliveries.
    let cleared = match clearance.clear(id, &mut read, most).await {
        Ok(cleared) => cleared,
        // Share consumers fail on errors that they do not know. The member waits, as for new records.
        Err(masks::WITHHELD) => {
            read.withheld = Some(Instant::now() + MASKING_PAUSE);
            return (read, Taken::nothing(id));
        }
        Err(code) => return (read, Taken::failed(id, code)),
    };
    let picked = match share.selection() {
        Some(selection) => share_pick::select(share, member, &cleared, order, selection).await,
        None => share_pick::pick(share, member, &cleared, order),
    };
    let taken = match picked {
        Ok((acquired, slices)) => Taken { id, error: None, slices, acquired },
        Err(error) => {
            tracing::error!(%error, topic_id = %id.topic_id, partition = id.partition, "the log cannot be read");
            Taken::failed(id, error.code())
        }
    };
    read.count_part(&taken.slices);
    if !taken.slices.is_empty() {
        clearance.call.uses(id.topic_id, Use::Reads);
    }
    (read, taken)
}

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
    async fn of(shares: &'a [Arc<SharePartition>], order: &Order) -> Self {
        let watch = order.watch();
        let is_eager = order.is_eager();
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
