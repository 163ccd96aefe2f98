//! The program behind `scripts/test`. It runs the tests of all crates side by side, each in a process of its own.
//!
//! `cargo test` runs one test program after the other, so each program's longest test leaves the other cores idle. It
//! also cannot say which tests are slow.
//!
//! * `options.rs` reads the command line, and selects tests by it.
//! * `programs.rs` has Cargo build the test programs.
//! * `test_case.rs` lists the tests of a program, and runs one.
//! * `report.rs` shows the progress, the failures and the totals.

mod options;
mod programs;
mod report;
mod test_case;

use std::error::Error;
use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

use options::Options;
use report::Report;
use test_case::{Outcome, Test};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// What a worker tells about the test at this position in the list.
enum Event {
    Started(usize),
    Ended(usize, Outcome),
}

fn main() -> ExitCode {
    let options = match Options::parse(std::env::args().skip(1)) {
        Ok(options) => options,
        Err(why) => {
            eprintln!("test: {why}. 'scripts/test --help' lists the options.");
            return ExitCode::from(2);
        }
    };
    match build_and_run(&options) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(why) => {
            eprintln!("test: {why}");
            ExitCode::FAILURE
        }
    }
}

/// Returns whether all selected tests have passed.
fn build_and_run(options: &Options) -> Result<bool> {
    let programs = programs::build(options.includes_benchmarks())?;
    if options.only_builds {
        return Ok(true);
    }

    let mut all = Vec::new();
    for program in &programs {
        all.extend(test_case::list(program)?);
    }
    let ignored = all.iter().filter(|test| test.is_ignored).count();
    all.retain(|test| !test.is_ignored);

    let (selected, left_out): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|test| options.selects(&test.full_name()));
    if selected.is_empty() {
        return Err("no test has such a name".into());
    }

    let mut report = Report::new(&selected);
    run_all(&selected, options.jobs, &mut report);
    Ok(report.finish(left_out.len(), ignored))
}

/// Runs the tests in their order, `jobs` at a time.
fn run_all(tests: &[Test<'_>], jobs: usize, report: &mut Report) {
    let next = AtomicUsize::new(0);
    let (sender, receiver) = sync_channel(jobs);
    thread::scope(|scope| {
        for _ in 0..jobs {
            let sender = sender.clone();
            let next = &next;
            scope.spawn(move || work(tests, next, &sender));
        }
        drop(sender);

        loop {
            match receiver.recv_timeout(Duration::from_secs(1)) {
                Ok(Event::Started(at)) => report.note_start(at),
                Ok(Event::Ended(at, outcome)) => report.note_end(at, &outcome),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            report.show_progress();
        }
    });
}

/// Takes the next test that no other worker has taken, until none is left.
fn work(tests: &[Test<'_>], next: &AtomicUsize, events: &SyncSender<Event>) {
    loop {
        let at = next.fetch_add(1, Ordering::Relaxed);
        let Some(test) = tests.get(at) else { return };
        events.send(Event::Started(at)).expect("the receiver outlives the workers");
        events.send(Event::Ended(at, test.run())).expect("the receiver outlives the workers");
    }
}
