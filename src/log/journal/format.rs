//! The bytes of a journal file. Pure.
//!
//! ```text
//! file     header │ zeros │ the header again, at byte 512 │ entry… │ zeros
//! header   "vltava journal\n" │ version u8 │ generation u64 │ salt u64 │ crc u32
//! entry    salt u64 │ frame u32 │ crc of the bytes u32 │ topic id │ end offset i64 │ place │ crc of these u32 │ bytes
//! place    length u16 │ "orders-0/00….log" │ position in that file u64 │ length of the bytes u32
//! ```
//!
//! An entry without bytes is a release: the file was synced, and its earlier entries are void. The salt is random, so
//! neither the entries of an earlier generation nor the contents of records can pass for an entry.
//!
//! A frame is all that one sync has made durable, and each entry has the position of its frame. A crash tears only the
//! last frame, so a defect before that is damage.
//!
//! Release 0.2.0 wrote version 1, which is still read. It has one header, one checksum for a frame, and no topic ids:
//!
//! ```text
//! frame    salt u64 │ length u32 │ crc u32 │ entry…
//! entry    place │ bytes
//! ```

use vltava_protocol::types::{Offset, TopicId, Uuid};
use vltava_protocol::wire::records::checksum;

const MAGIC: &[u8] = b"vltava journal\n";
const VERSION: u8 = 2;
const HEADER_BYTES: usize = MAGIC.len() + 21;
/// The second header has a sector of its own.
const SECOND_HEADER_AT: usize = 512;
/// The position of the first entry.
pub(super) const ENTRIES_AT: usize = SECOND_HEADER_AT + HEADER_BYTES;
/// The position of the place in an entry.
const PLACE_AT: usize = 40;
/// The size of an entry without its name and its bytes.
const FIXED_BYTES: usize = PLACE_AT + 18;

/// The beginning of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    version: u8,
    /// Orders the two files.
    pub(super) generation: u64,
    salt: [u8; 8],
}

/// The contents of a file.
#[derive(Debug, Default)]
pub(super) struct Contents<'a> {
    /// The intact entries, in order.
    pub(super) entries: Vec<Entry<'a>>,
    /// The number of `entries` that precede a torn one, if there is one. The later entries were
    /// never acknowledged.
    pub(super) before_tear: Option<usize>,
    /// The entries of which only the bytes are damaged.
    pub(super) damaged: Vec<Entry<'a>>,
    /// The size of all damage.
    pub(super) damaged_bytes: usize,
    /// The position after which the file has only zeros, and no entry.
    pub(super) end: usize,
}

/// Entries that share a checksum: one entry, or a whole frame of version 1.
struct Piece<'a> {
    /// The position of the piece's frame in the file.
    frame: usize,
    /// The piece's length in bytes.
    len: usize,
    entries: Vec<Entry<'a>>,
    is_intact: bool,
}

impl Header {
    pub(super) const fn new(generation: u64, salt: [u8; 8]) -> Self {
        Self { version: VERSION, generation, salt }
    }

    /// All bytes before the first entry.
    pub(super) fn encode(self) -> Vec<u8> {
        let mut header =
            [MAGIC, &[self.version], &self.generation.to_be_bytes(), &self.salt].concat();
        header.extend(checksum(&header).to_be_bytes());
        [&header[..], &[0; SECOND_HEADER_AT - HEADER_BYTES], &header].concat()
    }

    /// The newer of a file's intact headers. The error is a version that this release does not know.
    pub(super) fn decode(file: &[u8]) -> Result<Option<Self>, u8> {
        let header = match Self::decode_at(file, 0) {
            // Version 1 may have a record in the place of the second header.
            Some(first) if first.version == 1 => Some(first),
            first => first
                .into_iter()
                .chain(Self::decode_at(file, SECOND_HEADER_AT))
                .max_by_key(|header| header.generation),
        };
        match header {
            Some(header) if !(1..=VERSION).contains(&header.version) => Err(header.version),
            header => Ok(header),
        }
    }

    /// The header at `position` of a file, if it is intact.
    fn decode_at(file: &[u8], position: usize) -> Option<Self> {
        let (body, crc) = file.get(position..position + HEADER_BYTES)?.split_last_chunk()?;
        let rest = &mut body.strip_prefix(MAGIC)?;
        if checksum(body).to_be_bytes() != *crc {
            return None;
        }

        let [version] = take(rest)?;
        let generation = u64::from_be_bytes(take(rest)?);
        Some(Self { version, generation, salt: take(rest)? })
    }

    /// Fills in the salt, the frame and the head's checksum of each of the encoded `entries`, which
    /// become the frame at `position`.
    pub(super) fn seal(self, mut entries: &mut [u8], position: u64) {
        while let Some((head_len, len)) = lengths(entries) {
            let (head, rest) = entries.split_at_mut(head_len);
            head[..8].copy_from_slice(&self.salt);
            head[8..12].copy_from_slice(&(position as u32).to_be_bytes());
            rest[..4].copy_from_slice(&checksum(head).to_be_bytes());
            entries = &mut rest[4 + len..];
        }
    }

    /// Finds the entries of a journal file, also those behind damage.
    ///
    /// The file is read in *pieces*, the units that have a checksum: single entries, or whole
    /// frames in version 1. A defect in the last frame is a *tear* by a crash, and loses nothing
    /// that was acknowledged. Any earlier defect is damage.
    pub(super) fn read(self, file: &[u8]) -> Contents<'_> {
        // After bytes that begin no piece, search on for the salt, byte by byte.
        let first = if self.version == 1 { HEADER_BYTES } else { ENTRIES_AT };
        let used = used_bytes(file);
        let mut position = first;
        let mut pieces = Vec::new();
        while position < used {
            let Some(piece) = self.piece_at(file, position) else {
                position += 1;
                continue;
            };
            let len = piece.len;
            pieces.push((position, piece));
            position += len;
        }

        // Sort the pieces into intact and damaged ones, and classify the defects between them.
        // `before_tear` gets the number of entries that precede the tear.
        let last_frame_start = pieces.last().map_or(first, |(_, piece)| piece.frame);
        let mut contents = Contents { end: position.min(file.len()), ..Contents::default() };
        let mut previous_end = first;
        for (start, piece) in pieces {
            // The defect is the bytes that were skipped before the piece, and the piece itself
            // unless it is intact. Its part before the last frame is damage, and any other part is
            // the tear.
            let defect_end = if piece.is_intact { start } else { start + piece.len };
            let defect = previous_end..defect_end;
            let damage = defect.start..defect.end.min(last_frame_start);
            contents.damaged_bytes += damage.len();
            let has_tear = !defect.is_empty() && defect.end > last_frame_start;
            if has_tear {
                contents.before_tear.get_or_insert(contents.entries.len());
            }

            if piece.is_intact {
                contents.entries.extend(piece.entries);
            } else if start < last_frame_start {
                contents.damaged.extend(piece.entries);
            }
            previous_end = start + piece.len;
        }
        contents
    }

    /// The piece that begins at `position`, if this file's salt is there and its head is intact.
    fn piece_at(self, file: &[u8], position: usize) -> Option<Piece<'_>> {
        let after_salt = file[position..].strip_prefix(&self.salt)?;
        match self.version {
            1 => frame_of_version_1(after_salt, position),
            _ => entry_at(&file[position..]),
        }
    }
}

/// Takes a place: the name of a segment, a position in it, and a length.
fn take_place<'a>(rest: &mut &'a [u8]) -> Option<(&'a str, u64, usize)> {
    let len = u16::from_be_bytes(take(rest)?);
    let name = std::str::from_utf8(rest.split_off(..usize::from(len))?).ok()?;
    // No segment is that long, and a replay would write there.
    let position = u32::try_from(u64::from_be_bytes(take(rest)?)).ok()?;
    Some((name, position.into(), u32::from_be_bytes(take(rest)?) as usize))
}

/// The lengths of the head, without its checksum, and of the bytes in the entry at the beginning of `bytes`.
fn lengths(bytes: &[u8]) -> Option<(usize, usize)> {
    let rest = &mut bytes.get(PLACE_AT..)?;
    let (.., len) = take_place(rest)?;
    Some((bytes.len() - rest.len(), len))
}

/// The entry at the beginning of `bytes`; none unless its head is intact.
fn entry_at(bytes: &[u8]) -> Option<Piece<'_>> {
    let (head, mut body) = bytes.split_at(lengths(bytes)?.0);
    if take(&mut body)? != checksum(head).to_be_bytes() {
        return None;
    }

    let rest = &mut &head[8..];
    let frame = u32::from_be_bytes(take(rest)?) as usize;
    let crc = u32::from_be_bytes(take(rest)?);
    let topic_id = Uuid::from_bytes(take(rest)?);
    let end_offset = Offset::from_be_bytes(take(rest)?);
    let (name, position, len) = take_place(rest)?;
    let entry = Entry { name, topic_id, position, end_offset, bytes: &body[..len.min(body.len())] };
    let is_intact = crc == checksum(entry.bytes);
    Some(Piece { frame, len: head.len() + 4 + len, entries: vec![entry], is_intact })
}

/// The intact frame at the position `frame`, given the bytes after its salt.
fn frame_of_version_1(mut rest: &[u8], frame: usize) -> Option<Piece<'_>> {
    let len = u32::from_be_bytes(take(&mut rest)?) as usize;
    let crc = u32::from_be_bytes(take(&mut rest)?);
    let mut body = rest.get(..len)?;
    if len == 0 || checksum(body) != crc {
        return None;
    }

    let mut entries = Vec::new();
    while let Some((name, position, bytes_len)) = take_place(&mut body)
        && let Some(bytes) = body.split_off(..bytes_len)
    {
        entries.push(Entry { position, bytes, ..Entry::release(name) });
    }
    Some(Piece { frame, len: 16 + len, entries, is_intact: true })
}

/// The length of a file without the zeros at its end.
fn used_bytes(mut file: &[u8]) -> usize {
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
    /// Zero if it is not known.
    pub(super) topic_id: TopicId,
    /// The position of `bytes` in the segment.
    pub(super) position: u64,
    /// The offset after the last record.
    pub(super) end_offset: Offset,
    pub(super) bytes: &'a [u8],
}

impl<'a> Entry<'a> {
    /// The entry that voids all earlier entries of the segment `name`.
    pub(super) const fn release(name: &'a str) -> Self {
        Self { name, topic_id: Uuid::ZERO, position: 0, end_offset: 0, bytes: &[] }
    }

    /// The bytes that the entry takes in a file.
    pub(super) const fn room(&self) -> u64 {
        (FIXED_BYTES + self.name.len() + self.bytes.len()) as u64
    }

    /// Appends the entry, with zeros for the fields of [`Header::seal`].
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        // The salt and the frame.
        out.extend([0; 12]);
        out.extend(checksum(self.bytes).to_be_bytes());
        out.extend_from_slice(self.topic_id.as_bytes());
        out.extend(self.end_offset.to_be_bytes());

        // The place.
        out.extend((self.name.len() as u16).to_be_bytes());
        out.extend_from_slice(self.name.as_bytes());
        out.extend(self.position.to_be_bytes());
        out.extend((self.bytes.len() as u32).to_be_bytes());

        // The crc of the head.
        out.extend([0; 4]);
        out.extend_from_slice(self.bytes);
    }
}

/// Takes the next `N` bytes from the front of `rest`.
fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}
