//! A string that shares the memory of its message.
//!
//! Use it for values that only live as long as their request. A `Text` keeps the whole frame in memory, so longer-lived
//! values should be a `String`.

use std::borrow::Cow;
use std::fmt;
use std::ops::Deref;

use bytes::Bytes;
use serde_json::Value;

use super::STRING_BYTES_MAX;
use super::error::{DecodeError, EncodeError};
use super::reader::Reader;
use super::values::{Wire, write_text};
use super::writer::Writer;

/// A string in a message's memory. It is always valid UTF-8, because invalid bytes are replaced when it is read.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Text(Bytes);

impl Text {
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).expect("a Text is always valid UTF-8")
    }
}

impl Deref for Text {
    type Target = str;

    fn deref(&self) -> &str {
        self.as_str()
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_str().fmt(f)
    }
}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        Self(Bytes::copy_from_slice(text.as_bytes()))
    }
}

impl From<String> for Text {
    fn from(text: String) -> Self {
        Self(text.into())
    }
}

impl Wire for Text {
    const NULL_IS_A_LENGTH: bool = true;

    fn read(reader: &mut Reader, version: i16) -> Result<Self, DecodeError> {
        Self::read_nullable(reader, version)?.ok_or(DecodeError::Null)
    }

    fn write(&self, writer: &mut Writer, _version: i16) -> Result<(), EncodeError> {
        write_text(&self.0, writer)
    }

    fn json(&self, _version: i16) -> Value {
        Value::from(self.as_str())
    }

    fn read_nullable(reader: &mut Reader, _version: i16) -> Result<Option<Self>, DecodeError> {
        let Some(size) = reader.string_size()? else { return Ok(None) };
        let bytes = reader.bytes(size)?;
        let repaired = match replace_invalid_utf8(&bytes)? {
            Cow::Borrowed(_) => None,
            Cow::Owned(text) => Some(text.into()),
        };
        Ok(Some(Self(repaired.unwrap_or(bytes))))
    }

    fn write_null(writer: &mut Writer) {
        String::write_null(writer);
    }
}

/// The string in `bytes`, with U+FFFD in place of invalid UTF-8.
///
/// # Errors
/// The replacement has made the string too long. It could be read, but never written again.
pub fn replace_invalid_utf8(bytes: &[u8]) -> Result<Cow<'_, str>, DecodeError> {
    if let Ok(whole) = std::str::from_utf8(bytes) {
        return Ok(Cow::Borrowed(whole));
    }
    let repaired = String::from_utf8_lossy(bytes);
    if repaired.len() > STRING_BYTES_MAX {
        return Err(DecodeError::StringLength(i32::try_from(repaired.len()).unwrap_or(i32::MAX)));
    }
    Ok(repaired)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each invalid byte becomes three bytes, so a key with such a name could not be written.
    #[test]
    fn a_text_too_long_to_be_written_is_not_read() {
        let read = |len: usize| {
            let bytes = [&(len as u16).to_be_bytes()[..], &vec![0xff; len]].concat();
            let reader = || Reader::new(Bytes::copy_from_slice(&bytes));
            let text = Text::read(&mut reader(), 0).map(|text| text.to_string());
            assert_eq!(text, String::read(&mut reader(), 0), "{len}");
            text
        };
        let longest = read(STRING_BYTES_MAX / 3).unwrap();
        assert_eq!(longest.write(&mut Writer::new(), 0), Ok(()));
        assert_eq!(read(11_000), Err(DecodeError::StringLength(33_000)));
    }

    /// A `Text` and a `String` read the same bytes alike.
    #[test]
    fn a_text_is_read_like_a_string() {
        for bytes in
            [&b"\0\x03abc"[..], b"\0\x02\xff\xc3", b"\0\0", b"\xff\xff", b"\0\x05abc", b"\0"]
        {
            let reader = || Reader::new(Bytes::copy_from_slice(bytes));
            let text = Text::read_nullable(&mut reader(), 0);
            let string = String::read_nullable(&mut reader(), 0);
            assert_eq!(text.map(|text| text.map(|text| text.to_string())), string, "{bytes:?}");
        }
    }
}
