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
use std::ops::ControlFlow;

use serde::{Deserialize, Serialize};

use super::letter::{Chosen, Letter, Origin};
use super::report::Outcome;
use super::{explained, invalid, reading, sending};
use vltava_client::admin::{settings, topics};
use vltava_client::offsets::LATEST;
use vltava_client::{ClientError, Cluster};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::random::entropy;
use vltava_protocol::types::{Millis, Offset, PartitionId, TopicPartition};
use vltava_protocol::wire::records::BatchBuilder;

/// The topic of a queue's receipts has the queue's name with this ending.
pub const RECEIPTS_SUFFIX: &str = ".sent-back";
const CLEANUP_POLICY: &str = "cleanup.policy";
/// The time that the controller has to create the topic.
const CREATE_TIMEOUT_MS: i32 = 10_000;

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
    place: TopicPartition,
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
            place: TopicPartition::new(format!("{queue}{RECEIPTS_SUFFIX}"), 0),
            own_key: format!("{:032x}", u128::from_be_bytes(entropy())).into_bytes(),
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
        if self.claim_offset.is_none() && !self.has_topic(cluster).await? {
            return Ok(());
        }

        let place = self.place.clone();
        let end = reading::offset_at(cluster, &place, LATEST).await?;
        while self.next < end {
            let mut unreadable = None;
            let next = reading::read(cluster, &place, self.next..end, |record, _| {
                let key = record.key.unwrap_or_default();
                if self.take(record.offset, key, record.value).is_err() {
                    unreadable = Some(record.offset);
                    return ControlFlow::Break(());
                }
                ControlFlow::Continue(())
            })
            .await?;

            if let Some(offset) = unreadable {
                return Err(invalid(format!(
                    "The record at offset {offset} of {place} is no receipt, so it is unknown what \
                     was sent back. To forget all receipts, delete that topic."
                )));
            }
            self.next = next;
        }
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
        self.prepare_topic(cluster).await?;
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
        let value = serde_json::to_vec(&receipt).expect("a receipt has only texts and numbers");
        let mut batch = BatchBuilder::new();
        batch.append(now, Some(&self.own_key), Some(&value));
        let batch = batch.build();

        let place = &self.place;
        let written =
            cluster.retry(async |cluster| sending::write_once(cluster, place, &batch).await).await;
        written.map_err(|error| explained(error, &format!("{place} takes no receipt")))
    }

    /// Whether the topic of the receipts exists.
    async fn has_topic(&self, cluster: &mut Cluster) -> Result<bool, ClientError> {
        let topic = &self.place.topic;
        match topics::find(cluster, topic).await {
            Ok(_) => Ok(true),
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => Ok(false),
            Err(error) => Err(explained(error, &format!("The receipts in {topic} cannot be read"))),
        }
    }

    /// Creates the topic of the receipts. If it exists, checks that it never deletes them, as far
    /// as the user may see its settings.
    async fn prepare_topic(&self, cluster: &mut Cluster) -> Result<(), ClientError> {
        let topic = &self.place.topic;
        if self.has_topic(cluster).await? {
            let values = settings::topic_values(cluster, [topic], &[CLEANUP_POLICY]).await?;
            let policy = values.get(topic).and_then(|values| values.get(CLEANUP_POLICY));
            return match policy {
                Some(policy) if policy != "compact" => Err(invalid(format!(
                    "The topic {topic} has {CLEANUP_POLICY}={policy}, so it would forget what was \
                     sent back. Set {CLEANUP_POLICY}=compact."
                ))),
                _ => Ok(()),
            };
        }

        let default_replicas = -1;
        let new = topics::new(topic, 1, default_replicas, [(CLEANUP_POLICY, "compact".to_owned())]);
        match cluster.call(&topics::create_request(vec![new], CREATE_TIMEOUT_MS)).await {
            Err(error) if error.code() != Some(ErrorCode::TopicAlreadyExists) => Err(explained(
                error,
                &format!("The topic {topic}, for receipts, cannot be created"),
            )),
            _ => Ok(()),
        }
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
        let mut runs: Vec<(Offset, Offset)> = Vec::new();
        for offset in offsets {
            match runs.last_mut() {
                Some((_, last)) if *last + 1 == offset => *last = offset,
                _ => runs.push((offset, offset)),
            }
        }
        let topic = place.topic.clone();
        listed.push(Records { topic, topic_id, partition: place.partition, runs });
    }
    listed
}
