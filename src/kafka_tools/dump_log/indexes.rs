//! Prints and checks the indexes of a segment: by offset, by time, of aborted transactions.

use std::io::ErrorKind;
use std::path::Path;

use bytes::Buf;

use super::batches::{LogFile, UNPACKED_MAX, batch, failure};
use super::options::number;
use super::{
    Dump, Failure, absolute, base_offset, exception, note_mismatch, read, refused, sibling,
};
use vltava_log::encryption::is_encrypted;
use vltava_log::reference::is_reference;

// The size of an entry of each kind of index, in bytes.
const OFFSET_ENTRY: usize = 8;
const TIME_ENTRY: usize = 12;
const ABORTED_TXN: usize = 34;

/// An entry of a time index: a timestamp and an offset.
fn time_entry(base: i64, mut entry: &[u8]) -> (i64, i64) {
    (entry.get_i64(), base + i64::from(entry.get_i32()))
}

/// The entries of an offset index: the last offset of a batch, and the batch's position.
struct OffsetIndex {
    base: i64,
    bytes: Vec<u8>,
}

impl OffsetIndex {
    fn entry(&self, mut entry: &[u8]) -> (i64, u64) {
        (self.base + i64::from(entry.get_i32()), u64::from(entry.get_u32()))
    }

    /// Returns the position from which to search for `offset`: that of the last entry whose offset
    /// is not greater, or 0.
    fn lookup(&self, offset: i64) -> u64 {
        let count = self.bytes.len() / OFFSET_ENTRY;
        let mut low = 0;
        let mut high = count;
        while low < high {
            let middle = (low + high) / 2;
            if self.entry(&self.bytes[middle * OFFSET_ENTRY..]).0 <= offset {
                low = middle + 1
            } else {
                high = middle
            }
        }
        low.checked_sub(1).map_or(0, |last| self.entry(&self.bytes[last * OFFSET_ENTRY..]).1)
    }
}

impl Dump<'_> {
    /// Prints an offset index, and compares it with its segment. Mismatches are only noted, and are
    /// printed when all files are done. With `--index-sanity-check`, only that check is made.
    pub(super) fn offset_index(&mut self, file: &Path) -> Result<(), Failure> {
        let limit = number("max-message-size", self.options.max_message_size.as_deref(), 5 << 20)?;
        let base = base_offset(file)?;
        let log_path = sibling(file, "log");
        let mut log = LogFile::open(&log_path, u64::MAX)?;
        let index = OffsetIndex { base, bytes: read(file)? };
        let entries = index.bytes.chunks_exact(OFFSET_ENTRY);
        let Some(last) = entries.clone().next_back() else {
            writeln!(self.out, "{} is empty.", file.display())?;
            return Ok(());
        };

        if self.options.index_sanity_check {
            let (last_indexed_offset, _) = index.entry(last);
            check_offset_index(file, &index, last_indexed_offset)?;
            writeln!(self.out, "{} passed sanity check.", file.display())?;
            return Ok(());
        }

        for (number, entry) in entries.enumerate() {
            let (offset, position) = index.entry(entry);
            // An index is preallocated with zeros, which read as the segment's base offset.
            if offset == base && number > 0 {
                return Ok(()); // The remaining entries are preallocated space, left behind by a crash.
            }

            // The batch at the entry's position must end with the entry's offset. Read it within
            // the limit of `--max-message-size`.
            log.slice(position, u64::try_from(limit).unwrap_or(0))?;
            let bytes = log.read(position)?.ok_or_else(|| {
                Failure::Exception("The index points behind the last batch.".to_owned())
            })?;
            let last_offset = batch(&bytes)?.header().last_offset();
            if last_offset != offset {
                note_mismatch(&mut self.complaints.index, file, (offset, last_offset));
            }
            if !self.options.verify_index_only {
                writeln!(self.out, "offset: {offset} position: {position}")?;
            }
        }
        Ok(())
    }

    /// Prints a time index, and compares it with its segment. The segment's offset index tells
    /// where to look for each entry's batch. With `--index-sanity-check`, only that check is made.
    pub(super) fn time_index(&mut self, file: &Path) -> Result<(), Failure> {
        let base = base_offset(file)?;
        let log_path = sibling(file, "log");
        let index_path = sibling(file, "index");
        let log = LogFile::open(&log_path, u64::MAX)?;
        let index = OffsetIndex { base, bytes: read(&index_path)? };
        let bytes = read(file)?;

        if self.options.index_sanity_check {
            check_time_index(file, base, &bytes)?;
            writeln!(self.out, "{} passed sanity check.", file.display())?;
            return Ok(());
        }

        let mut previous_timestamp = -1;
        for (number, entry) in bytes.chunks_exact(TIME_ENTRY).enumerate() {
            let (timestamp, offset) = time_entry(base, entry);
            // An index is preallocated with zeros, which read as the segment's base offset.
            if offset == base && number > 0 {
                return Ok(()); // The remaining entries are preallocated space.
            }
            self.check_time_entry(
                file,
                &log,
                index.lookup(offset),
                timestamp,
                offset,
                previous_timestamp,
            )?;
            if !self.options.verify_index_only {
                writeln!(self.out, "timestamp: {timestamp} offset: {offset}")?;
            }
            previous_timestamp = timestamp;
        }
        Ok(())
    }

    /// Checks the entry (`timestamp`, `offset`) of a time index, and notes any mismatch for the
    /// report at the end.
    ///
    /// The log must have a batch, at or after `position`, that ends with `offset`. Its latest
    /// timestamp must be `timestamp`, which in turn must exceed that of the previous entry.
    fn check_time_entry(
        &mut self,
        file: &Path,
        log: &LogFile<'_>,
        mut position: u64,
        timestamp: i64,
        offset: i64,
        previous_timestamp: i64,
    ) -> Result<(), Failure> {
        // Skip forward to the batch that has the offset.
        while let Some(bytes) = log.read(position)? {
            let candidate = batch(&bytes)?;
            let last_offset = candidate.header().last_offset();
            position += bytes.len() as u64;
            if last_offset < offset {
                continue;
            }
            if last_offset > offset {
                note_mismatch(&mut self.complaints.missing, file, (offset, last_offset));
                return Ok(());
            }

            // Find the latest timestamp in the records themselves. If they are encrypted, or lie in
            // object storage (a "reference"), they cannot be read here, so trust the header.
            let mut max_timestamp = -1;
            if is_encrypted(candidate.header()) || is_reference(candidate.header()) {
                max_timestamp = candidate.header().max_timestamp;
            } else {
                for record in candidate.payload(UNPACKED_MAX).map_err(failure)?.records() {
                    max_timestamp = record.map_err(failure)?.timestamp.max(max_timestamp);
                }
            }
            if max_timestamp != timestamp {
                note_mismatch(&mut self.complaints.timestamp, file, (timestamp, max_timestamp));
            }
            if previous_timestamp >= timestamp {
                note_mismatch(&mut self.complaints.order, file, (timestamp, previous_timestamp));
            }
            return Ok(());
        }

        // The log ends before the offset.
        note_mismatch(&mut self.complaints.missing, file, (offset, -1));
        Ok(())
    }

    /// Prints the aborted transactions of a segment. A missing index is an empty one.
    pub(super) fn transaction_index(&mut self, file: &Path) -> Result<(), Failure> {
        // The offset is not needed, but a file with a wrong name must fail.
        base_offset(file)?;
        let bytes = match vltava_tools::user_file::read_stored(file) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            read => read.map_err(|error| refused(file, &error))?,
        };

        for mut entry in bytes.chunks_exact(ABORTED_TXN) {
            let version = entry.get_i16();
            if version > 0 {
                let what = format!(
                    "Unexpected aborted transaction version {version} in transaction index"
                );
                let index =
                    format!("TransactionIndex(file={}), current version is 0", absolute(file));
                return Err(exception(format!("{what} {index}")));
            }
            let [producer, first, last, stable] = std::array::from_fn(|_| entry.get_i64());
            writeln!(
                self.out,
                "version: {version} producerId: {producer} firstOffset: {first} lastOffset: {last} lastStableOffset: {stable}"
            )?;
        }
        Ok(())
    }
}

fn check_offset_index(file: &Path, index: &OffsetIndex, last_offset: i64) -> Result<(), Failure> {
    let name = absolute(file);
    let base = index.base;
    let length = index.bytes.len();
    if last_offset < base {
        let what = format!("The index {name} is corrupt: its last offset");
        return Err(exception(format!("{what} {last_offset} lies before its base offset {base}")));
    }
    if !length.is_multiple_of(OFFSET_ENTRY) {
        let what = format!("The index {name} is corrupt: its {length} bytes are not a multiple");
        return Err(exception(format!("{what} of {OFFSET_ENTRY}")));
    }
    Ok(())
}

fn check_time_index(file: &Path, base: i64, bytes: &[u8]) -> Result<(), Failure> {
    let name = absolute(file);
    let length = bytes.len();
    let mut entries = bytes.chunks_exact(TIME_ENTRY).map(|entry| time_entry(base, entry));
    if let Some(((first, _), (last_timestamp, last_offset))) =
        entries.clone().next().zip(entries.next_back())
    {
        let what = format!("The time index {name} is corrupt: its last");
        if last_timestamp < first {
            let how = format!("timestamp {last_timestamp} lies before its first, {first}");
            return Err(exception(format!("{what} {how}")));
        }
        if last_offset < base {
            let how = format!("offset {last_offset} lies before its base offset {base}");
            return Err(exception(format!("{what} {how}")));
        }
    }
    if !length.is_multiple_of(TIME_ENTRY) {
        let what = format!("The time index {name} is corrupt: its {length} bytes are not a");
        return Err(exception(format!("{what} multiple of {TIME_ENTRY}")));
    }
    Ok(())
}
