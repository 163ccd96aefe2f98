//! The journal beside several logs, failing disks and other programs. `crash` tries a crash at each of its steps.

use std::io::ErrorKind::StorageFull;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use super::*;
use crate::cache::Limits;
use crate::journal::Ticket;
use crate::manager::LogManager;
use crate::meta_properties::MetaProperties;
use crate::view::PartitionView;
use vltava_protocol::types::Uuid;

const SEGMENT: &str = "/logs/t-0/00000000000000000000.log";
const FIRST: &str = "/logs/journal/0";

fn poll(ticket: &mut Ticket) -> Poll<bool> {
    pin!(ticket).poll(&mut Context::from_waker(Waker::noop()))
}

fn work(log: &Log) {
    while let Some(job) = log.journal_job() {
        job.run(|| ());
    }
}

/// Whether the journal has made the log's records durable.
pub(super) fn commit(log: &mut Log) -> bool {
    let ticket = log.journal();
    work(log);
    ticket.is_some_and(|mut ticket| poll(&mut ticket) == Poll::Ready(true))
}

fn start(files: &MemoryFiles) -> LogManager {
    let logs = LogManager::open(Arc::new(files.clone()), &["/logs".into()], Limits::default());
    logs.unwrap().with_master_keys(MasterKeys::new(master_keys())).with_journals(400_000)
}

fn try_open(logs: &LogManager, partition: i32, owner: Owner) -> Result<Log, Error> {
    let view = PartitionView::new(TopicPartition::new("t", partition));
    let settings = LogSettings { flush_messages: 1, segment_bytes: 1 << 20, ..small() };
    logs.open_log(0, view, Arc::new(settings), owner, NOW)
}

fn open_log(logs: &LogManager, partition: i32) -> Log {
    try_open(logs, partition, Owner::default()).unwrap()
}

/// Ends the replay, as a node does once its logs are open. Returns whether it has reported a loss.
fn has_loss(logs: &LogManager) -> bool {
    logs.dirs()[0].journal().unwrap().renew().unwrap();
    !logs.journal_losses().is_empty()
}

fn write(log: &mut Log) -> bool {
    append(log, batch(1, 100, NOW)).unwrap();
    commit(log)
}

/// A log with two synced records, and two in the journal.
fn journaled(logs: &LogManager, partition: i32) -> Log {
    let mut log = open_log(logs, partition);
    for _ in 0..2 {
        write(&mut log);
        log.flush(Offset::MAX, NOW).unwrap();
    }
    assert!(write(&mut log) && write(&mut log));
    assert_eq!((log.recovery_point(), log.durable_end()), (2, 4));
    log
}

fn setup() -> (MemoryFiles, LogManager, Log) {
    let files = memory();
    let logs = start(&files);
    let log = journaled(&logs, 0);
    (files, logs, log)
}

/// The files after a power failure that takes all that the first segment has not synced.
fn crashed(files: &MemoryFiles) -> MemoryFiles {
    let left = files.after_kill();
    left.lose_unsynced(Path::new(SEGMENT)).unwrap();
    left.after_power_loss(0)
}

/// The log's end at the next start, and whether that has reported a loss.
fn restarted(files: &MemoryFiles) -> (Offset, bool) {
    let logs = start(files);
    (open_log(&logs, 0).log_end_offset(), has_loss(&logs))
}

/// Flips a bit in the records of the journal's entry number `entry`.
fn damage_entry(files: &MemoryFiles, entry: usize) {
    let bytes = files.read(Path::new(FIRST)).unwrap();
    let values = bytes.windows(100).enumerate().filter(|(_, it)| *it == [b'v'; 100]);
    let at = values.map(|(at, _)| at).nth(entry).unwrap();
    files.flip_bit(Path::new(FIRST), at as u64 * 8).unwrap();
}

fn has_values(files: &MemoryFiles) -> bool {
    files.read(Path::new(FIRST)).unwrap().windows(20).any(|bytes| bytes == [b'v'; 20])
}

#[test]
fn one_write_and_one_sync_serve_all_logs() {
    let files = memory();
    let logs = start(&files);
    let mut all = Vec::from_iter((0..10).map(|partition| journaled(&logs, partition)));
    all.iter_mut().for_each(|log| assert!(append(log, batch(1, 100, NOW)).is_ok()));
    let mut tickets = Vec::from_iter(all.iter_mut().map(|log| log.journal().unwrap()));
    assert!(tickets.iter_mut().all(|it| poll(it).is_pending()) && all[0].is_flush_due(NOW));
    let before = files.changes();
    work(&all[0]);
    assert_eq!(files.changes() - before, 2);
    assert!(
        tickets.iter_mut().all(|it| poll(it) == Poll::Ready(true)) && !all[0].is_flush_due(NOW)
    );
    let next = start(&files.after_power_loss(1));
    assert!((0..10).all(|partition| open_log(&next, partition).log_end_offset() == 5));
}

#[test]
fn only_logs_that_write_at_once_wait_for_each_other() {
    let (_, logs, log) = setup();
    let mut both = [log, journaled(&logs, 1)];
    let mut gathers = |writers: usize| {
        for log in &mut both[..writers] {
            append(log, batch(1, 100, NOW)).unwrap();
            assert!(log.journal().is_some());
        }
        let mut has_gathered = false;
        both[0].journal_job().unwrap().run(|| has_gathered = true);
        has_gathered
    };
    assert!(!gathers(1) && gathers(2));
    assert_eq!((0..20).filter(|_| gathers(1)).count(), 7);
}

#[test]
fn a_large_batch_is_not_written_twice() {
    let (files, _logs, mut log) = setup();
    append(&mut log, batch(1, 70_000, NOW)).unwrap();
    assert!(!commit(&mut log));
    log.flush(Offset::MAX, NOW).unwrap();
    assert!(write(&mut log));
    assert_eq!(restarted(&crashed(&files)), (6, false));
}

#[test]
fn an_interrupted_replay_can_be_repeated() {
    let (files, _logs, _log) = setup();
    let left = crashed(&files);
    left.keep_crash_states();
    restarted(&left);
    for (at, death) in (0..).zip(left.take_crash_states()) {
        assert_eq!(restarted(&death.after_power_loss(at)), (4, false), "at {at}");
    }
}

#[test]
fn earlier_releases_cannot_start_while_only_the_journal_has_a_record() {
    let files = memory();
    let top = Path::new("/logs");
    let properties = format(&files);
    let stored = |files: &MemoryFiles| files.read(&top.join("meta.properties")).unwrap();
    let released = stored(&files);
    let logs = start(&files);
    let _log = journaled(&logs, 0);

    let left = crashed(&files);
    assert_eq!(MetaProperties::read(&left, top).unwrap().as_ref(), Some(&properties));
    properties.write(&left, top).unwrap();
    assert!(String::from_utf8(stored(&left)).unwrap().contains("\nversion=1001\n"));
    left.keep_crash_states();
    restarted(&left);
    assert_eq!(stored(&left), released);
    for (at, death) in (0..).zip(left.take_crash_states()) {
        let left = death.after_power_loss(at);
        assert!(stored(&left) != released || open(&left, small()).log_end_offset() == 4, "at {at}");
    }
    logs.clean_shutdown(1);
    assert_eq!(stored(&crashed(&files)), released);
}

#[test]
fn cut_records_and_those_of_a_deleted_topic_do_not_return() {
    let (files, logs, mut log) = setup();
    log.truncate_to(3, NOW).unwrap();
    assert_eq!(restarted(&crashed(&files)), (3, false));
    write(&mut log);
    log.flush(Offset::MAX, NOW).unwrap();
    assert!(write(&mut log));
    log.rename_dir("gone").unwrap();
    let mut namesake = open_log(&logs, 0);
    (0..4).for_each(|_| assert!(!write(&mut namesake)));
    namesake.flush(Offset::MAX, NOW).unwrap();
    assert_eq!(restarted(&crashed(&files)), (4, false));
}

#[test]
fn a_failing_journal_promises_nothing_and_allows_no_cut() {
    let (files, logs, mut log) = setup();
    files.fill_at_sync_under(Some(Path::new(FIRST)));
    assert!(!write(&mut log) && log.is_flush_due(NOW));
    assert!(log.truncate_to(3, NOW).is_err() && log.truncate_to(3, NOW).is_err());
    files.fill_at_sync_under(None);
    assert!(!has_loss(&logs) && write(&mut log));
    assert_eq!(restarted(&crashed(&files)), (6, false));
}

#[test]
fn entries_stay_until_a_segment_whose_sync_has_failed_is_written_again() {
    let (files, logs, _log) = setup();
    let journal = logs.dirs()[0].journal().unwrap();
    files.fill_at_sync_under(Some(dir()));
    assert_eq!(journal.renew().unwrap_err().kind(), StorageFull);
    assert_eq!(restarted(&crashed(&files)), (4, false));
    files.fill_at_sync_under(None);
    journal.renew().unwrap();
    assert!(!has_values(&files));
    assert_eq!(restarted(&crashed(&files)), (4, false));
}

#[test]
fn the_journal_is_bounded_and_gone_after_a_clean_stop() {
    let (files, logs, mut log) = setup();
    assert!((0..3_000).all(|_| write(&mut log)) && log.recovery_point() > 2_000);
    assert_eq!(Files::len(&files, Path::new(FIRST)).unwrap(), 200_000);
    logs.clean_shutdown(1);
    assert!(crashed(&files).list(Path::new("/logs/journal")).is_err());
    assert_eq!(restarted(&crashed(&files)), (3_004, false));
}

#[test]
fn an_encrypted_topic_has_nothing_in_clear_there() {
    assert!(has_values(&setup().0));
    encrypt(Some("one"));
    assert!(!has_values(&setup().0));
    encrypt(None);
}

/// Gives the log directory a `meta.properties` without the journal's mark.
fn format(files: &MemoryFiles) -> MetaProperties {
    let cluster_id = Some("c".to_owned());
    let node_id = Some(1);
    let properties = MetaProperties { version: 1, cluster_id, node_id, directory_id: None };
    properties.write(files, Path::new("/logs")).unwrap();
    properties
}

#[test]
fn records_that_another_program_has_written_are_not_overwritten() {
    let left = crashed(&setup().0);
    format(&left);
    append(&mut open(&left, small()), batch(7, 10, NOW)).unwrap();
    assert_eq!(restarted(&left), (9, true));

    let left = crashed(&setup().0);
    left.create(Path::new("/logs/.kafka_cleanshutdown")).unwrap();
    assert_eq!(restarted(&left), (2, true));
}

#[test]
fn an_intact_entry_wins_over_stale_bytes() {
    let left = crashed(&setup().0);
    let segment = left.open(Path::new(SEGMENT)).unwrap();
    segment.write_at(&[0xa5; 5_000], segment.len().unwrap()).unwrap();
    assert_eq!(restarted(&left), (4, false));
}

#[test]
fn a_damaged_entry_costs_only_itself() {
    let files = memory();
    let logs = start(&files);
    let mut both = [journaled(&logs, 0), journaled(&logs, 1)];
    // Two renewals, so that the first file is the current one again, and empty.
    assert!(!has_loss(&logs) && both.iter_mut().all(write) && !has_loss(&logs));
    assert!([0, 0, 1, 0, 1].into_iter().all(|at| write(&mut both[at])));
    files.lose_unsynced(Path::new("/logs/t-1/00000000000000000000.log")).unwrap();
    for is_alone in [true, false] {
        let left = crashed(&files);
        damage_entry(&left, 1);
        let logs = start(&left);
        let open = |at| try_open(&logs, at, Owner { is_alone, ..Owner::default() }).unwrap();
        let bases = |log: Log| Vec::from_iter(offsets(&log, 0).into_iter().map(|it| it.0));
        // A replica that has others ends before the loss, and fetches the rest.
        let expected: &[_] = if is_alone { &[0, 1, 2, 3, 4, 5, 7] } else { &[0, 1, 2, 3, 4, 5] };
        assert_eq!(bases(open(0)), expected);
        assert_eq!(bases(open(1)), [0, 1, 2, 3, 4, 5, 6]);
        assert!(has_loss(&logs) && has_loss(&start(&left)), "it is reported after each start");
    }
}

#[test]
fn the_only_replica_does_not_give_out_a_lost_offset_again() {
    let (files, logs, _log) = setup();
    let _later = journaled(&logs, 1);
    let left = crashed(&files);
    damage_entry(&left, 1);
    let owner = Owner { is_alone: true, ..Owner::default() };
    let mut log = try_open(&start(&left), 0, owner).unwrap();
    assert_eq!(append(&mut log, batch(1, 10, NOW)).unwrap().base_offset, 4);
    assert_eq!(offsets(&log, 2), [(2, 2), (4, 4)]);
}

#[test]
fn entries_do_not_go_into_another_topic_of_the_same_name() {
    let of = |id| Owner { topic_id: Some(Uuid::from_bytes([id; 16])), ..Owner::default() };
    let files = memory();
    let logs = start(&files);
    let _first = journaled(&logs, 1);
    let mut log = try_open(&logs, 0, of(1)).unwrap();
    for _ in 0..2 {
        write(&mut log);
        log.flush(Offset::MAX, NOW).unwrap();
    }
    assert!(write(&mut log));
    let left = crashed(&files);
    left.rename(dir(), Path::new("/elsewhere")).unwrap();
    drop(open_with(&left, small(), &OpenOptions { owner: of(2), ..OpenOptions::default() }));
    let logs = start(&left);
    assert_eq!(try_open(&logs, 0, of(2)).unwrap().log_end_offset(), 0);
    assert!(has_loss(&logs));
}

#[test]
fn a_log_that_cannot_be_replayed_holds_up_no_other_and_loses_nothing() {
    let (files, logs, _log) = setup();
    let _other = journaled(&logs, 1);
    let left = crashed(&files);
    left.fill_under(Some(dir()));
    let logs = start(&left);
    assert!(try_open(&logs, 0, Owner::default()).is_err());
    assert_eq!(open_log(&logs, 1).log_end_offset(), 4);
    assert!(logs.dirs()[0].journal().unwrap().renew().is_err());
    left.fill_under(None);
    assert_eq!(restarted(&left.after_power_loss(0)), (4, false));
    assert_eq!((open_log(&logs, 0).log_end_offset(), has_loss(&logs)), (4, false));
}

#[test]
fn records_that_are_cut_after_their_replay_do_not_return() {
    let left = crashed(&setup().0);
    open_log(&start(&left), 0).truncate_to(3, NOW).unwrap();
    assert_eq!(restarted(&left.after_power_loss(0)), (3, false));
}

#[test]
fn a_missing_journal_is_a_loss_until_its_note_is_removed() {
    let files = memory();
    format(&files);
    let logs = start(&files);
    let _log = journaled(&logs, 0);
    let left = crashed(&files);
    left.rename(Path::new("/logs/journal"), Path::new("/elsewhere")).unwrap();
    assert_eq!([restarted(&left), restarted(&left)], [(2, true); 2]);
    left.remove(Path::new("/logs/journal.kept.missing")).unwrap();
    assert_eq!(restarted(&left), (2, false));
}

#[test]
fn a_damaged_header_costs_nothing_and_an_unknown_version_is_refused() {
    let left = crashed(&setup().0);
    left.flip_bit(Path::new(FIRST), 20 * 8).unwrap();
    assert_eq!(restarted(&left), (4, false));

    let left = crashed(&setup().0);
    let mut header = [&b"vltava journal\n\x03"[..], &[1; 16]].concat();
    header.extend(vltava_protocol::wire::records::checksum(&header).to_be_bytes());
    left.open(Path::new(FIRST)).unwrap().write_at(&header, 0).unwrap();
    let refused = LogManager::open(Arc::new(left), &["/logs".into()], Limits::default());
    assert!(refused.unwrap_err().to_string().contains("has version 3"));
}
