//! `vltava sim --plans`: benchmarks the reassignment planner and the self-healing logic on a large cluster.

use std::time::Instant;

use vltava_healer::example::{large_cluster, short_timeout};
use vltava_healer::machine::Healer;
use vltava_planner::{Goal, plan};

use super::say;

const BROKERS: i32 = 200;
const PARTITIONS: i32 = 50_000;

/// Prints the time of each kind of plan. The exit code is 1 if any plan takes a second or more.
pub(super) fn run() -> i32 {
    say(&format!("{BROKERS} brokers in 3 racks, {PARTITIONS} partitions with 3 replicas\n"));
    let healthy = large_cluster(BROKERS, PARTITIONS, false);
    let degraded = large_cluster(BROKERS, PARTITIONS, true);
    let off = Goal { off: [1].into(), ..Goal::default() };
    let onto = Goal { onto: [BROKERS].into(), ..Goal::default() };
    let settings = short_timeout();

    let are_quick = [
        timed("a broker is emptied", || plan(&degraded.layout, &off).targets.len()),
        timed("a new broker gets its share", || plan(&healthy.layout, &onto).targets.len()),
        timed("the whole cluster is evened out", || {
            plan(&healthy.layout, &Goal::default()).targets.len()
        }),
        timed("a step of the healer for a lost broker", || {
            Healer::default().step(&degraded, &settings, 0).status.lines.len() - 1
        }),
        timed("a step of the healer for a new broker", || {
            Healer::default().step(&healthy, &settings, 0).status.lines.len() - 1
        }),
    ];
    i32::from(are_quick.contains(&false))
}

/// Runs `count`, which returns the number of partitions that a plan changes, and prints how long it
/// took. Returns whether that was less than a second.
fn timed(name: &str, count: impl FnOnce() -> usize) -> bool {
    let began = Instant::now();
    let count = count();
    let ms = began.elapsed().as_millis();
    say(&format!("{name}: {count} partitions change, {ms} ms\n"));
    ms < 1_000
}
