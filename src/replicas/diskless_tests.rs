//! A diskless replica with the collector and the readers, on a store in memory.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use tokio::sync::oneshot;
use vltava_objects::object_store::{Faults, Memory};

use crate::diskless::Diskless;
use crate::partition::append::{Append, AppendResult};
use crate::partition::replica::Replica;
use crate::partition::settings::ReplicaSettings;
use crate::partition::table::PartitionTable;
use crate::partition::testing::{config, elect, running};
use crate::remote_log::{RemoteSegment, RemoteSegmentState, RemoteSegments, Tier};
use crate::remote_read::Remote;
use vltava_config::{Config, LogConfig};
use vltava_log::epochs::EpochEntry;
use vltava_log::files::Files as _;
use vltava_log::files::memory::MemoryFiles;
use vltava_metrics::Metrics;
use vltava_objects::archive::{Archive, Dependencies, SegmentUpload, Settings};
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NONE, Uuid};
use vltava_protocol::wire::records::{BatchBuilder, BatchHeader, split};

/// A broker that closes an object after each batch, and times out a request to the store after `time_limit`.
fn broker(memory: &Memory, time_limit: Duration) -> Arc<Diskless> {
    tier(memory, time_limit).diskless
}

/// The tiered storage of a test broker whose store requests time out after `time_limit`.
fn tier(memory: &Memory, time_limit: Duration) -> Tier {
    let keys = [
        ("chunk.size", "1000"),
        ("storage.root", "/nowhere"),
        (
            "storage.backend.class",
            "io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage",
        ),
    ];
    let keys = BTreeMap::from(keys.map(|(key, value)| (key.to_owned(), value.to_owned())));
    let class = "io.aiven.kafka.tieredstorage.RemoteStorageManager";
    let settings = Settings::parse(class, "rsm.config.", &keys).unwrap();
    let dependencies = Dependencies {
        files: Arc::new(MemoryFiles::new()),
        cache_dir: None,
        clock: Clock::manual(0),
        store: Some(memory.hasty_store(time_limit)),
    };
    let config = Config::combined([("log.dirs", "/data"), ("diskless.object.bytes", "1")]);
    let storage = Archive::open(&settings, dependencies).unwrap();
    let config = Arc::new(ArcSwap::from_pointee(config));
    Tier::new(storage, "cluster", 1, config, Clock::manual(0), Metrics::new())
}

fn batch(sequence: i32) -> (BatchHeader, Bytes) {
    let mut builder = BatchBuilder::new().producer(7, 0, sequence);
    builder.append(5, None, Some(b"value"));
    let bytes = builder.build();
    (BatchHeader::parse(&bytes).unwrap().unwrap(), bytes)
}

fn send(
    diskless: &Arc<Diskless>,
    to: &Arc<Replica>,
    sequence: i32,
) -> oneshot::Receiver<AppendResult> {
    let (header, bytes) = batch(sequence);
    let (reply, answer) = oneshot::channel();
    to.append_by_reference(diskless, header, Append::from_client(bytes, reply)).unwrap();
    answer
}

#[test]
fn batches_keep_their_order_and_another_broker_reads_them() {
    actix_rt::System::new().block_on(async {
        let (replica, _partition) = running().await;
        let memory = Memory::new(Clock::manual(0));
        let time_limit = Duration::from_secs(60);
        let writer = broker(&memory, time_limit);
        let reader = broker(&memory, time_limit);
        memory.set_faults(Faults { delay_max: Duration::from_millis(20), ..Faults::default() });
        let answers: Vec<_> = (0..12).map(|sequence| send(&writer, &replica, sequence)).collect();
        assert_eq!(writer.first_unsettled().number, 0);
        for (offset, answer) in (0..).zip(answers) {
            assert_eq!(answer.await.unwrap().unwrap().base_offset, offset);
        }
        assert_eq!((writer.first_unsettled().number, memory.keys().len()), (12, 12));

        let stored = replica.read_bytes(0, 1 << 20).await.unwrap();
        let whole = writer.resolve_cached(&stored, (1 << 20, false)).unwrap();
        let values =
            split(&whole.batches).flatten().filter(|one| one.bytes().ends_with(b"value\0"));
        assert_eq!((values.count(), whole.is_cut), (12, false));
        let first = writer.resolve_cached(&stored, (1, true)).unwrap();
        assert_eq!((first.batches.len(), first.is_cut), (batch(0).1.len(), true));

        let view = replica.view().await.unwrap();
        assert_eq!(reader.read_real(&view, (0, 12), 1 << 20).await.unwrap(), whole.batches);
        let mut downloads = reader.downloads();
        while reader.resolve_cached(&stored, (1 << 20, false)).unwrap().batches != whole.batches {
            downloads.changed().await.unwrap();
        }
    });
}

#[test]
fn a_failed_upload_leaves_no_gap_in_a_sequence() {
    actix_rt::System::new().block_on(async {
        let (replica, _partition) = running().await;
        let memory = Memory::new(Clock::manual(0));
        let diskless = broker(&memory, Duration::from_millis(500));
        let outcome = async |sequence| {
            let answer = send(&diskless, &replica, sequence).await.unwrap();
            answer.map(|appended| appended.base_offset).map_err(|error| error.code)
        };
        memory.set_faults(Faults { is_away: true, ..Faults::default() });
        assert_eq!(outcome(0).await, Err(ErrorCode::KafkaStorageError));
        assert!(diskless.problem().is_some_and(|said| said.contains("cannot accept records")));
        memory.set_faults(Faults::default());
        assert_eq!(outcome(1).await, Err(ErrorCode::KafkaStorageError));
        assert_eq!((outcome(0).await, outcome(1).await), (Ok(0), Ok(1)));
        assert_eq!(diskless.problem(), None);
    });
}

#[test]
fn a_gap_in_a_sequence_lasts_until_another_node_has_led() {
    actix_rt::System::new().block_on(async {
        let (replica, _partition) = running().await;
        let memory = Memory::new(Clock::manual(0));
        let diskless = broker(&memory, Duration::from_millis(500));
        let outcome = async |sequence| {
            let answer = send(&diskless, &replica, sequence).await.unwrap();
            answer.map(|appended| appended.base_offset).map_err(|error| error.code)
        };
        memory.set_faults(Faults { is_away: true, ..Faults::default() });
        assert_eq!(outcome(0).await, Err(ErrorCode::KafkaStorageError));
        memory.set_faults(Faults::default());
        elect(&replica, 1, 1);
        assert_eq!(outcome(1).await, Err(ErrorCode::KafkaStorageError));
        elect(&replica, NONE, 2);
        elect(&replica, 1, 3);
        assert_eq!(outcome(1).await, Err(ErrorCode::KafkaStorageError));
        elect(&replica, 2, 4);
        elect(&replica, 1, 5);
        assert_eq!(outcome(1).await, Ok(0), "node 2 may have taken the first batch");
    });
}

/// Adds a finished remote segment of the offsets 0 and 1, which has a record only at the first.
async fn copy_with_a_gap(tier: &Tier, replica: &Replica) {
    let files = MemoryFiles::new();
    let bytes = batch(0).1;
    files.create_dir(Path::new("/logs")).unwrap();
    let log = files.create(Path::new("/logs/log")).unwrap();
    log.write_at(&bytes, 0).unwrap();
    let epochs = vec![EpochEntry { epoch: 0, start_offset: 0 }];
    let mut copy = RemoteSegment::new(Uuid::from_bytes([9; 16]), 0..2, epochs).unwrap();
    copy.size = u32::try_from(bytes.len()).unwrap();
    copy.state = RemoteSegmentState::Finished;
    let new = SegmentUpload {
        key: RemoteSegments::new("t", replica.id).key(&copy),
        end_offset: 1,
        max_timestamp: 5,
        broker_id: 1,
        event_timestamp: 5,
        leader_epochs: vec![(0, 0)],
        log,
        size: copy.size.into(),
        offset_index: Bytes::new(),
        time_index: Bytes::new(),
        producers: "producers".into(),
        leader_epoch_checkpoint: "epochs".into(),
        transactions: None,
    };
    tier.storage.copy(new).await.unwrap();
    tier.change_catalogs(|catalogs| {
        let catalog = catalogs.entry(0).or_default();
        catalog.needed_offset = Some(0);
        catalog.restore(&copy.record(("t", replica.id), 1));
    });
}

#[test]
fn a_reader_gets_real_batches_after_a_last_remote_segment_that_ends_in_a_gap() {
    actix_rt::System::new().block_on(async {
        let (replica, _partition) = running().await;
        let memory = Memory::new(Clock::manual(0));
        let overrides = BTreeMap::from([("diskless.enable".to_owned(), "true".to_owned())]);
        let topic = Arc::new(LogConfig::lenient(&config(), &overrides));
        replica.set_settings(ReplicaSettings::new(topic, &config()));
        let tier = Arc::new(tier(&memory, Duration::from_secs(60)));
        for sequence in 0..3 {
            send(&tier.diskless, &replica, sequence).await.unwrap().unwrap();
        }
        copy_with_a_gap(&tier, &replica).await;
        let table = PartitionTable::new(Some(tier), Default::default());
        let view = replica.view().await.unwrap();
        let remote = Remote::new(&table, &replica, &view).unwrap();
        let read = remote.read((1, 3), 1 << 20, false).await.unwrap();
        let found: Vec<_> = split(&read.bytes)
            .flatten()
            .map(|one| (one.header().base_offset, one.bytes().ends_with(b"value\0")))
            .collect();
        assert_eq!(found, [(2, true)]);
    });
}
