//! Gives groups their offsets back when a deleted topic returns.
//!
//! `vltava undo` sends the offsets ahead, and the shard commits them at the moment when it sees the topic: a running
//! consumer that found the topic without them would begin anew. They wait only in memory, so the tool sends them again
//! afterwards.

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

/// For how long offsets wait for their topic, and how many commits may wait.
const AHEAD_MS: Millis = 5 * 60 * 1_000;
const AHEAD_MAX: usize = 10_000;

/// A commit that waits for the return of a deleted topic.
#[derive(Debug)]
pub(super) struct Ahead {
    topic_id: TopicId,
    since: Millis,
    request: OffsetCommitRequest,
}

impl GroupMachine {
    /// Commits the offsets of a deleted topic, except where the group has committed since the topic's return.
    pub(super) fn restore_offsets(
        &mut self,
        mut request: OffsetCommitRequest,
        restoring: Option<Restoring>,
        step: &mut Step,
    ) -> OffsetCommitResponse {
        if let Some(Restoring { topic_id, is_ahead }) =
            restoring.filter(|it| !self.is_back(&request, it.topic_id))
        {
            let is_kept =
                |it: &Ahead| (it.topic_id, &it.request.group_id) != (topic_id, &request.group_id);
            self.ahead.retain(|it| is_kept(it) && step.now - it.since < AHEAD_MS);
            if !is_ahead || self.ahead.len() >= AHEAD_MAX {
                return request.refused(ErrorCode::CoordinatorLoadInProgress);
            }
            let response = request.refused(ErrorCode::None);
            self.ahead.push(Ahead { topic_id, since: step.now, request });
            return response;
        }
        for topic in &mut request.topics {
            let id = self.image.topics.id(&topic.name);
            topic.partitions.retain(|it| {
                let known = self.offsets.get(&request.group_id, &topic.name, it.partition_index);
                known.is_none_or(|known| Some(known.topic_id) != id)
            });
            topic.topic_id = id.filter(|_| restoring.is_some()).unwrap_or_default();
        }
        write_offsets(&request.group_id, &request, None, step)
    }

    /// Whether the topics of a commit have begun with the records of the deleted topic `id`.
    fn is_back(&self, request: &OffsetCommitRequest, id: TopicId) -> bool {
        request.topics.iter().all(|topic| {
            let source =
                self.image.topics.id(&topic.name).and_then(|new| undo::source(&self.image, new));
            source.is_some_and(|source| source.topic_id == id)
        })
    }

    /// Handles the topics that have returned since the image `before`.
    pub(super) fn topics_restored(&mut self, before: &Image, step: &mut Step) {
        let image = self.image.clone();
        for (topic, source) in undo::restored_since(before, &image) {
            let is_its = |it: &mut Ahead| it.topic_id == source.topic_id;
            for Ahead { request, .. } in Vec::from_iter(self.ahead.extract_if(.., is_its)) {
                if !step.is_full() && self.is_back(&request, source.topic_id) {
                    let restoring = Restoring { topic_id: source.topic_id, is_ahead: false };
                    self.restore_offsets(request, Some(restoring), step);
                }
            }
            if source.namesake.is_some() {
                self.rejoin_readers(&topic.name, step);
            }
        }
    }

    /// After loading: offsets that are left of a namesake show that no coordinator has seen how it was replaced.
    pub(super) fn rejoin_readers_of_namesakes(&mut self, step: &mut Step) {
        for topic in Vec::from_iter(self.deleted_topics.keys().cloned()) {
            if self.image.topics.id(&topic).is_some_and(|id| self.has_replaced_namesake(id)) {
                self.rejoin_readers(&topic, step);
            }
        }
    }

    /// Whether a request names a topic that has returned in the place of a namesake.
    pub(super) fn names_replaced_topic(&self, request: &OffsetFetchRequestGroup) -> bool {
        let mut ids =
            request.topics.iter().flatten().filter_map(|it| self.image.topics.id(&it.name));
        ids.any(|id| self.has_replaced_namesake(id))
    }

    fn has_replaced_namesake(&self, id: TopicId) -> bool {
        undo::source(&self.image, id).is_some_and(|source| source.namesake.is_some())
    }

    /// Whether a member commits positions that it has in a namesake, which it has not yet given up.
    pub(super) fn commits_to_namesake(
        &self,
        group: &Group,
        member_id: &str,
        mut topics: impl Iterator<Item = TopicId>,
    ) -> bool {
        let Group::Consumer(group) = group else { return false };
        let Some(member) = group.members.get(member_id) else { return false };
        let held = || member.current.assigned.keys().chain(member.current.revoking.keys());
        held().any(|id| self.image.topics.by_id(*id).is_none())
            && topics.any(|id| self.has_replaced_namesake(id) && held().all(|held| *held != id))
    }

    /// Members have their positions in the namesake, and would go on from those. When they join again, they begin at
    /// the committed offsets. Members of the consumer protocol need not: their partitions have topic ids, so they give
    /// up the namesake's before they get the topic's. Java's consumer can end if it loses partitions without notice.
    fn rejoin_readers(&mut self, topic: &str, step: &mut Step) {
        for group_id in self.group_ids() {
            let goes_by_name = match self.groups.get(&group_id) {
                Some(Group::Classic(_) | Group::Streams(_)) => true,
                Some(Group::Consumer(group)) => group.members.values().any(|it| it.is_classic()),
                Some(Group::Share(_)) | None => false,
            };
            if goes_by_name && self.is_subscribed(&group_id, topic) {
                tracing::info!(group = %group_id, topic, "the members must join again: their topic was replaced by undo");
                self.expire_sessions(&group_id, step);
            }
        }
    }
}
