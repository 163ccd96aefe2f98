//! The steps of a run with two clusters: faults on both sides and between them, single writes, and waiting.

use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::book::{Batch, Book};
use super::orders::{Order, operator};
use super::{PARTITIONS, Regions, TOPIC, topic_in};
use crate::clients::writers;
use crate::counts::Event;
use crate::course::Step;
use vltava_client::{ClientError, mirrors};
use vltava_network::transport::memory;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::mirrors::state::Phase;
use vltava_protocol::types::{Offset, PartitionId};

/// How long the clusters may take to reach an awaited state after the last fault.
const GOAL_MAX: Duration = Duration::from_secs(180);
/// How long the operator waits for one request.
const ASKING_MAX: Duration = Duration::from_secs(10);
/// The interval between two checks.
const LOOK: Duration = Duration::from_millis(250);
/// The fault steps within one cluster. [`World::step`] skips those that could destroy a record's last replica.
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
    Step::Repair,
];

impl Regions {
    /// Repeats `order` until `is_reached`. Up to `faults_max` faults come first. After them it must not take long.
    pub(super) async fn reach(
        &mut self,
        goal: &str,
        order: Option<Order>,
        faults_max: usize,
        is_reached: impl Fn(&Self) -> bool,
    ) -> Option<()> {
        let mut faults = self.random.below(faults_max + 1);
        let mut calm_since = Instant::now();
        let mut answer = None;
        self.look()?;
        while !is_reached(self) {
            if let Some(order) = order {
                answer = timeout(ASKING_MAX, self.ask(order)).await.ok();
            }
            if faults > 0 {
                faults -= 1;
                // Waits only briefly before the fault, because a failover is over in a fraction of a second.
                let pause_ms = self.random.below(150) as u64;
                self.pass(Duration::from_millis(pause_ms)).await?;
                self.event_log.count(Event::FaultInChange, usize::from(!is_reached(self)));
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
        let described = timeout(
            ASKING_MAX,
            mirrors::describe(&mut client.cluster, Some(topic_in(&self.destination))),
        )
        .await;
        self.destination.event_log.note(format!("{described:?}"));
        self.note_ends();
        let refusal = refusal.map(|error| format!(": {error}")).unwrap_or_default();
        let seconds = GOAL_MAX.as_secs();
        self.event_log
            .find(format!("{seconds} s after all faults, the run still waits for {goal}{refusal}"));
    }

    /// Writes one batch without idempotence to the source. Each attempt has a new draft. Returns its first offset and
    /// its values.
    pub(super) async fn append(
        &mut self,
        partition: PartitionId,
        draft: impl Fn(&mut Book) -> Batch,
    ) -> Option<(Offset, Vec<String>)> {
        let mut client = operator(&self.source);
        let began = Instant::now();
        while began.elapsed() < GOAL_MAX {
            let batch = draft(&mut self.book.borrow_mut());
            let values = batch.values.clone();
            if let Some(offset) = writers::append(&mut client, &self.book, partition, batch).await {
                return Some((offset, values));
            }
            self.heal();
            self.pass(LOOK).await?;
        }
        self.complain("a write to the source", None).await;
        None
    }

    /// Writes a record to each partition. Returns the offsets after them.
    pub(super) async fn append_to_all(&mut self) -> Option<Vec<Offset>> {
        let mut ends = Vec::new();
        for partition in 0..PARTITIONS {
            ends.push(self.append(partition, |book| book.draft(-1, 1)).await?.0 + 1);
        }
        Some(ends)
    }

    /// Writes to the destination, which must refuse unless the mirror is stopped.
    pub(super) async fn intrude(&mut self) -> Option<()> {
        let mut client = operator(&self.destination);
        let value = format!("intruder/{}", self.random.next_u64());
        let code = writers::intrude(&mut client, value).await;
        self.pass(LOOK).await?;
        self.event_log
            .count(Event::RefusedWrite, usize::from(code == Some(ErrorCode::PolicyViolation)));
        if code == Some(ErrorCode::None) && self.phase() != Some(Phase::Stopped) {
            self.destination.event_log.find(format!("{TOPIC} is mirrored, and takes a write"));
        }
        self.look()
    }

    /// Injects this many faults, with some time after each.
    pub(super) async fn inject_faults(&mut self, faults: usize) -> Option<()> {
        for _ in 0..faults {
            self.fault().await?;
            let wait_ms = *self.random.one(&[0, 100, 1_000, 3_000]);
            self.pass(Duration::from_millis(wait_ms)).await?;
        }
        Some(())
    }

    pub(super) async fn fault(&mut self) -> Option<()> {
        let step = *self.random.one(&STEPS);
        match self.random.below(8) {
            0 => self.cut_link(),
            1..=3 if !self.is_source_dead => self.source.step(step).await,
            _ => self.destination.step(step).await,
        }
        self.look()
    }

    /// Cuts all links between the nodes of the two clusters, until the network is repaired.
    pub(super) fn cut_link(&self) {
        self.event_log.note("the link between the clusters is cut");
        self.event_log.count(Event::LinkCut, 1);
        self.separate();
    }

    fn separate(&self) {
        let cut = memory::Link { is_cut: true, ..memory::Link::default() };
        for here in &self.source.homes {
            for there in &self.destination.homes {
                self.source.network.set_link(here.ip, there.ip, cut);
                self.source.network.set_link(there.ip, here.ip, cut);
            }
        }
    }

    /// Ends all nodes of a healthy source. They lose their power if each batch is synced.
    pub(super) fn kill_source(&mut self) {
        self.event_log.count(Event::SourceDeath, 1);
        self.is_source_dead = true;
        let source = &mut self.source;
        source.event_log.note("all nodes die");
        // No node may lose records until the cluster is healthy again.
        source.node_with_loss = None;
        for node in 0..source.homes.len() {
            if source.site.is_durable {
                source.take_power(node)
            } else {
                source.homes[node].kill(&source.network)
            }
        }
        self.writers.drain(..).for_each(|writer| writer.abort());
    }

    /// Repairs the network but for a link that must stay cut, and starts all nodes but those of a dead source.
    pub(super) fn heal(&mut self) {
        self.source.network.repair();
        if self.is_link_cut {
            self.separate();
        }
        let source = (!self.is_source_dead).then_some(&mut self.source);
        for world in source.into_iter().chain([&mut self.destination]) {
            for node in 0..world.homes.len() {
                if world.homes[node].node.is_none() {
                    world.start(node);
                }
            }
        }
    }

    /// Opens all logs: one that nobody has used since a restart is closed, and cannot be checked.
    async fn open_logs(&self) {
        for world in [&self.source, &self.destination] {
            let nodes = world.homes.iter().filter_map(|home| home.node.as_ref());
            for replica in nodes.flat_map(|node| node.replicas().all()) {
                if replica.name.topic == topic_in(world) && replica.open_view().is_none() {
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
