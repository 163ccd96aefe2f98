//! Points in time as Java writes them: ISO 8601, in UTC.

use std::sync::LazyLock;

use regex::Regex;

use vltava_protocol::java;
use vltava_protocol::types::Millis;

const DAY_MS: i64 = 86_400_000;

/// A time as `2026-08-01T12:34:56,789`, the way log lines begin.
pub(super) fn iso(now: Millis) -> String {
    let (days, rest) = (now.div_euclid(DAY_MS), now.rem_euclid(DAY_MS));
    let (year, month, day) = civil(days);
    let (seconds, millis) = (rest / 1000, rest % 1000);
    let (hour, minute, second) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02},{millis:03}")
}

/// Year, month and day of a count of days since 1970, in the Gregorian calendar.
fn civil(days: i64) -> (i64, i64, i64) {
    let shifted = days + 719_468;
    let (era, day_of_era) = (shifted.div_euclid(146_097), shifted.rem_euclid(146_097));
    let year_of_era =
        (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let month_from_march = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * month_from_march + 2) / 5 + 1;
    let month = if month_from_march < 10 { month_from_march + 3 } else { month_from_march - 9 };
    (year_of_era + era * 400 + i64::from(month <= 2), month, day)
}

/// The days from 1970 to a date.
fn days(year: i64, month: i64, day: i64) -> i64 {
    let year = year - i64::from(month <= 2);
    let (era, year_of_era) = (year.div_euclid(400), year.rem_euclid(400));
    let month_from_march = (month + 9) % 12;
    let day_of_year = (153 * month_from_march + 2) / 5 + day - 1;
    let day_of_era = year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year;
    era * 146_097 + day_of_era - 719_468
}

/// The time of `2026-08-01T12:34:56.789`, perhaps with a zone (`Z`, `+02`, `+02:00`, `+0200`); UTC without one.
///
/// As in Kafka's tools, months, days and hours may have one digit and spaces before them, and a day that its month
/// lacks is refused. The fraction follows ISO 8601: `.5` is 500 ms. Digits beyond the milliseconds are cut off.
pub(super) fn parse_datetime(text: &str) -> Option<Millis> {
    static PATTERN: LazyLock<Regex> = LazyLock::new(|| {
        let pattern = r"^\s*(\d{4})-\s*(\d\d?)-\s*(\d\d?)T\s*(\d\d?):\s*(\d\d?):\s*(\d\d?)\.(\d+)\s*(?:Z|([+-])(\d\d)(?::?(\d\d))?)?\s*$";
        Regex::new(pattern).expect("the pattern is a constant")
    });
    let text = java::with_ascii_digits(text);
    let found = PATTERN.captures(&text)?;
    let part = |group: usize| found.get(group).map_or("0", |part| part.as_str());
    let number = |group: usize| part(group).parse::<i64>().ok();
    let (year, month, day) = (number(1)?, number(2)?, number(3)?);
    let (hour, minute, second) = (number(4)?, number(5)?, number(6)?);
    let (zone_hours, zone_minutes) = (number(9)?, number(10)?);
    let days = days(year, month, day);
    let is_date = (1..=12).contains(&month) && civil(days) == (year, month, day);
    if !is_date || hour > 23 || minute > 59 || second > 59 || zone_hours > 23 || zone_minutes > 59 {
        return None;
    }
    let millis = format!("{:0<3}", part(7)).get(..3)?.parse::<i64>().ok()?;
    let zone = zone_hours * 3600 + zone_minutes * 60;
    let zone = if part(8) == "-" { -zone } else { zone };
    Some((days * 86_400 + hour * 3600 + minute * 60 + second - zone) * 1000 + millis)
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
