//! Looks up the records that letters stand for, with the caller's permissions.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use super::STEP_BYTES_MAX;
use super::letter::{Letter, Origin};
use crate::records::Content;
use crate::records::reading::read;
use vltava_client::admin::topics;
use vltava_client::{ClientError, Cluster};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, Offset, TopicPartition, Uuid};

/// What is at the place that a letter names.
#[derive(Clone, Debug)]
pub(super) enum Original {
    /// A record, which may be another one if the topic was created anew.
    Found(Stored),
    /// The record was deleted, or the user may not read it.
    Missing,
    /// The partition does not exist, the user may not see it, or it belongs to an internal topic.
    NoTopic,
}

/// A record as its topic has it.
#[derive(Clone, Debug, Default)]
pub(super) struct Stored {
    pub(super) content: Content,
    pub(super) timestamp: Millis,
    pub(super) topic_id: Uuid,
    /// Whether the record belongs to a transaction that was aborted.
    pub(super) is_aborted: bool,
}

/// A topic to which letters may be sent.
#[derive(Clone, Copy)]
struct Destination {
    topic_id: Uuid,
    partition_count: usize,
}

/// Looks up the originals of some letters. One fetch serves all the originals that it brings.
pub(super) struct Originals {
    wanted: BTreeSet<Origin>,
    known: BTreeMap<Origin, Original>,
    /// The topics that were looked up; `None` for a topic to which nothing may be sent.
    destinations: BTreeMap<String, Option<Destination>>,
    bytes: usize,
}

impl Originals {
    pub(super) fn new(letters: &[Letter]) -> Self {
        Self {
            wanted: BTreeSet::from_iter(letters.iter().map(|letter| letter.origin.clone())),
            known: BTreeMap::new(),
            destinations: BTreeMap::new(),
            bytes: 0,
        }
    }

    /// The size of the originals that were read.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether [`Self::find`] needs no request for `origin`.
    pub(super) fn knows(&self, origin: &Origin) -> bool {
        self.known.contains_key(origin)
    }

    /// Returns what is at `origin`.
    pub(super) async fn find(
        &mut self,
        cluster: &mut Cluster,
        origin: &Origin,
    ) -> Result<Original, ClientError> {
        let Some(topic_id) = self.find_topic_id(cluster, &origin.place).await? else {
            return Ok(Original::NoTopic);
        };
        if !self.knows(origin) {
            self.read_from(cluster, origin, topic_id).await?;
        }
        Ok(self.known.get(origin).cloned().unwrap_or(Original::Missing))
    }

    /// Returns the id of the topic of `place`, if the partition exists and letters may be sent there.
    async fn find_topic_id(
        &mut self,
        cluster: &mut Cluster,
        place: &TopicPartition,
    ) -> Result<Option<Uuid>, ClientError> {
        if !self.destinations.contains_key(&place.topic) {
            let destination = find_destination(cluster, &place.topic).await?;
            self.destinations.insert(place.topic.clone(), destination);
        }
        let Some(destination) = self.destinations[&place.topic] else { return Ok(None) };

        let has_partition = usize::try_from(place.partition)
            .is_ok_and(|partition| partition < destination.partition_count);
        Ok(has_partition.then_some(destination.topic_id))
    }

    /// Fetches from `first` on, and notes what has become of each wanted record that the fetch
    /// has covered.
    async fn read_from(
        &mut self,
        cluster: &mut Cluster,
        first: &Origin,
        topic_id: Uuid,
    ) -> Result<(), ClientError> {
        let at = |offset| Origin { place: first.place.clone(), offset };
        let outcome =
            read(cluster, &first.place, first.offset..Offset::MAX, |record, is_aborted| {
                let origin = at(record.offset);
                if self.wanted.contains(&origin) {
                    let content = Content::from_record(record);
                    let stored =
                        Stored { content, timestamp: record.timestamp, topic_id, is_aborted };
                    self.known.insert(origin, Original::Found(stored));
                    self.bytes += record.size_in_bytes;
                }
                if self.bytes >= STEP_BYTES_MAX {
                    return ControlFlow::Break(());
                }
                ControlFlow::Continue(())
            })
            .await;

        let covered_end = match outcome {
            Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => Offset::MAX,
            outcome => outcome?,
        };
        for origin in self.wanted.range(first.clone()..at(covered_end)) {
            self.known.entry(origin.clone()).or_insert(Original::Missing);
        }
        Ok(())
    }
}

/// Looks `topic` up. Returns `None` if no letter can go there.
async fn find_destination(
    cluster: &mut Cluster,
    topic: &str,
) -> Result<Option<Destination>, ClientError> {
    // Whoever may write to a queue can forge a letter. It must not make an administrator write to
    // an internal topic, such as `_schemas`. The length is that of the longest valid name.
    if topic.starts_with('_') || topic.len() > 249 {
        return Ok(None);
    }

    let error = match topics::find(cluster, topic).await {
        Ok(found) => {
            let partition_count = found.partitions.len();
            return Ok(Some(Destination { topic_id: found.topic_id, partition_count }));
        }
        Err(error) => error,
    };
    match error.code() {
        Some(
            ErrorCode::UnknownTopicOrPartition
            | ErrorCode::TopicAuthorizationFailed
            | ErrorCode::InvalidTopicException,
        ) => Ok(None),
        _ => Err(error),
    }
}
