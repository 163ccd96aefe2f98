//! Keeps transactions atomic when one of their topics is deleted, and may be restored by
//! `vltava undo`. Pure.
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

/// Stores the outcomes of transactions for `vltava undo`, without blocking. The first argument is
/// any transactional id of the shard.
pub type OutcomeSink = Arc<dyn Fn(&str, Vec<Outcome>) + Send + Sync>;

impl TransactionMachine {
    /// Sets the receiver of outcomes.
    pub fn with_outcome_sink(mut self, outcome_sink: OutcomeSink) -> Self {
        self.outcome_sink = Some(outcome_sink);
        self
    }

    /// Notes that a producer has tried to begin a transaction with a topic that does not exist. It
    /// may then abort that transaction, although it never began here: librdkafka does so, and stops
    /// if the abort is refused.
    pub(super) fn note_attempt(&mut self, id: String) -> TransactionReply {
        self.attempted.insert(id);
        self.attempted.retain(|id| self.transactions.contains_key(id.as_str()));
        TransactionReply::Done
    }

    /// Whether the producer believes that it is in a transaction that never began (see
    /// `note_attempt`).
    pub(super) fn is_attempt(&self, id: &str, current: &Transaction) -> bool {
        matches!(current.status, Status::Empty | Status::CompleteCommit)
            && self.attempted.contains(id)
    }

    /// Handles the topics that were deleted since the image `before`.
    pub(super) fn topics_changed(&mut self, before: &Image) {
        if before.topics.gone_in(&self.image.topics).next().is_none() {
            return;
        }

        let image = self.image.clone();
        self.note_outcomes(|name, _| match before.topics.id(name) {
            Some(id) if image.topics.by_id(id).is_none() && undo::has_deletion(&image, id) => {
                vec![id]
            }
            _ => Vec::new(),
        });
    }

    /// After loading, handles topics that may have been deleted during an unfinished transaction.
    ///
    /// Clocks differ, so an open transaction is aborted even if it seems to have begun shortly
    /// after the deletion. An ending one is noted for the deleted topic only if it began before the
    /// deletion.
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

        self.note_outcomes(|name, transaction| {
            let skew_ms = if transaction.status == Status::Ongoing { SKEW_MS } else { 0 };
            deletions
                .get(name)
                .into_iter()
                .flatten()
                .filter(|(time, _)| time.saturating_add(skew_ms) >= transaction.started_ms)
                .map(|(_, id)| *id)
                .collect()
        });
    }

    /// Saves for `vltava undo` whether each unfinished transaction that has written to a deleted topic
    /// commits or aborts. A transaction that is still open counts as aborted, and is marked so that it
    /// cannot commit any more.
    ///
    /// `deleted_ids` takes the name of one of a transaction's topics, and returns the ids of the deleted
    /// topics of that name to which the transaction may have written.
    fn note_outcomes(&mut self, deleted_ids: impl Fn(&str, &Transaction) -> Vec<TopicId>) {
        let mut outcomes = Vec::new();
        // The sink that stores the outcomes must know from which coordinator shard they come. Any
        // transactional id of this shard tells it that.
        let mut any_id = None;
        for id in self.ongoing.iter().chain(&self.preparing) {
            let Some(transaction) = self.transactions.get(id) else { continue };
            for topic_id in
                transaction.partitions.keys().flat_map(|name| deleted_ids(name, transaction))
            {
                let is_committed = transaction.status == Status::PrepareCommit;
                outcomes.push(Outcome {
                    topic_id,
                    producer_id: transaction.producer_id,
                    is_committed,
                });

                if transaction.status == Status::Ongoing {
                    let is_newly_marked = self.with_deleted_topic.insert(id.clone());
                    if is_newly_marked {
                        tracing::warn!(transactional_id = &**id, %topic_id, "a transaction has lost a deleted topic, and cannot commit");
                    }
                }
                any_id = Some(id);
            }
        }

        if let Some((outcome_sink, id)) = self.outcome_sink.as_ref().zip(any_id) {
            outcome_sink(id, outcomes);
        }
    }
}
