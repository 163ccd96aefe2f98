//! The names of quotas: entity types and keys, with the values that a key takes.

use vltava_protocol::error::{ApiError, ErrorCode};

/// The entity type of users.
pub const USER: &str = "user";
/// The entity type of client ids.
pub const CLIENT_ID: &str = "client-id";
/// The entity type of addresses.
pub const IP: &str = "ip";

/// Bytes per second that a client may produce.
pub const PRODUCER_BYTE_RATE: &str = "producer_byte_rate";
/// Bytes per second that a client may fetch.
pub const CONSUMER_BYTE_RATE: &str = "consumer_byte_rate";
/// Thread time, as a percentage of one thread.
pub(crate) const REQUEST_PERCENTAGE: &str = "request_percentage";
/// Partitions per second that a client may create or delete.
pub const CONTROLLER_MUTATION_RATE: &str = "controller_mutation_rate";
/// Connections per second from one address.
pub(crate) const CONNECTION_CREATION_RATE: &str = "connection_creation_rate";

/// The type of a quota's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Number {
    Double,
    Int,
    Long,
}

/// The keys for users and client ids.
const CLIENTS: [(&str, Number); 4] = [
    (PRODUCER_BYTE_RATE, Number::Long),
    (CONSUMER_BYTE_RATE, Number::Long),
    (REQUEST_PERCENTAGE, Number::Double),
    (CONTROLLER_MUTATION_RATE, Number::Double),
];

/// The keys for addresses.
const ADDRESSES: [(&str, Number); 1] = [(CONNECTION_CREATION_RATE, Number::Int)];

/// The keys for addresses, or for users and client ids.
pub fn names(for_addresses: bool) -> impl Iterator<Item = &'static str> {
    let keys = if for_addresses { &ADDRESSES[..] } else { &CLIENTS[..] };
    keys.iter().map(|(name, _)| *name)
}

/// Whether `name` is an address, or could be a host name. Names are not resolved.
pub fn is_address(name: &str) -> bool {
    let is_numeric = name.chars().all(|c| c.is_ascii_digit() || c == '.');
    name.parse::<std::net::IpAddr>().is_ok() || (!is_numeric && name.split('.').all(is_host_label))
}

/// Whether `label` can be one of the parts between the dots of a host name.
fn is_host_label(label: &str) -> bool {
    (1..=63).contains(&label.len()) && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
}

/// Checks that `key` is a quota that may be set, and that `value` is in its range. The quota is for
/// an IP address if `for_addresses` is set, and otherwise for a user or client id.
///
/// # Errors
/// `INVALID_REQUEST`, with Kafka's message.
pub fn check(for_addresses: bool, key: &str, value: f64) -> Result<(), ApiError> {
    let invalid = |why: String| Err(ApiError::new(ErrorCode::InvalidRequest, why));
    let keys = if for_addresses { &ADDRESSES[..] } else { &CLIENTS[..] };
    let Some((_, number_type)) = keys.iter().find(|(name, _)| *name == key) else {
        return invalid(format!("Invalid configuration key {key}"));
    };
    if !value.is_finite() {
        return invalid(format!("Quota {key} must be a finite number"));
    }
    if value <= 0.0 {
        return invalid(format!("Quota {key} must be greater than 0"));
    }

    let (max, type_name) = match number_type {
        Number::Double => return Ok(()),
        Number::Int => (f64::from(i32::MAX), "an INT"),
        Number::Long => (i64::MAX as f64, "a LONG"),
    };
    if value > max {
        return invalid(format!("Proposed value for {key} is too large for {type_name}."));
    }
    // All values arrive as floats, so a whole number may have a tiny rounding error.
    if (value % 1.0).abs() > 1e-6 {
        return invalid(format!("{key} cannot be a fractional value."));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_validated_as_in_kafka() {
        let says = |address, key: &str, value| match check(address, key, value) {
            Ok(()) => "ok".to_owned(),
            Err(error) => error.text().to_owned(),
        };
        for (address, key, value, expected) in [
            (false, "producer_byte_rate", 1.0, "ok"),
            (false, "request_percentage", 0.5, "ok"),
            (false, "producer_byte_rate", 0.0, "Quota producer_byte_rate must be greater than 0"),
            (
                false,
                "producer_byte_rate",
                f64::NAN,
                "Quota producer_byte_rate must be a finite number",
            ),
            (
                false,
                "request_percentage",
                f64::INFINITY,
                "Quota request_percentage must be a finite number",
            ),
            (false, "producer_byte_rate", 1.5, "producer_byte_rate cannot be a fractional value."),
            (false, "no", 1.0, "Invalid configuration key no"),
            (
                false,
                "connection_creation_rate",
                1.0,
                "Invalid configuration key connection_creation_rate",
            ),
            (
                true,
                "connection_creation_rate",
                3e9,
                "Proposed value for connection_creation_rate is too large for an INT.",
            ),
            (
                false,
                "consumer_byte_rate",
                1e19,
                "Proposed value for consumer_byte_rate is too large for a LONG.",
            ),
            (true, "producer_byte_rate", 1.0, "Invalid configuration key producer_byte_rate"),
        ] {
            assert_eq!(says(address, key, value), expected);
        }
    }
}
