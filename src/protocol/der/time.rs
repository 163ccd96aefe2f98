//! The times of DER as seconds since 1970, and as text for people.

use super::{Element, GENERALIZED_TIME, UTC_TIME, element};
use crate::calendar;

/// Reads a time such as `991231235959Z` or `20991231235959Z`, as seconds since 1970.
pub fn read(element: &Element<'_>) -> Option<i64> {
    let text = std::str::from_utf8(element.content).ok()?.strip_suffix('Z')?;
    if !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }

    let (year, rest) = match (element.tag, text.len()) {
        (UTC_TIME, 12) => {
            // A year of two digits lies between 1950 and 2049 (RFC 5280).
            let year = text.get(..2)?.parse::<i64>().ok()?;
            (if year < 50 { 2000 + year } else { 1900 + year }, text.get(2..)?)
        }
        (GENERALIZED_TIME, 14) => (text.get(..4)?.parse().ok()?, text.get(4..)?),
        _ => return None,
    };

    let two_digits = |from: usize| rest.get(from..from + 2)?.parse::<i64>().ok();
    let month = two_digits(0)?;
    let day = two_digits(2)?;
    let hour = two_digits(4)?;
    let minute = two_digits(6)?;
    let second = two_digits(8)?;

    // Second 60 (a leap second) is accepted. A day beyond the month's end rolls into the next month.
    if !(1..=31).contains(&day) || second > 60 {
        return None;
    }
    let on_first_day = calendar::seconds([year, month, 1, hour, minute, 0])?;
    Some(on_first_day + (day - 1) * 86_400 + second)
}

/// The time as `20991231235959Z`, with its tag and length.
pub fn write(seconds: i64) -> Vec<u8> {
    let text = calendar::iso(seconds).replace(['-', 'T', ':'], "") + "Z";
    element(GENERALIZED_TIME, &[text.as_bytes()])
}

/// Formats a time as `2026-12-18 10:41:31 UTC`.
pub fn show(seconds: i64) -> String {
    calendar::iso(seconds).replace('T', " ") + " UTC"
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
}
