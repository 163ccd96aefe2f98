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
struct Pages {
    began: Option<Instant>,
    notes: Vec<String>,
    findings: Vec<String>,
    counts: Counts,
    /// How often the nodes were checked, which shows that simulated time advances.
    looks: u64,
    is_loud: bool,
}

impl Pages {
    fn dated(&self, text: &dyn Display) -> String {
        let elapsed = self.began.map(|began| began.elapsed().as_millis()).unwrap_or_default();
        format!("{:>4}.{:03} {text}", elapsed / 1000, elapsed % 1000)
    }
}

/// The log of one run. Clones share it, and each has its own prefix for its lines.
#[derive(Clone, Default)]
pub(super) struct EventLog(Arc<Mutex<Pages>>, &'static str);

thread_local! {
    /// The event log of the run in this thread. A panic is recorded there as a finding.
    static HERE: RefCell<Option<EventLog>> = const { RefCell::new(None) };
}

impl EventLog {
    /// An event log that prints each note at once if `is_loud` is set.
    pub(super) fn new(is_loud: bool) -> Self {
        Self(Arc::new(Mutex::new(Pages { is_loud, ..Pages::default() })), "")
    }

    /// A handle to the same log for one of several clusters, whose lines begin with `prefix`.
    pub(super) fn with_prefix(&self, prefix: &'static str) -> Self {
        Self(self.0.clone(), prefix)
    }

    /// Begins to count the time, and takes the panics of this thread as findings.
    pub(super) fn begin(&self) {
        static ONCE: Once = Once::new();
        ONCE.call_once(|| {
            let usual = panic::take_hook();
            panic::set_hook(Box::new(move |info| {
                let here = HERE.try_with(|here| here.borrow().clone()).ok().flatten();
                match here {
                    Some(event_log) => event_log.find(format!("a panic: {info}")),
                    None => usual(info),
                }
            }));
        });
        HERE.set(Some(self.clone()));
        self.0.lock().began = Some(Instant::now());
    }

    /// Notes a step.
    pub(super) fn note(&self, text: impl Display) {
        let mut pages = self.0.lock();
        let line = pages.dated(&format!("{}{text}", self.1));
        if pages.is_loud {
            print(&line);
        }
        if pages.notes.len() < NOTES_MAX {
            pages.notes.push(line);
        }
    }

    /// Notes a violated invariant.
    pub(super) fn find(&self, text: impl Display) {
        let mut pages = self.0.lock();
        let line = pages.dated(&format!("{}{text}", self.1));
        if pages.findings.len() < FINDINGS_MAX && !pages.findings.contains(&line) {
            if pages.is_loud {
                print(&format!("{line}  <-- FINDING"));
            }
            pages.findings.push(line);
        }
    }

    /// Counts an event so many times.
    pub(super) fn count(&self, event: Event, times: usize) {
        self.0.lock().counts.count(event, times as u64);
    }

    /// The events so far.
    pub(super) fn counts(&self) -> Counts {
        self.0.lock().counts.clone()
    }

    /// Counts a check of the nodes, which shows that simulated time advances.
    pub(super) fn look(&self) {
        self.0.lock().looks += 1;
    }

    /// How often the nodes were checked; it grows as long as simulated time advances.
    pub(super) fn looks(&self) -> u64 {
        self.0.lock().looks
    }

    /// Whether an invariant violation or a panic was recorded.
    pub(super) fn has_findings(&self) -> bool {
        !self.0.lock().findings.is_empty()
    }

    /// The recorded invariant violations, and the log lines about the simulation's steps.
    pub(super) fn read(&self) -> (Vec<String>, Vec<String>) {
        let pages = self.0.lock();
        (pages.findings.clone(), pages.notes.clone())
    }
}

/// Ignores a closed pipe. A panic would be taken as a finding, and wait for the lock that the caller holds.
fn print(line: &str) {
    let _ = writeln!(io::stderr(), "{line}");
}
