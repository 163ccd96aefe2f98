//! UnregisterController (API 94), version 0. Forgets a controller that is not a voter.

use crate::wire::message::{message, request};

message! {
    /// The UnregisterController request.
    UnregisterControllerRequest (0..=0, flexible 0) {
        controller_id: i32;
    }

    /// The UnregisterController response.
    UnregisterControllerResponse (0..=0, flexible 0) {
        throttle_time_ms: i32;
        error_code: i16;
        error_message: Option<String> = Some(String::new());
    }
}

request!(UnregisterController: UnregisterControllerRequest => UnregisterControllerResponse);
