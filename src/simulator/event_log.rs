//! The log of one run: its steps and its findings, with their simulated times. Shared by everything in the run, and by
//! the thread that waits for it.

use std::cell::RefCell;
use std::fmt::Display;
use std::io::{self, Write};
use std::panic;
use std::sync::{Arc, Once};

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::counts::{Counts, Event};

/// The most invariant violations that one run records: the first ones are the most informative.
const FINDINGS_MAX: usize = 10;
/// The most log lines about the simulation's steps that are kept.
const NOTES_MAX: usize = 2_000;

#[derive(Default)]
struct State {
    began: Option<Instant>,
    notes: Vec<String>,
    findings: Vec<String>,
    counts: Counts,
    /// How often the nodes were checked, which shows that simulated time advances.
    checks: u64,
    /// Whether each line is also printed at once.
    is_loud: bool,
}

impl State {
    fn dated(&self, text: &dyn Display) -> String {
        let elapsed = self.began.map(|began| began.elapsed().as_millis()).unwrap_or_default();
        format!("{:>4}.{:03} {text}", elapsed / 1000, elapsed % 1000)
    }
}

/// The log of one run. Clones share its contents.
#[derive(Clone, Default)]
pub(super) struct EventLog {
    state: Arc<Mutex<State>>,
    /// The text before each line of this handle, which names one of several clusters.
    prefix: &'static str,
}

thread_local! {
    /// The event log of the run in this thread. A panic is recorded there as a finding.
    static HERE: RefCell<Option<EventLog>> = const { RefCell::new(None) };
}

impl EventLog {
    /// An event log that prints each note at once if `is_loud` is set.
    pub(super) fn new(is_loud: bool) -> Self {
        Self { state: Arc::new(Mutex::new(State { is_loud, ..State::default() })), prefix: "" }
    }

    /// A handle to the same log for one of several clusters, whose lines begin with `prefix`.
    pub(super) fn with_prefix(&self, prefix: &'static str) -> Self {
        Self { state: self.state.clone(), prefix }
    }

    /// Begins to count the time, and takes the panics of this thread as findings.
    pub(super) fn begin(&self) {
        static ONCE: Once = Once::new();
        ONCE.call_once(|| {
            let previous_hook = panic::take_hook();
            panic::set_hook(Box::new(move |info| {
                let here = HERE.try_with(|here| here.borrow().clone()).ok().flatten();
                match here {
                    Some(event_log) => event_log.report_violation(format!("a panic: {info}")),
                    None => previous_hook(info),
                }
            }));
        });
        HERE.set(Some(self.clone()));
        self.state.lock().began = Some(Instant::now());
    }

    /// Notes a step.
    pub(super) fn note(&self, text: impl Display) {
        let mut state = self.state.lock();
        let line = state.dated(&format!("{}{text}", self.prefix));
        if state.is_loud {
            print(&line);
        }
        if state.notes.len() < NOTES_MAX {
            state.notes.push(line);
        }
    }

    /// Notes a violated invariant.
    pub(super) fn report_violation(&self, text: impl Display) {
        let mut state = self.state.lock();
        let line = state.dated(&format!("{}{text}", self.prefix));
        if state.findings.len() < FINDINGS_MAX && !state.findings.contains(&line) {
            if state.is_loud {
                print(&format!("{line}  <-- FINDING"));
            }
            state.findings.push(line);
        }
    }

    /// Counts an event so many times.
    pub(super) fn count(&self, event: Event, times: usize) {
        self.state.lock().counts.count(event, times as u64);
    }

    /// Counts an event once if it `has_happened`.
    pub(super) fn count_if(&self, event: Event, has_happened: bool) {
        self.count(event, usize::from(has_happened));
    }

    /// The events so far.
    pub(super) fn counts(&self) -> Counts {
        self.state.lock().counts.clone()
    }

    /// Counts a check of the nodes, which shows that simulated time advances.
    pub(super) fn count_check(&self) {
        self.state.lock().checks += 1;
    }

    /// How often the nodes were checked; it grows as long as simulated time advances.
    pub(super) fn checks(&self) -> u64 {
        self.state.lock().checks
    }

    /// Whether an invariant violation or a panic was recorded.
    pub(super) fn has_findings(&self) -> bool {
        !self.state.lock().findings.is_empty()
    }

    /// The recorded invariant violations, and the log lines about the simulation's steps.
    pub(super) fn read(&self) -> (Vec<String>, Vec<String>) {
        let state = self.state.lock();
        (state.findings.clone(), state.notes.clone())
    }
}

/// Prints a line, and ignores a closed pipe. A panic here would be recorded as a finding, and so
/// would wait for the lock that the caller holds.
fn print(line: &str) {
    let _ = writeln!(io::stderr(), "{line}");
}
