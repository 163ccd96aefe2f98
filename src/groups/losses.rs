//! Logs the offsets that a decision deletes or overwrites, and passes them to the store from which
//! `vltava undo` restores them.
//!
//! `vltava undo` takes back destructive changes, such as the deletion of a topic or a reset of
//! offsets. It finds the earlier offsets in *undo notes* on the broker's disk. A *decision* is all
//! that one request produces: records, replies and timers.
//!
//! On the wire, a reset is a commit like that of a consumer without membership. It counts as a reset if it comes from
//! an administrator, moves an offset back, or replaces one from the time when the group had members.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use crate::commit_messages::CommitRequest;
use crate::machine::{Group, GroupMachine};
use crate::offsets::Committed;
use crate::records::{self, Entry};
use crate::request::{GroupReply, GroupRequest};
use vltava_coordinator::{Decision, Machine, StoredRecord, Ticket};
use vltava_protocol::types::{Millis, Offset, PartitionId};
use vltava_protocol::undo::{How, LostOffsets, Position, Restoring};
use vltava_protocol::wire::messages::offset_commit::OffsetCommitRequest;

/// Stores the offsets that one decision destroys, without blocking. The first argument is the id of
/// any group of the shard. The returned reference is alive until the offsets are on disk.
pub type LostOffsetsSink = Arc<dyn Fn(&str, Vec<LostOffsets>) -> Weak<()> + Send + Sync>;

/// The sender of a request that may destroy offsets.
#[derive(Clone, Debug, Default)]
pub struct Sender {
    /// The principal that sent the request.
    pub who: String,
    /// Whether it commits as an administrator, and not as a consumer.
    pub is_admin: bool,
    /// Whether it commits for a topic that is being restored, and may not exist yet.
    pub restores: bool,
    /// Which deleted topic is being restored. The tool of release 0.2.0 does not send this.
    pub restoring: Option<Restoring>,
    /// The id of the destructive change that this request undoes, if it comes from `vltava undo`.
    pub undoes: Option<String>,
}

/// The offsets of one group that a decision changes.
#[derive(Default)]
struct GroupChanges {
    /// Whether any of the changes is more than a consumer's ordinary progress.
    is_loss: bool,
    positions: Vec<Position>,
}

impl Committed {
    /// Describes this offset for an undo note.
    pub(super) fn position(&self, topic: String, partition: PartitionId) -> Position {
        let Self { offset, leader_epoch, topic_id, .. } = *self;
        let metadata = self.metadata.to_string();
        Position { topic, topic_id, partition, offset, leader_epoch, metadata, after: None }
    }
}

impl GroupMachine {
    /// Sets the receiver of destroyed offsets.
    pub fn with_lost_offsets_sink(mut self, keep: LostOffsetsSink) -> Self {
        self.keep = Some(keep);
        self
    }

    /// Handles a request that may delete or reset offsets, and saves the offsets that it destroys under
    /// the name of `sender`. A commit by which `vltava undo` restores the offsets of a deleted topic
    /// destroys nothing, and has its own handler.
    pub(super) fn decide_for(
        &mut self,
        sender: &Sender,
        ticket: Ticket,
        request: GroupRequest,
        now: Millis,
    ) -> Decision<Self> {
        // `how` is the label for any offsets that the request turns out to destroy.
        let how = match request {
            // A commit for a topic that is being restored (`sender.restoring` says which). Unlike
            // other commits from non-members, it is accepted while the group has members. Offsets
            // that the members have already committed in the restored topic are not overwritten.
            GroupRequest::CommitOffsets { request, .. }
                if sender.restores
                    && records::is_writable(&request.group_id)
                    && !matches!(self.groups.get(&*request.group_id), Some(Group::Share(_))) =>
            {
                let mut step = self.step(now);
                let response = self.restore_offsets(request, sender.restoring, &mut step);
                step.reply(ticket, GroupReply::CommitOffsets(response));
                return step.out;
            }
            // Consumers without membership commit all day, and destroy nothing.
            GroupRequest::CommitOffsets { request: ref commit, .. }
                if !self.may_destroy(commit, sender) =>
            {
                return self.decide(ticket, request, now);
            }
            GroupRequest::CommitOffsets { .. } => How::Reset,
            _ => How::Deleted,
        };

        let decision = self.decide(ticket, request, now);
        // The records are not applied yet, so the offsets in memory are still the old ones.
        self.report_destroyed_offsets(&decision.records, how, sender);
        decision
    }

    /// Reports the offsets that `records` will overwrite or delete. Call it before they are
    /// applied.
    pub(super) fn report_destroyed_offsets(
        &self,
        records: &[StoredRecord],
        how: How,
        sender: &Sender,
    ) {
        let changes = records.iter().filter_map(|record| match records::parse(record).ok()? {
            Entry::Offset { group, topic, partition, value } => {
                let new_offset = value.map(|value| value.into_committed(0).offset);
                Some((group, topic, partition, new_offset))
            }
            _ => None,
        });
        self.report_changes(changes.collect(), how, sender);
    }

    /// Logs and stores the offsets that are about to be destroyed. Each change has a group, a
    /// topic, a partition, and the new offset, which is `None` for a deletion.
    ///
    /// A group is reported only if at least one of its changes is a loss, and not just a consumer's
    /// progress. The returned reference is alive until the undo note is on disk.
    pub(super) fn report_changes(
        &self,
        changes: Vec<(String, String, PartitionId, Option<Offset>)>,
        how: How,
        sender: &Sender,
    ) -> Weak<()> {
        let mut groups = BTreeMap::<String, GroupChanges>::new();
        for (group, topic, partition, after) in changes {
            // A request from `vltava undo` must leave a note even where there was no offset,
            // because the note is what marks the original change as undone. The offset -1 then
            // stands in for the missing one.
            let placeholder =
                if sender.undoes.is_some() { Some(Committed::now(-1, -1, None, 0)) } else { None };
            let Some(before) = self.offsets.get(&group, &topic, partition).or(placeholder.as_ref())
            else {
                continue;
            };
            if Some(before.offset) == after {
                continue;
            }

            let is_loss = !may_be_consumer(sender) || !self.is_progress(&group, before, after);
            let changed = groups.entry(group).or_default();
            changed.is_loss |= is_loss;
            changed.positions.push(Position { after, ..before.position(topic, partition) });
        }

        let mut losses = Vec::new();
        for (group, GroupChanges { is_loss, positions }) in groups {
            if !is_loss {
                continue;
            }

            let who = sender.who.clone();
            let partitions = positions.len();
            // The number of records that a reset skips. It is negative if they are read again.
            let skipped_records: Offset = positions
                .iter()
                .filter_map(|position| Some(position.after?.saturating_sub(position.offset)))
                .fold(0, Offset::saturating_add);
            let skipped = (how == How::Reset).then_some(skipped_records);
            let topic = positions.first().map(|first| first.topic.as_str());
            tracing::info!(who, group, topic, partitions, skipped, "offsets are {}", how.words());

            let lost = LostOffsets { group, how, who, positions, undoes: sender.undoes.clone() };
            // Add the loss to the group's history of events.
            self.record_offset_loss(&lost, skipped_records);
            losses.push(lost);
        }
        self.store_losses(losses)
    }

    /// Passes lost offsets to the undo store. The returned reference is alive until they are on
    /// disk.
    pub(super) fn store_losses(&self, losses: Vec<LostOffsets>) -> Weak<()> {
        let (Some(keep), Some(first)) = (&self.keep, losses.first()) else { return Weak::new() };
        let group = first.group.clone();
        keep(&group, losses)
    }

    /// Whether `commit` could be anything but a consumer's progress.
    fn may_destroy(&self, commit: &OffsetCommitRequest, sender: &Sender) -> bool {
        let group = &commit.group_id;
        !may_be_consumer(sender)
            || commit.offsets().any(|sent| {
                self.offsets.get(group, sent.topic, sent.partition).is_some_and(|before| {
                    before.offset != sent.offset
                        && !self.is_progress(group, before, Some(sent.offset))
                })
            })
    }

    /// Whether replacing `before` with `after` looks like the next commit of a consumer without
    /// membership: it moves forward, and `before` was committed after the last member left.
    fn is_progress(&self, group: &str, before: &Committed, after: Option<Offset>) -> bool {
        let left_at = match self.groups.get(group) {
            Some(Group::Classic(group)) => group.protocol_type.as_ref().and(group.state_since),
            other => other.and_then(Group::modern).and_then(|group| group.empty_since()),
        };
        after > Some(before.offset)
            && left_at.is_none_or(|left_at| before.commit_timestamp > left_at)
    }
}

/// False for an admin client and for `vltava undo`, whose changes always count as losses.
const fn may_be_consumer(sender: &Sender) -> bool {
    !sender.is_admin && sender.undoes.is_none()
}
