//! The outcome of the last round of a link's copier, and its text in responses. Values only.

use std::collections::BTreeMap;
use std::fmt;

use vltava_protocol::types::Millis;

/// A kind of things that the copier brings over. Each succeeds or fails alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// The offsets of groups.
    Groups,
    /// Schemas with their ids.
    Schemas,
    /// The settings of mirrored topics.
    Settings,
    /// ACLs.
    Acls,
    /// Quotas.
    Quotas,
    /// New topics.
    Topics,
}

impl Part {
    /// All, in the order of a round: the most urgent first.
    pub const ALL: [Self; 6] =
        [Self::Groups, Self::Schemas, Self::Settings, Self::Acls, Self::Quotas, Self::Topics];

    /// The name in texts and metrics.
    pub const fn name(self) -> &'static str {
        ["groups", "schemas", "settings", "acls", "quotas", "topics"][self as usize]
    }
}

/// One round of one part.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// Its end, by the wall clock.
    pub at: Millis,
    /// The things that it has compared.
    pub seen: u64,
    /// Those that it has changed here.
    pub copied: u64,
    /// Those that it has left alone on purpose, such as groups with members here.
    pub skipped: u64,
    /// Its first failure.
    pub problem: Option<String>,
}

impl Outcome {
    /// The text in a response.
    pub fn encode(&self) -> String {
        let problem = self.problem.as_deref().unwrap_or_default();
        format!("{} {} {} {} {problem}", self.at, self.seen, self.copied, self.skipped)
    }

    pub(super) fn decode(text: &str) -> Option<Self> {
        let mut words = text.splitn(5, ' ');
        Some(Self {
            at: words.next()?.parse().ok()?,
            seen: words.next()?.parse().ok()?,
            copied: words.next()?.parse().ok()?,
            skipped: words.next()?.parse().ok()?,
            problem: words.next().filter(|text| !text.is_empty()).map(str::to_owned),
        })
    }
}

/// The state of a link's copier.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopierStatus {
    /// The principal with whose rights it writes.
    pub owner: String,
    /// The last round of each part that is switched on and has had one.
    pub parts: BTreeMap<Part, Outcome>,
}

impl fmt::Display for CopierStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "The copier writes as {}.", self.owner)?;
        if self.parts.is_empty() {
            writeln!(f, "It has finished no round yet.")?;
        }
        for (part, Outcome { at, seen, copied, skipped, problem }) in &self.parts {
            let (name, second) = (part.name(), at.div_euclid(1_000).rem_euclid(86_400));
            let (hour, minute, second) = (second / 3_600, second / 60 % 60, second % 60);
            write!(f, "{name:<8}  {hour:02}:{minute:02}:{second:02} UTC  ")?;
            write!(f, "{seen} compared, {copied} copied, {skipped} skipped")?;
            match problem {
                Some(problem) => writeln!(f, "  FAILED: {problem}")?,
                None => writeln!(f)?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outcome_survives_its_text_and_reads_well() {
        let good = Outcome { at: 3_723_000, seen: 3, copied: 2, skipped: 1, problem: None };
        let bad = Outcome { problem: Some("no right".to_owned()), ..good.clone() };
        assert_eq!(Outcome::decode(&good.encode()), Some(good));
        assert_eq!(Outcome::decode(&bad.encode()).as_ref(), Some(&bad));
        let status = CopierStatus { owner: "User:a".into(), parts: [(Part::Acls, bad)].into() };
        let line = "acls      01:02:03 UTC  3 compared, 2 copied, 1 skipped  FAILED: no right\n";
        assert!(status.to_string().ends_with(line), "{status}");
    }
}
