//! A store that loses one object of a topic. Only the records in that object may be missing: all others must stay
//! readable, and the topic's retention must get past the loss.
//!
//! The object is a file of a tiered segment, or a *shared object*, in which brokers store the
//! batches of diskless topics. A diskless log has only references to those batches.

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
/// A read returns its first batch even if that is larger than `READ_BYTES`.
const AT_LEAST_ONE_BATCH: bool = true;
/// `retention.ms` at the end of a run. It is no less than any local retention.
const RETENTION_MS: &str = "4000";
/// How often the start of the log is checked while waiting for the retention.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// An object that the store loses, and the offsets of the records in it.
pub(super) struct Loss {
    key: String,
    offsets: Range<Offset>,
    /// Whether it is a diskless topic's shared object. Its segment then cannot be uploaded, and blocks later ones.
    is_shared: bool,
}

/// The partition whose object is lost.
fn affected_partition() -> TopicPartition {
    TopicPartition::new(PEARS, 0)
}

impl World {
    /// Makes the store lose a shared object or a file of a remote segment, once in a run. Usually
    /// the leader then restarts, so that its caches no longer hide the loss.
    pub(crate) async fn lose_object(&mut self) {
        let Some(leader) = self.node_with(self.metadata.leader(&affected_partition())) else {
            return;
        };
        if self.operator.loss.is_some() {
            return;
        }
        let loss = match self.newest_shared_object(leader) {
            Some(shared) if self.random.below(3) > 0 => Some(shared),
            _ => self.pick_remote_segment_object(),
        };
        let Some(loss) = loss else { return };

        self.event_log.note(format!("the store loses {}, with {:?}", loss.key, loss.offsets));
        self.event_log.count(Event::LostObject, 1);
        // Tell the checker that these records may be missing.
        self.shared.known.borrow_mut().excuse(&affected_partition(), loss.offsets.clone());
        self.bucket.store.set_object(&loss.key, None);
        self.operator.loss = Some(loss);

        if self.random.below(4) > 0 && self.may_die(leader) && self.machines[leader].node.is_some()
        {
            self.stop_node(leader).await;
            self.start(leader);
        }
    }

    /// The newest shared object that holds nothing but one committed batch of the partition.
    fn newest_shared_object(&self, leader: usize) -> Option<Loss> {
        let view = self.machines[leader]
            .node
            .as_ref()?
            .replicas()
            .find(&affected_partition())?
            .open_view()?;
        let from = view.segments().last()?.base_offset().max(view.log_start_offset());
        let bytes = view
            .read(from, READ_BYTES, AT_LEAST_ONE_BATCH, view.high_watermark())
            .ok()?
            .to_vec()
            .ok()?;

        split(&bytes)
            .flatten()
            .filter_map(|batch| {
                let reference = Reference::parse(&batch).ok()??;
                // The batch must fill its object, or the loss would hit other batches too.
                if reference.size != reference.object_size {
                    return None;
                }
                let offsets = batch.header().base_offset..batch.header().next_offset();
                Some(Loss { key: self.bucket.key_of(reference.object), offsets, is_shared: true })
            })
            .last()
    }

    /// Chooses one file of a random remote segment; `None` if there is no suitable segment.
    fn pick_remote_segment_object(&mut self) -> Option<Loss> {
        // The remote segments with records that nobody has asked to delete, by the stem of their
        // keys.
        let keys = self.bucket.store.keys();
        let first_undeleted = self.shared.known.borrow().first_undeleted(&affected_partition());
        let segments: Vec<_> = keys
            .iter()
            .filter(|key| key.starts_with(PEARS))
            .filter_map(|key| key.strip_suffix(".rsm-manifest"))
            .filter_map(|stem| Some((stem, self.remote_segment_offsets(stem)?)))
            .filter(|(_, offsets)| offsets.end > first_undeleted)
            .collect();

        // The lowest offset that any replica still has on its disk.
        let local_start = self
            .machines
            .iter()
            .filter_map(|machine| machine.node.as_ref())
            .filter_map(|node| node.replicas().find(&affected_partition())?.open_view())
            .map(|view| view.local_start_offset())
            .min()?;
        if segments.is_empty() {
            return None;
        }

        let (stem, offsets) = self.random.choose(&segments).clone();
        // If the segment reaches up to a local log, only its file of records may be lost. As in
        // Kafka, a new replica starts from the producer state in that segment's indexes, and that
        // state exists nowhere else.
        let endings = [".log", ".indexes", ".rsm-manifest"];
        let ending =
            if offsets.end >= local_start { ".log" } else { *self.random.choose(&endings) };
        Some(Loss { key: format!("{stem}{ending}"), offsets, is_shared: false })
    }

    /// The offsets of the records in the remote segment whose keys start with `stem`.
    fn remote_segment_offsets(&self, stem: &str) -> Option<Range<Offset>> {
        let bytes = self.bucket.store.object(&format!("{stem}.log"))?;
        let first = split(&bytes).next()?.ok()?;
        let last = split(&bytes).last()?.ok()?;
        Some(first.header().base_offset..last.header().next_offset())
    }

    /// Whether a lost object keeps the leader of a partition from uploading its segments.
    pub(crate) fn cannot_copy(&self, partition: &TopicPartition) -> bool {
        *partition == affected_partition()
            && self.operator.loss.as_ref().is_some_and(|loss| loss.is_shared)
    }

    /// Counts the records that were lost with the object, and those of them that a backup has.
    pub(crate) fn count_lost_records(&self) {
        let tp = affected_partition();
        let known = self.shared.known.borrow();
        let lost: Vec<_> =
            known.undeleted_offsets(&tp).filter(|offset| known.is_excused(&tp, *offset)).collect();
        self.event_log.count(Event::LostRecord, lost.len());
        self.event_log.count(Event::SavedRecord, self.operator.backups.count_saved(&tp, &lost));
    }

    /// Gives the topic a short retention, and checks that it removes all records, even if an object
    /// is lost. Runs after the final check of the records.
    pub(crate) async fn expire_everything(&mut self) {
        // Only a lost object or a changed setting could have stalled the retention.
        if self.operator.loss.is_none() && !self.site.features.settings {
            return;
        }

        // Reset the clocks: no record would expire on a clock that is an hour behind.
        for machine in &self.machines {
            machine.clock.set_by(-machine.clock.ahead_ms());
        }
        let tp = affected_partition();
        let began = Instant::now();
        let end = self.known_end(&tp);
        // Tell the checker that all records may be deleted from now on.
        self.shared.known.borrow_mut().delete(&tp, Offset::MAX);

        self.event_log.note(format!("{PEARS} get a retention of {RETENTION_MS} ms"));
        let mut client = Client::for_task("operator", &self.shared);
        let retention = [("retention.ms", RETENTION_MS)];
        let setting = topics::set(&mut client, ResourceType::TOPIC, PEARS, &retention);
        if timeout(END_MAX, setting).await.is_err() {
            self.event_log.report_violation("a retention cannot be set after all faults");
            return;
        }

        while !self.event_log.has_findings() {
            let start = self.leader_view(&tp).map(|view| view.log_start_offset());
            if start >= Some(end) {
                self.event_log.count(Event::Retention, 1);
                return;
            }
            if began.elapsed() > END_MAX {
                // The violation ends the loop.
                self.event_log
                    .report_violation(format!("the retention of {tp} stays at {start:?} of {end}"));
            }
            self.run_for(POLL_INTERVAL).await;
        }
    }
}
