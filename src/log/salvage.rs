//! Finds the valid batches of a damaged file, wherever they begin. Only a part of the file is in memory at a time.

use std::io;

use crate::files::{File, read_exact_at};
use vltava_protocol::wire::records::{Batch, BatchHeader};

/// Bytes that are read at once, unless a batch is larger.
const WINDOW: usize = 1 << 20;

/// Calls `visit` with each batch of `file` that has a right checksum and at most `batch_max` bytes.
/// After a byte that begins no such batch, the search goes on at the next byte.
pub fn intact_batches(
    file: &dyn File,
    batch_max: usize,
    mut visit: impl FnMut(&Batch<'_>),
) -> io::Result<()> {
    let end = file.len()?;
    // The window is the part of the file that is in memory.
    let mut window = Vec::new();
    let mut window_start = 0;
    let mut position = 0;
    while end - position >= BatchHeader::SIZE as u64 {
        let bytes_left = usize::try_from(end - position).unwrap_or(usize::MAX);
        let rest: &[u8] = window
            .get(usize::try_from(position - window_start).unwrap_or(usize::MAX)..)
            .unwrap_or_default();
        // The size of the batch that begins here, if there is a header with a plausible size.
        let size = BatchHeader::parse(rest)
            .ok()
            .flatten()
            .map(|header| header.size_in_bytes())
            .filter(|size| *size <= bytes_left.min(batch_max));

        // Move the window if it lacks a part of the header or of the batch.
        let needed = size.unwrap_or(BatchHeader::SIZE);
        if rest.len() < needed {
            window.resize(needed.max(WINDOW).min(bytes_left), 0);
            read_exact_at(file, &mut window, position)?;
            window_start = position;
            continue;
        }

        let batch = if size.is_some() { Batch::parse(rest).ok().flatten() } else { None };
        match batch {
            Some(batch) if batch.check_crc().is_ok() => {
                visit(&batch);
                position += needed as u64;
            }
            _ => position += 1,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::files::Files;
    use crate::files::memory::MemoryFiles;
    use vltava_protocol::wire::records::BatchBuilder;

    #[test]
    fn batches_are_found_after_damage_and_across_windows() {
        let mut bytes = Vec::new();
        for (offset, size) in (0..).zip([WINDOW - 100, 100, 100, WINDOW + 1, 100, 100]) {
            let mut batch = BatchBuilder::new().base_offset(offset);
            batch.append(0, None, Some(&vec![0; size]));
            let batch = batch.build();
            bytes.extend_from_slice(&batch[..batch.len() - usize::from(offset % 3 == 2) * 30]);
        }
        let files = MemoryFiles::new();
        files.create_dir(Path::new("/d")).unwrap();
        let file = files.create(Path::new("/d/0.log")).unwrap();
        file.write_at(&bytes, 0).unwrap();
        let mut found = Vec::new();
        intact_batches(&*file, usize::MAX, |batch| found.push(batch.header().base_offset)).unwrap();
        assert_eq!(found, [0, 1, 3, 4]);
    }
}
