//! Which records of a partition have come from a mirror's source, and how far that source's schemas have followed.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;

use crate::api::context::Context;
use vltava_metadata::{Image, mirrors};
use vltava_protocol::mirrors::link::SCHEMAS;
use vltava_protocol::mirrors::state::Phase;
use vltava_protocol::types::{LeaderEpoch, Offset, TopicId, TopicIdPartition};
use vltava_registry::{Origin, Progress};

/// The partitions in which readers of masked fields wait for the schemas of a mirror's source, and
/// the answers of the mirrors' syncs. Each partition has at most one entry.
#[derive(Default)]
pub struct Doubts {
    /// The partitions for which the source should be asked.
    asked: Mutex<BTreeSet<TopicIdPartition>>,
    /// For each partition, a leader epoch and the offset below which this broker has all the
    /// source's schemas.
    settled: Mutex<BTreeMap<TopicIdPartition, (LeaderEpoch, Offset)>>,
}

/// A partition whose readers wait for schemas, with its leader epoch and its end before the source is asked.
pub type Doubt = (TopicIdPartition, (LeaderEpoch, Offset));

impl Doubts {
    /// The doubts of the broker that `context` belongs to.
    pub fn in_context(context: &Context) -> &Self {
        &context.schemas.doubts
    }

    /// Takes the open doubts about the topics of `link`, and drops those about partitions that are
    /// no longer mirrored here.
    pub fn take(&self, context: &Context, link: &str) -> Vec<Doubt> {
        let image = context.image();
        let mut taken = Vec::new();
        self.asked.lock().retain(|id| {
            let mirror = mirrors::mirror_of(&image, id.topic_id);
            let Some((mirror, replica)) = mirror.zip(context.partitions.get(id)) else {
                return false;
            };
            if mirror.link != link {
                return true;
            }

            if let Some(view) = replica.open_view() {
                let end = (replica.leader_epoch(), view.high_watermark());
                if self.settled.lock().get(id) != Some(&end) {
                    taken.push((*id, end));
                }
            }
            false
        });
        taken
    }

    /// Notes that this broker has all schemas that the source had after these doubts were taken.
    pub fn settle(&self, context: &Context, doubts: impl IntoIterator<Item = Doubt>) {
        let mut settled = self.settled.lock();
        settled.extend(doubts);
        settled.retain(|id, _| context.partitions.get(id).is_some());
    }
}

/// The source of a topic that is mirrored, or was.
pub(super) struct Source {
    cluster: String,
    is_stopped: bool,
    /// Whether the link copies the source's schemas.
    is_synced: bool,
}

/// The offsets below which a partition's records have all their schemas here, and below which they are the source's.
pub(super) type Ends = (Offset, Offset);

impl Source {
    /// The source of the topic `id`, or `None` if it was never mirrored.
    pub(super) fn find(image: &Image, id: TopicId) -> Option<Self> {
        let mirror = mirrors::mirror_of(image, id)?;
        let is_synced = mirrors::link(image, &mirror.link).is_some_and(|link| link.is_on(SCHEMAS));
        Some(Self {
            cluster: mirror.registry(),
            is_stopped: mirror.phase == Phase::Stopped,
            is_synced,
        })
    }

    pub(super) fn ends(&self, context: &Context, id: TopicIdPartition) -> Ends {
        // In another leader epoch the same offsets may have other records.
        let epoch = context.partitions.get(&id).map(|replica| replica.leader_epoch());
        let settled = Doubts::in_context(context).settled.lock().get(&id).copied();
        let settled = match settled {
            Some((settled_epoch, offset)) if Some(settled_epoch) == epoch => offset,
            _ => 0,
        };
        if !self.is_stopped {
            return (settled, Offset::MAX);
        }
        let stop = mirrors::stored(&context.image(), id.topic_id, id.partition).stop;
        (settled, stop.map_or(0, |stop| stop.at.offset))
    }

    /// Where the batch at `offset` has come from; `None` if it was written in this cluster.
    pub(super) fn origin(&self, (settled, mirrored): Ends, offset: Offset) -> Option<Origin<'_>> {
        if offset >= mirrored {
            return None;
        }
        let progress = if offset < settled {
            Progress::Complete
        } else if self.is_stopped {
            Progress::Stopped
        } else if self.is_synced {
            Progress::Syncing
        } else {
            Progress::Unsynced
        };
        Some(Origin { cluster: &self.cluster, progress })
    }

    /// Has the mirror's sync ask the source for new schemas soon.
    pub(super) fn ask(&self, context: &Context, id: TopicIdPartition) {
        if self.is_synced {
            Doubts::in_context(context).asked.lock().insert(id);
        }
    }
}
