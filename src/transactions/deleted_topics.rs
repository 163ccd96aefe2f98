//! Keeps transactions whole when one of their topics is deleted, and may return by `vltava undo`. Pure.
//!
//! No marker reaches a deleted topic. So at the deletion the coordinator notes how each transaction with that topic
//! ends, and the restored log gets its markers from these notes. One that is still open can no longer commit.
//!
//! Transactions know topics only by name. The notes are complete because a leader begins a transaction, and writes a
//! marker, only for the topic id that the coordinator has under that name at that moment.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::machine::TransactionMachine;
use crate::request::TransactionReply;
use crate::state::{Status, Transaction};
use vltava_metadata::{Image, undo};
use vltava_protocol::types::{Millis, TopicId};
use vltava_protocol::undo::{Change, Outcome};

/// How far the clocks of the controller and the coordinator may differ, for a deletion that the shard has not seen.
const SKEW_MS: Millis = 60_000;

/// Takes a transactional id of the shard, and the outcomes to note. It must not wait.
pub type Keep = Arc<dyn Fn(&str, Vec<Outcome>) + Send + Sync>;

impl TransactionMachine {
    /// Sets the receiver of outcomes.
    pub fn with_keeper(mut self, keep: Keep) -> Self {
        self.keep = Some(keep);
        self
    }

    /// Lets the producer abort a transaction that has not begun here. librdkafka does that, and ends if it is refused.
    pub(super) fn note_attempt(&mut self, id: String) -> TransactionReply {
        self.attempted.insert(id);
        self.attempted.retain(|id| self.transactions.contains_key(id.as_str()));
        TransactionReply::Done
    }

    /// Whether the producer is in such a transaction.
    pub(super) fn is_attempt(&self, id: &str, known: &Transaction) -> bool {
        matches!(known.status, Status::Empty | Status::CompleteCommit)
            && self.attempted.contains(id)
    }

    /// Handles the topics that were deleted since the image `before`.
    pub(super) fn topics_changed(&mut self, before: &Image) {
        if before.topics.gone_in(&self.image.topics).next().is_none() {
            return;
        }
        let image = self.image.clone();
        self.note_outcomes(|name, _| {
            let gone = before.topics.id(name).filter(|id| image.topics.by_id(*id).is_none());
            Vec::from_iter(gone.filter(|id| undo::has_deletion(&image, *id)))
        });
    }

    /// Handles the deletions that may lie within a transaction, after loading. A transaction is aborted on suspicion,
    /// but counts as committed in a deleted topic only if it has begun before the deletion.
    pub(super) fn topics_deleted_before(&mut self) {
        if self.ongoing.is_empty() && self.preparing.is_empty() {
            return;
        }
        let mut deletions = BTreeMap::<_, Vec<_>>::new();
        for (_, act) in undo::acts(&self.image, "topic") {
            if let Change::Topic(topic) = act.change {
                deletions.entry(topic.name).or_default().push((act.time, topic.id));
            }
        }
        self.note_outcomes(|name, one| {
            let skew_ms = if one.status == Status::Ongoing { SKEW_MS } else { 0 };
            let all = deletions.get(name).into_iter().flatten();
            let later = all.filter(|(time, _)| time.saturating_add(skew_ms) >= one.started_ms);
            later.map(|(_, id)| *id).collect()
        });
    }

    /// `deleted` gives the topics of a name that a transaction has lost.
    fn note_outcomes(&mut self, deleted: impl Fn(&str, &Transaction) -> Vec<TopicId>) {
        let mut outcomes = Vec::new();
        let mut last = None;
        for id in self.ongoing.iter().chain(&self.preparing) {
            let Some(one) = self.transactions.get(id) else { continue };
            for topic_id in one.partitions.keys().flat_map(|name| deleted(name, one)) {
                let is_committed = one.status == Status::PrepareCommit;
                outcomes.push(Outcome { topic_id, producer_id: one.producer_id, is_committed });
                if one.status == Status::Ongoing && self.incomplete.insert(id.clone()) {
                    tracing::warn!(transactional_id = &**id, %topic_id, "a transaction has lost a deleted topic, and cannot commit");
                }
                last = Some(id);
            }
        }
        if let Some((keep, id)) = self.keep.as_ref().zip(last) {
            keep(id, outcomes);
        }
    }
}
