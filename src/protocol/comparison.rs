//! The questions and answers by which replicas are compared. They are JSON in a tagged field of DescribeLogDirs.
//!
//! An answer may take hours, so a broker says [`Answer::Pending`] until it has one, and the same question is asked
//! again. Work that nobody asks for any more is given up.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::error::ErrorCode;
use crate::extensions::tag;
use crate::json::{Unreadable, decode, encode};
use crate::types::{NodeId, Offset, PartitionId, TopicId};
use crate::wire::messages::describe_log_dirs::{DescribeLogDirsRequest, DescribeLogDirsResponse};

/// The number of parts into which a digest divides its offsets.
pub const PARTS: usize = 32;

/// A question about one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Question {
    /// The partition's topic.
    pub topic_id: TopicId,
    /// The partition's number.
    pub partition: PartitionId,
    /// The kind of question.
    pub subject: Subject,
}

/// The kinds of questions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Subject {
    /// From a tool: whether the replicas are equal.
    Verdict,
    /// Between brokers: the offsets of the replica.
    Extent,
    /// Between brokers: a digest of the replica's records.
    Digest(Scope),
}

/// The records that a digest covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Scope {
    /// The first offset.
    pub from: Offset,
    /// The offset after the last.
    pub to: Offset,
    /// Records between `to` and this offset matter only if they replace a key. All transactions
    /// before this offset have ended.
    pub stable: Offset,
    /// The high watermark at which all transactions before `stable` have ended.
    pub committed: Offset,
    /// The keys whose last values are compared, or `None` to compare all batches as they are stored.
    pub keys: Option<Keys>,
    /// Whether somebody waits for the result.
    pub is_urgent: bool,
}

/// The last committed values of some keys of a compacted log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Keys {
    /// The keys are divided into this many shares, so that each fits into memory.
    pub shares: u64,
    /// The index of the share that the digest covers.
    pub share: u64,
    /// Whether records without a key count. Compaction removes them.
    pub with_keyless: bool,
}

impl Scope {
    /// The number of offsets in each part.
    pub fn part_len(&self) -> Offset {
        (self.to.saturating_sub(self.from).saturating_sub(1) / PARTS as Offset).max(0) + 1
    }
}

/// The offsets of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    /// The first offset on its disk.
    pub start: Offset,
    /// Its last stable offset.
    pub stable: Offset,
    /// Its high watermark, read after `stable`.
    pub committed: Offset,
    /// The size of its segments.
    pub bytes: u64,
    /// Whether it has been compacted, whatever the topic's policy is now.
    pub was_compacted: bool,
    /// Whether the replica has no recorded reason for its log start offset. Releases up to 0.3.0
    /// do not send this field.
    #[serde(default)]
    pub has_unexplained_start: bool,
}

/// The answer to a [`Question`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// The broker is still computing the answer.
    Pending,
    /// There is no answer now, for this reason.
    Unknown(String),
    /// The replica's offsets.
    Extent(Extent),
    /// A sum of hashes for each of the [`PARTS`].
    Digest(Vec<u64>),
    /// The keys must be divided into more shares.
    TooManyKeys,
    /// The transaction that begins at this offset has not ended in the replica.
    OpenTransaction(Offset),
    /// The replica's batch at this offset is damaged.
    Damaged(Offset),
    /// The replicas on these brokers are equal.
    Equal(Vec<NodeId>),
    /// The replicas differ.
    Different(Difference),
}

/// A difference between replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    pub kind: Kind,
    /// The first offset that differs.
    pub first: Offset,
    /// The last offset that differs.
    pub last: Offset,
    /// The brokers, in groups whose replicas are alike. If only one kind of replica is at fault, it is the first group.
    pub groups: Vec<Vec<NodeId>>,
}

/// The kinds of differences.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// Readers get other records.
    Records,
    /// The first group lacks the marker of a transaction.
    Marker,
    /// The first group has a batch with a wrong checksum.
    Damage,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let groups = Vec::from_iter(self.groups.iter().map(|group| describe_brokers(group)));
        let first = self.first;
        let last = self.last;
        let faulty = groups.first().map_or("", String::as_str);
        match self.kind {
            Kind::Records if first == last => {
                write!(f, "offset {first} differs between {}", groups.join(" and "))
            }
            Kind::Records => {
                write!(f, "offsets from {first} to {last} differ between {}", groups.join(" and "))
            }
            Kind::Marker => write!(f, "the transaction at offset {first} has no end on {faulty}"),
            Kind::Damage => write!(f, "the batch at offset {first} is damaged on {faulty}"),
        }
    }
}

/// Returns a text such as `broker 1` or `brokers 2, 3`.
fn describe_brokers(brokers: &[NodeId]) -> String {
    let ids = Vec::from_iter(brokers.iter().map(NodeId::to_string)).join(", ");
    format!("broker{} {ids}", if brokers.len() == 1 { "" } else { "s" })
}

impl Question {
    /// The request that carries the question. It asks for no log directory.
    pub fn request(&self) -> DescribeLogDirsRequest {
        let mut request = DescribeLogDirsRequest { topics: Some(Vec::new()), ..Default::default() };
        request.unknown_tags.push(tag::COMPARISON, encode(self).as_bytes());
        request
    }

    /// Reads the question from `request`. Returns `None` for an ordinary DescribeLogDirs request.
    pub fn from_request(request: &DescribeLogDirsRequest) -> Result<Option<Self>, Unreadable> {
        request.unknown_tags.get(tag::COMPARISON).map(decode).transpose()
    }
}

impl Answer {
    /// The response that carries the answer.
    pub fn response(&self) -> DescribeLogDirsResponse {
        let mut response = DescribeLogDirsResponse::default();
        response.unknown_tags.push(tag::COMPARISON, encode(self).as_bytes());
        response
    }

    /// Reads the answer from `response`. If there is none, the error says why, as the end of a
    /// sentence about the broker.
    pub fn from_response(response: &DescribeLogDirsResponse) -> Result<Self, String> {
        if let Some(json) = response.unknown_tags.get(tag::COMPARISON) {
            return decode(json).map_err(|why| format!("sends an unreadable answer: {why}"));
        }
        Err(match ErrorCode::from_code(response.error_code) {
            Some(ErrorCode::None) | None => "runs Apache Kafka or an earlier Vltava".to_owned(),
            Some(code) => format!("answers {code}"),
        })
    }
}
