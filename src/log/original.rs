//! A closed segment, prepared for upload to remote storage. Any thread may do this; it reads the whole segment.
//!
//! The remote segment may soon be the only copy, so every batch is checked, and the indexes are rebuilt from the
//! batches. Encrypted batches are handed out decrypted: a remote segment is encrypted as a whole, and Kafka must be
//! able to read it. For the same reason references are replaced with the real batches.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::Arc;

use crate::encryption::is_encrypted;
use crate::epochs::{self, Epochs};
use crate::files::{File, read_exact_at};
use crate::index::{IndexEntry, OffsetEntry, TimeEntry};
use crate::producers::{Producers, marker, snapshot};
use crate::reference::Reference;
use crate::scan::{Bad, Found, Scanner};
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
pub struct Original {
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

/// Builds the indexes of a segment for upload, batch by batch.
#[derive(Default)]
struct Indexing {
    size: u64,
    since_entry: u64,
    newest: Option<TimeEntry>,
    last_time: Option<TimeEntry>,
    offsets: Vec<u8>,
    times: Vec<u8>,
    /// The start of each chunk of batches: its position in the plain segment, and in the stored file.
    runs: Vec<(u64, u64)>,
    is_encrypted: bool,
    has_transactions: bool,
    has_references: bool,
}

impl Indexing {
    /// Adds a batch that ends at the relative offset `offset`, and whose plain form has `len` bytes.
    fn add(&mut self, found: &Found, offset: u32, len: u64, interval: u64) {
        if self.runs.last().is_none_or(|(plain, _)| self.size - plain >= RUN_BYTES) {
            self.runs.push((self.size, found.position));
        }
        let timestamp = found.header.max_timestamp;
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
        self.is_encrypted |= is_encrypted(&found.header);
        self.has_transactions |= found.header.is_transactional();
        self.since_entry += len;
        self.size += len;
    }

    fn add_newest(&mut self) {
        if let Some(newest) = self.newest.filter(|newest| Some(*newest) != self.last_time) {
            newest.encode(&mut self.times);
            self.last_time = Some(newest);
        }
    }
}

impl Segment {
    /// Checks a closed segment, after which the next one begins at `end`, in a log with these epochs. `interval` is
    /// `index.interval.bytes`. Errors: `Corrupt`, `Io`.
    pub fn original(
        self: &Arc<Self>,
        end: Offset,
        mut epochs: Epochs,
        interval: u32,
    ) -> Result<Original, Error> {
        let path = self.place().dir().join(names::file(end, names::SNAPSHOT));
        let stored = self
            .read_beside(&self.path(names::LOG), &path)?
            .filter(|bytes| snapshot::decode(bytes).is_ok());
        let mut replayed = match stored {
            Some(_) => None,
            None => Some(self.first_producers()?.unwrap_or_default()),
        };
        let file = self.file()?;
        let size = self.size();
        let mut indexing = self.check_whole(&*file, (size, end), interval, replayed.as_mut())?;
        indexing.add_newest();
        indexing.runs.push((indexing.size, size));
        if indexing.has_transactions {
            // The transaction index may be lost, and readers of a remote segment cannot scan its batches for markers.
            self.suspect_no_file();
        }
        epochs.truncate_from_end(end);
        let place = self.place().clone();
        let runs = indexing.runs;
        let references = indexing.has_references.then(|| References {
            file: file.clone(),
            place: place.clone(),
            runs: runs.clone(),
        });
        Ok(Original {
            references,
            file: if indexing.is_encrypted {
                Arc::new(Decrypting { file, place, runs })
            } else {
                file
            },
            size: indexing.size,
            is_encrypted: indexing.is_encrypted,
            max_timestamp: match indexing.newest {
                Some(newest) => newest.timestamp,
                None => self.newest_or_modified()?,
            },
            offset_index: indexing.offsets,
            time_index: indexing.times,
            transactions: txn_index::encode(&self.aborted()?),
            producers: stored
                .unwrap_or_else(|| snapshot::encode(replayed.unwrap_or_default().active())),
            epochs: epochs::encode(&epochs).into_bytes(),
        })
    }

    /// The master key for the upload of an encrypted segment; none if the topic's encryption is switched off.
    pub fn master_for_copy(&self, settings: &LogSettings) -> Result<Option<Arc<str>>, Error> {
        self.place().master_for_copies(settings)
    }

    fn check_whole(
        &self,
        file: &dyn File,
        (size, end): (u64, Offset),
        interval: u32,
        mut producers: Option<&mut Producers>,
    ) -> Result<Indexing, Error> {
        let mut scanner = Scanner::batches(file, 0, size, self.base_offset());
        let mut indexing = Indexing::default();
        let mut buffer = Vec::new();
        while let Some(found) =
            scanner.next_header().map_err(|bad| self.corrupt(scanner.position(), &bad))?
        {
            let corrupt = |bad: Bad| self.corrupt(found.position, &bad);
            let last = found.header.last_offset();
            // Check the offset's range separately: the batch's crc does not cover its base offset.
            let offset = u32::try_from(last - self.base_offset())
                .ok()
                .filter(|_| last < end)
                .ok_or_else(|| corrupt(Bad::Order(last)))?;
            let batch = scanner.batch(&found).map_err(corrupt)?;
            batch.check_crc().map_err(|bad| corrupt(bad.into()))?;
            if let Some(producers) = producers.as_mut()
                && found.header.has_producer_id()
            {
                let ends = if found.header.is_control() { marker(&batch) } else { None };
                producers.replay(&found.header, ends);
            }
            let plain = self.place().plain(batch, &mut buffer)?;
            let reference = Reference::of(&plain)?;
            indexing.has_references |= reference.is_some();
            let len = reference.map_or(plain.bytes().len() as u64, |real| real.size.into());
            indexing.add(&found, offset, len, u64::from(interval));
        }
        Ok(indexing)
    }
}

/// A segment file with diskless references, addressed by the positions that the real batches would have.
#[derive(Debug)]
pub struct References {
    file: Arc<dyn File>,
    place: Arc<Place>,
    /// Each chunk's start in the expanded segment and in the stored file, followed by the end positions.
    runs: Vec<(u64, u64)>,
}

impl References {
    /// The stored batches that cover `range` of the expanded segment, and the number of their expanded bytes before
    /// `range`. Waits for the disk.
    pub fn around(&self, range: Range<u64>) -> Result<(Vec<u8>, usize), Error> {
        let first = self.runs.partition_point(|(real, _)| *real <= range.start).saturating_sub(1);
        let behind = self.runs.partition_point(|(real, _)| *real < range.end).max(first);
        let Some((from, to)) = self.runs.get(first).zip(self.runs.get(behind)) else {
            return Err(Error::Corrupt(format!("the segment ends before byte {}", range.end)));
        };
        let mut stored = vec![0; (to.1 - from.1) as usize];
        let mut plain = Vec::new();
        read_exact_at(&*self.file, &mut stored, from.1)?;
        self.place.decrypt(&stored, &mut plain)?;
        Ok((plain, (range.start - from.0) as usize))
    }
}

/// The plain form of a file with encrypted batches. It can only be read.
#[derive(Debug)]
struct Decrypting {
    file: Arc<dyn File>,
    place: Arc<Place>,
    /// Each chunk's start in the decrypted segment and in the stored file, followed by the end positions.
    runs: Vec<(u64, u64)>,
}

impl File for Decrypting {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let first = self.runs.partition_point(|(plain, _)| *plain <= position).saturating_sub(1);
        let mut done = 0;
        let mut plain = Vec::new();
        for run in self.runs[first..].windows(2) {
            if done == buffer.len() {
                break;
            }
            let mut stored =
                vec![0; usize::try_from(run[1].1 - run[0].1).map_err(io::Error::other)?];
            read_exact_at(&*self.file, &mut stored, run[0].1)?;
            plain.clear();
            let decrypted = self.place.decrypt(&stored, &mut plain);
            decrypted.map_err(|error| io::Error::other(error.to_string()))?;
            let from = usize::try_from(position + done as u64 - run[0].0).unwrap_or(usize::MAX);
            let wanted = plain.get(from..).unwrap_or_default();
            let len = wanted.len().min(buffer.len() - done);
            buffer[done..done + len].copy_from_slice(&wanted[..len]);
            done += len;
        }
        Ok(done)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.runs.last().map_or(0, |(plain, _)| *plain))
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
