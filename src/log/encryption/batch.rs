//! The stored form of an encrypted batch.
//!
//! ```text
//! 0         61       65      77
//! ├ header ─┼ key id ┼ nonce ┼ records ┬ attributes ┬ crc ┼ tag ┤
//!   readable                  ╰─ encrypted ──────────────╯
//! ```
//!
//! The header is that of the plain batch, with the length and the crc of the stored bytes. So a log finds, checks and
//! removes batches without a key. The plain batch's own attributes and crc are encrypted with the records, because the
//! crc would tell whether a guess of them is right.
//!
//! The codec in the stored attributes is 7, which Kafka does not have: a program that does not know this form refuses
//! the batch instead of taking the encrypted bytes for records.
//!
//! The records of a control batch stay readable, because a log must know the ends of transactions without a key. They
//! are authenticated like the header.

use ring::aead::{Aad, NONCE_LEN, Nonce};

use super::data_key::DataKey;
use vltava_protocol::random;
use vltava_protocol::wire::records::{Batch, BatchHeader, checksum};

/// The codec of an encrypted batch. It also masks the codec in the attributes.
const CODEC: i16 = 0x07;
const TAG_BYTES: usize = 16;
const NONCE_AT: usize = BatchHeader::SIZE + 4;
const RECORDS_AT: usize = NONCE_AT + NONCE_LEN;
/// The size of the plain batch's attributes and crc, which are encrypted with the records.
const TRAILER_BYTES: usize = 6;

/// The number of bytes that encryption adds to a batch.
pub const OVERHEAD: usize = RECORDS_AT - BatchHeader::SIZE + TRAILER_BYTES + TAG_BYTES;

pub const fn is_encrypted(header: &BatchHeader) -> bool {
    header.attributes & CODEC == CODEC
}

/// The number of the data key of an encrypted batch, given at least its first 65 bytes.
pub(crate) fn key_id(bytes: &[u8]) -> Option<u32> {
    Some(u32::from_be_bytes(bytes.get(BatchHeader::SIZE..NONCE_AT)?.try_into().ok()?))
}

/// The nonces of one write: consecutive values from a random start. The range is so large that two writes never
/// overlap.
#[derive(Debug)]
pub struct Nonces(u128);

impl Nonces {
    /// Nonces for a write.
    pub fn random() -> Self {
        Self(u128::from_be_bytes(random::entropy()))
    }

    fn next(&mut self) -> [u8; NONCE_LEN] {
        self.0 = self.0.wrapping_add(1);
        let mut nonce = [0; NONCE_LEN];
        nonce.copy_from_slice(&self.0.to_be_bytes()[16 - NONCE_LEN..]);
        nonce
    }
}

/// The associated data of a stored batch: its unencrypted bytes, without the stored crc.
fn authenticated(readable: &[u8]) -> Vec<u8> {
    let mut bytes = readable.to_vec();
    bytes[BatchHeader::CRC_AT..BatchHeader::ATTRIBUTES_AT].fill(0);
    bytes
}

impl DataKey {
    /// Appends the encrypted form of a batch to `out`, in the layout that the file's header shows.
    /// `plain` is the batch's header, and `records` are the bytes after it, compressed or not.
    /// Returns the header of the encrypted batch.
    pub fn encrypt(
        &self,
        plain: &BatchHeader,
        records: &[u8],
        nonces: &mut Nonces,
        out: &mut Vec<u8>,
    ) -> BatchHeader {
        let mut stored = BatchHeader {
            batch_length: plain.batch_length.wrapping_add(OVERHEAD as i32),
            // All bits of the codec are set: 7 marks the batch as encrypted.
            attributes: plain.attributes | CODEC,
            ..*plain
        };

        // Lay the batch out in its plain form. The records of a control batch stay readable.
        let batch_start = out.len();
        let nonce = nonces.next();
        out.reserve(BatchHeader::SIZE + records.len() + OVERHEAD);
        out.extend_from_slice(&stored.encode());
        out.extend_from_slice(&self.id().to_be_bytes());
        out.extend_from_slice(&nonce);
        let mut secret_start = out.len();
        out.extend_from_slice(records);
        if plain.is_control() {
            secret_start = out.len();
        }
        out.extend_from_slice(&plain.attributes.to_be_bytes());
        out.extend_from_slice(&plain.crc.to_be_bytes());

        // Encrypt the secret part in place, and authenticate the readable part with it.
        let (readable, secret) = out.split_at_mut(secret_start);
        let aad = Aad::from(authenticated(&readable[batch_start..]));
        let nonce = Nonce::assume_unique_for_key(nonce);
        let tag = self.cipher.seal_in_place_separate_tag(nonce, aad, secret);
        out.extend_from_slice(tag.expect("a batch is far below the cipher's limit").as_ref());

        // The stored crc covers the encrypted bytes, so it is filled in last.
        stored.crc = checksum(&out[batch_start + BatchHeader::ATTRIBUTES_AT..]);
        out[batch_start + BatchHeader::CRC_AT..batch_start + BatchHeader::ATTRIBUTES_AT]
            .copy_from_slice(&stored.crc.to_be_bytes());
        stored
    }

    /// Appends the plain form of an encrypted batch to `out`. Returns `false`, and leaves `out`
    /// unchanged, if the batch fails authentication with this key.
    #[must_use]
    pub fn decrypt(&self, stored: &Batch<'_>, out: &mut Vec<u8>) -> bool {
        let header = stored.header();
        let bytes = stored.bytes();
        if bytes.len() < BatchHeader::SIZE + OVERHEAD {
            return false;
        }

        // In a control batch the records are readable, and only the trailer is encrypted. The
        // trailer follows the records, and has the plain batch's attributes (2 bytes) and crc (4
        // bytes).
        let secret_start =
            if header.is_control() { bytes.len() - TAG_BYTES - TRAILER_BYTES } else { RECORDS_AT };
        let (readable, secret) = bytes.split_at(secret_start);
        let mut nonce = [0; NONCE_LEN];
        nonce.copy_from_slice(&readable[NONCE_AT..RECORDS_AT]);

        // Leave room for the header, which needs the trailer, and decrypt the rest in place.
        let batch_start = out.len();
        out.reserve(bytes.len());
        out.extend_from_slice(&[0; BatchHeader::SIZE]);
        out.extend_from_slice(&readable[RECORDS_AT..]);
        let secret_start_in_out = out.len();
        out.extend_from_slice(secret);
        let nonce = Nonce::assume_unique_for_key(nonce);
        let aad = Aad::from(authenticated(readable));
        if self.cipher.open_in_place(nonce, aad, &mut out[secret_start_in_out..]).is_err() {
            out.truncate(batch_start);
            return false;
        }

        // Cut off the tag and the trailer, and restore the plain header from the trailer.
        out.truncate(out.len() - TAG_BYTES);
        let end = out.len() - TRAILER_BYTES;
        let trailer = &out[end..];
        let plain = BatchHeader {
            batch_length: header.batch_length - OVERHEAD as i32,
            attributes: i16::from_be_bytes([trailer[0], trailer[1]]),
            crc: u32::from_be_bytes([trailer[2], trailer[3], trailer[4], trailer[5]]),
            ..*header
        };
        out.truncate(end);
        out[batch_start..batch_start + BatchHeader::SIZE].copy_from_slice(&plain.encode());
        true
    }
}

/// The plain form of an encrypted control batch, apart from its crc. This needs no key, and authenticates nothing.
pub fn control_batch(stored: &Batch<'_>) -> Option<Vec<u8>> {
    let header = stored.header();
    let bytes = stored.bytes();
    let end = bytes.len().checked_sub(TAG_BYTES + TRAILER_BYTES)?;
    if !header.is_control() {
        return None;
    }

    let records = bytes.get(RECORDS_AT..end)?;
    let plain = BatchHeader {
        batch_length: header.batch_length - OVERHEAD as i32,
        attributes: header.attributes & !CODEC,
        ..*header
    };
    Some([&plain.encode(), records].concat())
}
