//! Decimal numbers without rounding: for the texts of numbers, `multipleOf`, and Avro's decimals.

use std::fmt;

use num_bigint::{BigInt, Sign};

/// The most bytes of a decimal's digits. They hold the 1,000 digits that PostgreSQL lets a column declare.
const BYTES_MAX: usize = 416;

/// The value is `digits` times ten to the power of `exponent`.
#[derive(Debug)]
pub(super) struct Decimal {
    is_negative: bool,
    /// The decimal digits, without leading zeros. Never empty.
    digits: String,
    exponent: i64,
}

impl Decimal {
    pub(super) fn new(unscaled: i128, scale: u32) -> Self {
        let digits = unscaled.unsigned_abs().to_string();
        Self { is_negative: unscaled < 0, digits, exponent: -i64::from(scale) }
    }

    /// Reads digits of any width, in two's complement with the highest byte first. Returns `None`
    /// for more than [`BYTES_MAX`], since the work grows with the square of their number.
    pub(super) fn from_bytes(bytes: &[u8], scale: u32) -> Option<Self> {
        if bytes.len() > BYTES_MAX {
            return None;
        }
        let number = BigInt::from_signed_bytes_be(bytes);
        let digits = number.magnitude().to_string();
        Some(Self {
            is_negative: number.sign() == Sign::Minus,
            digits,
            exponent: -i64::from(scale),
        })
    }

    /// Reads a number as JSON spells it.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        let (number, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let all_digits = [whole, fraction].concat();
        if whole.is_empty()
            || number.ends_with('.')
            || !all_digits.bytes().all(|b| b.is_ascii_digit())
        {
            return None;
        }

        let exponent = exponent.parse::<i32>().ok()?;
        let exponent = i64::from(exponent) - fraction.len() as i64;
        let significant = all_digits.trim_start_matches('0');
        let is_negative = !significant.is_empty() && text.starts_with('-');
        let digits = if significant.is_empty() { "0" } else { significant }.to_owned();
        // The exponent must fit an `i32`, so that the printed number can be parsed again.
        i32::try_from(exponent + digits.len() as i64 - 1).ok()?;
        Some(Self { is_negative, digits, exponent })
    }

    /// The number of digits between the first and the last one that is not zero.
    pub(super) fn significant_digits(&self) -> usize {
        self.digits.trim_end_matches('0').len()
    }

    /// The significant digits, and the exponent that goes with them.
    fn reduced(&self) -> Option<(i128, i64)> {
        let length = self.significant_digits().max(1);
        let zeros = (self.digits.len() - length) as i64;
        Some((self.digits[..length].parse().ok()?, self.exponent + zeros))
    }

    /// The integer that is this number with `scale` digits behind the point, if no digit is lost.
    pub(super) fn unscaled(&self, scale: u32) -> Option<i128> {
        let (digits, exponent) = self.reduced()?;
        if digits == 0 {
            return Some(0);
        }
        let power = 10_i128.checked_pow(u32::try_from(exponent + i64::from(scale)).ok()?)?;
        digits.checked_mul(if self.is_negative { -power } else { power })
    }

    /// Whether this is an exact multiple of `divisor`. For numbers of up to 20 digits, the most that serde_json has.
    pub(super) fn is_multiple_of(&self, divisor: &Self) -> bool {
        match (self.reduced(), divisor.reduced()) {
            (Some((0, _)), _) => true,
            (Some((digits, exponent)), Some((divisor @ 1.., divisor_exponent))) => {
                // A divisor of 20 digits has fewer than 70 factors of two or five.
                let zeros = (exponent - divisor_exponent).min(70);
                // Append the zeros one at a time, and keep only the remainder, so that nothing
                // overflows.
                zeros >= 0
                    && (0..zeros)
                        .fold(digits % divisor, |rest, _| rest.saturating_mul(10) % divisor)
                        == 0
            }
            _ => false,
        }
    }
}

/// As Java's `BigDecimal.toString`.
impl fmt::Display for Decimal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.is_negative { "-" } else { "" };
        let digits = &self.digits;
        let magnitude = self.exponent + digits.len() as i64 - 1;
        if self.exponent > 0 || magnitude < -6 {
            let (first, rest) = digits.split_at(1);
            let point = if rest.is_empty() { "" } else { "." };
            return write!(formatter, "{sign}{first}{point}{rest}E{magnitude:+}");
        }

        let scale = self.exponent.unsigned_abs() as usize;
        // Pads by hand, because a width in a format string panics beyond 65,535.
        let padded = "0".repeat((scale + 1).saturating_sub(digits.len())) + digits.as_str();
        let (whole, fraction) = padded.split_at(padded.len() - scale);
        let point = if scale == 0 { "" } else { "." };
        write!(formatter, "{sign}{whole}{point}{fraction}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_of_any_width_are_read() {
        for number in [0, 1, -1, 255, -256, 1_000_000, i128::MAX, i128::MIN] {
            let read = Decimal::from_bytes(&number.to_be_bytes(), 2).unwrap();
            assert_eq!(read.to_string(), Decimal::new(number, 2).to_string());
        }
        assert_eq!(Decimal::from_bytes(&[], 0).unwrap().to_string(), "0");
        assert!(Decimal::from_bytes(&[1; BYTES_MAX + 1], 0).is_none());
    }

    #[test]
    fn multiples_are_found_without_rounding() {
        let is_multiple =
            |a, b| Decimal::parse(a).unwrap().is_multiple_of(&Decimal::parse(b).unwrap());
        for (a, b) in
            [("19.99", "0.01"), ("0.3", "0.1"), ("10", "0.50"), ("0", "7"), ("1e308", "8")]
        {
            assert!(is_multiple(a, b), "{a} {b}");
        }
        for (a, b) in [("0.35", "0.1"), ("10", "3"), ("1e308", "3"), ("1", "0"), ("5", "10")] {
            assert!(!is_multiple(a, b), "{a} {b}");
        }
    }
}
