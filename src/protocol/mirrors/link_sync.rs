//! A mirror link copies topics from another cluster. In periodic rounds, its *sync* also copies
//! metadata, of which each kind is a *part*. This has the outcome of the last round, and its text form
//! in responses. Values only.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::types::Millis;

/// A kind of metadata that a link syncs from its source. Each kind succeeds or fails independently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Part {
    /// The offsets of groups.
    Groups,
    /// Schemas with their ids.
    Schemas,
    /// The settings of mirrored topics.
    Settings,
    Acls,
    Quotas,
    Topics,
    /// The fencing of the source after a failover. It is not part of a sync round.
    Fence,
    /// The connections that a source opens to its destination. They are not part of a sync round.
    Offers,
}

impl Part {
    /// All kinds of metadata, in the order in which they are synced: the most urgent first.
    pub const ALL: [Self; 8] = [
        Self::Groups,
        Self::Schemas,
        Self::Settings,
        Self::Acls,
        Self::Quotas,
        Self::Topics,
        Self::Fence,
        Self::Offers,
    ];

    /// The name used in responses and metrics.
    pub const fn name(self) -> &'static str {
        ["groups", "schemas", "settings", "acls", "quotas", "topics", "fence", "offers"]
            [self as usize]
    }
}

/// The result of one sync round for one kind of metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// The wall-clock time at which this metadata sync ended.
    pub at: Millis,
    /// The number of items compared.
    pub seen: u64,
    /// The number of items changed in this cluster.
    pub copied: u64,
    /// The number of items skipped on purpose, such as groups with members in this cluster.
    pub skipped: u64,
    /// The first failure of this metadata sync.
    pub problem: Option<String>,
}

impl Outcome {
    /// Encodes the outcome as text for a response.
    pub fn encode(&self) -> String {
        let problem = self.problem.as_deref().unwrap_or_default();
        format!("{} {} {} {} {problem}", self.at, self.seen, self.copied, self.skipped)
    }

    /// Reads the text of [`Self::encode`].
    pub fn decode(text: &str) -> Option<Self> {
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

/// The state of a link's metadata sync.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SyncStatus {
    /// The principal whose rights the sync uses to write.
    pub owner: String,
    /// The latest sync outcome for each kind of metadata that is enabled and has been synced.
    pub parts: BTreeMap<Part, Outcome>,
}

/// A line for each kind of metadata, with the time of day and the outcome of its last sync.
impl fmt::Display for SyncStatus {
    /// Writes the status for people: the principal with whose rights the sync changes this
    /// cluster's metadata, and then a line for each part, with the time of day of its last round,
    /// its counts, and the failure if there was one.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "The sync writes as {}.", self.owner)?;
        if self.parts.is_empty() {
            writeln!(f, "It has finished no round yet.")?;
        }

        for (part, Outcome { at, seen, copied, skipped, problem }) in &self.parts {
            let name = part.name();
            let second_of_day = at.div_euclid(1_000).rem_euclid(86_400);
            let hour = second_of_day / 3_600;
            let minute = second_of_day / 60 % 60;
            let second = second_of_day % 60;
            write!(f, "{name:<8}  {hour:02}:{minute:02}:{second:02} UTC  ")?;

            match part {
                // `Offers` is the part at a source that opens the connections to the destination.
                // It copies nothing, and uses the same two fields to count the destination's
                // brokers.
                Part::Offers => {
                    write!(f, "{copied} of the destination's {seen} brokers take connections")?
                }
                _ => write!(f, "{seen} compared, {copied} copied, {skipped} skipped")?,
            }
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
    fn an_outcome_round_trips_and_is_readable() {
        let good = Outcome { at: 3_723_000, seen: 3, copied: 2, skipped: 1, problem: None };
        let bad = Outcome { problem: Some("no right".to_owned()), ..good.clone() };
        assert_eq!(Outcome::decode(&good.encode()), Some(good));
        assert_eq!(Outcome::decode(&bad.encode()).as_ref(), Some(&bad));
        let status = SyncStatus { owner: "User:a".into(), parts: [(Part::Acls, bad)].into() };
        let line = "acls      01:02:03 UTC  3 compared, 2 copied, 1 skipped  FAILED: no right\n";
        assert!(status.to_string().ends_with(line), "{status}");
    }
}
