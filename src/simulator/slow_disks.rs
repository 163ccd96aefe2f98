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
    /// A node that may leave the in-sync sets and has no such fault yet, and one of its directories.
    fn healthy_disk(&mut self) -> Option<(usize, &'static str)> {
        let node = self
            .one(true)
            .filter(|node| self.may_die(*node) && !self.homes[*node].has_unhealthy_disk())?;
        let disks = self.site.disks();
        Some((node, *self.random.one(&[disks, disks, &[METADATA]].concat())))
    }

    /// A disk hangs for a while. Now and then other faults come on top.
    pub(super) async fn hang_disk(&mut self) {
        let Some((node, directory)) = self.healthy_disk() else { return };
        let id = self.homes[node].id;
        let led = self.leaderships(node);
        self.event_log.note(format!("the disk of {directory} hangs on node {id}"));
        self.event_log.count(Event::HungDisk, 1);
        self.homes[node].set_disk_fault(directory, Fault::Hang);
        let hang_ms = [2_500, 7_500, 10_000][self.random.below(3)];
        self.pass(Duration::from_millis(hang_ms)).await;
        self.event_log.count(Event::HandOver, led.saturating_sub(self.leaderships(node)));
        if self.random.below(3) > 0 {
            self.event_log.note(format!("the disks of node {id} answer again"));
            self.homes[node].wake_disks();
        }
    }

    /// A disk is slow for longer than a hang takes to be noticed. Its node must go on trusting it.
    pub(super) async fn slow_disk(&mut self) {
        let Some((node, directory)) = self.healthy_disk() else { return };
        let id = self.homes[node].id;
        let delay_max_ms = [20, 200, 2_000][self.random.below(3)];
        self.event_log
            .note(format!("the disk of {directory} takes up to {delay_max_ms} ms on node {id}"));
        self.event_log.count(Event::SlowDisk, 1);
        self.homes[node].set_disk_fault(directory, Fault::Slow(delay_max_ms));
        self.pass(Duration::from_millis(8_000)).await;
        if self.homes[node].node.as_ref().is_some_and(|node| node.has_hung_disk()) {
            self.event_log.find(format!(
                "node {id} has declared {directory} hung, although its disk is only slow"
            ));
        }
        if delay_max_ms > 200 || self.random.below(3) > 0 {
            self.event_log.note(format!("the disks of node {id} are quick again"));
            self.homes[node].wake_disks();
        }
    }

    fn leaderships(&self, node: usize) -> usize {
        let replicas = self.homes[node].node.iter().flat_map(|node| node.replicas().all());
        replicas.filter(|replica| replica.leads()).count()
    }
}
