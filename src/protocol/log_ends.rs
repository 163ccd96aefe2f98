//! A broker's report on its replicas of partitions without a leader. The controller gets it with each heartbeat, and
//! `why leader` with DescribeLogDirs, so both compare the same values in the same way.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut};

use crate::extensions::tag;
use crate::types::{LeaderEpoch, NONE, Offset, TopicIdPartition, Uuid};
use crate::wire::codec::UnknownTags;

/// Topic id, partition, leader epoch, kind, last epoch and end offset.
const ENTRY_BYTES: usize = 16 + 4 + 4 + 1 + 4 + 8;

/// How many earlier epochs [`Inherited`] names. An older one matters only if a crash takes the records of all these
/// leaders from every replica.
const EARLIER_MAX: usize = 16;

/// The end of a log. Of two logs, the one with the greater end is the better copy, because a later
/// leader had everything that was committed before its election. [`Inherited`] covers the records
/// that were committed after that election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogEnd {
    /// The leader epoch of the last record; −1 without records.
    pub epoch: LeaderEpoch,
    /// The offset after the last record.
    pub offset: Offset,
}

impl LogEnd {
    /// Returns the end by which this log is ranked against `others`.
    ///
    /// A log that retention has emptied may have lost its epochs in a crash. Everything before its
    /// end was committed, so it is as good as any copy that ends no later, and gets the highest
    /// epoch of those copies.
    pub fn among(self, others: impl Iterator<Item = Self>) -> Self {
        if self.epoch != NONE {
            return self;
        }
        let epoch = others
            .filter(|other| other.offset <= self.offset)
            .map(|other| other.epoch)
            .fold(self.epoch, LeaderEpoch::max);
        Self { epoch, ..self }
    }
}

/// Records of an earlier epoch that a leader commits.
///
/// The leaders in between may have written other records at the same offsets, and their logs would
/// seem to be the better copies (figure 8 in the Raft paper). A Raft leader prevents that by writing
/// an empty record, but here that would use up an offset. So the partition's metadata stores this
/// value instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Inherited {
    pub leader_epoch: LeaderEpoch,
    /// The end of its log when it was elected.
    pub end: LogEnd,
    /// The epochs in that log before the last one, newest first, and then −1. They tell which copy is right if a crash
    /// takes the log's end. Version 0.3.0 writes none, and skips them when it reads.
    earlier: [LeaderEpoch; EARLIER_MAX],
}

impl Inherited {
    /// Describes a leader's log at its election. `before` yields the log's epochs before its last
    /// one, newest first. The first epoch that is negative or out of order ends the list.
    pub fn new(
        leader_epoch: LeaderEpoch,
        end: LogEnd,
        before: impl IntoIterator<Item = LeaderEpoch>,
    ) -> Self {
        let mut earlier = [NONE; EARLIER_MAX];
        let mut next = end.epoch;
        for (slot, epoch) in earlier.iter_mut().zip(before) {
            if !(0..next).contains(&epoch) {
                break;
            }
            *slot = epoch;
            next = epoch;
        }
        Self { leader_epoch, end, earlier }
    }

    /// Whether the log is known to go from an epoch before `epoch` straight to one after it.
    pub fn skips(&self, epoch: LeaderEpoch) -> bool {
        let nearest = self.earlier().find(|earlier| *earlier <= epoch);
        epoch < self.end.epoch && nearest.is_some_and(|nearest| nearest < epoch)
    }

    fn earlier(&self) -> impl Iterator<Item = LeaderEpoch> {
        self.earlier.into_iter().take_while(|epoch| *epoch != NONE)
    }

    /// Reads the value from tagged fields. Returns `None` if it is missing, is cut short, or
    /// describes an empty log.
    pub fn from_tags(tags: &UnknownTags) -> Option<Self> {
        let mut body = tags.get(tag::INHERITED)?;
        let leader_epoch = body.try_get_i32().ok()?;
        let end = LogEnd { epoch: body.try_get_i32().ok()?, offset: body.try_get_i64().ok()? };
        if end.offset <= 0 {
            return None;
        }

        let before = std::iter::from_fn(|| body.try_get_i32().ok());
        Some(Self::new(leader_epoch, end, before))
    }

    /// Tagged fields with only this value.
    pub fn to_tags(self) -> UnknownTags {
        let mut body = Vec::new();
        body.put_i32(self.leader_epoch);
        body.put_i32(self.end.epoch);
        body.put_i64(self.end.offset);
        for epoch in self.earlier() {
            body.put_i32(epoch);
        }

        let mut tags = UnknownTags::default();
        tags.push(tag::INHERITED, &body);
        tags
    }
}

/// The records that a replica has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holding {
    Log(LogEnd),
    /// A log with this end, which the replica cannot serve now.
    Unserved(LogEnd),
    /// None: all disks work, and none has a usable log.
    Nothing,
    /// The broker cannot tell, because a disk has failed or hangs.
    Unknown,
}

impl Holding {
    /// The end of the log, if there is one.
    pub const fn end(self) -> Option<LogEnd> {
        match self {
            Self::Log(end) | Self::Unserved(end) => Some(end),
            Self::Nothing | Self::Unknown => None,
        }
    }
}

/// The records of each replica, with the leader epoch in which it had no leader. No log grows during such an epoch.
pub type Report = BTreeMap<TopicIdPartition, (LeaderEpoch, Holding)>;

/// Adds a report to tagged fields, unless it is empty.
pub fn attach(tags: &mut UnknownTags, report: &Report) {
    let mut body = Vec::with_capacity(report.len() * ENTRY_BYTES);
    for (id, (leader_epoch, holding)) in report {
        let end = holding.end().unwrap_or(LogEnd { epoch: NONE, offset: 0 });
        body.put_slice(id.topic_id.as_bytes());
        body.put_i32(id.partition);
        body.put_i32(*leader_epoch);
        body.put_u8(match holding {
            Holding::Log(_) => 0,
            Holding::Unserved(_) => 1,
            Holding::Nothing => 2,
            Holding::Unknown => 3,
        });
        body.put_i32(end.epoch);
        body.put_i64(end.offset);
    }

    if !body.is_empty() {
        tags.push(tag::LOG_ENDS, &body);
    }
}

/// The entries of the report in tagged fields.
pub fn reported(
    tags: &UnknownTags,
) -> impl Iterator<Item = (TopicIdPartition, (LeaderEpoch, Holding))> {
    tags.get(tag::LOG_ENDS).unwrap_or_default().chunks_exact(ENTRY_BYTES).map(|mut entry| {
        let topic_id = Uuid::from_bytes(entry.get_u128().to_be_bytes());
        let id = TopicIdPartition { topic_id, partition: entry.get_i32() };
        let leader_epoch = entry.get_i32();
        let kind = entry.get_u8();
        let end = LogEnd { epoch: entry.get_i32(), offset: entry.get_i64() };

        let holding = match kind {
            0 => Holding::Log(end),
            1 => Holding::Unserved(end),
            2 => Holding::Nothing,
            _ => Holding::Unknown,
        };
        (id, (leader_epoch, holding))
    })
}
