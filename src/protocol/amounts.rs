//! Sizes and spans of time as people type them, such as `7d` or `1.5 GiB`. The tools and the console read the same
//! units, and among them all that they print.

use crate::tenants;
use crate::types::Millis;

/// The units of time, in milliseconds.
const SPANS: [(&[&str], i64); 6] = [
    (&["ms"], 1),
    (&["s", "second", "seconds"], 1_000),
    (&["m", "min", "minute", "minutes"], 60_000),
    (&["h", "hour", "hours"], 3_600_000),
    (&["d", "day", "days"], 86_400_000),
    (&["w", "week", "weeks"], 604_800_000),
];
/// The units of size, in bytes and in lower case.
const SIZES: [(&[&str], i64); 11] = [
    (&["b", "byte", "bytes"], 1),
    (&["kb"], 1_000),
    (&["mb"], 1_000_000),
    (&["gb"], 1_000_000_000),
    (&["tb"], 1_000_000_000_000),
    (&["pb"], 1_000_000_000_000_000),
    (&["kib", "ki"], 1 << 10),
    (&["mib", "mi"], 1 << 20),
    (&["gib", "gi"], 1 << 30),
    (&["tib", "ti"], 1 << 40),
    (&["pib", "pi"], 1 << 50),
];
/// The most digits after the point. Three could be meant as thousands: `1.000`.
const DECIMALS_MAX: usize = 2;

/// What the plain number of a setting or an option counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// Milliseconds.
    Millis,
    Seconds,
    /// Bytes, or bytes per second.
    Bytes,
}

impl Unit {
    /// The unit of a setting, a quota or a tenant's limit, which follows from its name.
    pub fn of_setting(name: &str) -> Option<Self> {
        // A tenant's limit ends with a prefix of topics, which says nothing about the unit.
        if tenants::prefix_in(name).is_some() {
            return name.starts_with(tenants::DISK).then_some(Self::Bytes);
        }
        if name.ends_with(".ms") {
            return Some(Self::Millis);
        }
        if name.ends_with(".seconds") {
            return Some(Self::Seconds);
        }
        let is_size =
            name.contains(".bytes") || name.ends_with("_byte_rate") || name.ends_with(".rate");
        is_size.then_some(Self::Bytes)
    }

    /// Turns an amount with a unit into the plain number. Any other text is left as it is, and is
    /// validated where it is used.
    pub fn convert(self, text: String) -> String {
        let number = match self {
            Self::Millis => parse_span(&text),
            Self::Seconds => parse_span(&text).filter(|ms| ms % 1_000 == 0).map(|ms| ms / 1_000),
            Self::Bytes => parse_size(&text),
        };
        number.map_or(text, |number| number.to_string())
    }
}

/// Converts the value of the setting `name`, as [`Unit::convert`] does.
pub fn convert_setting(name: &str, text: String) -> String {
    match Unit::of_setting(name) {
        Some(unit) => unit.convert(text),
        None => text,
    }
}

/// The milliseconds of a span of time with its unit, such as `15m` or `7 days`.
pub fn parse_span(text: &str) -> Option<Millis> {
    let (count, unit) = split(text)?;
    multiply(count, unit, &SPANS)
}

/// The bytes of a size with its unit, such as `50MB` or `1.5 GiB`.
pub fn parse_size(text: &str) -> Option<i64> {
    let (count, unit) = split(text)?;
    // Kubernetes leaves out the B. Its exact spelling is needed, since `30m` is rather a time.
    let unit = match unit {
        "k" | "M" | "G" | "T" | "P" => format!("{unit}b"),
        _ => unit.to_owned(),
    };
    multiply(count, &unit.to_lowercase(), &SIZES)
}

/// Splits an amount into its number and its unit.
fn split(text: &str) -> Option<(&str, &str)> {
    let text = text.trim();
    let end = text.find(|letter: char| !letter.is_ascii_digit() && letter != '.')?;
    let (count, unit) = text.split_at(end);
    Some((count, unit.trim_start()))
}

/// Multiplies the decimal number `count` by the factor of `unit`, and rounds up, so that no small amount becomes 0.
fn multiply(count: &str, unit: &str, units: &[(&[&str], i64)]) -> Option<i64> {
    let (_, factor) = units.iter().find(|(names, _)| names.contains(&unit))?;
    let (whole, decimals) = count.split_once('.').unwrap_or((count, "0"));
    if whole.is_empty() || !(1..=DECIMALS_MAX).contains(&decimals.len()) {
        return None;
    }

    let hundredths: u64 = format!("{whole}{decimals:0<2}").parse().ok()?;
    let product = u128::from(hundredths) * u128::from(factor.unsigned_abs());
    i64::try_from(product.div_ceil(100)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_unit_of_the_setting_is_converted() {
        for (name, typed, value) in [
            ("retention.ms", "7d", "604800000"),
            ("retention.ms", "-1", "-1"),
            ("retention.ms", "1GB", "1GB"),
            ("retention.bytes", "1GB", "1000000000"),
            ("retention.bytes", "30m", "30m"),
            ("producer_byte_rate", "1MiB", "1048576"),
            ("leader.imbalance.check.interval.seconds", "5m", "300"),
            ("quota.disk.shop.", "100GB", "100000000000"),
            ("quota.disk.shop.ms", "1KiB", "1024"),
            ("quota.partitions.shop.ms", "1s", "1s"),
            ("ssl.key.password", "7d", "7d"),
        ] {
            assert_eq!(convert_setting(name, typed.to_owned()), value, "{name}");
        }
    }

    #[test]
    fn amounts_are_read_as_they_are_printed() {
        assert_eq!(
            ["7d", "15 min", "250ms", "2 days", "1.5h"].map(parse_span),
            [604_800_000, 900_000, 250, 172_800_000, 5_400_000].map(Some)
        );
        assert_eq!(
            ["50MB", "1 GiB", "2kb", "3.25 GB", "999 bytes", "1Gi", "2M"].map(parse_size),
            [50_000_000, 1 << 30, 2_000, 3_250_000_000, 999, 1 << 30, 2_000_000].map(Some)
        );
        assert_eq!(parse_span("1M"), None);
        for text in
            ["", "7", "d", "-1h", "1.h", ".5h", "1..h", "1.000 MB", "1,5h", "9999999999999999d"]
        {
            assert_eq!((parse_span(text), parse_size(text)), (None, None), "{text}");
        }
    }
}
