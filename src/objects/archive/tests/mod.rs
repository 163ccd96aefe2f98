//! Archives on a store in memory. `private.pem` and `public.pem` are a key pair for these tests alone.

mod cache;
mod formats;
mod settings;

use std::collections::BTreeMap;
use std::path::Path;

use super::*;
use crate::object_store::Memory;
use vltava_log::files::memory::MemoryFiles;
use vltava_protocol::random::Random;

const AIVEN: &str = "io.aiven.kafka.tieredstorage.RemoteStorageManager";
const KAFKA: &str = "org.apache.kafka.server.log.remote.storage.LocalTieredStorage";
const IN_DIRECTORY: &str = "chunk.size=1000 storage.root=/nowhere \
    storage.backend.class=io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage";
const ENCRYPTED: &str = "encryption.enabled=true encryption.key.pair.id=k encryption.key.pairs=k \
    encryption.key.pairs.k.public.key.file=archive/tests/public.pem \
    encryption.key.pairs.k.private.key.file=archive/tests/private.pem";
const STEM: &str = "my-orders-AAAAAAAAAAAAAAAAAAAAAQ/2/00000000000000004711-BwcHBwcHBwcHBwcHBwcHBw";

/// The settings of `KEY=VALUE` with spaces in between.
fn parse(class: &str, text: &str) -> Result<Settings, String> {
    let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
    let keys: BTreeMap<_, _> =
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    Settings::parse(class, "rsm.config.", &keys)
}

/// Aiven's format with further keys, in pieces of two chunks.
fn aiven(more: &str) -> Settings {
    let mut settings = parse(AIVEN, &format!("{IN_DIRECTORY} {more}")).expect("they are valid");
    settings.piece_bytes = 2_000;
    settings.part_bytes = 3_000;
    settings
}

struct Rig {
    archive: Archive,
    memory: Memory,
    files: MemoryFiles,
}

impl Rig {
    fn new(settings: &Settings) -> Self {
        Self::on(&Memory::new(Clock::manual(5)), settings)
    }

    fn on(memory: &Memory, settings: &Settings) -> Self {
        let files = MemoryFiles::new();
        let memory = memory.clone();
        let dependencies = Dependencies {
            files: Arc::new(files.clone()),
            cache_dir: Some("/cache".into()),
            clock: Clock::simulated(0, 0),
            store: Some(memory.store()),
        };
        Self { archive: Archive::open(settings, dependencies).expect("it opens"), memory, files }
    }
}

fn key() -> SegmentKey {
    let topic = "my-orders".to_owned();
    let id = Uuid::from_bytes([7; 16]);
    SegmentKey {
        topic,
        topic_id: Uuid::ONE,
        partition: 2,
        start_offset: 4_711,
        id,
        custom_metadata: None,
    }
}

/// Bytes that can be compressed to a half.
fn records(len: usize) -> Bytes {
    let mut random = Random::new(len as u64);
    (0..len).map(|_| b'a' + random.below(16) as u8).collect()
}

fn new_copy(log: &[u8]) -> SegmentUpload {
    let files = MemoryFiles::new();
    files.create_dir(Path::new("/logs")).expect("a folder");
    let file = files.create(Path::new("/logs/log")).expect("a file");
    file.write_at(log, 0).expect("it is written");
    SegmentUpload {
        key: key(),
        end_offset: 9_710,
        max_timestamp: 1,
        broker_id: 3,
        event_timestamp: 2,
        leader_epochs: vec![(9, 4_711), (10, 5_000)],
        log: file,
        size: log.len() as u64,
        offset_index: "offsets".into(),
        time_index: Bytes::new(),
        producers: "producers".into(),
        leader_epoch_checkpoint: "epochs".into(),
        transactions: None,
    }
}
