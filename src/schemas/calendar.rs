//! The dates of records, as days since 1970. The crate `time` has the calendar.

use time::{Date, Month, UtcDateTime};

pub(crate) const DAY_SECONDS: i64 = 86_400;

/// The days from 1970 to a date; none if there is no such date.
pub(crate) fn days(year: i64, month: i64, day: i64) -> Option<i64> {
    let month = Month::try_from(u8::try_from(month).ok()?).ok()?;
    let date = Date::from_calendar_date(year.try_into().ok()?, month, day.try_into().ok()?).ok()?;
    Some((date - UtcDateTime::UNIX_EPOCH.date()).whole_days())
}

/// Formats days since 1970 as `2026-12-18`; none beyond the years 0 to 9999.
pub(crate) fn show_date(days: i64) -> Option<String> {
    let date = UtcDateTime::from_unix_timestamp(days.checked_mul(DAY_SECONDS)?).ok()?.date();
    (0..=9999).contains(&date.year()).then(|| date.to_string())
}

/// The seconds since midnight as `10:41:31`.
pub(crate) fn show_clock(seconds: i64) -> String {
    format!("{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn years_have_four_digits() {
        assert_eq!(days(0, 1, 1).and_then(show_date).as_deref(), Some("0000-01-01"));
        assert_eq!(days(9999, 12, 31), Some(2_932_896));
        assert_eq!([-719_529, 2_932_897, i64::MAX].map(show_date), [None, None, None]);
    }
}
