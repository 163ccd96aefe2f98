//! Looks at the groups that this node coordinates: asks the leaders what waits after their offsets, and lets
//! `machine::progress` judge.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::PAUSE;
use super::machine::progress::{Progress, Reading};
use crate::connections::to_brokers;
use crate::parts::NodeParts;
use vltava_groups::request::{GroupReply, GroupRequest, Surveyed};
use vltava_protocol::extensions::tag;
use vltava_protocol::json::{decode, encode};
use vltava_protocol::types::{Millis, NONE, NodeId};
use vltava_protocol::unread::{POSITIONS_MAX, Position, Unread};
use vltava_protocol::wire::messages::describe_log_dirs::DescribeLogDirsRequest;
use vltava_replicas::coordinator_runtime::peers::Peers;
use vltava_requests::api::unread;
use vltava_runtime::blocking::spawn_blocking;

/// What each committed offset adds to the pause between two looks.
const OFFSET_MS: u64 = 5;
/// How long a leader is left alone that does not know the question.
const UNABLE_FOR: Duration = Duration::from_secs(600);

pub(super) async fn watch(parts: &Arc<NodeParts>) {
    let peers = to_brokers(&parts.current, &parts.image, &parts.routes);
    let mut leaders = Leaders { peers, unable: BTreeMap::new() };
    let mut progress = Progress::default();
    let mut offsets: u64 = 0;
    while parts.config.is_broker() {
        sleep(PAUSE + Duration::from_millis(OFFSET_MS * offsets)).await;
        let mut groups = Vec::new();
        for answer in parts.context.groups.ask_all(|| GroupRequest::Survey).await {
            if let Ok(GroupReply::Survey(some)) = answer {
                groups.extend(some);
            }
        }
        let before =
            std::mem::replace(&mut offsets, groups.iter().map(|it| it.offsets.len() as u64).sum());
        if before + offsets == 0 {
            continue;
        }
        let node = parts.clone();
        let mut all = spawn_blocking(move || by_leader(&node, groups)).await.unwrap_or_default();
        for (leader, readings) in &mut all {
            leaders.ask(parts, *leader, readings).await;
        }
        let now = parts.clock.monotonic();
        let judging =
            spawn_blocking(move || (progress.step(all.into_values().flatten(), now), progress));
        let (found, next) = judging.await.unwrap_or_default();
        progress = next;
        parts.context.outlook.post("groups", found);
    }
}

/// The offsets that somebody still cares for.
fn by_leader(parts: &NodeParts, groups: Vec<Surveyed>) -> BTreeMap<NodeId, Vec<Reading>> {
    let image = parts.image.load_full();
    // Half of the time for which the offsets are kept: by default that covers a weekend.
    let abandoned =
        parts.clock.now() - Millis::from(parts.config.offsets_retention_minutes()) * 30_000;
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for mut group in groups {
        let may_return = group.members == 0 && group.committed_at > Some(abandoned);
        group.subscribed.sort_unstable();
        for (topic, partition, offset) in group.offsets {
            let is_read = group.subscribed.binary_search(&topic).is_ok();
            let state = image.topics.by_name(&topic).and_then(|it| it.partition(partition));
            let Some(state) = state.filter(|_| offset >= 0 && (is_read || may_return)) else {
                continue;
            };
            let place = (group.group_id.clone(), topic, partition);
            let reading = Reading { place, offset, is_read, unread: None };
            all.entry(state.leader().unwrap_or(NONE)).or_default().push(reading);
        }
    }
    all
}

struct Leaders {
    peers: Peers,
    /// Brokers of Kafka or of an earlier release, and when that showed.
    unable: BTreeMap<NodeId, Instant>,
}

impl Leaders {
    async fn ask(&mut self, parts: &NodeParts, leader: NodeId, readings: &mut [Reading]) {
        let position = |Reading { place, offset, .. }: &Reading| Position {
            topic: place.1.to_string(),
            partition: place.2,
            offset: *offset,
        };
        for some in readings.chunks_mut(POSITIONS_MAX) {
            let positions = Vec::from_iter(some.iter().map(position));
            let answer = if leader == parts.config.node_id() {
                Some(unread::answer(&parts.context, &positions).await)
            } else {
                self.ask_other(leader, &positions).await
            };
            let Some(answer) = answer else { return };
            for (reading, unread) in some.iter_mut().zip(answer) {
                reading.unread = unread;
            }
            // This thread also sends the broker's heartbeats.
            sleep(Duration::from_millis(1)).await;
        }
    }

    async fn ask_other(
        &mut self,
        leader: NodeId,
        positions: &[Position],
    ) -> Option<Vec<Option<Unread>>> {
        self.unable.retain(|_, since| since.elapsed() < UNABLE_FOR);
        if self.unable.contains_key(&leader) {
            return None;
        }
        let mut request = DescribeLogDirsRequest { topics: Some(Vec::new()), ..Default::default() };
        request.unknown_tags.push(tag::UNREAD, encode(&positions).as_bytes());
        let response = self.peers.ask(leader, &request).await.ok()?;
        let answer = response.unknown_tags.get(tag::UNREAD).and_then(|json| decode(json).ok());
        if answer.is_none() {
            self.unable.insert(leader, Instant::now());
        }
        answer
    }
}
