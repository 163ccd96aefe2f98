//! How a record names its schema: by a prefix of its key or value, or by a header.
//!
//! Prefix and header have the same form: the byte 0 and an id of 4 bytes, or the byte 1 and a guid of 16. For Protobuf
//! the message indexes follow: their count and each index, as zigzag varints. A single 0 means the first message.

use crate::limits::DEPTH_MAX;
use crate::{Format, SchemaError};

/// The header that names the schema of a record's key.
pub const KEY_HEADER: &str = "__key_schema_id";
/// The header that names the schema of a record's value.
pub const VALUE_HEADER: &str = "__value_schema_id";

/// The name of a schema in a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SchemaId {
    /// The numeric id that the registry gave the schema.
    Id(i32),
    /// The hash of the schema's content.
    Guid([u8; 16]),
}

/// A key or a value with the id of its schema.
#[derive(Clone, Copy, Debug)]
pub struct Frame<'a> {
    pub id: SchemaId,
    /// The bytes after the id.
    rest: &'a [u8],
    /// The whole key or value, if the id came from a header.
    bare: Option<&'a [u8]>,
}

impl<'a> Frame<'a> {
    /// Reads the schema id from the header if there is one, and else from the start of `data`,
    /// which is the record's key or value.
    pub fn read(header: Option<&'a [u8]>, data: &'a [u8]) -> Result<Self, SchemaError> {
        let place = if header.is_some() { "the header with the schema id" } else { "the data" };
        let bytes = header.unwrap_or(data);

        let id_and_rest = match bytes {
            [] => None,
            [0, rest @ ..] => rest
                .split_first_chunk()
                .map(|(id, rest)| (SchemaId::Id(i32::from_be_bytes(*id)), rest)),
            [1, rest @ ..] => {
                rest.split_first_chunk().map(|(id, rest)| (SchemaId::Guid(*id), rest))
            }
            [magic, ..] => {
                return Err(SchemaError::invalid(format!(
                    "unknown magic byte {magic}: {place} was not written by a serializer that uses a schema registry"
                )));
            }
        };

        let (id, rest) = id_and_rest.ok_or_else(|| {
            SchemaError::invalid(format!(
                "{place} has {} bytes, too few for a schema id",
                bytes.len()
            ))
        })?;
        // With the id in a header, `data` has no prefix, and all of it is the payload.
        let bare = if header.is_some() { Some(data) } else { None };
        Ok(Self { id, rest, bare })
    }

    /// As [`Self::read`], for data that need not have a schema. Plain data costs no error message.
    #[inline]
    pub fn find(header: Option<&'a [u8]>, data: &'a [u8]) -> Option<Self> {
        let bytes = header.unwrap_or(data);
        let has_id = matches!((bytes.first(), bytes.len()), (Some(0), 5..) | (Some(1), 17..));
        if has_id { Self::read(header, data).ok() } else { None }
    }

    /// The indexes of the message, which only Protobuf has, and the data without its prefix.
    pub fn payload(&self, format: Format) -> Result<(Vec<i32>, &'a [u8]), SchemaError> {
        let mut rest = self.rest;
        let indexes = match format {
            // A header may leave out the indexes of the first message.
            Format::Protobuf if self.bare.is_some() && rest.is_empty() => vec![0],
            Format::Protobuf => read_indexes(&mut rest).ok_or_else(|| {
                SchemaError::invalid("the message indexes behind the schema id are not valid")
            })?,
            Format::Avro | Format::Json => Vec::new(),
        };
        Ok((indexes, self.bare.unwrap_or(rest)))
    }

    /// The data without its prefix, in a format that has no message indexes.
    pub(crate) fn after_id(&self) -> &'a [u8] {
        self.bare.unwrap_or(self.rest)
    }

    /// Like [`Self::payload`] for Protobuf, but allocates nothing: `step` gets each index, and may refuse it.
    pub(crate) fn follow_indexes(
        &self,
        mut step: impl FnMut(usize) -> Option<()>,
    ) -> Option<&'a [u8]> {
        let mut rest = if self.bare.is_some() && self.rest.is_empty() { &[0] } else { self.rest };
        let mut next = || usize::try_from(read_zigzag(&mut rest)?).ok();
        match next()? {
            0 => step(0)?,
            count => (0..count).try_for_each(|_| step(next()?))?,
        }
        Some(self.bare.unwrap_or(rest))
    }
}

/// Sixteen bytes in the usual form of a UUID.
pub fn show_guid(guid: &[u8; 16]) -> String {
    let hex = format!("{:032x}", u128::from_be_bytes(*guid));
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}

/// Reads a guid, with its hyphens or without.
pub fn read_guid(text: &str) -> Option<[u8; 16]> {
    let hex = text.replace('-', "");
    if hex.len() != 32 {
        return None;
    }
    u128::from_str_radix(&hex, 16).ok().map(u128::to_be_bytes)
}

fn read_indexes(bytes: &mut &[u8]) -> Option<Vec<i32>> {
    let mut next = || i32::try_from(read_zigzag(bytes)?).ok().filter(|number| *number >= 0);
    match usize::try_from(next()?).ok()? {
        0 => Some(vec![0]),
        count @ ..=DEPTH_MAX => (0..count).map(|_| next()).collect(),
        _ => None,
    }
}

/// Appends the prefix of a key or a value. The same bytes are the value of a header.
pub fn write_prefix(id: SchemaId, format: Format, indexes: &[i32], out: &mut Vec<u8>) {
    match id {
        SchemaId::Id(id) => {
            out.push(0);
            out.extend(id.to_be_bytes());
        }
        SchemaId::Guid(guid) => {
            out.push(1);
            out.extend(guid);
        }
    }
    if format == Format::Protobuf {
        let indexes = if indexes == [0] { &[] } else { indexes };
        write_zigzag(indexes.len() as i64, out);
        for index in indexes {
            write_zigzag(i64::from(*index), out);
        }
    }
}

/// Takes a zigzag varint off the front. `None` if it is cut off or has more than 64 bits.
#[inline]
pub(super) fn read_zigzag(bytes: &mut &[u8]) -> Option<i64> {
    let mut number = 0_u64;
    for shift in (0..64).step_by(7) {
        let (&byte, rest) = bytes.split_first()?;
        *bytes = rest;
        if shift == 63 && byte > 1 {
            return None;
        }
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            break;
        }
    }
    Some((number >> 1) as i64 ^ -((number & 1) as i64))
}

pub(super) fn write_zigzag(number: i64, out: &mut Vec<u8>) {
    write_varint(((number << 1) ^ (number >> 63)) as u64, out);
}

pub(super) fn write_varint(mut rest: u64, out: &mut Vec<u8>) {
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_has_the_id_and_only_for_protobuf_the_indexes() {
        let cases: [(Format, &[i32], &[u8]); 3] = [
            (Format::Avro, &[], &[0, 0, 0, 1, 2]),
            (Format::Protobuf, &[0], &[0, 0, 0, 1, 2, 0]),
            (Format::Protobuf, &[1, 64], &[0, 0, 0, 1, 2, 4, 2, 0x80, 1]),
        ];
        for (format, indexes, prefix) in cases {
            let mut data = Vec::new();
            write_prefix(SchemaId::Id(258), format, indexes, &mut data);
            assert_eq!(data, prefix);
            data.push(9);
            let frame = Frame::read(None, &data).unwrap();
            assert_eq!(frame.id, SchemaId::Id(258));
            assert_eq!(frame.payload(format).unwrap(), (indexes.to_vec(), &[9][..]));
        }
    }

    #[test]
    fn a_header_wins_and_leaves_the_data_whole() {
        let mut header = Vec::new();
        write_prefix(SchemaId::Guid([7; 16]), Format::Protobuf, &[2], &mut header);
        let data = [0, 0, 0, 0, 1];
        let frame = Frame::read(Some(&header), &data).unwrap();
        assert_eq!(frame.id, SchemaId::Guid([7; 16]));
        assert_eq!(frame.payload(Format::Protobuf).unwrap(), (vec![2], &data[..]));
    }

    #[test]
    fn broken_prefixes_are_refused() {
        for data in [&[][..], &[0, 0, 0, 1], &[1, 0, 0, 0, 0], b"{\"a\":1}"] {
            assert!(Frame::read(None, data).is_err(), "{data:?}");
        }
        for indexes in
            [&[][..], &[1], &[4, 2], &[2, 1], &[0xfe, 0xff, 0xff, 0xff, 0x0f], &[0xff; 11]]
        {
            let data = [&[0, 0, 0, 0, 1], indexes].concat();
            let frame = Frame::read(None, &data).unwrap();
            assert!(frame.payload(Format::Protobuf).is_err(), "{indexes:?}");
        }
    }
}
