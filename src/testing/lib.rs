//! Helpers that the tests of several modules share: running golden scripts and seeds, parsing their text, and waiting.
//!
//! Golden scripts are the text files of goldenscript: commands with their output. `UPDATE_GOLDENFILES=1` rewrites them,
//! to be reviewed in the diff.

pub mod json;
pub mod search;

use std::error::Error;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use bytes::Bytes;
use goldenscript::{ArgumentConsumer, Runner};

/// Waits until `condition` holds; panics when it never does.
pub async fn until(condition: impl Fn() -> bool) {
    eventually(async || condition().then_some(())).await;
}

/// Repeats `attempt` until it gives a value; panics when it never does.
pub async fn eventually<T>(mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    for _ in 0..60_000 {
        if let Some(value) = attempt().await {
            return value;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    panic!("timed out waiting for a condition");
}

/// Runs a random test with `count` seeds, and names the seed that fails. The variable `{prefix}SEEDS` changes the
/// count, and `{prefix}SEED` selects one seed.
pub fn for_seeds(prefix: &str, count: u64, mut test: impl FnMut(u64)) {
    let variable = |name| std::env::var(format!("{prefix}{name}")).ok()?.parse::<u64>().ok();
    let all = 0..variable("SEEDS").unwrap_or(count);
    for seed in variable("SEED").map_or(all, |seed| seed..seed + 1) {
        let outcome = catch_unwind(AssertUnwindSafe(|| test(seed)));
        assert!(outcome.is_ok(), "repeat with {prefix}SEED={seed}");
    }
}

/// The most address space that this process has ever had, in MiB. Memory that is reserved and never used counts.
pub fn reserved_mib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("this is Linux");
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmPeak:"))
        .expect("the status has a line VmPeak");
    line.trim().trim_end_matches(" kB").parse::<u64>().expect("a number") >> 10
}

/// A file of the repository, by its path from the top.
pub fn repository_file(path: &str) -> String {
    format!("{}/../../{path}", env!("CARGO_MANIFEST_DIR"))
}

/// The result of a command in a script.
pub type Outcome<T> = Result<T, Box<dyn Error>>;

/// A test for each of the scripts in a folder of the test's crate, by the file's name:
/// `scripts!("scripts", Node::default(); observer strangers);`
#[macro_export]
macro_rules! scripts {
    ($folder:literal, $runner:expr; $($name:ident)*) => {
        $(#[test]
        fn $name() {
            $crate::run_script(&mut $runner, concat!($folder, "/", stringify!($name)));
        })*
    };
}

/// Runs one script, by its path of the test's crate.
pub fn run_script(runner: &mut impl Runner, path: &str) {
    // Cargo runs a test in the folder of its crate.
    goldenscript::run(runner, path).expect("a script that can be read");
}

/// The next positional argument.
pub fn word(args: &mut ArgumentConsumer<'_>) -> Outcome<String> {
    Ok(args.next_pos().ok_or("an argument is missing")?.value.clone())
}

/// The remaining arguments without a name.
pub fn words(args: &mut ArgumentConsumer<'_>) -> Vec<String> {
    args.rest_pos().iter().map(|argument| argument.value.clone()).collect()
}

pub fn named(args: &mut ArgumentConsumer<'_>, name: &str) -> Option<String> {
    args.lookup(name).map(|argument| argument.value.clone())
}

/// The numeric argument of this name, or the default if it is not given.
pub fn number<T: std::str::FromStr>(
    args: &mut ArgumentConsumer<'_>,
    name: &str,
    default: T,
) -> Outcome<T>
where
    T::Err: Error + 'static,
{
    Ok(args.lookup_parse(name)?.unwrap_or(default))
}

/// `topic-0` → the topic and the partition.
pub fn partition(text: &str) -> Outcome<(String, i32)> {
    let (topic, partition) = text.rsplit_once('-').ok_or("a partition is topic-number")?;
    Ok((topic.into(), partition.parse()?))
}

/// Parses hexadecimal text into bytes: `00ff` gives two bytes.
pub fn bytes(hex: &str) -> Bytes {
    let digit = |byte: u8| char::from(byte).to_digit(16).expect("a hex digit") as u8;
    hex.as_bytes().chunks(2).map(|pair| digit(pair[0]) << 4 | digit(pair[1])).collect()
}
