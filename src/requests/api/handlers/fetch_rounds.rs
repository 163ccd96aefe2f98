//! Reads the partitions of a fetch in the plan's order, until the response is full. If there is too little, it waits
//! for a change notification and reads another round.
//!
//! Each round (one read pass) rereads all partitions with a result, because records may have been deleted or the leader
//! changed. It skips idle partitions without a notification; in a session they are not even in the plan.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use smallvec::SmallVec;
use tokio::time::Instant;

use super::fetch_access::{check_permissions, find_replica};
use super::fetch_cold::Loader;
use super::fetch_read::{Limits, Read, Remainder, Room, decrypt_all, refer_to_nearby_replica};
use super::fetch_remote::{RemoteReads, Source};
use crate::api::authorize::Rights;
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

/// The state of one fetch across its rounds.
struct Rounds<'a> {
    call: &'a Call,
    limits: &'a Limits,
    /// Receives the change notifications of the partitions.
    news: Arc<News>,
    /// Whether the response may leave out partitions that need the disk.
    is_incremental: bool,
    remote: RemoteReads,
    /// Whether the first round has not ended yet.
    is_first_round: bool,
    /// The results so far, in the plan's order.
    reads: Vec<Read>,
    /// For each partition in the fetch plan, the state of its permission check and follower report.
    checks: SmallVec<[Checks; 16]>,
    /// What the permissions in `checks` were checked against.
    rights: Rights,
}

/// A partition's permission check and follower report, which are not repeated in each round.
#[derive(Clone, Copy, Default)]
struct Checks {
    /// The error if the client may not read the partition.
    refusal: Option<ErrorCode>,
    /// The follower's position has been reported to the leader. It cannot change while the request waits.
    has_reported: bool,
}

/// Makes a fetch wait `throttle_ms` for the records that the replication quota has kept out of `read`.
fn withhold(read: &mut Read, throttle_ms: Millis) {
    // A read that was cut off counts as full, which would end the wait at once.
    read.counted_bytes = 0;
    read.withheld_until = Some(Instant::now() + Duration::from_millis(throttle_ms.unsigned_abs()));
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
        is_first_round: true,
        reads: Vec::with_capacity(plan.wanted.len().max(4)),
        checks: SmallVec::new(),
        rights: call.rights(),
    };
    let begun = Instant::now();
    let mut has_waited = false;
    // In a follower's stream several fetches wait in line, and only the oldest reads. It must be
    // answered at once if too many are waiting behind it, or if the stream has broken.
    let must_answer = || limits.streams() && call.session.stream.must_answer_oldest();
    let mut now = call.context.clock.monotonic();

    loop {
        rounds.read_round(plan, now).await;
        let wait_end = match rounds.wait_end(plan, begun) {
            Some(wait_end) if !must_answer() => wait_end,
            _ => break,
        };

        // Yield between read passes, or a partition that changes constantly would monopolize the thread.
        if has_waited {
            tokio::task::yield_now().await;
        }
        has_waited = true;

        // Sleep until a partition changes, a remote read ends, or the time is over.
        let news = pin!(poll_fn(|cx| if must_answer() {
            Poll::Ready(())
        } else {
            rounds.news.poll_urgent(cx)
        }));
        deadline::until(wait_end, rounds.remote.ended_or(news)).await;

        if rounds.rights.may_have_changed(call) {
            Box::pin(rounds.check_again(plan)).await;
        }

        // Add the partitions of the session that have changed during the wait.
        now = call.context.clock.monotonic();
        call.context.fetch_sessions.extend(plan, now);
    }
    decrypt_all(rounds.reads).await
}

impl Rounds<'_> {
    /// Returns the time at which the fetch reads its partitions again if nothing wakes it earlier,
    /// or `None` if the response is due now. `begun` is the start of the fetch.
    fn wait_end(&mut self, plan: &Plan, begun: Instant) -> Option<Instant> {
        let reads = &self.reads;
        let limits = self.limits;

        // An empty response would only make the client ask again, so wait for the records that are
        // being loaded.
        let is_loading = reads
            .iter()
            .any(|read| matches!(read.remainder, Remainder::Opening | Remainder::Loading));
        let awaits_disk = is_loading && reads.iter().all(|read| read.slices.is_empty());
        let wait = if awaits_disk { limits.max_wait.max(LOAD_WAIT_MAX) } else { limits.max_wait };

        let counted_bytes: usize = reads.iter().map(Read::counted_bytes).sum();
        let is_enough = counted_bytes >= limits.min_bytes && !awaits_disk;
        // If some partitions are in remote storage, their rules decide how long to wait.
        let end = match self.remote.wait_end(reads, limits, begun + wait) {
            Some(end) => end,
            None if is_enough || plan.is_empty || reads.iter().any(Read::ends_wait) => return None,
            None => begun + wait,
        };
        if Instant::now() >= end {
            return None;
        }

        // No notification comes when a quota stops withholding records, so wake up for that.
        Some(reads.iter().filter_map(|read| read.withheld_until).fold(end, Instant::min))
    }

    /// Checks the permissions of the partitions that have joined `plan` since the last round, and
    /// appends the results to `self.checks`.
    async fn check_new_partitions(&mut self, plan: &Plan) {
        let unchecked = &plan.wanted[self.checks.len()..];
        if unchecked.is_empty() {
            return;
        }

        let refusals =
            check_permissions(self.call, unchecked, self.limits.follower.is_some()).await;
        // Without an authorizer, the list of refusals is empty.
        self.checks.extend((0..unchecked.len()).map(|index| Checks {
            refusal: refusals.get(index).copied().flatten(),
            has_reported: false,
        }));
    }

    /// Repeats the permission checks so far, and drops what was read of partitions that fail them.
    async fn check_again(&mut self, plan: &Plan) {
        self.rights = self.call.rights();
        let checked = &plan.wanted[..self.checks.len()];
        let refusals = check_permissions(self.call, checked, self.limits.follower.is_some()).await;
        for (index, refusal) in refusals.into_iter().enumerate() {
            self.checks[index].refusal = refusal;
            if let Some(code) = refusal {
                self.reads[index] = Read::failed(checked[index].partition, code);
            }
        }
    }

    /// Reads the partitions of `plan` once, in order, and leaves the results in `self.reads`.
    ///
    /// `self.reads`, `self.checks` and `plan.interests` each have an entry for every partition, in
    /// the plan's order. An interest is the partition's subscription to change notifications.
    async fn read_round(&mut self, plan: &mut Plan, now: Millis) {
        self.check_new_partitions(plan).await;

        self.remote.begin_round();
        let mut room = Room { left: self.limits.max_bytes, min_one: true, from_memory: false };
        let mut read_count = 0;
        // A new partition gets a placeholder, which its first read replaces.
        self.reads.resize_with(plan.wanted.len(), || Read::blank(0));

        for (index, (wanted, (slot, interest))) in
            plan.wanted.iter().zip(&mut plan.interests).enumerate()
        {
            // Skip a partition that had nothing left to read or is still loading, unless it has
            // changed since.
            let is_quiet = match self.reads[index].remainder {
                Remainder::Nothing => true,
                Remainder::Opening | Remainder::Loading => interest.is_loading(),
                Remainder::Unknown => false,
            };
            if is_quiet && !interest.has_changed(plan.level) {
                continue;
            }

            pause_among(plan.wanted.len()).await;
            let replica = match self.checks[index].refusal {
                Some(code) => Err(code),
                None => find_replica(self.call, wanted, self.limits.follower.is_some()),
            };
            match replica {
                Ok(replica) => {
                    self.read_partition(&replica, wanted, index, *slot, interest, room).await;
                    self.reads[index].topic = replica.id.topic_id;
                    self.report_follower(&replica, wanted, index, now);
                    if self.limits.follower.is_none() {
                        self.call.note_reader(&replica);
                    }
                }
                Err(code) => self.reads[index] = Read::failed(wanted.partition, code),
            }

            // Only the first partition with records may exceed the size limit, by one batch
            // (KIP-74).
            let read = &self.reads[index];
            room.min_one &= read.slices.is_empty();
            room.left = room.left.saturating_sub(read.bytes());
            read_count += 1;
        }

        self.call.context.metrics.fetched_partitions.add(read_count);
        self.is_first_round = false;
    }

    /// Reads one partition into `self.reads[index]`, taking at most `room` of the response.
    ///
    /// `interest` holds the partition's subscription to changes and its background load. Both send
    /// their notifications to `self.news`, where `slot` identifies the partition.
    async fn read_partition(
        &mut self,
        replica: &Arc<Replica>,
        wanted: &Wanted,
        index: usize,
        slot: Slot,
        interest: &mut Interest,
        room: Room,
    ) {
        let read = &mut self.reads[index];
        let call = self.call;
        let limits = self.limits;

        // An encrypted topic is not given to a follower that would store it unencrypted.
        if limits.follower.is_some_and(|follower| follower.would_store_in_clear(call, replica)) {
            *read = Read::failed(wanted.partition, ErrorCode::PolicyViolation);
            return;
        }

        // Subscribe before reading, so that no change is missed. A subscription that is left from
        // an earlier read is kept only if it is still for this replica and for the same kind of
        // offset.
        let waiters = replica.waiters();
        let watch = limits.watch();
        interest.subscription.take_if(|subscription| !subscription.is_for(waiters, watch));
        // A reader's first read goes to the file, so that damage there is found.
        // A reader that was subscribed already may be served from the latest batches in memory.
        let room = Room { from_memory: interest.subscription.is_some(), ..room };
        let subscription = interest
            .subscription
            .get_or_insert_with(|| Subscription::new(waiters, watch, &self.news, slot));
        subscription.begin_read();

        // A consumer may be sent to a replica in its own rack instead (KIP-392).
        if let Some(referral) = refer_to_nearby_replica(call, replica, wanted, limits) {
            *read = referral;
            return;
        }

        // Only an incremental response may leave a partition out while it is loaded in the
        // background.
        let loader = Loader { load: &mut interest.load, news: &self.news, slot };
        let loader = self.is_incremental.then_some(loader);
        let throttle_ms = limits.follower.map_or(0, |follower| follower.wait_ms(call, replica));
        // A follower beyond the replication quota gets the offsets, but no records.
        let no_room = Room::default();
        let local_room = if throttle_ms == 0 { room } else { no_room };
        read.fill(replica, wanted, limits, local_room, loader).await;

        if throttle_ms != 0 {
            withhold(read, throttle_ms);
        }
        if let Some(follower) = limits.follower {
            follower.charge(call, replica, read.bytes());
        }
        // Tell the subscription how far this read has seen, so that only later records are news.
        if let Some(end) = read.visible_end {
            subscription.end_read(end);
        }

        // The records may be in an object store: in tiered storage, or because the topic is
        // diskless, and its log has only references to them.
        if !matches!(read.source, Source::Local) || read.has_references(replica, limits) {
            let local = std::mem::replace(read, Read::blank(wanted.partition));
            *read = self.remote.complete(call, limits, replica, wanted, room, local);
        }
    }

    /// If the reader is a follower, reports its log end to the partition that this node leads. Also
    /// notes in `self.reads[index]` whether the partition needs to hear from the follower again.
    fn report_follower(
        &mut self,
        replica: &Arc<Replica>,
        wanted: &Wanted,
        index: usize,
        now: Millis,
    ) {
        let Some(follower) = self.limits.follower else { return };
        let read = &mut self.reads[index];
        // A follower outside the in-sync set is reported only in the first round, just after its
        // request has arrived. During a wait its log may have failed, and an old position must not
        // bring it into the set.
        let may_report = self.is_first_round || follower.is_in_sync(replica);
        let mut follower_end = wanted.fetch_offset;

        // `leader_end` is `None` after an error, or if the follower's log has diverged. Then there
        // is nothing to report.
        if let Some((leader_epoch, leader_end)) = read.leader_end() {
            if follower.streams() {
                // A stream reports positions when its requests arrive. Here it only notes that the
                // partition was read, and returns the offset that the follower has confirmed.
                follower_end =
                    self.call.session.stream.note_read(replica.id, wanted).unwrap_or(follower_end);
            } else if may_report && !self.checks[index].has_reported {
                self.checks[index].has_reported = true;
                if let Err(code) =
                    follower.report(self.call, replica, wanted, leader_epoch, leader_end, now)
                {
                    *read = Read::failed(wanted.partition, code);
                }
            }
        }

        read.is_awaited = follower.is_awaited(replica);
        // An idle partition is not read again until it changes, and so would not be reported again.
        // Keep it from becoming idle while the leader needs another report from this follower.
        if read.remainder == Remainder::Nothing && !follower.is_settled(replica, follower_end, now)
        {
            read.remainder = Remainder::Unknown;
        }
    }
}
