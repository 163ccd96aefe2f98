//! OffsetCommit and TxnOffsetCommit list their partitions in the same way, in types of their own. These traits let one
//! piece of code serve both.

use std::collections::HashMap;
use std::num::NonZeroU32;

use vltava_metadata::topics::TopicImage;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{LeaderEpoch, Offset, PartitionId, TopicId};
use vltava_protocol::wire::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
};
use vltava_protocol::wire::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition,
    TxnOffsetCommitResponseTopic,
};

/// The offset of one partition in a request.
#[derive(Clone, Copy, Debug)]
pub struct SentOffset<'a> {
    pub(super) topic: &'a str,
    /// Zero if it is not known.
    pub(super) topic_id: TopicId,
    pub(super) partition: PartitionId,
    pub(super) offset: Offset,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) metadata: Option<&'a str>,
    pub(super) origin: Option<NonZeroU32>,
}

/// A request that commits offsets.
pub trait CommitRequest {
    type Response: CommitResponse;

    /// The offsets of all partitions.
    fn offsets(&self) -> impl Iterator<Item = SentOffset<'_>>;

    /// The name and the id of each topic. The request's version has only one of the two.
    fn topics(&self) -> impl Iterator<Item = (&str, TopicId)> + Clone;

    /// The same error for every partition.
    fn refused(&self, code: ErrorCode) -> Self::Response;

    /// Removes the partitions that cannot be committed, and returns a response with their errors.
    /// `look_up` finds a topic and fills in its missing name or id, or returns the topic's error.
    fn remove_refused<'a>(
        &mut self,
        look_up: impl FnMut(&mut String, &mut TopicId) -> Result<&'a TopicImage, ErrorCode>,
    ) -> Self::Response;
}

/// The response to a [`CommitRequest`].
pub trait CommitResponse: Sized {
    /// The error codes of all partitions.
    fn codes(&mut self) -> impl Iterator<Item = &mut i16>;

    /// Adds the results of other partitions, topic by topic.
    fn merge(&mut self, other: Self);

    /// Sets this error code on all partitions of the response.
    fn with_code(mut self, code: ErrorCode) -> Self {
        for error_code in self.codes() {
            *error_code = code.code();
        }
        self
    }
}

/// Implements [`CommitRequest`] and [`CommitResponse`] for a request and its response types.
macro_rules! commit_messages {
    ($request:ident => $response:ident, $topic:ident, $partition:ident) => {
        impl CommitRequest for $request {
            type Response = $response;

            fn topics(&self) -> impl Iterator<Item = (&str, TopicId)> + Clone {
                self.topics.iter().map(|topic| (topic.name.as_str(), topic.topic_id))
            }

            fn offsets(&self) -> impl Iterator<Item = SentOffset<'_>> {
                let origin = crate::offsets::origin_in(&self.unknown_tags);
                self.topics.iter().flat_map(move |topic| {
                    topic.partitions.iter().map(move |partition| SentOffset {
                        topic: &topic.name,
                        topic_id: topic.topic_id,
                        partition: partition.partition_index,
                        offset: partition.committed_offset,
                        leader_epoch: partition.committed_leader_epoch,
                        metadata: partition.committed_metadata.as_deref(),
                        origin,
                    })
                })
            }

            fn refused(&self, code: ErrorCode) -> $response {
                let topics = self.topics.iter().map(|topic| {
                    let partitions = topic.partitions.iter().map(|sent| sent.partition_index);
                    commit_messages!(@topic $topic, $partition, topic, partitions, code)
                });
                $response { topics: topics.collect(), ..Default::default() }
            }

            fn remove_refused<'a>(
                &mut self,
                mut look_up: impl FnMut(&mut String, &mut TopicId) -> Result<&'a TopicImage, ErrorCode>,
            ) -> $response {
                let mut response = $response::default();
                self.topics.retain_mut(|topic| {
                    let image = look_up(&mut topic.name, &mut topic.topic_id);
                    let code = image.err().unwrap_or(ErrorCode::UnknownTopicOrPartition);
                    let exists = |index| image.is_ok_and(|image| image.partition(index).is_some());
                    let refused: Vec<PartitionId> = topic
                        .partitions
                        .extract_if(.., |sent| !exists(sent.partition_index))
                        .map(|sent| sent.partition_index)
                        .collect();
                    if !refused.is_empty() {
                        let refused = refused.into_iter();
                        response.topics.push(commit_messages!(@topic $topic, $partition, topic, refused, code));
                    }
                    !topic.partitions.is_empty()
                });
                response
            }
        }

        impl CommitResponse for $response {
            fn codes(&mut self) -> impl Iterator<Item = &mut i16> {
                let partitions = self.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
                partitions.map(|partition| &mut partition.error_code)
            }

            fn merge(&mut self, other: Self) {
                let key = |topic: &$topic| (topic.name.clone(), topic.topic_id);
                // In reverse, so that the first entry wins if a topic is listed twice.
                let listed = self.topics.iter().enumerate().rev();
                let mut positions: HashMap<_, _> = listed.map(|(index, topic)| (key(topic), index)).collect();

                for topic in other.topics {
                    let index = *positions.entry(key(&topic)).or_insert(self.topics.len());
                    match self.topics.get_mut(index) {
                        Some(existing) => existing.partitions.extend(topic.partitions),
                        None => self.topics.push(topic),
                    }
                }
            }
        }
    };
    // A topic of the response, with one error for these partitions.
    (@topic $topic:ident, $partition:ident, $sent:ident, $indexes:ident, $code:ident) => {{
        let error_code = $code.code();
        let refuse = |partition_index| $partition { partition_index, error_code, ..Default::default() };
        let partitions = $indexes.map(refuse).collect();
        $topic { name: $sent.name.clone(), topic_id: $sent.topic_id, partitions, ..Default::default() }
    }};
}

commit_messages!(OffsetCommitRequest =>
    OffsetCommitResponse, OffsetCommitResponseTopic, OffsetCommitResponsePartition);
commit_messages!(TxnOffsetCommitRequest =>
    TxnOffsetCommitResponse, TxnOffsetCommitResponseTopic, TxnOffsetCommitResponsePartition);

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::wire::messages::offset_commit::{
        OffsetCommitRequestPartition, OffsetCommitRequestTopic,
    };

    #[test]
    fn refused_partitions_leave_the_request_and_join_their_topic_in_the_response() {
        let mut known = TopicImage::new("known", TopicId::ONE);
        known.partitions.insert(0, Default::default());
        let partition = |partition_index| OffsetCommitRequestPartition {
            partition_index,
            ..Default::default()
        };
        let topic = |name: &str| OffsetCommitRequestTopic {
            name: name.into(),
            partitions: vec![partition(0), partition(1)],
            ..Default::default()
        };
        let topics = vec![topic("known"), topic("denied")];
        let mut request = OffsetCommitRequest { topics, ..Default::default() };
        let denied = ErrorCode::TopicAuthorizationFailed;
        let mut response = request
            .remove_refused(|name, _| if name == "known" { Ok(&known) } else { Err(denied) });
        assert!(request.offsets().map(|sent| (sent.topic, sent.partition)).eq([("known", 0)]));
        assert_eq!(request.topics.len(), 1);

        response.merge(request.refused(ErrorCode::None));
        assert!(response.topics.iter().map(|topic| &topic.name).eq(["known", "denied"]));
        let codes = [ErrorCode::UnknownTopicOrPartition, ErrorCode::None, denied, denied];
        assert!(response.codes().map(|code| *code).eq(codes.map(ErrorCode::code)));
    }
}
