//! The difference between two images, as names and ids. The values are in the image.
//!
//! The difference is collected while records are replayed, which costs nothing, or found by comparing both images,
//! which costs more and serves subscribers that missed an image.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;

use crate::configs::ConfigResource;
use crate::image::Image;
use crate::quotas::QuotaEntity;
use crate::topics::TopicImage;
use vltava_protocol::types::{NodeId, PartitionId, TopicId, Uuid};

/// The parts of the metadata that changed. An entry that the new image lacks was deleted.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Changes {
    /// Features, by name.
    pub features: BTreeSet<String>,
    /// Brokers that were added, changed or removed.
    pub brokers: BTreeSet<NodeId>,
    /// Controllers that were added or changed.
    pub controllers: BTreeSet<NodeId>,
    /// New topics, and topics with changed partitions, with the changed partitions. A new topic has all of its
    /// partitions here.
    pub topics: BTreeMap<TopicId, BTreeSet<PartitionId>>,
    /// The new topics among `topics`.
    pub created_topics: BTreeSet<TopicId>,
    /// Deleted topics, with their last state.
    pub deleted_topics: BTreeMap<TopicId, Arc<TopicImage>>,
    /// Resources whose settings changed.
    pub configs: BTreeSet<ConfigResource>,
    /// Entities whose quotas changed.
    pub client_quotas: BTreeSet<QuotaEntity>,
    /// Whether producer ids were allocated.
    pub producer_ids: bool,
    /// ACLs that were added or removed.
    pub acls: BTreeSet<Uuid>,
    /// SCRAM credentials that were added, changed or removed: mechanism and user.
    pub scram: BTreeSet<(i8, String)>,
    /// Delegation tokens that were added, changed or removed.
    pub delegation_tokens: BTreeSet<String>,
}

impl Changes {
    /// Whether nothing changed.
    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Finds what differs between the metadata images `old` and `new`, by comparing all of them.
    /// This is for a snapshot that replaces an image, where there are no records to tell.
    pub fn between(old: &Image, new: &Image) -> Self {
        let mut changes = Self {
            brokers: differing_keys(&old.cluster.brokers, &new.cluster.brokers),
            controllers: differing_keys(&old.cluster.controllers, &new.cluster.controllers),
            producer_ids: old.next_producer_id != new.next_producer_id,
            acls: differing_keys(old.acls.by_id(), new.acls.by_id()),
            delegation_tokens: differing_keys(&old.delegation_tokens, &new.delegation_tokens),
            ..Self::default()
        };
        changes.compare_topics(old, new);

        // For each kind, look at the entries of both images, so that removed ones are found too.
        changes.features = old
            .features
            .iter()
            .chain(new.features.iter())
            .map(|(name, _)| name)
            .filter(|name| old.features.level(name) != new.features.level(name))
            .map(str::to_owned)
            .collect();

        changes.configs = old
            .configs
            .iter()
            .chain(new.configs.iter())
            .filter(|(kind, name, _)| {
                old.configs.whole(*kind, name) != new.configs.whole(*kind, name)
            })
            .map(|(kind, name, _)| ConfigResource::new(kind, &**name))
            .collect();

        changes.client_quotas = old
            .client_quotas
            .iter()
            .chain(new.client_quotas.iter())
            .map(|(entity, _)| entity)
            .filter(|entity| old.client_quotas.get(entity) != new.client_quotas.get(entity))
            .cloned()
            .collect();

        changes.scram = old
            .scram
            .iter()
            .chain(new.scram.iter())
            .filter(|(mechanism, user, _)| {
                old.scram.get(*mechanism, user) != new.scram.get(*mechanism, user)
            })
            .map(|(mechanism, user, _)| (mechanism, user.to_string()))
            .collect();

        changes
    }

    /// Adds the deleted topics, the new topics, and the changed partitions of the others.
    fn compare_topics(&mut self, old: &Image, new: &Image) {
        for topic in old.topics.iter().filter(|topic| new.topics.by_id(topic.id).is_none()) {
            self.deleted_topics.insert(topic.id, topic.clone());
        }

        for topic in new.topics.iter() {
            let Some(before) = old.topics.by_id(topic.id) else {
                self.created_topics.insert(topic.id);
                self.topics.insert(topic.id, topic.partitions.iter().map(|(id, _)| id).collect());
                continue;
            };
            // Images share the topics that have not changed.
            if Arc::ptr_eq(before, topic) {
                continue;
            }

            let changed: BTreeSet<_> = topic
                .partitions
                .iter()
                .map(|(id, _)| id)
                .filter(|&id| !before.partitions.is_same(&topic.partitions, id))
                .collect();
            if !changed.is_empty() {
                self.topics.insert(topic.id, changed);
            }
        }
    }
}

/// The keys that only one of the maps has, or that have different values in them.
fn differing_keys<K: Ord + Clone, V: PartialEq>(
    old: &OrdMap<K, Arc<V>>,
    new: &OrdMap<K, Arc<V>>,
) -> BTreeSet<K> {
    old.keys().chain(new.keys()).filter(|key| old.get(*key) != new.get(*key)).cloned().collect()
}
