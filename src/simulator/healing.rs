//! The end of all faults. From then on the cluster must serve every client again, and all replicas must come into sync.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::home::Machine;
use crate::world::World;

/// How long the cluster may take to recover after all faults have ended.
const HEALING_MAX: Duration = Duration::from_secs(180);
/// The interval between two checks whether the cluster has recovered.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The number of successful operations that each client needs after the faults have ended.
const SUCCESSES: u64 = 2;

impl World {
    /// Ends all faults, and waits until all replicas are in sync and every client has succeeded
    /// again. Reports a violation if that takes too long, or if a node needs more than one restart.
    pub(super) async fn heal(&mut self) {
        self.event_log.note("all faults end");
        // From now on no member of a consumer group stalls, leaves or crashes.
        self.shared.groups.borrow_mut().is_calm = true;
        self.network.repair();
        self.machines.iter().for_each(Machine::repair_disks);
        self.machines.iter().for_each(Machine::repair_store);
        for machine in &mut self.machines {
            machine.set_dead_disk(None);
        }

        // The number of successful operations of each client so far.
        let successes_before = self.shared.progress.borrow().clone();
        let mut waited = Duration::ZERO;
        let mut started = BTreeSet::new();
        loop {
            for node in 0..self.machines.len() {
                // A restart, as operators do after a disk has failed.
                if self.machines[node].has_offline_replicas() || self.machines[node].lacks_disk() {
                    self.stop_node(node).await;
                }
                if self.machines[node].node.is_none() {
                    let is_first_start = started.insert(node);
                    if !is_first_start {
                        let id = self.machines[node].id;
                        self.event_log.report_violation(format!(
                            "node {id} needs a second restart after all faults"
                        ));
                    }
                    self.start(node);
                }
            }

            self.run_for(CHECK_INTERVAL).await;
            waited += CHECK_INTERVAL;
            let progress = self.shared.progress.borrow().clone();
            let unserved: Vec<_> = successes_before
                .iter()
                .filter(|(name, count)| {
                    progress.get(*name).is_none_or(|now| now - *count < SUCCESSES)
                })
                .map(|(name, _)| *name)
                .collect();
            if self.event_log.has_findings() || (unserved.is_empty() && self.is_fully_in_sync()) {
                return;
            }
            if waited >= HEALING_MAX {
                return self.report_unhealed(&unserved);
            }
        }
    }

    /// Reports that the cluster has not recovered in time. `unserved` are the clients without
    /// success.
    fn report_unhealed(&self, unserved: &[&str]) {
        let seconds = HEALING_MAX.as_secs();
        if !unserved.is_empty() {
            self.event_log.report_violation(format!(
                "{unserved:?} are not served {seconds} s after all faults"
            ));
        }
        if self.is_fully_in_sync() {
            return;
        }
        self.event_log.report_violation(format!(
            "replicas or voters are missing {seconds} s after all faults"
        ));
        self.describe();
    }

    /// Logs each node's view of the quorum, and of the brokers and partitions that are not healthy,
    /// to help in understanding a violation.
    pub(super) fn describe(&self) {
        for machine in &self.machines {
            let Some(node) = &machine.node else { continue };
            let image = node.image();
            let offset = image.provenance.offset;
            let quorum = node.quorum();
            self.event_log.note(format!(
                "node {}: metadata up to {offset} of {}, {} in {:?}, voters {}",
                machine.id,
                quorum.high_watermark(),
                quorum.role(),
                quorum.leader_and_epoch(),
                quorum.voters()
            ));
            for broker in image.cluster.brokers.values().filter(|broker| !broker.is_active()) {
                self.event_log.note(format!("  broker {} is fenced or stopping", broker.id));
            }
            for topic in image.topics.iter() {
                for (id, partition) in topic.partitions.iter() {
                    if partition.isr.len() < partition.replicas.len() || partition.is_reassigning()
                    {
                        self.event_log.note(format!("  {}-{id}: {partition:?}", topic.name));
                    }
                }
            }
        }
    }
}
