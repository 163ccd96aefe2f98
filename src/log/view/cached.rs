//! The two ways in which a request reads: at once from the page cache, or on a thread that may wait for the disk.

use std::io;

use super::slice::Form;
use super::{FetchData, PartitionView, RecordsSlice};
use crate::files::page_cache::{self, cached_only};
use vltava_protocol::error::Error;
use vltava_protocol::types::Offset;

/// The arguments of [`PartitionView::read`].
#[derive(Clone, Copy, Debug)]
pub struct ReadRange {
    /// The first offset to read.
    pub from: Offset,
    /// No batch from this offset on is read.
    pub up_to: Offset,
    /// The limit in bytes.
    pub max_bytes: usize,
    /// Whether the first batch is read even if it exceeds `max_bytes`.
    pub min_one: bool,
}

impl PartitionView {
    /// Reads without waiting; none if the records, or their index entries, are not in memory. Plain slices of up to
    /// `copy_max` bytes are copied, which costs no more than asking whether they are cached.
    pub fn read_cached(
        &self,
        range: ReadRange,
        copy_max: usize,
    ) -> Option<Result<FetchData, Error>> {
        let read = || {
            let mut data = self.read_range(range, false)?;
            for slice in &mut data.slices {
                if !slice.copy_if_small(copy_max)? && !slice.is_cached() {
                    page_cache::may_wait()?;
                }
            }
            Ok(data)
        };

        // `InvalidData` asks for another read, which checks the records at once.
        cached_only(|| match read() {
            Err(Error::Io(error)) if error.kind() == io::ErrorKind::InvalidData => read(),
            data => data,
        })
    }

    /// Reads, and brings the records into the page cache; small slices are copied as by [`PartitionView::read_cached`].
    /// The flag says that the following records were not cached either. Waits for the disk.
    ///
    /// # Errors
    /// As for [`PartitionView::read`].
    pub fn load(&self, range: ReadRange, copy_max: usize) -> Result<(FetchData, bool), Error> {
        let mut data = self.read_range(range, true)?;
        let mut is_old = false;
        for slice in &mut data.slices {
            if let Some(file) = slice.file() {
                // The check has loaded the records themselves.
                is_old = page_cache::read_ahead(&**file, slice.position, slice.len, false);
            }
            slice.copy_if_small(copy_max)?;
        }
        Ok((data, is_old))
    }

    /// Brings records into the page cache without a copy: they are checked when they are sent. True if the following
    /// records were not cached either. Waits for the disk.
    ///
    /// # Errors
    /// As for [`PartitionView::read`].
    pub fn prefetch(&self, range: ReadRange) -> Result<bool, Error> {
        let mut is_old = false;
        for slice in self.read_range(range, false)?.slices {
            if let Some(file) = slice.file() {
                is_old = page_cache::read_ahead(&**file, slice.position, slice.len, true);
                page_cache::wait_for(&**file, slice.position, slice.len)?;
            }
        }
        Ok(is_old)
    }
}

impl RecordsSlice {
    /// Moves up to `copy_max` plain bytes into memory, which lets go of the file. False if the slice stays as it is.
    fn copy_if_small(&mut self, copy_max: usize) -> io::Result<bool> {
        if !matches!(self.form, Form::Plain(_)) || self.len > copy_max {
            return Ok(false);
        }
        let mut bytes = Vec::new();
        self.read_into(&mut bytes)?;
        *self = Self::in_memory(bytes.into());
        Ok(true)
    }

    fn is_cached(&self) -> bool {
        self.file().is_none_or(|file| page_cache::is_cached(&**file, self.position, self.len))
    }
}
