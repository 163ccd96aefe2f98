//! Moves between log directories in memory: the content of the copy, and the state after a crash at any time. And
//! stopping many partitions.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Barrier};

use actix::Actor;
use actix_rt::{Arbiter, System};
use arc_swap::ArcSwap;
use tokio::sync::oneshot;

use super::actor::PartitionSpec;
use super::append::Append;
use super::cleaner_actor::{Cleaner, CleanerSpec};
use super::future_log::{FutureLog, Move, Swapped, copy, open, open_moved, swap};
use super::machine::Progress;
use super::opening::Opening;
use super::replica::Replica;
use super::settings::ReplicaSettings;
use super::starting::child;
use super::status::Cause;
use super::table::PartitionTable;
use super::testing::*;
use super::writers::Writers;
use vltava_config::{Config, LogConfig};
use vltava_log::Log;
use vltava_log::append::pending;
use vltava_log::cleaner::{self, Candidate, Work};
use vltava_log::files::Files;
use vltava_log::files::memory::{Call, MemoryFiles};
use vltava_log::manager::LogManager;
use vltava_log::names::Directory;
use vltava_log::producers::Origin;
use vltava_metadata::topics::PartitionRegistration;
use vltava_metrics::Metrics;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, Offset, TopicPartition, Uuid};
use vltava_protocol::wire::records::BatchBuilder;
use vltava_runtime::supervision::{DeathWatch, End, Port, Stop, Supervisor};
use vltava_testing::until;

mod deleted;
mod gaps;
mod lacking;
mod lost;
mod missing;
mod moves;
mod old_records;
mod past;
mod removed;
mod shortage;
mod sole_copy;
mod unsynced;

const NOW: Millis = 1_700_000_000_000;

struct Fixture {
    logs: LogManager,
    replica: Arc<Replica>,
}

impl Fixture {
    fn new(files: MemoryFiles) -> Self {
        Self { logs: log_manager(files), replica: replica() }
    }

    /// A fixture with its open log, which has `count` records.
    fn with_records(files: MemoryFiles, count: usize) -> (Self, Box<Log>) {
        let fixture = Self::new(files);
        let mut log = fixture.open();
        write(&mut log, count, 0);
        (fixture, log)
    }

    /// A move to the second log directory.
    fn begin_move(&self) -> Move {
        Move::new(self.replica.clone(), 1, None)
    }

    /// The copy of a move, with all records of the log.
    fn copied(&self, moving: &Move) -> FutureLog {
        let mut future = open(&self.logs, moving, 0, NOW).unwrap();
        self.catch_up(&mut future);
        future
    }

    fn catch_up(&self, future: &mut FutureLog) {
        while copy(future, self.replica.shared_view(), NOW).unwrap() > 0 {}
    }

    /// Replaces the log by its copy, which must succeed.
    #[track_caller]
    fn take_over(&self, moving: &Move, log: Box<Log>, future: FutureLog) -> Box<Log> {
        let (log, outcome) = swap(&self.logs, moving, log, future, NOW).unwrap();
        assert!(swapped(outcome));
        log
    }

    fn open(&self) -> Box<Log> {
        let mut log = open_moved(&self.logs, &self.replica, NOW).unwrap();
        log.set_high_watermark(log.log_end_offset());
        log
    }

    fn directories(&self) -> Vec<(usize, Directory)> {
        let mut found: Vec<_> =
            self.logs.discover().unwrap().into_iter().map(|one| (one.log_dir, one.kind)).collect();
        found.sort_by_key(|(dir, _)| *dir);
        found
    }
}

fn table_with(replica: &Arc<Replica>) -> Arc<PartitionTable> {
    let table = Arc::new(PartitionTable::default());
    table.change(|table| table.insert(replica.clone()));
    table
}

fn write(log: &mut Log, count: usize, from: usize) {
    write_as(log, "", count, from);
}

fn write_as(log: &mut Log, mark: &str, count: usize, from: usize) {
    for n in from..from + count {
        let mut batch = BatchBuilder::new().producer(9, 0, i32::try_from(n).unwrap());
        batch.append(NOW, Some(b"key"), Some(format!("{mark}{n:>500}").as_bytes()));
        let mut appends = pending([batch.build()], Origin::Client);
        log.append_as_leader(&mut appends, 3, NOW).unwrap();
        assert!(appends.iter().all(|append| append.result.as_ref().unwrap().is_ok()));
    }
    log.set_high_watermark(log.log_end_offset());
}

fn bytes(log: &Log) -> Vec<u8> {
    let mut at = log.log_start_offset();
    let mut all = Vec::new();
    while at < log.log_end_offset() {
        let read = log.view().read(at, 1 << 20, true, log.log_end_offset()).unwrap();
        all.extend(read.to_vec().unwrap());
        at = read.next_offset;
    }
    all
}

#[tokio::test]
async fn a_coordinator_that_loads_reports_damage_too() {
    let files = MemoryFiles::new();
    let Fixture { logs, replica } = &Fixture::new(files.clone());
    let open = || open_moved(logs, replica, NOW).unwrap();
    let mut log = open();
    write(&mut log, 5_000, 0);
    log.close(NOW).unwrap();
    logs.closed(0, &replica.name, log.offsets());
    drop(log);
    let first = files.open(Path::new("/one/t-0/00000000000000000000.log")).unwrap();
    first.write_at(&[1], 300).unwrap();
    let _log = open();
    replica.set_open(true);
    replica.set_leadership(1, true, 3);
    assert_eq!(replica.read_bytes(0, 100).await, Err(ErrorCode::CorruptMessage));
    assert!(replica.damage.lock().is_some());
}

fn swapped(swapped: Swapped) -> bool {
    matches!(swapped, Swapped::Done)
}

#[test]
fn a_copy_takes_over_with_all_that_the_log_has() {
    let (fixture, mut log) = Fixture::with_records(MemoryFiles::new(), 5_000);
    log.delete_records(123).unwrap();
    let moving = fixture.begin_move();
    let future = fixture.copied(&moving);
    assert_eq!((moving.lag(log.view()), moving.view().log_start_offset()), (0, 123));
    write(&mut log, 10, 5_000);
    assert_eq!(moving.lag(log.view()), 10);
    let before = (bytes(&log), log.log_end_offset(), log.view().epochs());
    let mut log = fixture.take_over(&moving, log, future);
    assert_eq!((bytes(&log), log.log_end_offset(), log.view().epochs()), before);
    assert_eq!((fixture.replica.log_dir(), log.log_start_offset()), (1, 123));
    assert_eq!(log.dir().as_path(), Path::new("/two/t-0"));
    // The old directory is known, so that nobody has to look for it among thousands.
    let source = moving.take_source().expect("it is to be removed");
    assert!(source.starts_with("/one") && source.to_string_lossy().ends_with("-delete"));
    let at = TopicPartition::new("t", 0);
    let left = [(0, Directory::Deleted(at.clone())), (1, Directory::Partition(at))];
    assert_eq!(fixture.directories(), left);
    // The producer's sequence numbers continue.
    write(&mut log, 10, 5_010);
    assert_eq!(log.log_end_offset(), 5_020);
}

#[test]
fn segments_compacted_before_a_move_are_refused_after_it() {
    let (fixture, mut log) = Fixture::with_records(MemoryFiles::new(), 10);
    log.roll(None, NOW).unwrap();
    write(&mut log, 10, 10);
    let basis = log.prepare_cleaning().unwrap();
    let moving = fixture.begin_move();
    let future = open(&fixture.logs, &moving, 0, NOW).unwrap();
    let mut log = fixture.take_over(&moving, log, future);
    log.roll(None, NOW).unwrap();
    let all = Candidate {
        first_dirty: 0,
        first_uncleanable: log.log_end_offset(),
        clean_bytes: 0,
        cleanable_bytes: 0,
        overdue_ms: 0,
        reset: false,
    };
    let limits = cleaner::Limits { map_bytes: 1 << 20, load_factor: 0.9 };
    let mut work = Work::begin(basis, &all, limits, NOW, &mut |_| true).unwrap();
    while let Some(made) = work.next(&mut |_| true).unwrap() {
        assert!(!log.begin_replacing(&made).unwrap(), "it lies in the directory that goes");
    }
}

#[test]
fn a_large_final_lag_continues_the_copy_and_a_cancelled_move_does_not_complete() {
    let (fixture, log) = Fixture::with_records(MemoryFiles::new(), 12_000);
    let moving = fixture.begin_move();
    let future = open(&fixture.logs, &moving, 0, NOW).unwrap();
    let (log, outcome) = swap(&fixture.logs, &moving, log, future, NOW).unwrap();
    let Swapped::NotYet(mut future) = outcome else { panic!("6 MB are too much at once") };
    fixture.catch_up(&mut future);
    moving.cancel();
    let (_, outcome) = swap(&fixture.logs, &moving, log, *future, NOW).unwrap();
    assert!(!swapped(outcome));
    assert_eq!(fixture.replica.log_dir(), 0);
}

#[test]
fn a_leftover_copy_is_resumed_if_it_matches_its_log() {
    for alike in [true, false] {
        let files = MemoryFiles::new();
        let (fixture, mut log) = Fixture::with_records(files.clone(), 3_000);
        let moving = fixture.begin_move();
        let mut future = open(&fixture.logs, &moving, 0, NOW).unwrap();
        copy(&mut future, fixture.replica.shared_view(), NOW).unwrap();
        let name = moving.name.clone();
        let end = future.log.log_end_offset();
        assert!(end > 100);
        if !alike {
            log.truncate_to(end - 100, NOW).unwrap();
            write_as(&mut log, "other", 200, usize::try_from(end).unwrap() - 100);
        }
        future.log.close(NOW).unwrap();
        drop(future);
        let again = Move::new(fixture.replica.clone(), 1, Some(name));
        let mut future = open(&fixture.logs, &again, log.truncations(), NOW).unwrap();
        assert_eq!(future.log.log_end_offset(), if alike { end } else { 0 });
        fixture.catch_up(&mut future);
        let before = bytes(&log);
        let log = fixture.take_over(&again, log, future);
        assert!(bytes(&log) == before);
    }
}

#[test]
fn a_copy_with_truncated_records_starts_over() {
    let (fixture, mut log) = Fixture::with_records(MemoryFiles::new(), 300);
    let moving = fixture.begin_move();
    let mut future = open(&fixture.logs, &moving, log.truncations(), NOW).unwrap();
    fixture.catch_up(&mut future);
    log.truncate_to(200, NOW).unwrap();
    write_as(&mut log, "other", 100, 200);
    let (log, outcome) = swap(&fixture.logs, &moving, log, future, NOW).unwrap();
    let Swapped::NotYet(mut future) = outcome else { panic!("the copy has other records") };
    fixture.catch_up(&mut future);
    let before = (bytes(&log), log.truncations());
    let (log, outcome) = swap(&fixture.logs, &moving, log, *future, NOW).unwrap();
    assert!(swapped(outcome) && (bytes(&log), log.truncations()) == before);
}

#[test]
fn a_retried_copy_is_not_rewritten() {
    let (fixture, _log) = Fixture::with_records(MemoryFiles::new(), 3_000);
    let moving = fixture.begin_move();
    let future = fixture.copied(&moving);
    drop(future);
    let future = open(&fixture.logs, &moving, 0, NOW).unwrap();
    assert_eq!((future.log.log_end_offset(), future.log.recovery_point()), (3_000, 3_000));
}

#[test]
fn a_stop_at_any_time_leaves_a_whole_log() {
    let files = MemoryFiles::new();
    let (fixture, mut log) = Fixture::with_records(files.clone(), 300);
    let end = log.log_end_offset();
    log.flush(end, NOW).unwrap();
    fixture.logs.note(0, &fixture.replica.name, || log.offsets());
    fixture.logs.write_checkpoints();
    files.keep_crash_states();
    let moving = fixture.begin_move();
    let future = fixture.copied(&moving);
    fixture.take_over(&moving, log, future);
    let deaths = files.take_crash_states();
    assert!(deaths.len() > 10, "{} changes", deaths.len());
    for (n, death) in deaths.into_iter().enumerate() {
        for left in [death.after_kill(), death.after_power_loss(n as u64)] {
            check_left(left, end, n);
        }
    }
}

#[test]
fn records_deleted_during_a_move_stay_deleted_after_any_crash() {
    let files = MemoryFiles::new();
    let (fixture, mut log) = Fixture::with_records(files.clone(), 30);
    let moving = fixture.begin_move();
    let future = fixture.copied(&moving);
    log.delete_records(20).unwrap();
    fixture.logs.note(0, &fixture.replica.name, || log.offsets());
    fixture.logs.write_checkpoints();
    files.keep_crash_states();
    fixture.take_over(&moving, log, future);
    for (n, death) in files.take_crash_states().into_iter().enumerate() {
        for left in [death.after_kill(), death.after_power_loss(n as u64)] {
            let fixture = Fixture::new(left);
            for (dir, kind) in fixture.directories() {
                if matches!(kind, Directory::Partition(_)) {
                    fixture.replica.set_log_dir(dir);
                    assert_eq!(fixture.open().log_start_offset(), 20, "change {n}, in {dir}");
                }
            }
        }
    }
}

/// Checks that, in the files `left` by a crash, every directory with the partition's name has all records.
fn check_left(left: MemoryFiles, end: Offset, n: usize) {
    let fixture = Fixture::new(left);
    let here = Directory::Partition(TopicPartition::new("t", 0));
    let mut places = fixture.directories();
    places.retain(|(_, kind)| *kind == here);
    assert!(!places.is_empty(), "change {n} loses the log");
    for (dir, _) in places {
        fixture.replica.set_log_dir(dir);
        assert_eq!(fixture.open().log_end_offset(), end, "change {n}, directory {dir}");
    }
}

#[test]
fn a_log_that_starts_within_a_batch_moves_too() {
    let fixture = Fixture::new(MemoryFiles::new());
    let mut log = fixture.open();
    for _ in 0..3 {
        let mut batch = BatchBuilder::new();
        (0..10).for_each(|_| batch.append(NOW, Some(b"key"), Some(b"value")));
        log.append_as_leader(&mut pending([batch.build()], Origin::Client), 3, NOW).unwrap();
    }
    log.set_high_watermark(30);
    log.delete_records(5).unwrap();
    let moving = fixture.begin_move();
    let future = fixture.copied(&moving);
    let before = bytes(&log);
    let log = fixture.take_over(&moving, log, future);
    assert_eq!((log.log_start_offset(), log.log_end_offset()), (5, 30));
    assert!(bytes(&log) == before);
}

/// The end of the log that the next start uses, if the metadata has it in the log directory `named`.
fn found_after(left: MemoryFiles, named: usize) -> Offset {
    let fixture = Fixture::new(left);
    let here = Directory::Partition(TopicPartition::new("t", 0));
    let places: Vec<_> = fixture.directories().into_iter().filter(|(_, is)| *is == here).collect();
    let at = places.iter().find(|(dir, _)| *dir == named).or(places.first());
    fixture.replica.set_log_dir(at.expect("it is somewhere").0);
    fixture.open().log_end_offset()
}

/// Injects one failing file call while a copy replaces its log, then continues. False if the call never happened.
fn outlives_a_failure(call: Call, passes: usize) -> bool {
    let files = MemoryFiles::new();
    let (fixture, mut log) = Fixture::with_records(files.clone(), 10);
    log.flush(10, NOW).unwrap();
    let moving = fixture.begin_move();
    let future = fixture.copied(&moving);
    files.fail_after(passes, call, std::io::ErrorKind::Other);
    let outcome = swap(&fixture.logs, &moving, log, future, NOW);
    let has_failed = files.forget_failures() == 0;
    // The metadata has the new log directory before the copy takes over.
    let named = 1;
    let mut log = outcome.map_or_else(|_| fixture.open(), |(log, _)| log);
    write(&mut log, 5, 10);
    log.flush(15, NOW).unwrap();
    for seed in 0..16 {
        let found = found_after(files.after_power_loss(seed), named);
        assert_eq!(found, 15, "{call:?} {passes} fails, seed {seed}");
    }
    assert_eq!(found_after(files.after_kill(), named), 15, "{call:?} {passes} fails");
    // The next attempt succeeds.
    if fixture.replica.log_dir() == 0 {
        let future = fixture.copied(&moving);
        let (log, outcome) = swap(&fixture.logs, &moving, log, future, NOW).unwrap();
        assert!(swapped(outcome) && log.log_end_offset() == 15, "{call:?} {passes} fails");
    }
    has_failed
}

#[test]
fn a_move_that_fails_loses_nothing_that_is_acknowledged_after() {
    for call in [Call::Rename, Call::SyncDir] {
        let failures = (0..).take_while(|passes| outlives_a_failure(call, *passes)).count();
        assert!(failures >= 2, "{call:?} fails {failures} times");
    }
}

/// Appends three values of one key, and closes their segment.
async fn overwrite(replica: &Replica, from: usize) {
    let overwritten = replica.with_log(move |log| {
        write(log, 3, from);
        log.roll(None, NOW).unwrap();
        log.flush(log.log_end_offset(), NOW).unwrap();
    });
    overwritten.await.unwrap();
}

#[test]
fn a_moving_log_is_not_compacted() {
    System::new().block_on(async {
        let config = Config::combined([
            ("log.dirs", "/one,/two"),
            ("log.cleanup.policy", "compact"),
            ("log.cleaner.backoff.ms", "1"),
        ]);
        let logs = Arc::new(log_manager(MemoryFiles::new()));
        let turns = Opening::new(2, 2);
        let table = Arc::new(PartitionTable::default());
        let mut top = supervisor();
        let replicas = [0, 1].map(replica_of);
        for replica in &replicas {
            let topic = Arc::new(LogConfig::lenient(&config, &Default::default()));
            replica.set_settings(ReplicaSettings::new(topic, &config));
            table.change(|table| table.insert(replica.clone()));
            top = top
                .child(child(spec(&logs, replica, &turns), &Writers::sharing(Arbiter::current())));
        }
        let _top = top.start();
        for replica in &replicas {
            until(|| replica.actor().is_up()).await;
            overwrite(replica, 0).await;
        }
        let [moved, other] = &replicas;
        let moving = Arc::new(Move::new(moved.clone(), 1, None));
        table.begin_move(moving.clone());
        let _cleaner = Cleaner::new(
            CleanerSpec {
                config: Arc::new(ArcSwap::from_pointee(config)),
                logs,
                table: table.clone(),
                clock: Clock::System,
                metrics: Metrics::new(),
                state: Arc::default(),
            },
            DeathWatch::nobody(),
        )
        .start();
        let is_compacted = |replica: &Replica| replica.shared_view().size() < 1_000;
        until(|| is_compacted(other)).await;
        overwrite(other, 3).await;
        until(|| is_compacted(other)).await;
        // The moved log is dirtier, so it would have been compacted first.
        assert!(!is_compacted(moved));
        table.end_move(&moving);
        until(|| is_compacted(moved)).await;
    });
}

#[test]
fn a_request_for_a_log_that_is_being_released_gets_the_log() {
    System::new().block_on(async {
        let (replica, _top) = running().await;
        for _ in 0..50 {
            let (seen, made, again) = tokio::join!(replica.view(), replica.make(), replica.view());
            assert_eq!((seen.map(drop), made, again.map(drop)), (Ok(()), Ok(()), Ok(())));
        }
    });
}

#[test]
fn the_last_append_is_synced_in_time_without_further_appends() {
    System::new().block_on(async {
        let config = Config::combined([("log.dirs", "/one"), ("log.flush.interval.ms", "100")]);
        let logs = Arc::new(log_manager(MemoryFiles::new()));
        let replica = replica_of(0);
        let metrics = Metrics::new();
        let topic = Arc::new(LogConfig::lenient(&config, &Default::default()));
        replica.set_settings(ReplicaSettings::new(topic, &config));
        replica.set_leadership(1, true, 0);
        let spec = PartitionSpec {
            metrics: metrics.clone(),
            ..spec(&logs, &replica, &Opening::new(2, 2))
        };
        let _top = start(spec).await;
        let (reply, answer) = oneshot::channel();
        let mut batch = BatchBuilder::new();
        batch.append(NOW, None, Some(b"last"));
        replica.append(Append::from_client(batch.build(), reply)).unwrap();
        assert!(answer.await.unwrap().is_ok());
        until(|| replica.shared_view().recovery_point() == 1).await;
        assert!(metrics.render(NOW).await.contains("logflushrateandtimems_count 1\n"));
    });
}

#[test]
fn logs_of_one_thread_are_closed_together() {
    System::new().block_on(async {
        let files = MemoryFiles::new();
        let logs = Arc::new(log_manager(files.clone()));
        let both = Arc::new(Barrier::new(2));
        let turns = Opening::new(2, 2);
        let thread = Arbiter::new();
        let spec = |replica: &Arc<Replica>| {
            let closed = logs.clone();
            let both = both.clone();
            let closed = move |replica: &Replica, log: &Log| {
                // Simulates a slow disk: neither log finishes closing before the other has begun.
                both.wait();
                closed.closed(0, &replica.name, log.offsets());
            };
            PartitionSpec { closed: Arc::new(closed), ..spec(&logs, replica, &turns) }
        };
        let (ended, end) = oneshot::channel();
        let mut top = supervisor().on_end(move |end| drop(ended.send(end)));
        let replicas = [0, 1].map(replica_of);
        for replica in &replicas {
            top = top.child(child(spec(replica), &Writers::sharing(thread.handle())));
        }
        let top = top.start();
        for replica in &replicas {
            until(|| replica.actor().is_up()).await;
            replica.view().await.unwrap();
        }
        top.do_send(Stop);
        assert_eq!(end.await, Ok(End::Stopped));
        logs.clean_shutdown(1);
        assert!(files.read(Path::new("/one/.kafka_cleanshutdown")).is_ok());
    });
}
