//! The history of a metadata log: which leader wrote which offsets. Tells two histories with one cluster id apart. Only
//! values; `ledger` stores them, and `guard` compares them with those of other nodes.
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
    pub(crate) end: Offset,
    /// None if the epoch's beginning was not seen: then it may lie before `start`.
    pub(crate) mark: Option<u32>,
    /// Whether `storage recover` has skipped these offsets. Its copy ended at `start`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_recovery: bool,
}

impl Span {
    /// The last record of a snapshot.
    pub(crate) const fn of_snapshot(id: SnapshotId) -> Self {
        let SnapshotId { offset: end, epoch } = id;
        Self { epoch, start: end - 1, end, mark: None, is_recovery: false }
    }

    /// Whether `other`, of the same epoch, is from another election.
    fn excludes(&self, other: &Self) -> bool {
        let is_other = |mark| other.start < self.start || other.mark.is_some_and(|its| its != mark);
        self.mark.is_some_and(is_other)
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
    let first = || {
        let payload = batch.payload(batch.bytes().len()).ok()?;
        ControlType::parse(payload.records().next()?.ok()?.key).ok()
    };
    batch.header().is_control() && first() == Some(ControlType::LeaderChange)
}

impl Lineage {
    /// The offset at which the log ends.
    pub(crate) fn end(&self) -> Offset {
        self.spans.last().map_or(0, |span| span.end)
    }

    /// Takes in the next batch of the log.
    pub(crate) fn append(&mut self, batch: &Batch<'_>) {
        let header = batch.header();
        let start = header.base_offset;
        let end = header.next_offset();
        let mark = is_leader_change(batch).then_some(header.crc);
        let epoch = header.partition_leader_epoch;
        self.push(Span { epoch, start, end, mark, is_recovery: false });
    }

    /// Makes `span` the end of the history.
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
        if self.spans.len() > SPANS_MAX {
            let mut older = self.spans.iter().take(SPANS_MAX / 2).skip(1);
            let oldest = older.position(|span| !span.is_recovery).unwrap_or(0);
            self.spans.remove(1 + oldest);
        }
    }

    /// Forgets the offsets from `end` on.
    pub(crate) fn truncate(&mut self, end: Offset) {
        self.spans.retain(|span| span.start < end);
        self.spans.iter_mut().for_each(|span| span.end = span.end.min(end));
    }

    /// The span of the record before `end`.
    fn before(&self, end: Offset) -> Option<&Span> {
        self.spans.iter().rfind(|span| span.start < end && end <= span.end)
    }

    /// An offset at which the two cannot be one history. Logs that only lag, or have uncommitted ends, have none.
    pub(crate) fn conflict(&self, other: &Self) -> Option<Offset> {
        self.overrules(other).into_iter().chain(other.overrules(self)).min()
    }

    /// The first epoch here that `other` knows from another election, or that was committed where `other` has committed
    /// an earlier one.
    fn overrules(&self, other: &Self) -> Option<Offset> {
        let is_overruled = |own: &Span, its: &Span| match own.epoch.cmp(&its.epoch) {
            std::cmp::Ordering::Less => false,
            std::cmp::Ordering::Equal => own.excludes(its),
            std::cmp::Ordering::Greater => {
                let are_committed = own.start < self.committed && its.start < other.committed;
                are_committed && !own.is_recovery && own.start < its.end.min(other.committed)
            }
        };
        let mut spans = self.spans.iter();
        spans.find(|own| other.spans.iter().any(|its| is_overruled(own, its))).map(|own| own.start)
    }

    /// The first recovery here that a log of the history `other` has not taken part in, as the offset and the epoch at
    /// which its copy ended.
    pub(crate) fn recovery_after(&self, other: &Self) -> Option<(Offset, LeaderEpoch)> {
        let epoch = other.spans.last()?.epoch;
        let start = self.spans.iter().find(|span| span.is_recovery && span.epoch > epoch)?.start;
        Some((start, self.before(start).map_or(0, |span| span.epoch)))
    }

    /// The spans that go with each fetch. The node that is ahead checks them against all of its own.
    pub(crate) fn brief(&self) -> Self {
        let is_telling = |&(at, span): &(usize, &Span)| {
            let next = self.spans.get(at + 1);
            let has_committed = span.start < self.committed && self.committed <= span.end;
            at == 0 || has_committed || span.is_recovery || next.is_none_or(|next| next.is_recovery)
        };
        let spans = self.spans.iter().enumerate().filter(is_telling).map(|(_, span)| *span);
        Self { spans: spans.collect(), committed: self.committed }
    }

    /// The tagged fields of a message with this lineage.
    pub(crate) fn to_tags(&self) -> UnknownTags {
        let mut tags = UnknownTags::default();
        tags.push(tag::LINEAGE, &serde_json::to_vec(self).expect("numbers can be written as JSON"));
        tags
    }

    /// The lineage in a message; none from Kafka's nodes and earlier releases.
    pub(crate) fn of_tags(tags: &UnknownTags) -> Option<Self> {
        if vltava_runtime::faults::is_planted("disaster-any-history-followed") {
            return None;
        }
        let bytes = tags.get(tag::LINEAGE).filter(|bytes| bytes.len() <= BYTES_MAX)?;
        serde_json::from_slice(bytes).ok()
    }
}
