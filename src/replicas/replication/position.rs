//! Where a follower's log stands, and the offsets of its leader. Values only.

use std::sync::Arc;

use bytes::Bytes;

use crate::starts::adopted_start;
use vltava_log::epochs::Epochs;
use vltava_log::removals::Removals;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::tag;
use vltava_protocol::types::{LeaderEpoch, NONE, Offset, TopicIdPartition};
use vltava_protocol::wire::messages::fetch::PartitionData;

/// A partition that another broker leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Followed {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The leader epoch in the metadata.
    pub leader_epoch: LeaderEpoch,
}

/// Where a follower's log begins and ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    /// The log start offset.
    pub start: Offset,
    /// The offset after the last record, which is fetched next.
    pub end: Offset,
    /// The leader epoch of the last record; −1 without records.
    pub epoch: LeaderEpoch,
    /// The high watermark that the follower knows.
    pub high_watermark: Offset,
    /// Whether the log has more records after `end`, some of which may be damaged, or missing since a crash. They are
    /// kept until a leader has answered: this replica may be the only one that has them, and be elected. A segment
    /// repair keeps them permanently.
    pub is_doubtful: bool,
    /// The first of the offsets before `start` whose records are gone without a known reason.
    pub missing_from: Option<Offset>,
}

impl Position {
    /// Whether the log has no records, and begins after records that the leader has. A truncation has left it so, after
    /// the election of a replica that lacked all its records. It must restart where the leader's log begins.
    ///
    /// A log that retention emptied before the leader's does not count: its last epoch is known, and it must keep its
    /// end offset, because the replica may be in sync.
    pub(crate) fn is_apart(&self, leader: &LeaderOffsets) -> bool {
        let is_empty = self.start == self.end && self.epoch == NONE;
        is_empty && (0..self.start).contains(&leader.start)
    }

    /// Whether the leader has a reason for the absence of records that are missing in this log.
    pub(crate) fn learns_reason(&self, leader: &LeaderOffsets) -> bool {
        self.missing_from.is_some_and(|from| adopted_start(leader.start, leader.removals) > from)
    }
}

impl Default for Position {
    fn default() -> Self {
        Self {
            start: 0,
            end: 0,
            epoch: NONE,
            high_watermark: 0,
            is_doubtful: false,
            missing_from: None,
        }
    }
}

/// The offsets that a leader sends along with its records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct LeaderOffsets {
    /// The leader's log start offset.
    pub start: Offset,
    pub high_watermark: Offset,
    /// The offset from which on the leader has all tombstones and markers. Kafka does not tell, and our leaders do only
    /// if the follower lags.
    pub complete_from: Option<Offset>,
    /// The reasons for the leader's start, and how far it has compacted. Leaders from 0.4.0 on send
    /// these with `complete_from`, and whenever their start matters.
    pub removals: Option<Removals>,
}

impl LeaderOffsets {
    pub(super) fn from_response(data: &PartitionData) -> Self {
        let complete_from =
            data.unknown_tags.get(tag::COMPLETE_FROM).and_then(|bytes| bytes.try_into().ok());
        let removals = data.unknown_tags.get(tag::REMOVALS).and_then(Removals::decode);
        Self {
            start: removals.map_or(data.log_start_offset, |removals| removals.start),
            removals,
            high_watermark: data.high_watermark,
            complete_from: complete_from.map(Offset::from_be_bytes),
        }
    }
}

/// The end of an epoch in the leader's log: the logs differ after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EpochEnd {
    pub epoch: LeaderEpoch,
    /// The offset after its last record.
    pub end: Offset,
}

/// The first offset of a leader's log, and the one after its last record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LeaderRange {
    /// The log start offset.
    pub start: Offset,
    /// The log end offset.
    pub end: Offset,
    /// The reasons for the start, from a leader of 0.4.0 or later.
    pub removals: Option<Removals>,
}

/// A partition whose next records the leader has only in remote storage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Moved {
    pub id: TopicIdPartition,
    /// Its topic and its leader epoch.
    pub followed: Followed,
    /// The position of its log.
    pub position: Position,
    /// Its errors since the last success.
    pub errors: u32,
}

/// The state with which a follower's log restarts at the end of a remote segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Beginning {
    /// The leader's log start offset.
    pub log_start: Offset,
    /// The reasons for that start, from a leader of 0.4.0 or later.
    pub removals: Option<Removals>,
    /// The offset after the remote segment.
    pub offset: Offset,
    /// The leader epochs of the records before `offset`.
    pub epochs: Epochs,
    /// The producer state snapshot at `offset`.
    pub producers: Bytes,
}

/// Work on a follower's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Task {
    /// Reports the position.
    Locate,
    /// Appends the leader's batches, and adopts its offsets.
    Append {
        /// The position for which the batches were fetched. At any other, they are not appended.
        after: Position,
        /// The batches, perhaps with the first part of one more.
        records: Bytes,
        leader: LeaderOffsets,
    },
    /// Cuts the log where it differs from the leader's (KIP-595).
    Truncate(EpochEnd),
    /// Moves a log into the leader's range, which does not include its end.
    Realign(LeaderRange),
    /// Empties the log, and continues it after a remote segment.
    Begin {
        /// The log position that the leader's response was for. At any other position the task does nothing.
        after: Position,
        /// The state after the remote segment.
        beginning: Box<Beginning>,
    },
}

impl Task {
    /// Whether the task may move the log's start, or store a reason for it.
    pub(crate) fn deletes(&self) -> bool {
        let Self::Append { after, leader, .. } = self else { return false };
        adopted_start(leader.start, leader.removals) > after.start || after.learns_reason(leader)
    }

    /// Whether the task removes records at the log's end.
    pub(crate) const fn truncates(&self) -> bool {
        match self {
            Self::Locate => false,
            Self::Append { after, .. } => after.is_doubtful,
            Self::Truncate(_) | Self::Realign(_) | Self::Begin { .. } => true,
        }
    }
}

/// A task for the log of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Job {
    pub id: TopicIdPartition,
    /// The leader epoch that the task is for. In any other, it must not change the log.
    pub leader_epoch: LeaderEpoch,
    pub task: Task,
    /// The partition's errors since its last success.
    pub errors: u32,
}

/// The reason why a task was not done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// The replica has this leader epoch by now, or leads itself.
    Outdated(LeaderEpoch),
    /// The log has rejected the task with this error.
    Refused(ErrorCode),
}
