//! Points in time as Java writes them: ISO 8601, in UTC.

use std::sync::LazyLock;

use regex::Regex;

use vltava_protocol::types::Millis;
use vltava_protocol::{calendar, java};

/// The forms that [`parse_moment`] reads, for an error.
pub const MOMENTS: &str =
    "an age such as 15m, a time such as 2026-03-01T08:00, or milliseconds since 1970";

/// A time as `2026-08-01T12:34:56,789`, the way log lines begin.
pub fn iso(now: Millis) -> String {
    format!("{},{:03}", calendar::iso(now.div_euclid(1000)), now.rem_euclid(1000))
}

/// The time of `2026-08-01T12:34:56.789`, perhaps with a zone (`Z`, `+02`, `+02:00`, `+0200`); UTC without one.
///
/// As in Kafka's tools, months, days and hours may have one digit and spaces before them, and a day that its month
/// lacks is refused. The fraction follows ISO 8601: `.5` is 500 ms. Digits beyond the milliseconds are cut off.
pub fn parse_datetime(text: &str) -> Option<Millis> {
    static PATTERN: LazyLock<Regex> = LazyLock::new(|| {
        let pattern = r"^\s*(\d{4})-\s*(\d\d?)-\s*(\d\d?)T\s*(\d\d?):\s*(\d\d?):\s*(\d\d?)\.(\d+)\s*(?:Z|([+-])([01]\d|2[0-3])(?::?([0-5]\d))?)?\s*$";
        Regex::new(pattern).expect("the pattern is a constant")
    });
    calendar::captured(&PATTERN.captures(&java::with_ascii_digits(text))?)
}

/// Parses a time as people type it: an age such as `15m`, a day or a time with any precision, or
/// milliseconds since 1970. Numbers that would lie before 1973, other than 0, are refused, because
/// they are probably seconds, or ages without a unit.
pub fn parse_moment(text: &str, now: Millis) -> Option<Millis> {
    let text = text.trim();
    let time = match text.parse::<Millis>() {
        Ok(number @ (0 | 100_000_000_000..)) => Some(number),
        Ok(_) => None,
        Err(_) => vltava_protocol::amounts::parse_span(text).map(|age| now.saturating_sub(age)),
    };
    Some(time.or_else(|| calendar::parse(text))?.max(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_formatted_and_parsed() {
        assert_eq!(iso(1_000_000_003_123), "2001-09-09T01:46:43,123");
        assert_eq!(parse_datetime("2001-09-09T01:46:43.000"), Some(1_000_000_003_000));
        assert_eq!(parse_datetime("2001-09-09T03:46:45.5+02:00"), Some(1_000_000_005_500));
        assert_eq!(parse_datetime("2024-02-29T00:00:00.000Z"), Some(1_709_164_800_000));
        assert_eq!(parse_datetime("yesterday"), None);
    }

    #[test]
    fn moments_are_ages_times_or_milliseconds() {
        let now = 1_000_000_003_000;
        for (text, before_ms) in [
            ("90s", 90_000),
            ("2d", 172_800_000),
            ("2001-09-09", 6_403_000),
            ("2001-09-09 1:46", 43_000),
            ("2001-09-09T03:46:42.5+02:00", 500),
            ("1000000002999", 1),
            ("99999d", now),
        ] {
            assert_eq!(parse_moment(text, now), Some(now - before_ms), "{text}");
        }
        for text in ["15", "1000000003", "-1h", "1,5h", "2001-02-30", "09/09/2001", ""] {
            assert_eq!(parse_moment(text, now), None, "{text}");
        }
    }

    #[test]
    fn spellings_that_java_accepts() {
        let noon = parse_datetime("2024-03-01T12:00:00.000");
        for text in [
            "2024-3-1T12:0:0.0",
            "2024-03-01T12:00:00.000000Z",
            " 2024-03-01T12:00:00.000 ",
            "2024-03-01T 7:00:00.000 -0500",
            "2024-03-01T17:30:00.000+05:30",
            "٢٠٢٤-٠٣-٠١T12:00:00.000",
        ] {
            assert_eq!(parse_datetime(text), noon, "{text}");
        }
        assert_eq!(parse_datetime("2024-03-01T12:00:00.123999"), noon.map(|noon| noon + 123));
    }

    #[test]
    fn times_that_do_not_exist() {
        for text in [
            "2023-02-29T00:00:00.000",
            "2024-02-30T00:00:00.000",
            "2024-04-31T00:00:00.000",
            "2024-00-01T00:00:00.000",
            "2024-13-01T00:00:00.000",
            "2024-01-00T00:00:00.000",
            "2024-01-01T24:00:00.000",
            "2024-01-01T00:60:00.000",
            "2024-01-01T00:00:00.000+24:00",
            "2024-01-01T00:00:00",
        ] {
            assert_eq!(parse_datetime(text), None, "{text}");
        }
    }
}
