//! Turns repeated findings into conditions that begin and end once.

use std::collections::BTreeMap;

use super::{HOUR_MS, MINUTE_MS};
use vltava_protocol::problems::{Code, Problem, Severity};
use vltava_protocol::types::Millis;

/// How long a condition must be absent to end. Each return within an hour makes that six times as long.
const QUIET_MS: Millis = 4_000;
const QUIET_MAX_MS: Millis = 30 * MINUTE_MS;
/// How long a condition must last that an orderly restart of another node causes for a moment.
const PATIENCE_MS: Millis = 15_000;
/// The most conditions that are remembered after their end.
const ENDED_MAX: usize = 1_000;

/// What stays the same while a condition lasts: its code, whether it is a notice, its group, its topic, and its
/// headline without numbers.
type Key = (Code, bool, Option<String>, Option<String>, String);

/// The beginning or the end of a condition.
pub(crate) struct Change {
    pub(crate) problem: Problem,
    /// None at the beginning.
    pub(crate) lasted_ms: Option<Millis>,
}

struct Entry {
    problem: Problem,
    since: Millis,
    absent_since: Option<Millis>,
    quiet_ms: Millis,
    is_raised: bool,
}

#[derive(Default)]
pub(crate) struct Ledger {
    open: BTreeMap<Key, Entry>,
    /// When each has ended, and after how long an absence.
    ended: BTreeMap<Key, (Millis, Millis)>,
}

fn key(problem: &Problem) -> Key {
    let words = problem.headline().split(' ').filter(|word| word.parse::<u64>().is_err());
    // The texts of stores have no fixed form.
    let words = words.filter(|_| problem.code != Code::ObjectStore).collect();
    let topic = problem.topic.as_ref().map(|(topic, _)| topic.clone());
    (problem.code, problem.severity == Severity::Notice, problem.group.clone(), topic, words)
}

impl Ledger {
    /// The number of raised conditions of one kind.
    pub(crate) fn count(&self, code: Code) -> usize {
        self.open.values().filter(|one| one.is_raised && one.problem.code == code).count()
    }

    /// Takes all that is found now.
    pub(crate) fn step(&mut self, found: Vec<Problem>, now: Millis) -> Vec<Change> {
        let mut changes = Vec::new();
        self.ended.retain(|_, (at, _)| now - *at < HOUR_MS);
        for entry in self.open.values_mut() {
            entry.absent_since.get_or_insert(now);
        }
        for problem in found {
            let entry = self.open.entry(key(&problem)).or_insert_with_key(|key| Entry {
                problem: problem.clone(),
                since: now,
                absent_since: None,
                quiet_ms: self.ended.get(key).map_or(QUIET_MS, |(_, ms)| QUIET_MAX_MS.min(6 * ms)),
                is_raised: false,
            });
            entry.absent_since = None;
            let may_pass = matches!(
                problem.code,
                Code::NotLeading | Code::CompactionWaits | Code::HealerStuck
            );
            if !entry.is_raised && (!may_pass || now - entry.since >= PATIENCE_MS) {
                entry.is_raised = true;
                changes.push(Change { problem, lasted_ms: None });
            }
        }
        self.open.retain(|key, entry| {
            let Some(end) = entry.absent_since else { return true };
            if !entry.is_raised || now - end < entry.quiet_ms {
                return entry.is_raised;
            }
            if self.ended.len() < ENDED_MAX {
                self.ended.insert(key.clone(), (now, entry.quiet_ms));
            }
            changes.push(Change {
                problem: entry.problem.clone(),
                lasted_ms: Some(end - entry.since),
            });
            false
        });
        changes
    }
}
