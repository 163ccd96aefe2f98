//! Gives groups their offsets back when `vltava undo` restores a deleted topic.
//!
//! The tool sends the offsets before the topic is restored, and the shard commits them at the
//! moment when it sees the topic. Otherwise a running consumer could find the topic without
//! offsets, and reset its position. These early commits wait only in memory, so the tool sends them
//! again afterwards.
//!
//! A *namesake* is a topic that was created under the name of the deleted topic, and that the
//! restored topic replaces.

use crate::commit::write_offsets;
use crate::commit_messages::CommitRequest;
use crate::machine::{Group, GroupMachine};
use crate::step::Step;
use vltava_metadata::{Image, undo};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, TopicId};
use vltava_protocol::undo::Restoring;
use vltava_protocol::wire::messages::offset_commit::{OffsetCommitRequest, OffsetCommitResponse};
use vltava_protocol::wire::messages::offset_fetch::OffsetFetchRequestGroup;

/// How long an early commit waits for its topic, in milliseconds.
const EARLY_COMMIT_WAIT_MS: Millis = 5 * 60 * 1_000;
/// How many early commits may wait in one shard.
const EARLY_COMMITS_MAX: usize = 10_000;

/// A commit that waits for a deleted topic to be restored.
#[derive(Debug)]
pub(super) struct EarlyCommit {
    /// The id of the deleted topic.
    topic_id: TopicId,
    received_at: Millis,
    request: OffsetCommitRequest,
}

impl GroupMachine {
    /// Commits the offsets of a restored topic, except for partitions in which the group has
    /// already committed since the topic was restored.
    ///
    /// `restoring` names the deleted topic; the tool of release 0.2.0 does not send it. If that
    /// topic is not restored yet, a commit that is marked as early (`is_ahead`) waits in memory
    /// until then. A commit without that mark gets a retriable error, as does an early commit if
    /// too many are waiting.
    pub(super) fn restore_offsets(
        &mut self,
        mut request: OffsetCommitRequest,
        restoring: Option<Restoring>,
        step: &mut Step,
    ) -> OffsetCommitResponse {
        if let Some(Restoring { topic_id, is_ahead }) = restoring
            && !self.is_restored(&request, topic_id)
        {
            // Drop an earlier attempt of this commit, and all that have waited too long.
            self.early_commits.retain(|early| {
                let is_superseded =
                    early.topic_id == topic_id && early.request.group_id == request.group_id;
                !is_superseded && step.now - early.received_at < EARLY_COMMIT_WAIT_MS
            });
            if !is_ahead || self.early_commits.len() >= EARLY_COMMITS_MAX {
                return request.refused(ErrorCode::CoordinatorLoadInProgress);
            }

            // With the code `None`, this builds a response that accepts every partition.
            let response = request.refused(ErrorCode::None);
            self.early_commits.push(EarlyCommit { topic_id, received_at: step.now, request });
            return response;
        }

        for topic in &mut request.topics {
            let current_id = self.image.topics.id(&topic.name);
            topic.partitions.retain(|partition| {
                // Only an offset that was committed after the restore has the topic's current id.
                let has_committed_since_restore = self
                    .offsets
                    .get(&request.group_id, &topic.name, partition.partition_index)
                    .is_some_and(|committed| Some(committed.topic_id) == current_id);
                !has_committed_since_restore
            });
            // The offsets get the topic's id only if `restoring` has confirmed that this is the
            // restored topic. Otherwise they get the zero id, which matches any topic of the name.
            topic.topic_id = if restoring.is_some() {
                current_id.unwrap_or_default()
            } else {
                TopicId::default()
            };
        }
        let expire_timestamp = None;
        write_offsets(&request.group_id, &request, expire_timestamp, step)
    }

    /// Whether all topics of a commit were restored from the deleted topic `id`.
    fn is_restored(&self, request: &OffsetCommitRequest, id: TopicId) -> bool {
        request.topics.iter().all(|topic| {
            let source =
                self.image.topics.id(&topic.name).and_then(|new| undo::source(&self.image, new));
            source.is_some_and(|source| source.topic_id == id)
        })
    }

    /// Applies the early commits of the topics that were restored since the image `before`, and
    /// makes the readers of their namesakes join again.
    pub(super) fn topics_restored(&mut self, before: &Image, step: &mut Step) {
        let image = self.image.clone();
        for (topic, source) in undo::restored_since(before, &image) {
            let waiting: Vec<_> = self
                .early_commits
                .extract_if(.., |early| early.topic_id == source.topic_id)
                .collect();
            for EarlyCommit { request, .. } in waiting {
                if !step.is_full() && self.is_restored(&request, source.topic_id) {
                    let restoring = Restoring { topic_id: source.topic_id, is_ahead: false };
                    self.restore_offsets(request, Some(restoring), step);
                }
            }
            if source.namesake.is_some() {
                self.rejoin_readers(&topic.name, step);
            }
        }
    }

    /// After loading, makes the readers of replaced namesakes join again. If a namesake still has
    /// offsets, no coordinator has handled its replacement yet.
    pub(super) fn rejoin_readers_of_namesakes(&mut self, step: &mut Step) {
        for topic in Vec::from_iter(self.deleted_topics.keys().cloned()) {
            if self.image.topics.id(&topic).is_some_and(|id| self.has_replaced_namesake(id)) {
                self.rejoin_readers(&topic, step);
            }
        }
    }

    /// Whether a request names a topic that was restored in place of a namesake.
    pub(super) fn names_replaced_topic(&self, request: &OffsetFetchRequestGroup) -> bool {
        request
            .topics
            .iter()
            .flatten()
            .filter_map(|topic| self.image.topics.id(&topic.name))
            .any(|id| self.has_replaced_namesake(id))
    }

    fn has_replaced_namesake(&self, id: TopicId) -> bool {
        undo::source(&self.image, id).is_some_and(|source| source.namesake.is_some())
    }

    /// Whether a member's commit for `topics` has positions from a namesake: the member still holds
    /// partitions of a deleted topic, and commits for a restored topic that it was not assigned.
    pub(super) fn commits_to_namesake(
        &self,
        group: &Group,
        member_id: &str,
        mut topics: impl Iterator<Item = TopicId>,
    ) -> bool {
        let Group::Consumer(group) = group else { return false };
        let Some(member) = group.members.get(member_id) else { return false };
        let held_topics = || member.current.assigned.keys().chain(member.current.revoking.keys());
        let holds_deleted_topic = held_topics().any(|id| self.image.topics.by_id(*id).is_none());
        holds_deleted_topic
            && topics
                .any(|id| self.has_replaced_namesake(id) && held_topics().all(|held| *held != id))
    }

    /// Makes the members that read `topic` by its name join again. They would otherwise continue
    /// from their positions in the namesake. After joining, they begin at the committed offsets.
    ///
    /// Groups that use only the consumer protocol (KIP-848) are left alone. Their assignments have
    /// topic ids, so they give up the namesake's partitions before they get the restored ones. And
    /// Java's consumer can stop if it loses partitions without notice.
    fn rejoin_readers(&mut self, topic: &str, step: &mut Step) {
        for group_id in self.group_ids() {
            let reads_by_name = match self.groups.get(&group_id) {
                Some(Group::Classic(_) | Group::Streams(_)) => true,
                Some(Group::Consumer(group)) => {
                    group.members.values().any(|member| member.is_classic())
                }
                Some(Group::Share(_)) | None => false,
            };
            if reads_by_name && self.is_subscribed(&group_id, topic) {
                tracing::info!(group = %group_id, topic, "the members must join again: their topic was replaced by undo");
                self.expire_sessions(&group_id, step);
            }
        }
    }
}
