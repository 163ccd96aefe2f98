//! Reads the lz4 frame format block by block, with memory for one block that the thread keeps. Uncompressed blocks are
//! not copied.
//!
//! ```text
//! magic (4)   flags (1)   size of blocks (1)   [size of all (8)]   checksum of these (1)
//! then blocks: size (4), bytes, [checksum (4)]; a size of 0 is the end, then [checksum of all (4)]
//! ```
//!
//! A frame must be complete, so one that is cut between two blocks is an error. Blocks that depend on each other and
//! dictionaries are refused, as by Kafka. Wrong sizes and checksums are refused too: Kafka does not check all of these,
//! but other clients do.

use std::hash::Hasher;
use std::io;

use twox_hash::XxHash32;

use super::invalid;
use super::window::Window;

const MAGIC: [u8; 4] = [0x04, 0x22, 0x4d, 0x18];
/// The bit in the size of a block that marks uncompressed bytes.
const PLAIN: u32 = 1 << 31;
/// The highest compression ratio: one compressed byte expands to at most this many.
const RATIO_MAX: usize = 255;

// The bits in the flags of a frame's header. The two highest bits are the format's version.
const DICTIONARY: u8 = 0x01;
const RESERVED: u8 = 0x02;
const CONTENT_CHECKSUM: u8 = 0x04;
const CONTENT_SIZE: u8 = 0x08;
const BLOCK_CHECKSUMS: u8 = 0x10;
const INDEPENDENT_BLOCKS: u8 = 0x20;

/// The properties of a frame, from its header.
#[derive(Clone, Copy, Debug)]
struct Descriptor {
    block_bytes_max: usize,
    block_checksums: bool,
    content_checksum: bool,
    /// The decompressed size of the whole frame, if the header declares it.
    content_bytes: Option<u64>,
}

/// Reads one frame, and ignores everything behind it.
pub(super) struct Lz4Reader<'a> {
    frame: Descriptor,
    rest: &'a [u8],
    ended: bool,
    /// The length of the blocks so far.
    content_bytes: u64,
    /// The checksum of the decompressed blocks so far.
    content: XxHash32,
    window: Window,
    /// The present block, if it is uncompressed.
    plain: Option<&'a [u8]>,
    /// The length of the present block, and how much of it was read.
    length: usize,
    position: usize,
}

impl<'a> Lz4Reader<'a> {
    pub(super) fn new(data: &'a [u8]) -> io::Result<Self> {
        let mut rest = data;
        Ok(Self {
            frame: Descriptor::take(&mut rest)?,
            rest,
            ended: false,
            content_bytes: 0,
            content: XxHash32::with_seed(0),
            window: Window::take(),
            plain: None,
            length: 0,
            position: 0,
        })
    }

    pub(super) fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.position == self.length && self.next_block()? {}
        let block = match self.plain {
            Some(bytes) => bytes,
            None => self.window.bytes(self.length),
        };
        Ok(&block[self.position..])
    }

    pub(super) fn consume(&mut self, bytes: usize) {
        self.position += bytes;
    }

    /// Checks the next block, which may be empty, and makes it the current one for reading. A
    /// compressed block is decompressed into the buffer `window`. For an uncompressed one, `plain`
    /// points into the input instead. Returns `false` at the end of the frame.
    fn next_block(&mut self) -> io::Result<bool> {
        if self.ended {
            return Ok(false);
        }

        // The highest bit of the size marks a block that is not compressed.
        let size = u32::from_le_bytes(take(&mut self.rest)?);
        let is_uncompressed = size & PLAIN != 0;
        let length = (size & !PLAIN) as usize;
        if length == 0 {
            // As in Kafka, a zero size is the end mark, with or without the "uncompressed" bit.
            self.end()?;
            return Ok(false);
        }
        if length > self.frame.block_bytes_max {
            return Err(invalid("an lz4 block that is larger than its frame allows"));
        }

        let (block, rest) =
            self.rest.split_at_checked(length).ok_or(io::ErrorKind::UnexpectedEof)?;
        self.rest = rest;
        if self.frame.block_checksums && take(&mut self.rest)? != checksum(block) {
            return Err(invalid("an lz4 block with a wrong checksum"));
        }

        self.position = 0;
        if is_uncompressed {
            self.plain = Some(block);
            self.length = length;
        } else {
            self.plain = None;
            self.unpack(block)?;
        }

        // Add to the size and the checksum of the whole content, which are verified at the frame's
        // end.
        self.content_bytes += self.length as u64;
        if self.frame.content_checksum {
            self.content.write(self.plain.unwrap_or_else(|| self.window.bytes(self.length)));
        }
        Ok(true)
    }

    /// Decompresses `block` into the window.
    fn unpack(&mut self, block: &[u8]) -> io::Result<()> {
        // Reset the length first: after an error the block buffer has no valid bytes.
        self.length = 0;
        let room = block.len().saturating_mul(RATIO_MAX).min(self.frame.block_bytes_max);
        self.length = lz4_flex::block::decompress_into(block, self.window.room(room))
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, format!("{error:?}")))?;
        Ok(())
    }

    /// Ends the frame, and checks the size and the checksum of its whole content.
    fn end(&mut self) -> io::Result<()> {
        self.ended = true;
        if self.frame.content_bytes.is_some_and(|claimed| claimed != self.content_bytes) {
            return Err(invalid("an lz4 frame whose content differs from its declared size"));
        }
        let sum = (self.content.finish() as u32).to_le_bytes();
        if self.frame.content_checksum && take(&mut self.rest)? != sum {
            return Err(invalid("an lz4 frame with a wrong content checksum"));
        }
        Ok(())
    }
}

impl Descriptor {
    /// Parses and checks the header of a frame, and removes it from `rest`.
    fn take(rest: &mut &[u8]) -> io::Result<Self> {
        if take(rest)? != MAGIC {
            return Err(invalid("not an lz4 frame"));
        }

        let descriptor_start = *rest;
        let [flags, sizes] = take(rest)?;
        let has = |flag: u8| flags & flag != 0;
        // The top two bits of `flags` are the version, which must be 1. Only bits 4 to 6 of `sizes` are used.
        let has_reserved_bits = has(RESERVED) || sizes & 0x8f != 0;
        if flags >> 6 != 1 || has_reserved_bits {
            return Err(invalid("an lz4 frame of an unknown format"));
        }
        if !has(INDEPENDENT_BLOCKS) {
            return Err(invalid("an lz4 frame of dependent blocks"));
        }
        if has(DICTIONARY) {
            return Err(invalid("an lz4 frame with a dictionary"));
        }

        let block_bytes_max = match sizes >> 4 {
            4 => 64 << 10,
            5 => 256 << 10,
            6 => 1 << 20,
            7 => 4 << 20,
            _ => return Err(invalid("an lz4 frame with an unknown block size")),
        };
        let content_bytes =
            if has(CONTENT_SIZE) { Some(u64::from_le_bytes(take(rest)?)) } else { None };

        // The header ends with a check byte: the second byte of the checksum of the header's bytes
        // after the magic number.
        let length = descriptor_start.len() - rest.len();
        let [sum] = take(rest)?;
        if checksum(&descriptor_start[..length])[1] != sum {
            return Err(invalid("an lz4 frame whose header is damaged"));
        }

        Ok(Self {
            block_bytes_max,
            block_checksums: has(BLOCK_CHECKSUMS),
            content_checksum: has(CONTENT_CHECKSUM),
            content_bytes,
        })
    }
}

/// Removes the next bytes from `rest`.
fn take<const N: usize>(rest: &mut &[u8]) -> io::Result<[u8; N]> {
    let (taken, behind) = rest.split_first_chunk().ok_or(io::ErrorKind::UnexpectedEof)?;
    *rest = behind;
    Ok(*taken)
}

fn checksum(bytes: &[u8]) -> [u8; 4] {
    XxHash32::oneshot(0, bytes).to_le_bytes()
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};

    use lz4_flex::frame::{BlockMode, BlockSize, FrameDecoder, FrameEncoder, FrameInfo};

    use super::*;

    fn read(data: &[u8]) -> io::Result<Vec<u8>> {
        let mut reader = Lz4Reader::new(data)?;
        let mut all = Vec::new();
        loop {
            let block = reader.fill_buf()?;
            if block.is_empty() {
                return Ok(all);
            }
            // Read the block in two halves, as a reader of records would.
            let taken = block.len().div_ceil(2);
            all.extend_from_slice(&block[..taken]);
            reader.consume(taken);
        }
    }

    fn pack(info: FrameInfo, content: &[u8]) -> Vec<u8> {
        let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
        encoder.write_all(content).unwrap();
        encoder.finish().unwrap()
    }

    /// Text, random bytes that do not compress, and text again.
    fn content(bytes: usize) -> Vec<u8> {
        let noise = (0..70_000_u32).map(|i| (i.wrapping_mul(2_654_435_761) >> 11 ^ i >> 3) as u8);
        let text = || b"one thing after another, ".iter().copied().cycle();
        text().take(70_000).chain(noise).chain(text()).take(bytes).collect()
    }

    /// The combinations of optional fields for frames of `bytes`.
    fn described(bytes: u64) -> Vec<FrameInfo> {
        let mut all = Vec::new();
        for size in [BlockSize::Max64KB, BlockSize::Max256KB, BlockSize::Max1MB, BlockSize::Max4MB]
        {
            for options in 0..8_u8 {
                let mut info = FrameInfo::new()
                    .block_mode(BlockMode::Independent)
                    .block_size(size)
                    .block_checksums(options & 1 != 0)
                    .content_checksum(options & 2 != 0);
                info.content_size = (options & 4 != 0).then_some(bytes);
                all.push(info);
            }
        }
        all
    }

    #[test]
    fn frames_of_every_description_are_read() {
        let content = content(300_000);
        for info in described(300_000) {
            let packed = pack(info.clone(), &content);
            assert!(read(&packed).unwrap() == content, "{info:?}");
            // Bytes behind the frame are ignored.
            let behind = [&packed[..], b"and more"].concat();
            assert!(read(&behind).unwrap() == content, "{info:?}");
        }
        assert_eq!(read(&pack(FrameInfo::new(), b"")).unwrap(), b"");
    }

    #[test]
    fn every_truncation_is_an_error() {
        for info in described(2_000).into_iter().take(8) {
            let packed = pack(info, &content(2_000));
            for cut in 0..packed.len() {
                assert!(read(&packed[..cut]).is_err(), "{cut}");
            }
        }
    }

    #[test]
    fn damage_is_found_as_the_reference_finds_it() {
        for info in described(400).into_iter().take(8) {
            let packed = pack(info, &content(400));
            for position in 0..packed.len() {
                for flip in [1, 0x20, 0x80, 0xff] {
                    let mut damaged = packed.clone();
                    damaged[position] ^= flip;
                    if damaged[..=position].ends_with(&[0, 0, 0, 0x80]) {
                        continue; // An empty uncompressed block ends the lz4 frame, as in Kafka.
                    }
                    let mut reference = Vec::new();
                    let known = FrameDecoder::new(&damaged[..]).read_to_end(&mut reference).is_ok();
                    if let Ok(ours) = read(&damaged) {
                        assert!(known && ours == reference, "{position} {flip}");
                    }
                }
            }
        }
    }

    #[test]
    fn checksums_and_sizes_are_enforced() {
        let mut all = FrameInfo::new().block_mode(BlockMode::Independent);
        let wrong_at_the_end = |info: FrameInfo, behind: usize| {
            let mut packed = pack(info, b"some content, some content, some content");
            let position = packed.len() - behind;
            packed[position] ^= 1;
            read(&packed).unwrap_err().to_string()
        };
        let content_checksum = all.clone().content_checksum(true);
        assert!(wrong_at_the_end(content_checksum, 1).contains("wrong content checksum"));
        let block_checksums = all.clone().block_checksums(true);
        assert!(wrong_at_the_end(block_checksums, 5).contains("block with a wrong checksum"));
        all.content_size = Some(4);
        let mut sized = pack(all, b"four");
        sized[6] = 5;
        sized[14] = checksum(&sized[4..14])[1];
        assert!(read(&sized).unwrap_err().to_string().contains("declared size"));
        // Before version 0.10, Kafka's checksum included the magic by mistake. Format 2 has the correct one.
        sized[14] = checksum(&sized[..14])[1];
        assert!(read(&sized).unwrap_err().to_string().contains("header is damaged"));
    }

    #[test]
    fn frames_that_kafka_does_not_read_are_refused() {
        let linked = pack(FrameInfo::new().block_mode(BlockMode::Linked), b"linked");
        assert!(read(&linked).unwrap_err().to_string().contains("dependent"));
        let head = |flags: u8, sizes: u8| {
            let mut head = [&MAGIC[..], &[flags, sizes]].concat();
            head.push(checksum(&[flags, sizes])[1]);
            head.extend([0; 4]);
            read(&head)
        };
        assert_eq!(head(0x60, 0x40).unwrap(), b"");
        for (flags, sizes) in
            [(0x20, 0x40), (0xa0, 0x40), (0x62, 0x40), (0x61, 0x40), (0x60, 0x30), (0x60, 0xc0)]
        {
            assert!(head(flags, sizes).is_err(), "{flags:#x} {sizes:#x}");
        }
        assert!(read(&[0x02, 0x21, 0x4c, 0x18, 0, 0, 0, 0]).is_err());
    }

    #[test]
    fn a_block_holds_no_more_than_its_frame_allows() {
        let mut head = [&MAGIC[..], &[0x60, 0x40]].concat();
        head.push(checksum(&[0x60, 0x40])[1]);
        // 70,000 zeros in one block, although its limit is 64 KiB.
        let mut bomb = vec![0x1f, 0, 1, 0];
        bomb.extend([255; 275]);
        bomb.extend([0, 0x50, 0, 0, 0, 0, 0]);
        let framed = |block: &[u8], size: usize| {
            let size = u32::try_from(size).unwrap();
            read(&[&head[..], &size.to_le_bytes(), block, &[0; 4]].concat())
        };
        assert!(framed(&bomb, bomb.len()).unwrap_err().to_string().contains("OutputTooSmall"));
        assert!(framed(&bomb, 65_537).unwrap_err().to_string().contains("larger"));
        assert!(framed(&[0, 0, 0], 1 << 31 | 65_537).unwrap_err().to_string().contains("larger"));
        // An empty block is not the end, and an uncompressed one is not copied.
        let empty = [&head[..], &[1, 0, 0, 0, 0], &[3, 0, 0, 0x80], b"abc", &[0; 4]].concat();
        assert_eq!(read(&empty).unwrap(), b"abc");
    }
}
