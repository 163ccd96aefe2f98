//! Asks the active controller for the state of its healer.
//!
//! The request and the response are a tagged field of DescribeQuorum, which every broker forwards and Kafka ignores.

use crate::{ClientError, Cluster};
use vltava_protocol::types::METADATA_TOPIC;
use vltava_protocol::wire::codec::UnknownTags;
use vltava_protocol::wire::messages::describe_quorum::{
    DescribeQuorumRequest, PartitionData, TopicData,
};

/// The number of the tagged field.
const TAG: u32 = 30_305;

/// The kinds of lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The state as a whole.
    State,
    /// A reason why the healer starts no move.
    Waits,
    /// A problem that needs an operator.
    Stuck,
    /// A move that is under way.
    Moves,
    /// A move that the healer would make if it were set to `on`.
    Suggests,
    /// A past event.
    Did,
}

impl Kind {
    const ALL: [Self; 6] =
        [Self::State, Self::Waits, Self::Stuck, Self::Moves, Self::Suggests, Self::Did];

    /// Its name on the wire and in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::State => "state",
            Self::Waits => "waits",
            Self::Stuck => "stuck",
            Self::Moves => "moves",
            Self::Suggests => "suggests",
            Self::Did => "did",
        }
    }
}

/// A decision of the healer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// Its kind.
    pub kind: Kind,
    /// Its reason, which many lines may share.
    pub reason: String,
    /// The partition, the move or the value.
    pub detail: String,
}

impl Line {
    /// A line of these parts.
    pub fn new(kind: Kind, reason: impl Into<String>, detail: impl Into<String>) -> Self {
        Self { kind, reason: reason.into(), detail: detail.into() }
    }
}

/// Whether the tagged fields of a request ask for the healer's state.
pub fn is_asked(tags: &UnknownTags) -> bool {
    tags.iter().any(|(tag, _)| tag == TAG)
}

/// Adds the state to the tagged fields of a response.
pub fn attach(tags: &mut UnknownTags, lines: &[Line]) {
    let text = |line: &Line| format!("{}\t{}\t{}", line.kind.name(), line.reason, line.detail);
    tags.push(TAG, lines.iter().map(text).collect::<Vec<_>>().join("\n").as_bytes());
}

fn read(tags: &UnknownTags) -> Vec<Line> {
    let Some((_, body)) = tags.iter().find(|(tag, _)| *tag == TAG) else {
        return vec![Line::new(
            Kind::State,
            "there is no healer",
            "the active controller has none",
        )];
    };
    let line = |text: &str| {
        let mut parts = text.splitn(3, '\t');
        let name = parts.next()?;
        let kind = Kind::ALL.into_iter().find(|kind| kind.name() == name)?;
        Some(Line::new(kind, parts.next()?, parts.next()?))
    };
    String::from_utf8_lossy(body).lines().filter_map(line).collect()
}

/// The state of the healer, for a user who may describe the cluster.
pub async fn ask(cluster: &mut Cluster) -> Result<Vec<Line>, ClientError> {
    let topic = TopicData {
        topic_name: METADATA_TOPIC.to_owned(),
        partitions: vec![PartitionData::default()],
        ..Default::default()
    };
    let mut request = DescribeQuorumRequest { topics: vec![topic], ..Default::default() };
    request.unknown_tags.push(TAG, &[]);
    let answer = cluster.ask(&request).await?;
    ClientError::check(answer.error_code, answer.error_message.clone())?;
    for partition in answer.topics.iter().flat_map(|topic| &topic.partitions) {
        ClientError::check(partition.error_code, partition.error_message.clone())?;
    }
    Ok(read(&answer.unknown_tags))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_survive_the_tagged_field() {
        let mut tags = UnknownTags::default();
        assert_eq!(read(&tags)[0].reason, "there is no healer");
        let lines = Kind::ALL.map(|kind| Line::new(kind, "broker 3 is gone", ""));
        attach(&mut tags, &lines);
        assert!(is_asked(&tags));
        assert_eq!(read(&tags), lines);
    }
}
