//! DeleteGroups (API 42), versions 0-3. Deletes empty groups (KIP-229).
//!
//! - 2: compact and tagged (KIP-482).
//! - 3: an error message for each group (KIP-1331).

use crate::wire::message::{message, request};

message! {
    /// The DeleteGroups request.
    DeleteGroupsRequest (0..=3, flexible 2) {
        groups_names: Vec<String>;
    }

    /// The DeleteGroups response.
    DeleteGroupsResponse (0..=3, flexible 2) {
        throttle_time_ms: i32;
        results: Vec<DeletableGroupResult>;
    }

    /// One of the `results` of [`DeleteGroupsResponse`].
    DeletableGroupResult {
        group_id: String;
        error_code: i16;
        [3.., ignorable] error_message: Option<String>;
    }
}

request!(DeleteGroups: DeleteGroupsRequest => DeleteGroupsResponse);
