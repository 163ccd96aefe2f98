//! Reads the records of a node with the scanner of the server: the beginning of every segment, and as much more as a
//! budget allows. Finds old formats and damage, and measures how fast records are checked on this machine.

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::disks::Dir;
use vltava_log::files::disk::Disk;
use vltava_log::scan::{ScanError, Scanner};
use vltava_log::{names, old_format};
use vltava_protocol::types::{Offset, TopicPartition};
use vltava_protocol::wire::records::RecordsError;

/// The size from which a segment is read in large pieces.
const LARGE_BYTES: u64 = 1 << 20;

/// The result of scanning a node's segments.
#[derive(Debug, Default)]
pub(crate) struct Records {
    /// The segments with records of format 0 or 1.
    pub(crate) old: Vec<(TopicPartition, PathBuf)>,
    /// A line for each damaged segment.
    pub(crate) damaged: Vec<String>,
    /// The segments that the user of the check may not read.
    pub(crate) closed: Vec<PathBuf>,
    /// The bytes that were checked, and the time for that.
    pub(crate) bytes: u64,
    pub(crate) took: Duration,
    /// The bytes of records that were not read because the read budget ran out.
    pub(crate) skipped_bytes: u64,
}

struct Segment<'a> {
    at: &'a TopicPartition,
    path: PathBuf,
    base: Offset,
    size: u64,
    /// Whether this is the active segment, which the node may be writing to.
    is_last: bool,
}

/// Checks the records in `dirs`, and returns what it has found. Reads at most `budget` bytes, in equal
/// shares of all segments. Encrypted replicas are left out.
pub(crate) fn read(dirs: &[Dir], mut budget: u64) -> Records {
    let mut segments = Vec::new();
    for replica in
        dirs.iter().flat_map(|dir| &dir.replicas).filter(|replica| !replica.has_data_keys)
    {
        let last = replica.segments.last().map(|(base, _)| *base);
        for &(base, size) in replica.segments.iter().filter(|(_, size)| *size > 0) {
            let path = replica.path.join(names::file(base, names::LOG));
            let is_last = last == Some(base);
            segments.push(Segment { at: &replica.at, path, base, size, is_last });
        }
    }

    // Smallest first, so that large segments get the budget that small ones leave unused.
    segments.sort_by_key(|segment| segment.size);

    let mut records = Records::default();
    let began = Instant::now();
    for (done, segment) in segments.iter().enumerate() {
        let share = budget / (segments.len() - done) as u64;
        let before = records.bytes;
        if let Err(error) = scan(segment, share, &mut records) {
            records.note(&segment.path, &error);
        }
        budget = budget.saturating_sub(records.bytes - before);
    }
    Records { took: began.elapsed(), ..records }
}

impl Records {
    fn note(&mut self, path: &Path, error: &io::Error) {
        match error.kind() {
            // Retention or compaction has removed the segment, or a follower has truncated it.
            io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof => {}
            io::ErrorKind::PermissionDenied => self.closed.push(path.to_owned()),
            _ => self.damaged.push(format!("{}: {error}", path.display())),
        }
    }
}

/// Checks the batches in the first `share` bytes of a segment, and notes in `records` if they are
/// damaged or of an old format.
fn scan(segment: &Segment<'_>, share: u64, records: &mut Records) -> io::Result<()> {
    let file = Disk::open_to_read(&segment.path)?;
    // Compaction may have replaced the file since it was listed.
    let end = file.len()?;
    // The two scanners differ in how much they read at a time. A small share gets the one that
    // reads less.
    let mut scanner = if share >= LARGE_BYTES {
        Scanner::batches(&*file, 0, end, segment.base)
    } else {
        Scanner::headers(&*file, 0, end, segment.base)
    };

    // The loop returns at the end of the share or of the file, and breaks at the first bad batch.
    let (position, bad) = loop {
        let position = scanner.position();
        let entry = match scanner.next_header() {
            Ok(Some(entry)) if entry.end() <= share => entry,
            Ok(_) => {
                records.skipped_bytes += end - position;
                return Ok(());
            }
            Err(bad) => break (position, bad),
        };
        records.bytes += entry.end() - position;
        if let Err(bad) = scanner.batch(&entry).and_then(|batch| Ok(batch.check_crc()?)) {
            // The node may still be writing the last batch of the active segment. So a bad batch
            // there is no damage, unless another batch follows it.
            if segment.is_last && !matches!(scanner.next_header(), Ok(Some(_))) {
                return Ok(());
            }
            break (position, bad);
        }
    };

    match bad {
        ScanError::Io(error) => return Err(error),
        // The scanner reports a record of format 0 or 1 as damage, so check for that first.
        _ if old_format::is_record(&*file, position, end)? => {
            records.old.push((segment.at.clone(), segment.path.clone()))
        }
        // The active segment may end with a half-written batch, or with the zeros of `preallocate`.
        ScanError::Short | ScanError::Records(RecordsError::Length(0)) if segment.is_last => {}
        bad => {
            records.damaged.push(format!("{} at byte {position}: {bad}", segment.path.display()))
        }
    }
    Ok(())
}
