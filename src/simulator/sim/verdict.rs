//! Reads everything back at the end of a run, and compares it with what clients were told.

use std::collections::BTreeMap;
use std::time::Duration;

use super::clients::{Client, INPUT, OUTPUT, TOPICS, records};
use super::world::World;
use crate::types::{Offset, TopicPartition};

/// How often a read is tried again, and the pause between two attempts.
const ATTEMPTS: usize = 100;
const PAUSE: Duration = Duration::from_millis(200);

impl World {
    /// See the module.
    pub(super) async fn judge(&mut self) {
        let mut client = Client::new("judge", 0, &self.shared);
        let (mut input, mut output) = (Vec::new(), Vec::new());
        for (topic, partitions, _) in TOPICS {
            for partition in 0..partitions {
                let place = TopicPartition::new(topic, partition);
                let Some(found) = self.read(&mut client, &place).await else { return };
                let mut known = self.shared.known.borrow_mut();
                for (offset, value) in &found {
                    known.learn(&place, *offset, value, "read at the end");
                }
                known.compare(&place, &found);
                drop(known);
                match topic {
                    INPUT => input.extend(found.into_values()),
                    OUTPUT => output.extend(found.into_values()),
                    _ => {}
                }
            }
        }
        if input != output {
            let at = input.iter().zip(&output).take_while(|(one, other)| one == other).count();
            self.diary.find(format!(
                "{} records were copied to {}, and differ from the {at}th: {:?} and {:?}",
                input.len(),
                output.len(),
                input.get(at),
                output.get(at)
            ));
        }
        for home in &self.homes {
            let Some(node) = &home.node else { continue };
            let (image, kept) = (node.image(), self.shared.kept.borrow());
            for name in kept.iter().filter(|name| image.topics.by_name(name).is_none()) {
                self.diary.find(format!("node {} has lost the topic {name}", home.id));
            }
        }
        let known = self.shared.known.borrow().len();
        self.diary.note(format!("{known} records are known, {} copied", output.len()));
    }

    /// The committed records of a partition. A new leader may not know yet that its last records are committed, so
    /// those that clients know of are waited for.
    async fn read(
        &self,
        client: &mut Client,
        place: &TopicPartition,
    ) -> Option<BTreeMap<Offset, String>> {
        let known_end = self.shared.known.borrow().end(place);
        let (mut found, mut position, mut failures) = (BTreeMap::new(), 0, 0);
        let mut is_at_end = false;
        while failures < ATTEMPTS {
            let Ok(partition) = client.fetch(place, position, true).await else {
                failures += 1;
                tokio::time::sleep(PAUSE).await;
                continue;
            };
            match records::read(&partition, position) {
                Ok((_, next)) if next == position => {
                    // Otherwise a transaction is open. Its marker must come soon.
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
                    self.diary.find(format!("{place}@{position}: {error}"));
                    return None;
                }
            }
        }
        if is_at_end {
            return Some(found);
        }
        self.diary.find(format!("{place} cannot be read at the end"));
        None
    }
}
