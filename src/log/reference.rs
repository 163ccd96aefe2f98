//! The stored form of a diskless topic's batch: its header, and where the whole batch is in a shared object.
//!
//! ```text
//! 0         61        62     66    82       90            94         98     102   106
//! ├ header ─┼ version ┼ node ┼ run ┼ number ┼ object size ┼ position ┼ size ┼ crc ┤
//! ```
//!
//! The header is that of the real batch, with the length and the crc of these bytes, and with the codec 6. So a log
//! treats a reference as any batch. Kafka has no such codec: no producer can write a reference, and a program that does
//! not know this form refuses it. `docs/reference/operating-rules.md` has the format, which never
//! changes within a version.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};

use vltava_protocol::error::Error;
use vltava_protocol::types::{NodeId, Uuid};
use vltava_protocol::wire::records::{Batch, BatchHeader, TimestampType, checksum, checksum_of};

const CODEC: i16 = 6;
const CODEC_BITS: i16 = 0x07;
const VERSION: u8 = 0;
const BODY_BYTES: usize = 45;
/// The size of a reference with its header.
pub const SIZE: usize = BatchHeader::SIZE + BODY_BYTES;
/// The number of objects in one folder.
const FOLDER_OBJECTS: u64 = 1_024;
/// The number of objects that share a bit of [`ObjectSet`].
const BIT_OBJECTS: u64 = FOLDER_OBJECTS / 128;

/// The name of a shared object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectId {
    /// The broker that wrote the object.
    pub node: NodeId,
    /// A random id, generated at each start of the broker.
    pub run: Uuid,
    /// The object's sequence number since that broker's start.
    pub number: u64,
}

impl ObjectId {
    /// The object's key below the cluster's folder: `NODE/FIRST.RUN/NUMBER`.
    pub fn path(&self) -> String {
        format!("{}/{}.{}/{}", self.node, self.first_in_folder().number, self.run, self.number)
    }

    /// The first object of the folder of `node` that is called `FIRST.RUN`.
    pub fn parse_folder(node: NodeId, folder: &str) -> Option<Self> {
        let (number, run) = folder.split_once('.')?;
        Some(Self { node, run: run.parse().ok()?, number: number.parse().ok()? })
    }

    const fn first_in_folder(self) -> Self {
        Self { number: self.number - self.number % FOLDER_OBJECTS, ..self }
    }

    const fn bit(self) -> u128 {
        1 << (self.number % FOLDER_OBJECTS / BIT_OBJECTS)
    }

    fn put(self, out: &mut Vec<u8>) {
        out.put_i32(self.node);
        out.put_slice(self.run.as_bytes());
        out.put_u64(self.number);
    }

    /// Reads an id from `bytes`, which the caller has checked to have 28 bytes.
    fn take(bytes: &mut &[u8]) -> Self {
        let node = bytes.get_i32();
        let run = Uuid::from_bytes(bytes.get_u128().to_be_bytes());
        Self { node, run, number: bytes.get_u64() }
    }
}

/// The location of a batch in a shared object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reference {
    /// The id of the shared object.
    pub object: ObjectId,
    /// The size of the whole object.
    pub object_size: u32,
    /// The batch's byte position in the object.
    pub position: u32,
    /// The size of the batch.
    pub size: u32,
    /// The crc in the header of the real batch.
    pub crc: u32,
}

pub const fn is_reference(header: &BatchHeader) -> bool {
    header.attributes & CODEC_BITS == CODEC
}

impl Reference {
    /// Parses `batch` as a reference; none for a batch with records. Error: `Corrupt`, also for an unknown version.
    pub fn parse(batch: &Batch<'_>) -> Result<Option<Self>, Error> {
        if !is_reference(batch.header()) {
            return Ok(None);
        }

        match Self::decode(batch.packed_records()) {
            Some(reference) if batch.check_crc().is_ok() => Ok(Some(reference)),
            _ => {
                let offset = batch.header().base_offset;
                Err(Error::Corrupt(format!(
                    "the reference at offset {offset} is damaged, or of a newer version"
                )))
            }
        }
    }

    /// Parses the bytes after the header. `None` for another version or size, or if the batch would
    /// end beyond its object.
    fn decode(mut body: &[u8]) -> Option<Self> {
        if body.len() != BODY_BYTES || body.get_u8() != VERSION {
            return None;
        }
        let reference = Self {
            object: ObjectId::take(&mut body),
            object_size: body.get_u32(),
            position: body.get_u32(),
            size: body.get_u32(),
            crc: body.get_u32(),
        };
        (reference.place().end <= u64::from(reference.object_size)).then_some(reference)
    }

    /// The batch's byte range in its object.
    pub fn place(&self) -> Range<u64> {
        u64::from(self.position)..u64::from(self.position) + u64::from(self.size)
    }

    /// Encodes the reference as the stored batch that replaces the one with the header `real`.
    pub fn to_batch(self, real: &BatchHeader) -> Bytes {
        let mut header = BatchHeader {
            batch_length: BatchHeader::default().batch_length + BODY_BYTES as i32,
            attributes: real.attributes & !CODEC_BITS | CODEC,
            ..*real
        };
        let mut bytes = Vec::with_capacity(SIZE);
        bytes.put_slice(&header.encode());
        bytes.put_u8(VERSION);
        self.object.put(&mut bytes);
        for number in [self.object_size, self.position, self.size, self.crc] {
            bytes.put_u32(number);
        }

        header.crc = checksum(&bytes[BatchHeader::ATTRIBUTES_AT..]);
        bytes[..BatchHeader::SIZE].copy_from_slice(&header.encode());
        bytes.into()
    }

    /// Appends the real batch to `out`, with the offset, the epoch and the time that the log has
    /// given to `stored`, the header of this reference. `fetched` are the bytes from the object.
    ///
    /// Returns `false`, and leaves `out` unchanged, if `fetched` is not the referenced batch.
    #[must_use]
    pub fn restore(&self, stored: &BatchHeader, fetched: &[u8], out: &mut Vec<u8>) -> bool {
        let Ok(Some(real)) = Batch::parse(fetched) else { return false };
        let is_whole = real.bytes().len() == self.size as usize && real.check_crc().is_ok();
        if !is_whole || real.header().crc != self.crc || real.header().codec().is_err() {
            return false;
        }

        let mut header = BatchHeader {
            base_offset: stored.base_offset,
            partition_leader_epoch: stored.partition_leader_epoch,
            ..*real.header()
        };
        if stored.timestamp_type() == TimestampType::LogAppendTime {
            header.set_timestamp_type(TimestampType::LogAppendTime);
            header.max_timestamp = stored.max_timestamp;
            let front = header.encode();
            header.crc = checksum_of([&front[BatchHeader::ATTRIBUTES_AT..], real.packed_records()]);
        }
        out.extend_from_slice(&header.encode());
        out.extend_from_slice(real.packed_records());
        true
    }
}

/// The size of a batch (`header`, at the start of `bytes`) as limits count it: a reference counts as its real batch.
pub(super) fn counted_size(header: &BatchHeader, bytes: &[u8]) -> u64 {
    let size = header.size_in_bytes();
    if !is_reference(header) {
        return size as u64;
    }
    let reference = bytes.get(BatchHeader::SIZE..size).and_then(Reference::decode);
    reference.map_or(size as u64, |reference| reference.size.into())
}

/// A set of shared objects. It is compact because eight neighbouring objects share one bit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObjectSet {
    /// The bitmap of objects for each object store folder, keyed by the folder's first object.
    folders: BTreeMap<ObjectId, u128>,
    /// The highest object number added, for each broker and each start of that broker.
    newest: BTreeMap<(NodeId, Uuid), u64>,
}

impl ObjectSet {
    /// Adds an object to the set, along with the neighbours that share its bit.
    pub fn add(&mut self, object: ObjectId) {
        *self.folders.entry(object.first_in_folder()).or_default() |= object.bit();
        self.note_newest(object);
    }

    fn note_newest(&mut self, object: ObjectId) {
        let newest = self.newest.entry((object.node, object.run)).or_default();
        *newest = object.number.max(*newest);
    }

    /// Adds all objects of another set.
    pub fn join(&mut self, other: &Self) {
        for (first, bits) in &other.folders {
            *self.folders.entry(*first).or_default() |= *bits;
        }
        for object in other.newest() {
            self.note_newest(object);
        }
    }

    /// Whether the set contains `object`.
    pub fn has(&self, object: ObjectId) -> bool {
        self.folders.get(&object.first_in_folder()).is_some_and(|bits| *bits & object.bit() != 0)
    }

    /// Whether the set has all objects in the folder of `object`.
    pub fn has_folder_of(&self, object: ObjectId) -> bool {
        self.folders.get(&object.first_in_folder()) == Some(&u128::MAX)
    }

    /// The newest object added for each start of each broker, exactly, without the neighbours sharing its bit.
    pub fn newest(&self) -> impl Iterator<Item = ObjectId> {
        self.newest.iter().map(|(&(node, run), &number)| ObjectId { node, run, number })
    }

    /// Appends 44 bytes for each folder: its first object, and its bits. Before them come the newest objects, in the
    /// same form and without bits, so that they mean nothing to a reader that does not know them.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let folders = self.folders.iter().map(|(first, bits)| (*first, *bits));
        for (object, bits) in self.newest().map(|object| (object, 0)).chain(folders) {
            object.put(out);
            out.put_u128(bits);
        }
    }

    /// Reads the bytes of [`ObjectSet::encode`].
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut needs = Self::default();
        for mut entry in bytes.chunks(44) {
            if entry.len() != 44 {
                return None;
            }
            let object = ObjectId::take(&mut entry);
            match entry.get_u128() {
                0 => needs.note_newest(object),
                bits => *needs.folders.entry(object).or_default() |= bits,
            }
        }
        Some(needs)
    }
}
