//! A long script in which the process dies, or the power fails, in every change of a file; with failing calls, full
//! disks, flipped bits and misdirected writes.
//!
//! After a kill, everything that was acknowledged is there. After a power loss, everything that was synced is. In both
//! cases the log has only whole batches that were appended to it, in order; the producers match them; and the log can
//! be written to.

use super::model::{Ever, IS_JOURNALED, IS_TIERED, Model, Process, Written, read_until};
use super::*;
use vltava_protocol::random::Random;

/// Counts of the events of a script.
#[derive(Debug, Default, PartialEq, Eq)]
struct Tally {
    deaths: usize,
    errors: usize,
    damages: usize,
    /// The number of script steps after which some records were only in remote segments.
    remote: usize,
    /// The number of those after which some were durable only in the journal.
    journaled: usize,
}

/// Opens the files that a crash has left in a new process, checks them and continues.
fn check_death(files: &MemoryFiles, model: &Model, ever: &Ever, power_lost: bool, what: &str) {
    let mut process = Process::start(files).unwrap_or_else(|error| panic!("{what}: {error}"));
    let mut found = model.check(&process.log, ever, power_lost, what);
    let at = append(&mut process.log, batch(1, 300, NOW)).unwrap().base_offset;
    found.push(*model::read_all(&process.log, what).last().unwrap());
    assert_eq!(found.last().unwrap().0, at, "{what}");
    process.log.close(NOW).unwrap();
    process.manager.closed(0, &TopicPartition::new("t", 0), process.log.offsets());
    process.manager.clean_shutdown(1);
    drop(process);
    let again = Process::start(files).unwrap();
    assert_eq!(model::read_all(&again.log, what), found, "{what}");
}

/// Checks a crash at every change of a step: as a kill, and as a power loss.
fn check_deaths(
    files: &MemoryFiles,
    model: &Model,
    ever: &Ever,
    seed: u64,
    what: &str,
    tally: &mut Tally,
) {
    for (at, death) in files.take_crash_states().into_iter().enumerate() {
        check_death(&death.after_kill(), model, ever, false, &format!("{what}, killed at {at}"));
        let left = death.after_power_loss(seed.wrapping_add(at as u64));
        check_death(&left, model, ever, true, &format!("{what}, power lost at {at}"));
        tally.deaths += 2;
    }
}

/// Flips a bit, or misdirects a write: readers get the appended records or an error.
fn check_damage(files: &MemoryFiles, ever: &Ever, random: &mut Random, what: &str) {
    let broken = files.after_kill();
    let names: Vec<_> = broken.list(dir()).unwrap().into_iter().map(|entry| entry.name).collect();
    let mut pick = || {
        let path = dir().join(&names[random.below(names.len())]);
        let at = random.below((Files::len(&broken, &path).unwrap() as usize).max(1)) as u64;
        (path, at)
    };
    let (from, start) = pick();
    let (to, at) = pick();
    match random.below(2) {
        0 => broken.flip_bit(&to, at * 8 + random.below(8) as u64).unwrap(),
        _ => broken.misdirect((&from, start), 64, (&to, at)).unwrap(),
    }
    // Refusing to start is a correct reaction too.
    let Ok(process) = Process::start(&broken) else { return };
    let (served, _) = read_until(&process.log);
    let crcs: std::collections::HashSet<u32> = ever.iter().map(|batch| batch.2).collect();
    assert!(served.iter().all(|batch| crcs.contains(&batch.2)), "{what}: damage is served");
    committed::check(&process.log, &format!("{what}, damaged"));
}

/// The label of a script with this error rate.
const fn kind(every: usize) -> &'static str {
    if every == 0 { "calm" } else { "with errors" }
}

/// Runs a script of `steps` steps, and checks crashes from step `from` on. Errors and damage come about once in `every`
/// steps; 0 means never.
fn run(seed: u64, (from, steps): (usize, usize), every: usize, deaths: bool) -> Tally {
    let files = memory();
    let mut random = Random::new(seed);
    let mut model = Model::default();
    let mut ever = Ever::new();
    let mut process = Process::start(&files).unwrap();
    let mut tally = Tally::default();
    if deaths {
        files.keep_crash_states();
    }
    for step in 0..steps {
        let what = format!("seed {seed}, {}, step {step}", kind(every));
        let before = model.clone();
        let breaks = every > 0 && random.below(every) == 0;
        if breaks {
            break_something(&files, &mut random);
        }
        let done = model.step(&mut process, &files, &mut random, &mut ever);
        files.set_capacity(None);
        files.forget_failures();
        let appended: Vec<Written> = if model.pending.is_empty() {
            model.batches.iter().filter(|batch| batch.0 >= before.end).copied().collect()
        } else {
            model.pending.clone()
        };
        let dying = before.with_intentions_of(&model, &appended);
        if step < from {
            files.take_crash_states();
        }
        check_deaths(&files, &dying, &ever, seed ^ step as u64, &what, &mut tally);
        match done {
            Ok(()) => model.settle(),
            Err(error) => {
                // A failed log is opened again, as its actor does. Nothing else has changed.
                tally.errors += 1;
                let what = format!("{what}, after {error}");
                drop(process);
                process = Process::start(&files).unwrap();
                let found = dying.check(&process.log, &ever, false, &what);
                model = dying;
                model.adopt(&process.log, &found, process.log.recovery_point());
                files.take_crash_states();
            }
        }
        let log = &process.log;
        tally.journaled += usize::from(log.recovery_point() < log.durable_end());
        tally.remote +=
            usize::from(step >= from && log.log_start_offset() < log.local_start_offset());
        if breaks {
            check_damage(&files, &ever, &mut random, &what);
            tally.damages += 1;
        }
    }
    tally
}

#[test]
fn a_checkpoint_on_a_full_disk_keeps_the_previous_one() {
    let files = memory();
    let mut process = Process::start(&files).unwrap();
    append(&mut process.log, batch(3, 10, NOW)).unwrap();
    let found =
        |files: &MemoryFiles| Process::start(&files.after_kill()).unwrap().log.log_start_offset();
    process.log.delete_records(1).unwrap();
    assert_eq!(process.checkpoint(&files).unwrap(), 1);
    process.log.delete_records(2).unwrap();
    files.set_capacity(Some(0));
    assert_eq!(process.checkpoint(&files).unwrap(), 1);
    assert_eq!(found(&files), 1, "the directory is not given up, and what was there is still");
    files.set_capacity(None);
    assert_eq!(process.checkpoint(&files).unwrap(), 2);
    assert_eq!(found(&files), 2);
}

/// A process whose log has 20 synced records in several segments, and a checkpoint that says so.
fn with_synced_records(files: &MemoryFiles) -> Process {
    let mut process = Process::start(files).unwrap();
    for _ in 0..20 {
        append(&mut process.log, batch(1, 300, NOW)).unwrap();
    }
    process.log.flush(20, NOW).unwrap();
    process.checkpoint(files).unwrap();
    process
}

#[test]
fn a_truncation_that_is_interrupted_leaves_no_gap() {
    let files = memory();
    let mut process = with_synced_records(&files);
    files.keep_crash_states();
    process.log.truncate_to(2, NOW).unwrap();
    for (at, death) in files.take_crash_states().into_iter().enumerate() {
        for left in [death.after_kill(), death.after_power_loss(at as u64)] {
            let found = model::read_all(&Process::start(&left).unwrap().log, "a death");
            let offsets: Vec<_> = found.iter().map(|batch| batch.0).collect();
            assert!(offsets.len() >= 2, "at {at}: {offsets:?}");
            assert_eq!(offsets, (0..offsets.len() as Offset).collect::<Vec<_>>(), "at {at}");
        }
    }
}

#[test]
fn records_appended_after_a_truncation_do_not_count_as_synced() {
    let files = memory();
    let mut process = with_synced_records(&files);
    process.log.truncate_to(2, NOW).unwrap();
    // Test two processes: one that checkpoints the truncation, and the successor of one that died before.
    let dead = files.after_kill();
    process.manager.truncated(0, &TopicPartition::new("t", 0), process.log.offsets()).unwrap();
    let successor = Process::start(&dead).unwrap();
    for (mut process, files) in [(process, files), (successor, dead)] {
        for _ in 0..5 {
            append(&mut process.log, batch(1, 300, NOW)).unwrap();
        }
        let next = Process::start(&files.after_kill()).unwrap();
        assert_eq!((next.log.recovery_point(), next.log.log_end_offset()), (2, 7));
    }
}

#[test]
fn a_checkpoint_does_not_hide_a_truncation() {
    let at = &TopicPartition::new("t", 0);
    for is_read_before in [false, true] {
        let files = memory();
        let mut process = with_synced_records(&files);
        let before = process.log.offsets();
        process.log.truncate_to(2, NOW).unwrap();
        let manager = &process.manager;
        let offsets = process.log.offsets();
        std::thread::scope(|scope| {
            let (told, done) = std::sync::mpsc::channel();
            let note = move || {
                manager.truncated(0, at, offsets).unwrap();
                let _ = told.send(());
            };
            if is_read_before {
                manager.note(0, at, || {
                    scope.spawn(note);
                    let waited = done.recv_timeout(std::time::Duration::from_millis(50));
                    assert!(
                        waited.is_err(),
                        "noted between the reading and the setting of offsets"
                    );
                    before
                });
            } else {
                // The periodic checkpoint knows the new offsets, but has not written them yet.
                manager.note(0, at, || offsets);
                note();
            }
        });
        for _ in 0..5 {
            append(&mut process.log, batch(1, 300, NOW)).unwrap();
        }
        let next = Process::start(&files.after_kill()).unwrap();
        assert_eq!((next.log.recovery_point(), next.log.log_end_offset()), (2, 7));
    }
}

fn from_environment(name: &str, otherwise: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(otherwise)
}

#[test]
fn a_log_recovers_from_every_crash() {
    let tally = run(1, (0, 60), 0, true);
    assert!(tally.deaths > 200, "{tally:?}");
}

#[test]
fn an_encrypted_log_recovers_from_every_crash() {
    encrypt(Some("one"));
    let tally = run(2, (0, 40), 0, true);
    assert!(tally.deaths > 100, "{tally:?}");
    encrypt(None);
}

#[test]
fn a_tiered_log_recovers_from_every_crash() {
    IS_TIERED.set(true);
    let tally = run(3, (50, 90), 0, true);
    assert!(tally.deaths > 100 && tally.remote > 0, "{tally:?}");
    errors_lose_nothing();
    IS_TIERED.set(false);
}

#[test]
fn a_log_with_a_journal_recovers_from_every_crash() {
    IS_JOURNALED.set(true);
    for (seed, key, every) in [(4, None, 0), (5, Some("one"), 0), (6, None, 4)] {
        encrypt(key);
        let tally = run(seed, (0, 50), every, true);
        assert!(tally.deaths > 200 && tally.journaled > 2, "{tally:?}");
    }
    errors_lose_nothing();
    IS_JOURNALED.set(false);
}

#[test]
fn errors_full_disks_and_damage_lose_nothing_that_was_acknowledged() {
    errors_lose_nothing();
}

#[test]
fn errors_full_disks_and_damage_lose_nothing_that_is_encrypted() {
    encrypt(Some("one"));
    errors_lose_nothing();
    encrypt(None);
}

fn errors_lose_nothing() {
    let tally =
        (1..=3).map(|seed| run(seed, (0, 150), 6, false)).fold(Tally::default(), |all, one| {
            Tally {
                deaths: all.deaths + one.deaths,
                errors: all.errors + one.errors,
                damages: all.damages + one.damages,
                remote: all.remote + one.remote,
                journaled: all.journaled + one.journaled,
            }
        });
    assert!(tally.errors > 10 && tally.damages > 40, "{tally:?}");
}

/// The long version: `scripts/drill crash-test`.
#[test]
#[ignore = "takes minutes"]
fn every_death_of_a_long_script_is_recovered_from() {
    let steps = from_environment("VLTAVA_CRASH_STEPS", 2_000) as usize;
    let from = from_environment("VLTAVA_CRASH_FROM", 0) as usize;
    let first = from_environment("VLTAVA_CRASH_SEED", 1);
    for seed in first..first + from_environment("VLTAVA_CRASH_SEEDS", 1) {
        std::thread::scope(|scope| {
            for (every, key) in [(0, None), (8, None), (0, Some("one")), (8, Some("one"))] {
                scope.spawn(move || {
                    encrypt(key);
                    IS_TIERED.set(seed % 2 == 0);
                    IS_JOURNALED.set(seed % 3 == 0);
                    let tally = run(seed, (from, steps), every, true);
                    println!("seed {seed}, {}, key {key:?}: {tally:?}", kind(every));
                });
            }
        });
    }
}
