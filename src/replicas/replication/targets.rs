//! Which fetcher follows which partition. Pure: from an image to the assignment of each fetcher.
//!
//! A broker has `num.replica.fetchers` fetchers for each other broker. A partition always goes to the same one of them,
//! as in Kafka (`AbstractFetcherManager.getFetcherId`).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::machine::Assignment;
use super::position::Followed;
use vltava_metadata::Image;
use vltava_metadata::support::STREAM;
use vltava_metadata::topics::{PartitionRegistration, TopicImage};
use vltava_protocol::java;
use vltava_protocol::types::{NodeId, PartitionId, host_port};

/// A fetcher: the leader that it asks, and its number.
pub(super) type FetcherId = (NodeId, usize);

/// The work of one fetcher.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Target {
    /// `host:port` of the leader; empty without work.
    pub address: String,
    /// Whether the leader can stream.
    pub streams: bool,
    /// The partitions to follow.
    pub partitions: Assignment,
}

/// The number of the fetcher for a partition, out of `fetchers`.
fn fetcher_number(topic: &str, partition: PartitionId, fetchers: usize) -> usize {
    let hash = java::hash_code(topic).wrapping_mul(31).wrapping_add(partition);
    // Like Kafka, map `i32::MIN` to 0, because it has no positive counterpart.
    hash.checked_abs().unwrap_or(0).unsigned_abs() as usize % fetchers.max(1)
}

/// The work of all fetchers of a broker, kept up to date from image to image.
#[derive(Debug)]
pub(super) struct Plan {
    node_id: NodeId,
    /// The image that the plan follows from.
    image: Arc<Image>,
    /// The addresses of the other brokers that are alive, and whether each can stream.
    addresses: BTreeMap<NodeId, (String, bool)>,
    /// `num.replica.fetchers`.
    fetchers: usize,
    targets: BTreeMap<FetcherId, Target>,
}

impl Plan {
    /// The plan of the broker `node_id` before the first image.
    pub(crate) fn new(node_id: NodeId) -> Self {
        Self {
            node_id,
            image: Arc::default(),
            addresses: BTreeMap::new(),
            fetchers: 0,
            targets: BTreeMap::new(),
        }
    }

    /// The work of each fetcher that has some.
    pub(crate) const fn targets(&self) -> &BTreeMap<FetcherId, Target> {
        &self.targets
    }

    /// Updates the assignments of the fetchers for a new image. The broker follows the partitions
    /// whose leader is another live broker with the listener `listener`. `fetchers` is the number
    /// of fetchers for each leader.
    pub(crate) fn update(&mut self, image: &Arc<Image>, listener: &str, fetchers: usize) {
        let before = std::mem::replace(&mut self.image, image.clone());
        let addresses = self.addresses_in(image, listener);
        if addresses != self.addresses || fetchers != self.fetchers {
            // Any partition may belong to another fetcher, so plan everything anew.
            self.addresses = addresses;
            self.fetchers = fetchers;
            self.targets.clear();
            for topic in image.topics.iter() {
                self.add(topic);
            }
            return;
        }
        if image.topics.is_same(&before.topics) {
            return;
        }

        // A changed topic is removed as it was, and added as it is.
        for topic in before.topics.differing_from(&image.topics) {
            if image.topics.by_id(topic.id).is_none_or(|new| !Arc::ptr_eq(new, topic)) {
                self.remove(topic);
            }
        }
        for topic in image.topics.differing_from(&before.topics) {
            if before.topics.by_id(topic.id).is_none_or(|old| !Arc::ptr_eq(old, topic)) {
                self.add(topic);
            }
        }
        self.targets.retain(|_, target| !target.partitions.is_empty());
    }

    fn addresses_in(&self, image: &Image, listener: &str) -> BTreeMap<NodeId, (String, bool)> {
        image
            .cluster
            .alive_brokers()
            .filter(|broker| broker.id != self.node_id)
            .filter_map(|broker| Some((broker.id, broker.endpoint(listener)?)))
            .map(|(id, endpoint)| {
                (id, (host_port(&endpoint.host, endpoint.port), STREAM.is_on_broker(image, id)))
            })
            .collect()
    }

    /// The fetcher of a partition; none if there is nothing to fetch, or no leader to fetch it from.
    fn fetcher(
        &self,
        topic: &TopicImage,
        partition: PartitionId,
        registration: &PartitionRegistration,
    ) -> Option<FetcherId> {
        let is_followed = registration.is_replica(self.node_id)
            && self.addresses.contains_key(&registration.leader);
        is_followed
            .then(|| (registration.leader, fetcher_number(&topic.name, partition, self.fetchers)))
    }

    fn add(&mut self, topic: &TopicImage) {
        for (id, registration) in topic.registrations() {
            let Some(fetcher) = self.fetcher(topic, id.partition, registration) else { continue };
            let (address, streams) = self.addresses.get(&fetcher.0).cloned().unwrap_or_default();
            let target = self.targets.entry(fetcher).or_default();
            target.address = address;
            target.streams = streams;
            let followed =
                Followed { topic: topic.name.clone(), leader_epoch: registration.leader_epoch };
            target.partitions.insert(id, followed);
        }
    }

    fn remove(&mut self, topic: &TopicImage) {
        for (id, registration) in topic.registrations() {
            let fetcher = self.fetcher(topic, id.partition, registration);
            if let Some(target) = fetcher.and_then(|fetcher| self.targets.get_mut(&fetcher)) {
                target.partitions.remove(&id);
            }
        }
    }
}
