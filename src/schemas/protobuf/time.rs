//! `Timestamp` and `Duration` as JSON has them. Both are pairs of seconds and nanoseconds.

use std::ops::RangeInclusive;

use prost_types::{Duration, Timestamp};

use crate::calendar::{self, DAY_SECONDS};

/// The valid range of a `Timestamp` in seconds: the years 1 to 9999.
const TIMESTAMP_SECONDS: RangeInclusive<i64> = -62_135_596_800..=253_402_300_799;
/// The valid range of a `Duration` in seconds: 10,000 years in each direction.
const DURATION_SECONDS: RangeInclusive<i64> = -315_576_000_000..=315_576_000_000;
const NANOS_MAX: i64 = 999_999_999;

pub(super) fn print_timestamp((seconds, nanos): (i64, i64)) -> Option<String> {
    if !TIMESTAMP_SECONDS.contains(&seconds) || !(0..=NANOS_MAX).contains(&nanos) {
        return None;
    }
    Some(Timestamp { seconds, nanos: nanos as i32 }.to_string())
}

pub(super) fn print_duration((seconds, nanos): (i64, i64)) -> Option<String> {
    let is_valid = DURATION_SECONDS.contains(&seconds)
        && (-NANOS_MAX..=NANOS_MAX).contains(&nanos)
        && seconds.signum() * nanos.signum() >= 0;
    is_valid.then(|| Duration { seconds, nanos: nanos as i32 }.to_string())
}

/// A time in the form of RFC 3339. The parser of `prost_types` would take a time without a zone.
pub(super) fn parse_timestamp(text: &str) -> Option<(i64, i64)> {
    let (date, rest) = text.split_once(['T', 't'])?;
    let (time, zone) = rest.split_at(rest.find(['Z', 'z', '+', '-'])?);
    let (time, nanos) = split_fraction(time)?;
    let [year, month, day] = numbers(date, '-', [1..=9999, 1..=12, 1..=31])?;
    let [hour, minute, second] = numbers(time, ':', [0..=23, 0..=59, 0..=59])?;
    let offset = match zone.split_at(1) {
        ("Z" | "z", "") => 0,
        (sign @ ("+" | "-"), offset) => {
            let [hours, minutes] = numbers(offset, ':', [0..=23, 0..=59])?;
            (hours * 3600 + minutes * 60) * if sign == "-" { -1 } else { 1 }
        }
        _ => return None,
    };
    let midnight = calendar::days(year, month, day)? * DAY_SECONDS;
    let seconds = midnight + hour * 3600 + minute * 60 + second - offset;
    TIMESTAMP_SECONDS.contains(&seconds).then_some((seconds, nanos))
}

pub(super) fn parse_duration(text: &str) -> Option<(i64, i64)> {
    let (sign, text) = text.strip_prefix('-').map_or((1, text), |text| (-1, text));
    let (seconds, nanos) = split_fraction(text.strip_suffix('s')?)?;
    let seconds = number(seconds).filter(|seconds| DURATION_SECONDS.contains(seconds))?;
    Some((sign * seconds, sign * nanos))
}

/// The text before the dot, and the nanoseconds behind it.
fn split_fraction(text: &str) -> Option<(&str, i64)> {
    let Some((whole, digits)) = text.split_once('.') else { return Some((text, 0)) };
    let missing = 9_u32.checked_sub(u32::try_from(digits.len()).ok()?)?;
    Some((whole, number(digits)? * 10_i64.pow(missing)))
}

/// Parses exactly `N` numbers with `separator` between them, each within its range.
fn numbers<const N: usize>(
    text: &str,
    separator: char,
    ranges: [RangeInclusive<i64>; N],
) -> Option<[i64; N]> {
    let mut parts = text.split(separator);
    let mut result = [0; N];
    for (place, range) in result.iter_mut().zip(ranges) {
        *place = number(parts.next()?).filter(|number| range.contains(number))?;
    }
    parts.next().is_none().then_some(result)
}

fn number(digits: &str) -> Option<i64> {
    if !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    digits.parse().ok()
}
