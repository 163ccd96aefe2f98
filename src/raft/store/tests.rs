//! The files of the metadata log, after crashes and with snapshots.

use super::*;
use vltava_log::files::memory::{Call, MemoryFiles};
use vltava_protocol::wire::records::BatchBuilder;

/// An empty log that was reset to the last of these snapshots.
fn behind(ids: &[SnapshotId]) -> (Store, Opened) {
    let files = MemoryFiles::new();
    let dir = Path::new("/data/__cluster_metadata-0");
    files.create_dir(dir).unwrap();
    let bytes = snapshot::encode(&Image::default(), &snapshot::Contents::default(), 0).unwrap();
    ids.iter().for_each(|id| snapshot::write(&files, dir, *id, &bytes).unwrap());
    let start = ids.last().map_or(0, |id| id.offset);
    files.create(&dir.join(names::file(start, names::LOG))).unwrap();
    let epochs = files.create(&dir.join(names::LEADER_EPOCHS)).unwrap();
    epochs.write_at(b"0\n1\n4 40\n", 0).unwrap();
    let segment_bytes = 1 << 30;
    let segment_ms = 1_000;
    let retention_bytes = -1;
    let retention_ms = -1;
    let settings = StoreSettings { segment_bytes, segment_ms, retention_bytes, retention_ms };
    let log_dir = Path::new("/data");
    Store::open(Arc::new(files), log_dir, Arc::default(), settings, 0).unwrap()
}

#[test]
fn an_empty_log_has_the_epoch_of_its_snapshot() {
    let id = SnapshotId { offset: 100, epoch: 7 };
    assert_eq!(behind(&[id]).1.shape.end(), position(id));
}

#[test]
fn snapshots_before_the_logs_start_are_not_used() {
    let ids = [(40, 3), (60, 4), (100, 7)].map(|(offset, epoch)| SnapshotId { offset, epoch });
    let (mut store, _) = behind(&ids);
    assert_eq!(store.clean(0).unwrap(), Some((100, position(ids[2]))));
    assert_eq!(store.snapshots(), &ids[2..]);
}

#[test]
fn snapshots_that_were_fetched_in_part_do_not_pile_up() {
    let (store, _) = behind(&[]);
    for offset in 1..4 {
        store.begin_snapshot(SnapshotId { offset, epoch: 7 }).unwrap();
    }
    let entries = store.files.list(store.dir()).unwrap();
    assert_eq!(entries.iter().filter(|entry| entry.name.ends_with(".part")).count(), 1);
}

#[test]
fn a_log_that_loses_its_only_snapshot_is_reset() {
    let (mut store, _) = behind(&[SnapshotId { offset: 100, epoch: 7 }]);
    let mut batch = BatchBuilder::new().base_offset(100).partition_leader_epoch(7);
    batch.append(0, None, Some(&[0; 50]));
    store.append(&batch.build(), 0).unwrap();
    assert!(store.truncate(99, 0).unwrap());
    let files = store.files.clone();
    let log_dir = Path::new("/data");
    let reopened = Store::open(files, log_dir, Arc::default(), store.settings, 0);
    assert_eq!(reopened.unwrap().1.shape.end(), OffsetAndEpoch::default());
}

#[test]
fn records_whose_sync_has_failed_in_an_earlier_process_reach_the_disk() {
    let mut files = MemoryFiles::new();
    let log_dir = Path::new("/data");
    files.create_dir(log_dir).unwrap();
    files.fsync_dir(Path::new("/")).unwrap();
    let settings = behind(&[]).0.settings;
    let open = |files: MemoryFiles| {
        Store::open(Arc::new(files), log_dir, Arc::default(), settings.clone(), 0).unwrap().0
    };
    for (offset, has_room) in [(0, false), (1, true)] {
        let mut store = open(files.clone());
        store.append(&batch::encode(offset, 1, 0, &[Bytes::from_static(b"a")]), 0).unwrap();
        files.fill_at_sync_under((!has_room).then_some(log_dir));
        assert_eq!(store.flush(0).is_ok(), has_room);
        files = files.after_kill();
    }
    assert_eq!(open(files.after_power_loss(0)).log().log_end_offset(), 2);
}

#[test]
fn no_record_is_deleted_that_no_snapshot_has() {
    let files = Arc::new(MemoryFiles::new());
    let log_dir = Path::new("/data");
    // Limits so low that everything is due for deletion.
    let segment_bytes = 100;
    let segment_ms = 1_000;
    let retention_bytes = 1;
    let retention_ms = 1;
    let settings = StoreSettings { segment_bytes, segment_ms, retention_bytes, retention_ms };
    let opened = Store::open(files.clone(), log_dir, Arc::default(), settings, 0);
    let mut store = opened.unwrap().0;
    for offset in 0..10 {
        let mut batch = BatchBuilder::new().base_offset(offset).partition_leader_epoch(4);
        batch.append(0, None, Some(&[0; 50]));
        store.append(&batch.build(), 0).unwrap();
    }
    store.set_high_watermark(10);
    let much_later = 1 << 40;
    assert_eq!(store.clean(much_later).unwrap(), None);
    assert_eq!(store.log().log_start_offset(), 0);
    let bytes = snapshot::encode(&Image::default(), &snapshot::Contents::default(), 0).unwrap();
    for offset in [3, 7] {
        let id = SnapshotId { offset, epoch: 4 };
        snapshot::write(&*files, store.dir(), id, &bytes).unwrap();
        store.add_snapshot(id);
    }
    store.clean(much_later).unwrap();
    assert_eq!(store.log().log_start_offset(), 7, "where the latest snapshot ends");
}

#[test]
fn a_vote_that_a_new_process_has_read_outlasts_a_power_failure() {
    let files = MemoryFiles::new();
    let log_dir = Path::new("/data");
    files.create_dir(log_dir).unwrap();
    files.fsync_dir(Path::new("/")).unwrap();
    let settings = behind(&[]).0.settings;
    let open = |files: &MemoryFiles| {
        Store::open(Arc::new(files.clone()), log_dir, Arc::default(), settings.clone(), 0).unwrap()
    };
    let (store, opened) = open(&files);
    files.fail_next(Call::SyncDir, std::io::ErrorKind::Interrupted);
    let vote = ElectionState { epoch: 7, ..opened.state };
    assert!(store.write_state(vote, &opened.history).is_err());

    let files = files.after_kill();
    assert_eq!(open(&files).1.state, vote);
    (0..20).for_each(|seed| assert_eq!(open(&files.after_power_loss(seed)).1.state, vote));
}

#[test]
fn only_the_owner_and_a_group_with_write_access_can_read_the_metadata_log() {
    use std::os::unix::fs::{MetadataExt, PermissionsExt};
    for (before, after) in [(0o755, 0o700), (0o2775, 0o2770)] {
        let log_dir = tempfile::tempdir().unwrap();
        let dir = log_dir.path().join("__cluster_metadata-0");
        std::fs::create_dir(&dir).unwrap();
        std::fs::set_permissions(&dir, std::fs::Permissions::from_mode(before)).unwrap();
        let files = Arc::new(vltava_log::files::disk::Disk);
        let settings = behind(&[]).0.settings;
        Store::open(files, log_dir.path(), Arc::default(), settings, 0).unwrap();
        assert_eq!(dir.metadata().unwrap().mode() & 0o7777, after);
    }
}
