//! The errors of a consumer that polling again does not fix.

use std::fmt;

use crate::ClientError;
use vltava_protocol::types::TopicPartition;

/// A consumer error that polling again does not fix.
#[derive(Debug)]
pub enum ConsumerError {
    /// A request has failed.
    Client(ClientError),
    /// A position is outside of its log, and `auto.offset.reset` is `none`.
    OutOfRange(String),
    /// A log was truncated below a position, and `auto.offset.reset` is `none`.
    Truncated(String),
    /// The group has no offset for this partition, and `auto.offset.reset` is `none`.
    NoOffset(TopicPartition),
    /// No topic can have this name.
    InvalidTopic(String),
    /// The topic pattern is invalid, or too slow to match.
    Pattern(String),
}

impl From<ClientError> for ConsumerError {
    fn from(error: ClientError) -> Self {
        Self::Client(error)
    }
}

impl fmt::Display for ConsumerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Client(error) => error.fmt(f),
            Self::OutOfRange(why) | Self::Truncated(why) | Self::Pattern(why) => f.write_str(why),
            Self::NoOffset(place) => {
                write!(f, "Undefined offset with no reset policy for partitions: [{place}]")
            }
            Self::InvalidTopic(topic) => write!(f, "Invalid topics: [{topic}]"),
        }
    }
}
