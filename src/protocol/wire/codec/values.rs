//! The encoding of single values: numbers, strings, bytes, arrays, and nullable values. `wire::message` composes
//! messages from these.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::Value;
use smallvec::SmallVec;

use super::STRING_BYTES_MAX;
use super::error::{DecodeError, EncodeError};
use super::reader::Reader;
use super::text::replace_invalid_utf8;
use super::writer::Writer;
use crate::types::Uuid;

/// A value that can be encoded. `version` is the message's version; the reader and the writer know whether it is
/// flexible.
pub trait Wire: Sized {
    /// Reads a value.
    fn read(reader: &mut Reader, version: i16) -> Result<Self, DecodeError>;

    /// Writes the value.
    fn write(&self, writer: &mut Writer, version: i16) -> Result<(), EncodeError>;

    /// The value as Kafka's JSON converters print it.
    fn json(&self, version: i16) -> Value;

    /// The throttle time in a response, in ms; none if the response has no such field.
    fn throttle_time_ms(&mut self) -> Option<&mut i32> {
        None
    }

    /// Whether null is encoded as a special length. Otherwise, as with structs, a byte before the value tells whether
    /// it is null.
    const NULL_IS_A_LENGTH: bool = false;

    /// Reads a nullable value.
    fn read_nullable(reader: &mut Reader, version: i16) -> Result<Option<Self>, DecodeError> {
        if reader.i8()? < 0 { Ok(None) } else { Self::read(reader, version).map(Some) }
    }

    fn write_null(writer: &mut Writer) {
        writer.i8(-1);
    }

    /// Reads the value of a tagged field.
    fn read_tagged(reader: &mut Reader, version: i16) -> Result<Self, DecodeError> {
        Self::read(reader, version)
    }

    /// Writes the value of a tagged field.
    fn write_tagged(&self, writer: &mut Writer, version: i16) -> Result<(), EncodeError> {
        self.write(writer, version)
    }
}

macro_rules! number {
    ($($type:ty)*) => {$(
        impl Wire for $type {
            #[inline]
            fn read(reader: &mut Reader, _version: i16) -> Result<Self, DecodeError> {
                reader.array().map(Self::from_be_bytes)
            }

            #[inline]
            fn write(&self, writer: &mut Writer, _version: i16) -> Result<(), EncodeError> {
                writer.put(&self.to_be_bytes());
                Ok(())
            }

            fn json(&self, _version: i16) -> Value {
                Value::from(*self)
            }
        }
    )*};
}

number!(i8 i16 u16 i32 u32 i64 f64);

impl Wire for bool {
    #[inline]
    fn read(reader: &mut Reader, _version: i16) -> Result<Self, DecodeError> {
        Ok(reader.i8()? != 0)
    }

    #[inline]
    fn write(&self, writer: &mut Writer, _version: i16) -> Result<(), EncodeError> {
        writer.i8(i8::from(*self));
        Ok(())
    }

    fn json(&self, _version: i16) -> Value {
        Value::from(*self)
    }
}

impl Wire for Uuid {
    #[inline]
    fn read(reader: &mut Reader, _version: i16) -> Result<Self, DecodeError> {
        reader.array().map(Self::from_bytes)
    }

    #[inline]
    fn write(&self, writer: &mut Writer, _version: i16) -> Result<(), EncodeError> {
        writer.put(self.as_bytes());
        Ok(())
    }

    fn json(&self, _version: i16) -> Value {
        Value::from(self.to_string())
    }
}

impl Wire for String {
    const NULL_IS_A_LENGTH: bool = true;

    fn read(reader: &mut Reader, version: i16) -> Result<Self, DecodeError> {
        Self::read_nullable(reader, version)?.ok_or(DecodeError::Null)
    }

    fn write(&self, writer: &mut Writer, _version: i16) -> Result<(), EncodeError> {
        write_text(self.as_bytes(), writer)
    }

    fn json(&self, _version: i16) -> Value {
        Value::from(self.as_str())
    }

    fn read_nullable(reader: &mut Reader, _version: i16) -> Result<Option<Self>, DecodeError> {
        let Some(size) = reader.string_size()? else { return Ok(None) };
        Ok(Some(replace_invalid_utf8(reader.slice(size)?)?.into_owned()))
    }

    fn write_null(writer: &mut Writer) {
        if writer.is_flexible() {
            writer.uvarint(0);
        } else {
            writer.i16(-1);
        }
    }
}

/// Writes a string, given as its UTF-8, with its length before it.
pub(super) fn write_text(text: &[u8], writer: &mut Writer) -> Result<(), EncodeError> {
    if text.len() > STRING_BYTES_MAX {
        return Err(EncodeError::StringLength(text.len()));
    }
    if writer.is_flexible() {
        writer.uvarint(text.len() as u32 + 1);
    } else {
        writer.i16(text.len() as i16);
    }
    writer.put(text);
    Ok(())
}

impl Wire for Bytes {
    const NULL_IS_A_LENGTH: bool = true;

    fn read(reader: &mut Reader, version: i16) -> Result<Self, DecodeError> {
        Self::read_nullable(reader, version)?.ok_or(DecodeError::Null)
    }

    fn write(&self, writer: &mut Writer, _version: i16) -> Result<(), EncodeError> {
        writer.length(Some(self.len()))?;
        writer.put(self);
        Ok(())
    }

    fn json(&self, _version: i16) -> Value {
        Value::from(STANDARD.encode(self))
    }

    fn read_nullable(reader: &mut Reader, _version: i16) -> Result<Option<Self>, DecodeError> {
        let Ok(size) = usize::try_from(reader.length()?) else { return Ok(None) };
        reader.bytes(size).map(Some)
    }

    fn write_null(writer: &mut Writer) {
        writer.length(None).expect("null is not too long");
    }
}

/// The number of elements of an array; none for null. Every element takes at least one byte, so a count beyond the
/// remaining bytes is refused.
#[inline]
pub(super) fn read_count(reader: &mut Reader) -> Result<Option<usize>, DecodeError> {
    let Ok(count) = usize::try_from(reader.length()?) else { return Ok(None) };
    if count > reader.remaining() { Err(DecodeError::Truncated) } else { Ok(Some(count)) }
}

/// The least memory charged for an element, since a four-byte number in a request may cause a whole struct in the
/// response.
const ELEMENT_BYTES_MIN: usize = 64;

/// Reads the elements of an array. Reserves no more memory than the remaining bytes could fill, however small the
/// elements are on the wire.
#[inline]
pub(super) fn read_items<T: Wire>(
    reader: &mut Reader,
    version: i16,
    count: usize,
) -> Result<Vec<T>, DecodeError> {
    reader.take_room(count, size_of::<T>().max(ELEMENT_BYTES_MIN))?;
    let capacity = count.min(reader.remaining() / size_of::<T>().max(1) + 1);
    let mut elements = Vec::with_capacity(capacity);
    for _ in 0..count {
        elements.push(T::read(reader, version)?);
    }
    Ok(elements)
}

impl<T: Wire> Wire for Vec<T> {
    const NULL_IS_A_LENGTH: bool = true;

    fn read(reader: &mut Reader, version: i16) -> Result<Self, DecodeError> {
        Self::read_nullable(reader, version)?.ok_or(DecodeError::Null)
    }

    fn write(&self, writer: &mut Writer, version: i16) -> Result<(), EncodeError> {
        writer.length(Some(self.len()))?;
        self.iter().try_for_each(|item| item.write(writer, version))
    }

    fn json(&self, version: i16) -> Value {
        self.iter().map(|item| item.json(version)).collect()
    }

    fn read_nullable(reader: &mut Reader, version: i16) -> Result<Option<Self>, DecodeError> {
        read_count(reader)?.map(|count| read_items(reader, version, count)).transpose()
    }

    fn write_null(writer: &mut Writer) {
        writer.length(None).expect("null is not too long");
    }
}

/// An array that usually has one element, which is stored without an allocation: fast producers send one batch of one
/// partition at a time.
impl<T: Wire> Wire for SmallVec<[T; 1]> {
    const NULL_IS_A_LENGTH: bool = true;

    fn read(reader: &mut Reader, version: i16) -> Result<Self, DecodeError> {
        Self::read_nullable(reader, version)?.ok_or(DecodeError::Null)
    }

    fn write(&self, writer: &mut Writer, version: i16) -> Result<(), EncodeError> {
        writer.length(Some(self.len()))?;
        self.iter().try_for_each(|item| item.write(writer, version))
    }

    fn json(&self, version: i16) -> Value {
        self.iter().map(|item| item.json(version)).collect()
    }

    fn read_nullable(reader: &mut Reader, version: i16) -> Result<Option<Self>, DecodeError> {
        match read_count(reader)? {
            None => Ok(None),
            Some(1) => Ok(Some(Self::from([T::read(reader, version)?]))),
            Some(count) => Ok(Some(read_items(reader, version, count)?.into())),
        }
    }

    fn write_null(writer: &mut Writer) {
        Vec::<T>::write_null(writer);
    }
}

impl<T: Wire> Wire for Option<T> {
    fn read(reader: &mut Reader, version: i16) -> Result<Self, DecodeError> {
        T::read_nullable(reader, version)
    }

    fn write(&self, writer: &mut Writer, version: i16) -> Result<(), EncodeError> {
        let Some(value) = self else {
            T::write_null(writer);
            return Ok(());
        };
        if !T::NULL_IS_A_LENGTH {
            writer.i8(1);
        }
        value.write(writer, version)
    }

    fn json(&self, version: i16) -> Value {
        self.as_ref().map_or(Value::Null, |value| value.json(version))
    }

    /// A nullable struct in a tagged field begins with a varint that is 0 for null (KIP-893). Other structs use −1.
    fn read_tagged(reader: &mut Reader, version: i16) -> Result<Self, DecodeError> {
        if T::NULL_IS_A_LENGTH {
            Self::read(reader, version)
        } else if reader.uvarint()? as i32 <= 0 {
            Ok(None)
        } else {
            T::read(reader, version).map(Some)
        }
    }

    fn write_tagged(&self, writer: &mut Writer, version: i16) -> Result<(), EncodeError> {
        match self {
            Some(value) if !T::NULL_IS_A_LENGTH => {
                writer.uvarint(1);
                value.write(writer, version)
            }
            None if !T::NULL_IS_A_LENGTH => {
                writer.uvarint(0);
                Ok(())
            }
            _ => self.write(writer, version),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A reader of the bytes that `write` makes, in flexible or other form.
    fn written(flexible: bool, write: impl Fn(&mut Writer)) -> Reader {
        let mut writer = Writer::new();
        writer.set_flexible(flexible);
        write(&mut writer);
        let mut reader = Reader::new(writer.freeze());
        reader.set_flexible(flexible);
        reader
    }

    #[test]
    fn small_arrays_have_the_form_of_all_arrays() {
        type Small = SmallVec<[i32; 1]>;
        for count in 0..5_i32 {
            let many: Vec<i32> = (0..count).collect();
            let small: Small = many.iter().copied().collect();
            assert_eq!(small.json(0), many.json(0));
            for flexible in [false, true] {
                let mut bytes = written(flexible, |writer| small.write(writer, 0).unwrap());
                assert_eq!(Vec::read(&mut bytes.clone(), 0), Ok(many.clone()));
                assert_eq!(Small::read(&mut bytes, 0), Ok(small.clone()));
                assert_eq!(bytes.remaining(), 0);
            }
        }
        for flexible in [false, true] {
            let mut null = written(flexible, Small::write_null);
            assert_eq!(Small::read_nullable(&mut null, 0), Ok(None));
        }
    }

    #[test]
    fn small_arrays_reserve_no_more_than_the_bytes_that_are_there() {
        type Small = SmallVec<[i32; 1]>;
        let mut reader = Reader::new(vec![0x7f, 0xff, 0xff, 0xff, 0, 0, 0, 1, 0].into());
        assert_eq!(Small::read(&mut reader, 0), Err(DecodeError::Truncated));
        let mut reader = Reader::new([&[0, 0, 0, 60][..], &[0; 60]].concat().into());
        assert_eq!(Small::read(&mut reader, 0), Err(DecodeError::Truncated));
    }

    #[test]
    fn numbers_are_charged_for_the_memory_of_their_responses() {
        let read = |count: u32| {
            let bytes = [&count.to_be_bytes()[..], &vec![0; 4 * count as usize]].concat();
            Vec::<i32>::read(&mut Reader::within(bytes.into(), 64 << 20), 0).map(|read| read.len())
        };
        assert_eq!(read(1_000_000), Ok(1_000_000));
        assert_eq!(read(2_000_000), Err(DecodeError::Room));
    }
}
