//! Turns the texts in which PostgreSQL sends values into the values that Debezium would write. Pure.
//!
//! A column has a [`Kind`], which follows from its type and the capture's [`Modes`]. The kind gives
//! the column's [`Schema`], and makes a [`Datum`] of each text. `events` then writes both as JSON or
//! as Avro.
//!
//! * `kinds` finds the kind of a type, and its schema.
//! * `times`, `decimals` and `lists` read the texts that need more than a line.
//! * `defaults` has the values that stand in for missing ones.

pub(crate) mod decimals;
pub(crate) mod defaults;
mod kinds;
mod lists;
pub(crate) mod schema;
#[cfg(test)]
mod tests;
mod times;

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};

use self::schema::Datum;
use self::times::{Precision, Unit};
use crate::settings::given::Given;
use vltava_protocol::encoding::{from_hex, hex};

/// Stands in for a large value that PostgreSQL has left out of an update.
pub(crate) const PLACEHOLDER: &str = "__debezium_unavailable_value";

/// The settings that choose among the forms of values.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Modes {
    decimals: DecimalMode,
    money_digits: u32,
    times: Precision,
    has_text_intervals: bool,
    binary: BinaryMode,
    has_hstore_maps: bool,
    /// Whether a value of an unknown type is written as the bytes of its text, and not left out.
    has_unknown_types: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DecimalMode {
    Precise,
    Double,
    Text,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BinaryMode {
    Bytes,
    Base64,
    Base64ForUrls,
    Hex,
}

/// How the values of a column are converted.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Kind {
    Boolean,
    Int16,
    Int32,
    Int64,
    Float,
    Double,
    /// A text. Some have a name, such as `io.debezium.data.Uuid`.
    Text(Option<&'static str>),
    Enum(Vec<String>),
    /// `digits` has the precision and the scale, unless each value has its own.
    Decimal {
        mode: DecimalMode,
        digits: Option<(u32, u32)>,
    },
    Money {
        mode: DecimalMode,
        scale: u32,
    },
    Binary(BinaryMode),
    Unknown(BinaryMode),
    /// A string of up to so many bits.
    Bits(i32),
    Date(Unit),
    Time(Unit),
    Timestamp(Unit),
    /// With so many digits of a second.
    ZonedTimestamp(usize),
    ZonedTime,
    Interval {
        is_text: bool,
    },
    Hstore {
        is_map: bool,
    },
    Point,
    /// A `vector` or a `halfvec` of the extension pgvector.
    Vector {
        is_half: bool,
    },
    Array(Box<Self>),
}

impl Modes {
    pub(crate) fn read(given: &mut Given) -> Self {
        let decimals = [
            ("precise", DecimalMode::Precise),
            ("double", DecimalMode::Double),
            ("string", DecimalMode::Text),
        ];
        let binary = [
            ("bytes", BinaryMode::Bytes),
            ("base64", BinaryMode::Base64),
            ("base64-url-safe", BinaryMode::Base64ForUrls),
            ("hex", BinaryMode::Hex),
        ];
        let intervals = [("numeric", false), ("string", true)];

        Self {
            decimals: given.choice("decimal.handling.mode", &decimals),
            money_digits: given.number::<u8>("money.fraction.digits", 2).into(),
            times: given.choice("time.precision.mode", &Precision::CHOICES),
            has_text_intervals: given.choice("interval.handling.mode", &intervals),
            binary: given.choice("binary.handling.mode", &binary),
            has_hstore_maps: given
                .choice("hstore.handling.mode", &[("json", false), ("map", true)]),
            has_unknown_types: given.flag("include.unknown.datatypes", false),
        }
    }
}

impl Kind {
    /// Converts a value. Returns `None` if `text` is not of this kind, and [`Datum::Null`] for a value
    /// that the schema cannot hold, such as a decimal that is not a number.
    pub(crate) fn convert<'a>(&self, text: &'a str) -> Option<Datum<'a>> {
        Some(match self {
            // A single bit is a boolean too.
            Self::Boolean => Datum::Boolean(matches!(text, "t" | "true" | "1")),
            Self::Int16 => Datum::Int(text.parse::<i16>().ok()?.into()),
            Self::Int32 => Datum::Int(text.parse::<i32>().ok()?.into()),
            Self::Int64 => Datum::Int(text.parse().ok()?),
            Self::Float => Datum::Float(text.parse().ok()?),
            Self::Double => Datum::Double(text.parse().ok()?),
            Self::Text(_) | Self::Enum(_) => Datum::Text(text.into()),

            Self::Decimal { mode, digits } => {
                decimals::convert(text, *mode, digits.map(|(_, scale)| scale))?
            }
            Self::Money { mode, scale } => {
                decimals::convert(&decimals::from_money(text, *scale)?, *mode, Some(*scale))?
                    .into_owned()
            }
            Self::Binary(mode) => mode.convert(from_hex(text.strip_prefix("\\x")?)?.into()),
            Self::Unknown(mode) => mode.convert(text.as_bytes().into()),
            Self::Bits(_) => Datum::Bytes(bits(text).into()),

            Self::Date(unit) => times::date(text, *unit)?,
            Self::Time(unit) => times::time(text, *unit)?,
            Self::Timestamp(unit) => times::timestamp(text, *unit)?,
            Self::ZonedTimestamp(digits) => {
                Datum::Text(times::zoned_timestamp(text, *digits)?.into())
            }
            Self::ZonedTime => Datum::Text(times::zoned_time(text)?.into()),
            Self::Interval { is_text } => times::interval(text, *is_text)?,

            Self::Hstore { is_map } => lists::hstore(text, *is_map)?,
            Self::Point => point(text)?,
            Self::Vector { is_half } => {
                let element = if *is_half { Self::Float } else { Self::Double };
                let numbers = text.trim_matches(['[', ']']).split_terminator(',');
                Datum::List(numbers.map(|number| element.convert(number)).collect::<Option<_>>()?)
            }
            Self::Array(element) => {
                let convert = |item: Option<String>| match item {
                    Some(text) => element.convert(&text).map(Datum::into_owned),
                    None => Some(Datum::Null),
                };
                Datum::List(lists::array(text)?.into_iter().map(convert).collect::<Option<_>>()?)
            }
        })
    }
}

impl Kind {
    /// Whether [`Self::loses`] can be true.
    pub(crate) const fn may_lose(&self) -> bool {
        matches!(
            self,
            Self::Decimal { mode: DecimalMode::Precise, .. }
                | Self::Timestamp(Unit::Nanos)
                | Self::Interval { is_text: false }
                | Self::Array(_)
        )
    }

    /// Whether the converted value cannot tell what `text` was: a decimal that is no number, a time
    /// beyond the range of its unit, or an array that does not begin at the index 1.
    pub(crate) fn loses(&self, text: &str) -> bool {
        match self {
            Self::Decimal { mode: DecimalMode::Precise, .. } => text.ends_with(['N', 'y']),
            Self::Timestamp(Unit::Nanos) | Self::Interval { is_text: false } => {
                let is_extreme =
                    matches!(self.convert(text), Some(Datum::Int(i64::MIN | i64::MAX)));
                is_extreme && !text.ends_with("infinity")
            }
            Self::Array(element) => {
                text.starts_with('[')
                    || (element.may_lose() && has_element(text, |item| element.loses(item)))
            }
            _ => false,
        }
    }

    pub(crate) fn has_labels(&self) -> bool {
        match self {
            Self::Array(element) => element.has_labels(),
            kind => matches!(kind, Self::Enum(_)),
        }
    }

    /// Whether `text` has a label that is none of this enum's.
    pub(crate) fn lacks_label(&self, text: &str) -> bool {
        match self {
            Self::Enum(labels) => labels.iter().all(|label| label != text),
            Self::Array(element) => has_element(text, |item| element.lacks_label(item)),
            _ => false,
        }
    }
}

/// Whether the text of an array has an element that passes `test`.
fn has_element(text: &str, test: impl Fn(&str) -> bool) -> bool {
    lists::array(text).into_iter().flatten().flatten().any(|item| test(&item))
}

impl BinaryMode {
    fn convert(self, bytes: Cow<'_, [u8]>) -> Datum<'_> {
        match self {
            Self::Bytes => Datum::Bytes(bytes),
            Self::Base64 => Datum::Text(STANDARD.encode(bytes).into()),
            Self::Base64ForUrls => Datum::Text(URL_SAFE.encode(bytes).into()),
            Self::Hex => Datum::Text(hex(&bytes).into()),
        }
    }
}

/// The bytes of a text of ones and zeros, the lowest first, and without zero bytes at the end.
fn bits(text: &str) -> Vec<u8> {
    let byte = |digits: &[u8]| digits.iter().fold(0, |byte, digit| (byte << 1) | (digit & 1));
    text.trim_start_matches('0').as_bytes().rchunks(8).map(byte).collect()
}

/// Converts `(x,y)` to its coordinates, its form in WKB, and no spatial reference.
fn point(text: &str) -> Option<Datum<'static>> {
    /// The byte order with the lowest byte first, and the geometry type of points.
    const WKB_POINT: [u8; 5] = [1, 1, 0, 0, 0];

    let (x, y) = text.trim_matches(['(', ')']).split_once(',')?;
    let x: f64 = x.parse().ok()?;
    let y: f64 = y.parse().ok()?;
    let wkb = [&WKB_POINT[..], &x.to_le_bytes(), &y.to_le_bytes()].concat();
    Some(Datum::List(vec![
        Datum::Double(x),
        Datum::Double(y),
        Datum::Bytes(wkb.into()),
        Datum::Null,
    ]))
}
