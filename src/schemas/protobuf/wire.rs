//! Protobuf's binary encoding, without a schema: a message is a sequence of numbered values.

use super::tree::{NUMBER_MAX, Scalar};
use super::{Result, invalid};
use crate::framing::write_varint;
use crate::limits::VALUE_DEPTH_MAX;

const GROUP_START: u64 = 3;
const GROUP_END: u64 = 4;

/// A value as the wire has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Raw<'a> {
    Varint(u64),
    Fixed64(u64),
    Bytes(&'a [u8]),
    /// The bytes between a group's start and end tags.
    Group(&'a [u8]),
    Fixed32(u32),
}

impl<'a> Raw<'a> {
    /// The value of a field that is absent.
    pub(super) fn zero(scalar: Scalar) -> Self {
        match scalar {
            Scalar::Double | Scalar::Fixed64 | Scalar::Sfixed64 => Self::Fixed64(0),
            Scalar::Float | Scalar::Fixed32 | Scalar::Sfixed32 => Self::Fixed32(0),
            Scalar::String | Scalar::Bytes => Self::Bytes(&[]),
            _ => Self::Varint(0),
        }
    }

    pub(super) fn int(number: i32) -> Self {
        Self::Varint(i64::from(number) as u64)
    }

    pub(super) fn wire_type(self) -> u64 {
        match self {
            Self::Varint(_) => 0,
            Self::Fixed64(_) => 1,
            Self::Bytes(_) => 2,
            Self::Group(_) => GROUP_START,
            Self::Fixed32(_) => 5,
        }
    }

    /// The bits of a number, or 0.
    pub(super) fn bits(self) -> u64 {
        match self {
            Self::Varint(bits) | Self::Fixed64(bits) => bits,
            Self::Fixed32(bits) => bits.into(),
            Self::Bytes(_) | Self::Group(_) => 0,
        }
    }

    /// The bytes of a string or a message, or none.
    pub(super) fn bytes(self) -> &'a [u8] {
        match self {
            Self::Bytes(bytes) | Self::Group(bytes) => bytes,
            _ => &[],
        }
    }

    pub(super) fn text(self) -> Result<&'a str> {
        str::from_utf8(self.bytes()).or_else(|_| invalid("a string is not UTF-8"))
    }

    /// Appends the value as a field.
    pub(super) fn put(self, number: i32, out: &mut Vec<u8>) {
        let tag = u64::from(number.unsigned_abs()) << 3;
        write_varint(tag | self.wire_type(), out);
        self.put_bare(out);
        if matches!(self, Self::Group(_)) {
            write_varint(tag | GROUP_END, out);
        }
    }

    /// Appends the value without a tag, as packed fields have it.
    pub(super) fn put_bare(self, out: &mut Vec<u8>) {
        match self {
            Self::Varint(bits) => write_varint(bits, out),
            Self::Fixed64(bits) => out.extend(bits.to_le_bytes()),
            Self::Fixed32(bits) => out.extend(bits.to_le_bytes()),
            Self::Group(bytes) => out.extend_from_slice(bytes),
            Self::Bytes(bytes) => {
                write_varint(bytes.len() as u64, out);
                out.extend_from_slice(bytes);
            }
        }
    }
}

/// The bytes of a message that are not read yet.
pub(super) struct Input<'a>(pub(super) &'a [u8]);

impl<'a> Input<'a> {
    /// The next field with its number.
    #[inline]
    pub(super) fn field(&mut self) -> Result<Option<(i32, Raw<'a>)>> {
        if self.0.is_empty() {
            return Ok(None);
        }
        let (number, wire_type) = self.tag()?;
        let value =
            if wire_type == GROUP_START { self.group(number)? } else { self.bare(wire_type)? };
        Ok(Some((number, value)))
    }

    fn little_endian(bytes: &[u8]) -> u64 {
        bytes.iter().rev().fold(0, |bits, byte| (bits << 8) | u64::from(*byte))
    }

    /// A value without a tag.
    #[inline]
    pub(super) fn bare(&mut self, wire_type: u64) -> Result<Raw<'a>> {
        Ok(match wire_type {
            0 => Raw::Varint(self.varint()?),
            1 => Raw::Fixed64(Self::little_endian(self.take(8)?)),
            2 => {
                let length = self.varint()?;
                Raw::Bytes(self.take(length)?)
            }
            5 => Raw::Fixed32(Self::little_endian(self.take(4)?) as u32),
            _ => return invalid(format!("no field can begin with the wire type {wire_type}")),
        })
    }

    #[inline]
    fn tag(&mut self) -> Result<(i32, u64)> {
        let tag = self.varint()?;
        match i32::try_from(tag >> 3) {
            Ok(number @ 1..=NUMBER_MAX) => Ok((number, tag & 7)),
            _ => invalid(format!("no field can have the number {}", tag >> 3)),
        }
    }

    /// Reads the content of the group `number`, whose start tag is consumed, and its end tag.
    fn group(&mut self, number: i32) -> Result<Raw<'a>> {
        let start = self.0;
        // A group has no length, so its end is found by reading over its fields and its nested
        // groups.
        let mut open_groups = vec![number];
        loop {
            // The length of the content, should the next tag end the group.
            let length = start.len() - self.0.len();
            match self.tag()? {
                (_, GROUP_START) if open_groups.len() >= VALUE_DEPTH_MAX => {
                    return invalid(format!("groups are nested more than {VALUE_DEPTH_MAX} deep"));
                }
                (number, GROUP_START) => open_groups.push(number),
                (number, GROUP_END) => {
                    if open_groups.pop() != Some(number) {
                        return invalid(format!(
                            "the group {number} has an end tag but no start tag"
                        ));
                    }
                    if open_groups.is_empty() {
                        return Ok(Raw::Group(&start[..length]));
                    }
                }
                (_, wire_type) => {
                    self.bare(wire_type)?;
                }
            }
        }
    }

    #[inline]
    fn varint(&mut self) -> Result<u64> {
        // Most tags and lengths have one byte.
        if let [byte @ ..0x80, rest @ ..] = self.0 {
            self.0 = rest;
            return Ok(u64::from(*byte));
        }
        self.long_varint()
    }

    fn long_varint(&mut self) -> Result<u64> {
        let mut bits = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.take(1)?[0];
            bits |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(bits);
            }
        }
        invalid("a number has more than 10 bytes")
    }

    #[inline]
    fn take(&mut self, length: u64) -> Result<&'a [u8]> {
        let parts = usize::try_from(length).ok().and_then(|length| self.0.split_at_checked(length));
        let Some((taken, rest)) = parts else { return invalid("the data ends inside a field") };
        self.0 = rest;
        Ok(taken)
    }
}

/// All fields of a message, read at once. Used only for the messages that make up descriptors.
pub(super) struct Fields<'a>(Vec<(i32, Raw<'a>)>);

impl<'a> Fields<'a> {
    pub(super) fn read(bytes: &'a [u8]) -> Result<Self> {
        let mut input = Input(bytes);
        let mut fields = Vec::new();
        while let Some(field) = input.field()? {
            fields.push(field);
        }
        Ok(Self(fields))
    }

    pub(super) fn all(&self, number: i32) -> impl Iterator<Item = Raw<'a>> {
        self.0
            .iter()
            .filter(move |(field_number, _)| *field_number == number)
            .map(|(_, value)| *value)
    }

    pub(super) fn int(&self, number: i32) -> Option<i32> {
        self.all(number).last().map(|value| value.bits() as i32)
    }

    pub(super) fn flag(&self, number: i32) -> bool {
        self.int(number).is_some_and(|value| value != 0)
    }

    pub(super) fn text(&self, number: i32) -> Result<Option<String>> {
        self.all(number).last().map(text).transpose()
    }

    /// The bytes of a singular message field, with all its occurrences concatenated, which merges them.
    pub(super) fn merged(&self, number: i32) -> Vec<u8> {
        self.all(number).flat_map(Raw::bytes).copied().collect()
    }
}

pub(super) fn text(value: Raw<'_>) -> Result<String> {
    value.text().map(str::to_owned)
}
