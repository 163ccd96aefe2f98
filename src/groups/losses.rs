//! Logs the offsets that a decision destroys, and hands them on for `vltava undo`.
//!
//! On the wire, a reset is a commit like that of a consumer without membership. It counts as a reset if it comes from
//! an admin client, moves an offset back, or replaces one from the time when the group had members.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use crate::machine::{Group, GroupMachine};
use crate::offsets::Committed;
use crate::records::{self, Entry};
use crate::request::{GroupReply, GroupRequest};
use vltava_coordinator::{Decision, Machine, StoredRecord, Ticket};
use vltava_protocol::types::{Millis, Offset, PartitionId};
use vltava_protocol::undo::{How, LostOffsets, Position, Restoring};

/// Takes a group of the shard, and the offsets that one decision destroys. It must not wait. Its result lives
/// until they are on the disk.
pub type Keep = Arc<dyn Fn(&str, Vec<LostOffsets>) -> Weak<()> + Send + Sync>;

/// The sender of a request that may destroy offsets.
#[derive(Clone, Debug, Default)]
pub struct Sender {
    /// Its principal.
    pub who: String,
    /// Whether its client id is that of an admin client.
    pub is_admin: bool,
    /// Whether it commits for a topic that is being restored, and may not exist yet.
    pub restores: bool,
    /// The details of that; none from the tool of 0.2.0.
    pub restoring: Option<Restoring>,
    /// The id of the act that the request takes back.
    pub undoes: Option<String>,
}

impl Committed {
    /// This offset as one that is lost.
    pub(super) fn position(&self, topic: String, partition: PartitionId) -> Position {
        let Self { offset, leader_epoch, topic_id, .. } = *self;
        let metadata = self.metadata.to_string();
        Position { topic, topic_id, partition, offset, leader_epoch, metadata, after: None }
    }
}

impl GroupMachine {
    /// Sets the receiver of destroyed offsets.
    pub fn with_keeper(mut self, keep: Keep) -> Self {
        self.keep = Some(keep);
        self
    }

    pub(super) fn decide_for(
        &mut self,
        sender: &Sender,
        ticket: Ticket,
        request: GroupRequest,
        now: Millis,
    ) -> Decision<Self> {
        let how = match request {
            // Members may be there, but they cannot have read the topic unless they have committed for its id.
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
            GroupRequest::CommitOffsets { .. } => How::Reset,
            _ => How::Deleted,
        };
        let decision = self.decide(ticket, request, now);
        self.report(&decision.records, how, sender);
        decision
    }

    /// Reports the offsets that `records` will replace.
    pub(super) fn report(&self, records: &[StoredRecord], how: How, sender: &Sender) {
        let changes = records.iter().filter_map(|record| match records::parse(record).ok()? {
            Entry::Offset { group, topic, partition, value } => {
                Some((group, topic, partition, value.map(|value| value.at(0).offset)))
            }
            _ => None,
        });
        self.report_changes(changes.collect(), how, sender);
    }

    /// Reports the offsets of these groups, topics and partitions, each with the one that replaces it.
    pub(super) fn report_changes(
        &self,
        changes: Vec<(String, String, PartitionId, Option<Offset>)>,
        how: How,
        sender: &Sender,
    ) -> Weak<()> {
        let mut groups = BTreeMap::<String, (bool, Vec<Position>)>::new();
        for (group, topic, partition, after) in changes {
            let known = self.offsets.get(&group, &topic, partition);
            // A step of undo always leaves a note, by which its act is known as undone.
            let none = sender.undoes.as_ref().map(|_| Committed::now(-1, -1, None, 0));
            let known = known.or(none.as_ref());
            let Some(known) = known.filter(|known| Some(known.offset) != after) else { continue };
            let is_loss =
                sender.is_admin || none.is_some() || !self.is_progress(&group, known, after);
            let (counts, positions) = groups.entry(group).or_default();
            *counts |= is_loss;
            positions.push(Position { after, ..known.position(topic, partition) });
        }
        let mut all = Vec::new();
        for (group, (_, positions)) in groups.into_iter().filter(|(_, (counts, _))| *counts) {
            let who = sender.who.clone();
            let partitions = positions.len();
            let records: Offset = positions
                .iter()
                .filter_map(|it| Some(it.after?.saturating_sub(it.offset)))
                .fold(0, Offset::saturating_add);
            let skipped = (how == How::Reset).then_some(records);
            let topic = positions.first().map(|first| first.topic.as_str());
            tracing::info!(who, group, topic, partitions, skipped, "offsets are {}", how.words());
            let lost = LostOffsets { group, how, who, positions, undoes: sender.undoes.clone() };
            self.tell_loss(&lost, records);
            all.push(lost);
        }
        self.hand_on(all)
    }

    /// Gives lost offsets to the keeper, if there are any.
    pub(super) fn hand_on(&self, all: Vec<LostOffsets>) -> Weak<()> {
        let group = all.first().map(|it| it.group.clone());
        self.keep.as_ref().zip(group).map_or_else(Weak::new, |(keep, group)| keep(&group, all))
    }

    /// Whether a commit looks like the next one of a consumer without membership.
    fn is_progress(&self, group: &str, known: &Committed, after: Option<Offset>) -> bool {
        let left_at = match self.groups.get(group) {
            Some(Group::Classic(group)) => group.protocol_type.as_ref().and(group.state_since),
            other => other.and_then(Group::modern).and_then(|group| group.empty_since()),
        };
        after > Some(known.offset) && left_at.is_none_or(|at| known.commit_timestamp > at)
    }
}
