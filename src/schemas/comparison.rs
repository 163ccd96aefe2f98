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

struct State {
    pair: Pair,
    /// The reasons why this pair of types is incompatible. Empty while it is assumed compatible.
    reasons: Vec<Reason>,
    /// The type pairs whose verdicts assumed that this pair is compatible.
    users: Vec<usize>,
    is_queued: bool,
}

#[derive(Default)]
pub(super) struct Comparison {
    states: Vec<State>,
    numbers: HashMap<Pair, usize>,
    /// The type pairs to judge. New ones go first, so a pair is judged again only when many nested pairs are known.
    queue: VecDeque<usize>,
    current: usize,
    reasons: Vec<Reason>,
    work: usize,
}

impl Comparison {
    /// Compares the two root types and all pairs that `rule` asks about. `explain` turns the findings into messages.
    pub(super) fn run(
        (reader, writer): (usize, usize),
        rule: impl Fn(Pair, &mut Self),
        explain: impl Fn(Finding) -> Incompatibility,
    ) -> Vec<Incompatibility> {
        let mut this = Self::default();
        this.number(Pair { reader, writer, is_swapped: false });
        while let Some(number) = this.queue.pop_front() {
            this.current = number;
            this.states[number].is_queued = false;
            rule(this.states[number].pair, &mut this);
            if !this.spend(1) {
                let message = "{errorType:'COMPARISON_TOO_COMPLEX', description:'The schemas have too many \
                    combinations of types to be compared. Use smaller unions, or register under the level NONE'}";
                return vec![Incompatibility::new("COMPARISON_TOO_COMPLEX", "", message)];
            }
            if !this.reasons.is_empty() {
                this.states[number].reasons = std::mem::take(&mut this.reasons);
                for user in std::mem::take(&mut this.states[number].users) {
                    if !std::mem::replace(&mut this.states[user].is_queued, true) {
                        this.queue.push_back(user);
                    }
                }
            }
        }
        this.findings().into_iter().map(explain).collect()
    }

    /// Charges the work budget. After `false` the verdict is fixed, and a rule should end its loops.
    pub(super) fn spend(&mut self, work: usize) -> bool {
        self.work = self.work.saturating_add(work);
        self.work <= WORK_MAX
    }

    /// Charges the work budget for the look-up of a name.
    pub(super) fn spend_on(&mut self, name: &str) {
        self.spend(1 + name.len() / 32);
    }

    fn number(&mut self, pair: Pair) -> usize {
        *self.numbers.entry(pair).or_insert_with(|| {
            self.work = self.work.saturating_add(PAIR_WORK);
            self.queue.push_front(self.states.len());
            self.states.push(State { pair, reasons: vec![], users: vec![], is_queued: true });
            self.states.len() - 1
        })
    }

    /// The number of the pair of types, if it is known to be incompatible.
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

    pub(super) fn fits(&mut self, pair: Pair) -> bool {
        self.failure(pair).is_none()
    }

    /// The position of the first compatible pair. If the first pair fails, all the others are compared at once.
    pub(super) fn first_fit(&mut self, pairs: impl Iterator<Item = Pair>) -> Option<usize> {
        let mut found = None;
        for (position, pair) in pairs.enumerate() {
            if self.fits(pair) && *found.get_or_insert(position) == 0 {
                break;
            }
        }
        found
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

    /// The incompatibilities reachable from the roots. A pair that is used in several places is explained at the first.
    fn findings(&self) -> Vec<Finding> {
        let mut found = Vec::new();
        let mut path = String::new();
        let mut seen = HashSet::from([0]);
        let mut stack = vec![(self.states[0].reasons.iter(), 0)];
        while let Some((reasons, length)) = stack.last_mut() {
            path.truncate(*length);
            match reasons.next() {
                _ if found.len() == FINDINGS_MAX => break,
                None => _ = stack.pop(),
                Some(Reason::Own(Finding { kind, path: last, detail })) => {
                    let path = [short(&path), last].concat();
                    found.push(Finding { kind, path, detail: detail.clone() });
                }
                Some(Reason::Inner(step, number)) => {
                    if seen.insert(*number) {
                        path.push_str(step);
                        stack.push((self.states[*number].reasons.iter(), path.len()));
                    }
                }
            }
        }
        found
    }
}
