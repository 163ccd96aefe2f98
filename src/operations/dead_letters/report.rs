//! Counts what has become of the chosen letters, and keeps a few as examples. Pure.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::Serialize;

use super::letter::Chosen;
use crate::records::shorten;
use vltava_protocol::types::{Millis, Offset, PartitionId};
use vltava_protocol::wire::records::checksum;

/// How many letters a report shows.
const SAMPLES_MAX: usize = 20;

/// What has become of a chosen letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// Its record can be sent, and has not been sent yet.
    Ready,
    /// A broker has acknowledged its record.
    Sent,
    /// A receipt shows that its record was sent earlier.
    SentBefore,
    /// Another chosen letter stands for the same record.
    Duplicate,
    /// Its record belongs to an aborted transaction. A copy would count as committed.
    Aborted,
    /// A sending of its record was interrupted, or is going on.
    Uncertain,
    /// It may be forged, so its record is sent only if the filter names its topic.
    Unconfirmed,
    /// Its record can only be read with masked fields.
    Masked,
    /// It has no copy of its record, and the original cannot be read.
    NoRecord,
    /// Nothing can be sent to the partition that it names.
    NoTopic,
    /// The broker has refused its record.
    Refused,
}

impl Outcome {
    /// Whether the letter needs nothing beyond carrying out the order.
    pub const fn is_fine(self) -> bool {
        matches!(
            self,
            Self::Ready | Self::Sent | Self::SentBefore | Self::Duplicate | Self::Aborted
        )
    }
}

/// A chosen letter, shortened for people.
#[derive(Debug, Serialize)]
pub struct Sample {
    /// The letter's partition in the queue.
    pub partition: PartitionId,
    /// The letter's offset in the queue.
    pub offset: Offset,
    /// When the group gave the record up.
    pub timestamp: Millis,
    /// The original's place, as `TOPIC-PARTITION@OFFSET`.
    pub origin: String,
    /// The share group that has given the record up.
    pub group: String,
    /// Why it has done so.
    pub reason: String,
    /// The beginning of the record's key, as text.
    pub key: Option<String>,
    /// The beginning of the record's value, as text.
    pub value: Option<String>,
    /// What has become of the letter.
    pub outcome: Outcome,
    /// The whole record, which a caller may decode by its schema.
    #[serde(skip)]
    pub record: SampleRecord,
}

/// The record that a [`Sample`] stands for.
#[derive(Debug)]
pub struct SampleRecord {
    /// The topic that it came from.
    pub topic: String,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<(Bytes, Option<Bytes>)>,
}

/// Tells the records of a topic apart: the partition, the offset, and a checksum of the value. The
/// offset is not enough, since a topic that was created anew has it again.
type RecordId = (PartitionId, Offset, u32);

/// The outcomes of one or more steps.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// The number of chosen letters with each outcome.
    pub outcomes: BTreeMap<Outcome, u64>,
    /// The number of records that are ready or sent, by the topic that they go to.
    pub topics: BTreeMap<String, u64>,
    /// How many of these are a letter's copy, which lacks the original's headers.
    pub without_headers: u64,
    /// The records of the queue that are no dead letters.
    pub foreign: u64,
    /// The first reason for which a broker has refused records.
    pub refusal: Option<String>,
    /// Some of the chosen letters. Those that were sent before give way to the others.
    pub samples: Vec<Sample>,
    /// The records that a preview has counted as ready, by their topic.
    #[serde(skip)]
    pub ready: BTreeMap<String, BTreeSet<RecordId>>,
}

impl Report {
    /// Marks a letter as repeated if an earlier step of a preview has counted its record. When
    /// letters are sent, the receipts do that.
    pub(super) fn hold_back_counted(&mut self, chosen: &mut Chosen) {
        if chosen.outcome != Outcome::Ready {
            return;
        }
        let origin = &chosen.letter.origin;
        let value = chosen.content().value.as_deref().unwrap_or_default();
        let id = (origin.place.partition, origin.offset, checksum(value));
        if !self.ready.entry(origin.place.topic.clone()).or_default().insert(id) {
            chosen.outcome = Outcome::Duplicate;
        }
    }

    /// Counts a letter from `partition` of the queue.
    pub(super) fn add(&mut self, chosen: &Chosen, partition: PartitionId) {
        *self.outcomes.entry(chosen.outcome).or_default() += 1;
        if matches!(chosen.outcome, Outcome::Ready | Outcome::Sent) {
            *self.topics.entry(chosen.letter.origin.place.topic.clone()).or_default() += 1;
            self.without_headers += u64::from(chosen.original.is_none());
        }
        if self.refusal.is_none() {
            self.refusal.clone_from(&chosen.refusal);
        }

        if self.samples.len() == SAMPLES_MAX
            && chosen.outcome != Outcome::SentBefore
            && let Some(index) =
                self.samples.iter().position(|sample| sample.outcome == Outcome::SentBefore)
        {
            self.samples.remove(index);
        }
        if self.samples.len() < SAMPLES_MAX {
            self.samples.push(sample(chosen, partition));
        }
    }
}

/// Shortens a letter from `partition` of the queue.
fn sample(chosen: &Chosen, partition: PartitionId) -> Sample {
    let letter = &chosen.letter;
    let origin = format!("{}@{}", letter.origin.place, letter.origin.offset);
    let shorten_part = |part: &Option<Bytes>| part.as_deref().map(shorten);
    Sample {
        partition,
        offset: letter.offset,
        timestamp: letter.timestamp,
        origin: shorten(origin.as_bytes()),
        group: shorten(letter.group.as_bytes()),
        reason: shorten(letter.reason.as_bytes()),
        key: shorten_part(&chosen.content().key),
        value: shorten_part(&chosen.content().value),
        outcome: chosen.outcome,
        record: SampleRecord {
            topic: letter.origin.place.topic.clone(),
            key: chosen.content().key.clone(),
            value: chosen.content().value.clone(),
            headers: chosen.content().headers.clone(),
        },
    }
}
