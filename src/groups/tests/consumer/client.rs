//! Members that behave like real clients.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::super::builders::context_of;
use super::super::shard::{Replies, Shard};
use crate::consumer::heartbeat::ConsumerHeartbeat;
use crate::request::{GroupReply, GroupRequest};
use vltava_coordinator::Machine;
use vltava_metadata::Image;
use vltava_metadata::topics::{PartitionRegistration, TopicImage};
use vltava_protocol::types::{Millis, PartitionId, TopicId, Uuid};
use vltava_protocol::wire::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, TopicPartitions,
};

/// A cluster with these topics and numbers of partitions.
pub(in crate::tests) fn cluster(topics: &[(&str, PartitionId)]) -> Arc<Image> {
    let mut image = Image::default();
    for (at, (name, partitions)) in topics.iter().enumerate() {
        let mut bytes = [7; 16];
        bytes[0] = at as u8;
        bytes[9] = *partitions as u8;
        let mut topic = TopicImage::new(*name, Uuid::from_bytes(bytes));
        for id in 0..*partitions {
            topic.partitions.insert(id, PartitionRegistration::default());
        }
        image.topics.insert(topic);
    }
    Arc::new(image)
}

/// Gives a shard new metadata.
pub(in crate::tests) fn change(shard: &mut Shard, image: Arc<Image>) -> Replies {
    shard.ground.image = image.clone();
    let now = shard.now;
    let decision = shard.machine.image_changed(&image, now);
    shard.carry_out(decision)
}

#[derive(Clone, Debug, Default)]
pub(super) struct Client {
    pub(super) id: String,
    pub(super) epoch: i32,
    pub(super) instance_id: Option<String>,
    pub(super) topics: Vec<String>,
    pub(super) regex: Option<String>,
    pub(super) owned: BTreeSet<(TopicId, PartitionId)>,
    pub(super) assigned: BTreeSet<(TopicId, PartitionId)>,
    pub(super) interval_ms: Millis,
}

impl Client {
    pub(super) fn new(id: &str, topics: &[&str]) -> Self {
        let topics = topics.iter().map(|topic| (*topic).into()).collect();
        Self { id: id.into(), topics, ..Self::default() }
    }

    fn owned_now(&self) -> Vec<TopicPartitions> {
        let mut topics: Vec<TopicPartitions> = Vec::new();
        for (topic_id, partition) in &self.owned {
            match topics.last_mut() {
                Some(last) if last.topic_id == *topic_id => last.partitions.push(*partition),
                _ => topics.push(TopicPartitions {
                    topic_id: *topic_id,
                    partitions: vec![*partition],
                    ..TopicPartitions::default()
                }),
            }
        }
        topics
    }

    pub(super) fn heartbeat(&self, group: &str) -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest {
            group_id: group.into(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            instance_id: self.instance_id.clone(),
            rebalance_timeout_ms: 30_000,
            subscribed_topic_names: Some(self.topics.clone()),
            subscribed_topic_regex: self.regex.clone(),
            topic_partitions: Some(self.owned_now()),
            ..ConsumerGroupHeartbeatRequest::default()
        }
    }

    /// Sends a heartbeat, and follows the response. Returns whether it succeeded.
    pub(super) fn beat(&mut self, group: &str, shard: &mut Shard) -> bool {
        let request = self.heartbeat(group);
        let replies = shard.ask(ask(request));
        let Some(response) = heard(&replies) else { return false };
        self.hear(&response)
    }

    pub(super) fn hear(&mut self, response: &ConsumerGroupHeartbeatResponse) -> bool {
        if response.error_code != 0 {
            // The member is fenced: it gives up its partitions and rejoins.
            self.epoch = 0;
            self.owned.clear();
            self.assigned.clear();
            return false;
        }
        self.id = response.member_id.clone().unwrap_or_default();
        self.epoch = response.member_epoch;
        self.interval_ms = Millis::from(response.heartbeat_interval_ms);
        if let Some(assignment) = &response.assignment {
            self.assigned = assignment
                .topic_partitions
                .iter()
                .flat_map(|topic| topic.partitions.iter().map(|id| (topic.topic_id, *id)))
                .collect();
            self.owned = self.assigned.clone();
        }
        true
    }
}

pub(super) fn ask(request: ConsumerGroupHeartbeatRequest) -> GroupRequest {
    let context = context_of(1);
    let asked = ConsumerHeartbeat { request, context };
    GroupRequest::ConsumerHeartbeat(Box::new(asked))
}

pub(super) fn heard(replies: &Replies) -> Option<ConsumerGroupHeartbeatResponse> {
    replies.iter().find_map(|(_, reply)| match reply {
        GroupReply::ConsumerHeartbeat(response) => Some(response.clone()),
        _ => None,
    })
}
