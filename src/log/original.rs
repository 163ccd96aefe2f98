//! A closed segment, prepared for upload to remote storage (tiered storage). Any thread may do
//! this; it reads the whole segment.
//!
//! The remote segment may soon be the only copy, so every batch is checked, and the indexes are rebuilt from the
//! batches. Encrypted batches are handed out decrypted: a remote segment is encrypted as a whole, and Kafka must be
//! able to read it. For the same reason the *references* of a diskless topic, which stand for
//! batches in object storage, are replaced with the real batches.
//!
//! Both change the positions of the batches. So the segment is divided into *runs* of whole
//! batches, whose positions are known in the file on the disk (*stored*) and in the upload
//! (*plain*).

use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::Arc;

use crate::encryption::is_encrypted;
use crate::epochs::{self, Epochs};
use crate::files::{File, read_exact_at};
use crate::index::{IndexEntry, OffsetEntry, TimeEntry};
use crate::producers::{Producers, marker, snapshot};
use crate::reference::Reference;
use crate::scan::{LocatedBatch, ScanError, Scanner};
use crate::segment::{Place, Segment};
use crate::settings::LogSettings;
use crate::{names, txn_index};
use vltava_protocol::error::Error;
use vltava_protocol::types::{Millis, Offset};
use vltava_protocol::wire::records::NO_TIMESTAMP;

/// Encrypted batches are decrypted in chunks of about this many bytes.
const RUN_BYTES: u64 = 256 << 10;

/// The content of a remote segment to be uploaded.
#[derive(Debug)]
pub struct UploadContent {
    /// The plain batches, unless there are `references`.
    pub file: Arc<dyn File>,
    /// The stored batches, if any is a diskless reference. Size and indexes describe the real batches.
    pub references: Option<References>,
    /// The length of the batches in bytes.
    pub size: u64,
    /// Whether any batch is encrypted on the disk.
    pub is_encrypted: bool,
    /// The newest timestamp, or the time of the file's last change if no record has one.
    pub max_timestamp: Millis,
    /// The content of `.index`.
    pub offset_index: Vec<u8>,
    /// The content of `.timeindex`.
    pub time_index: Vec<u8>,
    /// The content of `.txnindex`; empty if no transaction was aborted.
    pub transactions: Vec<u8>,
    /// The producers' snapshot at the end of the segment.
    pub producers: Vec<u8>,
    /// The content of `leader-epoch-checkpoint`, up to the end of the segment.
    pub epochs: Vec<u8>,
}

/// Where a run of whole batches starts. A run has about [`RUN_BYTES`], and is decrypted as a whole.
#[derive(Clone, Copy, Debug)]
struct RunStart {
    /// The position in the uploaded segment, which has neither encryption nor references.
    plain: u64,
    /// The position in the file on the disk.
    stored: u64,
}

/// Builds the indexes of a segment for upload, batch by batch.
#[derive(Default)]
struct Indexing {
    /// The plain bytes of the batches so far.
    size: u64,
    /// The plain bytes since the last entry of the offset index.
    since_entry: u64,
    /// The newest timestamp so far.
    newest: Option<TimeEntry>,
    last_time: Option<TimeEntry>,
    /// The encoded offset index.
    offsets: Vec<u8>,
    /// The encoded time index.
    times: Vec<u8>,
    runs: Vec<RunStart>,
    is_encrypted: bool,
    has_transactions: bool,
    has_references: bool,
}

impl Indexing {
    /// Adds a batch that ends at the relative offset `offset`, and whose plain form has `len` bytes.
    fn add(&mut self, located: &LocatedBatch, offset: u32, len: u64, interval: u64) {
        if self.runs.last().is_none_or(|run| self.size - run.plain >= RUN_BYTES) {
            self.runs.push(RunStart { plain: self.size, stored: located.position });
        }

        let timestamp = located.header.max_timestamp;
        if timestamp > self.newest.map_or(NO_TIMESTAMP, |newest| newest.timestamp) {
            self.newest = Some(TimeEntry { timestamp, offset });
        }
        if self.since_entry > interval
            && let Ok(position) = u32::try_from(self.size)
        {
            OffsetEntry { offset, position }.encode(&mut self.offsets);
            self.add_newest();
            self.since_entry = 0;
        }

        self.is_encrypted |= is_encrypted(&located.header);
        self.has_transactions |= located.header.is_transactional();
        self.since_entry += len;
        self.size += len;
    }

    /// Adds the newest timestamp to the time index, unless it is the last entry already.
    fn add_newest(&mut self) {
        if let Some(newest) = self.newest.filter(|newest| Some(*newest) != self.last_time) {
            newest.encode(&mut self.times);
            self.last_time = Some(newest);
        }
    }
}

impl Segment {
    /// Checks every batch of this closed segment, and returns all that its upload needs.
    ///
    /// `end` is the base offset of the next segment, `epochs` are the log's leader epochs, and
    /// `interval` is `index.interval.bytes`. Fails with `Corrupt` or `Io`.
    pub fn prepare_upload(
        self: &Arc<Self>,
        end: Offset,
        mut epochs: Epochs,
        interval: u32,
    ) -> Result<UploadContent, Error> {
        // The upload includes the producers' snapshot at `end`. If that file is missing or damaged,
        // begin with the producers at the segment's start, and replay the batches into them while
        // the batches are checked.
        let path = self.place().dir().join(names::file(end, names::SNAPSHOT));
        let stored_snapshot = self
            .read_beside(&self.path(names::LOG), &path)?
            .filter(|bytes| snapshot::decode(bytes).is_ok());
        let mut replayed = match stored_snapshot {
            Some(_) => None,
            None => Some(self.producers_at_start()?.unwrap_or_default()),
        };

        let file = self.file()?;
        let size = self.size();
        let mut indexing = self.check_and_index(&*file, size, end, interval, replayed.as_mut())?;
        // Complete the time index, and the list of runs, whose last entry is the end of the
        // segment.
        indexing.add_newest();
        indexing.runs.push(RunStart { plain: indexing.size, stored: size });
        if indexing.has_transactions {
            // The transaction index may be lost, and readers of a remote segment cannot scan its
            // batches for markers. So if the file is missing, have `aborted` below scan them now.
            self.verify_missing_txn_index();
        }

        epochs.truncate_from_end(end);
        let place = self.place().clone();
        let runs = indexing.runs;
        // The upload reads through wrappers if the segment has references or is encrypted.
        let references = indexing.has_references.then(|| References {
            file: file.clone(),
            place: place.clone(),
            runs: runs.clone(),
        });
        let file =
            if indexing.is_encrypted { Arc::new(Decrypting { file, place, runs }) } else { file };
        let max_timestamp = match indexing.newest {
            Some(newest) => newest.timestamp,
            None => self.newest_or_modified()?,
        };
        let transactions = txn_index::encode(&self.aborted()?);
        let producers = match stored_snapshot {
            Some(bytes) => bytes,
            None => snapshot::encode(replayed.unwrap_or_default().active()),
        };

        Ok(UploadContent {
            references,
            file,
            size: indexing.size,
            is_encrypted: indexing.is_encrypted,
            max_timestamp,
            offset_index: indexing.offsets,
            time_index: indexing.times,
            transactions,
            producers,
            epochs: epochs::encode(&epochs).into_bytes(),
        })
    }

    /// The master key for the upload of an encrypted segment; none if the topic's encryption is switched off.
    pub fn master_for_copy(&self, settings: &LogSettings) -> Result<Option<Arc<str>>, Error> {
        self.place().master_for_copies(settings)
    }

    /// Checks the batches in the first `size` bytes of `file`, whose offsets must be below `end`,
    /// and builds their indexes. Replays them into `producers`, if that is given.
    fn check_and_index(
        &self,
        file: &dyn File,
        size: u64,
        end: Offset,
        interval: u32,
        mut producers: Option<&mut Producers>,
    ) -> Result<Indexing, Error> {
        let mut scanner = Scanner::batches(file, 0, size, self.base_offset());
        let mut indexing = Indexing::default();
        let mut buffer = Vec::new();
        while let Some(located) =
            scanner.next_header().map_err(|bad| self.corrupt(scanner.position(), &bad))?
        {
            let corrupt = |bad: ScanError| self.corrupt(located.position, &bad);
            let last = located.header.last_offset();
            // Check the offset's range separately: the batch's crc does not cover its base offset.
            let relative_offset = match u32::try_from(last - self.base_offset()) {
                Ok(relative_offset) if last < end => relative_offset,
                _ => return Err(corrupt(ScanError::Order(last))),
            };
            let batch = scanner.batch(&located).map_err(corrupt)?;
            batch.check_crc().map_err(|bad| corrupt(bad.into()))?;

            if let Some(producers) = producers.as_mut()
                && located.header.has_producer_id()
            {
                let marker = if located.header.is_control() { marker(&batch) } else { None };
                producers.replay(&located.header, marker);
            }

            // The indexes describe the upload: batches without encryption, and real ones for
            // references.
            let plain = self.place().plain(batch, &mut buffer)?;
            let reference = Reference::parse(&plain)?;
            indexing.has_references |= reference.is_some();
            let len = reference.map_or(plain.bytes().len() as u64, |real| real.size.into());
            indexing.add(&located, relative_offset, len, u64::from(interval));
        }
        Ok(indexing)
    }
}

/// A segment file with diskless references, addressed by the positions that the real batches would have.
#[derive(Debug)]
pub struct References {
    file: Arc<dyn File>,
    place: Arc<Place>,
    /// The start of each run, followed by the end of the last run.
    runs: Vec<RunStart>,
}

impl References {
    /// Reads the stored batches that cover `range` of the expanded segment, and decrypts them. Also
    /// returns the number of their expanded bytes that lie before `range`. Blocks on the disk.
    pub fn around(&self, range: Range<u64>) -> Result<(Vec<u8>, usize), Error> {
        let first = self.runs.partition_point(|run| run.plain <= range.start).saturating_sub(1);
        let after = self.runs.partition_point(|run| run.plain < range.end).max(first);
        let (Some(from), Some(to)) = (self.runs.get(first), self.runs.get(after)) else {
            return Err(Error::Corrupt(format!("the segment ends before byte {}", range.end)));
        };

        let mut stored = vec![0; (to.stored - from.stored) as usize];
        let mut plain = Vec::new();
        read_exact_at(&*self.file, &mut stored, from.stored)?;
        self.place.decrypt(&stored, &mut plain)?;
        Ok((plain, (range.start - from.plain) as usize))
    }
}

/// The plain form of a file with encrypted batches. It can only be read.
#[derive(Debug)]
struct Decrypting {
    file: Arc<dyn File>,
    place: Arc<Place>,
    /// The start of each run, followed by the end of the last run.
    runs: Vec<RunStart>,
}

impl File for Decrypting {
    /// Reads decrypted bytes at `position` of the plain segment: decrypts each run that overlaps
    /// them, and copies the wanted part out of it.
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let first = self.runs.partition_point(|run| run.plain <= position).saturating_sub(1);
        let mut copied = 0;
        let mut plain = Vec::new();
        // Each pair is the start of a run, and that of the next one.
        for run in self.runs[first..].windows(2) {
            if copied == buffer.len() {
                break;
            }

            let start = run[0];
            let end = run[1];
            let mut stored =
                vec![0; usize::try_from(end.stored - start.stored).map_err(io::Error::other)?];
            read_exact_at(&*self.file, &mut stored, start.stored)?;
            plain.clear();
            self.place
                .decrypt(&stored, &mut plain)
                .map_err(|error| io::Error::other(error.to_string()))?;

            // The position of the next wanted byte within this run. Only in the first run is it
            // above 0.
            let from =
                usize::try_from(position + copied as u64 - start.plain).unwrap_or(usize::MAX);
            let wanted = plain.get(from..).unwrap_or_default();
            let len = wanted.len().min(buffer.len() - copied);
            buffer[copied..copied + len].copy_from_slice(&wanted[..len]);
            copied += len;
        }
        Ok(copied)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.runs.last().map_or(0, |end| end.plain))
    }

    fn pwritev(&self, _: &mut [IoSlice<'_>], _: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn fdatasync(&self) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn allocate(&self, _: u64, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn truncate(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }
}
