//! A diskless replica with the collector and the readers, on a store in memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use vltava_objects::object_store::{Faults, Memory};

use crate::archive::{Archive, Settings, Surroundings};
use crate::clock::Clock;
use crate::config::Config;
use crate::diskless::Diskless;
use crate::error::ErrorCode;
use crate::log::files::memory::MemoryFiles;
use crate::partition::append::{Append, AppendResult};
use crate::partition::replica::Replica;
use crate::partition::testing::running;
use crate::wire::records::{BatchBuilder, BatchHeader, split};

/// A broker that closes an object after each batch, and gives a request to the store up after `patience`.
fn broker(memory: &Memory, patience: Duration) -> Arc<Diskless> {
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
    let surroundings = Surroundings {
        files: Arc::new(MemoryFiles::new()),
        cache_dir: None,
        clock: Clock::manual(0),
        store: Some(memory.hasty_store(patience)),
    };
    let config = Config::combined([("log.dirs", "/data"), ("diskless.object.bytes", "1")]);
    Diskless::new(Archive::open(&settings, surroundings).unwrap(), "cluster", &config)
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
    let ((header, bytes), (reply, answer)) = (batch(sequence), oneshot::channel());
    to.append_by_reference(diskless, header, Append::from_client(bytes, reply)).unwrap();
    answer
}

#[test]
fn batches_keep_their_order_and_another_broker_reads_them() {
    actix_rt::System::new().block_on(async {
        let ((replica, _partition), memory) = (running().await, Memory::new(Clock::manual(0)));
        let patience = Duration::from_secs(60);
        let (writer, reader) = (broker(&memory, patience), broker(&memory, patience));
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
        let ((replica, _partition), memory) = (running().await, Memory::new(Clock::manual(0)));
        let diskless = broker(&memory, Duration::from_millis(500));
        let outcome = async |sequence| {
            let answer = send(&diskless, &replica, sequence).await.unwrap();
            answer.map(|appended| appended.base_offset).map_err(|error| error.code)
        };
        memory.set_faults(Faults { is_away: true, ..Faults::default() });
        assert_eq!(outcome(0).await, Err(ErrorCode::KafkaStorageError));
        assert!(diskless.trouble().is_some_and(|said| said.contains("take no records")));
        memory.set_faults(Faults::default());
        assert_eq!(outcome(1).await, Err(ErrorCode::KafkaStorageError));
        assert_eq!((outcome(0).await, outcome(1).await), (Ok(0), Ok(1)));
        assert_eq!(diskless.trouble(), None);
    });
}
