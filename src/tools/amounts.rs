//! Turns times and sizes with a unit, such as `7d` or `50MB`, into the plain numbers that options and settings take.
//! Any other text is left as it is, and is validated where it is used.

use vltava_protocol::tenants;
use vltava_protocol::text::{parse_size, parse_span};

/// Converts the value of an option. `placeholder` is how the help shows the value, and gives its unit.
pub(crate) fn convert_option(placeholder: Option<&str>, text: String) -> String {
    let number = match placeholder {
        Some("MS") => parse_span(&text),
        Some("SECONDS") => parse_span(&text).filter(|ms| ms % 1_000 == 0).map(|ms| ms / 1_000),
        Some("BYTES") => parse_size(&text),
        _ => None,
    };
    number.map_or(text, |number| number.to_string())
}

/// Converts the value of the setting `name`. The name gives the unit.
pub fn convert_setting(name: &str, text: String) -> String {
    let placeholder = match name {
        // This name ends with a prefix of topics, which says nothing about the unit.
        _ if name.starts_with(tenants::DISK) => Some("BYTES"),
        _ if name.ends_with(".ms") => Some("MS"),
        _ if name.ends_with(".seconds") => Some("SECONDS"),
        _ if name.contains(".bytes") || name.ends_with("_byte_rate") || name.ends_with(".rate") => {
            Some("BYTES")
        }
        _ => None,
    };
    convert_option(placeholder, text)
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
            ("producer_byte_rate", "1MiB", "1048576"),
            ("leader.imbalance.check.interval.seconds", "5m", "300"),
            ("quota.disk.shop.", "100GB", "100000000000"),
            ("quota.disk.shop.ms", "1KiB", "1024"),
            ("ssl.key.password", "7d", "7d"),
        ] {
            assert_eq!(convert_setting(name, typed.to_owned()), value, "{name}");
        }
    }
}
