//! The steps of a run: injected faults, and recoveries from them. Only fair faults: none may destroy the last replica
//! of a record.
//!
//! A killed process loses nothing, so any number of nodes may be killed. A machine without power loses unsynced data,
//! and a new disk is empty. Unless every batch is synced, that happens to one node while all replicas are in sync, and
//! no other node may die until they are in sync again: the controller cannot know which of the two has lost records,
//! and elects neither cleanly (KIP-966). The same node may lose more until then, if the controller tracks eligible
//! replicas: otherwise the last replica in sync may be the one that has lost records.

use std::io;
use std::path::Path;
use std::time::Duration;

use crate::clients::CLIENTS;
use crate::counts::Event;
use crate::course::Step;
use crate::home::{Home, METADATA, Voters};
use crate::world::World;
use vltava_log::files::memory::Call;
use vltava_metadata::topics::PartitionRegistration;
use vltava_network::transport::memory::Link;
use vltava_node::embedded::Node;
use vltava_protocol::types::NodeId;

impl World {
    /// Carries out one step of the run.
    pub(super) async fn step(&mut self, step: Step) {
        match step {
            Step::Wait => self.wait([100, 1_000, 3_000, 10_000]).await,
            Step::Idle => self.wait([20_000, 60_000]).await,
            Step::CrashInWrite => self.crash_in_write().await,
            Step::Flap => self.flap().await,
            Step::StrandController => self.strand_controller().await,
            Step::RestartJoining => self.restart_joining().await,
            Step::KillElectorate => self.kill_electorate().await,
            Step::Revive => self.revive(),
            Step::Kill => self.kill().await,
            Step::Stop => self.stop().await,
            Step::LosePower => self.lose_power().await,
            Step::Cut => self.cut(),
            Step::SlowDown => self.slow_down(),
            Step::Repair => self.repair(),
            Step::FailCall => self.fail_call(),
            Step::Wipe => self.wipe(),
            Step::FillDisk => self.fill_disk(),
            Step::HangDisk => self.hang_disk().await,
            Step::SlowDisk => self.slow_disk().await,
            Step::Rot => self.rot().await,
            Step::SetClock => self.set_clock(),
            Step::RestartWithBatchesUnderWay => self.restart_with_batches_under_way().await,
            Step::DamageCheckpoints => self.damage_checkpoints(),
            Step::StayAway => self.stay_away().await,
            Step::MoveSlowly => self.move_slowly().await,
            Step::FailShareLeader => self.fail_share_leader().await,
            Step::MoveWithoutController => self.move_without_controller().await,
            Step::DieInMove => self.die_in_move().await,
            Step::KillDisk => self.kill_disk(),
            Step::StartWithoutDisk => self.start_without_disk().await,
            Step::ReturnDisks => self.return_disks().await,
            Step::LosePowerInCompaction => self.lose_power_in_compaction().await,
            Step::LosePowerAfterCleanStart => self.lose_power_after_clean_start().await,
            Step::InjectStoreFault => self.inject_store_fault(),
            Step::LoseObject => self.lose_object().await,
            Step::BackUp => self.back_up(),
            Step::BackUpSlowly => self.back_up_slowly().await,
            Step::CopyDisks => self.copy_disks().await,
            Step::RunOldCluster => self.run_old_cluster().await,
            Step::StartFromOldDisks => self.start_from_old_disks().await,
            Step::TurnHealerOn => self.turn_healer_on(),
            Step::AddBroker => self.add_broker().await,
            Step::LoseBroker => self.lose_broker().await,
        }
        self.pause(300).await;
    }

    async fn wait<const N: usize>(&mut self, choices_ms: [u64; N]) {
        let wait_ms = choices_ms[self.random.below(N)];
        self.event_log.note(format!("wait {wait_ms} ms"));
        self.pass(Duration::from_millis(wait_ms)).await;
    }

    /// A random node that is running, or one that is not, as `runs` says.
    pub(super) fn one(&mut self, runs: bool) -> Option<usize> {
        let fits = |node: &usize| self.homes[*node].node.is_some() == runs;
        let fitting: Vec<usize> = (0..self.homes.len()).filter(fits).collect();
        (!fitting.is_empty()).then(|| *self.random.one(&fitting))
    }

    /// The node with this id.
    pub(super) fn node_with(&self, id: Option<NodeId>) -> Option<usize> {
        self.homes.iter().position(|home| Some(home.id) == id)
    }

    fn revive(&mut self) {
        if let Some(node) = self.one(false) {
            self.start(node);
        }
    }

    async fn kill(&mut self) {
        let Some(node) = self.one(true).filter(|node| self.may_die(*node)) else { return };
        self.kill_node(node);
        self.return_soon(node).await;
    }

    /// Kills a node's process in the middle of one of its next changes to the disk.
    async fn crash_in_write(&mut self) {
        let Some(node) = self.one(true).filter(|node| self.may_die(*node)) else { return };
        let files = self.homes[node].files().clone();
        let changes = self.random.below(40) as u64;
        self.event_log.note(format!("node {} dies after {changes} changes", self.homes[node].id));
        files.crash_at(files.changes() + changes);
        self.homes[node].has_bad_disk = true;
        self.pass(Duration::from_secs(2)).await;
        self.event_log.count(Event::CrashInWrite, usize::from(files.has_crashed()));
        self.die(node);
        self.return_soon(node).await;
    }

    pub(super) fn kill_node(&mut self, node: usize) {
        self.event_log.note(format!("kill node {}", self.homes[node].id));
        self.homes[node].kill(&self.network);
    }

    /// Ends a node that may die, by a kill or, if that is fair, perhaps by a power failure.
    pub(super) fn die(&mut self, node: usize) {
        if self.random.below(3) == 0 {
            self.kill_node(node);
        } else {
            self.take_power_or_kill(node);
        }
    }

    /// Cuts the power of a node that may die, if that is fair, and returns true. Otherwise kills it.
    pub(super) fn take_power_or_kill(&mut self, node: usize) -> bool {
        let is_fair = self.site.is_durable || self.may_lose(node);
        if is_fair {
            self.take_power(node)
        } else {
            self.kill_node(node)
        }
        is_fair
    }

    /// Sometimes restarts the node quickly, before the others have noticed its absence.
    async fn return_soon(&mut self, node: usize) {
        if self.random.below(3) == 0 {
            self.pause(1_000).await;
            self.start(node);
        }
    }

    /// Whether it is safe to kill a node abruptly, without risking the last replica of a record.
    pub(super) fn may_die(&mut self, node: usize) -> bool {
        if self.is_whole() {
            self.node_with_loss = None;
        }
        self.node_with_loss.is_none_or(|node_with_loss| node_with_loss == node)
    }

    /// Whether it is safe to let a node lose records, without destroying their last replica.
    pub(super) fn may_lose(&self, node: usize) -> bool {
        !self.site.features.single_node
            && self.node_with_damage.is_none_or(|node_with_damage| node_with_damage == node)
            && (self.is_whole() || (self.node_with_loss == Some(node) && self.site.has_elr))
    }

    /// Marks a node as about to lose records. No other node may then die of an earlier fault.
    pub(super) fn mark_losing_records(&mut self, node: usize) {
        self.node_with_loss = Some(node);
        self.homes.iter().for_each(Home::repair_disks);
    }

    /// Stops a node gracefully. It leaves the in-sync sets, which may leave only a replica that has lost its records
    /// and still counts as alive.
    async fn stop(&mut self) {
        let Some(node) = self.one(true).filter(|node| self.may_die(*node)) else { return };
        self.stop_node(node).await;
    }

    /// Stops a node gracefully, if it runs.
    pub(super) async fn stop_node(&mut self, node: usize) {
        if self.homes[node].node.is_none() {
            return;
        }
        self.event_log.note(format!("stop node {}", self.homes[node].id));
        let stopped = self.homes[node].stop(&self.network).await;
        self.event_log.note(format!("node {} has stopped: {stopped:?}", self.homes[node].id));
    }

    async fn lose_power(&mut self) {
        let Some(node) = self.one(true).filter(|node| self.may_die(*node)) else { return };
        if self.site.is_durable && self.node_with_loss.is_none() && self.random.below(3) == 0 {
            self.event_log.note("the power fails everywhere");
            for home in self.homes.iter_mut().filter(|home| home.node.is_some()) {
                self.event_log.count(Event::PowerFailure, 1);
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
            self.mark_losing_records(node);
        }
        self.event_log.note(format!("node {} loses its power", self.homes[node].id));
        self.event_log.count(Event::PowerFailure, 1);
        self.homes[node].lose_power(&self.network, self.random.next_u64());
    }

    /// A node gets new disks, or one new disk if it has several.
    fn wipe(&mut self) {
        let Some(node) = self.one(true) else { return };
        if !self.is_whole() || !self.may_lose(node) || self.homes[node].is_sole_keeper() {
            return;
        }
        self.mark_losing_records(node);
        let id = self.homes[node].id;
        let disks = self.site.disks();
        if disks.len() > 1 && self.random.below(3) > 0 {
            let disk = *self.random.one(disks);
            self.event_log.note(format!("node {id} gets a new disk for {disk}"));
            self.event_log.count(Event::DiskReplacement, 1);
            return self.homes[node].wipe(&self.network, &[disk]);
        }
        self.node_with_damage = None;
        self.event_log.note(format!("node {id} gets new disks"));
        let metadata = (self.site.voters == Voters::Replaced).then_some(METADATA);
        self.homes[node].wipe(&self.network, &[disks, metadata.as_slice()].concat());
        self.metadata.forget(id);
    }

    /// A node restarts with one bit flipped in its old records. From then on no other node may lose records. Sometimes
    /// all its records are read, so that the node repairs them.
    async fn rot(&mut self) {
        let Some(node) = self.one(true).filter(|node| self.is_whole() && self.may_lose(*node))
        else {
            return;
        };
        self.mark_losing_records(node);
        self.homes[node].kill(&self.network);
        if let Some(path) = self.homes[node].rot(&mut self.random) {
            let id = self.homes[node].id;
            self.event_log.note(format!("node {id} restarts, with a damaged {}", path.display()));
            self.node_with_damage = Some(node);
            self.homes[node].has_rotted = true;
        }
        self.start(node);
        if self.random.below(2) == 0 {
            self.pass(Duration::from_millis(3_000)).await;
            self.read_logs(node).await;
        }
    }

    /// Whether every node sees all replicas of all partitions in sync, all controllers vote, and no disk is dead or
    /// hangs. Then every replica has all acknowledged records.
    pub(super) fn is_whole(&self) -> bool {
        let nodes: Vec<&Node> = self.homes.iter().filter_map(|home| home.node.as_ref()).collect();
        let committed = nodes.iter().map(|node| node.quorum().high_watermark()).max();
        nodes.len() == self.homes.len()
            && !self.homes.iter().any(|home| home.lacks_disk() || home.has_unhealthy_disk())
            && nodes.iter().all(|node| Some(node.shown() + 1) >= committed && self.is_healthy(node))
    }

    /// Whether the metadata of `node` has all brokers alive, and all replicas in sync.
    fn is_healthy(&self, node: &Node) -> bool {
        let image = node.image();
        let is_alive = |home: &Home| {
            let broker = image.cluster.broker(home.id).filter(|broker| broker.is_active());
            let incarnation = home.node.as_ref().map(Node::incarnation_id);
            broker.is_some_and(|broker| Some(broker.incarnation_id) == incarnation)
        };
        let is_in_sync = |partition: &PartitionRegistration| {
            partition.leader().is_some()
                && !partition.is_reassigning()
                && partition.isr.len() == partition.replicas.len()
                && partition.replicas.iter().all(|id| self.node_with(Some(*id)).is_some())
        };
        let mut partitions = image.topics.iter().flat_map(|topic| topic.partitions.iter());
        let voters = node.quorum().voters();
        let votes = |home: &Home| voters.get(home.id).is_some() && home.role() != Some("observer");
        self.homes.iter().all(|home| is_alive(home) || !home.is_broker())
            && self.homes.iter().all(|home| votes(home) || !home.is_controller())
            && partitions.all(|(_, partition)| is_in_sync(partition))
            && node.replicas().all().iter().all(|replica| replica.proposal().is_none())
    }

    /// Cuts one or all network links of a node, one-way or both ways. Clients may be cut off from it too.
    fn cut(&mut self) {
        let node = self.random.below(self.homes.len());
        let id = self.homes[node].id;
        let here = self.homes[node].ip;
        let mut others: Vec<_> =
            self.homes.iter().map(|home| home.ip).filter(|other| *other != here).collect();
        if self.random.below(2) == 0 {
            self.random.shuffle(&mut others);
            others.truncate(1);
        }
        if self.random.below(3) == 0 {
            others.push(self.site.ip_of(CLIENTS));
        }
        let way = self.random.below(3);
        let names = ["all it sends", "all it receives", "everything"];
        self.event_log.note(format!("node {id} loses {} with {others:?}", names[way]));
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
        let nodes = self.homes.iter().map(|home| home.ip);
        let hosts: Vec<_> = nodes.chain([self.site.ip_of(CLIENTS)]).collect();
        let from = *self.random.one(&hosts);
        let to = *self.random.one(&hosts);
        let delay_max_ms = [20, 200, 1_500][self.random.below(3)];
        self.event_log.note(format!("{from} to {to} takes up to {delay_max_ms} ms"));
        self.network.set_link(from, to, Link { is_cut: false, delay_max_ms });
    }

    fn repair(&mut self) {
        self.event_log.note("the network is repaired, and all disks answer and have free space");
        self.network.repair();
        self.homes.iter().for_each(Home::make_room);
        self.homes.iter().for_each(Home::wake_disks);
        self.homes.iter().for_each(Home::repair_store);
    }

    /// Makes the next disk operation of some kind fail, once.
    fn fail_call(&mut self) {
        let Some(node) = self.one(true).filter(|node| self.may_die(*node)) else { return };
        let calls = [Call::Write, Call::Sync, Call::Read, Call::Open, Call::Create];
        let call = *self.random.one(&calls);
        self.event_log.note(format!("the next {call:?} of node {} fails", self.homes[node].id));
        self.homes[node].files().fail_next(call, io::ErrorKind::Other);
        self.homes[node].has_bad_disk = true;
    }

    /// Fills a disk until the faults are next repaired, or until the process starts again.
    fn fill_disk(&mut self) {
        let Some(node) = self.one(true).filter(|node| self.may_die(*node)) else { return };
        let directory = *self.random.one(&[self.site.disks(), &[METADATA]].concat());
        self.event_log.note(format!("node {} has no room in {directory}", self.homes[node].id));
        self.homes[node].files().fill_under(Some(Path::new(directory)));
        self.homes[node].has_bad_disk = true;
    }

    fn set_clock(&mut self) {
        let node = self.random.below(self.homes.len());
        let by_ms = [-3_600_000, -5_000, 5_000, 3_600_000][self.random.below(4)];
        self.event_log
            .note(format!("the clock of node {} is set by {by_ms} ms", self.homes[node].id));
        self.homes[node].clock.set_by(by_ms);
    }
}
