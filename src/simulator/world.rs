//! The state of a run: machines, network, clients, and what must stay true.

use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::clients::{self, Shared, topics};
use crate::counts::Event;
use crate::course::{Features, Steps};
use crate::diary::Diary;
use crate::home::{Home, NODES, Site};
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

/// See the module.
pub(super) struct World {
    pub(super) diary: Diary,
    pub(super) random: Random,
    pub(super) network: Network,
    pub(super) homes: Vec<Home>,
    pub(super) shared: Shared,
    pub(super) site: Site,
    /// The node that has lost records, until all replicas are in sync again.
    pub(super) wounded: Option<usize>,
    /// The node with a damaged segment, which nobody may have noticed yet.
    pub(super) rotten: Option<usize>,
    pub(super) replicas: Replicas,
    pub(super) bucket: Bucket,
    pub(super) metadata: Metadata,
    pub(super) operator: Operator,
}

impl World {
    /// New machines, which are switched off.
    pub(super) fn new(seed: u64, features: Features, diary: Diary) -> Self {
        let mut random = Random::new(seed);
        let site = Site::new(&mut random, features, 0);
        let network = Network::new(random.next_u64());
        Self::at(site, network, random, diary)
    }

    /// The same in a network that may have other clusters.
    pub(super) fn at(site: Site, network: Network, mut random: Random, diary: Diary) -> Self {
        let bucket = Bucket::new(diary.clone(), &site);
        let mut home =
            |id| Home::new(id, &site, random.below(20_000) as i64 - 10_000, &bucket.store);
        let homes = (1..=NODES + i32::from(site.features.racks)).map(&mut home).collect();
        diary.note(&site);
        Self {
            shared: Shared::new(&diary, &network, &site),
            site,
            replicas: Replicas::new(diary.clone()),
            bucket,
            metadata: Metadata::new(diary.clone()),
            operator: Operator::new(&diary),
            diary,
            random,
            network,
            homes,
            wounded: None,
            rotten: None,
        }
    }

    /// The whole run, up to the first finding.
    pub(super) async fn live(mut self, mut steps: Steps) {
        (0..self.homes.len()).for_each(|node| self.start(node));
        let set_up = timeout(START_MAX, topics::set_up(&self.shared, self.random.next_u64()));
        // Every node must know the settings before a client comes.
        if set_up.await.is_err() || !self.gather().await {
            return self.diary.find("a new cluster does not serve");
        }
        let clients = clients::start(&mut self.random, &self.shared);
        while let Some(step) = steps(&self.diary.counts()) {
            self.step(step).await;
            if self.diary.has_findings() {
                return;
            }
        }
        self.heal().await;
        if self.diary.has_findings() {
            return;
        }
        self.shared.is_over.set(true);
        self.join(clients.first).await;
        self.shared.is_fed.set(true);
        self.join(vec![clients.copier]).await;
        // The followers learn what is committed with their next fetch.
        self.pass(Duration::from_secs(1)).await;
        self.replicas.check_again(&self.homes);
        if self.site.features.tiering {
            self.wait_for_copies().await;
            self.bucket.check(&self.homes, &self.replicas, &self.shared.known.borrow(), true);
        }
        self.homes.iter_mut().for_each(|home| home.is_audit_due = true);
        self.look();
        if !self.diary.has_findings() {
            self.judge().await;
            self.shared.is_drained.set(true);
            self.join(clients.workers).await;
            self.end_operations().await;
        }
    }

    /// The operator's work after the verdict.
    async fn end_operations(mut self) {
        let Features { backups, tiering, .. } = self.site.features;
        if backups && !self.diary.has_findings() {
            self.back_up_everything().await;
        }
        if tiering && !self.diary.has_findings() {
            self.count_lost_records();
            self.expire_everything().await;
        }
        self.restore_elsewhere().await;
    }

    /// Starts a node's process.
    pub(super) fn start(&mut self, node: usize) {
        let home = &mut self.homes[node];
        self.diary.note(format!("start node {}", home.id));
        self.diary.count(Event::StartWithoutDisk, usize::from(home.lacks_disk()));
        if let Err(error) = home.start(&self.network) {
            self.diary.note(format!("node {} does not start: {error}", home.id));
            home.kill(&self.network);
        }
    }

    /// Lets time pass, and looks at the nodes all along.
    pub(super) async fn pass(&mut self, time: Duration) {
        let mut left = time;
        while !left.is_zero() && !self.diary.has_findings() {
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

    /// Checks the invariants, and notes nodes that have ended. Only a disk is a reason to give up.
    pub(super) fn look(&mut self) {
        self.diary.look();
        for home in &mut self.homes {
            if let Some(why) = home.node.as_mut().and_then(|node| node.has_ended()) {
                let text = format!("node {} has ended: {why}", home.id);
                match why.contains("GaveUp") && !home.has_bad_disk {
                    true => self.diary.find(text),
                    false => self.diary.note(text),
                }
                home.kill(&self.network);
            }
        }
        self.replicas.check(&self.homes);
        self.metadata.check(&self.homes);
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
    async fn join(&self, clients: Vec<JoinHandle<()>>) {
        for client in clients {
            match timeout(END_MAX, client).await {
                Err(_) => self.diary.find("a client does not come to its end"),
                Ok(Err(error)) => self.diary.find(format!("a client has failed: {error}")),
                Ok(Ok(())) => {}
            }
        }
    }
}
