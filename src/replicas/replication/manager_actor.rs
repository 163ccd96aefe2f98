//! Gives each fetcher its partitions from the published metadata. Starts a fetcher for a leader when there is something
//! to fetch from it, and stops it when there is nothing left. `widths` decides how many fetchers a leader gets.
//!
//! The manager reads no log and sends no request. It keeps nothing that a restart could lose: fetchers that an earlier
//! incarnation has left behind are replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use actix::fut::{ActorFutureExt, wrap_future};
use actix::{Actor, Addr, AsyncContext, Context, Handler};
use arc_swap::ArcSwap;
use tokio::sync::watch;

use super::fetcher_actor::{Checked, Fetcher, FetcherSpec, Tally};
use super::quota::ReplicationQuota;
use super::targets::{FetcherId, Plan, Target};
use super::widths::{Limits, Spread, Traffic, Widths};
use crate::partition::table::PartitionTable;
use vltava_client::Route;
use vltava_config::Config;
use vltava_log::manager::LogManager;
use vltava_metadata::Image;
use vltava_metrics::Metrics;
use vltava_protocol::clock::Clock;
use vltava_protocol::types::{Millis, NodeId};
use vltava_runtime::serving::{Seat, ServingThreads, Work};
use vltava_runtime::supervision::{
    AddChild, Child, DeathWatch, Handle, Host, Intensity, NotAdded, RemoveChild,
};

/// The backoff before a fetcher that kept failing is started again.
const GIVEN_UP_PAUSE: Duration = Duration::from_secs(60);

/// How often the traffic from each leader is measured.
const MEASURE_EVERY: Duration = Duration::from_millis(500);

/// The size of a fetcher's mailbox. Its assignments come through a channel of their own.
const FETCHER_MAILBOX: usize = 16;

/// The cluster's metadata has changed, and the node's replicas have applied it.
pub struct ImageChanged(pub Arc<Image>);

/// A fetcher kept failing, and its supervisor has given it up.
struct GivenUp(FetcherId);

vltava_runtime::without_reply!(ImageChanged, GivenUp);

/// The dependencies of the manager.
#[derive(Clone)]
pub struct ManagerSpec {
    pub node_id: NodeId,
    /// The node's replicas.
    pub table: Arc<PartitionTable>,
    /// The log directories, which must learn of truncations.
    pub logs: Arc<LogManager>,
    /// The current metadata.
    pub image: Arc<ArcSwap<Image>>,
    /// The node's configuration, dynamic values included.
    pub config: Arc<ArcSwap<Config>>,
    /// The epoch of this broker's registration; −1 before it is registered.
    pub broker_epoch: Arc<dyn Fn() -> i64 + Send + Sync>,
    /// How to reach the leaders.
    pub route: Route,
    /// The threads that run the fetchers, unless `sole_writer` does.
    pub threads: Arc<ServingThreads>,
    /// The thread that writes all logs, if there is only one.
    pub sole_writer: Option<Host>,
    pub clock: Clock,
    pub metrics: Arc<Metrics>,
}

/// A fetcher that runs.
struct Running {
    /// Gives the fetcher another target.
    target: Arc<watch::Sender<Target>>,
    tally: Arc<Tally>,
    seat: Seat,
}

/// The parent of all fetchers.
pub struct FetcherManager {
    spec: ManagerSpec,
    plan: Plan,
    widths: Widths,
    /// The monotonic time of the last measurement of the traffic.
    measured_at: Millis,
    /// The deadline of `widths` for which a timer was last set.
    timer_at: Option<Millis>,
    /// The budget of all throttled replicas that are followed here.
    quota: Arc<ReplicationQuota>,
    fetchers: BTreeMap<FetcherId, Running>,
    /// Fetchers that are stopping. A new one of the same name must wait for that.
    leaving: BTreeSet<FetcherId>,
    watch: DeathWatch,
}

impl FetcherManager {
    /// A manager without fetchers.
    pub fn new(spec: ManagerSpec, watch: DeathWatch) -> Self {
        let plan = Plan::new(spec.node_id);
        Self {
            measured_at: spec.clock.monotonic(),
            spec,
            plan,
            widths: Widths::default(),
            timer_at: None,
            quota: Arc::default(),
            fetchers: BTreeMap::new(),
            leaving: BTreeSet::new(),
            watch,
        }
    }

    /// Follows the partitions that this broker has in `image`.
    fn follow(&mut self, image: &Arc<Image>, ctx: &mut Context<Self>) {
        let config = self.spec.config.load();
        let first_spread = set_width(&config).map_or(Spread::Chosen(1), Spread::Set);
        self.plan.update(image, &config.inter_broker_listener_name(), first_spread);
        self.assign(ctx);
    }

    /// Measures the traffic from each leader, and changes the number of its fetchers if need be.
    fn measure(&mut self, ctx: &mut Context<Self>) {
        let now = self.spec.clock.monotonic();
        let period_ms = now - std::mem::replace(&mut self.measured_at, now);
        let mut by_leader: BTreeMap<NodeId, Traffic> = BTreeMap::new();
        for ((leader, _), fetcher) in &self.fetchers {
            fetcher.tally.drain_into(by_leader.entry(*leader).or_default());
        }

        let config = self.spec.config.load_full();
        if config.serving_shuffle_interval_ms() > 0 {
            self.widths.shuffle();
            return self.assign(ctx);
        }

        let count = |value: i32| usize::try_from(value).unwrap_or(0);
        let limits = Limits {
            threads: self.spec.threads.count(),
            session_slots: count(config.max_incremental_fetch_session_cache_slots()),
            connections_per_ip: count(config.max_connections_per_ip()),
        };
        let mut has_changed = false;
        for (leader, traffic) in by_leader {
            has_changed |= self.widths.measure(leader, traffic, period_ms, limits, now);
        }
        if has_changed {
            self.assign(ctx);
        }
    }

    /// Goes on with the changes of widths, and sets a timer for the first that may take too long.
    fn advance_widths(&mut self, ctx: &mut Context<Self>) {
        let now = self.spec.clock.monotonic();
        let set = set_width(&self.spec.config.load());
        let exists = |id| self.fetchers.contains_key(&id) || self.leaving.contains(&id);
        for id in self.widths.advance(&mut self.plan, set, exists, now) {
            if self.fetchers.contains_key(&id) {
                self.remove(id, ctx);
            }
        }

        if let Some(deadline) = self.widths.deadline()
            && self.timer_at.replace(deadline) != Some(deadline)
        {
            let delay = Duration::from_millis((deadline - now).max(1).unsigned_abs());
            ctx.run_later(delay, |manager, ctx| {
                manager.timer_at = None;
                manager.assign(ctx);
            });
        }
    }

    /// Gives each fetcher its work, stops those without any, and starts the missing ones.
    fn assign(&mut self, ctx: &mut Context<Self>) {
        self.advance_widths(ctx);

        let targets = self.widths.targets(&self.plan);
        let idle: Vec<_> =
            self.fetchers.keys().filter(|id| !targets.contains_key(id)).copied().collect();
        let mut new = Vec::new();
        for (id, target) in targets.iter() {
            match self.fetchers.get(id) {
                Some(fetcher) => {
                    // Wake the fetcher only if its assignment has changed.
                    fetcher.target.send_if_modified(|current| {
                        let is_new = current != target;
                        current.clone_from(target);
                        is_new
                    });
                }
                None if !self.leaving.contains(id) => new.push((*id, target.clone())),
                // The old fetcher has to stop first.
                None => {}
            }
        }

        drop(targets);

        for id in idle {
            self.remove(id, ctx);
        }
        for (id, target) in new {
            self.add(id, target, ctx);
        }
    }

    /// Has the supervisor start a fetcher.
    fn add(&mut self, id: FetcherId, target: Target, ctx: &mut Context<Self>) {
        let Some(supervisor) = self.watch.supervisor() else { return };
        let fetcher = Running {
            target: Arc::new(watch::Sender::new(target)),
            tally: Arc::default(),
            seat: self.spec.threads.take_seat(Work::Fetcher),
        };
        let child = self.child(id, &fetcher, ctx.address());
        let adding = supervisor.send(AddChild(child));
        self.fetchers.insert(id, fetcher);
        ctx.spawn(wrap_future::<_, Self>(adding).map(move |added, manager, ctx| {
            // A manager that died left this fetcher behind, with a target that nobody changes any more.
            if matches!(added, Ok(Err(NotAdded::Exists))) {
                manager.remove(id, ctx);
            }
        }));
    }

    /// Stops a fetcher. If there is work for it again, a new one starts afterwards.
    fn remove(&mut self, id: FetcherId, ctx: &mut Context<Self>) {
        let Some(supervisor) = self.watch.supervisor() else { return };
        self.fetchers.remove(&id);
        self.leaving.insert(id);
        let removal = supervisor.send(RemoveChild(name(id).into()));
        ctx.spawn(wrap_future::<_, Self>(removal).map(move |_, manager, ctx| {
            manager.leaving.remove(&id);
            manager.widths.stopped(id);
            manager.spec.metrics.replication.forget(id.0, id.1);
            let image = manager.spec.image.load_full();
            manager.follow(&image, ctx);
        }));
    }

    /// Describes a fetcher to the supervisor. `manager` is told if the supervisor gives the fetcher
    /// up.
    fn child(&self, id: FetcherId, fetcher: &Running, manager: Addr<Self>) -> Child {
        let spec = FetcherSpec {
            id,
            target: fetcher.target.clone(),
            tally: fetcher.tally.clone(),
            manager: manager.clone().recipient(),
            table: self.spec.table.clone(),
            logs: self.spec.logs.clone(),
            config: self.spec.config.clone(),
            broker_epoch: self.spec.broker_epoch.clone(),
            route: self.spec.route.clone(),
            clock: self.spec.clock.clone(),
            quota: self.quota.clone(),
            metrics: self.spec.metrics.clone(),
        };

        let host = match &self.spec.sole_writer {
            // A small broker runs the fetcher on the one thread that writes its logs, so an append
            // wakes no second thread. If that disk hangs, the fetcher has nothing else to do anyway.
            Some(writer) if self.spec.threads.count() == 1 => writer.clone(),
            // A larger one spreads its fetchers over the threads that serve clients.
            _ => Host { thread: Some(fetcher.seat.thread()), device: None },
        };
        let host = move || host.clone();
        Child::on(name(id), host, FETCHER_MAILBOX, &Handle::default(), move |watch| {
            Fetcher::new(spec.clone(), watch)
        })
        .intensity(Intensity::per_minute(10))
        .on_give_up(move |name| {
            tracing::error!(
                fetcher = name,
                "the fetcher keeps failing: restarts are suspended for a minute"
            );
            manager.do_send(GivenUp(id));
        })
        // At shutdown the fetchers stop at the same time, not one after the other.
        .together()
    }
}

impl Drop for FetcherManager {
    /// Takes all work from the fetchers. The next manager may give their partitions to others.
    fn drop(&mut self) {
        for fetcher in self.fetchers.values() {
            fetcher.target.send_replace(Target::default());
        }
    }
}

/// The number of fetchers for each leader, if the operator has set it.
fn set_width(config: &Config) -> Option<usize> {
    if !config.is_set("num.replica.fetchers") {
        return None;
    }
    usize::try_from(config.num_replica_fetchers()).ok()
}

/// The name of a fetcher in the supervisor: the leader's node and the fetcher's number.
fn name((leader, number): FetcherId) -> String {
    format!("{leader}-{number}")
}

impl Actor for FetcherManager {
    type Context = Context<Self>;

    /// After a restart the manager uses the current metadata: the next change may be far away.
    fn started(&mut self, ctx: &mut Self::Context) {
        let image = self.spec.image.load_full();
        self.follow(&image, ctx);
        // On a single thread, more fetchers would gain nothing.
        if self.spec.threads.count() > 1 {
            ctx.run_interval(MEASURE_EVERY, Self::measure);
        }
    }
}

impl Handler<Checked> for FetcherManager {
    type Result = ();

    fn handle(&mut self, Checked(id, check): Checked, ctx: &mut Self::Context) {
        self.widths.checked(id, check);
        self.assign(ctx);
    }
}

impl Handler<ImageChanged> for FetcherManager {
    type Result = ();

    fn handle(&mut self, ImageChanged(image): ImageChanged, ctx: &mut Self::Context) {
        self.follow(&image, ctx);
    }
}

impl Handler<GivenUp> for FetcherManager {
    type Result = ();

    fn handle(&mut self, GivenUp(id): GivenUp, ctx: &mut Self::Context) {
        ctx.run_later(GIVEN_UP_PAUSE, move |manager, ctx| {
            // The fetcher may have been restarted meanwhile; one more restart does no harm.
            if manager.fetchers.contains_key(&id) {
                manager.remove(id, ctx);
            }
        });
    }
}

vltava_runtime::stops_at_once!(FetcherManager);
