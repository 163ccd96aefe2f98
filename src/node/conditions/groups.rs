//! Checks the progress of the groups that this node coordinates.
//!
//! It asks the leaders of partitions which records wait after the committed offsets.
//! `machine::progress` then decides whether a group is stuck, or about to lose records to
//! retention.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::PAUSE;
use super::machine::progress::{Progress, Reading};
use crate::connections::to_brokers;
use crate::parts::NodeParts;
use vltava_groups::request::{GroupReply, GroupRequest, GroupSummary};
use vltava_protocol::types::{Millis, NONE, NodeId};
use vltava_protocol::unread::{POSITIONS_MAX, Position};
use vltava_replicas::coordinator_runtime::peers::Peers;
use vltava_requests::api::unread::{self, UnreadAsker};
use vltava_runtime::blocking::spawn_blocking;

/// What each committed offset adds to the pause between two checks.
const PAUSE_PER_OFFSET_MS: u64 = 5;

/// Checks the groups again and again, and publishes the findings. Returns at once on a node that is
/// not a broker.
pub(super) async fn watch(parts: &Arc<NodeParts>) {
    let peers = to_brokers(&parts.current, &parts.image, &parts.routes);
    let leaders = Leaders { peers, asker: UnreadAsker::default() };
    let mut progress = Progress::default();
    let mut offset_count: u64 = 0;
    while parts.config.is_broker() {
        // The more offsets there are to check, the longer the pause between two rounds.
        sleep(PAUSE + Duration::from_millis(PAUSE_PER_OFFSET_MS * offset_count)).await;

        let mut groups = Vec::new();
        for answer in parts.context.groups.ask_all(|| GroupRequest::Survey).await {
            if let Ok(GroupReply::Survey(shard_groups)) = answer {
                groups.extend(shard_groups);
            }
        }
        let previous_count = offset_count;
        offset_count = groups.iter().map(|group| group.offsets.len() as u64).sum();
        // After the last offset has gone, one more round withdraws the earlier findings.
        if previous_count + offset_count == 0 {
            continue;
        }

        // A reading is one committed offset, together with what is still unread after it. Collect
        // the readings by the leader of their partition, and have each leader fill in the unread
        // part.
        let node = parts.clone();
        let mut by_leader =
            spawn_blocking(move || readings_by_leader(&node, groups)).await.unwrap_or_default();
        for (leader, readings) in &mut by_leader {
            leaders.fill_in_unread(parts, *leader, readings).await;
        }

        // Judge on the blocking pool. `progress` moves there and back, and begins anew if that
        // fails.
        let now = parts.clock.monotonic();
        let judging = spawn_blocking(move || {
            (progress.step(by_leader.into_values().flatten(), now), progress)
        });
        let (problems, next_progress) = judging.await.unwrap_or_default();
        progress = next_progress;
        parts.context.health_checks.post("groups", problems);
    }
}

/// Selects the committed offsets that are worth watching, and groups them by the leader of their
/// partition.
///
/// These are the offsets of topics to which members subscribe, and all offsets of an empty group
/// that has committed recently enough to come back.
fn readings_by_leader(
    parts: &NodeParts,
    groups: Vec<GroupSummary>,
) -> BTreeMap<NodeId, Vec<Reading>> {
    let image = parts.image.load_full();
    // An empty group counts as abandoned after half of the time for which its offsets are kept
    // (30,000 ms is half a minute). By default that is long enough for a weekend.
    let abandoned_before =
        parts.clock.now() - Millis::from(parts.config.offsets_retention_minutes()) * 30_000;

    let mut by_leader = BTreeMap::<_, Vec<_>>::new();
    for mut group in groups {
        let may_return = group.members == 0 && group.committed_at > Some(abandoned_before);
        group.subscribed.sort_unstable();
        for (topic, partition, offset) in group.offsets {
            // Whether a member subscribes to the topic.
            let is_read = group.subscribed.binary_search(&topic).is_ok();
            let state = image.topics.by_name(&topic).and_then(|topic| topic.partition(partition));
            let Some(state) = state else { continue };
            let is_watched = offset >= 0 && (is_read || may_return);
            if !is_watched {
                continue;
            }

            let place = (group.group_id.clone(), topic, partition);
            let reading = Reading { place, offset, is_read, unread: None };
            by_leader.entry(state.leader().unwrap_or(NONE)).or_default().push(reading);
        }
    }
    by_leader
}

/// Asks the leaders of partitions about unread records.
struct Leaders {
    peers: Peers,
    asker: UnreadAsker,
}

impl Leaders {
    /// Asks `leader` what waits after each offset of `readings`, and sets their field `unread`.
    ///
    /// It stops at the first request that gets no answer.
    async fn fill_in_unread(&self, parts: &NodeParts, leader: NodeId, readings: &mut [Reading]) {
        for chunk in readings.chunks_mut(POSITIONS_MAX) {
            let positions: Vec<_> = chunk.iter().map(position).collect();
            let answer = if leader == parts.config.node_id() {
                Some(unread::answer(&parts.context, &positions).await)
            } else {
                self.asker.ask(&self.peers, leader, &positions).await
            };
            let Some(answer) = answer else { return };
            for (reading, unread) in chunk.iter_mut().zip(answer) {
                reading.unread = unread;
            }

            // This thread also sends the broker's heartbeats.
            sleep(Duration::from_millis(1)).await;
        }
    }
}

fn position(reading: &Reading) -> Position {
    let (_, topic, partition) = &reading.place;
    Position { topic: topic.to_string(), partition: *partition, offset: reading.offset }
}
