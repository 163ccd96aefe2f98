//! The events of the committed log for its subscribers, in order. Only values.
//!
//! A subscriber cannot go on after a missed event. So each event is sent until the subscriber takes it, and after a
//! restart the subscriber begins with [`QuorumEvent::Loaded`] again.

use std::sync::Arc;

use vltava_metadata::Image;
use vltava_protocol::types::{LeaderEpoch, Millis, NodeId, Offset};
use vltava_protocol::wire::stored::metadata::MetadataRecord;

/// A record of metadata with the version it is written in.
pub type VersionedRecord = (MetadataRecord, i16);

/// One committed batch of the metadata log.
#[derive(Clone, Debug, PartialEq)]
pub struct CommittedBatch {
    /// The offset of the batch's first record.
    pub first: Offset,
    /// The offset of the batch's last record.
    pub last: Offset,
    /// The epoch of the leader that wrote the batch.
    pub epoch: LeaderEpoch,
    /// When the batch was written, by the leader's wall clock.
    pub timestamp: Millis,
    /// The batch's size in the log, in bytes.
    pub bytes: usize,
    /// The batch's metadata records, one per offset; empty for a control batch.
    pub records: Vec<MetadataRecord>,
}

/// An event of the metadata log. Events arrive in log order.
#[derive(Clone, Debug)]
pub enum QuorumEvent {
    /// The subscriber must start over from this image.
    Loaded {
        /// The metadata image, with the offset that it reaches.
        image: Arc<Image>,
        /// How many bytes of the log no snapshot covers.
        log_bytes: u64,
    },
    /// The next committed batch.
    Committed(Arc<CommittedBatch>),
    /// This node leads in this epoch. Everything before this offset is committed and delivered; the next proposed
    /// record gets this offset.
    Leading(LeaderEpoch, Offset),
    /// New voters must be written. The active controller assigns the offsets, so it chooses where: see
    /// [`Quorum::write_voters`](crate::Quorum::write_voters).
    VotersDue,
    /// This node leads, but was removed from the voters: it must finish its work and resign. See
    /// [`Quorum::resign`](crate::Quorum::resign).
    RemovedFromVoters,
    /// Another node leads, or no leader is known.
    Following(Option<NodeId>),
}
