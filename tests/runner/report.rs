//! Shows the progress of a run, each failure as it happens, and at the end the slowest tests and the totals.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::test_case::{Outcome, Test};

/// The time between two lines of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(15);
/// How many of the slowest tests are named.
const SLOWEST: usize = 10;

pub(crate) struct Report {
    /// The names of the tests. The other fields have positions in this list.
    names: Vec<String>,
    running: BTreeMap<usize, Instant>,
    ended: Vec<(Duration, usize)>,
    failed: Vec<usize>,
    began: Instant,
    shown_at: Instant,
}

impl Report {
    pub(crate) fn new(tests: &[Test<'_>]) -> Self {
        println!("Running {} tests.", tests.len());
        Self {
            names: tests.iter().map(Test::full_name).collect(),
            running: BTreeMap::new(),
            ended: Vec::new(),
            failed: Vec::new(),
            began: Instant::now(),
            shown_at: Instant::now(),
        }
    }

    pub(crate) fn note_start(&mut self, at: usize) {
        self.running.insert(at, Instant::now());
    }

    pub(crate) fn note_end(&mut self, at: usize, outcome: &Outcome) {
        self.running.remove(&at);
        self.ended.push((outcome.took, at));

        if outcome.has_passed {
            // A test that passes may still have something to say, such as a seed to remember.
            for note in outcome.output.lines().filter_map(|line| line.split_once("note: ")) {
                println!("note: {}", note.1);
            }
        } else {
            self.failed.push(at);
            println!("\nFAILED {}\n{}", self.names[at], outcome.output);
        }
    }

    /// Prints a line if one is due. It names the test that has been running longest, which shows one that hangs.
    pub(crate) fn show_progress(&mut self) {
        if self.shown_at.elapsed() < PROGRESS_INTERVAL {
            return;
        }
        let Some((&oldest, since)) = self.running.iter().min_by_key(|(_, since)| **since) else {
            return;
        };
        self.shown_at = Instant::now();
        println!(
            "{:>5}  {} of {} done, {} failed. Running for {} s: {}",
            clock(self.began.elapsed()),
            self.ended.len(),
            self.names.len(),
            self.failed.len(),
            since.elapsed().as_secs(),
            self.names[oldest],
        );
    }

    /// Prints the summary, and returns whether all tests have passed.
    pub(crate) fn finish(mut self, left_out: usize, ignored: usize) -> bool {
        self.ended.sort_unstable_by_key(|&(took, _)| Reverse(took));
        println!("\nThe slowest tests:");
        for &(took, at) in self.ended.iter().take(SLOWEST) {
            println!("{:>7.1} s  {}", took.as_secs_f64(), self.names[at]);
        }

        if !self.failed.is_empty() {
            println!("\nThese have failed. 'scripts/test NAME' runs one again:");
            for &at in &self.failed {
                println!("  {}", self.names[at]);
            }
        }

        let failed = self.failed.len();
        let passed = self.ended.len() - failed;
        let took = clock(self.began.elapsed());
        println!(
            "\n{passed} passed, {failed} failed, {left_out} left out, {ignored} ignored, in {took}."
        );
        passed == self.names.len()
    }
}

/// Minutes and seconds: `3:07`.
fn clock(time: Duration) -> String {
    format!("{}:{:02}", time.as_secs() / 60, time.as_secs() % 60)
}
