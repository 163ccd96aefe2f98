//! Replays the metadata log of a running node as the server does: its latest snapshot, then the records after it.

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use super::disks::segments;
use vltava_log::files::disk::Disk;
use vltava_log::names;
use vltava_log::scan::{ScanError, Scanner};
use vltava_metadata::image::Provenance;
use vltava_metadata::loader::Loader;
use vltava_metadata::records::for_each_record;
use vltava_metadata::{Image, snapshot};
use vltava_protocol::error::Error;
use vltava_protocol::types::{METADATA_TOPIC, Offset};
use vltava_protocol::wire::stored::metadata::MetadataRecord;

/// The most bytes of one decompressed batch. Kafka's have at most 8 MiB.
const BATCH_BYTES_MAX: usize = 256 << 20;

/// The contents of a metadata log.
#[derive(Debug, Default)]
pub(crate) struct Stored {
    pub(crate) image: Image,
    /// The last state of a migration from ZooKeeper, by Kafka's numbers. Images do not have it.
    pub(crate) migration: i8,
    pub(crate) took: Duration,
}

/// Reads the metadata log in the log directory `dir`. Without one the image is empty.
pub(crate) fn read(dir: &Path) -> Result<Stored, Error> {
    let dir = dir.join(format!("{METADATA_TOPIC}-0"));
    // Retry once: the running node may have replaced a snapshot or a segment during the replay.
    replay(&dir).or_else(|_| replay(&dir))
}

/// The metadata in the log directory `dir`, whose node may be running.
pub fn stored_image(dir: &Path) -> Result<Image, Error> {
    read(dir).map(|stored| stored.image)
}

/// Replays the metadata log in the partition directory `dir`: its latest snapshot, and then the
/// records after it.
fn replay(dir: &Path) -> Result<Stored, Error> {
    let began = Instant::now();
    let mut loader = Loader::default();
    // The state of a migration from ZooKeeper, as the last record about it has it.
    let mut migration = 0;
    let mut apply = |record: MetadataRecord| {
        if let MetadataRecord::ZkMigrationState(state) = &record {
            migration = state.zk_migration_state;
        }
        loader.replay(&record)
    };

    // Ignore a snapshot at offset 0: it has the first records of a new cluster, which the log repeats.
    let latest = snapshot::list(&Disk, dir)?.pop().filter(|id| id.offset > 0);
    if let Some(id) = latest {
        let bytes = snapshot::read(&Disk, dir, id)?;
        let path = dir.join(id.file_name());
        snapshot::decode(&bytes, &mut apply).map_err(|error| corrupt(&path, &error))?;
    }

    let from = latest.map_or(0, |id| id.offset);
    let log_segments = match segments(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        listed => listed.map_err(Error::io(dir.display()))?,
    };
    // Begin with the segment that has the offset `from`.
    let first = log_segments.iter().rposition(|(base, _)| *base <= from).unwrap_or(0);
    for (index, (base, _)) in log_segments.iter().enumerate().skip(first) {
        let path = dir.join(names::file(*base, names::LOG));
        let is_last = index + 1 == log_segments.len();
        replay_segment(&path, *base, from, is_last, &mut apply)?;
    }

    // Discard a metadata transaction that is still open at the end of the log. Usually there is none,
    // so an error is ignored.
    let _ = loader.replay(&MetadataRecord::AbortTransaction(Default::default()));
    let image = loader.take(Provenance::EMPTY).map(|(image, _)| image).unwrap_or_default();
    Ok(Stored { image, migration, took: began.elapsed() })
}

/// Calls `apply` with each record from the offset `from` on in the segment at `path`, which begins at
/// the offset `base`. `is_last` says that the node may be appending to this segment.
fn replay_segment(
    path: &Path,
    base: Offset,
    from: Offset,
    is_last: bool,
    apply: &mut impl FnMut(MetadataRecord) -> Result<(), Error>,
) -> Result<(), Error> {
    let file = Disk::open_to_read(path).map_err(Error::io(path.display()))?;
    let end = file.len().map_err(Error::io(path.display()))?;
    let mut scanner = Scanner::batches(&*file, 0, end, base);

    loop {
        let entry = match scanner.next_header() {
            Ok(Some(entry)) if entry.header.next_offset() <= from => continue,
            Ok(Some(entry)) => entry,
            Ok(None) => return Ok(()),
            // An incomplete batch at the end of the last segment is still being written by the node.
            Err(ScanError::Short) if is_last => return Ok(()),
            Err(bad) => return Err(corrupt(path, &bad)),
        };

        let batch = scanner.batch(&entry).map_err(|bad| corrupt(path, &bad))?;
        batch.check_crc().map_err(|error| corrupt(path, &error))?;
        for_each_record(&batch, BATCH_BYTES_MAX, |offset, record| {
            if offset < from { Ok(()) } else { apply(record) }
        })
        .map_err(|error| corrupt(path, &error))?;
    }
}

fn corrupt(path: &Path, error: &dyn std::fmt::Display) -> Error {
    Error::Corrupt(format!("{}: {error}", path.display()))
}
