//! BrokerHeartbeat (API 63), versions 0-2. A broker's heartbeat, with its metadata offset (KIP-631).
//!
//! - 1: offline log directories (KIP-858).
//! - 2: cordoned log directories (KIP-1066).

use crate::types::Uuid;
use crate::wire::message::{message, request};

message! {
    /// The BrokerHeartbeat request.
    BrokerHeartbeatRequest (0..=2, flexible 0) {
        broker_id: i32;
        broker_epoch: i64 = -1;
        current_metadata_offset: i64;
        want_fence: bool;
        want_shut_down: bool;
        @0 [1..] offline_log_dirs: Vec<Uuid>;
        @1 [2..] cordoned_log_dirs: Option<Vec<Uuid>>;
    }

    /// The BrokerHeartbeat response.
    BrokerHeartbeatResponse (0..=2, flexible 0) {
        throttle_time_ms: i32;
        error_code: i16;
        is_caught_up: bool;
        is_fenced: bool = true;
        should_shut_down: bool;
    }
}

request!(BrokerHeartbeat: BrokerHeartbeatRequest => BrokerHeartbeatResponse);
