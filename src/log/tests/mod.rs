//! Tests of whole logs: on memory, with faults, compared with a model, and with Kafka's own files.

use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use crate::append::{Appended, PendingAppend};
use crate::encryption::{KeyFile, MasterKeys};
use crate::files::Files;
use crate::files::memory::{Call, MemoryFiles};
use crate::producers::Origin;
use crate::settings::LogSettings;
use crate::{Log, OpenOptions, Owner};
use vltava_protocol::error::{ApiError, Error, ErrorCode};
use vltava_protocol::random::Random;
use vltava_protocol::types::{Millis, Offset, TopicPartition};
use vltava_protocol::wire::records::{BatchBuilder, ControlType, EndTxnMarker, split};

mod aside;
mod basics;
mod cold;
mod committed;
mod crash;
mod damage;
mod diskless;
mod encryption;
mod failures;
mod gaps;
mod indexes;
mod interrupted;
mod journal;
mod kafka;
mod lending;
mod manager;
mod model;
mod recent;
mod repairing;
mod repeated;
mod shortage;
mod stable;
mod tiered;
mod transactions;

pub(super) const NOW: Millis = 1_700_000_000_000;
pub(super) const EPOCH: i32 = 3;

pub(super) fn dir() -> &'static Path {
    Path::new("/logs/t-0")
}

pub(super) fn memory() -> MemoryFiles {
    let files = MemoryFiles::new();
    files.create_dir(Path::new("/logs")).unwrap();
    files.fsync_dir(Path::new("/")).unwrap();
    files
}

/// Injects a random fault: a later file system call fails, or the disk is nearly full.
pub(super) fn break_something(files: &MemoryFiles, random: &mut Random) {
    const CALLS: [Call; 9] = [
        Call::Open,
        Call::Create,
        Call::Read,
        Call::Write,
        Call::Truncate,
        Call::Sync,
        Call::SyncDir,
        Call::Rename,
        Call::List,
    ];
    match random.below(4) {
        0 => drop(files.set_capacity(Some(files.used() + random.below(600) as u64))),
        _ => files.fail_next(*random.choose(&CALLS), std::io::ErrorKind::Other),
    }
}

/// Two master keys.
pub(super) const KEYS: &str = "one = 0101010101010101010101010101010101010101010101010101010101010101\n\
                               two = 0202020202020202020202020202020202020202020202020202020202020202";

thread_local! {
    /// The master keys of this thread's logs, and the one that they are encrypted with.
    static MASTER_KEYS: (Arc<KeyFile>, Cell<Option<&'static str>>) =
        (Arc::new(KeyFile::in_memory(KEYS)), Cell::new(None));
}

/// Sets the master key for the logs of this thread's test; none turns encryption off.
pub(super) fn encrypt(key: Option<&'static str>) {
    MASTER_KEYS.with(|(_, chosen)| chosen.set(key));
}

/// The setting `encryption.key` of this thread's logs.
pub(super) fn encryption_key() -> Option<Arc<str>> {
    MASTER_KEYS.with(|(_, chosen)| chosen.get().map(Arc::from))
}

/// The master keys of this thread's logs.
pub(super) fn master_keys() -> Arc<KeyFile> {
    MASTER_KEYS.with(|(keys, _)| keys.clone())
}

pub(super) fn open_with(files: &MemoryFiles, settings: LogSettings, options: &OpenOptions) -> Log {
    let at = TopicPartition::new("t", 0);
    let options = OpenOptions { master_keys: MasterKeys::new(master_keys()), ..options.clone() };
    Log::open(Arc::new(files.clone()), dir(), at, Arc::new(settings), &options).unwrap()
}

pub(super) fn open(files: &MemoryFiles, settings: LogSettings) -> Log {
    open_with(files, settings, &OpenOptions { now: NOW, ..OpenOptions::default() })
}

/// An empty log in new files.
fn new_log(settings: LogSettings) -> (MemoryFiles, Log) {
    let files = memory();
    let log = open(&files, settings);
    (files, log)
}

/// Settings with which a few records fill a segment.
pub(super) fn small() -> LogSettings {
    LogSettings {
        segment_bytes: 1_000,
        index_interval_bytes: 100,
        encryption_key: encryption_key(),
        ..LogSettings::default()
    }
}

/// A batch of `count` records whose values are `size` bytes.
pub(super) fn batch(count: usize, size: usize, timestamp: Millis) -> Bytes {
    let mut builder = BatchBuilder::new();
    for n in 0..count {
        builder.append(timestamp + n as Millis, Some(b"key"), Some(&vec![b'v'; size]));
    }
    builder.build()
}

pub(super) fn producer_batch(
    id: i64,
    epoch: i16,
    sequence: i32,
    count: usize,
    transactional: bool,
) -> Bytes {
    let mut builder =
        BatchBuilder::new().producer(id, epoch, sequence).transactional(transactional);
    for n in 0..count {
        builder.append(NOW + n as Millis, None, Some(b"value"));
    }
    builder.build()
}

pub(super) fn marker_batch(
    id: i64,
    epoch: i16,
    kind: ControlType,
    coordinator_epoch: i32,
) -> Bytes {
    let mut builder = BatchBuilder::new().producer(id, epoch, -1).transactional(true).control(true);
    builder.append(NOW, Some(&kind.key()), Some(&EndTxnMarker { coordinator_epoch }.encode()));
    builder.build()
}

/// Appends one batch, as a client, and commits it.
pub(super) fn append(log: &mut Log, records: Bytes) -> Result<Appended, ApiError> {
    append_as(log, records, Origin::Client)
}

fn append_many(log: &mut Log, times: usize, records: &Bytes) {
    for _ in 0..times {
        append(log, records.clone()).unwrap();
    }
}

pub(super) fn append_as(
    log: &mut Log,
    records: Bytes,
    origin: Origin,
) -> Result<Appended, ApiError> {
    let mut appends = [PendingAppend::new(records, origin)];
    log.append_as_leader(&mut appends, EPOCH, NOW).unwrap();
    log.set_high_watermark(log.log_end_offset());
    appends[0].result.take().unwrap()
}

/// The base and last offsets of everything from `offset` on.
pub(super) fn offsets(log: &Log, offset: Offset) -> Vec<(Offset, Offset)> {
    let data = log.view().read(offset, usize::MAX, true, Offset::MAX).unwrap();
    let mut bytes = data.to_vec().unwrap();
    let mut next = data.next_offset;
    while next < log.log_end_offset() {
        let more = log.view().read(next, usize::MAX, true, Offset::MAX).unwrap();
        assert!(!more.is_empty());
        bytes.extend(more.to_vec().unwrap());
        next = more.next_offset;
    }
    let batches = split(&bytes).map(|batch| {
        let batch = batch.unwrap();
        batch.check_crc().unwrap();
        (batch.header().base_offset, batch.header().last_offset())
    });
    batches.collect()
}

pub(super) fn code<T: std::fmt::Debug>(result: Result<T, Error>) -> ErrorCode {
    result.unwrap_err().code()
}

/// Whether a read of the batch at `from` would have to wait.
fn needs_disk(log: &Log, from: Offset) -> bool {
    log.view().read_cached(one_batch(from), 0).is_none()
}

fn one_batch(from: Offset) -> crate::view::ReadRange {
    crate::view::ReadRange { from, up_to: Offset::MAX, max_bytes: 0, min_one: true }
}
