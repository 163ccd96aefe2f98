//! The steps of a run with two clusters: faults on both sides and between them, single writes, and waiting.

use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::book::{Batch, Book, NO_PRODUCER_ID};
use super::orders::{Order, operator};
use super::{PARTITIONS, Regions, TOPIC, topic_in};
use crate::clients::writers;
use crate::counts::Event;
use crate::course::Step;
use crate::world::World;
use vltava_client::{ClientError, mirrors};
use vltava_network::transport::memory;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::mirrors::state::Phase;
use vltava_protocol::types::{Offset, PartitionId};

/// For the parameter `faults_max` of [`Regions::reach`].
pub(super) const NO_FAULTS: usize = 0;
/// How long the clusters may take to reach an awaited state after the last fault.
const GOAL_MAX: Duration = Duration::from_secs(180);
/// How long the operator waits for one request.
const ASKING_MAX: Duration = Duration::from_secs(10);
/// The interval between two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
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
    /// Waits until `is_reached`, without an order and without faults. See [`Self::reach`].
    pub(super) async fn wait_until(
        &mut self,
        goal: &str,
        is_reached: impl Fn(&Self) -> bool,
    ) -> Option<()> {
        self.reach(goal, None, NO_FAULTS, is_reached).await
    }

    /// Repeats the operator's request `order`, if there is one, until `is_reached` holds.
    ///
    /// A random number of faults, up to `faults_max`, strikes first. After them the clusters are
    /// repaired, and must reach the state within `GOAL_MAX`. Otherwise a violation is reported, in
    /// which `goal` describes the state. Returns `None` after any violation.
    pub(super) async fn reach(
        &mut self,
        goal: &str,
        order: Option<Order>,
        faults_max: usize,
        is_reached: impl Fn(&Self) -> bool,
    ) -> Option<()> {
        let mut faults_left = self.random.below(faults_max + 1);
        let mut last_fault_at = Instant::now();
        let mut answer = None;
        self.check_invariants()?;

        while !is_reached(self) {
            if let Some(order) = order {
                answer = timeout(ASKING_MAX, self.send_order(order)).await.ok();
            }
            if faults_left > 0 {
                faults_left -= 1;
                // Wait only briefly before the fault, because a failover is over in a fraction of a
                // second.
                let pause_ms = self.random.below(150) as u64;
                self.run_for(Duration::from_millis(pause_ms)).await?;
                self.event_log.count_if(Event::FaultInChange, !is_reached(self));
                self.inject_fault().await?;
                // While the mirror changes its phase, it must still refuse the writes of clients.
                if matches!(order, Some(Order::Change(_))) && self.random.below(3) == 0 {
                    self.try_write_to_mirror().await?;
                }
                last_fault_at = Instant::now();
            } else if last_fault_at.elapsed() < GOAL_MAX {
                self.heal();
                // A log that nobody has used since a restart is closed, and could not be checked.
                self.open_logs().await;
                self.run_for(CHECK_INTERVAL).await?;
            } else {
                self.report_timeout(goal, answer.and_then(Result::err)).await;
                return None;
            }
        }
        Some(())
    }

    /// Reports that `goal` was not reached, with the state of the mirror and the last `refusal` of
    /// the operator's order.
    async fn report_timeout(&self, goal: &str, refusal: Option<ClientError>) {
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
        self.event_log.report_violation(format!(
            "{seconds} s after all faults, the run still waits for {goal}{refusal}"
        ));
    }

    /// Writes one batch without idempotence to the source, retrying with a new `draft` until it is
    /// acknowledged. Returns the batch's first offset and its values.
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
            self.run_for(CHECK_INTERVAL).await?;
        }
        self.report_timeout("a write to the source", None).await;
        None
    }

    /// Writes a record to each partition. Returns the offsets after them.
    pub(super) async fn append_to_all(&mut self) -> Option<Vec<Offset>> {
        let mut ends = Vec::new();
        for partition in 0..PARTITIONS {
            let (offset, _) = self.append(partition, |book| book.draft(NO_PRODUCER_ID, 1)).await?;
            ends.push(offset + 1);
        }
        Some(ends)
    }

    /// Writes to the destination, which must refuse unless the mirror is stopped.
    pub(super) async fn try_write_to_mirror(&mut self) -> Option<()> {
        let mut client = operator(&self.destination);
        let value = format!("intruder/{}", self.random.next_u64());
        let code = writers::intrude(&mut client, value).await;
        self.run_for(CHECK_INTERVAL).await?;
        self.event_log.count_if(Event::RefusedWrite, code == Some(ErrorCode::PolicyViolation));
        if code == Some(ErrorCode::None) && self.phase() != Some(Phase::Stopped) {
            self.destination
                .event_log
                .report_violation(format!("{TOPIC} is mirrored, and takes a write"));
        }
        self.check_invariants()
    }

    /// Injects this many faults, with some time after each.
    pub(super) async fn inject_faults(&mut self, faults: usize) -> Option<()> {
        for _ in 0..faults {
            self.inject_fault().await?;
            let wait_ms = *self.random.choose(&[0, 100, 1_000, 3_000]);
            self.run_for(Duration::from_millis(wait_ms)).await?;
        }
        Some(())
    }

    /// Injects one fault: into the link, the source or the destination.
    pub(super) async fn inject_fault(&mut self) -> Option<()> {
        let step = *self.random.choose(&STEPS);
        match self.random.below(8) {
            0 => self.cut_link(),
            1..=3 if !self.is_source_dead => self.source.step(step).await,
            _ => self.destination.step(step).await,
        }
        self.check_invariants()
    }

    /// Cuts all links between the nodes of the two clusters, until the network is repaired.
    pub(super) fn cut_link(&self) {
        self.event_log.note("the link between the clusters is cut");
        self.event_log.count(Event::LinkCut, 1);
        self.cut_connections();
    }

    fn cut_connections(&self) {
        let cut = memory::Link { is_cut: true, ..memory::Link::default() };
        for here in &self.source.machines {
            for there in &self.destination.machines {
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
        for node in 0..source.machines.len() {
            if source.site.is_durable {
                source.take_power(node);
            } else {
                source.machines[node].kill(&source.network);
            }
        }
        self.abort_writers();
    }

    /// Repairs the network but for a link that must stay cut, and starts all nodes but those of a dead source.
    pub(super) fn heal(&mut self) {
        self.source.network.repair();
        if self.is_link_cut {
            self.cut_connections();
        }
        if !self.is_source_dead {
            start_stopped_nodes(&mut self.source);
        }
        start_stopped_nodes(&mut self.destination);
    }

    /// Opens all logs: one that nobody has used since a restart is closed, and cannot be checked.
    async fn open_logs(&self) {
        for world in [&self.source, &self.destination] {
            let nodes = world.machines.iter().filter_map(|machine| machine.node.as_ref());
            for replica in nodes.flat_map(|node| node.replicas().all()) {
                if replica.name.topic == topic_in(world) && replica.open_view().is_none() {
                    let _ = timeout(CHECK_INTERVAL, replica.view()).await;
                }
            }
        }
    }

    /// Lets time pass, and checks the invariants of both clusters all along.
    pub(super) async fn run_for(&mut self, time: Duration) -> Option<()> {
        let end = Instant::now() + time;
        while Instant::now() < end {
            tokio::time::sleep_until(end.min(Instant::now() + CHECK_INTERVAL)).await;
            self.check_invariants()?;
        }
        Some(())
    }
}

fn start_stopped_nodes(world: &mut World) {
    for node in 0..world.machines.len() {
        if world.machines[node].node.is_none() {
            world.start(node);
        }
    }
}
