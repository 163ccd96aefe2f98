//! Visits every state of a model, breadth first, so that the history of a finding is a shortest one.
//!
//! Only the states that wait for their turn are in memory. Of the others a hash of 64 bits is kept.

use std::collections::{HashSet, VecDeque};
use std::fmt::{Debug, Display, Write};
use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// One state of a system. States with equal hashes must have equal futures. A broken rule panics, so the assertions of
/// the code under test are rules too.
pub trait Model: Clone + Display + Hash {
    /// One event.
    type Step: Copy + Debug;

    /// All that can happen next.
    fn steps(&self) -> Vec<Self::Step>;

    /// Lets one of the steps happen.
    fn take(&mut self, step: Self::Step);

    /// Asserts the rules that hold in every state.
    fn check(&self);

    /// Whether the last step has passed a bound, for the bounds that [`Model::steps`] cannot foresee.
    fn is_out_of_bounds(&self) -> bool {
        false
    }
}

/// Requires that no history breaks a rule, and prints the number of states.
pub fn holds(name: &str, first: &impl Model) {
    match search(first) {
        Ok(states) => println!("{name}: no finding in {states} states"),
        Err(finding) => panic!("{name}: {finding}"),
    }
}

/// Requires a finding whose rule has these words, prints it, and returns the number of its steps.
pub fn finds(words: &str, first: &impl Model) -> usize {
    let finding = search(first).expect_err("no state breaks a rule");
    assert!(finding.rule.contains(words), "another rule is broken: {finding}");
    println!("{finding}");
    finding.history.len()
}

/// Takes the steps that `choose` picks, until it picks none, and returns the last state. Panics at a finding.
pub fn walk<M: Model>(first: &M, mut choose: impl FnMut(&M) -> Option<M::Step>) -> M {
    let mut state = first.clone();
    let mut steps = Vec::new();
    let outcome = attempt(|| {
        while let Some(step) = choose(&state) {
            steps.push(step);
            state.take(step);
            state.check();
        }
    });
    if let Err(rule) = outcome {
        panic!("{}", Finding::new(rule, first, &steps));
    }
    state
}

/// The number of states, or the first finding.
fn search<M: Model>(first: &M) -> Result<usize, Finding> {
    first.check();
    let mut seen = HashSet::<u64, BuildHasherDefault<Mixer>>::from_iter([fingerprint(first)]);
    // For each state but the first: the number of the state before it, and the step from there.
    let mut origins = vec![None];
    let mut waiting = VecDeque::from([(0, first.clone())]);
    while let Some((number, state)) = waiting.pop_front() {
        for step in state.steps() {
            let outcome = attempt(|| {
                let mut next = state.clone();
                next.take(step);
                if !next.is_out_of_bounds() && seen.insert(fingerprint(&next)) {
                    next.check();
                    waiting.push_back((origins.len(), next));
                    origins.push(Some((number, step)));
                }
            });
            if let Err(rule) = outcome {
                let back = std::iter::successors(Some((number, step)), |(at, _)| origins[*at]);
                let mut steps: Vec<_> = back.map(|(_, step)| step).collect();
                steps.reverse();
                return Err(Finding::new(rule, first, &steps));
            }
        }
    }
    Ok(seen.len())
}

/// Turns a panic into its message.
fn attempt(action: impl FnOnce()) -> Result<(), String> {
    catch_unwind(AssertUnwindSafe(action)).map_err(|panic| match panic.downcast::<String>() {
        Ok(text) => *text,
        Err(other) => (*other.downcast_ref::<&str>().unwrap_or(&"a panic")).to_owned(),
    })
}

/// A broken rule, and the steps that lead there, each with the state after it.
struct Finding {
    rule: String,
    history: Vec<String>,
}

impl Finding {
    fn new<M: Model>(rule: String, first: &M, steps: &[M::Step]) -> Self {
        let mut state = first.clone();
        let line = |step: &M::Step| {
            let mut line = format!("  {:24}", format!("{step:?}"));
            if attempt(|| state.take(*step)).is_ok() {
                let _ = write!(line, " {state}");
            }
            line
        };
        Self { rule, history: steps.iter().map(line).collect() }
    }
}

impl Display for Finding {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{}\n{}", self.rule, self.history.join("\n"))
    }
}

/// The hash of a value, the same in every run.
pub fn fingerprint(value: &impl Hash) -> u64 {
    let mut mixer = Mixer::default();
    value.hash(&mut mixer);
    mixer.finish()
}

/// A hasher that is fast without optimisation, which the standard one is not.
#[derive(Default)]
pub struct Mixer(u64);

impl Hasher for Mixer {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, mut bytes: &[u8]) {
        while let [byte, rest @ ..] = bytes {
            self.write_u64(*byte as u64);
            bytes = rest;
        }
    }

    fn write_u32(&mut self, value: u32) {
        self.write_u64(value as u64);
    }

    fn write_usize(&mut self, value: usize) {
        self.write_u64(value as u64);
    }

    /// One round of SplitMix64.
    fn write_u64(&mut self, value: u64) {
        let mut mixed = (self.0 ^ value).wrapping_add(0x9e37_79b9_7f4a_7c15);
        mixed = (mixed ^ mixed >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        self.0 = mixed ^ mixed >> 31;
    }
}
