//! The steps for nodes with two log directories: replica moves at bad moments, and disks that die or are missing at a
//! start.
//!
//! A dead disk keeps its content, and comes back some time later. So like a kill it destroys no data; but while a disk
//! is away, no other node may lose records.

use std::path::Path;
use std::time::Duration;

use crate::clients::{PLUMS, mover};
use crate::counts::Event;
use crate::home::DISKS;
use crate::world::World;
use vltava_protocol::types::TopicPartition;
use vltava_runtime::task;

/// How long a node that was asked to move replicas may take to reach its planted crash.
const MOVE_MAX: Duration = Duration::from_secs(2);

impl World {
    /// A node that reaches no controller moves all its replicas to one disk, takes more records, and dies. Mostly it
    /// starts again without one of its disks.
    pub(super) async fn move_without_controller(&mut self) {
        let Some((node, target_disk, replicas)) = self.choose_moves() else { return };
        let id = self.machines[node].id;
        self.event_log
            .note(format!("node {id} is cut off, and moves its replicas to {target_disk}"));
        self.isolate(node);
        if mover::ask(self.shared.clone(), id, target_disk, replicas).await {
            self.event_log.count(Event::MoveWithoutController, 1);
        }

        self.pause_up_to(4_000).await;
        self.die(node);
        self.network.repair();
        self.return_after_moves(node, target_disk).await;
    }

    /// A node dies in one of the file operations that copy a replica, or that swap the copy with the log.
    pub(super) async fn die_in_move(&mut self) {
        if !self.recover_fully().await {
            return;
        }
        let Some((node, target_disk, replicas)) = self.choose_moves() else { return };
        let id = self.machines[node].id;
        self.event_log.note(format!("node {id} moves its replicas to {target_disk}"));

        let files = self.machines[node].files();
        match self.random.below(2) {
            0 => files.crash_after_creating(is_future_log, self.random.below(200) as u64),
            _ => files.crash_after_renaming(is_future_log, self.random.below(8) as u64),
        }

        drop(task::spawn(mover::ask(self.shared.clone(), id, target_disk, replicas)));
        if self.wait_for_crash(node, MOVE_MAX).await {
            self.event_log.count(Event::DeathInMove, 1);
            self.die(node);
            self.return_after_moves(node, target_disk).await;
        }
    }

    /// Chooses a node that may die, a target disk, and the node's replicas. The node with the only replica of a topic
    /// is preferred, because no other replica can hide its mistakes.
    fn choose_moves(&mut self) -> Option<(usize, &'static str, Vec<TopicPartition>)> {
        let unreplicated_node = self
            .machines
            .iter()
            .position(|machine| machine.has_unreplicated_topic() && machine.node.is_some());
        let node = match unreplicated_node {
            Some(node) if self.random.below(2) == 0 => node,
            _ => self.pick_running()?,
        };
        if !self.may_die(node) || self.machines[node].lacks_disk() {
            return None;
        }

        // Sort first, so that the shuffled order depends on the seed alone.
        let mut replicas = self.machines[node].node.as_ref()?.replicas().all();
        replicas.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        self.random.shuffle(&mut replicas);
        replicas.sort_by_key(|replica| replica.name.topic != PLUMS);

        // Chooses the disk that the first replica is not on, so that at least that replica really moves.
        let to = DISKS[usize::from(replicas.first()?.log_dir() == 0)];
        Some((node, to, replicas.iter().map(|replica| replica.name.clone()).collect()))
    }

    /// Restarts a node, usually with one disk missing: preferably the one that its replicas have moved `to`.
    async fn return_after_moves(&mut self, node: usize, to: &'static str) {
        self.pause_up_to(1_000).await;
        match self.random.below(3) {
            0 => self.take_disk(node, to),
            1 => self.take_any_disk(node),
            _ => {}
        }
        self.start(node);
    }

    /// A disk of a running node dies. The node notices with its next call.
    pub(super) fn kill_disk(&mut self) {
        let Some(node) = self.pick_running() else { return };
        if self.may_die(node) && !self.machines[node].lacks_disk() {
            self.take_any_disk(node);
            self.machines[node].has_bad_disk = true;
            self.event_log.count(Event::DiskDeath, 1);
        }
    }

    /// A node starts, or restarts gracefully, and one of its disks is missing.
    pub(super) async fn start_without_disk(&mut self) {
        let Some(node) = self.pick_stopped().or_else(|| self.pick_running()) else { return };
        if self.may_die(node) && !self.machines[node].lacks_disk() {
            self.stop_node(node).await;
            self.take_any_disk(node);
            self.start(node);
        }
    }

    fn take_any_disk(&mut self, node: usize) {
        let disk = *self.random.choose(&DISKS);
        self.take_disk(node, disk);
    }

    fn take_disk(&mut self, node: usize, disk: &'static str) {
        self.event_log.note(format!("the disk {disk} of node {} is dead", self.machines[node].id));
        self.machines[node].set_dead_disk(Some(disk));
    }

    /// All dead disks work again. A node only uses such a disk after a restart.
    pub(super) async fn return_disks(&mut self) {
        for node in 0..self.machines.len() {
            if !self.machines[node].lacks_disk() {
                continue;
            }
            self.event_log.note(format!("the disks of node {} work", self.machines[node].id));
            self.machines[node].set_dead_disk(None);
            if self.machines[node].lacks_disk() && self.may_die(node) {
                self.stop_node(node).await;
                self.start(node);
            }
        }
    }
}

/// Whether this is the directory of a copy that is to replace a log.
fn is_future_log(path: &Path) -> bool {
    path.to_string_lossy().ends_with("-future")
}
