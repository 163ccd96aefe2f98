//! The topics that lack partitions of the source, because the controller refuses to add them. Pure.

use std::collections::BTreeMap;

use vltava_protocol::types::TopicId;

/// For each topic that the controller refused to grow: its partition count at that time, and the reason.
#[derive(Default)]
pub(super) struct Refused(BTreeMap<TopicId, (usize, String)>);

impl Refused {
    /// Records the controller's latest refusal to add partitions to a topic, or clears it.
    pub(super) fn note(&mut self, topic: TopicId, partitions: usize, why: Option<String>) {
        self.0.remove(&topic);
        self.0.extend(why.map(|why| (topic, (partitions, why))));
    }

    pub(super) fn retain(&mut self, is_mirrored: impl Fn(TopicId) -> bool) {
        self.0.retain(|topic, _| is_mirrored(*topic));
    }

    /// Why the controller refused to add partitions. None if the topic has grown since, because the
    /// controller also refuses a repeated request.
    pub(super) fn reason(&self, topic: TopicId, partitions: usize) -> Option<&str> {
        self.0.get(&topic).filter(|(had, _)| *had == partitions).map(|(_, why)| why.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_counts_until_the_topic_has_grown() {
        let topic = TopicId::default();
        let mut refused = Refused::default();
        refused.note(topic, 2, Some("No brokers.".to_owned()));
        assert_eq!(
            (refused.reason(topic, 2), refused.reason(topic, 3)),
            (Some("No brokers."), None)
        );
        refused.note(topic, 2, None);
        assert_eq!(refused.reason(topic, 2), None);
    }
}
