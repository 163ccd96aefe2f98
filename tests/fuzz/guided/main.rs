//! Fuzzes one target of `parsers` with libFuzzer, which goes on from each input that reaches new code.
//!
//! `scripts/fuzz` builds and runs it: `FUZZ_TARGET=NAME FUZZ_SECONDS=N guided FOLDER [OPTION…]`. The folder collects
//! the inputs, and the options are libFuzzer's. With a file in place of the folder, only that input is tried.

#![no_main]

#[path = "../parsers/mod.rs"]
mod parsers;

use std::path::PathBuf;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parsers::{INPUT_TIME_MAX, Result, TARGETS, Target};
use rustix::process::{Signal, getpid, kill_process};
use rustix::time::{ClockId, clock_gettime};

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let name = std::env::var("FUZZ_TARGET").unwrap_or_default();
    TARGETS.iter().find(|target| target.name == name).expect("FUZZ_TARGET names a target")
});
static RUNS: AtomicU64 = AtomicU64::new(0);

libfuzzer_sys::fuzz_target!(init: begin(), |input: &[u8]| {
    RUNS.fetch_add(1, Ordering::Relaxed);
    (TARGET.run)(input);
});

fn begin() {
    if let Some(folder) = std::env::args().nth(1).map(PathBuf::from).filter(|path| path.is_dir()) {
        for (number, sample) in (TARGET.corpus)().iter().enumerate() {
            std::fs::write(folder.join(format!("sample-{number}")), sample).expect("there is room");
        }
    }
    let seconds = std::env::var("FUZZ_SECONDS")
        .map_or(Ok(u64::MAX), |text| text.parse())
        .expect("FUZZ_SECONDS is a number");
    std::thread::spawn(move || watch(seconds));
}

/// Ends the run, and finds hangs. It counts CPU time: libFuzzer's own limits would count the machine's other load.
fn watch(seconds: u64) {
    let mut seen = 0;
    let mut seen_at = 0;
    loop {
        std::thread::sleep(Duration::from_secs(1));
        let used = clock_gettime(ClockId::ProcessCPUTime).tv_sec.unsigned_abs();
        let runs = RUNS.load(Ordering::Relaxed);
        if runs != seen {
            seen = runs;
            seen_at = used;
        }
        assert!(used - seen_at <= INPUT_TIME_MAX.as_secs(), "an input hangs");
        if used >= seconds {
            eprintln!("fuzz: {} has had {used} CPU-seconds", TARGET.name);
            // libFuzzer finishes the input, and ends with 0.
            kill_process(getpid(), Signal::USR1).expect("a process may signal itself");
        }
    }
}
