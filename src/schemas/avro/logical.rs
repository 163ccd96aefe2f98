//! Logical types: dates, times, decimals and UUIDs, between their stored values and the forms that people read.
//!
//! A stored value without such a form, like the year 20000, is shown as it is stored.

use serde_json::{Number, Value};

use super::{Kind, Primitive};
use crate::calendar::{self, DAY_SECONDS, show_clock, show_date};
use crate::decimal::Decimal;
use crate::document::Json;
use crate::framing::{read_guid, show_guid};
use crate::given::Given;
use crate::spelling::Rounded;

/// The most digits of a decimal shown as a JSON number: more would be lost by a reader that uses doubles.
const NUMBER_DIGITS_MAX: usize = 15;

/// A logical type. `digits` is the number of fractional digits of the seconds.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Logical {
    Decimal {
        precision: u32,
        scale: u32,
    },
    Date,
    Time {
        digits: u32,
    },
    Timestamp {
        digits: u32,
        is_local: bool,
    },
    Uuid,
    /// A valid logical type without a readable form: its values are shown as stored.
    Other,
}

/// Encodes `number` as a big-endian two's complement: sign-extended to `size` bytes, or as short as
/// possible if no size is given.
fn twos_complement(number: i128, size: Option<usize>) -> Vec<u8> {
    // The shortest form drops those of the 16 bytes that only repeat the sign, but keeps a sign
    // bit.
    let sign_bits = if number < 0 { number.leading_ones() } else { number.leading_zeros() };
    let length = size.unwrap_or(16 - (sign_bits as usize - 1) / 8);
    let mut bytes = vec![if number < 0 { 0xff } else { 0 }; length.saturating_sub(16)];
    bytes.extend(&number.to_be_bytes()[16 - length.min(16)..]);
    bytes
}

impl Logical {
    /// Parses the `logicalType` of the schema `json`, whose stored type is `kind`. As in Avro, a
    /// logical type that is unknown or does not match the stored type is ignored, which gives
    /// `None`.
    pub(super) fn parse(json: &Json, kind: &Kind) -> Option<Self> {
        use Primitive::{Bytes, Int, Long, String};
        let name = json.get("logicalType")?.as_str()?;
        Some(match (name, kind) {
            ("decimal", Kind::Primitive(Bytes) | Kind::Fixed(_)) => {
                let precision = json.get("precision")?.as_integer::<u32>()?;
                let scale = json.get("scale").map_or(Some(0), Json::as_integer)?;
                // A fixed type limits the digits to those that fit into its bits, less one for the
                // sign.
                let precision_max = match kind {
                    Kind::Fixed(size) => 2_f64.log10() * (8.0 * *size as f64 - 1.0),
                    _ => f64::from(i32::MAX),
                };
                let is_valid =
                    precision > 0 && scale <= precision && f64::from(precision) <= precision_max;
                if !is_valid {
                    return None;
                }
                Self::Decimal { precision, scale }
            }
            ("date", Kind::Primitive(Int)) => Self::Date,
            ("time-millis", Kind::Primitive(Int)) => Self::Time { digits: 3 },
            ("time-micros", Kind::Primitive(Long)) => Self::Time { digits: 6 },
            ("uuid", Kind::Fixed(16)) => Self::Uuid,
            ("uuid", Kind::Primitive(String))
            | ("big-decimal", Kind::Primitive(Bytes))
            | ("duration", Kind::Fixed(12)) => Self::Other,
            (_, Kind::Primitive(Long)) => {
                let local = name.strip_prefix("local-");
                let digits = match local.unwrap_or(name) {
                    "timestamp-millis" => 3,
                    "timestamp-micros" => 6,
                    "timestamp-nanos" => 9,
                    _ => return None,
                };
                Self::Timestamp { digits, is_local: local.is_some() }
            }
            _ => return None,
        })
    }

    /// A date or a time in ISO 8601.
    pub(super) fn show_number(self, number: i64) -> Option<String> {
        match self {
            Self::Date => show_date(number),
            Self::Time { digits } => show_time(number, digits),
            Self::Timestamp { digits, is_local } => {
                let day = DAY_SECONDS * 10_i64.pow(digits);
                let date = show_date(number.div_euclid(day))?;
                let time = show_time(number.rem_euclid(day), digits)?;
                Some(format!("{date}T{time}{}", if is_local { "" } else { "Z" }))
            }
            _ => None,
        }
    }

    /// Parses a date or a time in ISO 8601 to its stored number. A timestamp must have a zone,
    /// unless it is local.
    pub(crate) fn read_number(self, text: &str) -> Option<i64> {
        match self {
            Self::Date => read_date(text),
            Self::Time { digits } => read_time(text, digits),
            Self::Timestamp { digits, is_local } => {
                let (date, time) = text.split_once(['T', ' '])?;
                let (time, zone) = time.split_at(time.find(['Z', '+', '-']).unwrap_or(time.len()));
                let offset = match (is_local, zone.split_at_checked(1)) {
                    (true, None) | (false, Some(("Z", ""))) => 0,
                    (false, Some(("+", offset))) => read_time(offset, 0)?,
                    (false, Some(("-", offset))) => -read_time(offset, 0)?,
                    _ => return None,
                };
                let seconds = i128::from(read_date(date)? * DAY_SECONDS - offset);
                (seconds * 10_i128.pow(digits) + i128::from(read_time(time, digits)?))
                    .try_into()
                    .ok()
            }
            _ => None,
        }
    }

    /// The readable form of a decimal or a UUID. A decimal that a double would round becomes a
    /// string.
    pub(super) fn show_bytes(self, bytes: &[u8]) -> Option<Value> {
        match self {
            Self::Decimal { scale, .. } => {
                let decimal = Decimal::new(unscaled(bytes)?, scale);
                let text = decimal.to_string();
                let is_exact = decimal.significant_digits() <= NUMBER_DIGITS_MAX && scale < 300;
                Some(if is_exact { Json::Number(text).into_value() } else { Value::String(text) })
            }
            Self::Uuid => Some(Value::String(show_guid(bytes.try_into().ok()?))),
            _ => None,
        }
    }

    /// Converts the readable form of a decimal or a UUID to its bytes. Returns `Ok(None)` if
    /// `value` is not such a form, and must be taken as plain bytes. `size` is the size of a fixed
    /// type. `rounded` has the doubles, as bits, to which the JSON parser rounded longer numbers.
    ///
    /// A decimal is stored as its unscaled integer: 12.5 with the scale 2 is 1250.
    pub(super) fn read_bytes(
        self,
        value: &Given<'_>,
        size: Option<usize>,
        rounded: &Rounded,
    ) -> Result<Option<Vec<u8>>, String> {
        let (precision, scale, text) = match (self, value) {
            (Self::Uuid, Given::String(text)) if text.len() == 36 => {
                return Ok(read_guid(text).map(Vec::from));
            }
            (Self::Decimal { precision, scale }, Given::Number(number)) => {
                (precision, scale, number.to_string())
            }
            // In Avro's JSON a string holds a decimal's bytes. It is read as digits only if, taken
            // as bytes, it would have the wrong size or exceed the precision.
            (Self::Decimal { precision, scale }, Given::String(text))
                if size.is_some_and(|size| size != text.len())
                    || !unscaled(text.as_bytes())
                        .is_some_and(|number| has_room(number, precision)) =>
            {
                (precision, scale, text.to_string())
            }
            _ => return Ok(None),
        };
        let Some(decimal) = Decimal::parse(&text) else { return Ok(None) };

        // JSON parsing may have rounded a number with many digits to one with few. Refuse it rather
        // than store another amount than the user wrote.
        let double = value.as_number().filter(|number| number.is_f64()).and_then(Number::as_f64);
        let may_be_rounded = |double: f64| {
            rounded.contains(&double.to_bits()) || decimal.significant_digits() > NUMBER_DIGITS_MAX
        };
        if double.is_some_and(may_be_rounded) {
            return Err(format!(
                "a decimal of more than {NUMBER_DIGITS_MAX} digits may have been rounded: put it in quotes"
            ));
        }
        let number = decimal
            .unscaled(scale)
            .filter(|number| has_room(*number, precision))
            .ok_or_else(|| {
                format!("the decimal may have {precision} digits, {scale} of them after the point")
            })?;

        Ok(Some(twos_complement(number, size)))
    }
}

/// Whether `unscaled` has at most `precision` digits.
pub(crate) fn has_room(unscaled: i128, precision: u32) -> bool {
    unscaled.unsigned_abs().checked_ilog10().unwrap_or(0) < precision
}

/// A big-endian number in two's complement, if it has at most 38 digits.
pub(crate) fn unscaled(bytes: &[u8]) -> Option<i128> {
    let (first, rest) = bytes.split_first()?;
    rest.iter().try_fold(i128::from(*first as i8), |number, byte| {
        Some(number.checked_mul(256)? + i128::from(*byte))
    })
}

fn show_time(number: i64, digits: u32) -> Option<String> {
    let unit = 10_i64.pow(digits);
    let seconds = number.div_euclid(unit);
    let fraction = number % unit;
    let width = digits as usize;
    (0..DAY_SECONDS)
        .contains(&seconds)
        .then(|| format!("{}.{fraction:0width$}", show_clock(seconds)))
}

/// Parses a number of exactly `count` digits.
fn read_digits(text: &str, count: usize) -> Option<i64> {
    if text.len() != count || !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    text.parse().ok()
}

fn read_date(text: &str) -> Option<i64> {
    let (year, rest) = text.split_once('-')?;
    let (month, day) = rest.split_once('-')?;
    calendar::days(read_digits(year, 4)?, read_digits(month, 2)?, read_digits(day, 2)?)
}

/// Parses `HH:MM`, `HH:MM:SS` or `HH:MM:SS.fff`. A fraction that would be rounded is refused.
fn read_time(text: &str, digits: u32) -> Option<i64> {
    let (clock, fraction) = text.split_once('.').unwrap_or((text, ""));
    let (hour, rest) = clock.split_once(':')?;
    let (minute, second) = rest.split_once(':').unwrap_or((rest, "00"));
    let part = |text, end| read_digits(text, 2).filter(|number| *number < end);
    let seconds = part(hour, 24)? * 3600 + part(minute, 60)? * 60 + part(second, 60)?;
    let width = digits as usize;
    let fraction = format!("0{:0<width$}", fraction.trim_end_matches('0'));
    Some(seconds * 10_i64.pow(digits) + read_digits(&fraction, width + 1)?)
}
