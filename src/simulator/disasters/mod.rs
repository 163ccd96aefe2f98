//! A short run with one disaster, and an operator who follows the manual. The faults of an ordinary run never take the
//! last replica of a record, or a majority of the controllers. These do.
//!
//! | file | the disaster |
//! |---|---|
//! | `outages` | all nodes lose power, each with its own loss; an operator forces an election |
//! | `histories` | controllers start on erased or old disks; logs become strays, and the right metadata returns |
//! | `mishaps` | one node's clock is wrong by a month; a producer's first batch is refused |
//!
//! `clients::pipeliner` writes all along, and `receipts` has its delivery reports. `census` reads the disks, without
//! the nodes' help. `verdict` compares both with what the cluster serves in the end:
//!
//! * Each delivered record that a disk still had after the disaster is served: once, in order, and at its offset.
//! * A record may instead be set aside and reported only if every disk has lost an earlier one, or if an election was
//!   forced while all replicas with the record were away.
//! * The last copy of the metadata survives restarts. No producer id is handed out twice.
//!
//! Some disasters that leave a whole copy of everything also have *applications*: the clients of an
//! ordinary run, with its final checks. Power failures and wrong clocks then have its consumer
//! groups too.

mod census;
mod histories;
mod mishaps;
mod outages;
mod receipts;
#[cfg(test)]
mod tests;
mod verdict;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use tokio::time::Instant;

use crate::clients::{self, Client, pipeliner, topics};
use crate::counts::Event;
use crate::course::Features;
use crate::event_log::EventLog;
use crate::home::{NODES, Site};
use crate::world::World;
pub(super) use receipts::Receipts;
use vltava_network::transport::memory::Network;
use vltava_protocol::random::Random;
use vltava_protocol::types::TopicPartition;
use vltava_runtime::task;
use vltava_runtime::together::together;

/// The topic that the disaster hits.
const TOPIC: &str = "orders";
/// The name of the client that writes to each partition of the topic.
const WRITERS: [&str; 2] = ["writer-0", "writer-1"];
/// The brokers are the first nodes, and each has a replica of everything.
const BROKERS: usize = NODES as usize;
/// How long the cluster may take for anything that it must do.
const WAIT_MAX: Duration = Duration::from_secs(90);
/// How often a condition is checked while waiting for it.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Everything expires after Kafka's usual times, and is checked often, so that a wrong clock has an effect.
const SETTINGS: [(&str, &str); 9] = [
    ("log.initial.task.delay.ms", "1000"),
    ("log.retention.check.interval.ms", "2000"),
    ("log.segment.delete.delay.ms", "1000"),
    ("offsets.retention.check.interval.ms", "2000"),
    ("producer.id.expiration.check.interval.ms", "2000"),
    ("transaction.remove.expired.transaction.cleanup.interval.ms", "2000"),
    // Most of a run is spent waiting for sessions to end, and each empty record is work for every node.
    ("broker.heartbeat.interval.ms", "1000"),
    ("broker.session.timeout.ms", "4000"),
    ("metadata.max.idle.interval.ms", "1000"),
];

/// The kinds of disasters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Blackout,
    ForcedElection,
    WrongClock,
    Refusals,
    ErasedControllers,
    OldControllers,
    Strays,
}

impl Kind {
    /// Consecutive seeds take the kinds in turn.
    const fn from_seed(seed: u64) -> Self {
        let kinds = [
            Self::Blackout,
            Self::ForcedElection,
            Self::WrongClock,
            Self::Refusals,
            Self::ErasedControllers,
            Self::OldControllers,
            Self::Strays,
        ];
        kinds[(seed % kinds.len() as u64) as usize]
    }
}

/// One cluster and its disaster. The methods that return `Option<()>` return `None` after a
/// finding, which ends the run.
pub(super) struct Disaster {
    kind: Kind,
    world: World,
    receipts: Rc<RefCell<Receipts>>,
    /// Whether the clients of an ordinary run work too. They tolerate no loss.
    has_applications: bool,
}

/// The partitions of `TOPIC`.
fn partitions() -> impl Iterator<Item = TopicPartition> {
    (0..WRITERS.len()).map(|index| TopicPartition::new(TOPIC, index as i32))
}

impl Disaster {
    /// Picks the kind of disaster and draws the cluster's setup from `seed`. The machines are still
    /// switched off. `has_groups` allows members of consumer groups among the clients.
    pub(super) fn new(seed: u64, has_groups: bool, event_log: EventLog) -> Self {
        let kind = Kind::from_seed(seed);
        let mut random = Random::new(seed.rotate_left(32) ^ 0x5eed);

        let mut chance = |percent| random.below(100) < percent;
        let has_applications = chance(25) && !matches!(kind, Kind::ForcedElection | Kind::Refusals);
        let features = Features {
            disaster: true,
            // Consumer groups run only in disasters without false metadata. While that is in use,
            // nothing may be written, but a coordinator writes when a member's session ends.
            groups: has_groups
                && has_applications
                && matches!(kind, Kind::Blackout | Kind::WrongClock),
            directories: !has_applications && chance(25),
            compaction: has_applications && chance(25),
            tiering: (has_applications || kind == Kind::Refusals) && chance(25),
            separate_controllers: *random.choose(&[0, 0, 0, 1, 1, 3]),
            ..Features::default()
        };

        let subnet = 0;
        let mut site = Site::new(&mut random, features, subnet);
        // Batches are not synced, so that a power failure loses records.
        site.is_durable = false;
        site.has_elr = random.below(5) > 0;
        site.defaults = SETTINGS.to_vec();
        site.defaults.push(("log.flush.interval.messages", "9223372036854775807"));
        event_log.note(format!("the disaster: {kind:?}, with applications {has_applications}"));

        let receipts = Rc::new(RefCell::new(Receipts::new(event_log.clone())));
        let world = World::in_network(site, Network::new(random.next_u64()), random, event_log);
        Self { kind, world, receipts, has_applications }
    }

    /// Carries out the whole run, up to the first finding: starts the cluster and its clients,
    /// causes the disaster, lets the cluster heal, and checks what it serves.
    pub(super) async fn run_to_end(mut self) -> Option<()> {
        self.recover_fully().await?;
        let mut applications = None;
        if self.has_applications {
            self.world.set_up().await?;
            applications = Some(clients::start(&mut self.world.random, &self.world.shared));
        }

        // One producer for each partition of the topic that the disaster hits.
        let writers = WRITERS
            .into_iter()
            .zip(partitions())
            .map(|(name, tp)| {
                let client = Client::new(name, self.world.random.next_u64(), &self.world.shared);
                task::spawn(pipeliner::run(client, tp, self.receipts.clone()))
            })
            .collect();
        self.create_topic().await?;

        let (outcome, event) = match self.kind {
            Kind::Blackout => (self.black_out().await, Event::Blackout),
            Kind::ForcedElection => (self.force_election().await, Event::ForcedElection),
            Kind::WrongClock => (self.set_clock_wrong().await, Event::WrongClock),
            Kind::Refusals => (self.refuse_batches().await, Event::Refusals),
            Kind::ErasedControllers => (self.erase_controllers().await, Event::ErasedControllers),
            Kind::OldControllers => (self.start_old_controllers().await, Event::OldControllers),
            Kind::Strays => (self.make_strays().await, Event::Strays),
        };
        outcome?;
        self.world.event_log.count(event, 1);

        self.world.heal().await;
        self.stop_on_finding()?;
        self.world.shared.is_over.set(true);
        self.world.join(writers).await;
        self.check_final_state().await?;
        if let Some(applications) = applications {
            self.world.finish(applications).await;
        }
        Some(())
    }

    /// Creates the topic while the writers already wait for it, and waits for its first records.
    async fn create_topic(&mut self) -> Option<()> {
        let mut settings = vec![("segment.ms", *self.world.random.choose(&["2000", "600000"]))];
        if self.kind == Kind::Refusals {
            self.delay_metadata();
            if self.world.site.features.tiering {
                settings.push(("diskless.enable", "true"));
            }
        }

        let mut request = vltava_client::requests::create(TOPIC, WRITERS.len() as i32, &settings);
        request.topics[0].replication_factor = NODES as i16;
        self.operate("a new topic", async move |client| {
            topics::create_until_done(client, &request).await
        })
        .await?;

        self.await_new_records().await?;
        self.recover_fully().await
    }

    /// Returns `None` if there is a finding, so that `?` ends the run.
    fn stop_on_finding(&self) -> Option<()> {
        if self.world.event_log.has_findings() { None } else { Some(()) }
    }

    fn note(&self, text: impl std::fmt::Display) {
        self.world.event_log.note(text);
    }

    /// Returns true with a probability of one in `cases`.
    fn one_in(&mut self, cases: usize) -> bool {
        self.world.random.below(cases) == 0
    }

    /// The nodes `0..count` in a random order.
    fn shuffled(&mut self, count: usize) -> Vec<usize> {
        let mut nodes: Vec<_> = (0..count).collect();
        self.world.random.shuffle(&mut nodes);
        nodes
    }

    /// Lets time pass until a condition `holds`, but at most `limit`. Returns whether it holds.
    async fn wait(&mut self, limit: Duration, holds: impl Fn(&World) -> bool) -> bool {
        let deadline = Instant::now() + limit;
        while !holds(&self.world) && Instant::now() < deadline && self.stop_on_finding().is_some() {
            self.world.run_for(POLL_INTERVAL).await;
        }
        holds(&self.world)
    }

    /// Waits until a condition `holds`. If it does not in time, reports that `goal` was not
    /// reached.
    async fn reach(&mut self, goal: &str, holds: impl Fn(&World) -> bool) -> Option<()> {
        if !self.wait(WAIT_MAX, holds).await {
            self.stop_on_finding()?;
            self.world
                .event_log
                .report_violation(format!("{WAIT_MAX:?} have passed without {goal}"));
            self.world.describe();
        }
        self.stop_on_finding()
    }

    /// Runs a command of the operator, which must end in time. `goal` names it in a finding.
    async fn operate(
        &mut self,
        goal: &str,
        command: impl AsyncFnOnce(&mut Client) + 'static,
    ) -> Option<()> {
        let mut client = Client::for_task("operator", &self.world.shared);
        let task = task::spawn(async move { command(&mut client).await });
        self.reach(goal, |_| task.is_finished()).await
    }

    /// Waits until each writer has delivered more records.
    async fn await_new_records(&mut self) -> Option<()> {
        let progress = |world: &World| WRITERS.map(|name| world.shared.progress.borrow()[name]);
        let before = progress(&self.world);
        self.reach("new records", |world| {
            progress(world).iter().zip(before).all(|(now, before)| *now > before)
        })
        .await
    }

    /// Starts all nodes that are down, in a random order and up to `gap_ms` apart.
    async fn start_all(&mut self, gap_ms: usize) {
        for node in self.shuffled(self.world.machines.len()) {
            if self.world.machines[node].node.is_none() {
                self.world.start(node);
                self.world.pause_up_to(gap_ms).await;
            }
        }
    }

    /// Repairs the network, starts all nodes, and waits until all replicas are in sync.
    async fn recover_fully(&mut self) -> Option<()> {
        self.world.network.repair();
        self.start_all(1).await;
        self.reach("all replicas in sync", World::is_fully_in_sync).await
    }

    /// Stops a node gracefully or kills it, at random.
    async fn stop_or_kill(&mut self, node: usize) {
        if self.one_in(2) { self.world.stop_node(node).await } else { self.world.kill_node(node) }
    }

    /// Either kills all nodes, or stops them gracefully, the brokers before separate controllers.
    async fn end_all(&mut self) {
        if self.one_in(2) {
            for node in 0..self.world.machines.len() {
                self.world.kill_node(node);
            }
            return;
        }

        self.note("all nodes stop");
        let World { machines, network, .. } = &mut self.world;
        let (brokers, controllers) = machines.split_at_mut(BROKERS);
        for machines in [brokers, controllers] {
            together(machines.iter_mut().map(|machine| machine.stop(network))).await;
        }
    }

    /// Restarts this many brokers one after the other, with new records in between, so that the
    /// logs have several leader epochs.
    async fn restart_brokers(&mut self, brokers: usize) -> Option<()> {
        for node in self.shuffled(BROKERS).into_iter().take(brokers) {
            self.world.stop_node(node).await;
            self.recover_fully().await?;
            self.await_new_records().await?;
        }
        Some(())
    }
}
