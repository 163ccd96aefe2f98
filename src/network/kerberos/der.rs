//! The values of Kerberos: numbers, flags, texts and times, within the elements that [`vltava_protocol::der`] reads and
//! writes.
//!
//! Reading borrows from the message and allocates only strings. A [`Reader`] goes one level deep, so untrusted nested
//! values cannot cause recursion.

use vltava_protocol::der::{
    self, BIT_STRING, Element, GENERAL_STRING, GENERALIZED_TIME, INTEGER, OCTET_STRING, SEQUENCE,
};
use vltava_protocol::types::Millis;

/// The bytes are not a valid encoding of the expected value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Malformed;

pub(super) type Result<T> = std::result::Result<T, Malformed>;

/// Reads values one after the other.
#[derive(Clone, Debug)]
pub(super) struct Reader<'a>(der::Reader<'a>);

impl<'a> Reader<'a> {
    pub(super) const fn new(bytes: &'a [u8]) -> Self {
        Self(der::Reader::new(bytes))
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.rest().is_empty()
    }

    /// All bytes that are left.
    pub(super) const fn rest(&self) -> &'a [u8] {
        self.0.rest()
    }

    /// The next element, which must have this tag.
    fn element(&mut self, tag: u8) -> Result<Element<'a>> {
        self.0.read(tag).ok_or(Malformed)
    }

    /// Reads the next value if it has this tag.
    pub(super) fn optional(&mut self, tag: u8) -> Result<Option<Self>> {
        if self.rest().first() == Some(&tag) { self.value(tag).map(Some) } else { Ok(None) }
    }

    /// The next value, which must have this tag.
    pub(super) fn value(&mut self, tag: u8) -> Result<Self> {
        self.element(tag).map(|element| Self(element.inside()))
    }

    /// The next value with its tag and length.
    pub(super) fn whole(&mut self) -> Result<&'a [u8]> {
        self.0.next().map(|element| element.whole).ok_or(Malformed)
    }

    /// The content of the field with this number.
    pub(super) fn field(&mut self, number: u8) -> Result<Self> {
        self.value(der::field(number))
    }

    /// The content of the field with this number, if it is there.
    pub(super) fn optional_field(&mut self, number: u8) -> Result<Option<Self>> {
        self.optional(der::field(number))
    }

    pub(super) fn sequence(&mut self) -> Result<Self> {
        self.value(SEQUENCE)
    }

    pub(super) fn integer(&mut self) -> Result<i64> {
        let digits = self.element(INTEGER)?.content;
        let first = *digits.first().ok_or(Malformed)?;
        if digits.len() > 8 {
            return Err(Malformed);
        }
        let sign = if first & 0x80 == 0 { 0 } else { -1 };
        Ok(digits.iter().fold(sign, |number, digit| (number << 8) | i64::from(*digit)))
    }

    pub(super) fn octets(&mut self) -> Result<&'a [u8]> {
        self.element(OCTET_STRING).map(|element| element.content)
    }

    /// The first 32 flags. The first flag of the standard is the highest bit.
    pub(super) fn flags(&mut self) -> Result<u32> {
        let content = self.element(BIT_STRING)?.content;
        let (_unused, bits) = content.split_first().ok_or(Malformed)?;
        let bits = bits.iter().copied().chain(std::iter::repeat(0)).take(4);
        Ok(bits.fold(0, |flags, byte| (flags << 8) | u32::from(byte)))
    }

    pub(super) fn text(&mut self) -> Result<String> {
        let text = self.element(GENERAL_STRING)?.content;
        // No lossy conversion: two different names must never become equal.
        std::str::from_utf8(text).map(str::to_owned).map_err(|_| Malformed)
    }

    pub(super) fn time(&mut self) -> Result<Millis> {
        let element = self.element(GENERALIZED_TIME)?;
        der::time::read(&element).map(|seconds| seconds * 1000).ok_or(Malformed)
    }
}

/// A value with its tag and length.
pub(super) fn value(tag: u8, content: &[u8]) -> Vec<u8> {
    der::element(tag, &[content])
}

pub(super) fn field(number: u8, content: &[u8]) -> Vec<u8> {
    value(der::field(number), content)
}

pub(super) fn sequence(parts: &[Vec<u8>]) -> Vec<u8> {
    value(SEQUENCE, &parts.concat())
}

pub(super) fn integer(number: i64) -> Vec<u8> {
    let digits = number.to_be_bytes();
    // Minimal DER integer: drops a leading 0x00 or 0xff byte that only repeats the sign of the next byte.
    let extra = digits
        .windows(2)
        .take_while(|pair| matches!((pair[0], pair[1] & 0x80), (0, 0) | (0xff, 0x80)))
        .count();
    value(INTEGER, &digits[extra..])
}

pub(super) fn octets(bytes: &[u8]) -> Vec<u8> {
    value(OCTET_STRING, bytes)
}

pub(super) fn flags(flags: u32) -> Vec<u8> {
    let [a, b, c, d] = flags.to_be_bytes();
    value(BIT_STRING, &[0, a, b, c, d])
}

pub(super) fn text(text: &str) -> Vec<u8> {
    value(GENERAL_STRING, text.as_bytes())
}

pub(super) fn time(time_ms: Millis) -> Vec<u8> {
    der::time::write(time_ms.div_euclid(1000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_round_trip() {
        for number in [0, 1, -1, 127, 128, -128, -129, 255, 256, 0xffff_ffff, i64::MAX, i64::MIN] {
            assert_eq!(Reader::new(&integer(number)).integer(), Ok(number), "{number}");
        }
        assert_eq!(integer(128), [2, 2, 0, 128]);
        assert_eq!(integer(-128), [2, 1, 128]);
    }

    #[test]
    fn a_truncated_value_is_not_treated_as_absent() {
        let bytes = field(1, &integer(7));
        let mut reader = Reader::new(&bytes[..bytes.len() - 1]);
        assert!(matches!(reader.optional_field(0), Ok(None)));
        assert!(matches!(reader.optional_field(1), Err(Malformed)));
    }
}
