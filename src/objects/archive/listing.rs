//! Finds the remote segments that a store has, and deletes them.

use std::collections::BTreeMap;

use super::layout::{Layout, ending_of, partition_in, split_file, split_id};
use super::{Archive, Error, IndexKind, Listed, SegmentKey, Shared};
use vltava_protocol::types::{PartitionId, TopicId};

impl Archive {
    /// Deletes remote segments, and returns the outcome for each. One that is not there counts as deleted.
    pub async fn delete(&self, keys: &[SegmentKey]) -> Vec<Result<(), Error>> {
        for key in keys {
            self.forget(key, 0..u64::MAX);
        }
        if !self.0.settings.deletes {
            return vec![Ok(()); keys.len()];
        }
        let shared = self.0.clone();
        let owned = keys.to_vec();
        let outcomes = self.0.worker.run(async move { Ok(shared.delete(&owned).await) }).await;
        outcomes.unwrap_or_else(|error| vec![Err(error); keys.len()])
    }

    /// The remote segments of a partition, complete or not, in the order of their first offsets.
    pub async fn list(
        &self,
        topic: &str,
        topic_id: TopicId,
        partition: PartitionId,
    ) -> Result<Vec<Listed>, Error> {
        let shared = self.0.clone();
        let topic = topic.to_owned();
        self.0.worker.run(async move { shared.list(&topic, topic_id, partition).await }).await
    }

    /// All partitions that have objects, in order: also those of deleted topics, and of other clusters with the same
    /// prefix.
    pub async fn partitions(&self) -> Result<Vec<(String, TopicId, PartitionId)>, Error> {
        let shared = self.0.clone();
        let found = self.0.worker.run(async move { shared.partitions(None).await }).await;
        found.map_err(|error| error.about("the list of topics"))
    }

    /// Whether any topic of this name has a remote segment, or a part of one.
    pub async fn has_topic(&self, topic: &str) -> Result<bool, Error> {
        let shared = self.0.clone();
        let topic = topic.to_owned();
        let search = async move {
            for (name, id, partition) in shared.partitions(Some(&topic)).await? {
                if name == topic && !shared.list(&name, id, partition).await?.is_empty() {
                    return Ok(true);
                }
            }
            Ok(false)
        };
        self.0.worker.run(search).await
    }
}

impl Shared {
    async fn delete(&self, keys: &[SegmentKey]) -> Vec<Result<(), Error>> {
        let layout = &self.settings.layout;
        let objects_of = |key: &SegmentKey| {
            let stem = layout.stem(key)?;
            Ok(layout.endings().iter().map(|ending| format!("{stem}{ending}")).collect())
        };
        let objects: Vec<Result<Vec<String>, Error>> = keys.iter().map(objects_of).collect();
        let all = objects.iter().flatten().flatten().cloned().collect();
        let left = self.store.delete(all).await;
        let outcome = |objects: Result<Vec<String>, Error>| {
            objects?.iter().find_map(|object| left.get(object).cloned()).map_or(Ok(()), Err)
        };
        let outcomes = objects.into_iter().map(outcome).zip(keys);
        outcomes
            .map(|(outcome, key)| outcome.map_err(|error| error.about(&layout.name(key))))
            .collect()
    }

    async fn list(
        &self,
        topic: &str,
        topic_id: TopicId,
        partition: PartitionId,
    ) -> Result<Vec<Listed>, Error> {
        let layout = &self.settings.layout;
        let name = layout.folder(topic, topic_id, partition);
        let folder = format!("{}{name}", layout.prefix());
        let objects = self.store.list(&folder).await.map_err(|error| error.about(&name))?.objects;
        let optional = ending_of(IndexKind::Transactions);
        let needed: Vec<_> =
            layout.endings().iter().filter(|ending| **ending != optional).collect();
        let mut copies = BTreeMap::new();
        for object in &objects {
            let Some((start_offset, id, ending)) =
                object.key.strip_prefix(&folder).and_then(split_file)
            else {
                continue;
            };
            let (copy, count) = copies.entry((start_offset, id)).or_insert_with(|| {
                let topic = topic.to_owned();
                let key = SegmentKey {
                    topic,
                    topic_id,
                    partition,
                    start_offset,
                    id,
                    custom_metadata: None,
                };
                (Listed { key, is_complete: false, modified: object.modified, stored_bytes: 0 }, 0)
            });
            *count += usize::from(needed.contains(&&ending));
            copy.is_complete = *count == needed.len();
            copy.modified = copy.modified.max(object.modified);
            copy.stored_bytes = copy.stored_bytes.saturating_add(object.size);
        }
        Ok(copies.into_values().map(|(copy, _)| copy).collect())
    }

    /// With a prefix, only the partitions of topics whose names may begin with it.
    async fn partitions(
        &self,
        prefix: Option<&str>,
    ) -> Result<Vec<(String, TopicId, PartitionId)>, Error> {
        let layout = &self.settings.layout;
        let mut found = Vec::new();
        for folder in self.store.list(layout.prefix()).await?.folders {
            let Some((front, id)) = folder.strip_prefix(layout.prefix()).and_then(split_id) else {
                continue;
            };
            if !front.starts_with(prefix.unwrap_or_default()) {
                continue;
            }
            if let Layout::Kafka = layout {
                let parts = front.rsplit_once('-');
                found.extend(
                    parts.and_then(|(topic, n)| Some((topic.to_owned(), id, partition_in(n)?))),
                );
                continue;
            }
            for inner in self.store.list(&folder).await?.folders {
                let number = inner.strip_prefix(&folder).and_then(|name| name.strip_suffix('/'));
                found.extend(number.and_then(partition_in).map(|n| (front.to_owned(), id, n)));
            }
        }
        found.sort();
        Ok(found)
    }
}
