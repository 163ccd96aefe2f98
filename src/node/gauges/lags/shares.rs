//! The positions of share groups. They commit no offsets: the share coordinators have their state, on any broker.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::{Group, KEPT_MS, Position};
use vltava_groups::request::{GroupReply, GroupRequest, GroupSummary};
use vltava_groups::share::request::{ShareReply, ShareRequest};
use vltava_protocol::types::{Millis, Offset};
use vltava_protocol::wire::messages::read_share_group_state_summary::{
    PartitionData, ReadShareGroupStateSummaryRequest, ReadStateSummaryData,
};
use vltava_requests::api::context::Context;

/// How long a scrape waits for the positions of all groups.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// How many share groups are queried at once. Clients' requests wait in the same coordinator mailboxes.
const ASKED_MAX: usize = 64;

/// The positions of a group, and the monotonic time at which they were read.
type Read = (Vec<Position>, Millis);

/// The last known positions of the share groups that this node coordinates.
#[derive(Default)]
pub(super) struct SharePositions(Mutex<HashMap<Arc<str>, Read>>);

impl SharePositions {
    /// Returns the `surveyed` groups, the share groups among them with their positions.
    ///
    /// A share group without an answer in time keeps its last positions for up to [`KEPT_MS`]. The
    /// positions of groups that are no longer surveyed are forgotten.
    pub(super) async fn add_to(
        &self,
        context: &Arc<Context>,
        surveyed: Vec<GroupSummary>,
    ) -> Vec<Group> {
        let share_ids = surveyed
            .iter()
            .filter(|group| is_share_group(group))
            .map(|group| group.group_id.clone())
            .collect();
        // This refreshes the cache, for the groups whose coordinators answer in time.
        self.read(context, share_ids).await;

        let mut cache = self.0.lock();
        let now = context.clock.monotonic();
        // Empty the cache. Only the entries that are still needed and recent are put back.
        let mut earlier = std::mem::take(&mut *cache);
        let mut groups = Vec::with_capacity(surveyed.len());
        for surveyed in surveyed {
            // A group of another type gets an empty list. A share group whose positions are unknown
            // gets `None`.
            let shared = if !is_share_group(&surveyed) {
                Some(Vec::new())
            } else if let Some((positions, read_at)) = earlier.remove(&surveyed.group_id)
                && now - read_at < KEPT_MS
            {
                cache.insert(surveyed.group_id.clone(), (positions.clone(), read_at));
                Some(positions)
            } else {
                None
            };
            groups.push(Group { surveyed, shared });
        }
        groups
    }

    /// Reads the positions of the groups `ids` into the cache, for at most [`WAIT_MAX`].
    async fn read(&self, context: &Arc<Context>, mut ids: Vec<Arc<str>>) {
        // The timeout may not be enough for all groups, so those with the stalest positions are read first.
        ids.sort_by_cached_key(|id| self.0.lock().get(id).map(|(_, read_at)| *read_at));

        let mut ids = ids.into_iter();
        let mut asked = JoinSet::new();
        let until = Instant::now() + WAIT_MAX;
        while Instant::now() < until {
            for id in ids.by_ref().take(ASKED_MAX - asked.len()) {
                let context = context.clone();
                asked.spawn_local(async move { (positions(&context, &id).await, id) });
            }
            let Ok(Some(answer)) = timeout_at(until, asked.join_next()).await else { return };
            if let Ok((Some(positions), id)) = answer {
                self.0.lock().insert(id, (positions, context.clock.monotonic()));
            }
        }
    }
}

fn is_share_group(group: &GroupSummary) -> bool {
    group.protocol == "share"
}

/// Reads the positions of a share group in the partitions that it has begun to read. Returns `None`
/// after any error.
///
/// The group coordinator knows the partitions, and the share coordinators know the positions.
async fn positions(context: &Context, group_id: &str) -> Option<Vec<Position>> {
    let asked = Box::new(ShareRequest::Partitions { group_id: group_id.to_owned() });
    let reply = context.groups.ask(group_id, GroupRequest::Share(asked)).await.ok()?;
    let GroupReply::Share(reply) = reply else { return None };
    let ShareReply::Partitions(topics) = *reply else { return None };

    // Ask the share coordinators about the partitions of the topics that still exist.
    let image = context.image.load_full();
    let topics: Vec<_> = topics
        .into_iter()
        .filter(|(id, _)| image.topics.by_id(*id).is_some())
        .map(|(topic_id, partitions)| ReadStateSummaryData {
            topic_id,
            partitions: partitions
                .into_iter()
                .map(|partition| PartitionData {
                    partition,
                    leader_epoch: -1,
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        })
        .collect();
    if topics.is_empty() {
        return Some(Vec::new());
    }

    let group_id = group_id.to_owned();
    let request = ReadShareGroupStateSummaryRequest { group_id, topics, ..Default::default() };
    let mut positions = Vec::new();
    for topic in context.share_persister.summary(request).await.results {
        let name = image.topics.name(topic.topic_id)?;
        for state in topic.partitions {
            if state.error_code != 0 {
                return None;
            }
            if state.start_offset < 0 {
                // The group has no position in this partition yet.
                continue;
            }
            positions.push(Position {
                topic: name.clone(),
                partition: state.partition,
                offset: state.start_offset,
                // A coordinator that does not count completed deliveries (KIP-1226) returns −1.
                finished: Offset::from(state.delivery_complete_count.max(0)),
            });
        }
    }
    Some(positions)
}
