//! OffsetCommit, OffsetFetch and OffsetDelete.
//!
//! A member commits with its member id and its generation or epoch. Other clients (tools, and consumers without a group
//! assignment) can commit only to a group without members. Offsets are not compared with the partition: any offset is
//! accepted.
//!
//! A *modern* group is one whose coordinator assigns: a consumer (KIP-848), share or streams group.
//! A *linked* cluster is one that mirrors this one or is mirrored by it, so that clients may move
//! between the two. A [`Step`] collects the records and replies that a request produces.

use vltava_coordinator::Ticket;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, Offset, TopicId};
use vltava_protocol::wire::messages::offset_commit::{OffsetCommitRequest, OffsetCommitResponse};
use vltava_protocol::wire::messages::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteResponse, OffsetDeleteResponsePartition,
    OffsetDeleteResponseTopic,
};
use vltava_protocol::wire::messages::offset_fetch::{
    OffsetFetchRequestGroup, OffsetFetchResponseGroup, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopics,
};
use vltava_runtime::faults;

use crate::classic::State;
use crate::commit_messages::{CommitRequest, CommitResponse, SentOffset};
use crate::kind::GroupKind;
use crate::machine::{Group, GroupMachine};
use crate::modern::offsets::{Committer, check_commit, check_fetch};
use crate::offsets::{Committed, origin_in};
use crate::records;
use crate::request::GroupReply;
use crate::step::Step;

impl GroupMachine {
    /// Commits offsets. If the group does not exist, it is created, unless the request names a member of it.
    pub(super) fn commit_offsets(
        &mut self,
        ticket: Ticket,
        request: &OffsetCommitRequest,
        version: i16,
        step: &mut Step,
    ) {
        let response = match self.check_commit(request, version) {
            Ok(()) => self.commit_checked(request, step),
            Err(code) => request.refused(code),
        };
        step.reply(ticket, GroupReply::CommitOffsets(response));
    }

    /// Checks that the client may commit offsets for the group, by the rules of the group's
    /// protocol.
    fn check_commit(&self, request: &OffsetCommitRequest, version: i16) -> Result<(), ErrorCode> {
        let generation = request.generation_id_or_member_epoch;
        // The group id is stored with each offset, so it must be short enough for a record.
        if !records::is_writable(&request.group_id) {
            return Err(ErrorCode::InvalidGroupId);
        }

        match self.groups.get(request.group_id.as_str()) {
            Some(Group::Classic(group)) => group.check_commit(
                &request.member_id,
                request.group_instance_id.as_deref(),
                generation,
            ),
            Some(group) => {
                let committer = Committer {
                    member_id: &request.member_id,
                    instance_id: request.group_instance_id.as_deref(),
                    epoch: generation,
                    version: Some(version),
                };
                self.check_modern_commit(group, committer, request)
            }
            // A client outside any group has no generation, and its commit creates the group.
            None if generation < 0 => Ok(()),
            // The member may have moved here from a linked cluster. This error makes it join again.
            None if self.is_linked_to_other_cluster() => Err(ErrorCode::UnknownMemberId),
            // Clients since KIP-848 understand GROUP_ID_NOT_FOUND. Earlier ones rejoin after ILLEGAL_GENERATION.
            None if version >= 9 => Err(ErrorCode::GroupIdNotFound),
            None => Err(ErrorCode::IllegalGeneration),
        }
    }

    /// Checks an offset commit to a group with server-side assignment. Share groups have no committed offsets.
    pub(super) fn check_modern_commit(
        &self,
        group: &Group,
        committer: Committer<'_>,
        request: &impl CommitRequest,
    ) -> Result<(), ErrorCode> {
        // A deleted topic was restored in place of a topic of the same name, whose partitions the
        // member still holds. Clients treat UNKNOWN_MEMBER_ID as a lost assignment, whereas after
        // STALE_MEMBER_EPOCH they would send the commit again.
        let topic_ids = request.offsets().map(|sent| self.resolve_topic_id(&sent));
        if self.commits_to_namesake(group, committer.member_id, topic_ids) {
            return Err(ErrorCode::UnknownMemberId);
        }

        let group = group.modern().filter(|group| group.kind() != GroupKind::Share);
        let partitions = request
            .offsets()
            .map(|sent| (sent.topic, self.resolve_topic_id(&sent), sent.partition));
        check_commit(group.ok_or(ErrorCode::GroupIdNotFound)?, committer, partitions)
    }

    /// The topic id that came with an offset, or else the current id of the named topic. Zero if
    /// neither is known.
    fn resolve_topic_id(&self, sent: &SentOffset<'_>) -> TopicId {
        if sent.topic_id.is_zero() {
            self.image.topics.id(sent.topic).unwrap_or_default()
        } else {
            sent.topic_id
        }
    }

    /// Writes the offsets of a commit that has passed [`Self::check_commit`].
    fn commit_checked(
        &self,
        request: &OffsetCommitRequest,
        step: &mut Step,
    ) -> OffsetCommitResponse {
        // A commit counts as a heartbeat.
        if let Some(Group::Classic(group)) = self.groups.get(request.group_id.as_str())
            && matches!(group.state, State::Stable | State::PreparingRebalance)
        {
            group.extend_session(&request.member_id, step);
        }

        let retention_ms = request.retention_time_ms;
        // In versions 2 to 4 the client can set the retention. Since KIP-211 the broker decides.
        let expire_timestamp = (retention_ms != -1).then(|| step.now.saturating_add(retention_ms));
        write_offsets(&request.group_id, request, expire_timestamp, step)
    }

    /// Checks an OffsetFetch request. Returns whether the group can have offsets, or the member's error.
    fn check_fetch(&self, request: &OffsetFetchRequestGroup) -> Result<bool, ErrorCode> {
        let group = match self.groups.get(request.group_id.as_str()) {
            None | Some(Group::Share(_)) => return Ok(false),
            Some(group) => group,
        };
        let Some(group) = group.modern() else { return Ok(true) };

        match check_fetch(group, request.member_id.as_deref(), request.member_epoch) {
            // Members are removed when `vltava undo` replaces their topic, or when they move to a
            // linked cluster. They must be able to join again, but this error would stop Java's
            // consumer.
            Err(ErrorCode::UnknownMemberId)
                if self.names_replaced_topic(request) || self.is_linked_to_other_cluster() =>
            {
                Ok(true)
            }
            checked => checked.map(|()| true),
        }
    }

    /// Answers OffsetFetch for one group: with the requested partitions, or with all committed
    /// offsets if the request names no topics.
    ///
    /// With `require_stable`, a partition that has an offset in an open transaction gets an error.
    pub(super) fn fetch_offsets(
        &self,
        request: &OffsetFetchRequestGroup,
        require_stable: bool,
    ) -> OffsetFetchResponseGroup {
        let mut response = OffsetFetchResponseGroup {
            group_id: request.group_id.clone(),
            ..OffsetFetchResponseGroup::default()
        };
        let can_have_offsets = match self.check_fetch(request) {
            Ok(can_have_offsets) => can_have_offsets,
            Err(code) => {
                response.error_code = code.code();
                return response;
            }
        };
        // A missing group or a share group has no offsets, which is not an error.
        let offsets =
            if can_have_offsets { self.offsets.committed_by(&request.group_id) } else { None };

        // An offset that was copied from a linked cluster is marked with that cluster as its
        // origin. A cluster that mirrors this one names itself in a tagged field of the request,
        // so that it does not get its own offsets back.
        let excluded_origin = origin_in(&request.unknown_tags);
        let answer = |topic: &str, topic_id: TopicId, partition: i32| {
            // A consumer in a transactional pipeline retries until the transaction has ended (KIP-447).
            if require_stable
                && self.offsets.is_pending_in_transaction(&request.group_id, topic, partition)
            {
                return partition_response(partition, None, ErrorCode::UnstableOffsetCommit);
            }

            // A deliberate bug, which the simulator must find: every partition gets the offset of the first.
            let is_mixed_up = faults::is_planted("group-offset-of-other-partition");
            let stored_partition = if is_mixed_up { 0 } else { partition };
            let deleted = self.deleted_topics.get(topic);
            let stored = offsets.and_then(|topics| topics.get(topic)?.get(&stored_partition));
            let committed = stored.filter(|stored| {
                let is_excluded = excluded_origin.is_some() && stored.origin == excluded_origin;
                // The offsets of a deleted topic stay in memory until their tombstones are written.
                let is_deleted = deleted.is_some_and(|topic| topic.owns_offset(stored.topic_id));
                !is_excluded && !is_deleted && is_same_topic(stored.topic_id, topic_id)
            });
            partition_response(partition, committed, ErrorCode::None)
        };

        if let Some(topics) = &request.topics {
            for topic in topics {
                let partitions = topic
                    .partition_indexes
                    .iter()
                    .map(|partition| answer(&topic.name, topic.topic_id, *partition))
                    .collect();
                response.topics.push(OffsetFetchResponseTopics {
                    name: topic.name.clone(),
                    topic_id: topic.topic_id,
                    partitions,
                    ..OffsetFetchResponseTopics::default()
                });
            }
        } else {
            for (topic, partitions) in offsets.into_iter().flatten() {
                let partitions = partitions
                    .keys()
                    .map(|partition| answer(topic, TopicId::ZERO, *partition))
                    .collect();
                response.topics.push(OffsetFetchResponseTopics {
                    name: topic.as_ref().into(),
                    partitions,
                    ..OffsetFetchResponseTopics::default()
                });
            }
        }
        response
    }

    /// Answers OffsetDelete: deletes the group's offsets for the requested partitions, except in
    /// topics that its members subscribe to.
    pub(super) fn delete_offsets(
        &self,
        request: &OffsetDeleteRequest,
        step: &mut Step,
    ) -> OffsetDeleteResponse {
        let mut response = OffsetDeleteResponse::default();
        if let Err(code) = self.check_delete_offsets(&request.group_id) {
            response.error_code = code.code();
            return response;
        }

        let records_before = step.out.records.len();
        for topic in &request.topics {
            let is_subscribed = self.is_subscribed(&request.group_id, &topic.name);
            let code =
                if is_subscribed { ErrorCode::GroupSubscribedToTopic } else { ErrorCode::None };
            let mut answered =
                OffsetDeleteResponseTopic { name: topic.name.clone(), ..Default::default() };
            for partition in topic.partitions.iter().map(|partition| partition.partition_index) {
                answered.partitions.push(OffsetDeleteResponsePartition {
                    partition_index: partition,
                    error_code: code.code(),
                    ..OffsetDeleteResponsePartition::default()
                });

                // The tombstone also removes an offset that an open transaction has written.
                let has_offset =
                    self.offsets.get(&request.group_id, &topic.name, partition).is_some()
                        || self.offsets.is_pending_in_transaction(
                            &request.group_id,
                            &topic.name,
                            partition,
                        );
                if !has_offset || is_subscribed {
                    continue;
                }
                step.record(records::offset_tombstone(&request.group_id, &topic.name, partition));
                if step.is_too_large() {
                    // The tombstones must fit into one batch. If they do not, no offset is deleted.
                    step.truncate_records(records_before);
                    let error_code = ErrorCode::UnknownServerError.code();
                    return OffsetDeleteResponse { error_code, ..Default::default() };
                }
            }
            response.topics.push(answered);
        }

        step.metrics.deletions.add((step.out.records.len() - records_before) as u64);
        response
    }

    fn check_delete_offsets(&self, group_id: &str) -> Result<(), ErrorCode> {
        match self.groups.get(group_id) {
            None => Err(ErrorCode::GroupIdNotFound),
            Some(Group::Classic(group))
                if group.state != State::Empty && !group.has_consumer_protocol_type() =>
            {
                Err(ErrorCode::NonEmptyGroup)
            }
            Some(Group::Share(_)) => Err(ErrorCode::GroupIdNotFound),
            Some(_) => Ok(()),
        }
    }

    /// Whether members of the group subscribe to the topic.
    pub(super) fn is_subscribed(&self, group_id: &str, topic: &str) -> bool {
        match self.groups.get(group_id) {
            Some(Group::Classic(group)) => group.is_subscribed(topic),
            other => other.and_then(Group::modern).is_some_and(|group| group.is_subscribed(topic)),
        }
    }
}

/// Writes the records of all offsets of a request.
pub(super) fn write_offsets<R: CommitRequest>(
    group_id: &str,
    request: &R,
    expire_timestamp: Option<Millis>,
    step: &mut Step,
) -> R::Response {
    let mut response = request.refused(ErrorCode::None);
    for (sent, code) in request.offsets().zip(response.codes()) {
        let committed = Committed {
            expire_timestamp,
            topic_id: sent.topic_id,
            origin: sent.origin,
            ..Committed::now(sent.offset, sent.leader_epoch, sent.metadata, step.now)
        };
        *code = write_offset(group_id, sent, &committed, step).code();
    }
    response
}

/// Writes the record of an offset, unless its metadata is too long.
fn write_offset(
    group_id: &str,
    sent: SentOffset<'_>,
    committed: &Committed,
    step: &mut Step,
) -> ErrorCode {
    // The limit counts UTF-16 units, as in Java. A text that no record can hold gets the same error.
    let fits = records::is_writable(&committed.metadata)
        && is_within(&committed.metadata, step.settings.offset_metadata_len_max);
    if !fits {
        return ErrorCode::OffsetMetadataTooLarge;
    }

    step.metrics.commits.add(1);
    step.record(records::offset(group_id, sent.topic, sent.partition, committed));
    ErrorCode::None
}

/// Whether `text` has at most `max` UTF-16 units.
fn is_within(text: &str, max: usize) -> bool {
    text.len() <= max || text.encode_utf16().count() <= max
}

/// Whether two topic ids match. An unknown (zero) id matches any.
fn is_same_topic(stored: TopicId, asked: TopicId) -> bool {
    stored.is_zero() || asked.is_zero() || stored == asked
}

fn partition_response(
    partition_index: i32,
    committed: Option<&Committed>,
    code: ErrorCode,
) -> OffsetFetchResponsePartitions {
    const NO_OFFSET: Offset = -1;
    OffsetFetchResponsePartitions {
        partition_index,
        committed_offset: committed.map_or(NO_OFFSET, |committed| committed.offset),
        committed_leader_epoch: committed.map_or(-1, |committed| committed.leader_epoch),
        metadata: Some(
            committed.map_or_else(String::new, |committed| committed.metadata.as_ref().into()),
        ),
        error_code: code.code(),
        ..OffsetFetchResponsePartitions::default()
    }
}
