//! The times of DER as seconds since 1970, and as text for people.

use super::{Element, GENERALIZED_TIME, UTC_TIME, element};

const DAY: i64 = 86_400;

/// Seconds since 1970 of `991231235959Z` or `20991231235959Z`.
pub fn read(element: &Element<'_>) -> Option<i64> {
    let text = std::str::from_utf8(element.content).ok()?.strip_suffix('Z')?;
    if !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let (year, rest) = match (element.tag, text.len()) {
        (UTC_TIME, 12) => {
            let year = text.get(..2)?.parse::<i64>().ok()?;
            (if year < 50 { 2000 + year } else { 1900 + year }, text.get(2..)?)
        }
        (GENERALIZED_TIME, 14) => (text.get(..4)?.parse().ok()?, text.get(4..)?),
        _ => return None,
    };
    let part = |from: usize| rest.get(from..from + 2)?.parse::<i64>().ok();
    let (month, day) = (part(0)?, part(2)?);
    let (hour, minute, second) = (part(4)?, part(6)?, part(8)?);
    let is_time = (1..=12).contains(&month)
        && (1..=31).contains(&day)
        && hour < 24
        && minute < 60
        // There are leap seconds.
        && second <= 60;
    is_time.then(|| days(year, month, day) * DAY + (hour * 60 + minute) * 60 + second)
}

/// The time as `20991231235959Z`, with its tag and length.
pub fn write(seconds: i64) -> Vec<u8> {
    let [year, month, day, hour, minute, second] = parts(seconds);
    let text = format!("{year:04}{month:02}{day:02}{hour:02}{minute:02}{second:02}Z");
    element(GENERALIZED_TIME, &[text.as_bytes()])
}

/// `2026-12-18 10:41:31 UTC`.
pub fn show(seconds: i64) -> String {
    let [year, month, day, hour, minute, second] = parts(seconds);
    format!("{year:04}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02} UTC")
}

/// The days from 1970 to a date. Years begin in March here, so that a leap day is the last day of its year.
pub const fn days(year: i64, month: i64, day: i64) -> i64 {
    let year = if month > 2 { year } else { year - 1 };
    let of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    year * 365 + year.div_euclid(4) - year.div_euclid(100) + year.div_euclid(400) + of_year
        - 719_468
}

/// The year, month, day, hour, minute and second of a time.
pub const fn parts(seconds: i64) -> [i64; 6] {
    const DAYS_IN_400_YEARS: i64 = 146_097;
    let (days, second) = (seconds.div_euclid(DAY) + 719_468, seconds.rem_euclid(DAY));
    let (era, days) = (days.div_euclid(DAYS_IN_400_YEARS), days.rem_euclid(DAYS_IN_400_YEARS));
    let year = (days - days / 1_460 + days / 36_524 - days / 146_096) / 365;
    let of_year = days - (365 * year + year / 4 - year / 100);
    let month = (5 * of_year + 2) / 153;
    let day = of_year - (153 * month + 2) / 5 + 1;
    let (month, next) = if month < 10 { (month + 3, 0) } else { (month - 9, 1) };
    [year + era * 400 + next, month, day, second / 3600, second / 60 % 60, second % 60]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times() {
        for (tag, text, seconds, shown) in [
            (UTC_TIME, "700101000000Z", 0, "1970-01-01 00:00:00 UTC"),
            (UTC_TIME, "261218104131Z", 1_797_590_491, "2026-12-18 10:41:31 UTC"),
            (UTC_TIME, "500101000000Z", -631_152_000, "1950-01-01 00:00:00 UTC"),
            (GENERALIZED_TIME, "20000229235959Z", 951_868_799, "2000-02-29 23:59:59 UTC"),
            (GENERALIZED_TIME, "21000301000000Z", 4_107_542_400, "2100-03-01 00:00:00 UTC"),
            (GENERALIZED_TIME, "19691231235959Z", -1, "1969-12-31 23:59:59 UTC"),
            (GENERALIZED_TIME, "99991231235959Z", 253_402_300_799, "9999-12-31 23:59:59 UTC"),
        ] {
            let element = Element { tag, content: text.as_bytes(), whole: &[] };
            assert_eq!(read(&element), Some(seconds), "{text}");
            assert_eq!(show(seconds), shown);
            if tag == GENERALIZED_TIME {
                assert_eq!(&write(seconds)[2..], text.as_bytes());
            }
        }
        for text in ["", "Z", "261218104131", "2612181041Z", "261318104131Z", "26121810413xZ"] {
            let element = Element { tag: UTC_TIME, content: text.as_bytes(), whole: &[] };
            assert_eq!(read(&element), None, "{text}");
        }
        for text in ["20261231245959Z", "20261231236059Z", "2026123123595Z", "+0261231235959Z"] {
            let element = Element { tag: GENERALIZED_TIME, content: text.as_bytes(), whole: &[] };
            assert_eq!(read(&element), None, "{text}");
        }
    }

    #[test]
    fn every_day_round_trips() {
        for day in -800_000..800_000 {
            let [year, month, of_month, ..] = parts(day * DAY);
            assert_eq!(days(year, month, of_month), day);
        }
    }
}
