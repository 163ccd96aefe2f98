//! The steps of a run with two clusters: faults on both sides and between them, the operator's requests, and waiting.

use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::{PARTITIONS, Regions, TOPIC};
use crate::client::ClientError;
use crate::client::mirrors::link::{BOOTSTRAP, Link};
use crate::client::mirrors::state::Phase;
use crate::client::mirrors::{self, Action, Start};
use crate::client::requests::create;
use crate::error::ErrorCode;
use crate::sim::clients::{Client, writers};
use crate::sim::counts::Event;
use crate::sim::course::Step;
use crate::sim::world::World;
use crate::transport::memory;

/// The name of each cluster's link to the other.
pub(super) const LINK: &str = "other";
/// How long a goal may take after the last fault.
const GOAL_MAX: Duration = Duration::from_secs(180);
/// How long the operator waits for one request.
const ASKING_MAX: Duration = Duration::from_secs(10);
/// The pause between two looks.
const LOOK: Duration = Duration::from_millis(250);
/// The steps within a cluster. [`World::step`] leaves out those that are not fair.
const STEPS: [Step; 12] = [
    Step::Revive,
    Step::Revive,
    Step::Revive,
    Step::Kill,
    Step::Kill,
    Step::Stop,
    Step::LosePower,
    Step::LosePower,
    Step::Cut,
    Step::Cut,
    Step::SlowDown,
    Step::Mend,
];

/// A request of the operator. Each may be repeated.
#[derive(Clone, Copy, Debug)]
pub(super) enum Order {
    /// Creates the topic at the source, and both links.
    SetUp,
    Start,
    Change(Action),
}

/// A new client. With this seed it is not a hasty one.
pub(super) fn operator(world: &World) -> Client {
    Client::new("operator", 0, &world.shared)
}

impl Regions {
    /// Repeats `order` until `is_reached`. Up to `faults_max` faults come first. After them it must not take long.
    pub(super) async fn reach(
        &mut self,
        goal: &str,
        order: Option<Order>,
        faults_max: usize,
        is_reached: impl Fn(&Self) -> bool,
    ) -> Option<()> {
        let (mut faults, mut calm_since) = (self.random.below(faults_max + 1), Instant::now());
        let mut answer = None;
        self.look()?;
        while !is_reached(self) {
            if let Some(order) = order {
                answer = timeout(ASKING_MAX, self.ask(order)).await.ok();
            }
            if faults > 0 {
                faults -= 1;
                // A stop at once takes a fraction of a second.
                let pause_ms = self.random.below(150) as u64;
                self.pass(Duration::from_millis(pause_ms)).await?;
                self.diary.count(Event::FaultInChange, usize::from(!is_reached(self)));
                self.fault().await?;
                if matches!(order, Some(Order::Change(_))) && self.random.below(3) == 0 {
                    self.intrude().await?;
                }
                calm_since = Instant::now();
            } else if calm_since.elapsed() < GOAL_MAX {
                self.heal();
                self.open_logs().await;
                self.pass(LOOK).await?;
            } else {
                self.complain(goal, answer.and_then(Result::err)).await;
                return None;
            }
        }
        Some(())
    }

    async fn complain(&self, goal: &str, refusal: Option<ClientError>) {
        let mut client = operator(&self.destination);
        let described =
            timeout(ASKING_MAX, mirrors::describe(&mut client.cluster, Some(TOPIC))).await;
        self.destination.diary.note(format!("{described:?}"));
        self.note_ends();
        let refusal = refusal.map(|error| format!(": {error}")).unwrap_or_default();
        let seconds = GOAL_MAX.as_secs();
        self.diary
            .find(format!("{seconds} s after all faults, the run still waits for {goal}{refusal}"));
    }

    async fn ask(&self, order: Order) -> Result<(), ClientError> {
        let mut client = operator(&self.destination);
        match order {
            Order::SetUp => {
                let mut other = operator(&self.source);
                let mut request = create(TOPIC, PARTITIONS, &[]);
                request.topics[0].replication_factor = 3;
                other.cluster.ask(&request).await?;
                mirrors::create(&mut other.cluster, &link_to(&self.destination)).await?;
                mirrors::create(&mut client.cluster, &link_to(&self.source)).await
            }
            Order::Start => {
                let options = Start { truncate: true, replication_factor: Some(3) };
                mirrors::start(&mut client.cluster, LINK, TOPIC, options).await
            }
            Order::Change(action) => mirrors::change(&mut client.cluster, TOPIC, action).await,
        }
    }

    /// Writes to the destination, which must refuse unless the mirror is stopped.
    pub(super) async fn intrude(&mut self) -> Option<()> {
        let mut client = operator(&self.destination);
        let value = format!("intruder/{}", self.random.next_u64());
        let code = writers::intrude(&mut client, value).await;
        self.pass(LOOK).await?;
        self.diary
            .count(Event::RefusedWrite, usize::from(code == Some(ErrorCode::PolicyViolation)));
        if code == Some(ErrorCode::None) && self.phase() != Some(Phase::Stopped) {
            self.destination.diary.find(format!("{TOPIC} is mirrored, and takes a write"));
        }
        self.look()
    }

    /// So many faults, with some time after each.
    pub(super) async fn upset(&mut self, faults: usize) -> Option<()> {
        for _ in 0..faults {
            self.fault().await?;
            let wait_ms = *self.random.one(&[0, 100, 1_000, 3_000]);
            self.pass(Duration::from_millis(wait_ms)).await?;
        }
        Some(())
    }

    async fn fault(&mut self) -> Option<()> {
        let step = *self.random.one(&STEPS);
        match self.random.below(8) {
            0 => self.cut_link(),
            1..=3 if !self.is_source_dead => self.source.step(step).await,
            _ => self.destination.step(step).await,
        }
        self.look()
    }

    /// Cuts all ways between the nodes of the two clusters, until the network is mended.
    pub(super) fn cut_link(&self) {
        self.diary.note("the link between the clusters is cut");
        self.diary.count(Event::LinkCut, 1);
        let cut = memory::Link { is_cut: true, ..memory::Link::default() };
        for here in &self.source.homes {
            for there in &self.destination.homes {
                self.source.network.set_link(here.ip, there.ip, cut);
                self.source.network.set_link(there.ip, here.ip, cut);
            }
        }
    }

    /// Ends all nodes of a whole source. They lose their power if each batch is synced.
    pub(super) fn kill_source(&mut self) {
        self.diary.count(Event::SourceDeath, 1);
        self.is_source_dead = true;
        let source = &mut self.source;
        source.diary.note("all nodes die");
        // None may lose records until the cluster is whole again.
        source.wounded = None;
        for node in 0..source.homes.len() {
            match source.site.is_durable {
                true => source.take_power(node),
                false => source.homes[node].kill(&source.network),
            }
        }
        self.writers.drain(..).for_each(|writer| writer.abort());
    }

    /// Mends the network, and starts all nodes but those of a dead source.
    pub(super) fn heal(&mut self) {
        self.source.network.mend();
        let source = (!self.is_source_dead).then_some(&mut self.source);
        for world in source.into_iter().chain([&mut self.destination]) {
            for node in 0..world.homes.len() {
                if world.homes[node].node.is_none() {
                    world.start(node);
                }
            }
        }
    }

    /// A log that nobody has used since a restart is closed, and shows nothing.
    async fn open_logs(&self) {
        for world in [&self.source, &self.destination] {
            let nodes = world.homes.iter().filter_map(|home| home.node.as_ref());
            for replica in nodes.flat_map(|node| node.replicas().all()) {
                if replica.name.topic == TOPIC && replica.open_view().is_none() {
                    let _ = timeout(LOOK, replica.view()).await;
                }
            }
        }
    }

    /// Lets time pass, and looks at both clusters all along.
    pub(super) async fn pass(&mut self, time: Duration) -> Option<()> {
        let end = Instant::now() + time;
        while Instant::now() < end {
            tokio::time::sleep_until(end.min(Instant::now() + LOOK)).await;
            self.look()?;
        }
        Some(())
    }
}

fn link_to(world: &World) -> Link {
    let settings = [(BOOTSTRAP.to_owned(), world.site.bootstrap())].into();
    Link { name: LINK.to_owned(), settings }
}
