//! ExpireDelegationToken (API 40), versions 1-2. Expires a delegation token, or sets its expiry time (KIP-48).
//!
//! - 2: compact and tagged (KIP-482).

use bytes::Bytes;

use crate::wire::message::{message, request};

message! {
    /// The ExpireDelegationToken request.
    ExpireDelegationTokenRequest (1..=2, flexible 2) {
        hmac: Bytes;
        expiry_time_period_ms: i64;
    }

    /// The ExpireDelegationToken response.
    ExpireDelegationTokenResponse (1..=2, flexible 2) {
        error_code: i16;
        expiry_timestamp_ms: i64;
        throttle_time_ms: i32;
    }
}

request!(ExpireDelegationToken: ExpireDelegationTokenRequest => ExpireDelegationTokenResponse);
