//! Times as RFC 3339 writes them, such as `2026-12-18T10:41:31.500Z`. Pure.

use std::sync::LazyLock;

use regex::Regex;
use serde::de::{Error, Unexpected};
use serde::{Deserialize, Deserializer};

use vltava_protocol::calendar;
use vltava_protocol::types::Millis;

/// A time since 1970 in a request: a text, or a number of milliseconds.
#[derive(Clone, Copy)]
pub(super) struct Time(pub(super) Millis);

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = <&serde_json::value::RawValue>::deserialize(deserializer)?.get();
        let time = json.parse().ok().or_else(|| parse(&serde_json::from_str::<String>(json).ok()?));
        match time {
            Some(time) if time >= 0 => Ok(Self(time)),
            _ => Err(D::Error::invalid_value(
                Unexpected::Other("time"),
                &"one such as 2026-01-31T12:00:00Z",
            )),
        }
    }
}

fn parse(text: &str) -> Option<Millis> {
    static PATTERN: LazyLock<Regex> = LazyLock::new(|| {
        let pattern = r"(?-u)^(\d{4})-(\d\d)-(\d\d)[Tt ]([01]\d|2[0-3]):([0-5]\d):([0-5]\d)(?:\.(\d+))?(?:[Zz]|([+-])(\d\d):?([0-5]\d))$";
        Regex::new(pattern).expect("the pattern is a constant")
    });
    calendar::captured(&PATTERN.captures(text)?)
}

/// Formats a time in UTC, with milliseconds.
pub(super) fn text(time: Millis) -> String {
    format!("{}.{:03}Z", calendar::iso(time.div_euclid(1000)), time.rem_euclid(1000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_have_a_zone_and_exist() {
        let read = |json: &str| serde_json::from_str::<Time>(json).ok().map(|time| time.0);
        assert_eq!(text(1_000_000_003_120), "2001-09-09T01:46:43.120Z");
        for json in
            ["\"2001-09-09T01:46:43.12Z\"", "\"2001-09-08T23:16:43.120999-02:30\"", "1000000003120"]
        {
            assert_eq!(read(json), Some(1_000_000_003_120), "{json}");
        }
        for json in [
            "\"2001-09-09T01:46:43\"",
            "\"2023-02-29T00:00:00Z\"",
            "\"1969-12-31T23:59:59Z\"",
            "-2",
            "[]",
        ] {
            assert_eq!(read(json), None, "{json}");
        }
    }
}
