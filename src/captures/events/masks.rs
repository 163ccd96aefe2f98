//! The settings `column.mask.…` and `column.truncate.…`, which change a value before it is written. Pure.

use md5::{Digest, Md5};
use ring::digest;

use crate::settings::given::Given;
use crate::settings::names::Patterns;
use crate::values::schema::{Datum, Schema, Shape};
use vltava_protocol::encoding::hex;
use vltava_protocol::events::HIDDEN;

/// The longest row of asterisks.
const ASTERISKS_MAX: usize = 10_000;

/// The masks with the columns that they are for. Those that hide more come first.
pub(crate) struct Masks(Vec<(Patterns, Mask)>);

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Mask {
    /// Every value, even a null, becomes so many asterisks.
    Asterisks(usize),
    Hash(Hash),
    /// A value is cut after so many characters or bytes.
    Cut(usize),
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Hash {
    /// `None` stands for MD5, which the library of the others lacks.
    algorithm: Option<&'static digest::Algorithm>,
    salt: String,
    /// Debezium's first version hashes a text as Java serializes it, and its second the text itself.
    is_serialized: bool,
    /// The length of the column, to which the hash is cut.
    length: Option<usize>,
}

impl Masks {
    pub(crate) fn read(given: &mut Given) -> Self {
        type Parse = fn(&str) -> Option<Mask>;
        let kinds: [(&str, Parse); 3] = [
            ("column.mask.with.", |rest| length_in(rest).map(Mask::Asterisks)),
            ("column.mask.hash.", |rest| Hash::parse(rest).map(Mask::Hash)),
            ("column.truncate.to.", |rest| length_in(rest).map(Mask::Cut)),
        ];

        let mut masks = Vec::new();
        for (prefix, parse) in kinds {
            for (rest, columns) in given.below(prefix) {
                // The rest of the name may have a salt, so the message leaves it out.
                let key = format!("{prefix}…");
                match parse(&rest) {
                    // Such settings are from the export of somebody who may not see salts.
                    Some(Mask::Hash(hash)) if hash.salt == HIDDEN => {
                        given.refuse(&key, "lacks its salt, which only AlterConfigs reveals")
                    }
                    Some(mask) => masks.push((given.parse_patterns(&key, &columns), mask)),
                    None => {
                        given.refuse(&key, "has a length or an algorithm that is not supported")
                    }
                }
            }
        }
        Self(masks)
    }

    pub(crate) fn patterns(&self) -> impl Iterator<Item = &Patterns> {
        self.0.iter().map(|(columns, _)| columns)
    }

    /// The mask of the column with these full `names`, whose values have at most `length` characters.
    pub(crate) fn of_column(&self, names: &[String], length: Option<usize>) -> Option<Mask> {
        let (_, mask) =
            self.0.iter().find(|(columns, _)| names.iter().any(|name| columns.may_match(name)))?;
        match mask {
            Mask::Hash(hash) => Some(Mask::Hash(Hash { length, ..hash.clone() })),
            Mask::Cut(kept) if length.is_some_and(|length| length <= *kept) => None,
            Mask::Asterisks(_) | Mask::Cut(_) => Some(mask.clone()),
        }
    }
}

/// Reads the end of a name such as `column.mask.with.12.chars`.
fn length_in(rest: &str) -> Option<usize> {
    rest.strip_suffix(".chars")?.parse().ok()
}

impl Mask {
    /// The schema of the masked values; `None` if the mask cannot be applied to values of `schema`.
    pub(super) fn schema(&self, schema: Schema) -> Option<Schema> {
        match (self, &schema.shape) {
            (Self::Asterisks(..=ASTERISKS_MAX) | Self::Hash(_), Shape::Text) => {
                Some(schema.with_parameter("masked", true))
            }
            // Bytes with a meaning, such as a decimal, would become another value.
            (Self::Cut(_), Shape::Bytes) if schema.name.is_some() => None,
            (Self::Cut(kept), Shape::Text | Shape::Bytes) => {
                Some(schema.with_parameter("truncateLength", kept))
            }
            _ => None,
        }
    }

    pub(super) fn apply<'a>(&self, datum: Datum<'a>) -> Datum<'a> {
        match (self, datum) {
            (Self::Asterisks(count), _) => Datum::Text("*".repeat(*count).into()),
            (Self::Hash(hash), Datum::Text(text)) => Datum::Text(hash.of(&text).into()),
            (Self::Cut(kept), Datum::Text(text)) => {
                // Java counts units of UTF-16.
                let units = Vec::from_iter(text.encode_utf16().take(*kept));
                Datum::Text(char::decode_utf16(units).map_while(Result::ok).collect())
            }
            (Self::Cut(kept), Datum::Bytes(bytes)) => {
                Datum::Bytes(bytes.iter().copied().take(*kept).collect())
            }
            // Only a null is left, since `schema` admits no other shape.
            _ => Datum::Null,
        }
    }
}

impl Hash {
    /// Reads the end of a name such as `column.mask.hash.v2.SHA-256.with.salt.pepper`.
    fn parse(rest: &str) -> Option<Self> {
        let (name, salt) = rest.strip_prefix("v2.").unwrap_or(rest).split_once(".with.salt.")?;
        let algorithm = match name.to_ascii_uppercase().as_str() {
            "MD5" => None,
            "SHA-1" => Some(&digest::SHA1_FOR_LEGACY_USE_ONLY),
            "SHA-256" => Some(&digest::SHA256),
            "SHA-384" => Some(&digest::SHA384),
            "SHA-512" => Some(&digest::SHA512),
            _ => return None,
        };
        let is_serialized = !rest.starts_with("v2.");
        Some(Self { algorithm, salt: salt.to_owned(), is_serialized, length: None })
    }

    fn of(&self, text: &str) -> String {
        let bytes = if self.is_serialized { serialized(text) } else { text.as_bytes().to_vec() };
        let salted = [self.salt.as_bytes(), &bytes].concat();
        let mut digits = match self.algorithm {
            Some(algorithm) => hex(digest::digest(algorithm, &salted).as_ref()),
            None => hex(&Md5::digest(&salted)),
        };
        digits.truncate(self.length.unwrap_or(usize::MAX));
        digits
    }
}

/// A text as Java's `ObjectOutputStream` writes it.
fn serialized(text: &str) -> Vec<u8> {
    const STREAM_HEADER: [u8; 4] = [0xac, 0xed, 0, 5];
    const SHORT_TEXT: u8 = 0x74;
    const LONG_TEXT: u8 = 0x7c;

    // Java encodes each unit of UTF-16 by itself, as UTF-8 would encode a character.
    let mut encoded = Vec::new();
    for unit in text.encode_utf16() {
        let continuation = |shift: u16| 0x80 | ((unit >> shift) & 0x3f) as u8;
        match unit {
            1..0x80 => encoded.push(unit as u8),
            0 | 0x80..0x800 => encoded.extend([0xc0 | (unit >> 6) as u8, continuation(0)]),
            _ => encoded.extend([0xe0 | (unit >> 12) as u8, continuation(6), continuation(0)]),
        }
    }

    let head = match u16::try_from(encoded.len()) {
        Ok(length) => [&[SHORT_TEXT][..], &length.to_be_bytes()].concat(),
        Err(_) => [&[LONG_TEXT][..], &(encoded.len() as u64).to_be_bytes()].concat(),
    };
    [&STREAM_HEADER[..], &head, &encoded].concat()
}
