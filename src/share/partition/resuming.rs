//! Goes on with the dead letters that a former leader has left unwritten.
//!
//! A share partition is usually opened by a member's fetch. But the letters of a group without
//! members must not wait for one, since retention may delete their records meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::dependencies::Dependencies;
use super::registry::SharePartitions;
use super::settings::has_queue;
use vltava_metadata::configs::ResourceType;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{
    LeaderEpoch, NONE, PartitionId, SHARE_TOPIC, TopicId, TopicIdPartition,
};
use vltava_protocol::wire::messages::read_share_group_state_summary::{
    PartitionData, ReadShareGroupStateSummaryRequest, ReadStateSummaryData,
};

/// The pause between two searches for partitions that this broker has begun to lead.
const PAUSE: Duration = Duration::from_secs(3);

/// A partition, and the epoch in which this broker leads it.
type Leadership = (TopicId, PartitionId, LeaderEpoch);

impl SharePartitions {
    /// Opens each share partition of the groups with a dead-letter queue once in each leader epoch.
    /// Never returns.
    pub async fn resume_dead_letters(&self) {
        let mut resumed = BTreeSet::<Leadership>::new();
        loop {
            tokio::time::sleep(PAUSE).await;
            let groups = groups_with_queues(&self.node);
            if groups.is_empty() {
                continue;
            }

            let current = leaderships(&self.node);
            resumed.retain(|leadership| current.contains(leadership));
            let new = Vec::from_iter(current.difference(&resumed).copied());
            if new.is_empty() {
                continue;
            }

            let mut is_complete = true;
            for group in groups {
                is_complete &= self.resume_group(&group, &new).await;
            }
            if is_complete {
                resumed = current;
            }
        }
    }

    /// Opens those of `partitions` that `group` has begun to read. Returns false if that is worth
    /// another attempt.
    async fn resume_group(&self, group: &str, partitions: &[Leadership]) -> bool {
        let response = self.node.persister.summary(summary_request(group, partitions)).await;
        let mut is_complete = true;
        for topic in response.results {
            for state in topic.partitions {
                let id = TopicIdPartition { topic_id: topic.topic_id, partition: state.partition };
                let outcome = match ErrorCode::from_code(state.error_code) {
                    // Opening any other partition would decide where the group begins to read it.
                    Some(ErrorCode::None) if state.start_offset >= 0 => {
                        self.open_without_member(group, id).await
                    }
                    Some(ErrorCode::None) | None => Ok(()),
                    Some(code) => Err(code),
                };
                is_complete &= !outcome.is_err_and(ErrorCode::is_retriable);
            }
        }
        is_complete
    }
}

/// The groups that name a dead-letter queue; none while no share group has any state.
fn groups_with_queues(node: &Dependencies) -> Vec<Arc<str>> {
    let image = node.image.load();
    if image.topics.id(SHARE_TOPIC).is_none() {
        return Vec::new();
    }

    let mut groups = Vec::new();
    for (group, settings) in image.configs.resources(ResourceType::GROUP) {
        if has_queue(&image, Some(settings)) {
            groups.push(group.clone());
        }
    }
    groups
}

fn leaderships(node: &Dependencies) -> BTreeSet<Leadership> {
    let mut leaderships = BTreeSet::new();
    for replica in node.table.all() {
        if let Ok(leader_epoch) = replica.check_reader(NONE, false) {
            leaderships.insert((replica.id.topic_id, replica.id.partition, leader_epoch));
        }
    }
    leaderships
}

fn summary_request(group: &str, partitions: &[Leadership]) -> ReadShareGroupStateSummaryRequest {
    let mut by_topic = BTreeMap::<TopicId, Vec<PartitionData>>::new();
    for &(topic_id, partition, leader_epoch) in partitions {
        let asked = PartitionData { partition, leader_epoch, ..Default::default() };
        by_topic.entry(topic_id).or_default().push(asked);
    }

    let topics = by_topic.into_iter().map(|(topic_id, partitions)| ReadStateSummaryData {
        topic_id,
        partitions,
        ..Default::default()
    });
    ReadShareGroupStateSummaryRequest {
        group_id: group.to_owned(),
        topics: topics.collect(),
        ..Default::default()
    }
}
