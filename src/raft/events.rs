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
    /// The first offset.
    pub first: Offset,
    /// The last offset.
    pub last: Offset,
    /// The epoch of the leader that wrote it.
    pub epoch: LeaderEpoch,
    /// When it was written.
    pub timestamp: Millis,
    /// Its size in the log, in bytes.
    pub bytes: usize,
    /// Its records, one per offset; none for a batch of the quorum's own (control records).
    pub records: Vec<MetadataRecord>,
}

/// News of the metadata log, in its order.
#[derive(Clone, Debug)]
pub enum QuorumEvent {
    /// Start over from this state.
    Loaded {
        /// The state, with the offset that it reaches.
        image: Arc<Image>,
        /// How many bytes of the log no snapshot covers.
        log_bytes: u64,
    },
    /// This was committed next.
    Committed(Arc<CommittedBatch>),
    /// This node leads in this epoch. Everything before this offset is committed and was told; the next proposed record
    /// gets it.
    Leading(LeaderEpoch, Offset),
    /// New voters are to be written. The active controller numbers the log, so it says where: see
    /// [`Quorum::write_voters`](crate::Quorum::write_voters).
    VotersDue,
    /// This node leads, and is no voter any more: when its work is finished, another must lead. See
    /// [`Quorum::resign`](crate::Quorum::resign).
    Relieved,
    /// Another node leads, or none is known to.
    Following(Option<NodeId>),
}
