//! Which records of a partition have come from a mirror's source, and how far that source's schemas have followed.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;

use crate::api::context::Context;
use vltava_metadata::{Image, mirrors};
use vltava_protocol::mirrors::link::SCHEMAS;
use vltava_protocol::mirrors::state::Phase;
use vltava_protocol::types::{LeaderEpoch, Offset, TopicId, TopicIdPartition};
use vltava_registry::{Origin, Progress};

/// The questions of this broker's readers to the syncs of mirrors, and the answers: one for each partition at most.
#[derive(Default)]
pub struct Doubts {
    asked: Mutex<BTreeSet<TopicIdPartition>>,
    settled: Mutex<BTreeMap<TopicIdPartition, (LeaderEpoch, Offset)>>,
}

/// A partition whose readers wait for schemas, with its leader epoch and its end before the source is asked.
pub type Doubt = (TopicIdPartition, (LeaderEpoch, Offset));

impl Doubts {
    /// The doubts of the broker that `context` belongs to.
    pub fn of(context: &Context) -> &Self {
        &context.schemas.doubts
    }

    /// Takes the open doubts about the topics of `link`.
    pub fn take(&self, context: &Context, link: &str) -> Vec<Doubt> {
        let image = context.image();
        let mut taken = Vec::new();
        self.asked.lock().retain(|id| {
            let mirror = mirrors::mirror_of(&image, id.topic_id);
            let Some((mirror, replica)) = mirror.zip(context.partitions.get(id)) else {
                return false;
            };
            let view = replica.open_view().filter(|_| mirror.link == link);
            let end = view.map(|view| (replica.leader_epoch(), view.high_watermark()));
            taken.extend(
                end.filter(|end| self.settled.lock().get(id) != Some(end)).map(|end| (*id, end)),
            );
            mirror.link != link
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
    is_synced: bool,
}

/// The offsets below which a partition's records have all their schemas here, and below which they are the source's.
pub(super) type Ends = (Offset, Offset);

impl Source {
    pub(super) fn of(image: &Image, id: TopicId) -> Option<Self> {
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
        let settled = Doubts::of(context).settled.lock().get(&id).copied();
        let settled = settled.filter(|it| Some(it.0) == epoch).map_or(0, |it| it.1);
        if !self.is_stopped {
            return (settled, Offset::MAX);
        }
        let stop = mirrors::stored(&context.image(), id.topic_id, id.partition).stop;
        (settled, stop.map_or(0, |stop| stop.at.offset))
    }

    pub(super) fn origin(&self, (settled, mirrored): Ends, offset: Offset) -> Option<Origin<'_>> {
        let progress = match (self.is_stopped, self.is_synced) {
            _ if offset < settled => Progress::Complete,
            (true, _) => Progress::Stopped,
            (false, true) => Progress::Syncing,
            (false, false) => Progress::Unsynced,
        };
        (offset < mirrored).then_some(Origin { cluster: &self.cluster, progress })
    }

    /// Has the sync ask the source soon.
    pub(super) fn ask(&self, context: &Context, id: TopicIdPartition) {
        Doubts::of(context).asked.lock().extend(self.is_synced.then_some(id));
    }
}
