//! A store that loses one object of a topic. Only the records in that object may be missing: all others must stay
//! readable, and the topic's retention must get past the loss.

use std::ops::Range;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use crate::clients::{Client, PEARS, topics};
use crate::counts::Event;
use crate::world::{END_MAX, World};
use vltava_log::reference::Reference;
use vltava_metadata::configs::ResourceType;
use vltava_protocol::types::{Offset, TopicPartition};
use vltava_protocol::wire::records::split;

/// The most bytes that are read from a log at once.
const READ_BYTES: usize = 1 << 20;
/// `retention.ms` at the end of a run. It is no less than any local retention.
const RETENTION_MS: &str = "4000";
const LOOK: Duration = Duration::from_millis(500);

/// An object that the store loses, and the offsets of the records in it.
pub(super) struct Loss {
    key: String,
    offsets: Range<Offset>,
    /// Whether it is a diskless topic's shared object. Its segment then cannot be uploaded, and blocks later ones.
    is_shared: bool,
}

fn place() -> TopicPartition {
    TopicPartition::new(PEARS, 0)
}

impl World {
    /// The store loses a shared object or a part of a remote segment. Usually the leader restarts, and loses its
    /// caches.
    pub(crate) async fn lose_object(&mut self) {
        let leader = self.node_with(self.metadata.leader(&place()));
        let Some(leader) = leader.filter(|_| self.operator.loss.is_none()) else { return };
        let shared = self.shared_object(leader).filter(|_| self.random.below(3) > 0);
        let Some(loss) = shared.or_else(|| self.part_of_copy()) else { return };
        self.event_log.note(format!("the store loses {}, with {:?}", loss.key, loss.offsets));
        self.event_log.count(Event::LostObject, 1);
        self.shared.known.borrow_mut().excuse(&place(), loss.offsets.clone());
        self.bucket.store.set_object(&loss.key, None);
        self.operator.loss = Some(loss);
        if self.random.below(4) > 0 && self.may_die(leader) && self.homes[leader].node.is_some() {
            self.stop_node(leader).await;
            self.start(leader);
        }
    }

    /// The newest shared object that has a committed batch of the partition, and no other.
    fn shared_object(&self, leader: usize) -> Option<Loss> {
        let view = self.homes[leader].node.as_ref()?.replicas().find(&place())?.open_view()?;
        let from = view.segments().last()?.base_offset().max(view.log_start_offset());
        let bytes = view.read(from, READ_BYTES, true, view.high_watermark()).ok()?.to_vec().ok()?;
        let alone = split(&bytes).flatten().filter_map(|batch| {
            let reference =
                Reference::of(&batch).ok()?.filter(|one| one.size == one.object_size)?;
            let offsets = batch.header().base_offset..batch.header().next_offset();
            Some(Loss { key: self.bucket.key_of(reference.object), offsets, is_shared: true })
        });
        alone.last()
    }

    /// Chooses one object of a remote segment. Segments that reach up to a local log keep their indexes: as in Kafka, a
    /// new replica starts from the producer state in them, which exists nowhere else.
    fn part_of_copy(&mut self) -> Option<Loss> {
        let keys = self.bucket.store.keys();
        let own = keys.iter().filter(|key| key.starts_with(PEARS));
        let stems = own.filter_map(|key| key.strip_suffix(".rsm-manifest"));
        let with_offsets = stems.filter_map(|stem| {
            let bytes = self.bucket.store.object(&format!("{stem}.log"))?;
            let first = split(&bytes).next()?.ok()?;
            let last = split(&bytes).last()?.ok()?;
            Some((stem, first.header().base_offset..last.header().next_offset()))
        });
        let deleted = self.shared.known.borrow().deleted(&place());
        let copies: Vec<_> = with_offsets.filter(|(_, offsets)| offsets.end > deleted).collect();
        let nodes = self.homes.iter().filter_map(|home| home.node.as_ref());
        let views = nodes.filter_map(|node| node.replicas().find(&place())?.open_view());
        let local_start = views.map(|view| view.local_start_offset()).min()?;
        let (stem, offsets) = (!copies.is_empty()).then(|| self.random.one(&copies).clone())?;
        let endings = [".log", ".indexes", ".rsm-manifest"];
        let ending = if offsets.end >= local_start { ".log" } else { *self.random.one(&endings) };
        Some(Loss { key: format!("{stem}{ending}"), offsets, is_shared: false })
    }

    /// Whether a lost object keeps the leader of a partition from uploading its segments.
    pub(crate) fn cannot_copy(&self, partition: &TopicPartition) -> bool {
        *partition == place() && self.operator.loss.as_ref().is_some_and(|loss| loss.is_shared)
    }

    /// Counts the records that were lost with the object, and those of them that a backup has.
    pub(crate) fn count_lost_records(&self) {
        let place = place();
        let known = self.shared.known.borrow();
        let lost: Vec<_> = known.kept(&place).filter(|at| known.is_excused(&place, *at)).collect();
        self.event_log.count(Event::LostRecord, lost.len());
        self.event_log.count(Event::SavedRecord, self.operator.backups.count_saved(&place, &lost));
    }

    /// After the final check, a short retention must remove all records of the topic, even if an object is lost.
    pub(crate) async fn expire_everything(&mut self) {
        if self.operator.loss.is_none() && !self.site.features.settings {
            return;
        }
        // Resets the clocks: no record would expire on a clock that is an hour behind.
        self.homes.iter().for_each(|home| home.clock.set_by(-home.clock.ahead_ms()));
        let place = place();
        let began = Instant::now();
        let end = self.known_end(&place);
        self.shared.known.borrow_mut().delete(&place, Offset::MAX);
        self.event_log.note(format!("{PEARS} get a retention of {RETENTION_MS} ms"));
        let mut client = Client::aside("operator", &self.shared);
        let retention = [("retention.ms", RETENTION_MS)];
        if timeout(END_MAX, topics::set(&mut client, ResourceType::TOPIC, PEARS, &retention))
            .await
            .is_err()
        {
            return self.event_log.find("a retention cannot be set after all faults");
        }
        while !self.event_log.has_findings() {
            let start = self.leader_view(&place).map(|view| view.log_start_offset());
            if start >= Some(end) {
                return self.event_log.count(Event::Retention, 1);
            }
            if began.elapsed() > END_MAX {
                self.event_log
                    .find(format!("the retention of {place} stays at {start:?} of {end}"));
            }
            self.pass(LOOK).await;
        }
    }
}
