//! Remembers a seed that finds each planted mistake, so that its test is one simulation and not a search.
//!
//! An unrelated change can shift a run so that its seed no longer finds the mistake. The test then searches, passes,
//! and says so. `UPDATE_GOLDENFILES=1 cargo test -p vltava-simulator planted_` writes the new seeds.

use std::fs::File;
use std::io::{Read, Seek, Write};

use crate::Finding;

/// Lines of a mistake's name and a seed. Cargo runs a test in the folder of its crate.
const FILE: &str = "planted_seeds.txt";

/// Returns the first finding of `attempt` among `seeds`. The seed that is remembered for `planted` is tried first.
pub(super) fn search(
    planted: &str,
    seeds: impl IntoIterator<Item = u64>,
    attempt: impl FnMut(u64) -> Option<Finding>,
) -> Finding {
    let text = std::fs::read_to_string(FILE).expect("the file is in the repository");
    let remembered = seed_in(&text, planted);
    let found = beginning_with(remembered, seeds).into_iter().find_map(attempt);
    let found = found.unwrap_or_else(|| panic!("{planted} is not found"));
    println!("{planted}: seed {}: {}", found.seed, found.findings[0]);

    if remembered != Some(found.seed) {
        if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
            remember(planted, found.seed);
        } else {
            // Unlike `eprintln!`, this is shown for a test that passes.
            let line = format!("{planted} {}", found.seed);
            writeln!(std::io::stderr(), "note: src/simulator/{FILE} should have '{line}'").unwrap();
        }
    }
    found
}

fn seed_in(text: &str, planted: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(planted)?.strip_prefix(' ')?.parse().ok())
}

/// Returns `seeds` with `first` moved to the front, if it is one of them.
fn beginning_with(first: Option<u64>, seeds: impl IntoIterator<Item = u64>) -> Vec<u64> {
    let mut seeds = Vec::from_iter(seeds);
    if let Some(at) = seeds.iter().position(|seed| Some(*seed) == first) {
        seeds[..=at].rotate_right(1);
    }
    seeds
}

fn remember(planted: &str, seed: u64) {
    let mut file = File::options().read(true).write(true).open(FILE).unwrap();
    // Other tests write their seeds at the same time.
    file.lock().unwrap();
    let mut text = String::new();
    file.read_to_string(&mut text).unwrap();

    let new_line = format!("{planted} {seed}");
    let mut lines = Vec::from_iter(text.lines().filter(|line| seed_in(line, planted).is_none()));
    lines.push(&new_line);
    lines.sort_unstable();

    let new_text = lines.join("\n") + "\n";
    file.rewind().unwrap();
    file.write_all(new_text.as_bytes()).unwrap();
    file.set_len(new_text.len() as u64).unwrap();
}

#[test]
fn the_remembered_seed_is_tried_first_and_all_others_after_it() {
    let text = "# A comment.\ncut-short 1\ncut 2\n";
    assert_eq!(beginning_with(seed_in(text, "cut"), 0..4), [2, 0, 1, 3]);
    assert_eq!(beginning_with(seed_in(text, "unknown"), 0..3), [0, 1, 2]);
    // The test may have been narrowed to seeds with another scenario.
    assert_eq!(beginning_with(seed_in(text, "cut"), [5, 7]), [5, 7]);
}
