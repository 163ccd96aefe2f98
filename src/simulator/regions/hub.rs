//! A run with two clusters, east and west, in which the west is a *hub*: it mirrors the east's
//! topic under another name, and moves most of it from its disks to an object store.
//!
//! In the end the east creates its topic anew, and the operator starts the mirror again with truncation, which is the
//! worst that can be done then. The hub must still serve all old records.

use super::checks::views;
use super::orders::Order;
use super::steps::NO_FAULTS;
use super::{PARTITIONS, Regions};
use crate::course::Step;
use vltava_client::mirrors::Action;
use vltava_protocol::mirrors::state::Phase;

/// The name of the mirrored topic in the hub.
pub(super) const TOPIC_AT_HUB: &str = "east.orders";
/// The settings of the hub's link, which rename the topic and tier it.
pub(super) const LINK_SETTINGS: [(&str, &str); 4] = [
    ("mirror.topic.prefix", "east."),
    ("mirror.topic.config.remote.storage.enable", "true"),
    ("mirror.topic.config.segment.ms", "3000"),
    ("mirror.topic.config.local.retention.ms", "2000"),
];

impl Regions {
    /// Carries out the whole run of a hub: mirrors amid faults, lets the source delete and recreate
    /// its topic, restarts the mirror with truncation, and checks that the hub still serves the old
    /// records. Returns `None` after a violated invariant.
    ///
    /// `reach` repeats an operator's order, amid at most the given number of faults, until its
    /// condition holds. Its text names that goal for the report of a timeout.
    pub(crate) async fn run_as_hub(mut self) -> Option<()> {
        self.wait_until("healthy clusters", Self::is_fully_in_sync).await?;
        self.reach("a topic and links", Some(Order::SetUp), NO_FAULTS, Self::is_set_up).await?;
        self.start_writers().await?;
        self.start_mirror().await?;

        // The hub tiers the mirrored records, through faults of nodes and of its object store.
        self.inject_faults(self.steps_per_stretch).await?;
        self.wait_until("records that are only in the object store", Self::is_archived).await?;
        self.destination.step(Step::InjectStoreFault).await;
        self.inject_faults(2 * self.steps_per_stretch).await?;
        self.destination.step(Step::Repair).await;
        self.end_writers().await?;
        self.wait_until("the same ends on all replicas", Self::is_fully_caught_up).await?;

        // The source creates its topic anew. From here on the clusters differ, so their logs are no
        // longer compared, and the mirror may fail.
        self.may_fail = true;
        self.common_ends.clear();
        let has_topic = |regions: &Self| regions.topic_id(&regions.source).is_some();
        self.reach("a deletion", Some(Order::DeleteSource), NO_FAULTS, |regions| {
            !has_topic(regions)
        })
        .await?;
        self.await_late_requests().await?;
        self.reach("a new topic", Some(Order::SetUp), NO_FAULTS, has_topic).await?;

        // The operator restarts the mirror, and allows it to truncate. The hub must not give up its
        // records.
        self.change_phase(Action::StopNow, Phase::Stopped, self.steps_per_stretch).await?;
        self.await_late_requests().await?;
        self.reach(
            "the refusal of the cut",
            Some(Order::Start),
            self.steps_per_stretch,
            Self::has_failed_or_truncated,
        )
        .await?;

        self.wait_until("healthy clusters", Self::is_fully_in_sync).await?;
        self.heal();
        self.read_back(&self.destination).await
    }

    /// Whether the mirror runs, and each partition has either failed or finished its truncation.
    fn has_failed_or_truncated(&self) -> bool {
        self.phase() == Some(Phase::Mirroring)
            && self.stored().iter().all(|stored| stored.failure.is_some() || stored.keep.is_none())
    }

    /// Whether in each partition a replica of the hub has deleted its first local segment.
    fn is_archived(&self) -> bool {
        (0..PARTITIONS).all(|partition| {
            views(&self.destination, partition)
                .iter()
                .any(|(_, view)| view.local_start_offset() > 0)
        })
    }
}
