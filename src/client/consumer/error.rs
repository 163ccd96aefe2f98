//! The errors of a consumer that polling again does not fix.

use crate::ClientError;
use vltava_protocol::types::TopicPartition;

/// A consumer error that polling again does not fix.
#[derive(Debug, thiserror::Error)]
pub enum ConsumerError {
    /// A request has failed.
    #[error("{0}")]
    Client(#[from] ClientError),
    /// A position is outside of its log, and `auto.offset.reset` is `none`.
    #[error("{0}")]
    OutOfRange(String),
    /// A log was truncated below a position, and `auto.offset.reset` is `none`.
    #[error("{0}")]
    Truncated(String),
    /// The group has no offset for this partition, and `auto.offset.reset` is `none`.
    #[error("auto.offset.reset is none, and nothing is committed for [{0}]")]
    NoOffset(TopicPartition),
    /// No topic can have this name.
    #[error("Invalid topics: [{0}]")]
    InvalidTopic(String),
    /// The topic pattern is invalid, or too slow to match.
    #[error("{0}")]
    Pattern(String),
}
