//! Feature levels: their names in Kafka, and the defaults of a new cluster.

use super::*;

#[test]
fn metadata_versions_have_names() {
    assert_eq!(MetadataVersion::LATEST.name(), "4.4-IV2");
    assert_eq!(MetadataVersion::from_name("3.7"), MetadataVersion::from_level(19));
    assert_eq!(MetadataVersion::from_name("4.0.1"), MetadataVersion::from_level(25));
    assert_eq!(MetadataVersion::from_name("4.0-IV1").map(MetadataVersion::level), Some(23));
    assert_eq!(MetadataVersion::from_name("4.5-IV0"), Some(MetadataVersion::LATEST_TESTING));
    for bad in ["", "x", "9.9", "2.8", "4", "4.", "4.0-IV9"] {
        assert_eq!(MetadataVersion::from_name(bad), None, "{bad}");
    }
    assert_eq!(MetadataVersion::from_level(34), None);
}

#[test]
fn kafkas_default_levels_are_known() {
    let expect = [
        (20, [0, 0, 0, 0, 0, 0]),
        (25, [1, 2, 1, 0, 0, 0]),
        (26, [1, 2, 1, 1, 0, 0]),
        (30, [1, 2, 1, 1, 1, 1]),
        (33, [1, 2, 1, 1, 2, 1]),
    ];
    for (level, levels) in expect {
        let version = MetadataVersion::from_level(level).unwrap();
        assert_eq!(
            FEATURES.each_ref().map(|feature| feature.default(version)),
            levels,
            "{version}"
        );
        for feature in &FEATURES {
            assert!(
                feature.level(feature.latest()).is_some()
                    && feature.level(feature.latest() + 1).is_none()
            );
        }
    }
}

#[test]
fn a_new_cluster_begins_with_kafkas_levels() {
    let files = MemoryFiles::new();
    let dir = Path::new("/d");
    files.create_dir(dir).unwrap();
    let levels = bootstrap::default_levels(MetadataVersion::LATEST);
    let records = bootstrap::feature_records(&levels);
    let expect = [
        level("metadata.version", 33),
        level("eligible.leader.replicas.version", 1),
        level("group.version", 1),
        level("share.version", 2),
        level("streams.version", 1),
        level("transaction.version", 2),
    ];
    assert_eq!(records, expect);
    assert_eq!(bootstrap::read(&files, dir).unwrap(), records);
    let checkpoint = |records: &[MetadataRecord]| {
        let mut writer = SnapshotWriter::new(SnapshotId::BOOTSTRAP, &Contents::default(), 5);
        for record in records {
            writer.append(record, MetadataVersion::LATEST).unwrap();
        }
        writer.finish()
    };
    let old = files.create(&dir.join(bootstrap::BOOTSTRAP_CHECKPOINT)).unwrap();
    old.write_at(&checkpoint(&records[..1]), 0).unwrap();
    assert_eq!(bootstrap::read(&files, dir).unwrap(), records[..1]);
    // If the bootstrap snapshot has only voters, `bootstrap.checkpoint` is still used.
    let log = dir.join("__cluster_metadata-0");
    files.create_dir(&log).unwrap();
    snapshot::write(&files, &log, SnapshotId::BOOTSTRAP, &checkpoint(&[])).unwrap();
    assert_eq!(bootstrap::read(&files, dir).unwrap(), records[..1]);
    snapshot::write(&files, &log, SnapshotId::BOOTSTRAP, &checkpoint(&records[..2])).unwrap();
    assert_eq!(bootstrap::read(&files, dir).unwrap(), records[..2]);
    // A damaged bootstrap snapshot is an error only until the metadata log has records.
    files.flip_bit(&log.join(SnapshotId::BOOTSTRAP.file_name()), 800).unwrap();
    assert!(bootstrap::read(&files, dir).is_err());
    files.create(&log.join("00000000000000000000.log")).unwrap().write_at(b"records", 0).unwrap();
    assert_eq!(bootstrap::read(&files, dir).unwrap(), records[..1]);
}
