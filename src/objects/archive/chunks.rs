//! A segment as chunks: each is compressed and encrypted (sealed) by itself, so that any range can be read. Pure.
//!
//! A *piece* is a run of whole chunks: the unit of a download, and of the cache.

use std::ops::Range;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

use super::sealing::{DataKey, SEAL_BYTES};
use super::{Error, damaged};

/// The largest chunk that is compressed or sealed: each is in memory as a whole.
pub(super) const CHUNK_BYTES_MAX: u64 = 256 << 20;
/// The most chunks of a compressed segment.
pub(super) const CHUNKS_MAX: u64 = 1 << 21;
/// The most chunks in a piece, which bounds their overhead.
const PIECE_CHUNKS_MAX: u64 = 4_096;
/// The zstd compression level: its default, which Aiven's plug-in uses.
const LEVEL: i32 = 3;

/// The sizes of the chunks in the object.
#[derive(Debug, PartialEq, Eq)]
enum Stored {
    /// Each chunk has the size of the original, plus this many bytes.
    Uncompressed(u64),
    /// The position of each chunk, and the end of the last.
    Compressed(Vec<u64>),
}

/// The positions of a segment's bytes in its object.
#[derive(Debug)]
pub(super) struct Chunks {
    pub(super) size: u64,
    chunk_bytes: u64,
    /// The size of one download unit: a multiple of `chunk_bytes`.
    pub(super) piece_bytes: u64,
    stored: Stored,
}

impl Chunks {
    /// The layout of a segment that is stored unchanged, without compression or encryption.
    pub(super) const fn plain(size: u64, piece_bytes: u64) -> Self {
        Self { size, chunk_bytes: piece_bytes, piece_bytes, stored: Stored::Uncompressed(0) }
    }

    /// Returns the layout of a segment that is compressed, encrypted or both: where each chunk lies
    /// in the stored object.
    ///
    /// The segment has `size` bytes, in chunks of `chunk_bytes`. `sizes` are the stored sizes of
    /// compressed chunks, or `None` if the chunks are only encrypted. `piece_bytes` is the wanted
    /// size of a download, and is rounded to whole chunks.
    ///
    /// The numbers come from a manifest, so they are checked.
    pub(super) fn transformed(
        size: u64,
        chunk_bytes: u64,
        sizes: Option<&[u32]>,
        piece_bytes: u64,
    ) -> Result<Self, Error> {
        // Limit the memory that one chunk needs. A large `chunk_bytes` does no harm if the segment
        // is small, because a chunk is never larger than its segment.
        if !(1..=CHUNK_BYTES_MAX).contains(&chunk_bytes.min(size.max(1))) {
            return Err(damaged(format!("chunks of {chunk_bytes} bytes cannot be read")));
        }

        let stored = match sizes {
            // Each stored chunk is longer than the plain one by its nonce and tag.
            None => Stored::Uncompressed(SEAL_BYTES as u64),
            Some(sizes) => {
                // Compression and encryption can make a chunk only slightly larger.
                let plain = chunk_bytes.min(size);
                let possible_sizes = 1..=plain + plain / 64 + 256;
                let sizes_fit = sizes.len() as u64 == size.div_ceil(chunk_bytes)
                    && sizes.iter().all(|stored| possible_sizes.contains(&u64::from(*stored)));
                if !sizes_fit {
                    return Err(damaged("the sizes of its chunks do not fit the segment"));
                }

                // The position of each chunk in the object, and finally the object's end.
                let mut positions = Vec::with_capacity(sizes.len() + 1);
                let mut position = 0;
                positions.push(position);
                for stored in sizes {
                    position += u64::from(*stored);
                    positions.push(position);
                }
                Stored::Compressed(positions)
            }
        };

        let piece_bytes = chunk_bytes * (piece_bytes / chunk_bytes).clamp(1, PIECE_CHUNKS_MAX);
        Ok(Self { size, chunk_bytes, piece_bytes, stored })
    }

    /// The heap memory of this chunk layout, in bytes.
    pub(super) const fn heap_bytes(&self) -> usize {
        match &self.stored {
            Stored::Uncompressed(_) => 0,
            Stored::Compressed(positions) => positions.len() * size_of::<u64>(),
        }
    }

    pub(super) fn is_plain(&self) -> bool {
        self.stored == Stored::Uncompressed(0)
    }

    pub(super) const fn pieces(&self) -> u64 {
        self.size.div_ceil(self.piece_bytes)
    }

    /// The byte range of the segment that piece `number` covers.
    pub(super) fn piece(&self, number: u64) -> Range<u64> {
        number * self.piece_bytes..self.size.min((number + 1) * self.piece_bytes)
    }

    /// The byte range in the stored object that holds a range of whole chunks of the segment.
    pub(super) fn in_object(&self, range: &Range<u64>) -> Range<u64> {
        self.stored_position(range.start)..self.stored_position(range.end)
    }

    /// The position in the stored object of a chunk boundary, or of the segment's end.
    fn stored_position(&self, position: u64) -> u64 {
        let chunks_before = position.div_ceil(self.chunk_bytes);
        match &self.stored {
            Stored::Uncompressed(overhead) => position + chunks_before * overhead,
            Stored::Compressed(positions) => positions[chunks_before as usize],
        }
    }

    /// Decrypts and decompresses the piece `number`, chunk by chunk, from `stored`: all the bytes
    /// that the object has for it. This takes milliseconds of CPU.
    pub(super) fn unpack(
        &self,
        number: u64,
        stored: Bytes,
        key: Option<&DataKey>,
    ) -> Result<Bytes, Error> {
        let piece = self.piece(number);
        // `piece` is a range of the plain segment, and `in_object` maps such a range to the stored
        // object.
        let stored_start = self.in_object(&piece).start;
        let mut stored = Vec::from(stored);
        let mut plain = vec![0; (piece.end - piece.start) as usize];

        let mut start = piece.start;
        for target in plain.chunks_mut(self.chunk_bytes as usize) {
            let in_object = self.in_object(&(start..start + target.len() as u64));
            let chunk = &mut stored[(in_object.start - stored_start) as usize
                ..(in_object.end - stored_start) as usize];
            let chunk = match key {
                Some(key) => key.open(chunk)?,
                None => &*chunk,
            };

            let is_unpacked = match self.stored {
                Stored::Uncompressed(_) if chunk.len() == target.len() => {
                    target.copy_from_slice(chunk);
                    true
                }
                Stored::Uncompressed(_) => false,
                Stored::Compressed(_) => {
                    zstd::bulk::decompress_to_buffer(chunk, target).ok() == Some(target.len())
                }
            };
            if !is_unpacked {
                return Err(damaged(format!("the chunk at byte {start} cannot be unpacked")));
            }
            start += target.len() as u64;
        }
        Ok(plain.into())
    }
}

/// Compresses and encrypts a chunk, as configured, into its stored form.
pub(super) fn pack(chunk: &[u8], compresses: bool, key: Option<&DataKey>) -> Vec<u8> {
    let packed = if compresses { compressed(chunk) } else { chunk.to_vec() };
    match key {
        Some(key) => key.seal(&packed),
        None => packed,
    }
}

/// Compresses into one zstd frame that states its content size, as the reader of Aiven's plug-in requires.
fn compressed(bytes: &[u8]) -> Vec<u8> {
    zstd::bulk::compress(bytes, LEVEL).expect("the buffer has room for the worst case")
}

/// Encodes the sizes of compressed chunks for a manifest. The result is base64 of zstd of: the
/// count, the least size, the width in bytes of the differences to it, these differences for all
/// sizes but the last, and the last size. A single size is only the count and that size.
pub(super) fn encode_sizes(sizes: &[u32]) -> String {
    let mut bytes = (sizes.len() as u32).to_be_bytes().to_vec();
    if let Some((last, others)) = sizes.split_last() {
        if let (Some(least), Some(most)) = (others.iter().min(), others.iter().max()) {
            // Each difference takes as few bytes as the largest one needs, and at least one.
            let unused_bytes = ((most - least).leading_zeros() as usize / 8).min(3);
            bytes.extend(least.to_be_bytes().into_iter().chain([4 - unused_bytes as u8]));
            for size in others {
                bytes.extend(&(size - least).to_be_bytes()[unused_bytes..]);
            }
        }
        bytes.extend(last.to_be_bytes());
    }
    STANDARD.encode(compressed(&bytes))
}

/// The number in up to four big-endian bytes.
fn big_endian(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0, |sum, byte| sum << 8 | u32::from(*byte))
}

/// The reverse of [`encode_sizes`], if there are `count` sizes.
pub(super) fn decode_sizes(text: &str, count: u64) -> Option<Vec<u32>> {
    if count > CHUNKS_MAX {
        return None;
    }
    let count = count as usize;
    let bytes = zstd::bulk::decompress(&STANDARD.decode(text).ok()?, 9 + 4 * count).ok()?;
    let rest = bytes.strip_prefix(&(count as u32).to_be_bytes())?;
    if count < 2 {
        return (rest.len() == 4 * count).then(|| rest.chunks(4).map(big_endian).collect());
    }

    let (least, rest) = rest.split_first_chunk::<4>()?;
    let (width, rest) = rest.split_first().filter(|(width, _)| (1..=4).contains(*width))?;
    let (differences, last) = rest.split_last_chunk::<4>()?;
    if differences.len() != (count - 1) * usize::from(*width) {
        return None;
    }
    let sizes = differences
        .chunks(usize::from(*width))
        .map(|difference| big_endian(least).checked_add(big_endian(difference)));
    sizes.chain([Some(big_endian(last))]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_the_form_of_the_plug_in() {
        let text = STANDARD.decode(encode_sizes(&[1_000, 1_010, 500])).expect("base64");
        let expected = [0, 0, 0, 3, 0, 0, 3, 0xe8, 1, 0, 0x0a, 0, 0, 1, 0xf4];
        assert_eq!(zstd::bulk::decompress(&text, 100).expect("zstd"), expected);
        for sizes in [&[][..], &[7], &[7, 7], &[1, 257, 3], &[70_000, 1, 2], &[u32::MAX, 0, 5]] {
            let text = encode_sizes(sizes);
            let count = sizes.len() as u64;
            assert_eq!(decode_sizes(&text, count).as_deref(), Some(sizes));
            assert_eq!(
                (decode_sizes(&text, count + 1), decode_sizes(&text, u64::MAX)),
                (None, None)
            );
        }
    }

    #[test]
    fn a_chunk_is_never_unpacked_beyond_its_size() {
        let bomb = compressed(&[0; 100_000]);
        let chunks =
            Chunks::transformed(100, 100, Some(&[bomb.len() as u32]), 100).expect("it may be");
        assert!(matches!(chunks.unpack(0, bomb.into(), None), Err(Error::Damaged(_))));
    }
}
