//! Writes files again after a failed sync. The kernel may have marked their data as written although the disk never got
//! it; only a new write makes the next sync cover them.

use std::io;
use std::path::Path;
use std::sync::Arc;

use crate::files::File;
use crate::scan::{ScanError, Scanner};
use crate::segment::Segment;
use crate::{Log, names};
use vltava_protocol::error::Error;

/// The number of bytes rewritten in one write call.
const CHUNK: usize = 1 << 20;

impl Log {
    /// Whether a sync has failed and the unsynced files were not written again since. No sync counts until then.
    pub fn needs_rewriting(&self) -> bool {
        self.place.sync_failures.count() != self.rewritten_failures
    }

    /// Writes the unsynced files again, if a sync has failed. Waits for the disk. If there is no room, the caller
    /// repeats this later; after any other error, and if the page cache has lost records, the log is unusable.
    pub fn rewrite_unsynced(&mut self) -> Result<(), Error> {
        self.check_usable()?;
        if !self.needs_rewriting() {
            return Ok(());
        }

        // A sync that fails from now on requires another rewrite.
        let failures = self.place.sync_failures.count();
        match self.rewrite_records().and_then(|()| self.rewrite_small_files()) {
            Ok(()) => {
                self.rewritten_failures = failures;
                Ok(())
            }
            Err(error) => {
                if !error.is_shortage() {
                    self.fail();
                }
                Err(error)
            }
        }
    }

    /// Writes all batches from the recovery point on again.
    fn rewrite_records(&self) -> Result<(), Error> {
        let recovery_point = self.recovery_point();
        let segments = self.view.segments();
        let first = segments.partition_point(|segment| segment.base_offset() <= recovery_point);
        for segment in segments.iter().skip(first.saturating_sub(1)) {
            if let Some(located) = segment.locate(recovery_point, segment.size())? {
                rewrite(segment, located.position)?;
            }
        }
        Ok(())
    }

    /// Rewrites indexes, snapshots and leader epochs. If the page cache has lost a part of one, that is noticed when
    /// the file is read, and it is rebuilt from the records.
    fn rewrite_small_files(&mut self) -> Result<(), Error> {
        self.store_epochs()?;
        if self.place.data_keys.in_use() {
            self.place.store_keys()?;
            self.unsynced.names_changed();
        }

        let dir = self.dir();
        let snapshots =
            self.unsynced.snapshots.keys().map(|offset| names::file(*offset, names::SNAPSHOT));
        let sealed = self.unsynced.indexes.keys().copied();
        let suffixes = [names::INDEX, names::TIME_INDEX, names::TXN_INDEX];
        let indexes = sealed
            .chain([self.active.segment.base_offset()])
            .flat_map(|base| suffixes.map(|suffix| names::file(base, suffix)));
        for name in snapshots.chain(indexes) {
            self.rewrite_file(&dir.join(name))?;
        }
        Ok(())
    }

    /// Reads the file at `path`, if it exists, and writes the same bytes back.
    fn rewrite_file(&self, path: &Path) -> Result<(), Error> {
        let bytes = match self.place.files.read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            bytes => bytes.map_err(Error::io(path.display()))?,
        };
        self.place
            .files
            .open(path)
            .and_then(|file| file.write_at(&bytes, 0))
            .map_err(Error::io(path.display()))
    }
}

/// Writes the records of a segment again from the batch at `position` on, in their place. Each batch is checked before:
/// the page cache may have dropped it. Error: `Corrupt` for a damaged batch, which is left as it is.
pub(super) fn rewrite(segment: &Arc<Segment>, position: u64) -> Result<(), Error> {
    let file = segment.file()?;
    let mut scanner = Scanner::batches(&*file, position, segment.size(), segment.base_offset());
    let mut chunk = Vec::with_capacity(CHUNK);
    let mut chunk_position = position;
    loop {
        let batch_position = scanner.position();
        let has_more = next_batch(&mut scanner, &mut chunk)
            .map_err(|bad| segment.corrupt(batch_position, &bad))?;
        if !has_more || chunk.len() >= CHUNK {
            write(segment, &*file, &chunk, chunk_position)?;
            chunk_position += chunk.len() as u64;
            chunk.clear();
        }
        if !has_more {
            return Ok(());
        }
    }
}

/// Appends the next batch to `chunk`; false at the end.
fn next_batch(scanner: &mut Scanner<'_>, chunk: &mut Vec<u8>) -> Result<bool, ScanError> {
    let Some(located) = scanner.next_header()? else { return Ok(false) };
    let batch = scanner.batch(&located)?;
    batch.check_crc()?;
    chunk.extend_from_slice(batch.bytes());
    Ok(true)
}

fn write(segment: &Segment, file: &dyn File, bytes: &[u8], position: u64) -> Result<(), Error> {
    if bytes.is_empty() {
        return Ok(());
    }
    file.write_at(bytes, position).map_err(Error::io(segment.path(names::LOG).display()))
}
