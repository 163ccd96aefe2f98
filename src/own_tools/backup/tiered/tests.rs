//! Tests that fill partitions from remote segments in an in-memory store.

use std::cell::RefCell;
use std::ops::Range;

use bytes::Bytes;
use tempfile::TempDir;

use super::*;
use vltava_log::files::Files as _;
use vltava_log::{names, partition_metadata};
use vltava_objects::archive::{SegmentKey, SegmentUpload};
use vltava_objects::object_store::{Faults, Memory};
use vltava_protocol::types::{LeaderEpoch, Offset, Uuid};
use vltava_protocol::wire::records::{BatchBuilder, split};

const SOURCE: TopicId = Uuid::from_bytes([1; 16]);

struct Rig {
    archive: Archive,
    memory: Memory,
    folder: TempDir,
}

/// A batch of one record. Each seventh belongs to a transaction that never ends.
fn batch(offset: Offset, epoch: LeaderEpoch, value: &str) -> Bytes {
    batch_of(5, offset, epoch, value)
}

fn batch_of(producer_id: i64, offset: Offset, epoch: LeaderEpoch, value: &str) -> Bytes {
    let mut builder = BatchBuilder::new().base_offset(offset).partition_leader_epoch(epoch);
    if offset % 7 == 0 {
        builder = builder.producer(producer_id, 0, offset as i32).transactional(true);
    }
    builder.append(offset, None, Some(value.as_bytes()));
    builder.build()
}

impl Rig {
    fn new(settings: &Settings) -> Self {
        let memory = Memory::new(Clock::System);
        let folder = tempfile::tempdir().expect("a folder");
        let store = Some(memory.store());
        let dependencies =
            Dependencies { files: Arc::new(Disk), cache_dir: None, clock: Clock::System, store };
        let rig = Self {
            archive: Archive::open(settings, dependencies).expect("it opens"),
            memory,
            folder,
        };
        Disk.create_dir(&rig.dir()).expect("a folder");
        partition_metadata::write(&Disk, &rig.dir(), Uuid::ONE).expect("it is written");
        rig
    }

    fn dir(&self) -> PathBuf {
        self.folder.path().join("t-0")
    }

    /// Uploads a segment with these offsets and this value, and returns the key of the log's object.
    async fn copy(
        &self,
        offsets: Range<Offset>,
        epochs: &[(LeaderEpoch, Offset)],
        value: &str,
    ) -> String {
        let topic = "t".to_owned();
        let start_offset = offsets.start;
        let id = Uuid::random();
        let bytes =
            offsets.clone().map(|offset| batch(offset, 9, value)).collect::<Vec<_>>().concat();
        let log = Disk.create(&self.folder.path().join("segment")).expect("a file");
        log.write_at(&bytes, 0).expect("it is written");
        let lines = epochs.iter().map(|(epoch, start)| format!("{epoch} {start}"));
        let copy = SegmentUpload {
            key: SegmentKey {
                topic,
                topic_id: SOURCE,
                partition: 0,
                start_offset,
                id,
                custom_metadata: None,
            },
            end_offset: offsets.end - 1,
            max_timestamp: 0,
            broker_id: 1,
            event_timestamp: 0,
            leader_epochs: Vec::new(),
            log,
            size: bytes.len() as u64,
            offset_index: Bytes::new(),
            time_index: Bytes::new(),
            producers: Bytes::new(),
            leader_epoch_checkpoint: vltava_log::checkpoint::encode(lines).into(),
            transactions: None,
        };
        self.archive.copy(copy).await.expect("it is copied");
        let keys = self.memory.keys();
        keys.into_iter().find(|key| key.ends_with(&format!("{id}.log"))).expect("it is there")
    }

    /// Fills the partition. Returns whether it is complete, and the printed lines.
    async fn fill(&self) -> Result<(bool, String), Failure> {
        let at = TopicPartition::new("t", 0);
        let dir = self.dir();
        let lines = RefCell::new(String::new());
        let target = Target::check(&dir, &at, SOURCE)?.map_err(Failure::new)?;
        let survey = Survey::read(&self.archive, &at, SOURCE, None).await?;
        let is_whole = target
            .fill(&self.archive, survey, &|line| *lines.borrow_mut() += &(line + "\n"))
            .await?;
        Ok((is_whole, lines.take()))
    }

    /// The filled log's marker offsets, and all its other batches.
    fn content(&self) -> (Vec<Offset>, Vec<Bytes>) {
        let mut files = Disk.list(&self.dir()).expect("a list");
        files.retain(|file| file.name.ends_with(names::LOG));
        files.sort();
        let bytes: Vec<_> = files
            .iter()
            .flat_map(|file| Disk.read(&self.dir().join(&file.name)).expect("a file"))
            .collect();
        let (markers, others): (Vec<_>, Vec<_>) =
            split(&bytes).flatten().partition(|batch| batch.header().is_control());
        let others = others.iter().map(|batch| Bytes::copy_from_slice(batch.bytes()));
        (markers.iter().map(|batch| batch.header().base_offset).collect(), others.collect())
    }
}

/// The restored batches. Their producer has an id that no producer of the new cluster can get.
fn expected(parts: &[(Range<Offset>, &str)]) -> Vec<Bytes> {
    let producer_id = (1 << 62) + 5;
    parts
        .iter()
        .flat_map(|(offsets, value)| {
            offsets.clone().map(|offset| batch_of(producer_id, offset, 0, value))
        })
        .collect()
}

#[tokio::test]
async fn a_partition_gets_the_records_of_its_latest_leader_at_their_offsets() {
    let class = "org.apache.kafka.server.log.remote.storage.LocalTieredStorage";
    let kafkas = Settings::parse(class, "", &[("dir".to_owned(), "/nowhere".to_owned())].into());
    for settings in [Settings::for_tests(500, true), kafkas.expect("they are valid")] {
        let rig = Rig::new(&settings);
        rig.copy(100..120, &[(1, 0)], "old").await;
        rig.copy(110..140, &[(1, 0)], "old").await;
        rig.copy(130..150, &[(1, 0), (3, 130)], "new").await;
        let unfinished = rig.copy(150..160, &[(1, 0), (3, 130)], "new").await;
        rig.memory.set_object(&unfinished, None);
        let (is_whole, lines) = rig.fill().await.expect("it is filled");
        assert_eq!(rig.content(), (vec![150], expected(&[(100..130, "old"), (130..150, "new")])));
        for part in [
            "not complete",
            "left out from offset 130 on",
            "105 on is aborted at 150",
            "100 to 149 are restored",
        ] {
            assert!(is_whole && lines.contains(part), "{lines}");
        }
        assert_eq!(rig.fill().await.expect_err("it is filled").why, "it is not empty");
    }
}

#[tokio::test]
async fn a_damaged_segment_is_replaced_by_another_or_leaves_a_reported_gap() {
    let rig = Rig::new(&Settings::for_tests(500, false));
    let size = batch(1, 0, "a").len();
    for (offsets, byte) in
        [(0..20, 5 * size + 30), (20..40, 10 * size + 2), (40..50, 5 * size + 30)]
    {
        let key = rig.copy(offsets, &[(0, 0)], "a").await;
        let mut bytes = Vec::from(rig.memory.object(&key).expect("it is there"));
        bytes[byte] ^= 1;
        rig.memory.set_object(&key, Some(bytes.into()));
    }
    rig.copy(3..20, &[(0, 0)], "a").await;
    let (is_whole, lines) = rig.fill().await.expect("it is filled");
    assert_eq!(rig.content(), (vec![30, 45], expected(&[(0..30, "a"), (40..45, "a")])));
    for part in ["overlaps", "from offset 5 on", "30 to 39 are missing", "45 to 49 are missing"] {
        assert!(!is_whole && lines.contains(part), "{lines}");
    }
}

#[tokio::test]
async fn a_batch_with_a_raised_offset_is_not_restored_there() {
    let rig = Rig::new(&Settings::for_tests(500, false));
    let key = rig.copy(0..40, &[(0, 0)], "a").await;
    let mut bytes = Vec::from(rig.memory.object(&key).expect("it is there"));
    // Corrupts the base offset of a batch: 5 becomes 21.
    bytes[5 * batch(1, 0, "a").len() + 7] ^= 16;
    rig.memory.set_object(&key, Some(bytes.into()));
    let (is_whole, lines) = rig.fill().await.expect("it is filled");
    assert_eq!(rig.content(), (vec![5], expected(&[(0..5, "a")])));
    assert!(!is_whole && lines.contains("5 to 39 are missing"), "{lines}");
}

#[tokio::test(start_paused = true)]
async fn an_unavailable_store_leaves_the_partition_empty() {
    let rig = Rig::new(&Settings::for_tests(500, false));
    rig.copy(0..20, &[(0, 0)], "a").await;
    let at = TopicPartition::new("t", 0);
    let dir = rig.dir();
    let survey = Survey::read(&rig.archive, &at, SOURCE, None).await.expect("it is read");
    rig.memory.set_faults(Faults { is_away: true, ..Faults::default() });
    let target = Target::check(&dir, &at, SOURCE).expect("it is read").expect("it is empty");
    assert!(target.fill(&rig.archive, survey, &drop).await.is_err());
    assert_eq!(
        (rig.content().1.len(), Disk.list(rig.folder.path()).expect("a list").len()),
        (0, 2)
    );
    assert!(
        Target::check(&dir, &at, Uuid::ONE).expect("it is read").is_err(),
        "it has made the copies"
    );
}

#[test]
fn a_name_with_several_ids_needs_a_choice() {
    let several = BTreeMap::from([(SOURCE, [0].into()), (Uuid::ONE, [1].into())]);
    let topics = Topics::from([
        ("a".to_owned(), several),
        ("b".to_owned(), [(Uuid::ZERO, [0].into())].into()),
    ]);
    let ids = |given: &[TopicId]| {
        let given: Vec<_> = given.iter().map(Uuid::to_string).collect();
        let (chosen, is_whole) = choose(topics.clone(), &given).ok()?;
        Some((chosen.into_values().map(|(id, _)| id).collect::<Vec<_>>(), is_whole))
    };
    assert_eq!(ids(&[]), Some((vec![Uuid::ZERO], false)));
    assert_eq!(ids(&[SOURCE]), Some((vec![SOURCE, Uuid::ZERO], true)));
    assert_eq!(ids(&[Uuid::from_bytes([2; 16])]), None);
}

#[test]
fn topics_that_may_have_been_encrypted_need_an_explicit_key() {
    let mut settings = BTreeMap::from([(KEYS_LOCATION.to_owned(), "/keys".to_owned())]);
    assert!(key_for_records(None, &settings, true).is_err());
    assert_eq!(key_for_records(None, &settings, false).ok(), Some(None));
    assert_eq!(key_for_records(Some("none"), &settings, true).ok(), Some(None));
    settings.insert("log.encryption.key".to_owned(), "all ".to_owned());
    assert_eq!(key_for_records(None, &settings, true).ok(), Some(Some("all")));
}

#[tokio::test]
async fn a_partition_with_a_master_key_is_filled_with_encrypted_records() {
    let rig = Rig::new(&Settings::for_tests(500, false));
    rig.copy(0..10, &[(0, 0)], "a secret").await;
    let file = rig.folder.path().join("keys");
    std::fs::write(&file, format!("k = {}=\n", "QUJD".repeat(10) + "QUI")).expect("it is written");
    let settings = BTreeMap::from([(KEYS_LOCATION.to_owned(), file.display().to_string())]);
    let at = TopicPartition::new("t", 0);
    let dir = rig.dir();
    let mut target = Target::check(&dir, &at, SOURCE).expect("it is read").expect("it is empty");
    target.master = Some((Arc::from("k"), master_keys(&settings).expect("they are valid")));
    let survey = Survey::read(&rig.archive, &at, SOURCE, None).await.expect("it is read");
    assert!(target.fill(&rig.archive, survey, &|_| {}).await.expect("it is filled"));
    let stored = Disk.read(&dir.join(names::file(0, names::LOG))).expect("a segment");
    assert!(!stored.is_empty() && !stored.windows(8).any(|bytes| bytes == b"a secret"));
}

#[tokio::test]
async fn deleted_records_stay_deleted_and_their_note_goes_with_the_segment() {
    let rig = Rig::new(&Settings::for_tests(500, false));
    rig.copy(1..3, &[(0, 0)], "a").await;
    rig.copy(3..7, &[(0, 0)], "a").await;
    let key = rig.archive.list("t", SOURCE, 0).await.expect("a list").remove(1).key;
    rig.archive.note_log_start(&key, 5).await.expect("it is written");

    let (is_whole, lines) = rig.fill().await.expect("it is filled");
    assert!(is_whole && lines.contains("offsets 5 to 6 are restored"), "{lines}");
    assert_eq!(rig.content(), (vec![], expected(&[(5..7, "a")])));
    assert_eq!(rig.archive.delete(&[key]).await, [Ok(())]);
    assert_eq!(rig.archive.list("t", SOURCE, 0).await.expect("a list").len(), 1);
}
