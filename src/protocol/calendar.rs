//! Dates and times of day in UTC, to and from the time since 1970. The crate `time` has the calendar.

use std::sync::LazyLock;

use regex::{Captures, Regex};
use time::{Date, Month, UtcDateTime};

use crate::types::Millis;

/// The calendar repeats every 400 years.
const ERA_SECONDS: i64 = 146_097 * 86_400;

/// Converts a year, month, day, hour, minute and second to seconds since 1970. Returns `None` if
/// there is no such time.
pub(crate) fn seconds([year, rest @ ..]: [i64; 6]) -> Option<i64> {
    let [month, day, hour, minute, second] = rest.map(|part| u8::try_from(part).ok());
    let month = Month::try_from(month?).ok()?;
    let date = Date::from_calendar_date(year.try_into().ok()?, month, day?).ok()?;
    let time = date.with_hms(hour?, minute?, second?).ok()?;
    Some(time.as_utc().unix_timestamp())
}

/// The days since 1970 of a date in any year; the year before 1 is 0. Returns `None` if there is no
/// such date.
pub fn days(year: i64, month: i64, day: i64) -> Option<i64> {
    let in_era = seconds([year.rem_euclid(400), month, day, 0, 0, 0])?;
    Some(year.div_euclid(400).checked_mul(ERA_SECONDS)?.checked_add(in_era)? / 86_400)
}

/// The year, month, day, hour, minute and second of a time in seconds since 1970.
///
/// The crate `time` ends with the year 9999, but a record may have any timestamp. So the date is
/// computed within one cycle of 400 years, and the whole cycles are added to the year.
pub fn parts(seconds: i64) -> [i64; 6] {
    let time = UtcDateTime::from_unix_timestamp(seconds.rem_euclid(ERA_SECONDS))
        .expect("the time is before the year 2370");
    let year = i64::from(time.year()) + 400 * seconds.div_euclid(ERA_SECONDS);
    let [month, day, hour, minute, second] =
        [time.month().into(), time.day(), time.hour(), time.minute(), time.second()]
            .map(<i64 as From<u8>>::from);
    [year, month, day, hour, minute, second]
}

/// Seconds since 1970 as `2026-12-18T10:41:31`.
pub fn iso(seconds: i64) -> String {
    let [year, month, day, hour, minute, second] = parts(seconds);
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}")
}

/// Parses a time of ISO 8601, such as `2026-12-18T10:41:31.5+01:00`. It may end after the day or the
/// minutes, and is in UTC unless it names a zone.
pub fn parse(text: &str) -> Option<Millis> {
    static PATTERN: LazyLock<Regex> = LazyLock::new(|| {
        let pattern = r"(?-u)^(\d{4})-(\d\d)-(\d\d)(?:[T ](\d\d?):(\d\d)(?::(\d\d)(?:[.,](\d+))?)? ?(?:Z|([+-])([01]\d|2[0-3])(?::?([0-5]\d))?)?)?$";
        Regex::new(pattern).expect("the pattern is a constant")
    });
    captured(&PATTERN.captures(text.trim())?)
}

/// Converts a regular expression's match of a date and time to milliseconds since 1970.
///
/// The ten groups are: year, month, day, hour, minute, second, its fraction, and the sign, hours and
/// minutes of the zone. A missing group is 0. Digits beyond the milliseconds are cut off.
pub fn captured(captures: &Captures<'_>) -> Option<Millis> {
    let part = |group: usize| captures.get(group).map_or("0", |part| part.as_str());
    let number = |group: usize| part(group).parse::<i64>().ok();

    let local = seconds([number(1)?, number(2)?, number(3)?, number(4)?, number(5)?, number(6)?])?;
    let zone_seconds = (number(9)? * 60 + number(10)?) * if part(8) == "-" { -60 } else { 60 };
    let millis: i64 = format!("{:0<3}", part(7)).get(..3)?.parse().ok()?;
    Some((local - zone_seconds) * 1000 + millis)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_day_round_trips() {
        for midnight in (-800_000..800_000).map(|day| day * 86_400) {
            assert_eq!(seconds(parts(midnight)), Some(midnight));
        }
    }

    #[test]
    fn the_last_timestamp_has_the_date_that_java_gives_it() {
        assert_eq!(iso(Millis::MAX / 1000), "292278994-08-17T07:12:55");
    }
}
