//! The references in a segment of a diskless topic, summed up: the real size, and the objects that they need.
//!
//! A diskless topic stores its batches in objects that several partitions share. Its log has only a
//! small *reference* for each batch, with the batch's object and its real size.
//!
//! The reference totals are not stored. They are computed when first needed, then updated from new batches.

use std::sync::Arc;

use super::Segment;
use crate::reference::{ObjectSet, Reference};
use crate::scan::{ScanError, Scanner};
use vltava_protocol::error::Error;

/// The totals of a segment's batches up to a position.
#[derive(Debug, Default)]
pub(super) struct Referred {
    /// The byte position after the batches counted so far.
    position: u64,
    /// The size of the batches counted so far, with references counted at their real size.
    bytes: u64,
    /// The shared objects that the batches counted so far refer to.
    objects: ObjectSet,
}

impl Segment {
    /// The segment's size with each reference counted as its real batch. Unreadable batches count as stored. May wait
    /// for the disk.
    pub(crate) fn real_size(self: &Arc<Self>) -> u64 {
        let mut referred = self.referred.lock();
        let totals = referred.get_or_insert_default();
        // Errors are ignored here: readers report damaged batches.
        let _ = self.update_totals(totals);
        totals.bytes + self.size().saturating_sub(totals.position)
    }

    /// Adds the shared objects that the segment refers to. Waits for the disk. Errors: `Corrupt`, `Io`.
    pub fn add_needs(self: &Arc<Self>, needs: &mut ObjectSet) -> Result<(), Error> {
        let mut referred = self.referred.lock();
        let totals = referred.get_or_insert_default();
        self.update_totals(totals)?;
        needs.join(&totals.objects);
        Ok(())
    }

    /// Syncs the directory of the segment's log, so that no power loss brings back segments that it has deleted.
    pub fn sync_directory(&self) -> Result<(), Error> {
        Ok(self.place().files.fsync_dir(&self.place().dir())?)
    }

    /// Brings `totals` up to date with the batches that were appended since the last call: adds
    /// their real sizes, and the objects that they refer to. After an error it covers the batches
    /// before that.
    fn update_totals(self: &Arc<Self>, totals: &mut Referred) -> Result<(), Error> {
        let size = self.size();
        if totals.position == size {
            return Ok(());
        }

        let file = self.file()?;
        let mut buffer = Vec::new();
        let mut scanner = Scanner::batches(&*file, totals.position, size, self.base_offset());
        while let Some(located) =
            scanner.next_header().map_err(|bad| self.corrupt(totals.position, &bad))?
        {
            let corrupt = |bad: ScanError| self.corrupt(located.position, &bad);
            let batch = scanner.batch(&located).map_err(corrupt)?;
            // A damaged reference may look like a batch with records.
            batch.check_crc().map_err(|bad| corrupt(bad.into()))?;

            let batch = self.place().plain(batch, &mut buffer)?;
            match Reference::parse(&batch)? {
                Some(reference) => {
                    totals.bytes += u64::from(reference.size);
                    totals.objects.add(reference.object);
                }
                None => totals.bytes += batch.bytes().len() as u64,
            }
            totals.position = located.end();
        }
        Ok(())
    }
}
