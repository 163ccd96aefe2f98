//! Full disks: a sync that finds no room, reserved room that is needed elsewhere, and limits on file sizes.

use rustix::io::Errno;

use super::*;
use crate::cache::{Cache, Limits};
use crate::cleaner::shrink_first_segment;
use crate::names;
use crate::view::ReadRange;

fn reopened(files: &MemoryFiles, recovery_point: Offset) -> Log {
    open_with(files, small(), &OpenOptions { recovery_point, now: NOW, ..OpenOptions::default() })
}

#[test]
fn a_log_that_cannot_be_created_leaves_no_directory() {
    let files = memory();
    files.set_capacity(Some(files.used()));
    let at = TopicPartition::new("t", 0);
    let opened =
        Log::open(Arc::new(files.clone()), dir(), at, Arc::new(small()), &OpenOptions::default());
    assert!(opened.is_err_and(|error| error.is_disk_full()));
    assert!(files.list(Path::new("/logs")).unwrap().is_empty());
}

#[test]
fn a_sync_that_finds_no_room_is_repeated_and_loses_nothing() {
    let (files, mut log) = new_log(small());
    for n in 0..20 {
        append(&mut log, producer_batch(7, 0, n, 1, false)).unwrap();
    }
    assert!(log.view().segments().len() > 1);
    let [first, second] = [20, 10].map(|end| log.prepare_flush(end).unwrap().unwrap());
    files.fill_at_sync_under(Some(dir()));
    assert!(first.run().unwrap_err().is_shortage());
    // The kernel reports an error only once: this sync would succeed without covering the records.
    files.fill_at_sync_under(None);
    assert!(second.run().unwrap_err().is_shortage());
    assert!(log.needs_rewriting() && !log.is_failed());
    assert!(log.prepare_flush(20).unwrap_err().is_shortage());
    assert_eq!(offsets(&log, 0).len(), 20);
    append(&mut log, producer_batch(7, 0, 20, 1, false)).unwrap();

    // The retry of the write finds no room either.
    files.fail_next(Call::Write, Errno::DQUOT);
    assert!(log.rewrite_unsynced().unwrap_err().is_shortage());
    assert!(log.needs_rewriting() && !log.is_failed());
    log.rewrite_unsynced().unwrap();
    let task = log.prepare_flush(21).unwrap().unwrap();
    task.run().unwrap();
    log.flushed(&task, NOW);
    assert_eq!(log.recovery_point(), 21);
    for seed in 0..32 {
        let log = reopened(&files.after_power_loss(seed), 21);
        assert_eq!(offsets(&log, 0).len(), 21, "seed {seed}");
        assert_eq!(log.producers().get(7).unwrap().last_sequence(), 20, "seed {seed}");
    }
}

#[test]
fn a_flush_that_failed_on_a_full_disk_can_be_repeated() {
    let (files, mut log) = new_log(small());
    append(&mut log, batch(1, 10, NOW)).unwrap();
    files.fill_at_sync_under(Some(dir()));
    for _ in 0..3 {
        assert!(log.flush(1, NOW).unwrap_err().is_shortage() && !log.is_failed());
    }
    assert!(log.close(NOW).unwrap_err().is_shortage());
    files.fill_at_sync_under(None);
    log.close(NOW).unwrap();
    assert_eq!(offsets(&reopened(&files.after_power_loss(3), 1), 0), [(0, 0)]);
}

#[test]
fn records_that_the_page_cache_has_lost_make_the_log_fail() {
    let (files, mut log) = new_log(small());
    append(&mut log, batch(1, 10, NOW)).unwrap();
    files.fill_at_sync_under(Some(dir()));
    assert!(log.flush(1, NOW).is_err());
    files.flip_bit(&dir().join(names::file(0, names::LOG)), 70 * 8).unwrap();
    assert!(!log.rewrite_unsynced().unwrap_err().is_shortage());
    assert!(log.is_failed());
}

#[test]
fn a_log_reopened_on_a_full_disk_can_be_read_and_is_synced_later() {
    let (files, mut log) = new_log(small());
    append(&mut log, batch(1, 10, NOW)).unwrap();
    files.lose_unsynced(&dir().join(names::file(0, names::LOG))).unwrap();
    log.abandon();
    files.fail_next(Call::Write, Errno::NOSPC);
    let options = OpenOptions { reopened: true, now: NOW, ..OpenOptions::default() };
    let mut log = open_with(&files, small(), &options);
    assert_eq!(offsets(&log, 0), [(0, 0)]);
    assert!(log.needs_rewriting());
    log.flush(1, NOW).unwrap();
    assert_eq!(offsets(&reopened(&files.after_power_loss(1), 1), 0), [(0, 0)]);
}

/// A log in the log directory `/logs`, with shared limits and reserves.
fn neighbour(files: &MemoryFiles, topic: &str, settings: LogSettings, cache: &Arc<Cache>) -> Log {
    let at = TopicPartition::new(topic, 0);
    let path = Path::new("/logs").join(names::partition(&at));
    let options = OpenOptions { cache: cache.clone(), now: NOW, ..OpenOptions::default() };
    Log::open(Arc::new(files.clone()), &path, at, Arc::new(settings), &options).unwrap()
}

fn preallocated() -> LogSettings {
    LogSettings { segment_bytes: 100_000, preallocate: true, ..LogSettings::default() }
}

#[test]
fn room_is_reserved_only_where_the_topic_asks_for_it() {
    let files = memory();
    let cache = Cache::new(Limits::default());
    let mut log = neighbour(&files, "a", LogSettings::default(), &cache);
    let before = files.used();
    let size = 3 << 20;
    append(&mut log, batch(1, size, NOW)).unwrap();
    append(&mut log, batch(1, size, NOW)).unwrap();
    assert!(files.used() - before < 2 * size as u64 + 1_000);
    let mut log = neighbour(&files, "b", preallocated(), &cache);
    let before = files.used();
    append(&mut log, batch(1, 10, NOW)).unwrap();
    assert!(files.used() - before >= 100_000);
    log.close(NOW).unwrap();
    assert!(files.used() - before < 1_000);
}

#[test]
fn a_preallocation_that_does_not_fit_takes_no_space() {
    let files = memory();
    let cache = Cache::new(Limits::default());
    let mut log = neighbour(&files, "a", preallocated(), &cache);
    let before = files.used();
    files.set_capacity(Some(before + 50_000));
    append(&mut log, batch(1, 10, NOW)).unwrap();
    assert!(files.used() - before < 1_000);
}

#[test]
fn a_reserve_keeps_no_file_open() {
    let files = memory();
    let cache = Cache::new(Limits::default());
    let mut log = neighbour(&files, "a", preallocated(), &cache);
    append(&mut log, batch(1, 10, NOW)).unwrap();
    let segment = log.view().segments()[0].clone();
    let file = Arc::downgrade(&segment.file().unwrap());
    segment.close_file();
    assert!(file.upgrade().is_none());
    assert!(log.place.release_reserves());
    assert!(files.used() < 1_000);
}

#[test]
fn a_write_on_a_full_disk_gets_the_space_preallocated_by_other_logs() {
    for rolls in [false, true] {
        let files = memory();
        let cache = Cache::new(Limits::default());
        let mut quiet = neighbour(&files, "quiet", preallocated(), &cache);
        append(&mut quiet, batch(1, 10, NOW)).unwrap();
        let mut busy = neighbour(&files, "busy", LogSettings::default(), &cache);
        append(&mut busy, batch(1, 10, NOW)).unwrap();
        files.set_capacity(Some(files.used()));
        if rolls {
            busy.roll(None, NOW).unwrap();
            continue;
        }
        append(&mut busy, batch(1, 50_000, NOW)).unwrap();
        // The log that had reserved the room continues without it.
        append(&mut quiet, batch(1, 10_000, NOW)).unwrap();
        assert_eq!((offsets(&quiet, 0).len(), offsets(&busy, 0).len()), (2, 2));
        let mut refused = [PendingAppend::new(batch(1, 50_000, NOW), Origin::Client)];
        assert!(busy.append_as_leader(&mut refused, EPOCH, NOW).unwrap_err().is_disk_full());
        assert!(!busy.is_failed());
    }
}

#[test]
fn room_that_a_killed_process_had_reserved_is_given_back_when_the_log_is_opened() {
    for clean_shutdown in [false, true] {
        let files = memory();
        let mut log = open(&files, preallocated());
        append(&mut log, batch(1, 10, NOW)).unwrap();
        let left = files.after_kill();
        assert!(left.used() > 100_000);
        let options = OpenOptions { clean_shutdown, now: NOW, ..OpenOptions::default() };
        let log = open_with(&left, small(), &options);
        assert!(left.used() < 1_000);
        assert_eq!(offsets(&log, 0), [(0, 0)]);
    }
}

#[test]
fn the_preallocated_space_of_a_failed_log_is_not_released() {
    let files = memory();
    let cache = Cache::new(Limits::default());
    let mut failed = neighbour(&files, "a", preallocated(), &cache);
    append(&mut failed, batch(1, 10, NOW)).unwrap();
    assert!(failed.place.release_reserves());
    assert!(!failed.place.release_reserves());
    failed.roll(None, NOW).unwrap();
    append(&mut failed, batch(1, 10, NOW)).unwrap();
    failed.fail();
    // Another incarnation of the log may write to the file now, and a truncation would cut off its records.
    assert!(!failed.place.release_reserves());
}

#[test]
fn a_file_at_its_largest_size_is_followed_by_another_segment() {
    let (files, mut log) = new_log(LogSettings::default());
    let mut appends = [PendingAppend::new(batch(1, 10, NOW), Origin::Client)];
    // Rolling would not help an empty segment, so the append fails. The first write is the epoch file's.
    files.fail_after(1, Call::Write, Errno::FBIG);
    assert!(log.append_as_leader(&mut appends, EPOCH, NOW).is_err() && !log.is_failed());
    append(&mut log, producer_batch(7, 0, 0, 1, false)).unwrap();
    files.fail_next(Call::Write, Errno::FBIG);
    append(&mut log, producer_batch(7, 0, 1, 1, false)).unwrap();
    let bases: Vec<_> = log.view().segments().iter().map(|one| one.base_offset()).collect();
    assert_eq!(bases, [0, 1]);
    assert_eq!(offsets(&log, 0), [(0, 0), (1, 1)]);
    let log = reopened(&files.after_kill(), 0);
    assert_eq!(offsets(&log, 0), [(0, 0), (1, 1)]);
    assert_eq!(log.producers().get(7).unwrap().last_sequence(), 1);
}

#[test]
fn a_follower_rolls_at_the_largest_size_too() {
    let (files, mut log) = new_log(LogSettings::default());
    let sent = |offset, epoch| {
        let mut batch = BatchBuilder::new().base_offset(offset).partition_leader_epoch(epoch);
        batch.append(NOW, None, Some(b"value"));
        batch.build()
    };
    log.append_as_follower(&sent(0, 1), -1, NOW).unwrap();
    // The leader epochs are written before the records.
    files.fail_after(1, Call::Write, Errno::FBIG);
    log.append_as_follower(&sent(5, 2), -1, NOW).unwrap();
    assert_eq!((log.view().segments().len(), log.log_end_offset()), (2, 6));
    assert_eq!(offsets(&log, 0), [(0, 0), (5, 5)]);
}

#[test]
fn files_with_unsynced_records_stay_open_while_others_can_be_closed() {
    let files = memory();
    let cache = Cache::new(Limits { files_max: 4, ..Limits::default() });
    let open = |topic: &str| neighbour(&files, topic, LogSettings::default(), &cache);
    let mut unsynced = open("unsynced");
    append(&mut unsynced, batch(1, 10, NOW)).unwrap();
    let synced: Vec<_> = ["a", "b", "c", "d", "e", "f"]
        .map(|topic| {
            let mut log = open(topic);
            append(&mut log, batch(1, 10, NOW)).unwrap();
            log.flush(1, NOW).unwrap();
            log
        })
        .into();
    let is_open = |log: &Log| log.view().segments()[0].is_open();
    assert!(is_open(&unsynced));
    assert!(synced.iter().filter(|log| is_open(log)).count() <= 3);
    // The limit holds even if no file is synced.
    let more: Vec<_> = ["g", "h", "i", "j", "k", "l"]
        .map(|topic| {
            let mut log = open(topic);
            append(&mut log, batch(1, 10, NOW)).unwrap();
            log
        })
        .into();
    assert!(more.iter().filter(|log| is_open(log)).count() <= 4);
}

#[test]
fn results_of_reads_count_as_open_files_unless_they_were_copied() {
    let cache = Cache::new(Limits { files_max: 4, ..Limits::default() });
    let mut log = neighbour(&memory(), "read", LogSettings::default(), &cache);
    append(&mut log, batch(1, 10, NOW)).unwrap();
    let range = ReadRange { from: 0, up_to: 1, max_bytes: 1_000, min_one: true };
    let read = |copy_max| [(); 4].map(|()| log.view().load(range, copy_max).unwrap().0);
    let copied = read(1_000);
    assert!(!log.view().is_short_of_files());
    let held = read(0);
    assert!(log.view().is_short_of_files());
    assert_eq!(held[0].to_vec().unwrap(), copied[0].to_vec().unwrap());
    drop(held);
    assert!(!log.view().is_short_of_files());
}

#[test]
fn a_deleted_segment_does_not_stay_open_until_the_next_sync() {
    let mut log = open(&memory(), small());
    append(&mut log, batch(1, 10, NOW)).unwrap();
    let segment = Arc::downgrade(&log.view().segments()[0]);
    log.roll(None, NOW).unwrap();
    log.set_high_watermark(1);
    log.delete_records(1).unwrap();
    assert_eq!(log.retain(NOW).unwrap().segments, 1);
    assert!(segment.upgrade().is_none(), "its file would keep its room");
}

#[test]
fn the_only_segment_is_deleted_without_a_free_byte() {
    let (files, mut log) = new_log(LogSettings::default());
    for sequence in 0..100 {
        append(&mut log, producer_batch(7, 0, sequence, 1, false)).unwrap();
    }
    log.set_high_watermark(100);
    files.set_capacity(Some(files.used()));
    log.delete_records(100).unwrap();
    log.drop_deleted(NOW).unwrap();
    assert_eq!((log.size(), log.log_start_offset(), log.log_end_offset()), (0, 100, 100));

    files.set_capacity(None);
    append(&mut log, producer_batch(7, 0, 100, 1, false)).unwrap();
    let log = reopened(&files.after_kill(), 0);
    assert_eq!(offsets(&log, 100), [(100, 100)]);
    assert_eq!(log.producers().get(7).unwrap().last_sequence(), 100);
}

#[test]
fn a_shrunk_segment_keeps_its_other_records_and_its_producers() {
    let (files, mut log) = new_log(LogSettings::default());
    for sequence in 0..2_000 {
        append(&mut log, producer_batch(7, 0, sequence, 1, false)).unwrap();
    }
    append(&mut log, batch(1, 10, NOW)).unwrap();
    append(&mut log, producer_batch(7, 0, 2_000, 1, false)).unwrap();
    log.set_high_watermark(2_000);
    log.delete_records(2_000).unwrap();

    assert!(!log.prepare_shrinking(10, NOW).unwrap(), "the other records do not fit");
    assert!(log.prepare_shrinking(1_000, NOW).unwrap());
    let replacement = shrink_first_segment(&log.prepare_cleaning().unwrap()).unwrap().unwrap();
    assert!(log.begin_replacing(&replacement).unwrap());
    assert!(log.finish_replacing(&replacement, NOW).unwrap());
    assert!(log.size() < 1_000, "{}", log.size());
    assert_eq!(offsets(&log, 2_000), [(2_000, 2_000), (2_001, 2_001)]);

    let after_crash = reopened(&files.after_kill(), 0);
    assert_eq!((after_crash.gap(), offsets(&after_crash, 2_000)), (None, offsets(&log, 2_000)));
    // A new leader lacks the last, uncommitted batch, so its producer sends it again.
    log.truncate_to(2_001, NOW).unwrap();
    assert_eq!(log.producers().get(7).unwrap().last_sequence(), 1_999);
    append(&mut log, producer_batch(7, 0, 2_000, 1, false)).unwrap();
}

#[test]
fn half_of_the_open_segments_are_closed_when_descriptors_are_short() {
    let files = memory();
    let cache = Cache::new(Limits::default());
    let open = |number: u8| neighbour(&files, &number.to_string(), LogSettings::default(), &cache);
    let mut logs = Vec::new();
    for number in 0..9 {
        let log = open(number);
        log.view().segments()[0].file().unwrap();
        logs.push(log);
    }
    let open_count = || logs.iter().filter(|log| log.view().segments()[0].is_open()).count();
    assert_eq!(open_count(), 9);
    cache.opened(&logs[8].view().segments()[0], true);
    assert!(open_count() <= 4);
}

#[test]
fn the_view_of_a_deleted_log_keeps_no_file_open() {
    let mut log = open(&memory(), small());
    append(&mut log, batch(1, 10, NOW)).unwrap();
    log.roll(None, NOW).unwrap();
    log.rename_for_delete(vltava_protocol::types::Uuid::ONE).unwrap();
    log.close(NOW).unwrap();
    assert!(log.view().segments().iter().all(|segment| !segment.is_open()));
}
