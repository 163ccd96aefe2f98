//! The end of all faults. From then on the cluster must serve every client again, and all replicas must come into sync.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::home::Home;
use crate::world::World;

/// How long the cluster may take to recover after all faults have ended.
const HEALING_MAX: Duration = Duration::from_secs(180);
/// The interval between two checks whether the cluster has recovered.
const LOOK: Duration = Duration::from_millis(500);
/// The number of successful operations that each client needs after the faults have ended.
const SUCCESSES: u64 = 2;

impl World {
    /// Ends all faults, and waits until the cluster is healthy.
    pub(super) async fn heal(&mut self) {
        self.event_log.note("all faults end");
        self.shared.groups.borrow_mut().is_calm = true;
        self.network.repair();
        self.homes.iter().for_each(Home::repair_disks);
        self.homes.iter().for_each(Home::repair_store);
        self.homes.iter_mut().for_each(|home| home.set_dead_disk(None));
        let before = self.shared.progress.borrow().clone();
        let mut waited = Duration::ZERO;
        let mut started = BTreeSet::new();
        loop {
            for node in 0..self.homes.len() {
                // A restart, as operators do after a disk has failed.
                if self.homes[node].has_offline_replicas() || self.homes[node].lacks_disk() {
                    self.stop_node(node).await;
                }
                if self.homes[node].node.is_none() {
                    if !started.insert(node) {
                        let id = self.homes[node].id;
                        self.event_log
                            .find(format!("node {id} needs a second restart after all faults"));
                    }
                    self.start(node);
                }
            }
            self.pass(LOOK).await;
            waited += LOOK;
            let progress = self.shared.progress.borrow().clone();
            let hungry: Vec<_> = before
                .iter()
                .filter(|(name, count)| {
                    progress.get(*name).is_none_or(|now| now - *count < SUCCESSES)
                })
                .map(|(name, _)| *name)
                .collect();
            if self.event_log.has_findings() || (hungry.is_empty() && self.is_whole()) {
                return;
            }
            if waited >= HEALING_MAX {
                return self.complain(&hungry);
            }
        }
    }

    fn complain(&self, hungry: &[&str]) {
        let seconds = HEALING_MAX.as_secs();
        if !hungry.is_empty() {
            self.event_log.find(format!("{hungry:?} are not served {seconds} s after all faults"));
        }
        if self.is_whole() {
            return;
        }
        self.event_log.find(format!("replicas or voters are missing {seconds} s after all faults"));
        self.describe();
    }

    /// Notes each node's view of the quorum, and of the brokers and partitions that are not healthy.
    pub(super) fn describe(&self) {
        for home in &self.homes {
            let Some(node) = &home.node else { continue };
            let image = node.image();
            let offset = image.provenance.offset;
            let quorum = node.quorum();
            self.event_log.note(format!(
                "node {}: metadata up to {offset} of {}, {} in {:?}, voters {}",
                home.id,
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
