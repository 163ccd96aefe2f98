//! Splits the result of a read into batches, by their headers, for readers that keep only some of them.

use std::ops::Range;

use super::RecordsSlice;
use super::slice::Form;
use vltava_protocol::error::Error;
use vltava_protocol::wire::records::BatchHeader;

/// The size of a read. A walk may end early, and then has read little in vain.
const STEP_BYTES: usize = 16 << 10;

/// A batch within the result of a read: its header and location.
#[derive(Clone, Copy, Debug)]
pub struct PlacedBatch {
    pub header: BatchHeader,
    /// The index of the slice that contains the batch.
    slice: usize,
    /// The batch's byte position in its slice.
    from: usize,
}

impl PlacedBatch {
    const fn end(&self) -> usize {
        self.from + self.header.size_in_bytes()
    }
}

/// Walks over the batches of a read, which must be decrypted. It checks them, since their headers decide
/// which records are skipped.
pub struct BatchWalk<'a> {
    slices: &'a [RecordsSlice],
    /// The index of the current slice.
    index: usize,
    /// The position in the current slice, in bytes.
    from: usize,
    /// If that is a file: the bytes of the slice that are at the front of `buffer`.
    piece: Range<usize>,
    buffer: Vec<u8>,
}

impl<'a> BatchWalk<'a> {
    /// Begins with the first batch of `slices`.
    pub const fn new(slices: &'a [RecordsSlice]) -> Self {
        Self { slices, index: 0, from: 0, piece: 0..0, buffer: Vec::new() }
    }

    /// The next batch; none at the end.
    ///
    /// # Errors
    /// `Io`, and `Corrupt` for bytes that are not a batch.
    pub fn next_batch(&mut self) -> Result<Option<PlacedBatch>, Error> {
        loop {
            let Some(slice) = self.slices.get(self.index) else { return Ok(None) };
            if let Some(header) = self.next_in(slice)? {
                let placed = PlacedBatch { header, slice: self.index, from: self.from };
                self.from = placed.end();
                return Ok(Some(placed));
            }
            self.index += 1;
            self.from = 0;
            self.piece = 0..0;
        }
    }

    /// The header of the batch at the current position in `slice`; none at the slice's end.
    fn next_in(&mut self, slice: &RecordsSlice) -> Result<Option<BatchHeader>, Error> {
        if self.from >= slice.len {
            return Ok(None);
        }

        let rest = match slice.bytes() {
            Some(bytes) => &bytes[self.from..],
            None => {
                if self.from >= self.piece.end {
                    let len = slice.read_piece(self.from, STEP_BYTES, &mut self.buffer)?;
                    self.piece = self.from..self.from + len;
                }
                &self.buffer[self.from - self.piece.start..self.piece.len()]
            }
        };
        BatchHeader::parse(rest).map_err(|error| Error::Corrupt(error.to_string()))
    }
}

/// The slices that cover the given batches, which must be in order. Adjacent batches share a slice.
pub fn slices_of(slices: &[RecordsSlice], batches: &[PlacedBatch]) -> Vec<RecordsSlice> {
    let mut picked = Vec::new();
    let mut runs =
        batches.chunk_by(|batch, next| batch.slice == next.slice && batch.end() == next.from);
    while let Some([first, rest @ ..]) = runs.next() {
        let end = rest.last().unwrap_or(first).end();
        if let Some(slice) = slices.get(first.slice) {
            picked.push(part(slice, first.from, end));
        }
    }
    picked
}

/// The bytes of `slice` from `from` to `end`, as a slice of their own.
fn part(slice: &RecordsSlice, from: usize, end: usize) -> RecordsSlice {
    let form = match &slice.form {
        Form::InMemory(bytes) => Form::InMemory(bytes.slice(from..end.min(bytes.len()))),
        form => form.clone(),
    };
    let position = slice.position + from as u64;
    RecordsSlice { position, len: end - from, form, origin: slice.origin.clone() }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;

    use super::*;
    use crate::files::{Files, disk::Disk};
    use vltava_protocol::wire::records::BatchBuilder;

    fn batch(base: i64, records: i64) -> Bytes {
        let mut batch = BatchBuilder::new().base_offset(base);
        (0..records).for_each(|index| batch.append(index, None, Some(b"value")));
        batch.build()
    }

    /// Five batches in a file, read as two slices.
    fn read(dir: &std::path::Path) -> (Vec<RecordsSlice>, Vec<Bytes>) {
        let batches: Vec<_> =
            [(0, 1), (1, 3), (4, 1), (9, 2), (11, 1)].map(|(index, n)| batch(index, n)).into();
        let file = Disk.create(&dir.join("records")).unwrap();
        file.pwritev(&mut [std::io::IoSlice::new(&batches.concat())], 0).unwrap();
        let file: Arc<dyn crate::files::File> = file;
        let first: usize = batches[..3].iter().map(Bytes::len).sum();
        let rest: usize = batches[3..].iter().map(Bytes::len).sum();
        let slices = vec![
            RecordsSlice::new(file.clone(), 0, first),
            RecordsSlice::new(file, first as u64, rest),
        ];
        (slices, batches)
    }

    #[test]
    fn neighbours_share_a_slice() {
        let dir = tempfile::tempdir().unwrap();
        let (slices, batches) = read(dir.path());
        let decrypted: Vec<_> = slices
            .iter()
            .map(|slice| {
                let mut bytes = Vec::new();
                slice.read_into(&mut bytes).unwrap();
                RecordsSlice::in_memory(bytes.into())
            })
            .collect();
        for slices in [slices, decrypted] {
            let mut walk = BatchWalk::new(&slices);
            let mut placed = Vec::new();
            while let Some(batch) = walk.next_batch().unwrap() {
                placed.push(batch);
            }
            let bases: Vec<_> = placed.iter().map(|batch| batch.header.base_offset).collect();
            assert_eq!(bases, [0, 1, 4, 9, 11]);
            for (picked, runs) in
                [(&[0, 1, 3][..], 2), (&[1, 2, 3, 4], 2), (&[0, 2, 4], 3), (&[], 0)]
            {
                let chosen: Vec<_> = picked.iter().map(|index| placed[*index]).collect();
                let slices = slices_of(&slices, &chosen);
                assert_eq!(slices.len(), runs);
                let mut bytes = Vec::new();
                slices.iter().for_each(|slice| slice.read_into(&mut bytes).unwrap());
                let expected: Vec<_> = picked.iter().map(|index| batches[*index].clone()).collect();
                assert!(bytes == expected.concat(), "{picked:?}");
            }
        }
    }
}
