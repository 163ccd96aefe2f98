//! The state of a run: machines, network, clients, and the invariant checks.

use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::clients::{self, Running, Shared, topics};
use crate::counts::Event;
use crate::course::{Features, Steps};
use crate::event_log::EventLog;
use crate::home::{Home, Site};
use crate::metadata::Metadata;
use crate::operator::Operator;
use crate::replicas::Replicas;
use crate::tiering::Bucket;
use vltava_network::transport::memory::Network;
use vltava_protocol::random::Random;

/// How often the invariants are checked while time passes.
const LOOK: Duration = Duration::from_millis(100);
/// How long a new cluster may take until its topics are there.
const START_MAX: Duration = Duration::from_secs(120);
/// How long a client may take to end its last request.
pub(super) const END_MAX: Duration = Duration::from_secs(120);

/// One simulated cluster, with its clients and its checks.
pub(super) struct World {
    pub(super) event_log: EventLog,
    pub(super) random: Random,
    pub(super) network: Network,
    pub(super) homes: Vec<Home>,
    pub(super) shared: Shared,
    pub(super) site: Site,
    /// The node that has lost records, until all replicas are in sync again.
    pub(super) node_with_loss: Option<usize>,
    /// The node with a damaged segment, which nobody may have noticed yet.
    pub(super) node_with_damage: Option<usize>,
    /// Whether some nodes have false metadata. They then agree on nothing, and may refuse to run.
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
        Self::at(site, network, random, event_log)
    }

    /// Like `new`, in a network that may have other clusters.
    pub(super) fn at(
        site: Site,
        network: Network,
        mut random: Random,
        event_log: EventLog,
    ) -> Self {
        let bucket = Bucket::new(event_log.clone(), &site);
        let mut home =
            |id| Home::new(id, &site, random.below(20_000) as i64 - 10_000, &bucket.store);
        let more = i32::from(site.features.racks) + site.features.separate_controllers;
        let homes = (1..=site.features.nodes() + more).map(&mut home).collect();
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
            homes,
            node_with_loss: None,
            node_with_damage: None,
            has_two_histories: false,
        }
    }

    /// Carries out the whole run, up to the first finding.
    pub(super) async fn live(mut self, mut steps: Steps) {
        (0..self.homes.len()).for_each(|node| self.start(node));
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

    /// Creates the clients' topics. None after a finding.
    pub(super) async fn set_up(&mut self) -> Option<()> {
        let set_up = timeout(START_MAX, topics::set_up(&self.shared, self.random.next_u64()));
        // Every node must know the settings before a client comes.
        if set_up.await.is_err() || !self.gather().await {
            self.event_log.find("a new cluster does not serve");
            return None;
        }
        Some(())
    }

    /// Ends the clients of a healed cluster, and makes the final checks.
    pub(super) async fn finish(mut self, clients: Running) {
        self.shared.is_over.set(true);
        self.join(clients.first).await;
        self.shared.is_fed.set(true);
        self.join(vec![clients.copier]).await;
        if self.site.features.groups {
            self.settle_groups().await;
            clients.members.iter().for_each(JoinHandle::abort);
        }
        // The followers learn what is committed with their next fetch.
        self.pass(Duration::from_secs(1)).await;
        self.replicas.check_again(&self.homes);
        if self.site.features.tiering {
            self.wait_for_copies().await;
            self.bucket.check(&self.homes, &self.replicas, &self.shared.known.borrow(), true);
        }
        self.homes.iter_mut().for_each(|home| home.is_audit_due = true);
        self.look();
        if !self.event_log.has_findings() {
            self.judge().await;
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
        let home = &mut self.homes[node];
        self.event_log.note(format!("start node {}", home.id));
        self.event_log.count(Event::StartWithoutDisk, usize::from(home.lacks_disk()));
        if let Err(error) = home.start(&self.network) {
            let text = format!("node {} does not start: {error}", home.id);
            // A failed start is a violation only on a single node: a cluster's disks may stay broken.
            if self.site.features.single_node {
                self.event_log.find(text)
            } else {
                self.event_log.note(text)
            }
            home.kill(&self.network);
        }
    }

    /// Lets time pass, and looks at the nodes all along.
    pub(super) async fn pass(&mut self, time: Duration) {
        let mut left = time;
        while !left.is_zero() && !self.event_log.has_findings() {
            let slice = left.min(LOOK);
            tokio::time::sleep(slice).await;
            left -= slice;
            self.look();
        }
    }

    /// Lets up to `most` milliseconds pass.
    pub(super) async fn pause(&mut self, most: usize) {
        let pause = self.random.below(most) as u64;
        self.pass(Duration::from_millis(pause)).await;
    }

    /// Checks the invariants, and notes nodes that have ended. Only a disk failure is a valid reason for a node to
    /// exit.
    pub(super) fn look(&mut self) {
        self.event_log.look();
        for home in &mut self.homes {
            if let Some((why, gave_up)) = home.node.as_mut().and_then(|node| node.has_ended()) {
                let text = format!("node {} has ended: {why}", home.id);
                if gave_up && !home.has_bad_disk && !self.has_two_histories {
                    self.event_log.find(text)
                } else {
                    self.event_log.note(text)
                }
                home.kill(&self.network);
            }
        }
        if self.has_two_histories {
            return;
        }
        self.replicas.check(&self.homes);
        self.metadata.check(&self.homes);
        self.check_alarms();
        self.shared.deliveries.borrow_mut().check(|place| self.metadata.leader(place));
        if self.site.features.tiering {
            self.bucket.check(&self.homes, &self.replicas, &self.shared.known.borrow(), false);
        }
        if self.site.features.compaction {
            self.audit();
        }
        if self.site.features.racks {
            self.check_racks();
        }
    }

    /// Waits until clients have ended their last requests.
    pub(super) async fn join(&self, clients: Vec<JoinHandle<()>>) {
        for client in clients {
            match timeout(END_MAX, client).await {
                Err(_) => self.event_log.find("a client does not finish"),
                Ok(Err(error)) => self.event_log.find(format!("a client has failed: {error}")),
                Ok(Ok(())) => {}
            }
        }
    }
}
