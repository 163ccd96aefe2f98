//! Decides whether a letter's word is enough to write to the topic that it names.
//!
//! Whoever may write to a queue can forge a letter, and its record is then sent with the rights of
//! another user. So unless that user names the topic, only an original is sent, and only to a topic
//! whose letters belong in the queue.

use std::collections::{BTreeMap, BTreeSet};

use super::letter::{Chosen, Letter};
use vltava_client::admin::{groups, settings};
use vltava_client::{ClientError, Cluster};

/// The setting of a group that names its queue.
const QUEUE_SETTING: &str = "errors.deadletterqueue.topic.name";

/// Knows the topics whose letters belong in one queue.
pub(super) struct Trust<'a> {
    queue: &'a str,
    /// For each group that was looked up, the topics whose letters it writes to the queue.
    topics_by_group: BTreeMap<String, BTreeSet<String>>,
}

impl<'a> Trust<'a> {
    pub(super) const fn new(queue: &'a str) -> Self {
        Self { queue, topics_by_group: BTreeMap::new() }
    }

    /// Whether the record of `chosen` may be sent although the user has not named its topic.
    pub(super) async fn covers(
        &mut self,
        cluster: &mut Cluster,
        chosen: &Chosen,
    ) -> Result<bool, ClientError> {
        if chosen.original.is_none() {
            return Ok(false);
        }
        let Letter { origin, group, .. } = &chosen.letter;
        let topic = &origin.place.topic;
        let is_named_after_topic =
            self.queue.split_once('.').is_some_and(|(_, rest)| rest == topic);
        if is_named_after_topic {
            return Ok(true);
        }

        if !self.topics_by_group.contains_key(group) {
            let topics = match self.topics_of(cluster, group).await {
                // The group is gone, or the user may not describe it.
                Err(error) if error.code().is_some_and(|code| !code.is_retriable()) => {
                    BTreeSet::new()
                }
                topics => topics?,
            };
            self.topics_by_group.insert(group.clone(), topics);
        }
        Ok(self.topics_by_group[group].contains(topic))
    }

    /// The topics that the share group has read, if it names the queue.
    async fn topics_of(
        &self,
        cluster: &mut Cluster,
        group: &str,
    ) -> Result<BTreeSet<String>, ClientError> {
        let mut values =
            settings::values(cluster, settings::GROUP, group, &[QUEUE_SETTING]).await?;
        let its_queue = values.remove(QUEUE_SETTING).flatten().unwrap_or_default();
        if its_queue.trim() != self.queue {
            return Ok(BTreeSet::new());
        }

        let offsets = groups::share_offsets(cluster, group).await?;
        Ok(offsets.into_iter().map(|(place, _)| place.topic).collect())
    }
}
