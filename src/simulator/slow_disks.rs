//! Steps in which a disk hangs or is slow, without any error.
//!
//! Everything that would wait for the disk pauses between two of its steps: the actors of its partitions or of the
//! metadata log, and work on the blocking pool. Its reads miss the page cache half of the time.

use std::time::Duration;

use crate::counts::Event;
use crate::home::METADATA;
use crate::world::World;
use vltava_runtime::device::Fault;

impl World {
    /// Chooses a node that may leave the in-sync sets and has no hung or slow disk yet, and one of
    /// its directories. Each log directory is twice as likely as the metadata directory.
    fn pick_healthy_disk(&mut self) -> Option<(usize, &'static str)> {
        let node = self.pick_killable()?;
        if self.machines[node].has_unhealthy_disk() {
            return None;
        }
        let disks = self.site.disks();
        Some((node, *self.random.choose(&[disks, disks, &[METADATA]].concat())))
    }

    /// A disk hangs for a while. Sometimes it stays hung, so that later faults come on top.
    pub(super) async fn hang_disk(&mut self) {
        let Some((node, directory)) = self.pick_healthy_disk() else { return };
        let id = self.machines[node].id;
        let leaderships_before = self.leaderships(node);
        self.event_log.note(format!("the disk of {directory} hangs on node {id}"));
        self.event_log.count(Event::HungDisk, 1);
        self.machines[node].set_disk_fault(directory, Fault::Hang);

        let hang_ms = [2_500, 7_500, 10_000][self.random.below(3)];
        self.run_for(Duration::from_millis(hang_ms)).await;
        self.event_log
            .count(Event::HandOver, leaderships_before.saturating_sub(self.leaderships(node)));
        if self.random.below(3) > 0 {
            self.event_log.note(format!("the disks of node {id} answer again"));
            self.machines[node].wake_disks();
        }
    }

    /// A disk is slow for longer than a hang takes to be noticed. Its node must go on trusting it.
    pub(super) async fn slow_disk(&mut self) {
        let Some((node, directory)) = self.pick_healthy_disk() else { return };
        let id = self.machines[node].id;
        let delay_max_ms = [20, 200, 2_000][self.random.below(3)];
        self.event_log
            .note(format!("the disk of {directory} takes up to {delay_max_ms} ms on node {id}"));
        self.event_log.count(Event::SlowDisk, 1);
        self.machines[node].set_disk_fault(directory, Fault::Slow(delay_max_ms));

        self.run_for(Duration::from_millis(8_000)).await;
        if self.machines[node].node.as_ref().is_some_and(|node| node.has_hung_disk()) {
            self.event_log.report_violation(format!(
                "node {id} has declared {directory} hung, although its disk is only slow"
            ));
        }
        if delay_max_ms > 200 || self.random.below(3) > 0 {
            self.event_log.note(format!("the disks of node {id} are quick again"));
            self.machines[node].wake_disks();
        }
    }

    fn leaderships(&self, node: usize) -> usize {
        let replicas = self.machines[node].node.iter().flat_map(|node| node.replicas().all());
        replicas.filter(|replica| replica.leads()).count()
    }
}
