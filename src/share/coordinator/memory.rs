//! A share coordinator for tests: one shard in memory, which knows every topic.

use std::sync::Arc;

use parking_lot::Mutex;

use super::by_partition::ByPartition;
use super::machine::ShareMachine;
use super::request::ShareRequest;
use super::settings::ShareStateSettings;
use super::state::SharePartition;
use vltava_coordinator::Machine;
use vltava_coordinator::testing::{Ground, Shard};
use vltava_metadata::Image;
use vltava_metadata::topics::{PartitionRegistration, TopicImage};
use vltava_protocol::types::{PartitionId, TopicId};

/// Partitions that a topic has in tests.
const PARTITIONS: PartitionId = 100;

pub(super) struct Topics {
    pub(super) settings: ShareStateSettings,
    pub(super) image: Arc<Image>,
}

impl Ground for Topics {
    type Machine = ShareMachine;

    fn empty(&self) -> ShareMachine {
        ShareMachine::new(self.settings, self.image.clone())
    }
}

impl Topics {
    /// Metadata without topics.
    pub(super) fn none(settings: ShareStateSettings) -> Self {
        Self { settings, image: Arc::default() }
    }

    /// A copy of the metadata with one more topic.
    fn with(&self, id: TopicId, partitions: PartitionId) -> Arc<Image> {
        let mut topic = TopicImage::new(id.to_string(), id);
        for partition in 0..partitions {
            topic.partitions.insert(partition, PartitionRegistration::default());
        }
        let mut image = Image::clone(&self.image);
        image.topics.insert(topic);
        Arc::new(image)
    }
}

pub(super) fn create(shard: &mut Shard<Topics>, id: TopicId, partitions: PartitionId) {
    let image = shard.ground.with(id, partitions);
    change(shard, image);
}

/// Publishes new metadata.
pub(super) fn change(shard: &mut Shard<Topics>, image: Arc<Image>) {
    shard.ground.image = image.clone();
    let decision = shard.machine.image_changed(&image, shard.now);
    shard.carry_out(decision);
}

pub(super) struct Memory(Mutex<Shard<Topics>>);

impl Memory {
    pub(super) fn new() -> Self {
        Self(Mutex::new(Shard::begin(Topics::none(ShareStateSettings::default()))))
    }

    pub(super) fn ask<R: ByPartition>(&self, request: R) -> R::Response {
        let (group_id, topics) = request.into_parts();
        let group_id: Arc<str> = group_id.into();
        let mut shard = self.0.lock();
        let mut results = Vec::new();
        for (topic_id, partitions) in topics {
            if shard.ground.image.topics.by_id(topic_id).is_none() {
                create(&mut shard, topic_id, PARTITIONS);
            }
            let mut topic_results = Vec::new();
            for data in partitions {
                let partition = R::partition(&data);
                let key = SharePartition { topic_id, partition, group_id: group_id.clone() };
                let operation = R::operation(data);
                let replies = shard.ask(ShareRequest { partition: key, operation });
                let reply = replies.into_iter().next().expect("each request is answered at once").1;
                topic_results
                    .push(R::result(reply).unwrap_or_else(|why| R::refused(partition, why)));
            }
            results.push((topic_id, topic_results));
        }
        R::response(results)
    }
}
