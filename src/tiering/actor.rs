//! Schedules the work on the tiered replicas, and reports those that make no progress.
//!
//! Each replica is compared with its remote segments every `remote.log.manager.task.interval.ms`, and at once when its
//! role changes. On a leader that schedules a run of expiry, and one upload for each segment. The three kinds of work
//! have their own concurrency limits, so a store that hangs keeps no follower from deleting its local segments.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use actix::fut::{ActorFutureExt, wrap_future};
use actix::{Actor, ActorContext, AsyncContext, Context, Handler};

use crate::copying::Failure;
use crate::machine::schedule::Schedule;
use crate::progress::Failing;
use crate::{Tiering, chance, duration};
use vltava_protocol::backoff::Backoff;
use vltava_protocol::types::{LeaderEpoch, Millis, TopicIdPartition};
use vltava_replicas::partition::replica::Replica;
use vltava_runtime::supervision::{DeathWatch, Stop};

/// The shortest and the longest interval between two checks of the replicas.
const TICK_MS: [Millis; 2] = [10, 500];
/// The most comparisons that run at a time.
const COMPARING_MAX: usize = 16;
/// How often a warning is repeated.
pub(super) const WARNING_MS: Millis = 60_000;
/// Uploads count as lagging after ten task intervals, clamped to these bounds.
const LAG_MS: [Millis; 2] = [10_000, 300_000];
/// The backoff for a segment that cannot be uploaded, as a multiple of the longest usual one. Each attempt reads the
/// whole segment.
const LASTING_PAUSES: Millis = 10;
/// How often the catalogs are searched for deleted topics.
const MISSING_EVERY_MS: Millis = 5_000;

/// A replica's role in tiered storage. Any change of it schedules the replica's work at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Role {
    /// The leader epoch, if this node leads.
    leads: Option<LeaderEpoch>,
    /// Whether the topic is tiered. If not, its remote segments are to be deleted.
    is_tiered: bool,
    /// Whether the log has been compared with its remote segments. A log forgets that when it is reopened.
    is_compared: bool,
}

/// The actor that uploads and deletes remote segments.
pub struct Uploader {
    tiering: Arc<Tiering>,
    /// The replicas that are scheduled. Their topics were in the published metadata.
    roles: BTreeMap<TopicIdPartition, Role>,
    comparing: Schedule,
    copying: Schedule,
    expiring: Schedule,
    /// The follower replicas whose comparison with their remote segments keeps failing.
    stuck: BTreeMap<TopicIdPartition, Failing>,
    /// The partitions of deleted topics whose remote segments this node deletes.
    deleted: BTreeSet<TopicIdPartition>,
    /// The partitions that have remote segments but no topic, and since when.
    missing: BTreeMap<TopicIdPartition, Millis>,
    /// The time of the next search for partitions that have remote segments but no topic.
    search_at: Millis,
    watch: DeathWatch,
}

impl Uploader {
    /// An actor that knows no replica yet.
    pub fn new(tiering: Arc<Tiering>, watch: DeathWatch) -> Self {
        Self {
            tiering,
            roles: BTreeMap::new(),
            comparing: Schedule::default(),
            copying: Schedule::default(),
            expiring: Schedule::default(),
            stuck: BTreeMap::new(),
            deleted: BTreeSet::new(),
            missing: BTreeMap::new(),
            search_at: 0,
            watch,
        }
    }

    fn interval_ms(&self) -> Millis {
        self.tiering.tier().config.load().remote_log_manager_task_interval_ms()
    }

    fn tick_ms(&self) -> Millis {
        self.interval_ms().clamp(TICK_MS[0], TICK_MS[1])
    }

    fn tick(&mut self, ctx: &mut Context<Self>) {
        let now = self.tiering.passed();
        self.look_at_replicas(now);
        self.search_for_deleted(now, ctx);
        self.begin_turns(ctx);
        self.report(now);
    }

    fn look_at_replicas(&mut self, now: Millis) {
        let tiering = self.tiering.clone();
        let image = self.tiering.node.image.load_full();
        let mut before = std::mem::take(&mut self.roles);
        for replica in tiering.node.table.all() {
            let id = replica.id;
            let Some(role) =
                role_of(&replica).filter(|_| image.topics.by_id(id.topic_id).is_some())
            else {
                continue;
            };
            self.roles.insert(id, role);
            let old = before.remove(&id);
            if old == Some(role) {
                continue;
            }
            if old.is_none_or(|old| {
                (old.leads.is_some(), old.is_tiered) != (role.leads.is_some(), role.is_tiered)
            }) {
                self.forget(&id);
            }
            if role.leads.is_some() {
                tiering.progress_table.add(id, &replica.name);
            }
            self.comparing.hurry(id, now);
        }
        for (id, role) in before {
            let partition = image.topics.partition_by_id(id.topic_id, id.partition);
            // Keeps the role: a deleted topic's replica leaves the partition table before the metadata changes.
            let leads_on =
                partition.is_some_and(|partition| partition.leader == tiering.node.node_id);
            if leads_on && tiering.node.table.get(&id).is_none() {
                self.roles.insert(id, role);
                continue;
            }
            self.forget(&id);
            if role.leads.is_some() && image.topics.by_id(id.topic_id).is_none() {
                self.deleted.insert(id);
                self.expiring.hurry(id, now);
            }
        }
    }

    fn forget(&mut self, id: &TopicIdPartition) {
        self.tiering.progress_table.remove(id);
        for schedule in [&mut self.comparing, &mut self.copying, &mut self.expiring] {
            schedule.forget(id);
        }
    }

    fn search_for_deleted(&mut self, now: Millis, ctx: &mut Context<Self>) {
        if now < self.search_at {
            return;
        }
        self.search_at = now + MISSING_EVERY_MS;
        let mut missing = self.tiering.long_missing(&mut self.missing);
        missing.retain(|id| !self.deleted.contains(id));
        if missing.is_empty() {
            return;
        }
        self.search_at = Millis::MAX;
        let tiering = self.tiering.clone();
        let confirming = async move { tiering.confirm_deleted(missing).await };
        ctx.spawn(wrap_future::<_, Self>(confirming).map(|confirmed, uploader, _| {
            let now = uploader.tiering.passed();
            uploader.search_at = now + MISSING_EVERY_MS;
            match confirmed {
                Ok(deleted) => {
                    deleted.iter().for_each(|id| uploader.expiring.hurry(*id, now));
                    uploader.deleted.extend(deleted);
                }
                Err(why) if uploader.may_warn("missing") => {
                    tracing::warn!(
                        why,
                        "cannot confirm that a missing topic is deleted; its remote segments are kept for now"
                    );
                }
                Err(_) => {}
            }
        }));
    }

    fn begin_turns(&mut self, ctx: &mut Context<Self>) {
        let config = self.tiering.tier().config.load_full();
        let now = self.tiering.passed();
        let limit = |threads: i32| usize::try_from(threads).unwrap_or(1);
        while let Some(id) = self.comparing.begin(COMPARING_MAX, now) {
            self.compare(id, now, ctx);
        }
        while let Some(id) =
            self.copying.begin(limit(config.remote_log_manager_copier_thread_pool_size()), now)
        {
            self.copy(id, now, ctx);
        }
        while let Some(id) =
            self.expiring.begin(limit(config.remote_log_manager_expiration_thread_pool_size()), now)
        {
            self.expire(id, ctx);
        }
        let busy = self.copying.running() + self.expiring.running();
        self.tiering.tier().metrics.tiering.tasks_busy.store(busy as u64, Ordering::Relaxed);
    }

    fn compare(&mut self, id: TopicIdPartition, now: Millis, ctx: &mut Context<Self>) {
        let Some((role, replica)) =
            self.roles.get(&id).copied().zip(self.tiering.node.table.get(&id))
        else {
            // Retries soon if the role remains: the missing replica may be replaced by another in the same role.
            let pause_ms = self.roles.contains_key(&id).then(|| self.tick_ms());
            return self.comparing.end(id, pause_ms, now);
        };
        if !role.is_tiered {
            self.expiring.want(id, now);
            return self.comparing.end(id, Some(self.interval_ms()), now);
        }
        let tiering = self.tiering.clone();
        let comparing = async move { (tiering.compare(&replica).await, replica) };
        ctx.spawn(wrap_future::<_, Self>(comparing).map(
            move |(compared, replica), uploader, ctx| {
                let now = uploader.tiering.passed();
                let stuck = uploader.stuck.remove(&id);
                let pause_ms = match compared {
                    Ok(None) => uploader.tick_ms(),
                    Ok(Some(compared)) => {
                        if replica.leads() {
                            uploader.expiring.want(id, now);
                        }
                        match compared.next {
                            Some(_) => uploader.copying.want(id, now),
                            None => drop(
                                uploader
                                    .tiering
                                    .progress_table
                                    .change(&id, |progress| progress.copy_failure = None),
                            ),
                        }
                        uploader.interval_ms()
                    }
                    Err(why) if !replica.leads() => {
                        let why = format!("{}: {why}", replica.name);
                        uploader.stuck.insert(id, Failing::after(stuck, why, now));
                        uploader.interval_ms()
                    }
                    Err(why) => uploader.copy_failed(&replica, Failure::Passing(why), now),
                };
                uploader.comparing.end(id, Some(pause_ms), now);
                uploader.begin_turns(ctx);
            },
        ));
    }

    fn copy(&mut self, id: TopicIdPartition, now: Millis, ctx: &mut Context<Self>) {
        let Some(replica) = self.tiering.node.table.get(&id) else {
            return self.copying.end(id, None, now);
        };
        let tiering = self.tiering.clone();
        let copying = async move { (tiering.copy_next(&replica).await, replica) };
        ctx.spawn(wrap_future::<_, Self>(copying).map(move |(copied, replica), uploader, ctx| {
            let now = uploader.tiering.passed();
            let pause_ms = match copied {
                Ok(false) => None,
                Ok(true) => {
                    uploader
                        .tiering
                        .progress_table
                        .change(&id, |progress| progress.copy_failure = None);
                    Some(0)
                }
                Err(failure) => Some(uploader.copy_failed(&replica, failure, now)),
            };
            uploader.copying.end(id, pause_ms, now);
            uploader.begin_turns(ctx);
        }));
    }

    /// Records a failure, and returns the backoff.
    fn copy_failed(&mut self, replica: &Replica, failure: Failure, now: Millis) -> Millis {
        let config = self.tiering.tier().config.load_full();
        let max_ms = config.remote_log_manager_task_retry_backoff_max_ms();
        let lasting_ms = max_ms.saturating_mul(LASTING_PAUSES);
        let (why, backoff) = match failure {
            Failure::Passing(why) | Failure::Refused(why) => {
                (why, Backoff::new(config.remote_log_manager_task_retry_backoff_ms(), max_ms))
            }
            Failure::Lasting(why) => (why, Backoff::new(lasting_ms, lasting_ms)),
        };
        if self.may_warn("copy") {
            tracing::warn!(partition = %replica.name, why, "cannot upload a segment to remote storage");
        }
        let failures = self.tiering.progress_table.change(&replica.id, |progress| {
            progress.copy_failure = Some(Failing::after(progress.copy_failure.take(), why, now));
            progress.failures()
        });
        let jitter = config.remote_log_manager_task_retry_jitter();
        let backoff = backoff.after(failures.unwrap_or(u32::MAX).saturating_sub(1));
        backoff.jittered_ms(1.0 - jitter..1.0 + jitter, chance())
    }

    fn expire(&mut self, id: TopicIdPartition, ctx: &mut Context<Self>) {
        let may_purge = !self.tiering.node.table.deletions().is_paused();
        let tiering = self.tiering.clone();
        let is_deleted = may_purge && self.deleted.contains(&id);
        let expiring = async move {
            match tiering.node.table.get(&id) {
                _ if is_deleted => tiering.purge_deleted(id).await,
                Some(replica) if replica.is_tiered() => tiering.expire(&replica).await,
                Some(replica) if may_purge && role_of(&replica).is_some() => {
                    tiering.purge(&replica).await
                }
                _ => Ok(()),
            }
        };
        ctx.spawn(wrap_future::<_, Self>(expiring).map(move |expired, uploader, ctx| {
            let now = uploader.tiering.passed();
let failure = expired.err();
            if let Some(why) = &failure
                && uploader.may_warn("delete")
            {
                tracing::warn!(topic_id = %id.topic_id, partition = id.partition, why, "cannot delete segments from remote storage");
            }
            if is_deleted && failure.is_none() {
                uploader.deleted.remove(&id);
            }
            uploader.tiering.progress_table.change(&id, |progress| {
                let before = progress.delete_failure.take();
                progress.delete_failure = failure.map(|why| Failing::after(before, why, now));
            });
            let pause_ms = uploader.deleted.contains(&id).then(|| uploader.interval_ms());
            uploader.expiring.end(id, pause_ms, now);
            uploader.begin_turns(ctx);
        }));
    }

    fn may_warn(&self, kind: &'static str) -> bool {
        self.tiering.is_time_to_warn(kind, WARNING_MS)
    }

    fn report(&mut self, now: Millis) {
        let copying = self.copying.running();
        let expiring = self.expiring.running();
        self.watch.detail(format!(
            "{} replicas, {copying} copying, {expiring} expiring",
            self.roles.len()
        ));
        let limit_ms = self.interval_ms().saturating_mul(10).clamp(LAG_MS[0], LAG_MS[1]);
        let [lagging, deleting] = self.tiering.progress_table.problems(limit_ms, now);
        let roles = &self.roles;
        self.stuck.retain(|id, _| roles.get(id).is_some_and(|role| role.leads.is_none()));
        let stuck = self.stuck.values().find(|failing| now - failing.since >= limit_ms);
        let following = stuck.map(|failing| {
            format!(
                "a follower cannot delete its local segments, so the disk fills. {}",
                failing.why
            )
        });
        for (kind, problem) in
            [("copying", lagging), ("deleting", deleting), ("following", following)]
        {
            if let Some(text) = &problem
                && self.may_warn(kind)
            {
                tracing::warn!("{text}");
            }
            self.tiering.tier().set_node_problem(kind, problem);
        }
    }
}

/// The role of a replica; none if tiered storage has no work for it.
fn role_of(replica: &Replica) -> Option<Role> {
    let is_tiered = replica.is_tiered();
    let leads = replica.leads().then(|| replica.leader_epoch());
    let purges = leads.is_some() && replica.settings().config.remote.delete_on_disable;
    let is_compared =
        || replica.open_view().is_some_and(|view| view.highest_remote_offset().is_some());
    (is_tiered || purges).then(|| Role { leads, is_tiered, is_compared: is_compared() })
}

impl Actor for Uploader {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.tiering.progress_table.clear();
        ctx.run_interval(duration(self.tick_ms()), Self::tick);
        let [sweeper, place, keys] = [(); 3].map(|()| self.tiering.clone());
        ctx.spawn(wrap_future::<_, Self>(async move { sweeper.keep_sweeping().await }));
        ctx.spawn(wrap_future::<_, Self>(async move { place.keep_place_note().await }));
        ctx.spawn(wrap_future::<_, Self>(async move { keys.keep_keys_note().await }));
    }
}

impl Handler<Stop> for Uploader {
    type Result = ();

    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) {
        self.tiering.finish_notes();
        ctx.stop();
    }
}
