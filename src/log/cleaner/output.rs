//! Writes the files of the cleaner and of repairs, and renames them when they replace the old segments.
//!
//! ```text
//! .cleaned   being written            a new start removes them
//! .swap      whole and on the disk    a new start removes what they were made from, and finishes
//! ```
//!
//! The `.log` file is the last to be renamed to `.swap`, and the first to be renamed from it. So after a crash at any
//! step it is clear which segment is valid.
//!
//! The new segment file gets the modification time of the last old segment, for retention without timestamps.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use crate::encryption::{DataKey, Nonces, OVERHEAD};
use crate::files::{File, remove_if_there};
use crate::index::{Index, OffsetEntry, TimeEntry};
use crate::names::{self, CLEANED, INDEX, LOG, SWAP, TIME_INDEX, TXN_INDEX};
use crate::segment::{Newest, Place, Segment};
use crate::txn_index::{AbortedTxn, TxnIndex};
use vltava_protocol::error::Error;
use vltava_protocol::types::{Millis, Offset};
use vltava_protocol::wire::records::{BatchHeader, NO_TIMESTAMP};
use vltava_runtime::faults;

/// The size of the write buffer, in bytes.
const BUFFER: usize = 1 << 20;

/// The largest file that Kafka opens. Records may take more room if they are compressed again, because the producer may
/// have used a higher level.
const SIZE_MAX: u64 = i32::MAX as u64;

/// The limit for encrypted records, which Kafka does not open: the positions in an index have 32 bits.
const ENCRYPTED_SIZE_MAX: u64 = u32::MAX as u64;

/// The suffixes of a segment's files, in the order in which they are renamed to `.swap`.
const SUFFIXES: [&str; 4] = [TXN_INDEX, TIME_INDEX, INDEX, LOG];

/// The path of a segment's file with `suffix`. `stage` is `.cleaned`, `.swap`, or empty for the
/// final name.
fn path(place: &Place, base_offset: Offset, suffix: &str, stage: &str) -> PathBuf {
    place.dir().join(format!("{}{stage}", names::file(base_offset, suffix)))
}

/// A segment that is being written.
#[derive(Debug)]
pub(in super::super) struct Output {
    place: Arc<Place>,
    base_offset: Offset,
    /// `index.interval.bytes`.
    interval: u64,
    file: Arc<dyn File>,
    /// The batches that are not written to `file` yet.
    buffer: Vec<u8>,
    /// The bytes in `file`.
    written: u64,
    offsets: Index<OffsetEntry>,
    times: Index<TimeEntry>,
    aborted: TxnIndex,
    newest: Newest,
    /// The bytes since the last index entry.
    since_index: u64,
    encryption: Option<Encryption>,
}

/// The state needed to encrypt the new segment.
#[derive(Debug)]
struct Encryption {
    key: Arc<DataKey>,
    nonces: Nonces,
    /// Keeps the data key from being removed as unused.
    claim: Arc<()>,
}

impl Output {
    /// Creates the `.cleaned` file of a segment at `base_offset`, in the log directory `place`. The
    /// segment gets an index entry for each `interval` bytes.
    ///
    /// If `master` names a master key, the segment is encrypted with a new data key under it.
    pub(in super::super) fn create(
        place: &Arc<Place>,
        base_offset: Offset,
        interval: u64,
        master: Option<&Arc<str>>,
    ) -> Result<Self, Error> {
        let encryption = match master {
            Some(master) => {
                // A data key that no segment uses is removed. The claim prevents that until the
                // new segment is part of the log.
                let (key, claim) = place.claim_data_key(base_offset, master)?;
                Some(Encryption { key, nonces: Nonces::random(), claim })
            }
            None => None,
        };

        let log = path(place, base_offset, LOG, CLEANED);
        let file = place.files.create(&log).map_err(Error::io(log.display()))?;
        Ok(Self {
            place: place.clone(),
            base_offset,
            interval,
            file,
            buffer: Vec::with_capacity(BUFFER),
            written: 0,
            offsets: Index::empty(),
            times: Index::empty(),
            aborted: TxnIndex::empty(),
            newest: Newest { timestamp: NO_TIMESTAMP, offset: base_offset },
            since_index: 0,
            encryption,
        })
    }

    fn path(&self, suffix: &str) -> PathBuf {
        path(&self.place, self.base_offset, suffix, CLEANED)
    }

    fn relative(&self, offset: Offset) -> u32 {
        u32::try_from((offset - self.base_offset).max(0)).unwrap_or(u32::MAX)
    }

    /// Appends an unencrypted batch, encrypting it if the segment is encrypted, and indexes it.
    /// Fails with `Corrupt` if the segment would become too large.
    pub(in super::super) fn push(
        &mut self,
        header: &BatchHeader,
        bytes: &[u8],
    ) -> Result<(), Error> {
        let (overhead, size_max) = match &self.encryption {
            Some(_) => (OVERHEAD as u64, ENCRYPTED_SIZE_MAX),
            None => (0, SIZE_MAX),
        };
        let size = bytes.len() as u64 + overhead;
        if self.size() + size > size_max {
            let log = self.path(LOG);
            let text = format!(
                "{}: the compacted segment would exceed the maximum segment size",
                log.display()
            );
            return Err(Error::Corrupt(text));
        }

        if header.max_timestamp > self.newest.timestamp {
            self.newest = Newest { timestamp: header.max_timestamp, offset: header.last_offset() };
        }
        // The indexes are sparse: a batch gets an entry in the offset index, and the largest
        // timestamp so far gets one in the time index, only if more than `interval` bytes were
        // written since the last entry.
        if self.since_index > self.interval {
            let position = u32::try_from(self.size()).unwrap_or(u32::MAX);
            let entry = OffsetEntry { offset: self.relative(header.last_offset()), position };
            self.offsets.push(&*self.place.files, || self.path(INDEX), entry)?;
            self.index_newest()?;
            self.since_index = 0;
        }
        self.since_index += size;

        match &mut self.encryption {
            Some(Encryption { key, nonces, .. }) => {
                let records = bytes.get(BatchHeader::SIZE..).unwrap_or_default();
                key.encrypt(header, records, nonces, &mut self.buffer);
            }
            None => self.buffer.extend_from_slice(bytes),
        }
        if self.buffer.len() >= BUFFER { self.write() } else { Ok(()) }
    }

    /// Adds the largest timestamp so far to the time index, which ignores an unchanged one.
    fn index_newest(&self) -> io::Result<()> {
        if self.newest.timestamp < 0 {
            return Ok(());
        }
        let Newest { timestamp, offset } = self.newest;
        let entry = TimeEntry { timestamp, offset: self.relative(offset) };
        self.times.push(&*self.place.files, || self.path(TIME_INDEX), entry)
    }

    /// Adds an aborted transaction that still has records.
    pub(in super::super) fn aborted(&self, entry: AbortedTxn) -> io::Result<()> {
        self.aborted.append(&*self.place.files, &self.path(TXN_INDEX), entry)
    }

    /// The length of the records in bytes.
    pub(super) fn size(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    /// Writes the buffer to the file.
    fn write(&mut self) -> Result<(), Error> {
        self.file
            .write_at(&self.buffer, self.written)
            .map_err(Error::io(self.path(LOG).display()))?;
        self.written += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }

    /// Writes and syncs all files of the segment. `modified` becomes the log file's modification time.
    pub(in super::super) fn finish(&mut self, modified: Millis) -> Result<(), Error> {
        self.write()?;
        self.index_newest()?;
        let files = &*self.place.files;
        self.offsets.store(files, &self.path(INDEX))?;
        self.times.store(files, &self.path(TIME_INDEX))?;
        for suffix in [INDEX, TIME_INDEX] {
            files.open(&self.path(suffix))?.fdatasync()?;
        }

        self.aborted.sync(files, || self.path(TXN_INDEX))?;
        files.set_modified(&self.path(LOG), modified)?;
        // A deliberate bug, which the simulator must find: the sync is left out.
        if !faults::is_planted("compacted-not-synced") {
            self.file.fdatasync()?;
        }
        Ok(())
    }

    /// The finished segment, which will replace `segments`.
    pub(in super::super) fn replace(self, segments: Vec<Arc<Segment>>) -> Replacement {
        Replacement {
            size: self.written,
            newest: self.newest,
            aborted: self.aborted.known().unwrap_or_default(),
            is_repair: false,
            place: self.place,
            base_offset: self.base_offset,
            segments,
            _claim: self.encryption.map(|encryption| encryption.claim),
        }
    }

    /// Removes the unfinished segment's files.
    pub(in super::super) fn discard(self) {
        remove(&self.place, self.base_offset, CLEANED);
    }
}

/// Removes the files of one stage. Files that cannot be removed are removed by the next compaction or the next start.
fn remove(place: &Place, base_offset: Offset, stage: &str) {
    for suffix in SUFFIXES {
        let path = path(place, base_offset, suffix, stage);
        if let Err(error) = remove_if_there(&*place.files, &path) {
            tracing::warn!(path = %path.display(), %error, "cannot remove an unfinished file of the log cleaner");
        }
    }
}

/// A finished segment, and the ones that it replaces.
#[derive(Debug)]
pub struct Replacement {
    place: Arc<Place>,
    base_offset: Offset,
    size: u64,
    newest: Newest,
    /// The aborted transactions, kept here so that the first reader need not scan all batches for them.
    aborted: Arc<Vec<AbortedTxn>>,
    /// Whether the aborted transactions come from a damaged segment, whose batches could not confirm them.
    is_repair: bool,
    segments: Vec<Arc<Segment>>,
    /// Keeps the data key from being removed until the new segment is part of the log.
    _claim: Option<Arc<()>>,
}

impl Replacement {
    /// Marks this as the repair of a damaged segment. Its index of aborted transactions may have been lost, or be wrong
    /// after the damage, so the first reader checks it against the new batches.
    pub(in super::super) fn into_repair(self) -> Self {
        Self { is_repair: true, ..self }
    }

    /// The old segments that the new one replaces.
    pub(crate) fn segments(&self) -> &[Arc<Segment>] {
        &self.segments
    }

    /// Whether the new segment's files are in the log directory `place`.
    pub(in super::super) fn is_in(&self, place: &Arc<Place>) -> bool {
        Arc::ptr_eq(&self.place, place)
    }

    /// The new segment. Its files must have their final names.
    pub(in super::super) fn segment(&self) -> Arc<Segment> {
        let aborted = self.aborted.clone();
        let segment =
            Segment::cleaned(&self.place, self.base_offset, self.size, self.newest, aborted);
        if self.is_repair {
            segment.uncheck_aborted();
        }
        segment
    }

    /// Renames the files to `.swap`, which marks them as complete.
    pub(in super::super) fn to_swap(&self) -> Result<(), Error> {
        for suffix in SUFFIXES {
            self.rename(suffix, CLEANED, SWAP)?;
        }
        Ok(())
    }

    /// Gives the files their final names. The old segments have other names by now.
    pub(in super::super) fn to_segment(&self) -> Result<(), Error> {
        for suffix in SUFFIXES.into_iter().rev() {
            self.rename(suffix, SWAP, "")?;
        }
        Ok(())
    }

    fn rename(&self, suffix: &str, from: &str, to: &str) -> Result<(), Error> {
        let path = |stage| path(&self.place, self.base_offset, suffix, stage);
        match self.place.files.rename(&path(from), &path(to)) {
            // A missing transaction index is normal: few segments have aborted transactions.
            Err(error) if suffix == TXN_INDEX && error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other.map_err(Error::io(path(from).display())),
        }
    }

    /// Syncs the directory, to make the file names durable. Waits for the disk.
    pub fn sync_names(&self) -> Result<(), Error> {
        let dir = self.place.dir();
        self.place.files.fsync_dir(&dir).map_err(Error::io(dir.display()))
    }

    /// Removes the replacement's files. Must not be called once they have become a segment of the log.
    pub fn discard(&self) {
        remove(&self.place, self.base_offset, SWAP);
        remove(&self.place, self.base_offset, CLEANED);
    }
}
