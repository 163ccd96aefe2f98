//! The rules of a test cluster and their hits, as files in a directory that all its nodes share.
//!
//! Nodes read the list for each request of a client. So a rule holds from the moment when it is written, also on a node
//! that is paused or starts later. A hit appends one byte to the rule's counter file, and the position of that byte is
//! the hit's number in the whole cluster. No node waits for another, or for a lock that a paused one could hold.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Seek as _, Write as _};
use std::path::{Path, PathBuf};

use super::rule::Rule;
use vltava_protocol::wire::api_key::ApiKey;

/// The most rules at a time.
const RULES_MAX: usize = 256;

/// The rules in one directory.
#[derive(Debug)]
pub struct Rules {
    dir: PathBuf,
}

/// A rule in the answer to `fail`.
#[derive(Debug)]
pub struct Listed {
    /// The number of the rule.
    pub id: u64,
    /// The rule as it was given.
    pub text: String,
    /// The number of requests that it has applied to.
    pub hits: u64,
}

/// A rule with hits left, as one request has found it.
pub(super) struct Hit {
    pub(super) id: u64,
    pub(super) rule: Rule,
    counter: PathBuf,
    /// The id of the newest rule at that time.
    newest: u64,
}

impl Hit {
    /// Whether the rule has not been removed since.
    pub(super) fn has_rule(&self) -> bool {
        self.counter.exists()
    }

    /// Counts the hit. Returns `false` if another request has taken the last hit, or the rule has
    /// just been removed.
    pub(super) fn try_use(&self) -> bool {
        let number = OpenOptions::new().append(true).open(&self.counter).and_then(|mut counter| {
            counter.write_all(b".")?;
            counter.stream_position()
        });
        number.is_ok_and(|number| self.rule.times.is_none_or(|times| number <= times))
    }

    /// Whether a request that this rule has delayed goes on to `other`. A delay with `times` and the next rule for the
    /// same target are a sequence: each is for requests of its own.
    pub(super) fn is_followed_by(&self, other: &Self) -> bool {
        let is_sequence = self.rule.times.is_some()
            && other.id <= self.newest
            && (&self.rule.topic, self.rule.partition) == (&other.rule.topic, other.rule.partition);
        other.id > self.id && !is_sequence
    }
}

impl Rules {
    /// The rules in `dir`, which exists.
    pub fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned() }
    }

    /// Adds a rule, with an id that was never used in this directory.
    pub fn add(&self, id: u64, rule: &Rule) -> io::Result<()> {
        if let Some((_, older)) = self.read_rules().find(|(_, older)| older.hides(rule)) {
            return Err(io::Error::other(format!(
                "the rule would never apply, because '{}' takes its requests; first: fail none",
                older.words.join(" ")
            )));
        }

        let mut rules: Vec<_> = self.read_rules().map(|(id, rule)| (id, rule.words)).collect();
        if rules.len() >= RULES_MAX {
            let why = format!("there are {RULES_MAX} rules already; remove them with: fail none");
            return Err(io::Error::other(why));
        }
        rules.push((id, rule.words.clone()));
        File::create(self.counter(id))?;
        self.store(&rules)
    }

    /// Removes all rules.
    pub fn clear(&self) -> io::Result<()> {
        let mut removed = self.read_rules();
        self.store(&[])?;
        removed.try_for_each(|(id, _)| fs::remove_file(self.counter(id)))
    }

    /// All rules with their hits, the oldest first.
    pub fn list(&self) -> io::Result<Vec<Listed>> {
        self.read_rules()
            .map(|(id, rule)| {
                // Nodes that race for the last hit all append a byte.
                let hits =
                    fs::metadata(self.counter(id))?.len().min(rule.times.unwrap_or(u64::MAX));
                Ok(Listed { id, text: rule.words.join(" "), hits })
            })
            .collect()
    }

    /// The rules for `api` that have hits left, the oldest first.
    pub(super) fn candidates(&self, api: ApiKey) -> impl Iterator<Item = Hit> {
        let rules: Vec<_> = self.read_rules().collect();
        let newest = rules.last().map_or(0, |(id, _)| *id);
        rules.into_iter().filter(move |(_, rule)| rule.api == api).filter_map(move |(id, rule)| {
            let counter = self.counter(id);
            let hits = fs::metadata(&counter).ok()?.len();
            rule.times.is_none_or(|times| hits < times).then_some(Hit { id, rule, counter, newest })
        })
    }

    /// Reads the rules with their ids from the disk, the oldest first.
    fn read_rules(&self) -> impl Iterator<Item = (u64, Rule)> + use<> {
        // The list does not exist before the first rule.
        let bytes = fs::read(self.dir.join("rules")).unwrap_or_default();
        let rules: Vec<(u64, Vec<String>)> = serde_json::from_slice(&bytes).unwrap_or_default();
        rules.into_iter().filter_map(|(id, words)| Some((id, Rule::parse(&words).ok()?)))
    }

    /// Replaces the list of rules atomically.
    fn store(&self, rules: &[(u64, Vec<String>)]) -> io::Result<()> {
        let next = self.dir.join("rules.next");
        fs::write(&next, serde_json::to_vec(rules)?)?;
        fs::rename(next, self.dir.join("rules"))
    }

    fn counter(&self, id: u64) -> PathBuf {
        self.dir.join(format!("hits-{id}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_that_race_for_a_rule_hit_it_as_often_as_it_says() {
        let dir = tempfile::tempdir().expect("a folder");
        let words = ["Produce", "lose", "times=100"].map(str::to_owned);
        let rules = Rules::new(dir.path());
        rules.add(1, &Rule::parse(&words).expect("a rule")).expect("added");
        let node = || {
            (0..100).flat_map(|_| rules.candidates(ApiKey::Produce)).filter(Hit::try_use).count()
        };
        let hits: usize = std::thread::scope(|scope| {
            let nodes: Vec<_> = (0..4).map(|_| scope.spawn(node)).collect();
            nodes.into_iter().map(|node| node.join().expect("it ends")).sum()
        });
        assert_eq!(hits, 100);
        assert_eq!(rules.list().expect("a list")[0].hits, 100);
    }
}
