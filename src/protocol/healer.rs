//! The state of the healer as tools and the console get it. The healer itself is `src/healer`.
//!
//! The request and the response are a tagged field of DescribeQuorum, which every broker forwards and Kafka ignores.

use crate::extensions::tag::HEALER_STATE;
use crate::wire::codec::UnknownTags;

/// The kinds of lines in the healer's status report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A summary of the healer's state.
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

    /// The kind's name on the wire and in JSON.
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
    /// The kind of status line.
    pub kind: Kind,
    /// The reason for the healer's decision, which many lines may share.
    pub reason: String,
    /// The partition, replica move or value that the status line is about.
    pub detail: String,
}

impl Line {
    /// Creates a line of the healer's status report.
    pub fn new(kind: Kind, reason: impl Into<String>, detail: impl Into<String>) -> Self {
        Self { kind, reason: reason.into(), detail: detail.into() }
    }
}

/// The healer's state, for people and for metrics.
#[derive(Clone, Debug, Default)]
pub struct Status {
    /// The state in a sentence, then each decision with its reason.
    pub lines: Vec<Line>,
    /// The moves that this healer has completed.
    pub done: u64,
    /// The replica moves that this healer has cancelled.
    pub cancelled: u64,
}

/// Whether the tagged fields of a request ask for the healer's state.
pub fn is_asked(tags: &UnknownTags) -> bool {
    tags.get(HEALER_STATE).is_some()
}

/// Adds the state to the tagged fields of a response.
pub fn attach(tags: &mut UnknownTags, lines: &[Line]) {
    let rows: Vec<String> = lines
        .iter()
        .map(|line| format!("{}\t{}\t{}", line.kind.name(), line.reason, line.detail))
        .collect();
    tags.push(HEALER_STATE, rows.join("\n").as_bytes());
}

/// Reads the healer's state from the tagged fields of a response. Skips lines of unknown kinds.
pub fn read(tags: &UnknownTags) -> Vec<Line> {
    let Some(body) = tags.get(HEALER_STATE) else {
        return vec![Line::new(
            Kind::State,
            "there is no healer",
            "the active controller has none",
        )];
    };
    String::from_utf8_lossy(body).lines().filter_map(parse_line).collect()
}

/// Parses a line as [`attach`] writes it: the kind, the reason and the detail, with tabs between.
fn parse_line(text: &str) -> Option<Line> {
    let mut parts = text.splitn(3, '\t');
    let name = parts.next()?;
    let kind = Kind::ALL.into_iter().find(|kind| kind.name() == name)?;
    Some(Line::new(kind, parts.next()?, parts.next()?))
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
