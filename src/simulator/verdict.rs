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
    /// Reads everything back, and compares it with what clients were told.
    pub(super) async fn judge(&mut self) {
        let mut client = Client::new("judge", 0, &self.shared);
        let mut input = Vec::new();
        let mut output = Vec::new();
        let mut lasting = BTreeMap::new();
        for place in topics::partitions(&self.site) {
            let Some(found) = self.read(&mut client, &place).await else { return };
            self.event_log.count(Event::KeptRecord, found.len());
            lasting.insert(place.clone(), self.compare(&place, &found));
            self.check_copies(&place).await;
            if self.site.features.tables {
                self.check_table(&mut client, &place, &found).await;
            }
            match &*place.topic {
                INPUT => input.extend(found.into_values()),
                OUTPUT => output.extend(found.into_values()),
                _ => {}
            }
        }
        self.compare_replicas().await;
        if input != output {
            let at = input.iter().zip(&output).take_while(|(one, other)| one == other).count();
            self.event_log.find(format!(
                "{} records were copied to {}, and differ from the {at}th: {:?} and {:?}",
                input.len(),
                output.len(),
                input.get(at),
                output.get(at)
            ));
        }
        for home in &self.homes {
            let Some(node) = &home.node else { continue };
            let image = node.image();
            let kept = self.shared.kept.borrow();
            for name in kept.iter().filter(|name| image.topics.by_name(name).is_none()) {
                self.event_log.find(format!("node {} has lost the topic {name}", home.id));
            }
            if let Some(wrong) = self.shared.changes.borrow().find_wrong(&image) {
                self.event_log.find(format!("on node {}, {wrong}", home.id));
            }
        }
        let known = self.shared.known.borrow().len();
        self.event_log.note(format!("{known} records are known, {} copied", output.len()));
        for place in topics::shared_partitions(&self.site) {
            self.drain(&place, &lasting[&place]).await;
        }
    }

    /// Compares all records of a partition with what is known. Returns the offsets of those that stay for ever.
    pub(super) fn compare(
        &self,
        place: &TopicPartition,
        found: &BTreeMap<Offset, String>,
    ) -> Vec<Offset> {
        if place.topic == LEDGER {
            let (mut ledger, found) =
                (self.shared.ledger.borrow_mut(), Vec::from_iter(found.clone()));
            ledger.check_whole("the last reader", Offset::MAX, &found);
            ledger.count_compacted(&found);
            return ledger.last_values(&found);
        }
        let mut known = self.shared.known.borrow_mut();
        for (offset, value) in found {
            known.learn(place, *offset, value, "read at the end");
        }
        known.compare(place, found);
        if place.topic != OUTPUT {
            known.check_gaps(place, found);
        }
        found.keys().copied().collect()
    }

    /// Checks that each in-sync replica reaches from the first to the last record. Readers see only the leader's log,
    /// and a follower's loss would show after the next election.
    pub(super) async fn check_copies(&self, place: &TopicPartition) {
        let (first, end) = (self.shared.known.borrow().deleted(place), self.known_end(place));
        for home in &self.homes {
            let Some(node) = &home.node else { continue };
            let image = node.image();
            let partition = image.topics.partition(&place.topic, place.partition);
            let is_in_sync = partition.is_some_and(|it| it.is_in_sync(home.id));
            let Some(replica) = node.replicas().find(place).filter(|_| is_in_sync) else {
                continue;
            };
            // The healer may just have moved the replica away.
            let Ok(view) = replica.view().await else { continue };
            let id = home.id;
            let start = view.log_start_offset();
            let last = view.log_end_offset();
            // A compacted log may begin with its first remaining record.
            if start > first && place.topic != LEDGER {
                self.event_log
                    .find(format!("{place}: node {id}, in sync, begins at {start}, not {first}"));
            } else if last < end {
                self.event_log
                    .find(format!("{place}: node {id}, in sync, ends at {last}, not {end}"));
            }
        }
    }

    /// Waits until the share group is done with the records at `offsets`.
    async fn drain(&mut self, place: &TopicPartition, offsets: &[Offset]) {
        let mut waited = Duration::ZERO;
        for offset in offsets {
            while !self.shared.deliveries.borrow().is_settled(place, *offset) {
                if waited >= END_MAX {
                    self.event_log.find(format!("the share group does not get {place}@{offset}"));
                }
                if self.event_log.has_findings() {
                    return;
                }
                self.pass(PAUSE).await;
                waited += PAUSE;
            }
        }
    }

    /// The committed records of a partition. A new leader may not know yet that its last records are committed, so
    /// those that clients know of are waited for.
    pub(super) async fn read(
        &self,
        client: &mut Client,
        place: &TopicPartition,
    ) -> Option<BTreeMap<Offset, String>> {
        self.read_up_to(client, place, self.known_end(place)).await
    }

    /// The offset after the last record of a partition that clients know of.
    pub(super) fn known_end(&self, place: &TopicPartition) -> Offset {
        match &*place.topic {
            LEDGER => self.shared.ledger.borrow().end(),
            _ => self.shared.known.borrow().end(place),
        }
    }

    /// As [`Self::read`], and waits for the records before `known_end`.
    pub(super) async fn read_up_to(
        &self,
        client: &mut Client,
        place: &TopicPartition,
        known_end: Offset,
    ) -> Option<BTreeMap<Offset, String>> {
        self.read_from(client, place, 0, known_end).await
    }

    /// Like `read_up_to`, from `position` on.
    pub(super) async fn read_from(
        &self,
        client: &mut Client,
        place: &TopicPartition,
        mut position: Offset,
        known_end: Offset,
    ) -> Option<BTreeMap<Offset, String>> {
        let mut found = BTreeMap::new();
        let mut failures = 0;
        let mut is_at_end = false;
        while failures < ATTEMPTS {
            position = self.shared.known.borrow().next_readable(place, position);
            let Ok(partition) = client.fetch(place, position, true).await else {
                failures += 1;
                tokio::time::sleep(PAUSE).await;
                continue;
            };
            match records::read(&partition, position) {
                Ok((_, next)) if next == position => {
                    // An empty fetch below the high watermark means an open transaction, whose marker must come soon.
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
                    self.event_log.find(format!("{place}@{position}: {error}"));
                    return None;
                }
            }
        }
        if is_at_end {
            return Some(found);
        }
        self.event_log.find(format!("{place} cannot be read at the end"));
        None
    }
}
