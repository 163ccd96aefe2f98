//! Decimal numbers of any size, from their texts. Pure.

use std::borrow::Cow;

use num_bigint::{BigInt, Sign};

use super::DecimalMode;
use super::schema::Datum;

/// PostgreSQL's longest number has 147,455 digits. The work grows with the square of their count.
const DIGITS_MAX: usize = 150_000;

/// Converts the text of a `numeric`. `scale` is that of its column, if that has one.
pub(super) fn convert(text: &str, mode: DecimalMode, scale: Option<u32>) -> Option<Datum<'_>> {
    let special = match text {
        "NaN" => Some("NAN"),
        "Infinity" => Some("POSITIVE_INFINITY"),
        "-Infinity" => Some("NEGATIVE_INFINITY"),
        _ => None,
    };

    Some(match (mode, special) {
        (DecimalMode::Double, _) => Datum::Double(text.parse().ok()?),
        (DecimalMode::Text, Some(name)) => Datum::Text(name.into()),
        (DecimalMode::Text, None) => Datum::Text(with_scale(text, scale)?),
        (DecimalMode::Precise, Some(_)) => Datum::Null,
        (DecimalMode::Precise, None) if scale.is_some() => Datum::Decimal(with_scale(text, scale)?),
        (DecimalMode::Precise, None) => {
            let (whole, fraction) = split(text)?;
            let fraction = fraction.trim_end_matches('0');
            let bytes = unscaled_bytes(&[whole, fraction].concat());
            Datum::List(vec![Datum::Int(fraction.len() as i64), Datum::Bytes(bytes.into())])
        }
    })
}

/// The parts of a number before and after its point; `None` if it is no plain number.
fn split(text: &str) -> Option<(&str, &str)> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits = whole.strip_prefix('-').unwrap_or(whole);
    let is_number = digits.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit());
    (is_number && !digits.is_empty() && text.len() <= DIGITS_MAX).then_some((whole, fraction))
}

/// The number with exactly `scale` digits after its point. Only a column's default has another count.
fn with_scale(text: &str, scale: Option<u32>) -> Option<Cow<'_, str>> {
    let (whole, fraction) = split(text)?;
    Some(match scale.map(|scale| scale as usize) {
        None => text.into(),
        Some(scale) if scale == fraction.len() => text.into(),
        Some(0) => whole.into(),
        Some(scale) => format!("{whole}.{fraction:0<scale$.scale$}").into(),
    })
}

/// Makes a plain number of an amount such as `-$1,234.56`. PostgreSQL stores a whole number of the
/// smallest coins, so its own point is dropped, and `scale` says where the point belongs.
pub(super) fn from_money(text: &str, scale: u32) -> Option<String> {
    let coins: u64 = text.replace(|letter: char| !letter.is_ascii_digit(), "").parse().ok()?;
    let sign = if text.starts_with('-') { "-" } else { "" };

    let scale = scale as usize;
    let digits = format!("{coins:0width$}", width = scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    let point = if scale > 0 { "." } else { "" };
    Some(format!("{sign}{whole}{point}{fraction}"))
}

/// The digits of a number without its point, as a whole number in two's complement: the highest byte
/// first, and as few bytes as possible.
pub(crate) fn unscaled_bytes(text: &str) -> Vec<u8> {
    let sign = if text.starts_with('-') { Sign::Minus } else { Sign::Plus };
    let digits = Vec::from_iter(text.bytes().filter(u8::is_ascii_digit).map(|digit| digit - b'0'));
    let number = BigInt::from_radix_be(sign, &digits, 10).expect("each digit is below 10");
    number.to_signed_bytes_be()
}
