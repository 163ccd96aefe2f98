//! The state of a run: machines, network, clients, and what must stay true.

use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::clients::{self, Shared};
use super::diary::Diary;
use super::home::{Home, NODES, Site};
use super::metadata::Metadata;
use super::replicas::Replicas;
use crate::random::Random;
use crate::transport::memory::Network;

/// How often the invariants are checked while time passes.
const LOOK: Duration = Duration::from_millis(100);
/// How long a new cluster may take until its topics are there.
const START_MAX: Duration = Duration::from_secs(120);
/// How long a client may take to end its last request.
const END_MAX: Duration = Duration::from_secs(120);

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
    replicas: Replicas,
    pub(super) metadata: Metadata,
}

impl World {
    /// New machines, which are switched off.
    pub(super) async fn new(seed: u64, diary: Diary) -> Self {
        let mut random = Random::new(seed);
        let site = Site::new(&mut random);
        let network = Network::new(random.next_u64());
        let mut home = |id| Home::new(id, &site, random.below(20_000) as i64 - 10_000);
        let homes = (1..=NODES).map(&mut home).collect();
        diary.note(&site);
        Self {
            shared: Shared::new(&diary, &network, site.voters),
            site,
            replicas: Replicas::new(diary.clone()),
            metadata: Metadata::new(diary.clone()),
            diary,
            random,
            network,
            homes,
            wounded: None,
            rotten: None,
        }
    }

    /// The whole run, up to the first finding.
    pub(super) async fn live(mut self, steps: usize) {
        (0..self.homes.len()).for_each(|node| self.start(node));
        if timeout(START_MAX, clients::create_topics(&self.shared)).await.is_err() {
            return self.diary.find("a new cluster does not serve");
        }
        let clients = clients::start(&mut self.random, &self.shared);
        for _ in 0..steps {
            self.step().await;
            if self.diary.has_findings() {
                return;
            }
        }
        self.heal().await;
        if !self.diary.has_findings() {
            self.end(clients).await;
            // The followers learn what is committed with their next fetch.
            self.pass(Duration::from_secs(1)).await;
            self.replicas.check_again(&self.homes);
        }
        if !self.diary.has_findings() {
            self.judge().await;
        }
    }

    /// Starts a node's process.
    pub(super) fn start(&mut self, node: usize) {
        let home = &mut self.homes[node];
        self.diary.note(format!("start node {}", home.id));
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
    }

    /// Ends the clients after their last requests: those that write first, then the one that copies.
    async fn end(&mut self, clients: Vec<JoinHandle<()>>) {
        self.shared.is_over.set(true);
        let last = clients.len() - 1;
        for (n, client) in clients.into_iter().enumerate() {
            self.shared.is_fed.set(n == last);
            match timeout(END_MAX, client).await {
                Err(_) => self.diary.find("a client does not come to its end"),
                Ok(Err(error)) => self.diary.find(format!("a client has failed: {error}")),
                Ok(Ok(())) => {}
            }
        }
    }
}
