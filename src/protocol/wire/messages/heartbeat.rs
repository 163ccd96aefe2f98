//! Heartbeat (API 12), versions 0-4. Keeps a member of a classic group alive.
//!
//! - 3: static members (KIP-345).
//! - 4: compact and tagged (KIP-482).

use crate::wire::message::{message, request};

message! {
    /// The Heartbeat request.
    HeartbeatRequest (0..=4, flexible 4) {
        group_id: String;
        generation_id: i32;
        member_id: String;
        [3..] group_instance_id: Option<String>;
    }

    /// The Heartbeat response.
    HeartbeatResponse (0..=4, flexible 4) {
        [1.., ignorable] throttle_time_ms: i32;
        error_code: i16;
    }
}

request!(Heartbeat: HeartbeatRequest => HeartbeatResponse);
