//! Numbers, durations, lists and regular expressions, parsed as by Java's standard library, which Kafka uses for user
//! input. Also Java's string hash and `HashMap` order.

mod key_partition;
mod pattern;
mod replace;

pub use key_partition::partition_for;

use std::borrow::Cow;
use std::str::FromStr;
use std::sync::LazyLock;

use regex::Regex;

pub use pattern::Pattern;

use crate::types::Millis;

/// The zeros of the scripts whose digits Java's `Character.digit` knows; each is followed by the other nine digits.
const ZEROS: [char; 36] = [
    '\u{660}', '\u{6f0}', '\u{7c0}', '\u{966}', '\u{9e6}', '\u{a66}', '\u{ae6}', '\u{b66}',
    '\u{be6}', '\u{c66}', '\u{ce6}', '\u{d66}', '\u{de6}', '\u{e50}', '\u{ed0}', '\u{f20}',
    '\u{1040}', '\u{1090}', '\u{17e0}', '\u{1810}', '\u{1946}', '\u{19d0}', '\u{1a80}', '\u{1a90}',
    '\u{1b50}', '\u{1bb0}', '\u{1c40}', '\u{1c50}', '\u{a620}', '\u{a8d0}', '\u{a900}', '\u{a9d0}',
    '\u{a9f0}', '\u{aa50}', '\u{abf0}', '\u{ff10}',
];

/// `text` with the digits of every script as ASCII digits.
pub fn with_ascii_digits(text: &str) -> Cow<'_, str> {
    if text.is_ascii() {
        return Cow::Borrowed(text);
    }
    let ascii = |letter: char| {
        let zero = ZEROS.iter().rev().find(|zero| **zero <= letter)?;
        char::from_digit(u32::from(letter) - u32::from(*zero), 10)
    };
    Cow::Owned(text.chars().map(|letter| ascii(letter).unwrap_or(letter)).collect())
}

/// `String.hashCode`.
pub fn hash_code(text: &str) -> i32 {
    let units = text.encode_utf16();
    units.fold(0_i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)))
}

/// Returns the capacity that a `HashMap` with the capacity `initial` has grown to when it holds
/// `elements` entries.
pub fn table_capacity(initial: usize, elements: usize) -> usize {
    let mut capacity = initial.max(1).next_power_of_two();
    while elements * 4 > capacity * 3 {
        capacity *= 2;
    }
    capacity
}

/// The bucket of a hash in a `HashMap` of this capacity. Iteration goes bucket by bucket.
pub fn bucket(hash: i32, capacity: usize) -> usize {
    let hash = hash.cast_unsigned();
    (hash ^ (hash >> 16)) as usize & (capacity - 1)
}

/// A whole number, as `Integer.parseInt` and its like read it: `7`, `-7`, `+7`, `٧`.
pub fn parse_integer<N: FromStr>(text: &str) -> Option<N> {
    with_ascii_digits(text).parse().ok()
}

/// A number, as `Double.parseDouble` reads it: `0.5`, `5e-1`, ` .5 `, `0.5f`, `NaN`, `Infinity`. Not hexadecimal.
pub fn parse_double(text: &str) -> Option<f64> {
    let text = text.trim();
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    if matches!(unsigned, "NaN" | "Infinity") {
        return text.parse().ok();
    }

    // Rust reads `inf` and `nan` in any case, Java does not.
    let number = text.strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(text);
    let is_decimal = number.bytes().all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte));
    if !is_decimal {
        return None;
    }
    number.parse().ok()
}

/// The milliseconds of a duration, as `Duration.parse` reads it: `P1DT2H3M4.5S`, `PT0,5S`, `-PT1S`.
pub fn parse_duration(text: &str) -> Option<Millis> {
    static PATTERN: LazyLock<Regex> = LazyLock::new(|| {
        let pattern = r"(?i)^([+-])?P(?:([+-]?[0-9]+)D)?(T(?:([+-]?[0-9]+)H)?(?:([+-]?[0-9]+)M)?(?:([+-]?[0-9]+)(?:[.,]([0-9]{0,9}))?S)?)?$";
        Regex::new(pattern).expect("the pattern is a constant")
    });
    let captures = PATTERN.captures(text)?;
    // The form is `[sign]P[nD][T[nH][nM][n[.fraction]S]]`. `time` is the whole part from `T` on.
    let [sign, days, time, hours, minutes, seconds, fraction] =
        [1, 2, 3, 4, 5, 6, 7].map(|group| captures.get(group).map(|part| part.as_str()));

    // `P` and `P1DT` are incomplete.
    let amounts = [days, hours, minutes, seconds];
    let has_bare_t = time.is_some_and(|time| time.len() == 1);
    if amounts.iter().all(Option::is_none) || has_bare_t {
        return None;
    }

    let mut total_seconds: i64 = 0;
    for (amount, unit) in amounts.into_iter().zip([86_400, 3600, 60, 1]) {
        if let Some(amount) = amount {
            total_seconds =
                total_seconds.checked_add(amount.parse::<i64>().ok()?.checked_mul(unit)?)?;
        }
    }

    // Pad or cut the fraction to three digits, which are milliseconds. It has the sign of the
    // seconds.
    let fraction = fraction.unwrap_or_default();
    let millis: i64 = format!("{fraction:0<3}").get(..3)?.parse().ok()?;
    let is_negative = seconds.is_some_and(|seconds| seconds.starts_with('-'));
    let millis = if is_negative { -millis } else { millis };

    let total = total_seconds.checked_mul(1000)?.checked_add(millis)?;
    if sign == Some("-") { total.checked_neg() } else { Some(total) }
}

/// The elements of a list, as `String.split` gives them: empty ones at the end are left out.
pub fn split(text: &str, separator: char) -> Vec<&str> {
    let mut elements: Vec<&str> = text.split(separator).collect();
    // A text without a separator is one element, even if it is empty.
    if elements.len() > 1 {
        let last = elements.iter().rposition(|element| !element.is_empty());
        elements.truncate(last.map_or(0, |last| last + 1));
    }
    elements
}

/// The elements of a list, as joptsimple's `withValuesSeparatedBy` gives them: all non-empty ones, or else a single
/// empty one.
pub fn tokens(text: &str, separator: char) -> Vec<&str> {
    let tokens: Vec<&str> = text.split(separator).filter(|token| !token.is_empty()).collect();
    if tokens.is_empty() { vec![""] } else { tokens }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_numbers() {
        for (text, number) in [
            ("7", Some(7)),
            ("+7", Some(7)),
            ("-12", Some(-12)),
            ("٣", Some(3)),
            ("１２", Some(12)),
        ] {
            assert_eq!(parse_integer::<i32>(text), number, "{text}");
        }
        for text in ["", "-", " 7", "7 ", "7.0", "1e3", "½", "2147483648"] {
            assert_eq!(parse_integer::<i32>(text), None, "{text}");
        }
    }

    #[test]
    fn numbers_with_fractions() {
        for (text, number) in [
            ("0.5", 0.5),
            (" 0.5f ", 0.5),
            (".5D", 0.5),
            ("5.", 5.0),
            ("1e-1", 0.1),
            ("-Infinity", f64::NEG_INFINITY),
            ("1e999", f64::INFINITY),
        ] {
            assert_eq!(parse_double(text), Some(number), "{text}");
        }
        assert!(parse_double("NaN").is_some_and(f64::is_nan));
        for text in ["", "f", "nan", "inf", "infinity", "0,5", "0.5ff", "1_000", "٣"] {
            assert_eq!(parse_double(text), None, "{text}");
        }
    }

    #[test]
    fn durations() {
        for (text, millis) in [
            ("P1D", 86_400_000),
            ("PT1H30M0.5S", 5_400_500),
            ("pt0,5s", 500),
            ("PT0.123456S", 123),
            ("-PT1S", -1000),
            ("PT-0.5S", -500),
            ("P1DT-1H", 82_800_000),
        ] {
            assert_eq!(parse_duration(text), Some(millis), "{text}");
        }
        for text in ["", "1day", "P", "PT", "P1DT", "P1W", "PT1.5H", "PT99999999999999999999S"] {
            assert_eq!(parse_duration(text), None, "{text}");
        }
    }

    #[test]
    fn lists_lose_empty_elements_at_their_end() {
        assert_eq!(split("a,b,,", ','), ["a", "b"]);
        assert_eq!(split(",a", ','), ["", "a"]);
        assert_eq!(split("", ','), [""]);
        assert!(split(",,", ',').is_empty());
        assert_eq!(tokens(",a,,b,", ','), ["a", "b"]);
        assert_eq!(tokens(",", ','), [""]);
    }
}
