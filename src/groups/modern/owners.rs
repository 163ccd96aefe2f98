//! The owners of partitions or tasks.

use std::collections::BTreeMap;
use std::sync::Arc;

/// The owners of all parts. Each part has at most one owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Owners<P>(BTreeMap<P, Arc<str>>);

impl<P> Default for Owners<P> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<P: Ord> Owners<P> {
    /// The owner of a part.
    pub(crate) fn owner(&self, part: &P) -> Option<&Arc<str>> {
        self.0.get(part)
    }

    /// Gives parts to an owner, unless another one has them.
    pub(crate) fn claim(&mut self, parts: impl Iterator<Item = P>, owner: &Arc<str>) {
        for part in parts {
            self.0.entry(part).or_insert_with(|| owner.clone());
        }
    }

    /// Frees the parts that this owner has.
    pub(crate) fn release(&mut self, parts: impl Iterator<Item = P>, owner: &str) {
        for part in parts {
            if self.0.get(&part).is_some_and(|known| known.as_ref() == owner) {
                self.0.remove(&part);
            }
        }
    }
}
