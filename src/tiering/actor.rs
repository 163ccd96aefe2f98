//! Schedules the work on the tiered replicas, and reports those that make no progress.
//!
//! To *compare* a replica is to find out from the remote log metadata how far its log is uploaded.
//! To *copy* is to upload a segment. To *purge* is to delete all remote segments of a partition.
//! Each kind of work has a `Schedule`, in which `want` and `hurry` make a partition due, and `end`
//! finishes its work, with the pause before the next run, or `None` if there is to be none.
//!
//! Each replica is compared with its remote segments every `remote.log.manager.task.interval.ms`, and at once when its
//! role changes. On a leader that schedules a run of expiry, and one upload for each segment. The three kinds of work
//! have their own concurrency limits, so a store that hangs keeps no follower from deleting its local segments.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use actix::fut::{ActorFutureExt, wrap_future};
use actix::{Actor, ActorContext, AsyncContext, Context, Handler};

use crate::comparing::Compared;
use crate::copying::Uploaded;
use crate::failure::Failure;
use crate::machine::schedule::Schedule;
use crate::progress::Failing;
use crate::{Tiering, chance, duration};
use vltava_protocol::backoff::Backoff;
use vltava_protocol::problems::Severity;
use vltava_protocol::types::{LeaderEpoch, Millis, Offset, TopicIdPartition};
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
    /// The log start offset, if this node leads. The store must soon learn of deleted records.
    log_start: Option<Offset>,
}

/// The actor that uploads and deletes remote segments.
pub struct Uploader {
    tiering: Arc<Tiering>,
    /// The replicas that are scheduled. Their topics were in the published metadata.
    roles: BTreeMap<TopicIdPartition, Role>,
    /// When each replica is next compared with its remote segments.
    comparing: Schedule,
    /// When each leader next uploads a segment.
    copying: Schedule,
    /// When each partition's remote segments are next expired or purged.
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

    /// Updates the replicas' roles, starts the work that is due, and reports problems.
    fn tick(&mut self, ctx: &mut Context<Self>) {
        let now = self.tiering.monotonic_now();
        self.update_roles(now);
        self.search_for_deleted(now, ctx);
        self.start_due_work(ctx);
        self.report(now);
    }

    /// Updates the *roles* of the node's replicas: in which epoch each leads, if it does, whether
    /// its topic is tiered, and whether its log was compared since it was opened.
    ///
    /// A replica with a new role is compared with its remote segments at once. If a topic that this
    /// node led is deleted, its purge is scheduled.
    fn update_roles(&mut self, now: Millis) {
        let tiering = self.tiering.clone();
        let image = self.tiering.node.image.load_full();
        let mut old_roles = std::mem::take(&mut self.roles);

        for replica in tiering.node.table.all() {
            let id = replica.id;
            let Some(role) = role_of(&replica) else { continue };
            if image.topics.by_id(id.topic_id).is_none() {
                continue;
            }

            self.roles.insert(id, role);
            let old = old_roles.remove(&id);
            if old == Some(role) {
                continue;
            }

            // The progress and the scheduled work are dropped if the replica changes between leader
            // and follower, or between tiered and not. A new leader epoch alone keeps them.
            let is_same_work = old.is_some_and(|old| {
                old.leads.is_some() == role.leads.is_some() && old.is_tiered == role.is_tiered
            });
            if !is_same_work {
                self.forget(&id);
            }
            if role.leads.is_some() {
                tiering.progress_table.add(id, &replica.name);
            }
            self.comparing.hurry(id, now);
        }

        // The replicas that are left in `old_roles` have lost their roles.
        for (id, role) in old_roles {
            let partition = image.topics.partition_by_id(id.topic_id, id.partition);
            // A deleted topic's replica leaves the partition table before the metadata shows the
            // deletion. Keep its role until then, or nobody would know that this node led it and
            // must purge it.
            let still_leads =
                partition.is_some_and(|partition| partition.leader == tiering.node.node_id);
            if still_leads && tiering.node.table.get(&id).is_none() {
                self.roles.insert(id, role);
                continue;
            }

            self.forget(&id);
            if role.leads.is_some() && image.topics.by_id(id.topic_id).is_none() {
                // For a partition in `deleted`, the run of expiry is the purge.
                self.deleted.insert(id);
                self.expiring.hurry(id, now);
            }
        }
    }

    /// Drops the progress and all scheduled work of a partition.
    fn forget(&mut self, id: &TopicIdPartition) {
        self.tiering.progress_table.remove(id);
        for schedule in [&mut self.comparing, &mut self.copying, &mut self.expiring] {
            schedule.forget(id);
        }
    }

    /// Looks for partitions that have long had remote segments but no topic. If the controller
    /// confirms that their topics are deleted, their purge is scheduled. Only one search runs at a
    /// time.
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
        ctx.spawn(
            wrap_future::<_, Self>(confirming)
                .map(|confirmed, uploader, _| uploader.finish_search(confirmed)),
        );
    }

    /// Schedules the purge of the partitions whose deletion is `confirmed`, and the next search.
    fn finish_search(&mut self, confirmed: Result<Vec<TopicIdPartition>, String>) {
        let now = self.tiering.monotonic_now();
        self.search_at = now + MISSING_EVERY_MS;
        match confirmed {
            Ok(deleted) => {
                for id in deleted {
                    self.expiring.hurry(id, now);
                    self.deleted.insert(id);
                }
            }
            Err(why) if self.tiering.claim_warning("missing", WARNING_MS) => {
                tracing::warn!(
                    why,
                    "cannot confirm that a missing topic is deleted; its remote segments are kept for now"
                );
            }
            Err(_) => {}
        }
    }

    /// Starts the comparisons, uploads and expiries that are due, as far as their limits allow.
    fn start_due_work(&mut self, ctx: &mut Context<Self>) {
        let config = self.tiering.tier().config.load_full();
        let now = self.tiering.monotonic_now();
        let copying_max =
            usize::try_from(config.remote_log_manager_copier_thread_pool_size()).unwrap_or(1);
        let expiring_max =
            usize::try_from(config.remote_log_manager_expiration_thread_pool_size()).unwrap_or(1);

        while let Some(id) = self.comparing.begin(COMPARING_MAX, now) {
            self.compare(id, now, ctx);
        }
        while let Some(id) = self.copying.begin(copying_max, now) {
            self.copy(id, now, ctx);
        }
        while let Some(id) = self.expiring.begin(expiring_max, now) {
            self.expire(id, ctx);
        }

        let busy = self.copying.running() + self.expiring.running();
        self.tiering.tier().metrics.tiering.tasks_busy.store(busy as u64, Ordering::Relaxed);
    }

    /// Starts the comparison of a replica with its remote segments. A replica that is no longer
    /// tiered needs none, and gets its purge scheduled instead.
    fn compare(&mut self, id: TopicIdPartition, now: Millis, ctx: &mut Context<Self>) {
        let role = self.roles.get(&id).copied();
        let (Some(role), Some(replica)) = (role, self.tiering.node.table.get(&id)) else {
            // Retries soon if the role remains: the missing replica may be replaced by another in the same role.
            let pause_ms = role.is_some().then(|| self.tick_ms());
            self.comparing.end(id, pause_ms, now);
            return;
        };
        if !role.is_tiered {
            self.expiring.want(id, now);
            self.comparing.end(id, Some(self.interval_ms()), now);
            return;
        }

        let tiering = self.tiering.clone();
        let comparing = async move { (tiering.compare(&replica).await, replica) };
        ctx.spawn(wrap_future::<_, Self>(comparing).map(
            move |(compared, replica), uploader, ctx| {
                uploader.finish_comparison(id, &replica, compared);
                uploader.start_due_work(ctx);
            },
        ));
    }

    /// Takes the result of comparing a replica with its remote segments: schedules the expiry and
    /// the upload that it calls for, and the next comparison.
    fn finish_comparison(
        &mut self,
        id: TopicIdPartition,
        replica: &Replica,
        compared: Result<Option<Compared>, String>,
    ) {
        let now = self.tiering.monotonic_now();
        // A follower's earlier failures are forgotten, unless this comparison has failed too.
        let earlier_failures = self.stuck.remove(&id);
        let pause_ms = match compared {
            // The log or the remote log metadata is not ready yet.
            Ok(None) => self.tick_ms(),
            Ok(Some(compared)) => {
                if replica.leads() {
                    self.expiring.want(id, now);
                }
                // `next` is the segment that is due for upload, which only a leader has.
                if compared.next.is_some() {
                    self.copying.want(id, now);
                } else {
                    // Nothing waits for its upload, so an earlier failure no longer matters.
                    self.tiering.progress_table.clear_copy_failure(&id);
                }
                self.interval_ms()
            }
            // A follower that cannot be compared cannot delete its local segments. `report` makes
            // that a problem of the node if it lasts.
            Err(why) if !replica.leads() => {
                let why = format!("{}: {why}", replica.name);
                self.stuck.insert(id, Failing::after(earlier_failures, why, now));
                self.interval_ms()
            }
            // On a leader, a failed comparison prevents the upload, and counts as a transient
            // failure of that upload.
            Err(why) => self.copy_failed(replica, Failure::Passing(why), now),
        };
        self.comparing.end(id, Some(pause_ms), now);
    }

    /// Starts the upload of a leader's next segment. After a success the next upload is due at
    /// once, and after a failure when its backoff has passed.
    fn copy(&mut self, id: TopicIdPartition, now: Millis, ctx: &mut Context<Self>) {
        let Some(replica) = self.tiering.node.table.get(&id) else {
            self.copying.end(id, None, now);
            return;
        };

        let tiering = self.tiering.clone();
        let copying = async move { (tiering.copy_next(&replica).await, replica) };
        ctx.spawn(wrap_future::<_, Self>(copying).map(move |(copied, replica), uploader, ctx| {
            let now = uploader.tiering.monotonic_now();
            let pause_ms = match copied {
                // The next comparison schedules an upload if one is due.
                Ok(Uploaded::Nothing) => None,
                Ok(Uploaded::Segment) => {
                    uploader.tiering.progress_table.clear_copy_failure(&id);
                    Some(0)
                }
                Err(failure) => Some(uploader.copy_failed(&replica, failure, now)),
            };
            uploader.copying.end(id, pause_ms, now);
            uploader.start_due_work(ctx);
        }));
    }

    /// Records a failed upload, and returns the backoff in milliseconds, which grows with each
    /// failure.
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

        if self.tiering.claim_warning("copy", WARNING_MS) {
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

    /// Starts to delete a partition's remote segments: all of them if its topic is deleted or no
    /// longer tiered, and otherwise the expired ones. No purge begins while deletions are paused.
    fn expire(&mut self, id: TopicIdPartition, ctx: &mut Context<Self>) {
        let may_purge = !self.tiering.node.table.deletions().is_paused();
        let tiering = self.tiering.clone();
        let is_deleted = may_purge && self.deleted.contains(&id);

        let expiring = async move {
            let replica = tiering.node.table.get(&id);
            if is_deleted {
                return tiering.purge_deleted(id).await;
            }
            match replica {
                Some(replica) if replica.is_tiered() => tiering.expire(&replica).await,
                Some(replica) if may_purge && role_of(&replica).is_some() => {
                    tiering.purge(&replica).await
                }
                _ => Ok(()),
            }
        };
        ctx.spawn(wrap_future::<_, Self>(expiring).map(move |expired, uploader, ctx| {
            uploader.finish_expiry(id, is_deleted, expired.err().map(Failure::explain));
            uploader.start_due_work(ctx);
        }));
    }

    /// Records the result of an expiry or purge. The purge of a deleted topic is repeated until it
    /// succeeds.
    fn finish_expiry(&mut self, id: TopicIdPartition, is_deleted: bool, failure: Option<String>) {
        let now = self.tiering.monotonic_now();
        if let Some(why) = &failure
            && self.tiering.claim_warning("delete", WARNING_MS)
        {
            tracing::warn!(topic_id = %id.topic_id, partition = id.partition, why, "cannot delete segments from remote storage");
        }
        if is_deleted && failure.is_none() {
            self.deleted.remove(&id);
        }

        self.tiering.progress_table.change(&id, |progress| {
            let before = progress.delete_failure.take();
            progress.delete_failure = failure.map(|why| Failing::after(before, why, now));
        });
        let pause_ms = self.deleted.contains(&id).then(|| self.interval_ms());
        self.expiring.end(id, pause_ms, now);
    }

    /// Updates the actor's status line, and the node's problems: uploads that lag, deletions that
    /// fail, and followers that cannot be compared.
    fn report(&mut self, now: Millis) {
        let copying = self.copying.running();
        let expiring = self.expiring.running();
        self.watch.detail(format!(
            "{} replicas, {copying} copying, {expiring} expiring",
            self.roles.len()
        ));

        // Something is a problem once it has lasted for ten task intervals.
        let limit_ms = self.interval_ms().saturating_mul(10).clamp(LAG_MS[0], LAG_MS[1]);
        let [lagging, deleting] = self.tiering.progress_table.problems(limit_ms, now);

        // Forget the failures of replicas that are no longer followers here.
        let roles = &self.roles;
        self.stuck.retain(|id, _| roles.get(id).is_some_and(|role| role.leads.is_none()));
        let stuck = self.stuck.values().find(|failing| now - failing.since >= limit_ms);
        let following = stuck.map(|failing| {
            format!(
                "a follower cannot delete its local segments, so the disk fills. {}",
                failing.why
            )
        });

        let conflict = self.tiering.node.ownership.conflict();
        let owner = conflict.map(|why| format!("nothing is deleted in remote storage: {why}"));

        for (kind, problem) in [
            ("copying", lagging),
            ("deleting", deleting),
            ("encrypting", self.tiering.progress_table.encryption_problem(limit_ms, now)),
            ("following", following),
            ("owner", owner),
        ] {
            // Clients notice nothing of these until the disk is full, which is a problem of its own.
            self.tiering.set_problem(kind, Severity::Attention, problem);
        }
    }
}

/// The role of a replica; none if tiered storage has no work for it.
fn role_of(replica: &Replica) -> Option<Role> {
    let is_tiered = replica.is_tiered();
    let leads = replica.leads().then(|| replica.leader_epoch());
    let purges = leads.is_some() && replica.settings().config.remote.delete_on_disable;
    if !is_tiered && !purges {
        return None;
    }

    let view = replica.open_view();
    let is_compared = view.as_ref().is_some_and(|view| view.highest_remote_offset().is_some());
    let log_start = leads.and(view).map(|view| view.log_start_offset());
    Some(Role { leads, is_tiered, is_compared, log_start })
}

impl Actor for Uploader {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.tiering.progress_table.clear();
        ctx.run_interval(duration(self.tick_ms()), Self::tick);

        let tiering = self.tiering.clone();
        ctx.spawn(wrap_future::<_, Self>(async move {
            // It fails only when the node stops.
            drop(tiering.tier().storage.keep_claim(tiering.node.ownership.clone()).await);
        }));
        let tiering = self.tiering.clone();
        ctx.spawn(wrap_future::<_, Self>(async move { tiering.keep_sweeping().await }));
        let tiering = self.tiering.clone();
        ctx.spawn(wrap_future::<_, Self>(async move { tiering.keep_place_note().await }));
        let tiering = self.tiering.clone();
        ctx.spawn(wrap_future::<_, Self>(async move { tiering.keep_keys_note().await }));
    }
}

impl Handler<Stop> for Uploader {
    type Result = ();

    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) {
        self.tiering.finish_notes();
        ctx.stop();
    }
}
