//! OffsetForLeaderEpoch (API 23), versions 2-4. Where a leader epoch ended (KIP-101).
//!
//! - 2: the leader epoch that the client knows (KIP-320).
//! - 3: the id of the replica that asks (KIP-392).
//! - 4: compact and tagged (KIP-482).

use crate::wire::message::{message, request};

message! {
    /// The OffsetForLeaderEpoch request.
    OffsetForLeaderEpochRequest (2..=4, flexible 4) {
        [3.., ignorable] replica_id: i32 = -2;
        topics: Vec<OffsetForLeaderTopic>;
    }

    /// One of the `topics` of [`OffsetForLeaderEpochRequest`].
    OffsetForLeaderTopic {
        topic: String;
        partitions: Vec<OffsetForLeaderPartition>;
    }

    /// One of the `partitions` of [`OffsetForLeaderTopic`].
    OffsetForLeaderPartition {
        partition: i32;
        current_leader_epoch: i32 = -1;
        leader_epoch: i32;
    }

    /// The OffsetForLeaderEpoch response.
    OffsetForLeaderEpochResponse (2..=4, flexible 4) {
        throttle_time_ms: i32;
        topics: Vec<OffsetForLeaderTopicResult>;
    }

    /// One of the `topics` of [`OffsetForLeaderEpochResponse`].
    OffsetForLeaderTopicResult {
        topic: String;
        partitions: Vec<EpochEndOffset>;
    }

    /// One of the `partitions` of [`OffsetForLeaderTopicResult`].
    EpochEndOffset {
        error_code: i16;
        partition: i32;
        leader_epoch: i32 = -1;
        end_offset: i64 = -1;
    }
}

request!(OffsetForLeaderEpoch: OffsetForLeaderEpochRequest => OffsetForLeaderEpochResponse);
