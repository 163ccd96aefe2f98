//! Streamed replication: the tagged fields that let a follower have many fetches under way.
//!
//! A stream is a fetch session whose leader moves each position past the records that it has sent. So it answers the
//! fetch that the follower would send after writing them. The positions in the requests only confirm what is written.
//! Each request still gets one response, in order. A fetch without the field ends the stream.

use crate::extensions::tag::STREAM;
use crate::types::{LeaderEpoch, Offset};
use crate::wire::messages::fetch::{FetchRequest, PartitionData};

/// The requests that a follower keeps under way. A leader that has more answers the oldest at once.
pub const DEPTH: usize = 24;

/// Makes `request` part of a stream. `unanswered` is the number of earlier requests whose responses
/// have not arrived.
pub fn join(request: &mut FetchRequest, unanswered: u8) {
    request.unknown_tags.push(STREAM, &[unanswered]);
}

/// Reads the count that [`join`] has added. Returns `None` for a request outside a stream.
pub fn unanswered(request: &FetchRequest) -> Option<u8> {
    request.unknown_tags.get(STREAM)?.first().copied()
}

/// The position from which the leader goes on after the records of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sent {
    /// The offset after the records.
    pub end: Offset,
    /// The leader epoch of the last record.
    pub epoch: LeaderEpoch,
}

impl Sent {
    /// The body of a partition's tagged field.
    pub fn encode(self) -> Vec<u8> {
        [&self.end.to_be_bytes()[..], &self.epoch.to_be_bytes()].concat()
    }

    /// The position that a partition of a response names.
    pub fn from_response(partition: &PartitionData) -> Option<Self> {
        let (end, epoch) = partition.unknown_tags.get(STREAM)?.split_first_chunk()?;
        let epoch = LeaderEpoch::from_be_bytes(*epoch.first_chunk()?);
        Some(Self { end: Offset::from_be_bytes(*end), epoch })
    }
}
