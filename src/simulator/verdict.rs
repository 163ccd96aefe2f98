//! Reads everything back at the end of a run, and compares it with what clients were told. Every record whose deletion
//! nobody has requested must be there, except those in an object that the store has lost.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::clients::{Client, INPUT, LEDGER, OUTPUT, records, topics};
use crate::counts::Event;
use crate::world::{END_MAX, World};
use vltava_protocol::types::{Offset, TopicPartition};

/// How often a read is tried again, and the pause between two attempts.
const ATTEMPTS: usize = 100;
const PAUSE: Duration = Duration::from_millis(200);

impl World {
    /// Reads all topics back at the end of a run, and compares them with what clients were told.
    /// Also checks the replicas, the tables, the transactional copy from `INPUT` to `OUTPUT`, and
    /// the share group.
    pub(super) async fn check_final_state(&mut self) {
        let mut client = Client::new("judge", 0, &self.shared);
        let mut input = Vec::new();
        let mut output = Vec::new();
        // The offsets of the records that compaction never removes. The share group must get each
        // of them.
        let mut lasting_offsets = BTreeMap::new();
        for tp in topics::partitions(&self.site) {
            let Some(found) = self.read(&mut client, &tp).await else { return };
            self.event_log.count(Event::KeptRecord, found.len());
            lasting_offsets.insert(tp.clone(), self.compare(&tp, &found));
            self.check_copies(&tp).await;
            if self.site.features.tables {
                self.check_table(&mut client, &tp, &found).await;
            }
            match &*tp.topic {
                INPUT => input.extend(found.into_values()),
                OUTPUT => output.extend(found.into_values()),
                _ => {}
            }
        }
        self.compare_replicas().await;

        // The copier must have copied each record exactly once.
        if input != output {
            let index = input.iter().zip(&output).take_while(|(a, b)| a == b).count();
            self.event_log.report_violation(format!(
                "{} records were copied to {}, and differ from the {index}th: {:?} and {:?}",
                input.len(),
                output.len(),
                input.get(index),
                output.get(index)
            ));
        }
        self.check_topics_and_settings();

        let known = self.shared.known.borrow().len();
        self.event_log.note(format!("{known} records are known, {} copied", output.len()));
        for tp in topics::shared_partitions(&self.site) {
            self.wait_for_share_group(&tp, &lasting_offsets[&tp]).await;
        }
    }

    /// Checks that every node has the topics and the settings whose changes were acknowledged.
    fn check_topics_and_settings(&self) {
        for machine in &self.machines {
            let Some(node) = &machine.node else { continue };
            let image = node.image();
            let kept = self.shared.created_topics.borrow();
            for name in kept.iter().filter(|name| image.topics.by_name(name).is_none()) {
                self.event_log
                    .report_violation(format!("node {} has lost the topic {name}", machine.id));
            }
            if let Some(wrong) = self.shared.changes.borrow().find_wrong(&image) {
                self.event_log.report_violation(format!("on node {}, {wrong}", machine.id));
            }
        }
    }

    /// Compares all records `found` in a partition with those that clients have written or seen,
    /// and reports each violation. Returns the offsets of the records that compaction never
    /// removes.
    pub(super) fn compare(
        &self,
        tp: &TopicPartition,
        found: &BTreeMap<Offset, String>,
    ) -> Vec<Offset> {
        // The compacted topic has a checker of its own, because it may lack replaced records.
        if tp.topic == LEDGER {
            let mut ledger = self.shared.ledger.borrow_mut();
            let found = Vec::from_iter(found.clone());
            ledger.check_whole("the last reader", Offset::MAX, &found);
            ledger.count_compacted(&found);
            return ledger.last_values(&found);
        }

        let mut known = self.shared.known.borrow_mut();
        for (offset, value) in found {
            known.learn(tp, *offset, value, "read at the end");
        }
        known.compare(tp, found);
        // In the output topic, markers and aborted records leave gaps.
        if tp.topic != OUTPUT {
            known.check_gaps(tp, found);
        }
        found.keys().copied().collect()
    }

    /// Checks that each in-sync replica reaches from the first to the last record. Readers see only the leader's log,
    /// and a follower's loss would show after the next election.
    pub(super) async fn check_copies(&self, tp: &TopicPartition) {
        let first = self.shared.known.borrow().first_undeleted(tp);
        let end = self.known_end(tp);
        for machine in &self.machines {
            let Some(node) = &machine.node else { continue };
            let image = node.image();
            let partition = image.topics.partition(&tp.topic, tp.partition);
            if !partition.is_some_and(|partition| partition.is_in_sync(machine.id)) {
                continue;
            }
            let Some(replica) = node.replicas().find(tp) else { continue };
            // Skip a replica that cannot be opened: the healer, which reassigns replicas
            // automatically, may just have moved it away.
            let Ok(view) = replica.view().await else { continue };

            let id = machine.id;
            let start = view.log_start_offset();
            let log_end = view.log_end_offset();
            // A compacted log may begin with its first remaining record.
            if start > first && tp.topic != LEDGER {
                self.event_log.report_violation(format!(
                    "{tp}: node {id}, in sync, begins at {start}, not {first}"
                ));
            } else if log_end < end {
                self.event_log.report_violation(format!(
                    "{tp}: node {id}, in sync, ends at {log_end}, not {end}"
                ));
            }
        }
    }

    /// Waits until the share group is done with the records at `offsets`.
    async fn wait_for_share_group(&mut self, tp: &TopicPartition, offsets: &[Offset]) {
        let mut waited = Duration::ZERO;
        for offset in offsets {
            while !self.shared.deliveries.borrow().is_settled(tp, *offset) {
                if waited >= END_MAX {
                    self.event_log
                        .report_violation(format!("the share group does not get {tp}@{offset}"));
                }
                if self.event_log.has_findings() {
                    return;
                }
                self.run_for(PAUSE).await;
                waited += PAUSE;
            }
        }
    }

    /// The committed records of a partition. A new leader may not know yet that its last records are committed, so
    /// those that clients know of are waited for.
    pub(super) async fn read(
        &self,
        client: &mut Client,
        tp: &TopicPartition,
    ) -> Option<BTreeMap<Offset, String>> {
        self.read_up_to(client, tp, self.known_end(tp)).await
    }

    /// The offset after the last record of a partition that clients know of.
    pub(super) fn known_end(&self, tp: &TopicPartition) -> Offset {
        match &*tp.topic {
            LEDGER => self.shared.ledger.borrow().end(),
            _ => self.shared.known.borrow().end(tp),
        }
    }

    /// As [`Self::read`], and waits for the records before `known_end`.
    pub(super) async fn read_up_to(
        &self,
        client: &mut Client,
        tp: &TopicPartition,
        known_end: Offset,
    ) -> Option<BTreeMap<Offset, String>> {
        self.read_from(client, tp, 0, known_end).await
    }

    /// Reads the committed records of a partition from `position` to its end, and retries until
    /// that end has reached `known_end`. Returns `None` after reporting a finding.
    pub(super) async fn read_from(
        &self,
        client: &mut Client,
        tp: &TopicPartition,
        mut position: Offset,
        known_end: Offset,
    ) -> Option<BTreeMap<Offset, String>> {
        let mut found = BTreeMap::new();
        let mut failures = 0;
        let mut is_at_end = false;
        while failures < ATTEMPTS {
            // Skip the records in an object that the store has lost.
            position = self.shared.known.borrow().next_readable(tp, position);
            let read_committed = true;
            let Ok(partition) = client.fetch(tp, position, read_committed).await else {
                failures += 1;
                tokio::time::sleep(PAUSE).await;
                continue;
            };
            match records::read(&partition, position) {
                Ok((_, next)) if next == position => {
                    // An empty fetch below the high watermark means an open transaction, whose
                    // marker must come soon.
                    is_at_end = position >= partition.high_watermark;
                    if is_at_end && position >= known_end {
                        return Some(found);
                    }
                    failures += 1;
                    tokio::time::sleep(PAUSE).await;
                }
                Ok((more, next)) => {
                    found.extend(more);
                    position = next;
                }
                Err(error) => {
                    self.event_log.report_violation(format!("{tp}@{position}: {error}"));
                    return None;
                }
            }
        }

        // The log ends before `known_end`. The caller's comparison will name the missing records.
        if is_at_end {
            return Some(found);
        }
        self.event_log.report_violation(format!("{tp} cannot be read at the end"));
        None
    }
}
