//! The receipts of a queue, which say which records were sent back.
//!
//! They are the records of the topic `QUEUE.sent-back`. That topic has one partition, whose order
//! decides between two senders. It is compacted, so a receipt never expires. The key of a receipt
//! is a random id of the step that wrote it, and its value is a [`Receipt`] as JSON. A step writes
//! its key twice: first as a claim, and then with the result.
//!
//! A receipt names originals, not letters. So it also covers a second letter for the same record,
//! and stays valid if the queue is restored under another topic id.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::letter::{Chosen, Letter, Origin};
use super::report::Outcome;
use crate::records::reading;
use crate::records::receipts::{ReceiptTopic, random_key, runs_of};
use vltava_client::offsets::LATEST;
use vltava_client::{ClientError, Cluster};
use vltava_protocol::types::{Millis, Offset, PartitionId, TopicPartition};

/// The topic of a queue's receipts has the queue's name with this ending.
pub const RECEIPTS_SUFFIX: &str = ".sent-back";

/// Some originals in one partition.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Records {
    topic: String,
    /// The id of the topic in which they were found; none if only their letters had copies.
    topic_id: Option<String>,
    partition: PartitionId,
    /// The first and the last offset of each run of consecutive records.
    runs: Vec<(Offset, Offset)>,
}

/// What one step has done.
#[derive(Debug, Serialize, Deserialize)]
struct Receipt {
    /// The receipt covers the letters that were written up to this time. A later letter with the
    /// same origin may come from a topic that was created anew. So it is covered only if the topic
    /// id shows that it stands for the same record.
    until: Millis,
    /// The originals whose copies a broker has acknowledged.
    sent: Vec<Records>,
    /// The originals that the step is about to send, or for which it got no answer.
    uncertain: Vec<Records>,
}

/// For each original, the time up to which its letters are covered.
type Covered = BTreeMap<Origin, Millis>;

/// One step's view of the receipts. It keeps only what concerns the step's own letters.
pub(super) struct Receipts {
    topic: ReceiptTopic,
    /// The key of this step's receipts.
    own_key: Vec<u8>,
    /// The origins of the step's letters, each with the id of the topic in which it was found.
    wanted: BTreeMap<Origin, Option<String>>,
    /// The time of the step's newest letter.
    newest_letter: Millis,
    /// The offset of the first receipt that was not read yet.
    next: Offset,
    /// The offset of this step's claim, once it is written.
    claim_offset: Option<Offset>,
    sent: Covered,
    /// What other steps have left uncertain, by their keys.
    uncertain: BTreeMap<Vec<u8>, Covered>,
}

impl Receipts {
    /// A view for the letters in `chosen`, which has read no receipt yet.
    pub(super) fn new(queue: &str, chosen: &[Chosen]) -> Self {
        Self {
            topic: ReceiptTopic::new(format!("{queue}{RECEIPTS_SUFFIX}")),
            own_key: random_key(),
            wanted: BTreeMap::from_iter(
                chosen.iter().map(|one| (one.letter.origin.clone(), one.topic_id())),
            ),
            newest_letter: chosen.iter().map(|one| one.letter.timestamp).max().unwrap_or(0),
            next: 0,
            claim_offset: None,
            sent: Covered::new(),
            uncertain: BTreeMap::new(),
        }
    }

    /// Returns `SentBefore` or `Uncertain` if a receipt covers `letter`.
    pub(super) fn outcome_for(&self, letter: &Letter) -> Option<Outcome> {
        let covers = |covered: &Covered| {
            covered.get(&letter.origin).is_some_and(|until| letter.timestamp <= *until)
        };
        if covers(&self.sent) {
            return Some(Outcome::SentBefore);
        }
        self.uncertain.values().any(covers).then_some(Outcome::Uncertain)
    }

    /// Reads all receipts that were written since the last call.
    pub(super) async fn catch_up(&mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        if self.claim_offset.is_none() && !self.topic.exists(cluster).await? {
            return Ok(());
        }

        let topic = self.topic.clone();
        let end = reading::offset_at(cluster, &topic.place, LATEST).await?;
        topic.read(cluster, self.next..end, |at, key, value| self.take(at, key, value)).await?;
        self.next = end.max(self.next);
        Ok(())
    }

    /// Notes what the receipt at `offset` says about this step's letters.
    pub(super) fn take(
        &mut self,
        offset: Offset,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), serde_json::Error> {
        // A tombstone says nothing by itself.
        let Some(value) = value else { return Ok(()) };
        let receipt: Receipt = serde_json::from_slice(value)?;
        if key == self.own_key {
            return Ok(());
        }

        for (origin, until) in self.covered_by(&receipt.sent, receipt.until) {
            let latest = self.sent.entry(origin).or_insert(until);
            *latest = until.max(*latest);
        }

        // A step that has claimed the same letters after this one gives way.
        if self.claim_offset.is_some_and(|own| offset > own) {
            return Ok(());
        }
        let uncertain = self.covered_by(&receipt.uncertain, receipt.until);
        if uncertain.is_empty() {
            self.uncertain.remove(key);
        } else {
            self.uncertain.insert(key.to_vec(), uncertain);
        }
        Ok(())
    }

    /// Those of this step's originals that a receipt with the time `until` has `listed`.
    fn covered_by(&self, listed: &[Records], until: Millis) -> Covered {
        let mut covered = Covered::new();
        for records in listed {
            let place = TopicPartition::new(&records.topic, records.partition);
            let at = |offset| Origin { place: place.clone(), offset };
            for &(first, last) in records.runs.iter().filter(|(first, last)| first <= last) {
                for (origin, topic_id) in self.wanted.range(at(first)..=at(last)) {
                    let is_same_topic = topic_id.is_some() && *topic_id == records.topic_id;
                    covered.insert(origin.clone(), if is_same_topic { Millis::MAX } else { until });
                }
            }
        }
        covered
    }

    /// Writes the receipt that announces the letters that are ready. Creates the topic if needed.
    pub(super) async fn claim(
        &mut self,
        cluster: &mut Cluster,
        chosen: &[Chosen],
        now: Millis,
    ) -> Result<(), ClientError> {
        self.topic.prepare(cluster).await?;
        let uncertain = records_with(Outcome::Ready, chosen);
        let offset = self.write(cluster, Vec::new(), uncertain, now).await?;
        self.note_claim(offset);
        Ok(())
    }

    /// Notes where this step's claim stands among the receipts.
    pub(super) const fn note_claim(&mut self, offset: Offset) {
        self.claim_offset = Some(offset);
    }

    /// Replaces the claim by the outcomes of the `claimed` letters. Those that were certainly not
    /// written are free again.
    pub(super) async fn settle<'a>(
        &self,
        cluster: &mut Cluster,
        claimed: impl IntoIterator<Item = &'a Chosen> + Clone,
        now: Millis,
    ) -> Result<(), ClientError> {
        let sent = records_with(Outcome::Sent, claimed.clone());
        let uncertain = records_with(Outcome::Uncertain, claimed);
        self.write(cluster, sent, uncertain, now).await.map(drop)
    }

    /// Appends a receipt with this step's key, and returns its offset. A retry may write it twice,
    /// which does no harm.
    async fn write(
        &self,
        cluster: &mut Cluster,
        sent: Vec<Records>,
        uncertain: Vec<Records>,
        now: Millis,
    ) -> Result<Offset, ClientError> {
        // The brokers' clocks may be ahead of this one.
        let receipt = Receipt { until: now.max(self.newest_letter), sent, uncertain };
        self.topic.append(cluster, || self.own_key.clone(), &receipt, now).await
    }
}

/// Lists the originals of the letters that have `outcome`.
fn records_with<'a>(
    outcome: Outcome,
    chosen: impl IntoIterator<Item = &'a Chosen>,
) -> Vec<Records> {
    let mut offsets_by_place = BTreeMap::<_, BTreeSet<Offset>>::new();
    for one in chosen.into_iter().filter(|one| one.outcome == outcome) {
        let Origin { place, offset } = &one.letter.origin;
        offsets_by_place.entry((place, one.topic_id())).or_default().insert(*offset);
    }

    let mut listed = Vec::new();
    for ((place, topic_id), offsets) in offsets_by_place {
        let runs = runs_of(offsets);
        let topic = place.topic.clone();
        listed.push(Records { topic, topic_id, partition: place.partition, runs });
    }
    listed
}
