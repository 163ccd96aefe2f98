//! Compares two graphs of types without recursion. Avro and JSON Schema bring the rule for one pair of types.
//!
//! Every pair is assumed compatible until its rule finds a reason against that. Then the pairs that relied on it are
//! judged again. So cycles need no special care, and a long chain of types needs no stack. A rule must be monotonic: it
//! may not drop its last reason because another pair has failed.

use std::collections::{HashMap, HashSet, VecDeque};

use crate::Incompatibility;
use crate::mismatch::short;

/// The work limit: a look-up costs 1, and a new pair `PAIR_WORK`. This bounds both time and memory.
const WORK_MAX: usize = 4_000_000;
const PAIR_WORK: usize = 12;
const FINDINGS_MAX: usize = 100;

/// A type of the reader's schema and one of the writer's, by their indexes in those schemas.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Pair {
    pub(super) reader: usize,
    pub(super) writer: usize,
    /// Whether reader and writer have changed roles, as they do below JSON Schema's `not`.
    pub(super) is_swapped: bool,
}

/// A reason why a pair of types is incompatible.
pub(super) struct Finding {
    pub(super) kind: &'static str,
    /// The path within the schema: empty, or segments that each begin with `/`.
    pub(super) path: String,
    pub(super) detail: String,
}

enum Reason {
    Own(Finding),
    /// The nested pair of types with this number, at this path, is incompatible.
    Inner(String, usize),
}

/// The verdict on one pair of types so far.
struct State {
    pair: Pair,
    /// The reasons why this pair of types is incompatible. Empty while it is assumed compatible.
    reasons: Vec<Reason>,
    /// The type pairs whose verdicts assumed that this pair is compatible.
    users: Vec<usize>,
    is_queued: bool,
}

/// A comparison in progress. Pairs are numbered by their index in `states`.
#[derive(Default)]
pub(super) struct Comparison {
    states: Vec<State>,
    numbers: HashMap<Pair, usize>,
    /// The type pairs to judge. New ones go first, so a pair is judged again only when many nested pairs are known.
    queue: VecDeque<usize>,
    /// The number of the pair that the rule is judging.
    current: usize,
    /// The reasons that the rule has found against that pair so far.
    reasons: Vec<Reason>,
    work: usize,
}

impl Comparison {
    /// Compares the root types `reader` and `writer`, and all pairs that `rule` asks about.
    /// `explain` turns the findings into messages. The result is empty if the types are compatible.
    pub(super) fn run(
        reader: usize,
        writer: usize,
        rule: impl Fn(Pair, &mut Self),
        explain: impl Fn(Finding) -> Incompatibility,
    ) -> Vec<Incompatibility> {
        let mut comparison = Self::default();
        comparison.number(Pair { reader, writer, is_swapped: false });
        while let Some(number) = comparison.queue.pop_front() {
            comparison.current = number;
            comparison.states[number].is_queued = false;
            rule(comparison.states[number].pair, &mut comparison);
            if !comparison.spend(1) {
                let message = "{errorType:'COMPARISON_TOO_COMPLEX', description:'The schemas have too many \
                    combinations of types to be compared. Use smaller unions, or register under the level NONE'}";
                return vec![Incompatibility::new("COMPARISON_TOO_COMPLEX", "", message)];
            }
            if !comparison.reasons.is_empty() {
                comparison.reject_current();
            }
        }
        comparison.findings().into_iter().map(explain).collect()
    }

    /// Stores the reasons against the current pair, and queues the pairs that relied on it again.
    fn reject_current(&mut self) {
        let state = &mut self.states[self.current];
        state.reasons = std::mem::take(&mut self.reasons);
        for user in std::mem::take(&mut state.users) {
            if !self.states[user].is_queued {
                self.states[user].is_queued = true;
                self.queue.push_back(user);
            }
        }
    }

    /// Charges the work budget. After `false` the verdict is fixed, and a rule should end its loops.
    pub(super) fn spend(&mut self, work: usize) -> bool {
        self.work = self.work.saturating_add(work);
        self.work <= WORK_MAX
    }

    /// Charges the work budget for the look-up of a name.
    pub(super) fn spend_on_name(&mut self, name: &str) {
        self.spend(1 + name.len() / 32);
    }

    /// Returns the number of `pair`. A new pair is queued for judgement.
    fn number(&mut self, pair: Pair) -> usize {
        *self.numbers.entry(pair).or_insert_with(|| {
            self.work = self.work.saturating_add(PAIR_WORK);
            self.queue.push_front(self.states.len());
            self.states.push(State { pair, reasons: vec![], users: vec![], is_queued: true });
            self.states.len() - 1
        })
    }

    /// Returns the number of `pair` if it is known to be incompatible. Otherwise notes that the
    /// current pair relies on it.
    fn failure(&mut self, pair: Pair) -> Option<usize> {
        if !self.spend(1) {
            return None;
        }
        let number = self.number(pair);
        let state = &mut self.states[number];
        if state.reasons.is_empty() && state.users.last() != Some(&self.current) {
            state.users.push(self.current);
        }
        (!state.reasons.is_empty()).then_some(number)
    }

    /// Whether `pair` is compatible, as far as is known yet.
    pub(super) fn fits(&mut self, pair: Pair) -> bool {
        self.failure(pair).is_none()
    }

    /// Returns the position of the first compatible pair. If the very first pair fails, all the
    /// others are looked at, so that they are judged together and not in one round each.
    pub(super) fn first_fit(&mut self, pairs: impl Iterator<Item = Pair>) -> Option<usize> {
        let mut first = None;
        for (position, pair) in pairs.enumerate() {
            if self.fits(pair) && *first.get_or_insert(position) == 0 {
                break;
            }
        }
        first
    }

    /// Makes the current pair's compatibility depend on `pair`. Returns whether `pair` is compatible.
    pub(super) fn require(&mut self, pair: Pair, path: impl FnOnce() -> String) -> bool {
        let Some(number) = self.failure(pair) else { return true };
        let path = path();
        self.spend(2 + path.len() / 8);
        self.reasons.push(Reason::Inner(path, number));
        false
    }

    /// Marks the current pair of types as incompatible.
    pub(super) fn refuse(&mut self, kind: &'static str, path: &str, detail: &str) {
        let path = short(path).to_owned();
        let detail = short(detail).to_owned();
        if self.spend(4 + (path.len() + detail.len()) / 8) {
            self.reasons.push(Reason::Own(Finding { kind, path, detail }));
        }
    }

    /// Collects the findings that are reachable from the root pair, depth first, with their full
    /// paths. A pair of types is incompatible for reasons of two kinds: a finding about the pair
    /// itself (`Own`), or a nested pair that is incompatible (`Inner`), which the walk then enters.
    /// A pair that is used in several places is explained only at the first.
    fn findings(&self) -> Vec<Finding> {
        let mut findings = Vec::new();
        let mut path = String::new();
        // The root pair has the number 0.
        let mut seen = HashSet::from([0]);
        // Each entry has a pair's remaining reasons, and the length of the path that leads to the
        // pair.
        let mut stack = vec![(self.states[0].reasons.iter(), 0)];
        while let Some((reasons, path_length)) = stack.last_mut() {
            path.truncate(*path_length);
            if findings.len() == FINDINGS_MAX {
                break;
            }
            match reasons.next() {
                None => {
                    stack.pop();
                }
                Some(Reason::Own(Finding { kind, path: path_in_pair, detail })) => {
                    let path = [short(&path), path_in_pair].concat();
                    findings.push(Finding { kind, path, detail: detail.clone() });
                }
                Some(Reason::Inner(step, number)) => {
                    if seen.insert(*number) {
                        path.push_str(step);
                        stack.push((self.states[*number].reasons.iter(), path.len()));
                    }
                }
            }
        }
        findings
    }
}
