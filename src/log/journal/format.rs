//! The bytes of a journal file. Pure.
//!
//! ```text
//! file     header │ frame… │ zeros
//! header   "vltava journal\n" │ version u8 │ generation u64 │ salt u64 │ crc u32
//! frame    salt u64 │ length u32 │ crc u32 │ entry…                      all that one sync has made durable
//! entry    length u16 │ "orders-0/00….log" │ position u64 │ length u32 │ bytes of that file
//! ```
//!
//! An entry without bytes is a release: the file was synced, and its earlier entries are void. The salt is random, so
//! neither the frames of an earlier generation nor the contents of records can pass for a frame.

use vltava_protocol::wire::records::checksum;

const MAGIC: &[u8] = b"vltava journal\n";
const VERSION: u8 = 1;
pub(super) const HEADER_BYTES: usize = MAGIC.len() + 21;
pub(super) const FRAME_HEAD_BYTES: usize = 16;

/// The beginning of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    /// Orders the two files.
    pub(super) generation: u64,
    pub(super) salt: [u8; 8],
}

impl Header {
    pub(super) fn encode(self) -> Vec<u8> {
        let mut bytes = [MAGIC, &[VERSION], &self.generation.to_be_bytes(), &self.salt].concat();
        bytes.extend(checksum(&bytes).to_be_bytes());
        bytes
    }

    /// None if the header is missing or damaged. The error is a version that this release does not know.
    pub(super) fn decode(file: &[u8]) -> Option<Result<Self, u8>> {
        let (body, crc) = file.get(..HEADER_BYTES)?.split_last_chunk()?;
        let rest =
            &mut body.strip_prefix(MAGIC).filter(|_| checksum(body).to_be_bytes() == *crc)?;
        let ([version], generation) = (take(rest)?, u64::from_be_bytes(take(rest)?));
        let header = Self { generation, salt: take(rest)? };
        Some(if version == VERSION { Ok(header) } else { Err(version) })
    }

    /// The bytes before the entries of a frame.
    pub(super) fn frame_head(self, entries: &[u8]) -> Vec<u8> {
        let len = entries.len() as u32;
        [&self.salt[..], &len.to_be_bytes(), &checksum(entries).to_be_bytes()].concat()
    }

    /// The entries of the frame at the beginning of `bytes`.
    fn frame(self, bytes: &[u8]) -> Option<&[u8]> {
        let rest = &mut bytes.strip_prefix(&self.salt)?;
        let (len, crc) = (u32::from_be_bytes(take(rest)?), u32::from_be_bytes(take(rest)?));
        rest.get(..len as usize).filter(|entries| len > 0 && checksum(entries) == crc)
    }

    /// Shows the entries of all intact frames. False if one lies behind damage: a crash tears only the last frame.
    pub(super) fn read<'a>(self, file: &'a [u8], mut see: impl FnMut(Entry<'a>)) -> bool {
        let (mut at, mut expected, mut is_whole) = (HEADER_BYTES, HEADER_BYTES, true);
        let end = used_bytes(file);
        while at < end {
            let Some(mut entries) = self.frame(&file[at..]) else {
                at += 1;
                continue;
            };
            is_whole &= at == expected;
            at += FRAME_HEAD_BYTES + entries.len();
            expected = at;
            std::iter::from_fn(|| Entry::decode(&mut entries)).for_each(&mut see);
        }
        is_whole
    }
}

/// The length of a file without the zeros at its end.
pub(super) fn used_bytes(mut file: &[u8]) -> usize {
    while let Some(rest) = file.strip_suffix(&[0; 4096]).or_else(|| file.strip_suffix(&[0])) {
        file = rest;
    }
    file.len()
}

/// A write to a segment, or its release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Entry<'a> {
    /// The segment's path within the log directory.
    pub(super) name: &'a str,
    pub(super) position: u64,
    pub(super) bytes: &'a [u8],
}

impl<'a> Entry<'a> {
    pub(super) const fn release(name: &'a str) -> Self {
        Self { name, position: 0, bytes: &[] }
    }

    /// The room that it needs in a frame of its own.
    pub(super) const fn room(&self) -> u64 {
        (FRAME_HEAD_BYTES + 14 + self.name.len() + self.bytes.len()) as u64
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend((self.name.len() as u16).to_be_bytes());
        out.extend_from_slice(self.name.as_bytes());
        out.extend(self.position.to_be_bytes());
        out.extend((self.bytes.len() as u32).to_be_bytes());
        out.extend_from_slice(self.bytes);
    }

    fn decode(rest: &mut &'a [u8]) -> Option<Self> {
        let len = u16::from_be_bytes(take(rest)?);
        let name = std::str::from_utf8(rest.split_off(..usize::from(len))?).ok()?;
        let (position, len) = (u64::from_be_bytes(take(rest)?), u32::from_be_bytes(take(rest)?));
        Some(Self { name, position, bytes: rest.split_off(..len as usize)? })
    }
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}
