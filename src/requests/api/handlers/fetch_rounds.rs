//! Reads the partitions of a fetch in the plan's order, until the response is full. If there is too little, it waits
//! for a change notification and reads another round.
//!
//! Each round (one read pass) rereads all partitions with a result, because records may have been deleted or the leader
//! changed. It skips idle partitions without a notification; in a session they are not even in the plan.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use smallvec::SmallVec;
use tokio::time::Instant;

use super::fetch_access::{find, refused};
use super::fetch_cold::Loader;
use super::fetch_read::{Limits, Read, Rest, Room, decrypted, nearby};
use super::fetch_remote::{RemoteReads, Source};
use crate::api::context::Call;
use crate::api::deadline;
use crate::api::fetch_session::{Interest, Plan, Wanted};
use vltava_log::news::{News, Slot, Subscription};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::Millis;
use vltava_replicas::partition::replica::Replica;
use vltava_runtime::turns::pause_among;

/// How long a response without records waits for records that are being loaded from disk, whatever `max_wait_ms` says.
const LOAD_WAIT_MAX: Duration = Duration::from_secs(2);

struct Rounds<'a> {
    call: &'a Call,
    limits: &'a Limits,
    news: Arc<News>,
    /// Whether the response may leave out partitions that need the disk.
    is_incremental: bool,
    remote: RemoteReads,
    is_first: bool,
    /// The results so far, in the plan's order.
    reads: Vec<Read>,
    /// For each partition in the fetch plan, the state of its permission check and follower report.
    steps: SmallVec<[Steps; 16]>,
}

/// The steps that are done only once per request for a partition.
#[derive(Clone, Copy, Default)]
struct Steps {
    /// The error if the client may not read the partition.
    refusal: Option<ErrorCode>,
    /// The follower's position has been reported to the leader. It cannot change while the request waits.
    has_reported: bool,
}

/// Reads the partitions, and decrypts the records that need it. Waits while there is too little and time is left.
/// Partitions of the session that change meanwhile are added to the plan.
pub(in crate::api) async fn gather(call: &Call, plan: &mut Plan, limits: &Limits) -> Vec<Read> {
    let mut rounds = Rounds {
        call,
        limits,
        news: plan.news.clone(),
        is_incremental: plan.is_incremental(),
        remote: RemoteReads::default(),
        is_first: true,
        reads: Vec::with_capacity(plan.wanted.len().max(4)),
        steps: SmallVec::new(),
    };
    let begun = Instant::now();
    let mut has_waited = false;
    let is_pressed = || limits.streams() && call.session.stream.is_pressed();
    let mut now = call.context.clock.monotonic();
    loop {
        rounds.read(plan, now).await;
        let Some(end) = rounds.wait_end(plan, begun).filter(|_| !is_pressed()) else {
            return decrypted(rounds.reads).await;
        };
        // Yield between read passes, or a partition that changes constantly would monopolize the thread.
        if std::mem::replace(&mut has_waited, true) {
            tokio::task::yield_now().await;
        }
        let news = pin!(poll_fn(|cx| match is_pressed() {
            true => Poll::Ready(()),
            false => rounds.news.poll_urgent(cx),
        }));
        deadline::until(end, rounds.remote.ended_or(news)).await;
        now = call.context.clock.monotonic();
        call.context.fetch_sessions.extend(plan, now);
    }
}

impl Rounds<'_> {
    /// When the fetch reads its partitions again if nothing wakes it earlier; none if the response is due now.
    fn wait_end(&mut self, plan: &Plan, begun: Instant) -> Option<Instant> {
        let reads = &self.reads;
        let limits = self.limits;
        let is_loading =
            reads.iter().any(|read| matches!(read.rest, Rest::Opening | Rest::Loading));
        let awaits_disk = is_loading && reads.iter().all(|read| read.slices.is_empty());
        let wait = if awaits_disk { limits.max_wait.max(LOAD_WAIT_MAX) } else { limits.max_wait };
        let counted: usize = reads.iter().map(Read::counted).sum();
        let is_enough = counted >= limits.min_bytes && !awaits_disk;
        let end = match self.remote.wait_end(reads, limits, begun + wait) {
            Some(end) => end,
            None if is_enough || plan.is_empty || reads.iter().any(Read::ends_wait) => return None,
            None => begun + wait,
        };
        let withheld = reads.iter().filter_map(|read| read.withheld);
        (Instant::now() < end).then(|| withheld.fold(end, Instant::min))
    }

    /// Reads the partitions of the fetch plan once.
    async fn read(&mut self, plan: &mut Plan, now: Millis) {
        let new = &plan.wanted[self.steps.len()..];
        if !new.is_empty() {
            let refused = refused(self.call, new, self.limits.follower.is_some()).await;
            let refusals = (0..new.len()).map(|at| refused.get(at).copied().flatten());
            self.steps.extend(refusals.map(|refusal| Steps { refusal, ..Steps::default() }));
        }
        self.remote.begin_round();
        let mut room = Room { left: self.limits.max_bytes, min_one: true, from_memory: false };
        let mut looks = 0;
        self.reads.resize_with(plan.wanted.len(), || Read::blank(0));
        for (at, (wanted, (slot, interest))) in
            plan.wanted.iter().zip(&mut plan.interests).enumerate()
        {
            let is_quiet = match self.reads[at].rest {
                Rest::Nothing => true,
                Rest::Opening | Rest::Loading => interest.is_loading(),
                Rest::Unknown => false,
            };
            if is_quiet && !interest.has_changed(plan.level) {
                continue;
            }
            pause_among(plan.wanted.len()).await;
            let found = match self.steps[at].refusal {
                Some(code) => Err(code),
                None => find(self.call, wanted, self.limits.follower.is_some()),
            };
            match found {
                Ok(replica) => {
                    self.look(&replica, wanted, at, (*slot, interest), room).await;
                    self.reads[at].topic = replica.id.topic_id;
                    self.report(&replica, wanted, at, now);
                }
                Err(code) => self.reads[at] = Read::failed(wanted.partition, code),
            }
            let read = &self.reads[at];
            room.min_one &= read.slices.is_empty();
            room.left = room.left.saturating_sub(read.bytes());
            looks += 1;
        }
        self.call.context.metrics.fetched_partitions.fetch_add(looks, Ordering::Relaxed);
        self.is_first = false;
    }

    /// Reads one partition. Subscribes to its change notifications first, so that none is missed.
    async fn look(
        &mut self,
        replica: &Arc<Replica>,
        wanted: &Wanted,
        at: usize,
        (slot, interest): (Slot, &mut Interest),
        room: Room,
    ) {
        let read = &mut self.reads[at];
        let call = self.call;
        let limits = self.limits;
        if limits.follower.is_some_and(|follower| follower.would_store_in_clear(call, replica)) {
            *read = Read::failed(wanted.partition, ErrorCode::PolicyViolation);
            return;
        }
        let waiters = replica.waiters();
        let watch = limits.watch();
        interest.subscription.take_if(|known| !known.is_for(waiters, watch));
        let room = Room { from_memory: interest.subscription.is_some(), ..room };
        let subscribe = || Subscription::new(waiters, watch, &self.news, slot);
        let subscription = interest.subscription.get_or_insert_with(subscribe);
        subscription.begin_read();
        if let Some(referral) = nearby(call, replica, wanted, limits) {
            *read = referral;
            return;
        }
        let loader = Loader { load: &mut interest.load, news: &self.news, slot };
        let loader = self.is_incremental.then_some(loader);
        // A follower beyond the quota gets no records, and waits.
        let wait_ms = limits.follower.map_or(0, |follower| follower.wait_ms(call, replica));
        read.fill(
            replica,
            wanted,
            limits,
            if wait_ms == 0 { room } else { Room::default() },
            loader,
        )
        .await;
        if wait_ms != 0 {
            read.counted = 0;
            read.withheld = Some(Instant::now() + Duration::from_millis(wait_ms.unsigned_abs()));
        }
        if let Some(follower) = limits.follower {
            follower.charge(call, replica, read.bytes());
        }
        if let Some(end) = read.end {
            subscription.end_read(end);
        }
        if !matches!(read.source, Source::Local)
            || (!read.slices.is_empty() && limits.follower.is_none() && replica.is_diskless())
        {
            let local = std::mem::replace(read, Read::blank(wanted.partition));
            *read = self.remote.complete(
                (call, limits),
                (replica, wanted),
                (room.left, room.min_one),
                local,
            );
        }
    }

    /// Tells the leader how far a follower is, and finds out whether the leader needs more from it.
    fn report(&mut self, replica: &Arc<Replica>, wanted: &Wanted, at: usize, now: Millis) {
        let Some(follower) = self.limits.follower else { return };
        let read = &mut self.reads[at];
        // Only a request that has just arrived brings a follower in sync: its log may have failed during the wait.
        let may_report = self.is_first || follower.is_in_sync(replica);
        let mut log_end = wanted.fetch_offset;
        if let Some(leader) = read.leader_end() {
            if follower.streams() {
                log_end = self.call.session.stream.read(replica.id, wanted).unwrap_or(log_end);
            } else if may_report
                && !std::mem::replace(&mut self.steps[at].has_reported, true)
                && let Err(code) = follower.report(self.call, replica, wanted, leader, now)
            {
                *read = Read::failed(wanted.partition, code);
            }
        }
        read.is_awaited = follower.is_awaited(replica);
        if read.rest == Rest::Nothing && !follower.is_settled(replica, log_end, now) {
            read.rest = Rest::Unknown;
        }
    }
}
