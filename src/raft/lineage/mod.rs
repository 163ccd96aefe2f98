//! The *lineage* of a metadata log: which leader wrote which offsets. It shows whether two logs
//! with the same cluster id have different histories. This file has only the values; `ledger`
//! stores them, and `guard` compares them with those of other nodes.
//!
//! Raft names a record by its epoch and offset, and that holds only while a majority keeps its disks. Controllers that
//! were formatted again, or put back from a copy, use the same numbers for other records. So each epoch also has a
//! mark: the checksum of its first batch, which has the time of the election. Kafka's leaders write that batch too.
//!
//! A lineage reaches further back than the log, and travels with snapshots. It may have gaps, which prove nothing.

pub(crate) mod guard;
pub(crate) mod ledger;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

use vltava_metadata::snapshot::SnapshotId;
use vltava_protocol::extensions::tag;
use vltava_protocol::types::{LeaderEpoch, Offset};
use vltava_protocol::wire::codec::UnknownTags;
use vltava_protocol::wire::records::{Batch, ControlType};

/// The most epochs that a lineage remembers. The first one and recoveries are forgotten last.
const SPANS_MAX: usize = 128;
/// The largest lineage that is accepted from another node, in bytes.
const BYTES_MAX: usize = 128 * SPANS_MAX;

/// Offsets that were written in one epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Span {
    pub(crate) epoch: LeaderEpoch,
    pub(crate) start: Offset,
    /// The offset after the span's last record.
    pub(crate) end: Offset,
    /// The checksum of the epoch's first batch. `None` if that batch was not seen: then the epoch
    /// may have begun before `start`.
    pub(crate) mark: Option<u32>,
    /// Whether `storage recover` has skipped these offsets. Its copy ended at `start`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_recovery: bool,
}

impl Span {
    /// The span of a snapshot's last record, the only record whose epoch the snapshot's id tells.
    pub(crate) const fn for_snapshot(id: SnapshotId) -> Self {
        let SnapshotId { offset: end, epoch } = id;
        Self { epoch, start: end - 1, end, mark: None, is_recovery: false }
    }

    /// Whether `other`, which has the same epoch, stems from another election: it starts before
    /// this epoch began, or has a different mark.
    fn excludes(&self, other: &Self) -> bool {
        let Some(mark) = self.mark else { return false };
        other.start < self.start || other.mark.is_some_and(|other_mark| other_mark != mark)
    }
}

/// The history of one log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lineage {
    /// By ascending epochs and offsets.
    pub(crate) spans: Vec<Span>,
    /// The end of the last change that is known to be committed. No leader of this history lacks it.
    pub(crate) committed: Offset,
}

/// Whether a batch begins an epoch.
fn is_leader_change(batch: &Batch<'_>) -> bool {
    batch.header().is_control() && first_control_type(batch) == Some(ControlType::LeaderChange)
}

fn first_control_type(batch: &Batch<'_>) -> Option<ControlType> {
    let payload = batch.payload(batch.bytes().len()).ok()?;
    let record = payload.records().next()?.ok()?;
    ControlType::parse(record.key).ok()
}

impl Lineage {
    /// The offset at which the log ends.
    pub(crate) fn end(&self) -> Offset {
        self.spans.last().map_or(0, |span| span.end)
    }

    /// Extends the lineage by the next batch of the log.
    pub(crate) fn append(&mut self, batch: &Batch<'_>) {
        let header = batch.header();
        let start = header.base_offset;
        let end = header.next_offset();
        let mark = is_leader_change(batch).then_some(header.crc);
        let epoch = header.partition_leader_epoch;
        self.push(Span { epoch, start, end, mark, is_recovery: false });
    }

    /// Makes `span` the end of the history, and drops the spans that it replaces. A span without a
    /// mark only extends the last span, if that has the same epoch.
    pub(crate) fn push(&mut self, span: Span) {
        let is_replaced = |last: &mut Span| last.epoch > span.epoch || last.start > span.start;
        while self.spans.pop_if(is_replaced).is_some() {}
        match self.spans.last_mut() {
            Some(last) if last.epoch == span.epoch && span.mark.is_none() => last.end = span.end,
            Some(last) if last.epoch == span.epoch => *last = span,
            _ => {
                self.truncate(span.start);
                self.spans.push(span);
            }
        }

        // Forget the oldest span that is neither the first nor a recovery.
        if self.spans.len() > SPANS_MAX {
            let mut older = self.spans.iter().take(SPANS_MAX / 2).skip(1);
            let oldest = older.position(|span| !span.is_recovery).unwrap_or(0);
            self.spans.remove(1 + oldest);
        }
    }

    /// Forgets the offsets from `end` on.
    pub(crate) fn truncate(&mut self, end: Offset) {
        self.spans.retain(|span| span.start < end);
        for span in &mut self.spans {
            span.end = span.end.min(end);
        }
    }

    /// The span of the record before `end`.
    fn before(&self, end: Offset) -> Option<&Span> {
        self.spans.iter().rfind(|span| span.start < end && end <= span.end)
    }

    /// Returns an offset at which the two lineages contradict each other. `None` if one log merely
    /// lags behind the other, or has an uncommitted end.
    pub(crate) fn conflict(&self, other: &Self) -> Option<Offset> {
        self.first_contradicted(other).into_iter().chain(other.first_contradicted(self)).min()
    }

    /// Returns the start of the first span here that `other` contradicts: `other` knows its epoch
    /// from another election, or has committed an earlier epoch at the same offsets.
    fn first_contradicted(&self, other: &Self) -> Option<Offset> {
        let contradicts = |ours: &Span, theirs: &Span| match ours.epoch.cmp(&theirs.epoch) {
            // `conflict` finds this case when it swaps the two sides.
            std::cmp::Ordering::Less => false,
            std::cmp::Ordering::Equal => ours.excludes(theirs),
            std::cmp::Ordering::Greater => {
                let are_committed = ours.start < self.committed && theirs.start < other.committed;
                let overlaps = ours.start < theirs.end.min(other.committed);
                are_committed && !ours.is_recovery && overlaps
            }
        };
        self.spans
            .iter()
            .find(|ours| other.spans.iter().any(|theirs| contradicts(ours, theirs)))
            .map(|ours| ours.start)
    }

    /// Finds the first recovery in this lineage that happened after the last epoch of `other`.
    /// Returns the offset and the epoch at which the recovered copy ended.
    pub(crate) fn recovery_after(&self, other: &Self) -> Option<(Offset, LeaderEpoch)> {
        let epoch = other.spans.last()?.epoch;
        let start = self.spans.iter().find(|span| span.is_recovery && span.epoch > epoch)?.start;
        Some((start, self.before(start).map_or(0, |span| span.epoch)))
    }

    /// The short form that is sent with each fetch: the first and last span, the span of the
    /// committed offset, and each recovery with the span before it. The node that is ahead checks
    /// these against all of its own spans.
    pub(crate) fn brief(&self) -> Self {
        let mut spans = Vec::new();
        for (index, span) in self.spans.iter().enumerate() {
            let has_committed = span.start < self.committed && self.committed <= span.end;
            let is_last_or_before_recovery =
                self.spans.get(index + 1).is_none_or(|next| next.is_recovery);
            if index == 0 || has_committed || span.is_recovery || is_last_or_before_recovery {
                spans.push(*span);
            }
        }
        Self { spans, committed: self.committed }
    }

    /// The tagged fields of a message with this lineage.
    pub(crate) fn to_tags(&self) -> UnknownTags {
        let mut tags = UnknownTags::default();
        tags.push(tag::LINEAGE, &serde_json::to_vec(self).expect("numbers can be written as JSON"));
        tags
    }

    /// The lineage in a message; none from Kafka's nodes and earlier releases.
    pub(crate) fn from_tags(tags: &UnknownTags) -> Option<Self> {
        // `is_planted` switches on a deliberate bug, which the simulator must find.
        if vltava_runtime::faults::is_planted("disaster-any-history-followed") {
            return None;
        }
        let bytes = tags.get(tag::LINEAGE).filter(|bytes| bytes.len() <= BYTES_MAX)?;
        serde_json::from_slice(bytes).ok()
    }
}
