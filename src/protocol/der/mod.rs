//! Reads and writes DER (ITU-T X.690), the encoding of certificates, of keys, and of Kerberos. Reading is in place.
//!
//! A malformed element ends the reader's iteration. Nothing recurses, or allocates by an unchecked length.

pub mod time;

/// The tag of ASN.1's `BOOLEAN`.
pub const BOOLEAN: u8 = 0x01;
/// The tag of ASN.1's `INTEGER`.
pub const INTEGER: u8 = 0x02;
/// The tag of ASN.1's `BIT STRING`.
pub const BIT_STRING: u8 = 0x03;
/// The tag of ASN.1's `OCTET STRING`.
pub const OCTET_STRING: u8 = 0x04;
/// The tag of ASN.1's `OBJECT IDENTIFIER`.
pub const OBJECT_ID: u8 = 0x06;
/// The tag of ASN.1's `UTF8 STRING`.
pub const UTF8_STRING: u8 = 0x0c;
/// The tag of ASN.1's `PRINTABLE STRING`.
pub const PRINTABLE_STRING: u8 = 0x13;
/// The tag of ASN.1's `T61 STRING`.
pub const T61_STRING: u8 = 0x14;
/// The tag of ASN.1's `IA5 STRING`.
pub const IA5_STRING: u8 = 0x16;
/// The tag of ASN.1's `UTC TIME`.
pub const UTC_TIME: u8 = 0x17;
/// The tag of ASN.1's `GENERALIZED TIME`.
pub const GENERALIZED_TIME: u8 = 0x18;
/// The tag of ASN.1's `GENERAL STRING`.
pub const GENERAL_STRING: u8 = 0x1b;
/// The tag of ASN.1's `BMP STRING`.
pub const BMP_STRING: u8 = 0x1e;
/// The tag of ASN.1's `SEQUENCE`.
pub const SEQUENCE: u8 = 0x30;
/// The tag of ASN.1's `SET`.
pub const SET: u8 = 0x31;

/// The bit in the tag of an element that consists of others.
const CONSTRUCTED: u8 = 0x20;

/// The tag of the context-specific, constructed field with this number.
pub const fn field(number: u8) -> u8 {
    0xa0 | number
}

/// The tag of the `APPLICATION` type with this number.
pub const fn application(number: u8) -> u8 {
    0x60 | number
}

/// An element: its tag, its content, and all its bytes.
#[derive(Clone, Copy, Debug)]
pub struct Element<'a> {
    /// The element's first byte, which gives its type.
    pub tag: u8,
    /// The bytes behind the tag and the length.
    pub content: &'a [u8],
    /// The tag, the length and the content.
    pub whole: &'a [u8],
}

impl<'a> Element<'a> {
    /// The elements within this one.
    pub fn inside(&self) -> Reader<'a> {
        Reader(self.content)
    }

    /// Returns the elements within this one, or `None` if any is damaged. A [`Reader`] would mistake
    /// the damage for the end.
    pub fn parts(&self) -> Option<Vec<Self>> {
        let mut reader = self.inside();
        let parts = reader.by_ref().collect();
        reader.rest().is_empty().then_some(parts)
    }

    /// The content as a small non-negative integer.
    pub fn number(&self) -> Option<u32> {
        let digits = significant(self.content);
        let is_negative = self.content.first().is_none_or(|first| *first >= 0x80);
        if is_negative || digits.len() > 4 {
            return None;
        }
        Some(digits.iter().fold(0, |sum, byte| sum << 8 | u32::from(*byte)))
    }

    /// The bytes of a bit string that has only whole bytes.
    pub fn bits(&self) -> Option<&'a [u8]> {
        self.content.strip_prefix(&[0])
    }
}

/// Strips a number's leading zeros, for comparisons.
pub fn significant(number: &[u8]) -> &[u8] {
    let zeros = number.iter().take_while(|byte| **byte == 0).count();
    &number[zeros..]
}

/// The elements of some bytes, one after the other.
#[derive(Clone, Debug)]
pub struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    /// A reader of the elements in `bytes`.
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// The bytes that are not read yet.
    pub const fn rest(&self) -> &'a [u8] {
        self.0
    }

    /// The next element if it has this tag. Otherwise the reader stays where it is.
    pub fn read(&mut self, tag: u8) -> Option<Element<'a>> {
        if self.0.first() == Some(&tag) { self.next() } else { None }
    }
}

impl<'a> Iterator for Reader<'a> {
    type Item = Element<'a>;

    fn next(&mut self) -> Option<Element<'a>> {
        let (&tag, rest) = self.0.split_first()?;
        let (&first, rest) = rest.split_first()?;

        // A length below 128 is one byte. Otherwise that byte counts the bytes of the length.
        let (length, rest) = match first {
            0..=0x7f => (usize::from(first), rest),
            0x81..=0x84 => {
                let (digits, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
                (digits.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte)), rest)
            }
            _ => return None,
        };

        let (content, rest) = rest.split_at_checked(length)?;
        let whole = &self.0[..self.0.len() - rest.len()];
        self.0 = rest;
        Some(Element { tag, content, whole })
    }
}

/// The nesting limit. Real key stores stay below it.
const DEPTH_MAX: usize = 16;

/// Converts the first element of `bytes` from BER to DER.
///
/// Some programs write key stores as BER. An element may then end with two zeros instead of having
/// a length, and a string may come in pieces.
pub fn from_ber(bytes: &[u8]) -> Option<Vec<u8>> {
    convert(&mut &*bytes, DEPTH_MAX)
}

/// Converts the BER element at the start of `rest` to DER, and moves `rest` past it. Returns `None` if
/// the element is malformed, or is nested more than `depth` levels deep.
///
/// BER allows two forms that DER does not, and this rewrites both: an element that is ended by a
/// marker instead of having a length, and an octet string that is made of pieces.
fn convert(rest: &mut &[u8], depth: usize) -> Option<Vec<u8>> {
    let tag = *rest.first()?;
    let is_constructed = tag & CONSTRUCTED != 0;
    let has_indefinite_length = rest.get(1) == Some(&0x80);

    let mut parts = Vec::new();
    if is_constructed && has_indefinite_length {
        // Behind the tag and the length byte, elements follow until two zeros end them.
        *rest = &rest[2..];
        while !rest.starts_with(&[0, 0]) {
            parts.push(convert(rest, depth.checked_sub(1)?)?);
        }
        *rest = &rest[2..];
    } else {
        let mut reader = Reader::new(rest);
        let outer = reader.next()?;
        let Reader(unread) = reader;
        *rest = unread;
        if !is_constructed {
            return Some(outer.whole.to_vec());
        }
        let mut inside = outer.content;
        while !inside.is_empty() {
            parts.push(convert(&mut inside, depth.checked_sub(1)?)?);
        }
    }

    // Join an octet string that came in pieces. Any other element is only written with its length.
    if tag == OCTET_STRING | CONSTRUCTED {
        return Some(element(OCTET_STRING, &[&joined(&parts.concat())]));
    }
    Some(element(tag, &[&parts.concat()]))
}

/// Concatenates the contents of the DER string elements in `pieces`.
pub fn joined(pieces: &[u8]) -> Vec<u8> {
    Reader::new(pieces).flat_map(|piece| piece.content).copied().collect()
}

/// An element with these parts as its content.
pub fn element(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let mut bytes = vec![tag];
    if let Ok(short @ 0..=0x7f) = u8::try_from(content.len()) {
        bytes.push(short);
    } else {
        let length = content.len().to_be_bytes();
        let digits = significant(&length);
        bytes.push(0x80 | digits.len() as u8);
        bytes.extend_from_slice(digits);
    }
    bytes.extend_from_slice(&content);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements() {
        for length in [0, 1, 127, 128, 255, 256, 70_000] {
            let content = vec![7; length];
            let bytes = [element(OCTET_STRING, &[&content]), vec![9]].concat();
            let mut reader = Reader::new(&bytes);
            assert!(reader.read(SEQUENCE).is_none());
            let read = reader.read(OCTET_STRING).expect("it was written");
            assert_eq!((read.content, reader.0), (content.as_slice(), [9].as_slice()));
        }
        let numbers = [
            (&[0][..], Some(0)),
            (&[0, 200], Some(200)),
            (&[200], None),
            (&[], None),
            (&[1; 5], None),
        ];
        for (content, number) in numbers {
            let element = Element { tag: INTEGER, content, whole: content };
            assert_eq!(element.number(), number, "{content:?}");
        }
        for damaged in [
            &[][..],
            &[4],
            &[4, 2, 1],
            &[4, 0x80],
            &[4, 0x82, 1],
            &[4, 0x84, 255, 255, 255, 255, 0],
        ] {
            assert!(Reader::new(damaged).next().is_none(), "{damaged:?}");
        }
    }
}
