//! Kept records through crashes.

use super::*;
use crate::Owner;
use crate::append::PendingAppend;
use crate::cache::Limits;
use crate::files::memory::{Call, MemoryFiles, Quirks};
use crate::manager::LogManager;
use crate::producers::Origin;
use crate::settings::LogSettings;
use crate::view::PartitionView;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{PartitionId, TopicId, TopicPartition, Uuid};
use vltava_protocol::undo::Whole;
use vltava_protocol::wire::records::BatchBuilder;

const NEW: TopicId = Uuid::from_bytes([7; 16]);

fn manager(files: &MemoryFiles) -> LogManager {
    LogManager::open(Arc::new(files.clone()), &["/d".into()], Limits::default()).unwrap()
}

fn open(logs: &LogManager, topic: &str, id: TopicId) -> Result<Log, Error> {
    let settings = LogSettings {
        segment_bytes: 100,
        retention_ms: -1,
        undo: Some(Settings::default()),
        ..LogSettings::default()
    };
    let view = PartitionView::new(TopicPartition::new(topic, 0));
    let owner = Owner { topic_id: Some(id), ..Owner::default() };
    logs.open_log(0, view, Arc::new(settings), owner, 0)
}

/// A log of six segments with two records each, whose first record is deleted.
fn filled(logs: &LogManager) -> Log {
    let mut log = open(logs, "t", Uuid::ONE).unwrap();
    for offset in (0..12).step_by(2) {
        let mut batch = BatchBuilder::new().base_offset(offset).partition_leader_epoch(4);
        (0..2).for_each(|_| batch.append(0, None, Some(&[0; 30])));
        log.append_as_follower(&batch.build(), 4, 0).unwrap();
    }
    log.set_high_watermark(12);
    log.delete_records(1).unwrap();
    log
}

#[test]
fn an_act_finds_its_records_in_later_folders_and_in_the_log() {
    // The files in memory have no hard links.
    let files = crate::files::disk::Disk;
    let dir = tempfile::tempdir().unwrap();
    let logs = LogManager::open(
        Arc::new(crate::files::disk::Disk),
        &[dir.path().into()],
        Limits::default(),
    );
    let mut log = filled(&logs.unwrap());
    for offset in [3, 7] {
        log.delete_records_for("User:a", offset, offset).unwrap();
        log.retain(0).unwrap();
    }
    let all = folders(&files, &log.dir()).unwrap();
    let found = [0, 1].map(|act| DeletedPrefix::find(&files, &log.dir(), &all[act..], 7).unwrap());
    let found = found.map(|front| (front.offsets, Vec::from_iter(front.segments.into_keys())));
    assert_eq!(found, [(1..3, vec![0, 2]), (3..7, vec![2, 4, 6])]);
}

#[test]
fn an_act_does_not_count_on_a_segment_that_is_shrunk() {
    let files = MemoryFiles::new();
    let mut log = filled(&manager(&files));
    log.delete_records_for("User:a", 3, 5).unwrap();
    let restorable = |log: &Log| {
        let all = folders(&files, &log.dir()).unwrap();
        DeletedPrefix::find(&files, &log.dir(), &all, 3).unwrap().offsets
    };
    assert_eq!(restorable(&log), 1..3);
    log.give_up_for_undo(2).unwrap();
    assert!(restorable(&log).is_empty());
}

#[test]
fn an_earlier_deletion_follows_its_topic_to_another_name() {
    let files = MemoryFiles::new();
    let logs = manager(&files);
    let mut log = filled(&logs);
    log.delete_records_for("User:a", 5, 3).unwrap();
    log.note_deletion(Whole { topic_id: Uuid::ONE, ..Whole::default() }, 4).unwrap();
    let kept = logs.note_deleted(0, log.rename_for_delete(Uuid::ONE).unwrap()).unwrap();
    let other = TopicPartition::new("other", 0);
    logs.restore_whole(&kept, &other, NEW, true).unwrap();

    let dir = logs.path_of(0, &other).unwrap();
    let all = folders(&files, &dir).unwrap();
    assert_eq!(DeletedPrefix::find(&files, &dir, &all, 5).unwrap().offsets, 1..5);
    assert_eq!(all[0].note.as_ref().unwrap().topic, "other");
}

#[test]
fn a_deleted_log_returns_with_its_start_after_a_power_failure_at_any_step() {
    let at = TopicPartition::new("t", 0);
    let restore = |logs: &LogManager| {
        for found in logs.discover()? {
            if let Some(kept) = logs.note_deleted(0, found.path) {
                logs.restore_whole(&kept, &at, NEW, true)?;
            }
        }
        let note = logs.before_restored(0, &at)?;
        let mut log = open(logs, "t", NEW)?;
        note.iter().try_for_each(|note| logs.finish_restored((0, &mut log), note, &[], 9, 0))?;
        Ok::<_, Error>((log.log_start_offset(), log.log_end_offset()))
    };
    for step in 0.. {
        let files = MemoryFiles::new();
        let logs = manager(&files);
        files.fsync_dir(Path::new("/")).unwrap();
        let mut log = filled(&logs);
        log.note_deletion(Whole { topic_id: Uuid::ONE, ..Whole::default() }, 0).unwrap();
        let path = log.rename_for_delete(Uuid::ONE).unwrap();
        logs.check_deleted_log(&logs.note_deleted(0, path).unwrap(), 0).unwrap();
        files.crash_at(files.changes() + step);
        let is_done = restore(&logs).is_ok();
        for seed in 0..5 {
            assert_eq!(
                restore(&manager(&files.after_power_loss(seed))).unwrap(),
                (1, 12),
                "step {step}, seed {seed}"
            );
        }
        if is_done {
            return assert!(step > 5);
        }
    }
}

#[test]
fn a_short_disk_takes_the_oldest_segments_and_counts_those_that_are_about_to_go() {
    let files = MemoryFiles::with(Quirks { has_links: true, ..Quirks::default() });
    let logs = manager(&files);
    let mut log = filled(&logs);
    log.delete_records_for("User:a", 10, 5).unwrap();
    log.retain(0).unwrap();
    let at = log.topic_partition().clone();
    let dir = log.dir();
    let left =
        || DeletedPrefix::find(&files, &dir, &folders(&files, &dir).unwrap(), 10).unwrap().offsets;
    let give_up = |bytes| {
        logs.note_folders(0, &at);
        logs.give_up_oldest(&logs.kept()[0], bytes).unwrap();
    };
    assert_eq!((left(), logs.bytes_leaving(0, &at)), (1..10, 0));
    let segment = log.size();
    give_up(segment + 1);
    assert_eq!((left(), logs.bytes_leaving(0, &at)), (4..10, 2 * segment));
    give_up(u64::MAX);
    assert!(left().is_empty());
    assert_eq!(
        folders(&files, &dir).unwrap()[0].note.as_ref().unwrap().start,
        1,
        "the note says what was taken"
    );
}

#[test]
fn a_note_that_cannot_be_read_is_not_taken_for_absent() {
    let files = MemoryFiles::with(Quirks { has_links: true, ..Quirks::default() });
    let mut log = filled(&manager(&files));
    log.delete_records_for("User:a", 10, 5).unwrap();
    files.fail_next(Call::Read, io::ErrorKind::Other);
    assert!(folders(&files, &log.dir()).is_err());
    assert_eq!(folders(&files, &log.dir()).unwrap().len(), 1);
}

/// A log whose records from 1 to 8 are deleted, and whose first two segments have left.
fn half_kept(files: &MemoryFiles) -> Log {
    let mut log = filled(&manager(files));
    log.delete_records_for("User:a", 9, 5).unwrap();
    log.keep_for_undo(&log.view().segments()[..2]);
    log
}

#[test]
fn the_kept_records_end_where_a_replica_has_begun_again() {
    let files = MemoryFiles::with(Quirks { has_links: true, ..Quirks::default() });
    let mut log = half_kept(&files);
    log.truncate_fully_and_start_at(50, 6).unwrap();
    let front =
        DeletedPrefix::find(&files, &log.dir(), &folders(&files, &log.dir()).unwrap(), 50).unwrap();
    assert_eq!((front.offsets, front.taken_to), (1..4, 9));
}

#[test]
fn without_hard_links_the_note_stays_and_says_what_was_taken() {
    let files = MemoryFiles::new();
    let mut log = half_kept(&files);
    log.retain(0).unwrap();
    let front =
        DeletedPrefix::find(&files, &log.dir(), &folders(&files, &log.dir()).unwrap(), 9).unwrap();
    assert_eq!(front.offsets, 8..9);
}

#[test]
fn a_note_that_was_not_written_or_is_removed_is_known_as_missing() {
    let files = MemoryFiles::new();
    let logs = manager(&files);
    let mut log = filled(&logs);
    let made = noted_from(&files, &log.dir()).unwrap();
    files.fail_next(Call::Write, io::ErrorKind::StorageFull);
    log.delete_records_for("User:a", 3, made + 5).unwrap();
    log.delete_records_for("User:a", 5, made + 9).unwrap();
    assert_eq!(noted_from(&files, &log.dir()).unwrap(), made + 6);
    logs.note_folders(0, log.topic_partition());
    logs.kept().iter().for_each(|kept| logs.remove_kept(kept).unwrap());
    assert_eq!(noted_from(&files, &log.dir()).unwrap(), made + 10);
}

#[test]
fn a_folder_with_a_damaged_note_still_gets_its_segments() {
    let files = MemoryFiles::with(Quirks { has_links: true, ..Quirks::default() });
    let mut log = half_kept(&files);
    let folder = log.dir().join("undo.5");
    replace(&files, &folder.join(NOTE), b"damaged", Durability::All).unwrap();
    log.retain(0).unwrap();
    assert_eq!(base_offsets(&files, &folder).unwrap(), [0, 2, 4, 6]);
    assert_eq!(files.read(&folder.join(NOTE)).unwrap(), b"damaged");
}

/// A partition of a topic that was restored with one partition. Producer 7 has begun a transaction
/// in it, in leader epoch 0.
fn with_open_transaction(partition: PartitionId) -> Log {
    let restored = Some(Restored { partitions: 1, epoch: 1_000 });
    let settings = Arc::new(LogSettings { restored, ..LogSettings::default() });
    let view = PartitionView::new(TopicPartition::new("t", partition));
    let mut log =
        manager(&MemoryFiles::new()).open_log(0, view, settings, Owner::default(), 0).unwrap();
    assert_eq!(produce(&mut log, 0, 0), Ok(()));
    log
}

fn produce(log: &mut Log, sequence: i32, leader_epoch: LeaderEpoch) -> Result<(), ErrorCode> {
    let mut batch = BatchBuilder::new().producer(7, 0, sequence).transactional(true);
    batch.append(0, None, Some(b"value"));
    let mut appends = [PendingAppend::new(batch.build(), Origin::Client)];
    log.append_as_leader(&mut appends, leader_epoch, 0).unwrap();
    let [append] = appends;
    append.result.unwrap().map(drop).map_err(|error| error.code)
}

#[test]
fn a_new_leader_ends_transactions_only_in_a_restored_partition() {
    let is_left_open = |partition, leader_epoch| {
        let mut log = with_open_transaction(partition);
        log.end_restored_transactions(&[], leader_epoch, 0).unwrap();
        log.producers().oldest_transaction().is_some()
    };
    assert!(!is_left_open(0, 1_001));
    assert!(is_left_open(1, 1));
    assert!(is_left_open(1, 1_001), "an added partition may reach the epoch of the restore");
}

#[test]
fn sequences_may_have_a_gap_only_in_a_restored_partition() {
    assert_eq!(produce(&mut with_open_transaction(0), 5, 1_000), Ok(()));
    let refused = Err(ErrorCode::OutOfOrderSequenceNumber);
    assert_eq!(produce(&mut with_open_transaction(1), 5, 0), refused);
}

/// Restores the act at `since` from what the log of `t` has left behind, and returns the offsets of
/// the new log.
fn restore_moved(logs: &LogManager, since: Millis) -> Range<Offset> {
    let partition = TopicPartition::new("t", 0);
    let source = PrefixSource { partition, topic_id: Uuid::ONE, log: None };
    let name = format!("restored{since}");
    let target = TopicPartition::new(&name, 0);
    logs.restore_deleted_prefix(&source, since, (0, &target), NEW).unwrap();
    let note = logs.before_restored(0, &target).unwrap().expect("the records are kept");
    let mut log = open(logs, &name, NEW).unwrap();
    logs.finish_restored((0, &mut log), &note, &[], 9, 0).unwrap();
    log.log_start_offset()..log.log_end_offset()
}

#[test]
fn deleted_records_stay_within_reach_when_their_replica_leaves_the_disk() {
    for is_open in [true, false] {
        let files = MemoryFiles::with(Quirks { has_links: true, ..Quirks::default() });
        let logs = manager(&files);
        let mut log = filled(&logs);
        for offset in [3, 7] {
            log.delete_records_for("User:a", offset, offset).unwrap();
            log.retain(0).unwrap();
        }
        let view = is_open.then(|| log.view().clone());
        logs.spare_folders(0, log.topic_partition(), view.as_deref()).unwrap();
        logs.remove_dir(&log.dir()).unwrap();

        // Each act has needed a segment of the next folder, or of the log.
        assert_eq!([restore_moved(&logs, 3), restore_moved(&logs, 7)], [1..4, 3..8]);
    }
}

#[test]
fn a_restore_that_finds_no_room_leaves_no_directory() {
    let files = MemoryFiles::with(Quirks { has_links: true, ..Quirks::default() });
    let logs = manager(&files);
    let mut log = filled(&logs);
    log.delete_records_for("User:a", 3, 3).unwrap();
    log.retain(0).unwrap();
    logs.spare_folders(0, log.topic_partition(), None).unwrap();
    let directories = || files.list(logs.dirs()[0].path()).unwrap().len();
    let before = directories();

    files.set_capacity(Some(files.used()));
    let source =
        PrefixSource { partition: TopicPartition::new("t", 0), topic_id: Uuid::ONE, log: None };
    let restored = logs.restore_deleted_prefix(&source, 3, (0, &TopicPartition::new("u", 0)), NEW);
    assert!(restored.is_err_and(|error| error.is_disk_full()));
    assert_eq!(directories(), before);
}

#[test]
fn what_a_replica_leaves_behind_ends_at_a_hole() {
    let files = MemoryFiles::with(Quirks { has_links: true, ..Quirks::default() });
    let logs = manager(&files);
    let mut log = filled(&logs);
    log.delete_records_for("User:a", 9, 5).unwrap();
    log.keep_for_undo(&log.view().segments()[..2]);
    log.truncate_fully_and_start_at(50, 6).unwrap();
    logs.leave_undo_folders(0, log.topic_partition(), None);

    let moved = logs.moved_records(log.topic_partition(), Uuid::ONE).unwrap();
    assert_eq!((moved[0].prefix.offsets.clone(), moved[0].prefix.taken_to), (1..4, 9));
}
