//! The hosts of ACLs: addresses, and ranges of them (KIP-1274) such as `10.1.0.0/16`, `2001:db8::/32`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// A CIDR range of IP addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range {
    address: IpAddr,
    /// The length of the prefix.
    bits: u32,
}

impl Range {
    /// Parses a range. Bits behind the prefix are allowed, and have no meaning. The error texts are
    /// Kafka's.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (address, bits) =
            text.split_once('/').ok_or_else(|| malformed(text, " - missing prefix length"))?;
        if !address.contains(':') {
            return Self::parse_v4(text, address, bits);
        }

        let bits = bits.parse().map_err(|_| malformed(text, " - invalid prefix length"))?;
        if bits > 128 {
            return Err(malformed(text, " - prefix length must be between 0 and 128"));
        }
        let address: Ipv6Addr =
            address.parse().map_err(|_| malformed(text, " - not an IPv6 address"))?;
        Ok(Self { address: address.into(), bits })
    }

    /// Parses the IPv4 range `text`, which consists of `address` and the prefix length `bits`.
    fn parse_v4(text: &str, address: &str, bits: &str) -> Result<Self, String> {
        // First check the form: four numbers of up to three digits, and a prefix of up to two.
        let octets: Vec<u32> =
            address.split('.').map(decimal::<3>).collect::<Option<_>>().unwrap_or_default();
        let (Ok(octets), Some(bits)) = (<[u32; 4]>::try_from(octets), decimal::<2>(bits)) else {
            return Err(malformed(text, ""));
        };

        let octets = [
            check_octet(octets[0])?,
            check_octet(octets[1])?,
            check_octet(octets[2])?,
            check_octet(octets[3])?,
        ];
        if bits > 32 {
            return Err(format!("Value [{bits}] not in range [0,32]"));
        }
        Ok(Self { address: Ipv4Addr::from(octets).into(), bits })
    }

    /// Whether `address` is in the range.
    pub fn contains(&self, address: IpAddr) -> bool {
        match (self.address, address) {
            (IpAddr::V4(network), IpAddr::V4(other)) => {
                (network.to_bits() ^ other.to_bits()).leading_zeros() >= self.bits
            }
            (IpAddr::V6(network), IpAddr::V6(other)) => {
                (network.to_bits() ^ other.to_bits()).leading_zeros() >= self.bits
            }
            _ => false,
        }
    }
}

/// An address in Java's notation, which ACLs use: IPv6 has eight parts, without `::`.
pub fn java_host_address(address: IpAddr) -> String {
    match address.to_canonical() {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => {
            let parts = address.segments().map(|part| format!("{part:x}"));
            parts.join(":")
        }
    }
}

fn malformed(text: &str, why: &str) -> String {
    format!("Could not parse [{text}]{why}")
}

/// A number of at most `DIGITS` digits.
fn decimal<const DIGITS: usize>(text: &str) -> Option<u32> {
    let is_number = text.len() <= DIGITS && text.bytes().all(|byte| byte.is_ascii_digit());
    if is_number { text.parse().ok() } else { None }
}

fn check_octet(octet: u32) -> Result<u8, String> {
    u8::try_from(octet).map_err(|_| format!("Value [{octet}] not in range [0,255]"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_hold_their_addresses() {
        for (range, inside, outside) in [
            ("10.1.2.3/16", "10.1.255.255", "10.2.0.0"),
            ("10.1.2.3/32", "10.1.2.3", "10.1.2.2"),
            ("0.0.0.0/0", "255.255.255.255", "::1"),
            ("2001:db8::/32", "2001:db8:0:0:0:0:0:1", "2001:db9::"),
            ("::/0", "::1", "1.2.3.4"),
        ] {
            let range = Range::parse(range).unwrap();
            assert!(range.contains(inside.parse().unwrap()), "{range:?}");
            assert!(!range.contains(outside.parse().unwrap()), "{range:?}");
        }
    }

    #[test]
    fn invalid_ranges_are_refused() {
        for (text, why) in [
            ("10.0.0.0", "Could not parse [10.0.0.0] - missing prefix length"),
            ("h/24", "Could not parse [h/24]"),
            ("10.0.0/24", "Could not parse [10.0.0/24]"),
            ("10.0.0.0/+4", "Could not parse [10.0.0.0/+4]"),
            ("10.0.0.0/33", "Value [33] not in range [0,32]"),
            ("10.0.0.256/24", "Value [256] not in range [0,255]"),
            ("::/129", "Could not parse [::/129] - prefix length must be between 0 and 128"),
            (":x/1", "Could not parse [:x/1] - not an IPv6 address"),
        ] {
            assert_eq!(Range::parse(text).unwrap_err(), why);
        }
    }
}
