//! The state of a run: machines, network, clients, and the invariant checks.

use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::clients::{self, Running, Shared, topics};
use crate::counts::Event;
use crate::course::{Features, Steps};
use crate::event_log::EventLog;
use crate::home::{Machine, Site};
use crate::metadata::Metadata;
use crate::operator::Operator;
use crate::replicas::Replicas;
use crate::tiering::Bucket;
use vltava_network::transport::memory::Network;
use vltava_protocol::random::Random;

/// How often the invariants are checked while time passes.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How long a new cluster may take until its topics are there.
const START_MAX: Duration = Duration::from_secs(120);
/// How long a client may take to end its last request.
pub(super) const END_MAX: Duration = Duration::from_secs(120);

/// One simulated cluster, with its clients and its checks.
pub(super) struct World {
    pub(super) event_log: EventLog,
    pub(super) random: Random,
    pub(super) network: Network,
    /// The machines of the nodes. A `usize` called `node` is an index into this list.
    pub(super) machines: Vec<Machine>,
    pub(super) shared: Shared,
    pub(super) site: Site,
    /// The node that has lost records, until all replicas are in sync again.
    pub(super) node_with_loss: Option<usize>,
    /// The node with a damaged segment, which nobody may have noticed yet.
    pub(super) node_with_damage: Option<usize>,
    /// Whether some nodes have another history of the metadata. They then agree on nothing, and may
    /// refuse to run.
    pub(super) has_two_histories: bool,
    pub(super) replicas: Replicas,
    pub(super) bucket: Bucket,
    pub(super) metadata: Metadata,
    pub(super) operator: Operator,
}

impl World {
    /// Creates a cluster whose machines are switched off.
    pub(super) fn new(seed: u64, features: Features, event_log: EventLog) -> Self {
        let mut random = Random::new(seed);
        let site = Site::new(&mut random, features, 0);
        let network = Network::new(random.next_u64());
        Self::in_network(site, network, random, event_log)
    }

    /// Creates a cluster with the configuration `site`, in a `network` that may have other clusters
    /// too. Its machines are formatted, and switched off.
    pub(super) fn in_network(
        site: Site,
        network: Network,
        mut random: Random,
        event_log: EventLog,
    ) -> Self {
        let bucket = Bucket::new(event_log.clone(), &site);
        // A cluster with racks has one more broker, so that each of its two racks has two.
        let extra_nodes = i32::from(site.features.racks) + site.features.separate_controllers;
        let mut machines = Vec::new();
        for id in 1..=site.features.nodes() + extra_nodes {
            // Each clock runs up to one percent fast or slow. The unit is parts per million.
            let clock_gain = random.below(20_000) as i64 - 10_000;
            machines.push(Machine::new(id, &site, clock_gain, &bucket.store));
        }
        event_log.note(&site);

        Self {
            shared: Shared::new(&event_log, &network, &site),
            site,
            replicas: Replicas::new(event_log.clone()),
            bucket,
            metadata: Metadata::new(event_log.clone()),
            operator: Operator::new(&event_log),
            event_log,
            random,
            network,
            machines,
            node_with_loss: None,
            node_with_damage: None,
            has_two_histories: false,
        }
    }

    /// Carries out the whole run, up to the first finding.
    pub(super) async fn run_to_end(mut self, mut steps: Steps) {
        for node in 0..self.machines.len() {
            self.start(node);
        }
        if self.set_up().await.is_none() {
            return;
        }

        let clients = clients::start(&mut self.random, &self.shared);
        while let Some(step) = steps(&self.event_log.counts()) {
            self.step(step).await;
            if self.event_log.has_findings() {
                return;
            }
        }

        self.heal().await;
        if !self.event_log.has_findings() {
            self.finish(clients).await;
        }
    }

    /// Creates the clients' topics, and waits until all replicas are in sync. `None` after a
    /// finding.
    pub(super) async fn set_up(&mut self) -> Option<()> {
        let set_up = timeout(START_MAX, topics::set_up(&self.shared, self.random.next_u64()));
        // Every node must know the settings before a client comes.
        if set_up.await.is_err() || !self.recover_fully().await {
            self.event_log.report_violation("a new cluster does not serve");
            return None;
        }
        Some(())
    }

    /// Ends the clients after all faults are repaired, and makes the final checks.
    pub(super) async fn finish(mut self, clients: Running) {
        // The clients end in stages, because the later ones consume what the earlier ones have
        // written.
        self.shared.is_over.set(true);
        self.join(clients.ordinary).await;
        self.shared.is_input_complete.set(true);
        self.join(vec![clients.copier]).await;
        if self.site.features.groups {
            self.settle_groups().await;
            clients.members.iter().for_each(JoinHandle::abort);
        }

        // The followers learn what is committed with their next fetch.
        self.run_for(Duration::from_secs(1)).await;
        self.replicas.check_again(&self.machines);
        if self.site.features.tiering {
            self.wait_for_copies().await;
            let is_final = true;
            self.bucket.check(
                &self.machines,
                &self.replicas,
                &self.shared.known.borrow(),
                is_final,
            );
        }
        // Have every node's replica of the compacted topic checked.
        for machine in &mut self.machines {
            machine.needs_compaction_check = true;
        }
        self.check_invariants();

        if !self.event_log.has_findings() {
            self.check_final_state().await;
            // The share group has got all records, so its members may end.
            self.shared.is_drained.set(true);
            self.join(clients.workers).await;
            self.end_operations().await;
        }
    }

    /// Runs the operator's tasks that follow the final check of the records.
    async fn end_operations(mut self) {
        let Features { backups, tiering, .. } = self.site.features;
        if backups && !self.event_log.has_findings() {
            self.back_up_everything().await;
        }
        if tiering && !self.event_log.has_findings() {
            self.count_lost_records();
            self.expire_everything().await;
        }
        self.restore_elsewhere().await;
    }

    /// Starts a node's process.
    pub(super) fn start(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        self.event_log.note(format!("start node {}", machine.id));
        self.event_log.count_if(Event::StartWithoutDisk, machine.lacks_disk());
        if let Err(error) = machine.start(&self.network) {
            let text = format!("node {} does not start: {error}", machine.id);
            // A failed start is a violation only on a single node: a cluster's disks may stay broken.
            if self.site.features.single_node {
                self.event_log.report_violation(text);
            } else {
                self.event_log.note(text);
            }
            machine.kill(&self.network);
        }
    }

    /// Lets simulated time pass, and checks the invariants all along. Returns early after a
    /// finding.
    pub(super) async fn run_for(&mut self, time: Duration) {
        let mut left = time;
        while !left.is_zero() && !self.event_log.has_findings() {
            let slice = left.min(CHECK_INTERVAL);
            tokio::time::sleep(slice).await;
            left -= slice;
            self.check_invariants();
        }
    }

    /// Lets a random time of less than `max_ms` pass.
    pub(super) async fn pause_up_to(&mut self, max_ms: usize) {
        let pause = self.random.below(max_ms) as u64;
        self.run_for(Duration::from_millis(pause)).await;
    }

    /// Checks all invariants that must hold at any time, and reports each violation. That includes
    /// a node that has given up by itself although its disks work.
    pub(super) fn check_invariants(&mut self) {
        self.event_log.count_check();
        for machine in &mut self.machines {
            if let Some((why, gave_up)) = machine.node.as_mut().and_then(|node| node.has_ended()) {
                let text = format!("node {} has ended: {why}", machine.id);
                if gave_up && !machine.has_bad_disk && !self.has_two_histories {
                    self.event_log.report_violation(text);
                } else {
                    self.event_log.note(text);
                }
                machine.kill(&self.network);
            }
        }

        // In a disaster in which nodes have different histories of the metadata, they agree on
        // nothing.
        if self.has_two_histories {
            return;
        }
        self.replicas.check(&self.machines);
        self.metadata.check(&self.machines);
        // The brokers' own comparison of replicas must raise no alarm.
        self.check_alarms();
        // Only a former leader may deliver a record again that the share group has accepted.
        self.shared.deliveries.borrow_mut().check(|tp| self.metadata.leader(tp));
        if self.site.features.tiering {
            let is_final = false;
            self.bucket.check(
                &self.machines,
                &self.replicas,
                &self.shared.known.borrow(),
                is_final,
            );
        }
        if self.site.features.compaction {
            self.check_compacted_replicas();
        }
        if self.site.features.racks {
            self.check_racks();
        }
    }

    /// Waits until clients have ended their last requests.
    pub(super) async fn join(&self, clients: Vec<JoinHandle<()>>) {
        for client in clients {
            match timeout(END_MAX, client).await {
                Err(_) => self.event_log.report_violation("a client does not finish"),
                Ok(Err(error)) => {
                    self.event_log.report_violation(format!("a client has failed: {error}"))
                }
                Ok(Ok(())) => {}
            }
        }
    }
}
