//! The owners of partitions or tasks.

use std::collections::BTreeMap;
use std::sync::Arc;

/// The owner of each partition or task. Each has at most one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Owners<P>(BTreeMap<P, Arc<str>>);

impl<P> Default for Owners<P> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<P: Ord> Owners<P> {
    /// The member that owns a partition or task.
    pub(crate) fn owner(&self, part: &P) -> Option<&Arc<str>> {
        self.0.get(part)
    }

    /// Assigns partitions or tasks to an owner. The later claim counts: in a log that is replayed, compaction may have
    /// removed the record in which the former owner gave them up.
    pub(crate) fn claim(&mut self, parts: impl Iterator<Item = P>, owner: &Arc<str>) {
        for part in parts {
            self.0.insert(part, owner.clone());
        }
    }

    /// Releases those of the partitions or tasks that this owner has.
    pub(crate) fn release(&mut self, parts: impl Iterator<Item = P>, owner: &str) {
        for part in parts {
            if self.0.get(&part).is_some_and(|current| current.as_ref() == owner) {
                self.0.remove(&part);
            }
        }
    }
}
