//! The steps of a run: what breaks, and what comes back. Only fair faults: none may destroy the last copy of a record.
//!
//! A killed process loses nothing, so any number of nodes may be killed. A machine without power loses what is not
//! synced, and a new disk is empty. Unless every batch is synced, that happens to one node while all replicas are in
//! sync, and no other node may die until they are again: the controller cannot know which of the two has lost records,
//! and lets neither lead by right (KIP-966). The same node may lose more until then, if the controller knows which
//! replicas are eligible: else the last one in sync may be the one that has lost records.

use std::io;
use std::path::Path;
use std::time::Duration;

use super::clients::CLIENTS;
use super::home::{DATA, Home, METADATA, ip_of};
use super::world::World;
use crate::log::files::memory::Call;
use crate::metadata::topics::PartitionRegistration;
use crate::node::embedded::Node;
use crate::transport::memory::Link;

impl World {
    /// One step.
    pub(super) async fn step(&mut self) {
        match self.random.below(100) {
            0..25 => self.wait().await,
            25 => self.flap().await,
            26 => self.strand_controller().await,
            27..29 => self.restart_joining().await,
            29 => self.kill_electorate().await,
            30..48 => self.revive(),
            48..58 => self.kill().await,
            58..62 => self.stop().await,
            62..71 => self.lose_power().await,
            71..80 => self.cut(),
            80..86 => self.slow_down(),
            86..92 => self.mend(),
            92..95 => self.break_disk(),
            95..97 => self.wipe(),
            97 => self.fill_disk(),
            98 => self.rot().await,
            _ => self.set_clock(),
        }
        let pause = self.random.below(300) as u64;
        self.pass(Duration::from_millis(pause)).await;
    }

    async fn wait(&mut self) {
        let wait_ms = [100, 1_000, 3_000, 10_000][self.random.below(4)];
        self.diary.note(format!("wait {wait_ms} ms"));
        self.pass(Duration::from_millis(wait_ms)).await;
    }

    /// A random node that runs, or that does not.
    fn one(&mut self, runs: bool) -> Option<usize> {
        let fits = |node: &usize| self.homes[*node].node.is_some() == runs;
        let fitting: Vec<usize> = (0..self.homes.len()).filter(fits).collect();
        (!fitting.is_empty()).then(|| *self.random.one(&fitting))
    }

    fn revive(&mut self) {
        if let Some(node) = self.one(false) {
            self.start(node);
        }
    }

    async fn kill(&mut self) {
        let Some(node) = self.one(true).filter(|node| self.may_die(*node)) else { return };
        self.diary.note(format!("kill node {}", self.homes[node].id));
        self.homes[node].kill(&self.network);
        self.return_soon(node).await;
    }

    /// Now and then a node is back before the others have noticed much.
    async fn return_soon(&mut self, node: usize) {
        if self.random.below(3) == 0 {
            let pause = self.random.below(1_000) as u64;
            self.pass(Duration::from_millis(pause)).await;
            self.start(node);
        }
    }

    /// Whether a node may die without notice.
    pub(super) fn may_die(&mut self, node: usize) -> bool {
        if self.is_whole() {
            self.wounded = None;
        }
        self.wounded.is_none_or(|wounded| wounded == node)
    }

    /// Whether a node may lose records.
    pub(super) fn may_lose(&self, node: usize) -> bool {
        self.rotten.is_none_or(|rotten| rotten == node)
            && (self.is_whole() || self.wounded == Some(node) && self.site.has_elr)
    }

    /// A node is about to lose records. No other one may die of an earlier fault.
    fn wound(&mut self, node: usize) {
        self.wounded = Some(node);
        self.homes.iter().for_each(Home::repair_disks);
    }

    /// A node that stops leaves the in-sync sets, perhaps to one that has lost its records and counts as alive.
    async fn stop(&mut self) {
        let Some(node) = self.one(true).filter(|node| self.may_die(*node)) else { return };
        self.diary.note(format!("stop node {}", self.homes[node].id));
        let stopped = self.homes[node].stop(&self.network).await;
        self.diary.note(format!("node {} has stopped: {stopped:?}", self.homes[node].id));
    }

    async fn lose_power(&mut self) {
        let Some(node) = self.one(true).filter(|node| self.may_die(*node)) else { return };
        if self.site.is_durable && self.wounded.is_none() && self.random.below(3) == 0 {
            self.diary.note("the power fails everywhere");
            for home in self.homes.iter_mut().filter(|home| home.node.is_some()) {
                home.lose_power(&self.network, self.random.next_u64());
            }
            return;
        }
        if self.site.is_durable || self.may_lose(node) {
            self.take_power(node);
            self.return_soon(node).await;
        }
    }

    /// Takes the power from a node that may lose records.
    pub(super) fn take_power(&mut self, node: usize) {
        if !self.site.is_durable {
            self.wound(node);
        }
        self.diary.note(format!("node {} loses its power", self.homes[node].id));
        self.homes[node].lose_power(&self.network, self.random.next_u64());
    }

    fn wipe(&mut self) {
        let Some(node) = self.one(true) else { return };
        if self.is_whole() && self.may_lose(node) {
            self.wound(node);
            self.rotten = None;
            self.diary.note(format!("node {} gets a new disk", self.homes[node].id));
            self.homes[node].wipe(&self.network);
            self.metadata.forget(self.homes[node].id);
        }
    }

    /// A node restarts, and one bit of its old records has changed. From then on nobody else may lose any. Now and then
    /// somebody reads all of them, and the node repairs its records.
    async fn rot(&mut self) {
        let Some(node) = self.one(true).filter(|node| self.is_whole() && self.may_lose(*node))
        else {
            return;
        };
        self.wound(node);
        self.homes[node].kill(&self.network);
        if let Some(path) = self.homes[node].rot(&mut self.random) {
            let id = self.homes[node].id;
            self.diary.note(format!("node {id} restarts, with a damaged {}", path.display()));
            self.rotten = Some(node);
        }
        self.start(node);
        if self.random.below(2) == 0 {
            self.pass(Duration::from_millis(3_000)).await;
            self.read_logs(node).await;
        }
    }

    /// Whether each partition has all its replicas in sync, in the eyes of every node, and all nodes vote. Then every
    /// replica has all acknowledged records.
    pub(super) fn is_whole(&self) -> bool {
        let nodes: Vec<&Node> = self.homes.iter().filter_map(|home| home.node.as_ref()).collect();
        let committed = nodes.iter().map(|node| node.quorum().high_watermark()).max();
        nodes.len() == self.homes.len()
            && nodes.iter().all(|node| Some(node.shown() + 1) >= committed && self.is_well(node))
    }

    /// Whether the metadata of `node` has all brokers alive, and all replicas in sync.
    fn is_well(&self, node: &Node) -> bool {
        let image = node.image();
        let is_alive = |home: &Home| {
            let broker = image.cluster.broker(home.id).filter(|broker| broker.is_active());
            let life = home.node.as_ref().map(Node::incarnation_id);
            broker.is_some_and(|broker| Some(broker.incarnation_id) == life)
        };
        let is_in_sync = |partition: &PartitionRegistration| {
            partition.leader().is_some()
                && !partition.is_reassigning()
                && partition.isr.len() == partition.replicas.len()
        };
        let mut partitions = image.topics.iter().flat_map(|topic| topic.partitions.iter());
        let voters = node.quorum().voters();
        let votes = |home: &Home| voters.get(home.id).is_some() && home.role() != Some("observer");
        self.homes.iter().all(|home| is_alive(home) && votes(home))
            && partitions.all(|(_, partition)| is_in_sync(partition))
            && node.replicas().all().iter().all(|replica| replica.proposal().is_none())
    }

    /// Cuts a node off, or one of its links, in one direction or both. Clients may lose it too.
    fn cut(&mut self) {
        let node = self.random.below(self.homes.len());
        let (id, here) = (self.homes[node].id, self.homes[node].ip);
        let mut others: Vec<_> = (1..=3).filter(|other| *other != id).map(ip_of).collect();
        if self.random.below(2) == 0 {
            others.truncate(1);
        }
        if self.random.below(3) == 0 {
            others.push(CLIENTS);
        }
        let way = self.random.below(3);
        let names = ["all it sends", "all it receives", "everything"];
        self.diary.note(format!("node {id} loses {} with {others:?}", names[way]));
        let cut = Link { is_cut: true, ..Link::default() };
        for other in others {
            if way != 1 {
                self.network.set_link(here, other, cut);
            }
            if way != 0 {
                self.network.set_link(other, here, cut);
            }
        }
    }

    fn slow_down(&mut self) {
        let hosts = [ip_of(1), ip_of(2), ip_of(3), CLIENTS];
        let (from, to) = (*self.random.one(&hosts), *self.random.one(&hosts));
        let delay_max_ms = [20, 200, 1_500][self.random.below(3)];
        self.diary.note(format!("{from} to {to} takes up to {delay_max_ms} ms"));
        self.network.set_link(from, to, Link { is_cut: false, delay_max_ms });
    }

    fn mend(&mut self) {
        self.diary.note("the network is mended, and all disks have room");
        self.network.mend();
        self.homes.iter().for_each(Home::make_room);
    }

    /// A disk fails once, at whatever comes next.
    fn break_disk(&mut self) {
        let Some(node) = self.one(true).filter(|node| self.may_die(*node)) else { return };
        let calls = [Call::Write, Call::Sync, Call::Read, Call::Open, Call::Create];
        let call = *self.random.one(&calls);
        self.diary.note(format!("the next {call:?} of node {} fails", self.homes[node].id));
        self.homes[node].files().fail_next(call, io::ErrorKind::Other);
        self.homes[node].has_bad_disk = true;
    }

    /// A disk has no room until the next mend, or until the process starts again.
    fn fill_disk(&mut self) {
        let Some(node) = self.one(true).filter(|node| self.may_die(*node)) else { return };
        let directory = *self.random.one(&[DATA, METADATA]);
        self.diary.note(format!("node {} has no room in {directory}", self.homes[node].id));
        self.homes[node].files().fill_under(Some(Path::new(directory)));
        self.homes[node].has_bad_disk = true;
    }

    fn set_clock(&mut self) {
        let node = self.random.below(self.homes.len());
        let by_ms = [-3_600_000, -5_000, 5_000, 3_600_000][self.random.below(4)];
        self.diary.note(format!("the clock of node {} is set by {by_ms} ms", self.homes[node].id));
        self.homes[node].clock.set_by(by_ms);
    }
}
