//! Fuzzes the journal and its replay: a log that opens has only sound batches, in the order of their offsets.
//!
//! An input is a byte of flags, and the first file of the journal that a power failure has left.

use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, LazyLock};

use vltava_log::append::PendingAppend;
use vltava_log::cache::Limits;
use vltava_log::files::Files;
use vltava_log::files::memory::MemoryFiles;
use vltava_log::manager::LogManager;
use vltava_log::producers::Origin;
use vltava_log::settings::LogSettings;
use vltava_log::view::PartitionView;
use vltava_log::{Log, Owner};
use vltava_protocol::types::{Offset, TopicPartition, Uuid};
use vltava_protocol::wire::records::{BatchBuilder, checksum, split};

const NOW: i64 = 1_700_000_000_000;
const JOURNAL: &str = "/logs/journal/0";
const NAME: &str = "t-0/00000000000000000000.log";
/// The number of batches. The first two are synced in the segment, and only the journal has the others.
const BATCHES: Offset = 6;

/// The flags: whether the checksums of the records are corrected too, and whether the log is the only replica.
const BODIES: u8 = 1;
const ALONE: u8 = 2;

fn open(files: &MemoryFiles, is_alone: bool) -> Option<(LogManager, Log)> {
    let logs = LogManager::open(Arc::new(files.clone()), &["/logs".into()], Limits::default())
        .ok()?
        .with_journals(8_192);
    let view = PartitionView::new(TopicPartition::new("t", 0));
    let settings = Arc::new(LogSettings { flush_messages: 1, ..LogSettings::default() });
    let owner = Owner { topic_id: Some(Uuid::ONE), is_alone, ..Owner::default() };
    let log = logs.open_log(0, view, settings, owner, NOW).ok()?;
    Some((logs, log))
}

/// The files after the power failure, and the whole segment as it was before.
static CRASHED: LazyLock<(MemoryFiles, Vec<u8>)> = LazyLock::new(|| {
    let files = MemoryFiles::new();
    files.create_dir(Path::new("/logs")).expect("memory takes all");
    let (_logs, mut log) = open(&files, true).expect("it opens");
    for offset in 0..BATCHES {
        let mut batch = BatchBuilder::new().producer(7, 0, offset as i32);
        batch.append(NOW, None, Some(b"value"));
        let mut group = [PendingAppend::new(batch.build(), Origin::Client)];
        log.append_as_leader(&mut group, 0, NOW).expect("memory takes all");
        let _ticket = log.journal();
        while let Some(job) = log.journal_job() {
            job.run(|| ());
        }
        if offset < 2 {
            log.flush(Offset::MAX, NOW).expect("memory takes all");
        }
    }
    let left = files.after_kill();
    let path = Path::new("/logs").join(NAME);
    let segment = left.read(&path).expect("it is there");
    let synced = segment.len() as u64 / BATCHES as u64 * 2;
    left.open(&path).and_then(|file| file.truncate(synced)).expect("it is there");
    (left, segment)
});

pub(super) fn corpus() -> Vec<Vec<u8>> {
    let (files, segment) = &*CRASHED;
    let mut second = files.read(Path::new(JOURNAL)).expect("it is there");
    second.truncate(second.iter().rposition(|byte| *byte != 0).expect("it has entries") + 8);
    let sized = |bytes: &[u8]| (bytes.len() as u32).to_be_bytes();
    let entry =
        [&[0, NAME.len() as u8], NAME.as_bytes(), &[0; 8], &sized(segment), segment].concat();
    let mut first = [&second[..36], &second[24..32], &sized(&entry), &[0; 4], &entry].concat();
    first[15] = 1;
    seal(&mut first, BODIES);
    let mut corpus = Vec::new();
    for version in [first, second] {
        for flags in 0..=BODIES | ALONE {
            assert_eq!(replay(&version, flags), Some(BATCHES));
            corpus.push([&[flags], &version[..]].concat());
        }
    }
    corpus
}

pub(super) fn run(input: &[u8]) {
    if let Some((flags, journal)) = input.split_first() {
        replay(journal, *flags);
    }
}

/// The end of the log, if it opens.
fn replay(journal: &[u8], flags: u8) -> Option<Offset> {
    let mut journal = journal.to_vec();
    seal(&mut journal, flags);
    let files = CRASHED.0.after_kill();
    files.create(Path::new(JOURNAL)).ok()?.write_at(&journal, 0).ok()?;
    let (logs, log) = open(&files, flags & ALONE != 0)?;
    // It fails while a damaged journal has entries for a log that is not open.
    logs.dirs()[0].journal()?.renew_or_warn();
    let mut next = 0;
    for batch in split(&files.read(&Path::new("/logs").join(NAME)).ok()?) {
        let batch = batch.expect("recovery leaves whole batches");
        batch.check_crc().expect("recovery leaves sound batches");
        assert!(batch.header().base_offset >= next, "an offset is there twice");
        next = batch.header().next_offset();
    }
    Some(log.log_end_offset())
}

/// Corrects checksums, so that the fields behind them are used. `log/journal/format.rs` has the layout.
fn seal(file: &mut [u8], flags: u8) -> Option<()> {
    put_checksum(file, 0..32, 32)?;
    for at in 36..file.len() {
        if !file[at..].starts_with(&file[24..32]) {
            continue;
        }
        match file[15] {
            1 => seal_frame(&mut file[at..]),
            _ if at == 512 + 24 => put_checksum(file, 512..544, 544),
            _ => seal_entry(&mut file[at..], flags),
        };
    }
    Some(())
}

fn seal_frame(frame: &mut [u8]) -> Option<()> {
    let end = 16 + number(frame, 8..12)?;
    let mut at = 16;
    while let Some(body) = place(frame.get_mut(..end)?, at) {
        at = body.end;
    }
    put_checksum(frame, 16..end, 12)
}

fn seal_entry(entry: &mut [u8], flags: u8) -> Option<()> {
    let Range { start: head, end } = place(entry, 40)?;
    if flags & BODIES != 0 {
        let batch = head + 4;
        put_checksum(entry, batch + 21..end + 4, batch + 17);
        put_checksum(entry, batch..end + 4, 12);
    }
    put_checksum(entry, 0..head, head)
}

/// The bytes that the place at `at` announces. Files in memory have no holes, so its position is made either small or
/// impossible.
fn place(bytes: &mut [u8], at: usize) -> Option<Range<usize>> {
    let position = at + 2 + number(bytes, at..at + 2)?;
    bytes.get_mut(position + 4..position + 6)?.fill(0);
    let end = position + 12;
    Some(end..end + number(bytes, end - 4..end)?)
}

fn number(bytes: &[u8], at: Range<usize>) -> Option<usize> {
    Some(bytes.get(at)?.iter().fold(0, |number, byte| (number << 8) | usize::from(*byte)))
}

fn put_checksum(bytes: &mut [u8], of: Range<usize>, at: usize) -> Option<()> {
    let crc = checksum(bytes.get(of)?);
    bytes.get_mut(at..at + 4).map(|room| room.copy_from_slice(&crc.to_be_bytes()))
}
