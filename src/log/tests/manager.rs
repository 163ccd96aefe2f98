//! Log directories: locks, checkpoints, discovery, clean and unclean stops.

use std::path::PathBuf;

use rustix::io::Errno;

use super::*;
use crate::cache::Limits;
use crate::files::memory::Call;
use crate::log_dir::CLEAN_SHUTDOWN;
pub(super) use crate::manager::LogManager;
use crate::names::{self, Directory};
use crate::partition_metadata;
use crate::view::PartitionView;

fn manager(files: &MemoryFiles) -> LogManager {
    let paths = [PathBuf::from("/a"), PathBuf::from("/b")];
    let limits = Limits { files_max: 3, index_bytes_max: 1 << 20 };
    let manager = LogManager::open(Arc::new(files.clone()), &paths, limits).unwrap();
    manager.begin();
    manager
}

fn open_in(manager: &LogManager, log_dir: usize, partition: i32) -> Log {
    let view = PartitionView::new(TopicPartition::new("t", partition));
    manager.open_log(log_dir, view, Arc::new(small()), Owner::default(), NOW).unwrap()
}

#[test]
fn a_clean_stop_counts_only_for_the_next_start() {
    let files = MemoryFiles::new();
    let first = manager(&files);
    let mut open: Vec<_> = (0..6).map(|n| open_in(&first, n as usize % 2, n)).collect();
    for log in &mut open {
        append(log, batch(3, 10, NOW)).unwrap();
    }
    assert!(first.cache().used().0 <= 3);
    open[2].delete_records(2).unwrap();
    for (n, log) in open.iter_mut().enumerate() {
        log.close(NOW).unwrap();
        first.closed(n % 2, &log.topic_partition().clone(), log.offsets());
    }
    assert_eq!(first.size_at_rest(0, &TopicPartition::new("t", 4)).unwrap(), open[4].size());
    assert_eq!(first.size_at_rest(0, &TopicPartition::new("t", 9)).unwrap(), 0);
    first.clean_shutdown(42);
    let text = files.read(Path::new("/a/.kafka_cleanshutdown")).unwrap();
    assert_eq!(text, br#"{"version":0,"brokerEpoch":42}"#);

    let second = manager(&files);
    let dir = &second.dirs()[1];
    assert!(dir.had_clean_shutdown() && files.read(&dir.path().join(CLEAN_SHUTDOWN)).is_err());
    assert_eq!(dir.previous_broker_epoch(), Some(42));
    let mut found: Vec<_> =
        second.discover().unwrap().into_iter().map(|found| (found.log_dir, found.kind)).collect();
    found.sort_by_key(|found| format!("{found:?}"));
    assert_eq!(found.len(), 6);
    assert_eq!(found[0], (0, Directory::Partition(TopicPartition::new("t", 0))));
    let log = open_in(&second, 0, 2);
    assert_eq!(
        (log.log_start_offset(), log.view().high_watermark(), log.log_end_offset()),
        (2, 3, 3)
    );
    // The other logs are not opened, and their offsets must outlive an unclean stop.
    second.write_checkpoints();

    let third = manager(&files.after_kill());
    assert!(!third.dirs()[0].had_clean_shutdown());
    let log = open_in(&third, 1, 5);
    assert_eq!(
        (log.recovery_point(), log.view().high_watermark(), log.log_end_offset()),
        (3, 3, 3)
    );
}

#[test]
fn a_failed_directory_takes_no_other_offline() {
    let files = MemoryFiles::new();
    let manager = manager(&files);
    let _log = open_in(&manager, 0, 0);
    let view = PartitionView::new(TopicPartition::new("t", 1));
    // A lack of descriptors is temporary, and a damaged log affects no other log.
    files.fail_next(Call::List, Errno::MFILE);
    let error =
        manager.open_log(1, view.clone(), Arc::new(small()), Owner::default(), NOW).unwrap_err();
    assert!(error.is_shortage());
    files.fail_next(Call::List, std::io::ErrorKind::Other);
    assert!(manager.open_log(1, view.clone(), Arc::new(small()), Owner::default(), NOW).is_err());
    files.fail_next(Call::Create, Errno::NFILE);
    manager.write_checkpoints();
    files.fail_next(Call::List, Errno::MFILE);
    assert!(manager.discover().unwrap_err().is_shortage());
    assert!(!manager.dirs()[1].is_offline() && !manager.dirs()[0].is_offline());
    files.break_under(Some(Path::new("/b")));
    assert!(manager.open_log(1, view.clone(), Arc::new(small()), Owner::default(), NOW).is_err());
    assert!(manager.dirs()[1].is_offline() && !manager.dirs()[0].is_offline());
    assert_eq!(
        code(manager.open_log(1, view, Arc::new(small()), Owner::default(), NOW)),
        ErrorCode::KafkaStorageError
    );
    assert_eq!(manager.discover().unwrap().len(), 1);
    assert_eq!(manager.pick_dir(&[7, 0], |_| false), Some(0));
    manager.dirs()[0].set_offline(&"a test");
    assert_eq!(manager.pick_dir(&[7, 0], |_| false), None);
}

#[test]
fn new_partitions_avoid_cordoned_directories() {
    let manager = manager(&MemoryFiles::new());
    let picked = |cordoned: &[&str]| {
        manager.pick_dir(&[7, 0], |dir| cordoned.iter().any(|one| Path::new(one) == dir))
    };
    assert_eq!([picked(&[]), picked(&["/a"])], [Some(1); 2]);
    assert_eq!([picked(&["/b"]), picked(&["/a", "/b"])], [Some(0); 2]);
}

/// Whether the next process finds a clean stop, for each directory.
fn clean_after(files: &MemoryFiles) -> [bool; 2] {
    let next = manager(&files.after_kill());
    [0, 1].map(|at| next.dirs()[at].had_clean_shutdown())
}

#[test]
fn a_stop_is_clean_where_every_log_is_closed() {
    let files = MemoryFiles::new();
    let first = manager(&files);
    let mut open: Vec<_> = (0..4).map(|n| open_in(&first, n as usize % 2, n)).collect();
    for log in &mut open {
        append(log, batch(3, 10, NOW)).unwrap();
    }
    for (n, log) in open.iter_mut().enumerate().take(3) {
        log.close(NOW).unwrap();
        first.closed(n % 2, &log.topic_partition().clone(), log.offsets());
    }
    // The last log is still in use and not closed.
    first.clean_shutdown(1);
    assert_eq!(clean_after(&files), [true, false]);
    let view = PartitionView::new(TopicPartition::new("t", 5));
    assert!(first.open_log(0, view, Arc::new(small()), Owner::default(), NOW).is_err());
}

#[test]
fn a_stop_is_not_clean_without_its_checkpoints() {
    let files = MemoryFiles::new();
    let first = manager(&files);
    for at in 0..2 {
        let mut log = open_in(&first, at, at as i32);
        append(&mut log, batch(3, 10, NOW)).unwrap();
        log.close(NOW).unwrap();
        first.closed(at, &log.topic_partition().clone(), log.offsets());
    }
    // Fail the third file creation, which is the second checkpoint file of the first directory.
    files.fail_after(2, Call::Create, Errno::MFILE);
    first.clean_shutdown(1);
    assert_eq!(clean_after(&files), [false, true]);
}

#[test]
fn a_stop_is_not_clean_while_a_log_is_unrecovered_after_a_crash() {
    let files = MemoryFiles::new();
    let first = manager(&files);
    for n in 0..2 {
        append(&mut open_in(&first, n, n as i32), batch(3, 10, NOW)).unwrap();
    }
    let files = files.after_kill();
    let second = manager(&files);
    let mut log = open_in(&second, 0, 0);
    log.close(NOW).unwrap();
    second.closed(0, &log.topic_partition().clone(), log.offsets());
    second.clean_shutdown(2);
    assert_eq!(clean_after(&files), [true, false]);
}

/// Appends three batches to a new log, and checks that a new process finds them.
fn begin_again(files: &MemoryFiles, manager: &LogManager) {
    let mut log = open_in(manager, 0, 0);
    assert_eq!((log.log_start_offset(), log.log_end_offset()), (0, 0));
    for _ in 0..3 {
        append(&mut log, batch(1, 10, NOW)).unwrap();
    }
    let log = open_in(&self::manager(&files.after_kill()), 0, 0);
    assert_eq!((log.log_start_offset(), log.log_end_offset()), (0, 3));
}

#[test]
fn a_recreated_log_inherits_nothing_from_the_deleted_one() {
    let files = MemoryFiles::new();
    let first = manager(&files);
    let mut log = open_in(&first, 0, 0);
    for _ in 0..10 {
        append(&mut log, batch(1, 10, NOW)).unwrap();
    }
    log.delete_records(8).unwrap();
    first.note(0, &log.topic_partition().clone(), || log.offsets());
    first.write_checkpoints();
    log.rename_for_delete(vltava_protocol::types::Uuid::ONE).unwrap();
    // The process dies, and the next one does not know about the deletion.
    let left = files.after_kill();
    begin_again(&left, &manager(&left));
    first.forget(0, log.topic_partition());
    begin_again(&files, &first);
}

#[test]
fn records_appended_after_a_truncation_do_not_count_as_compacted() {
    for is_full in [false, true] {
        truncate_compacted(is_full);
    }
}

/// Tests the truncation of a compacted log. With `is_full`, the checkpoint writes first hit a full disk.
fn truncate_compacted(is_full: bool) {
    let files = MemoryFiles::new();
    let first = manager(&files);
    let mut log = open_in(&first, 0, 0);
    for _ in 0..10 {
        append(&mut log, batch(1, 10, NOW)).unwrap();
    }
    log.flush(10, NOW).unwrap();
    let at = log.topic_partition().clone();
    first.note(0, &at, || log.offsets());
    first.note_cleaned(0, &at, 8);
    first.write_checkpoints();
    log.truncate_to(5, NOW).unwrap();
    if is_full {
        files.fill_under(Some(Path::new("/a")));
        assert!(first.truncated(0, &at, log.offsets()).unwrap_err().is_shortage());
        files.fill_under(None);
    }
    first.truncated(0, &at, log.offsets()).unwrap();
    assert_eq!(first.cleaned(0, &at), Some(5));
    assert_eq!(manager(&files.after_kill()).cleaned(0, &at), Some(5), "after a crash");
}

#[test]
fn records_that_replace_truncated_committed_ones_are_not_committed() {
    let files = MemoryFiles::new();
    let first = manager(&files);
    let mut log = open_in(&first, 0, 0);
    for _ in 0..10 {
        append(&mut log, batch(1, 10, NOW)).unwrap();
    }
    log.advance(10, || ());
    let at = log.topic_partition().clone();
    first.note(0, &at, || log.offsets());
    first.write_checkpoints();
    log.truncate_to(5, NOW).unwrap();
    first.cut(0, &at, log.offsets()).unwrap();
    assert_eq!(manager(&files.after_kill()).high_watermark_at_rest(0, &at), Some(5));
}

#[test]
fn deleted_records_that_are_back_after_a_crash_have_their_epochs() {
    let files = MemoryFiles::new();
    let first = manager(&files);
    let mut log = open_in(&first, 0, 0);
    for epoch in [2, 2, 3, 3, 3] {
        let pending = PendingAppend::new(batch(1, 10, NOW), Origin::Client);
        log.append_as_leader(&mut [pending], epoch, NOW).unwrap();
    }
    let before = log.view().epochs();
    log.flush(5, NOW).unwrap();
    log.advance(5, || ());
    let at = log.topic_partition().clone();
    first.note(0, &at, || log.offsets());
    first.write_checkpoints();
    log.delete_records(4).unwrap();
    let log = open_in(&manager(&files.after_kill()), 0, 0);
    assert_eq!((log.log_start_offset(), log.view().epochs()), (0, before));
}

#[test]
fn interrupted_compactions_are_finished_or_undone() {
    let files = memory();
    let mut log = open(&files, small());
    for _ in 0..30 {
        append(&mut log, batch(3, 30, NOW)).unwrap();
    }
    log.close(NOW).unwrap();
    let bases: Vec<_> = log.view().segments().iter().map(|segment| segment.base_offset()).collect();
    let name = |base: Offset, suffix: &str| dir().join(format!("{base:020}{suffix}"));
    let copy = |files: &MemoryFiles, from: &Path, to: &Path| {
        let bytes = files.read(from).unwrap();
        files.create(to).unwrap().write_at(&bytes, 0).unwrap();
    };
    let options = OpenOptions { clean_shutdown: true, now: NOW, ..OpenOptions::default() };
    // The first two segments became one. Its file does not have its final name yet.
    let swapped = files.after_kill();
    copy(&swapped, &name(bases[0], ".log"), &name(bases[0], ".log.swap"));
    swapped.remove(&name(bases[0], ".index")).unwrap();
    let log = open_with(&swapped, small(), &options);
    assert_eq!(offsets(&log, 0).len(), 30);
    // A compaction that was not finished is undone.
    let cleaned = files.after_kill();
    for suffix in [".log.cleaned", ".index.cleaned", ".log.swap", ".log.deleted"] {
        cleaned.create(&name(bases[1], suffix)).unwrap();
    }
    cleaned.create(&dir().join("00000000000000000009-0000000001.checkpoint.deleted")).unwrap();
    let log = open_with(&cleaned, small(), &options);
    assert_eq!(offsets(&log, 0).len(), 30);
    let odd: Vec<_> = cleaned
        .list(dir())
        .unwrap()
        .into_iter()
        .map(|entry| entry.name)
        .filter(|name| name.matches('.').count() > 1)
        .collect();
    assert_eq!(odd, ["00000000000000000009-0000000001.checkpoint.deleted"]);
}

#[test]
fn a_new_directory_is_whole_or_not_there() {
    let at = TopicPartition::new("t", 0);
    let id = vltava_protocol::types::Uuid::ONE;
    let owner = Owner { topic_id: Some(id), leader_epoch: Some(4), ..Owner::default() };
    let opened = |manager: &LogManager| {
        manager.open_log(0, PartitionView::new(at.clone()), Arc::new(small()), owner, NOW)
    };
    let mut found = [0; 3];
    let files = MemoryFiles::new();
    let first = manager(&files);
    files.keep_crash_states();
    let log = opened(&first).unwrap();
    assert_eq!(log.view().latest_epoch().unwrap().epoch, 4);
    let done = files.after_kill();
    for death in files.take_crash_states().into_iter().chain([done]) {
        let left = death.after_kill();
        let second = manager(&left);
        let kinds: Vec<_> = second.discover().unwrap().into_iter().map(|one| one.kind).collect();
        match kinds.as_slice() {
            [] => found[0] += 1,
            [Directory::Deleted(half)] if *half == at => found[1] += 1,
            [Directory::Partition(whole)] if *whole == at => {
                found[2] += 1;
                let dir = Path::new("/a/t-0");
                assert_eq!(partition_metadata::read(&left, dir).unwrap(), Some(id));
                let names: Vec<_> =
                    left.list(dir).unwrap().into_iter().map(|entry| entry.name).collect();
                assert_eq!(names.len(), 5, "{names:?}");
            }
            other => panic!("{other:?}"),
        }
        assert_eq!(opened(&second).unwrap().topic_id().unwrap(), Some(id));
        // After a power loss the names exist or not; the log can be opened in both cases.
        for seed in 0..8 {
            let third = manager(&death.after_power_loss(seed));
            assert_eq!(opened(&third).unwrap().topic_id().unwrap(), Some(id), "{seed}");
        }
    }
    assert!(found[1] > 3 && found[2] > 0, "{found:?}");
}

#[test]
fn an_aborted_start_leaves_the_last_stop_clean() {
    let files = MemoryFiles::new();
    manager(&files).clean_shutdown(7);
    for _ in 0..2 {
        let dirs = [PathBuf::from("/a")];
        let manager = LogManager::open(Arc::new(files.clone()), &dirs, Limits::default()).unwrap();
        assert_eq!(manager.dirs()[0].previous_broker_epoch(), Some(7));
    }
}

#[test]
fn an_empty_partition_has_its_index_files_and_no_open_file() {
    let files = memory();
    let log = open(&files, LogSettings::default());
    for suffix in names::SEGMENT_SUFFIXES.into_iter().filter(|suffix| *suffix != names::TXN_INDEX) {
        assert_eq!(Files::len(&files, &dir().join(names::file(0, suffix))).unwrap(), 0, "{suffix}");
    }
    assert!(log.is_blank() && !log.view().segments()[0].is_open());
}

#[test]
fn a_directory_from_the_time_of_zookeeper_gets_an_id() {
    use crate::meta_properties::MetaProperties;
    let files = MemoryFiles::new();
    let dir = PathBuf::from("/a");
    files.create_dir(&dir).unwrap();
    let cluster_id = Some("C6sIt0qJS0Gj12MM8NLcZw".to_owned());
    let old = MetaProperties { version: 0, cluster_id, node_id: Some(7), directory_id: None };
    old.write(&files, &dir).unwrap();
    manager(&files).assign_directory_ids().unwrap();
    let named = MetaProperties::read(&files, &dir).unwrap().unwrap();
    assert!(named.directory_id.is_some());
    assert_eq!(MetaProperties { directory_id: None, ..named }, old);
}

#[test]
fn records_whose_sync_has_failed_in_an_earlier_process_reach_the_disk() {
    let mut files = MemoryFiles::new();
    for has_room in [false, true] {
        let manager = manager(&files);
        files.fsync_dir(Path::new("/")).unwrap();
        let mut log = open_in(&manager, 0, 0);
        append(&mut log, batch(1, 10, NOW)).unwrap();
        files.fill_at_sync_under((!has_room).then_some(Path::new("/a")));
        assert_eq!(log.flush(log.log_end_offset(), NOW).is_ok(), has_room);
        files = files.after_kill();
    }
    let files = files.after_power_loss(0);
    let note = Path::new("/a/.sync-failed");
    let last = manager(&files);
    let mut log = open_in(&last, 0, 0);
    assert_eq!(log.log_end_offset(), 2);

    log.close(NOW).unwrap();
    last.closed(0, &log.topic_partition().clone(), log.offsets());
    last.clean_shutdown(1);
    assert!(files.len(note).is_ok());
    manager(&files);
    assert!(files.len(note).is_err());
}

#[test]
fn a_log_that_is_being_made_counts_as_deleted_only_for_the_next_process() {
    let files = MemoryFiles::new();
    let first = manager(&files);
    let at = TopicPartition::new("t", 0);
    files.fail_next(Call::Rename, Errno::NOSPC);
    files.fail_next(Call::Remove, Errno::IO);
    let view = PartitionView::new(at.clone());
    assert!(first.open_log(0, view, Arc::new(small()), Owner::default(), NOW).is_err());
    assert_eq!(first.discover().unwrap(), []);
    assert_eq!(manager(&files.after_kill()).discover().unwrap()[0].kind, Directory::Deleted(at));
}
