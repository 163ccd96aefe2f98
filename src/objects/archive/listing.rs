//! Finds the remote segments that a store has, and deletes them or their first records.

use std::collections::BTreeMap;

use super::layout::{LOG_START, Layout, index_suffix, parse_partition, split_file, split_id};
use super::{Archive, Error, IndexKind, Listed, SegmentKey, Shared, damaged};
use vltava_protocol::types::{Offset, PartitionId, TopicId};

/// The largest note of a log start that is read.
const LOG_START_BYTES_MAX: usize = 64;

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

    /// Notes beside a remote segment that the records before `log_start` are deleted, so that a
    /// restore leaves them out. The note is deleted with the segment.
    pub async fn note_log_start(&self, key: &SegmentKey, log_start: Offset) -> Result<(), Error> {
        let store = self.0.store.clone();
        let object = self.0.settings.layout.stem(key)? + LOG_START;
        let text = format!("{log_start}\n");
        let done = self.0.worker.run(async move { store.put(&object, text.into()).await }).await;
        done.map_err(|error| error.about(&self.0.settings.layout.name(key)))
    }

    /// Reads what [`Archive::note_log_start`] has written.
    pub async fn noted_log_start(&self, key: &SegmentKey) -> Result<Offset, Error> {
        let store = self.0.store.clone();
        let object = self.0.settings.layout.stem(key)? + LOG_START;
        let reading = async move { store.get(&object, LOG_START_BYTES_MAX).await };
        let bytes = self.0.worker.run(reading).await?;
        let log_start = String::from_utf8_lossy(&bytes).trim().parse();
        log_start.map_err(|_| damaged("its note of the log start cannot be read"))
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
        let partitions = self.0.worker.run(async move { shared.partitions(None).await }).await;
        partitions.map_err(|error| error.about("the list of topics"))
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
    /// Deletes all objects of these remote segments at once. A segment's outcome is the error of
    /// its first object that is left.
    async fn delete(&self, keys: &[SegmentKey]) -> Vec<Result<(), Error>> {
        let layout = &self.settings.layout;
        let objects_by_segment: Vec<Result<Vec<String>, Error>> = keys
            .iter()
            .map(|key| {
                let stem = layout.stem(key)?;
                let endings = layout.endings().iter().chain([&LOG_START]);
                Ok(endings.map(|ending| format!("{stem}{ending}")).collect())
            })
            .collect();
        let all_objects = objects_by_segment.iter().flatten().flatten().cloned().collect();
        let failures = self.store.delete(all_objects).await;

        let mut outcomes = Vec::with_capacity(keys.len());
        for (objects, key) in objects_by_segment.into_iter().zip(keys) {
            let error = match objects {
                Ok(objects) => objects.iter().find_map(|object| failures.get(object).cloned()),
                Err(error) => Some(error),
            };
            outcomes.push(error.map_or(Ok(()), |error| Err(error.about(&layout.name(key)))));
        }
        outcomes
    }

    /// Lists the objects in a partition's folder, and groups them into remote segments. Objects
    /// with other names are ignored.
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

        // A segment is complete when it has all objects, except for the index of transactions.
        let optional = index_suffix(IndexKind::Transactions);
        let needed: Vec<_> =
            layout.endings().iter().filter(|ending| **ending != optional).collect();

        // For each segment: what is known of it so far, and how many needed objects were found.
        let mut segments = BTreeMap::new();
        for object in &objects {
            let Some((start_offset, id, ending)) =
                object.key.strip_prefix(&folder).and_then(split_file)
            else {
                continue;
            };
            let (segment, needed_found) = segments.entry((start_offset, id)).or_insert_with(|| {
                let topic = topic.to_owned();
                let key = SegmentKey {
                    topic,
                    topic_id,
                    partition,
                    start_offset,
                    id,
                    custom_metadata: None,
                };
                let modified = object.modified;
                (
                    Listed {
                        key,
                        is_complete: false,
                        has_log_start: false,
                        modified,
                        stored_bytes: 0,
                    },
                    0,
                )
            });

            if needed.contains(&&ending) {
                *needed_found += 1;
            }
            segment.is_complete = *needed_found == needed.len();
            segment.has_log_start |= ending == LOG_START;
            segment.modified = segment.modified.max(object.modified);
            segment.stored_bytes = segment.stored_bytes.saturating_add(object.size);
        }
        Ok(segments.into_values().map(|(segment, _)| segment).collect())
    }

    /// Lists the partitions that have a folder, in order. With a `prefix`, only those of topics
    /// whose names may begin with it.
    async fn partitions(
        &self,
        prefix: Option<&str>,
    ) -> Result<Vec<(String, TopicId, PartitionId)>, Error> {
        let layout = &self.settings.layout;
        let mut partitions = Vec::new();
        for folder in self.store.list(layout.prefix()).await?.folders {
            // A folder's name ends with the topic's id. The part before that is the topic's name,
            // followed in Kafka's layout by the partition's number.
            let Some((name_part, id)) = folder.strip_prefix(layout.prefix()).and_then(split_id)
            else {
                continue;
            };
            if !name_part.starts_with(prefix.unwrap_or_default()) {
                continue;
            }

            // In Kafka's layout the partition is in the folder's name. In Aiven's it is a folder
            // inside.
            if let Layout::Kafka = layout {
                if let Some((topic, number)) = name_part.rsplit_once('-')
                    && let Some(partition) = parse_partition(number)
                {
                    partitions.push((topic.to_owned(), id, partition));
                }
                continue;
            }
            for inner in self.store.list(&folder).await?.folders {
                let number = inner.strip_prefix(&folder).and_then(|name| name.strip_suffix('/'));
                if let Some(partition) = number.and_then(parse_partition) {
                    partitions.push((name_part.to_owned(), id, partition));
                }
            }
        }
        partitions.sort();
        Ok(partitions)
    }
}
