//! The idle partitions of a share session. Requests skip them until their logs send a change notification.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use vltava_log::news::{Level, News, Slot, Subscription};
use vltava_protocol::types::TopicIdPartition;

/// The idle partitions of one share session.
#[derive(Debug, Default)]
pub(super) struct Sleepers {
    pub(super) news: Arc<News>,
    subscriptions: HashMap<TopicIdPartition, (Slot, Subscription)>,
    ids: HashMap<Slot, TopicIdPartition>,
    /// The next subscription slot. Wraps around.
    next_slot: Slot,
}

impl Sleepers {
    pub(super) fn len(&self) -> usize {
        self.subscriptions.len()
    }

    /// Consumes the set, and returns the ids of all sleeping partitions.
    pub(super) fn into_ids(self) -> BTreeSet<TopicIdPartition> {
        self.subscriptions.into_keys().collect()
    }

    /// Puts a partition to sleep, if `subscribe` finds it idle. Returns whether it sleeps.
    pub(super) fn add(
        &mut self,
        id: TopicIdPartition,
        subscribe: impl FnOnce(&Arc<News>, Slot) -> Option<Subscription>,
    ) -> bool {
        self.next_slot = self.next_slot.wrapping_add(1);
        let slot = self.next_slot;
        if self.ids.contains_key(&slot) {
            return false;
        }
        let Some(subscription) = subscribe(&self.news, slot) else { return false };

        self.ids.insert(slot, id);
        self.subscriptions.insert(id, (slot, subscription));
        true
    }

    /// Takes a partition out, if it is asleep.
    pub(super) fn remove(&mut self, id: &TopicIdPartition) {
        if let Some((slot, _)) = self.subscriptions.remove(id) {
            self.ids.remove(&slot);
        }
    }

    /// Wakes the partitions that have changed.
    pub(super) fn take_woken(&mut self) -> Vec<TopicIdPartition> {
        let mut woken = Vec::new();
        self.news.take(Level::Routine, |slot| woken.extend(self.ids.remove(&slot)));
        for id in &woken {
            self.subscriptions.remove(id);
        }
        woken
    }
}
