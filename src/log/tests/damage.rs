//! Damages every small file that a start reads, in many ways: nothing panics, the records stay, and the file is rebuilt
//! if possible.

use std::path::PathBuf;

use super::*;
use crate::cache::Limits;
use crate::manager::LogManager;
use crate::meta_properties::MetaProperties;
use crate::names;
use vltava_protocol::types::Uuid;

/// Ways to damage the content of a file.
fn damages(content: &[u8]) -> Vec<Vec<u8>> {
    let mut all = vec![
        Vec::new(),
        content[..content.len() / 2].to_vec(),
        content[..content.len().saturating_sub(1)].to_vec(),
        vec![0; content.len()],
        vec![0xff; content.len().max(1)],
        [content, b"\0\0\0\0\0"].concat(),
        b"0\n99999999999\n".to_vec(),
        [content, content].concat(),
    ];
    for bit in 0..content.len().min(50) * 8 {
        let mut flipped = content.to_vec();
        flipped[bit / 8] ^= 1 << (bit % 8);
        all.push(flipped);
    }
    all
}

fn put(files: &MemoryFiles, path: &Path, content: &[u8]) {
    files.create(path).unwrap().write_at(content, 0).unwrap();
}

#[test]
fn a_log_survives_damage_to_any_file_but_its_records() {
    let (files, mut log) = new_log(small());
    log.assign_topic_id(Uuid::ONE).unwrap();
    for n in 0..20 {
        if n % 7 == 6 {
            log.assign_epoch(EPOCH + n, log.log_end_offset()).unwrap();
        }
        append(&mut log, producer_batch(i64::from(n % 3), 0, n / 3 * 2, 2, false)).unwrap();
        append(&mut log, batch(1, 60, NOW + Millis::from(n))).unwrap();
    }
    log.close(NOW).unwrap();
    let written = offsets(&log, 0);
    let epochs = log.view().epochs();
    let options = |clean_shutdown| OpenOptions {
        clean_shutdown,
        recovery_point: if clean_shutdown { 0 } else { 10 },
        now: NOW,
        ..OpenOptions::default()
    };
    let entries = files.list(dir()).unwrap();
    let small_files = entries.into_iter().filter(|entry| !entry.name.ends_with(names::LOG));
    let mut seen = 0;
    for entry in small_files {
        let path = dir().join(&entry.name);
        let content = files.read(&path).unwrap();
        for (way, damaged) in damages(&content).into_iter().enumerate() {
            let broken = files.after_kill();
            put(&broken, &path, &damaged);
            let log = open_with(&broken, small(), &options(way % 2 == 0));
            let what = format!("{} damaged in way {way}", entry.name);
            assert_eq!(offsets(&log, 0), written, "{what}");
            if way < 6 && entry.name == names::LEADER_EPOCHS {
                assert_eq!(log.view().epochs().entries().len(), epochs.entries().len(), "{what}");
            }
            for id in 0..3 {
                assert!(log.producers().get(id).is_some(), "{what}: producer {id} is forgotten");
            }
            for (base, _) in written.iter().step_by(5) {
                assert!(log.view().read(*base, 100, true, Offset::MAX).is_ok(), "{what}");
            }
            // The lookup may succeed or fail, but it must terminate.
            let _ = log.view().offset_for_timestamp(NOW + 3);
            let _ = log.view().offset_for_max_timestamp();
            seen += 1;
        }
    }
    assert!(seen > 2_000, "{seen}");
}

#[test]
fn aborted_transactions_survive_damage_to_their_index() {
    let (files, mut log) = new_log(small());
    for n in 0..24 {
        let id = i64::from(n % 4);
        append(&mut log, producer_batch(id, 0, n / 4 * 2, 2, true)).unwrap();
        append(&mut log, batch(1, 100, NOW)).unwrap();
        if n % 3 == 2 {
            let kind = if n % 2 == 0 { ControlType::Abort } else { ControlType::Commit };
            append_as(&mut log, marker_batch(id, 0, kind, 0), Origin::Coordinator).unwrap();
        }
    }
    log.close(NOW).unwrap();
    let known = log.view().aborted_transactions(0, Offset::MAX).unwrap();
    assert!(known.len() > 3);
    let entries = files.list(dir()).unwrap();
    let mut seen = 0;
    for entry in entries.into_iter().filter(|entry| entry.name.ends_with(names::TXN_INDEX)) {
        let path = dir().join(&entry.name);
        for (way, damaged) in damages(&files.read(&path).unwrap()).into_iter().enumerate() {
            for clean_shutdown in [true, false] {
                let broken = files.after_kill();
                put(&broken, &path, &damaged);
                let options = OpenOptions { clean_shutdown, now: NOW, ..OpenOptions::default() };
                let mut log = open_with(&broken, small(), &options);
                log.set_high_watermark(log.log_end_offset());
                let what = format!("{} damaged in way {way}", entry.name);
                let found = log.view().aborted_transactions(0, Offset::MAX).unwrap();
                assert_eq!(found, known, "{what}");
                committed::check(&log, &what);
                seen += 1;
            }
        }
    }
    assert!(seen > 500, "{seen}");
}

#[test]
fn a_log_directory_opens_with_damaged_files_or_names_the_damaged_one() {
    let files = MemoryFiles::new();
    let path = PathBuf::from("/a");
    files.create_dir(&path).unwrap();
    let properties = MetaProperties {
        version: 1,
        cluster_id: Some("cluster".into()),
        node_id: Some(1),
        directory_id: Some(Uuid::ONE),
    };
    properties.write(&files, &path).unwrap();
    let open = |files: &MemoryFiles| {
        LogManager::open(Arc::new(files.clone()), std::slice::from_ref(&path), Limits::default())
    };
    let manager = open(&files).unwrap();
    manager.begin();
    let view = crate::view::PartitionView::new(TopicPartition::new("t", 0));
    let mut log = manager.open_log(0, view, Arc::new(small()), Owner::default(), NOW).unwrap();
    append(&mut log, batch(3, 10, NOW)).unwrap();
    log.close(NOW).unwrap();
    manager.closed(0, &TopicPartition::new("t", 0), log.offsets());
    manager.clean_shutdown(5);
    drop((log, manager));
    for entry in files.list(&path).unwrap().into_iter().filter(|entry| !entry.is_dir) {
        let file = path.join(&entry.name);
        let content = files.read(&file).unwrap();
        for damaged in damages(&content) {
            let broken = files.after_kill();
            put(&broken, &file, &damaged);
            match open(&broken) {
                Ok(manager) => assert_eq!(manager.discover().unwrap().len(), 1, "{}", entry.name),
                Err(error) => {
                    assert_eq!(entry.name, "meta.properties");
                    assert!(error.to_string().contains("/a/meta.properties"), "{error}");
                }
            }
        }
    }
}

#[test]
fn a_log_knows_which_records_a_power_loss_has_taken_from_its_middle() {
    let (files, mut log) = new_log(LogSettings::default());
    append_many(&mut log, 3, &batch(2, 10, NOW));
    // All three writes have the same size. The second one has not reached the disk.
    let path = dir().join(names::file(0, names::LOG));
    let written = files.read(&path).unwrap();
    let size = written.len() / 3;
    let left = files.after_kill();
    put(&left, &path, &[&written[..size], &written[2 * size..]].concat());
    for (log_start_offset, gap) in [(0, Some(2)), (3, Some(3)), (4, None)] {
        let options = OpenOptions { log_start_offset, now: NOW, ..OpenOptions::default() };
        let log = open_with(&left.after_kill(), LogSettings::default(), &options);
        assert_eq!((log.gap(), log.log_end_offset()), (gap, 6), "from {log_start_offset}");
    }
}

/// The records that replaced the removed segment's records are in the previous segment.
#[test]
fn a_removed_segment_that_is_back_after_a_power_loss_hides_no_records() {
    let (files, mut log) = new_log(small());
    append_many(&mut log, 4, &batch(1, 700, NOW));
    let path = dir().join(names::file(2, names::LOG));
    let removed = files.read(&path).unwrap();
    log.truncate_to(1, NOW).unwrap();
    append_many(&mut log, 4, &batch(1, 10, NOW));
    let written = offsets(&log, 0);
    for content in [removed.clone(), vec![0; removed.len()], Vec::new()] {
        let after = files.after_kill();
        put(&after, &path, &content);
        let log = open(&after, small());
        assert_eq!(offsets(&log, 0), written);
        for offset in 0..5 {
            let read = log.view().read(offset, 1, true, Offset::MAX).unwrap().to_vec().unwrap();
            let first = split(&read).next().unwrap().unwrap();
            assert_eq!(first.header().base_offset, offset);
        }
    }
}

#[test]
fn the_only_replica_keeps_the_intact_records_after_a_flipped_bit() {
    let (files, mut log) = new_log(small());
    append_many(&mut log, 20, &batch(1, 60, NOW));
    let third = 2 * batch(1, 60, NOW).len() as u64;
    files.flip_bit(&dir().join(names::file(0, names::LOG)), 8 * (third + 100)).unwrap();
    let files = files.after_kill();
    let owner = Owner { is_alone: true, ..Owner::default() };
    let options = OpenOptions { owner, now: NOW, ..OpenOptions::default() };
    assert_eq!(open_with(&files, small(), &options).log_end_offset(), 2);

    let folder = dir().join(format!("damaged.{NOW}"));
    let mut kept = files.list(&folder).unwrap();
    kept.sort();
    let bytes: Vec<u8> =
        kept.iter().flat_map(|entry| files.read(&folder.join(&entry.name)).unwrap()).collect();
    let offsets: Vec<_> = split(&bytes).map(|batch| batch.unwrap().header().base_offset).collect();
    assert_eq!(offsets, Vec::from_iter(3..20));
}
