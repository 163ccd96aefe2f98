//! What the search of all states needs of a follower. It is in the controller's tests.

use super::follower_log::truncation;
use super::position::EpochEnd;
pub use vltava_log::epochs::Epochs;
use vltava_protocol::types::{LeaderEpoch, Offset};

/// The end of a follower's log after its leader has answered that the logs differ after this end of an epoch.
pub fn truncated(epochs: &Epochs, log_end: Offset, (epoch, end): (LeaderEpoch, Offset)) -> Offset {
    truncation(epochs, log_end, EpochEnd { epoch, end })
}
