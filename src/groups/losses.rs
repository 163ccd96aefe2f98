//! Logs the offsets that a decision destroys, hands them on for `vltava undo`, and takes back those of a topic that
//! returns.
//!
//! On the wire, a reset is a commit like that of a consumer without membership. It counts as a reset if it comes from
//! an admin client, moves an offset back, or replaces one from the time when the group had members.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::commit::write_offsets;
use crate::machine::{Group, GroupMachine};
use crate::offsets::Committed;
use crate::records::{self, Entry};
use crate::request::{GroupReply, GroupRequest};
use vltava_coordinator::{Decision, Machine, StoredRecord, Ticket};
use vltava_protocol::types::{Millis, Offset};
use vltava_protocol::undo::{How, LostOffsets, Position};

/// Takes the offsets that one decision destroys. It must not wait.
pub type Keep = Arc<dyn Fn(Vec<LostOffsets>) + Send + Sync>;

/// The sender of a request that may destroy offsets.
#[derive(Clone, Debug, Default)]
pub struct Sender {
    /// Its principal.
    pub who: String,
    /// Whether its client id is that of an admin client.
    pub is_admin: bool,
    /// Whether it commits for a topic that is being restored, and may not exist yet.
    pub restores: bool,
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
            GroupRequest::CommitOffsets { mut request, .. }
                if sender.restores
                    && records::is_writable(&request.group_id)
                    && !matches!(self.groups.get(&*request.group_id), Some(Group::Share(_))) =>
            {
                for topic in &mut request.topics {
                    let id = self.image.topics.id(&topic.name);
                    topic.partitions.retain(|it| {
                        let known =
                            self.offsets.get(&request.group_id, &topic.name, it.partition_index);
                        known.is_none_or(|known| Some(known.topic_id) != id)
                    });
                }
                let mut step = self.step(now);
                let response = write_offsets(&request.group_id, &request, None, &mut step);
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
        let mut groups = BTreeMap::<String, (bool, Vec<Position>)>::new();
        for entry in records.iter().filter_map(|record| records::parse(record).ok()) {
            let Entry::Offset { group, topic, partition, value } = entry else { continue };
            let after = value.map(|value| value.at(0).offset);
            let known = self.offsets.get(&group, &topic, partition);
            let Some(known) = known.filter(|known| Some(known.offset) != after) else { continue };
            let is_loss = sender.is_admin || !self.is_progress(&group, known, after);
            let Committed { offset, leader_epoch, topic_id, .. } = *known;
            let (counts, positions) = groups.entry(group).or_default();
            *counts |= is_loss;
            let metadata = known.metadata.to_string();
            positions.push(Position {
                topic,
                topic_id,
                partition,
                offset,
                leader_epoch,
                metadata,
                after,
            });
        }
        let mut all = Vec::new();
        for (group, (_, positions)) in groups.into_iter().filter(|(_, (counts, _))| *counts) {
            let (who, partitions) = (sender.who.clone(), positions.len());
            let records: Offset = positions
                .iter()
                .filter_map(|it| Some(it.after?.saturating_sub(it.offset)))
                .fold(0, Offset::saturating_add);
            let skipped = (how == How::Reset).then_some(records);
            let topic = positions.first().map(|first| first.topic.as_str());
            tracing::info!(who, group, topic, partitions, skipped, "offsets are {}", how.words());
            all.push(LostOffsets { group, how, who, positions });
        }
        if let Some(keep) = self.keep.as_ref().filter(|_| !all.is_empty()) {
            keep(all);
        }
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
