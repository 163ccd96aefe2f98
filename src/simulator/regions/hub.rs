//! A run in which the west is a hub: it mirrors the topic under another name, and keeps little of it on its disks.
//!
//! In the end the east creates its topic anew, and the operator starts the mirror again with truncation, which is the
//! worst that can be done then. The hub must still serve all old records.

use super::checks::views;
use super::orders::Order;
use super::{PARTITIONS, Regions};
use crate::course::Step;
use vltava_client::mirrors::Action;
use vltava_protocol::mirrors::state::Phase;

pub(super) const TOPIC_AT_HUB: &str = "east.orders";
pub(super) const LINK_SETTINGS: [(&str, &str); 4] = [
    ("mirror.topic.prefix", "east."),
    ("mirror.topic.config.remote.storage.enable", "true"),
    ("mirror.topic.config.segment.ms", "3000"),
    ("mirror.topic.config.local.retention.ms", "2000"),
];

impl Regions {
    /// Carries out the whole run.
    pub(crate) async fn live_as_hub(mut self) -> Option<()> {
        self.reach("healthy clusters", None, 0, Self::is_whole).await?;
        self.reach("a topic and links", Some(Order::SetUp), 0, Self::is_set_up).await?;
        self.start_writers().await?;
        self.start_mirror().await?;
        self.inject_faults(self.stretch).await?;
        self.reach("records that are only in the object store", None, 0, Self::is_archived).await?;
        self.destination.step(Step::InjectStoreFault).await;
        self.inject_faults(2 * self.stretch).await?;
        self.destination.step(Step::Repair).await;
        self.end_writers().await?;
        self.reach("the same ends on all replicas", None, 0, Self::is_fully_caught_up).await?;

        self.may_fail = true;
        self.common_ends.clear();
        let has_topic = |it: &Self| it.topic_id(&it.source).is_some();
        self.reach("a deletion", Some(Order::DeleteSource), 0, |it| !has_topic(it)).await?;
        self.settle().await?;
        self.reach("a new topic", Some(Order::SetUp), 0, has_topic).await?;
        self.change(Action::StopNow, Phase::Stopped, self.stretch).await?;
        self.settle().await?;
        let has_decided = |it: &Self| {
            it.phase() == Some(Phase::Mirroring)
                && it.stored().iter().all(|it| it.failure.is_some() || it.keep.is_none())
        };
        self.reach("the refusal of the cut", Some(Order::Start), self.stretch, has_decided).await?;
        self.reach("healthy clusters", None, 0, Self::is_whole).await?;
        self.heal();
        self.read_back(&self.destination).await
    }

    fn is_archived(&self) -> bool {
        (0..PARTITIONS).all(|at| {
            views(&self.destination, at).iter().any(|(_, view)| view.local_start_offset() > 0)
        })
    }
}
