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
//! Some disasters that leave a whole copy of everything also have the clients of an ordinary run, with its verdict.
//! Power failures and wrong clocks then have its consumer groups too.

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

/// The topic that meets the disaster, and the writer of each of its partitions.
const TOPIC: &str = "orders";
const WRITERS: [&str; 2] = ["writer-0", "writer-1"];
/// The brokers are the first nodes, and each has a replica of everything.
const BROKERS: usize = NODES as usize;
/// How long the cluster may take for anything that it must do.
const WAIT_MAX: Duration = Duration::from_secs(90);
const LOOK: Duration = Duration::from_millis(100);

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
    const fn of(seed: u64) -> Self {
        let all = [
            Self::Blackout,
            Self::ForcedElection,
            Self::WrongClock,
            Self::Refusals,
            Self::ErasedControllers,
            Self::OldControllers,
            Self::Strays,
        ];
        all[(seed % all.len() as u64) as usize]
    }
}

/// One cluster and its disaster. Methods return none after a finding.
pub(super) struct Disaster {
    kind: Kind,
    world: World,
    receipts: Rc<RefCell<Receipts>>,
    /// Whether the clients of an ordinary run work too. They tolerate no loss.
    has_applications: bool,
}

fn places() -> impl Iterator<Item = TopicPartition> {
    (0..WRITERS.len()).map(|at| TopicPartition::new(TOPIC, at as i32))
}

impl Disaster {
    /// Draws the cluster. Its machines are switched off.
    pub(super) fn new(seed: u64, has_groups: bool, event_log: EventLog) -> Self {
        let (kind, mut random) = (Kind::of(seed), Random::new(seed.rotate_left(32) ^ 0x5eed));
        let mut has = |percent| random.below(100) < percent;
        let has_applications = has(25) && !matches!(kind, Kind::ForcedElection | Kind::Refusals);
        let features = Features {
            disaster: true,
            // Nothing may be written in a false history, and a coordinator writes when a session ends.
            groups: has_groups
                && has_applications
                && matches!(kind, Kind::Blackout | Kind::WrongClock),
            directories: !has_applications && has(25),
            compaction: has_applications && has(25),
            tiering: (has_applications || kind == Kind::Refusals) && has(25),
            separate_controllers: *random.one(&[0, 0, 0, 1, 1, 3]),
            ..Features::default()
        };
        let mut site = Site::new(&mut random, features, 0);
        site.is_durable = false;
        site.has_elr = random.below(5) > 0;
        site.defaults = SETTINGS.to_vec();
        event_log.note(format!("the disaster: {kind:?}, with applications {has_applications}"));
        let receipts = Rc::new(RefCell::new(Receipts::new(event_log.clone())));
        let world = World::at(site, Network::new(random.next_u64()), random, event_log);
        Self { kind, world, receipts, has_applications }
    }

    /// Carries out the whole run, up to the first finding.
    pub(super) async fn live(mut self) -> Option<()> {
        self.gather().await?;
        let mut applications = None;
        if self.has_applications {
            self.world.set_up().await?;
            applications = Some(clients::start(&mut self.world.random, &self.world.shared));
        }
        let writers = WRITERS
            .into_iter()
            .zip(places())
            .map(|(name, place)| {
                let client = Client::new(name, self.world.random.next_u64(), &self.world.shared);
                task::spawn(pipeliner::run(client, place, self.receipts.clone()))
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
        self.is_sound()?;
        self.world.shared.is_over.set(true);
        self.world.join(writers).await;
        self.judge().await?;
        if let Some(applications) = applications {
            self.world.finish(applications).await;
        }
        Some(())
    }

    /// Creates the topic under the waiting writers, and waits for its first records.
    async fn create_topic(&mut self) -> Option<()> {
        let mut settings = vec![("segment.ms", *self.world.random.one(&["2000", "600000"]))];
        if self.kind == Kind::Refusals {
            self.delay_metadata();
            settings
                .extend(self.world.site.features.tiering.then_some(("diskless.enable", "true")));
        }
        let mut request = vltava_client::requests::create(TOPIC, WRITERS.len() as i32, &settings);
        request.topics[0].replication_factor = NODES as i16;
        self.operate("a new topic", async move |client| topics::insist(client, &request).await)
            .await?;
        self.write().await?;
        self.gather().await
    }

    fn is_sound(&self) -> Option<()> {
        (!self.world.event_log.has_findings()).then_some(())
    }

    fn note(&self, text: impl std::fmt::Display) {
        self.world.event_log.note(text);
    }

    /// True in one of so many cases.
    fn one_in(&mut self, cases: usize) -> bool {
        self.world.random.below(cases) == 0
    }

    /// The nodes `0..count` in a random order.
    fn shuffled(&mut self, count: usize) -> Vec<usize> {
        let mut nodes: Vec<_> = (0..count).collect();
        self.world.random.shuffle(&mut nodes);
        nodes
    }

    /// Lets up to `most` pass until a condition holds. False if it does not.
    async fn wait(&mut self, most: Duration, holds: impl Fn(&World) -> bool) -> bool {
        let end = Instant::now() + most;
        while !holds(&self.world) && Instant::now() < end && self.is_sound().is_some() {
            self.world.pass(LOOK).await;
        }
        holds(&self.world)
    }

    /// Waits for a condition that must come.
    async fn reach(&mut self, goal: &str, holds: impl Fn(&World) -> bool) -> Option<()> {
        if !self.wait(WAIT_MAX, holds).await {
            self.is_sound()?;
            self.world.event_log.find(format!("{WAIT_MAX:?} have passed without {goal}"));
            self.world.describe();
        }
        self.is_sound()
    }

    /// Runs a command of the operator, which must end.
    async fn operate(
        &mut self,
        goal: &str,
        command: impl AsyncFnOnce(&mut Client) + 'static,
    ) -> Option<()> {
        let mut client = Client::aside("operator", &self.world.shared);
        let task = task::spawn(async move { command(&mut client).await });
        self.reach(goal, |_| task.is_finished()).await
    }

    /// Waits until each writer has delivered more records.
    async fn write(&mut self) -> Option<()> {
        let progress = |world: &World| WRITERS.map(|name| world.shared.progress.borrow()[name]);
        let before = progress(&self.world);
        let has_more =
            |world: &World| progress(world).iter().zip(before).all(|(now, before)| *now > before);
        self.reach("new records", has_more).await
    }

    /// Starts all nodes that are down, in a random order and up to `gap_ms` apart.
    async fn start_all(&mut self, gap_ms: usize) {
        for node in self.shuffled(self.world.homes.len()) {
            if self.world.homes[node].node.is_none() {
                self.world.start(node);
                self.world.pause(gap_ms).await;
            }
        }
    }

    /// Repairs the network, starts all nodes, and waits until all replicas are in sync.
    async fn gather(&mut self) -> Option<()> {
        self.world.network.repair();
        self.start_all(1).await;
        self.reach("all replicas in sync", World::is_whole).await
    }

    /// Stops or kills a node.
    async fn end(&mut self, node: usize) {
        if self.one_in(2) { self.world.stop_node(node).await } else { self.world.kill_node(node) }
    }

    /// Stops or kills all nodes.
    async fn end_all(&mut self) {
        if self.one_in(2) {
            return (0..self.world.homes.len()).for_each(|node| self.world.kill_node(node));
        }
        self.note("all nodes stop");
        let World { homes, network, .. } = &mut self.world;
        let (brokers, controllers) = homes.split_at_mut(BROKERS);
        for homes in [brokers, controllers] {
            together(homes.iter_mut().map(|home| home.stop(network))).await;
        }
    }

    /// Restarts brokers one after the other, with new records in between, so that the logs have several leader epochs.
    async fn roll(&mut self, brokers: usize) -> Option<()> {
        for node in self.shuffled(BROKERS).into_iter().take(brokers) {
            self.world.stop_node(node).await;
            self.gather().await?;
            self.write().await?;
        }
        Some(())
    }
}
