//! A broker's knowledge of when each topic of the cluster was last used. Pure.
//!
//! Knowledge only grows, and each change gets a higher version. So the disk and other brokers can be
//! given just what has changed since the version that they have.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use vltava_metadata::topics::TopicsImage;
use vltava_protocol::topic_usage::{Times, Uses};
use vltava_protocol::types::{Millis, TopicId};

/// How long a new topic is kept although the metadata lacks it. Another broker may have told of it
/// before this one has learnt of its creation.
const NEW_TOPIC_MS: Millis = 600_000;

/// Counts the changes of a [`Ledger`]. An empty one has the version 0.
pub type Version = u64;

/// The last uses of all topics.
#[derive(Default)]
pub struct Ledger {
    /// Each topic's times, and the version of their last change.
    topics: BTreeMap<TopicId, (Times, Version)>,
    /// See [`Uses::gap_until`].
    gap_until: Millis,
    version: Version,
    /// The metadata that `topics` was last compared with.
    followed: TopicsImage,
}

impl Ledger {
    /// The version of the latest change.
    pub const fn version(&self) -> Version {
        self.version
    }

    /// Adds what this broker has seen or stored, or another has told.
    pub fn merge(&mut self, uses: Uses) {
        self.note_gap(uses.gap_until);
        for (id, times) in uses.topics {
            self.merge_topic(id, times);
        }
    }

    fn merge_topic(&mut self, id: TopicId, times: Times) {
        let next = self.version + 1;
        match self.topics.entry(id) {
            Entry::Vacant(entry) => {
                entry.insert((times, next));
            }
            Entry::Occupied(mut entry) => {
                let (known, _) = *entry.get();
                if known.merged(times) == known {
                    return;
                }
                entry.insert((known.merged(times), next));
            }
        }
        self.version = next;
    }

    /// Notes that uses up to the time `until` may have gone unseen, in the whole cluster.
    pub(super) fn note_gap(&mut self, until: Millis) {
        if until > self.gap_until {
            self.gap_until = until;
            self.version += 1;
        }
    }

    /// Begins to watch the new ones among `topics`, and forgets those that are deleted. The
    /// metadata must be up to date.
    pub(super) fn follow(&mut self, topics: &TopicsImage, now: Millis) {
        let earlier = std::mem::replace(&mut self.followed, topics.clone());
        for topic in topics.differing_from(&earlier) {
            if !self.topics.contains_key(&topic.id) {
                self.merge_topic(topic.id, Times::unused(now));
            }
        }
        for topic in earlier.gone_in(topics) {
            self.topics.remove(&topic.id);
        }

        // The disk and other brokers may tell of topics that were deleted earlier.
        if self.topics.len() > topics.len() {
            self.topics.retain(|id, (times, _)| {
                topics.by_id(*id).is_some() || times.since > now - NEW_TOPIC_MS
            });
        }
    }

    /// The topics that have changed after `version`. With 0 these are all.
    pub fn changes_after(&self, version: Version) -> Uses {
        let mut uses = Uses { gap_until: self.gap_until, topics: BTreeMap::new() };
        for (id, (times, changed_in)) in &self.topics {
            if *changed_in > version {
                uses.topics.insert(*id, *times);
            }
        }
        uses
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_metadata::topics::TopicImage;

    fn id(number: u8) -> TopicId {
        TopicId::from_bytes([number; 16])
    }

    fn uses(number: u8, times: Times) -> Uses {
        Uses { gap_until: 0, topics: BTreeMap::from([(id(number), times)]) }
    }

    fn image(topics: &[(&str, u8)]) -> TopicsImage {
        let mut image = TopicsImage::default();
        for (name, number) in topics {
            image.insert(TopicImage::new(*name, id(*number)));
        }
        image
    }

    #[test]
    fn only_news_change_the_version_so_that_brokers_stop_passing_them_on() {
        let mut ledger = Ledger::default();
        ledger.merge(uses(1, Times { since: 5, wrote: Some(9), read: None }));
        ledger.merge(uses(2, Times::unused(5)));
        let version = ledger.version();

        ledger.merge(uses(1, Times { since: 7, wrote: Some(8), read: None }));
        assert_eq!(ledger.version(), version);

        ledger.merge(uses(1, Times { since: 3, wrote: None, read: Some(4) }));
        let merged = Times { since: 3, wrote: Some(9), read: Some(4) };
        assert_eq!(ledger.changes_after(version), uses(1, merged));
    }

    #[test]
    fn a_topic_that_is_created_again_begins_afresh() {
        let mut ledger = Ledger::default();
        ledger.follow(&image(&[("a", 1)]), 10);
        ledger.merge(uses(1, Times { since: 11, wrote: Some(11), read: None }));
        ledger.follow(&image(&[("a", 2)]), 20);
        assert_eq!(ledger.changes_after(0), uses(2, Times::unused(20)));
    }

    #[test]
    fn a_topic_that_the_metadata_lacks_is_kept_only_while_it_is_new() {
        let mut ledger = Ledger::default();
        ledger.merge(uses(1, Times::unused(10)));
        ledger.follow(&image(&[]), 11);
        assert_eq!(ledger.changes_after(0).topics.len(), 1);
        ledger.follow(&image(&[]), 10 + NEW_TOPIC_MS);
        assert_eq!(ledger.changes_after(0), Uses::default());
    }
}
