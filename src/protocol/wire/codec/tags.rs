//! Tagged fields of other versions (KIP-482), kept without decoding.

use std::fmt;

use super::error::EncodeError;
use super::writer::Writer;
use crate::wire::varint::{take_unsigned, write_unsigned};

/// Unknown tagged fields, kept as they came in one piece of memory.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct UnknownTags(Option<Box<RawTags>>);

#[derive(Clone, Default, PartialEq, Eq)]
struct RawTags {
    count: usize,
    /// The tag, size and body of each field, as on the wire.
    bytes: Vec<u8>,
}

impl UnknownTags {
    /// The number of fields.
    pub(crate) fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |raw| raw.count)
    }

    /// Whether there are no fields.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Adds a field. Fields are written in the order of these calls, which must be ascending.
    pub fn push(&mut self, tag: u32, body: &[u8]) {
        let raw = self.0.get_or_insert_default();
        raw.count += 1;
        write_unsigned(&mut raw.bytes, tag.into());
        write_unsigned(&mut raw.bytes, body.len() as u64);
        raw.bytes.extend_from_slice(body);
    }

    /// The body of the field with this number.
    pub fn get(&self, tag: u32) -> Option<&[u8]> {
        self.iter().find(|(number, _)| *number == tag).map(|(_, body)| body)
    }

    /// The tag and body of each field, in order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u32, &[u8])> {
        let mut rest = self.0.as_ref().map_or(&[][..], |raw| &raw.bytes[..]);
        std::iter::from_fn(move || {
            let tag = take_unsigned(&mut rest)?;
            let size = take_unsigned(&mut rest)?;
            Some((tag as u32, rest.split_off(..size as usize)?))
        })
    }

    /// Writes the fields whose tags are in `from..to`. A field of the struct itself has the tag `to`,
    /// and comes next.
    ///
    /// Fails if the tags are not ascending, or if one of them is `to`.
    pub(crate) fn write(&self, writer: &mut Writer, from: u32, to: u32) -> Result<(), EncodeError> {
        if self.is_empty() {
            return Ok(());
        }

        let mut last = None;
        for (tag, body) in self.iter() {
            if last.is_some_and(|last| last >= tag) || tag == to {
                return Err(EncodeError::Tags);
            }
            last = Some(tag);
            if tag >= from && tag < to {
                writer.uvarint(tag);
                writer.uvarint(body.len() as u32);
                writer.put(body);
            }
        }
        Ok(())
    }
}

impl fmt::Debug for UnknownTags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}
